//! A budget of an origin's time, and the groups of clients that share one, without I/O.

use std::time::{Duration, Instant};

use http::{HeaderMap, Uri, header};

/// The last words of paths that are no pages.
const OTHER_ENDINGS: [&str; 15] = [
    "atom", "feed", "rss", "xml", "ics", "json", "txt", "js", "mjs", "woff", "woff2", "ttf", "mp3", "mp4",
    "webm",
];
/// The most that one request pays.
pub(crate) const MAX_COST: Duration = Duration::from_secs(10);

/// A token bucket of time. A request pays at its end, so the budget can be overdrawn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeBudget {
    /// The share of the elapsed time that it gains.
    percent: u32,
    /// The time that it holds when it is full.
    capacity: Duration,
    /// What it lacked to be full at `updated`.
    spent: Duration,
    updated: Instant,
}

impl TimeBudget {
    pub(crate) const fn full(percent: u32, capacity: Duration, now: Instant) -> Self {
        Self { percent, capacity, spent: Duration::ZERO, updated: now }
    }

    pub(crate) fn left(&self, now: Instant) -> Duration {
        self.capacity.saturating_sub(self.spent_at(now))
    }

    pub(crate) fn pay(&mut self, cost: Duration, now: Instant) {
        self.spent = self.spent_at(now).saturating_add(cost.min(MAX_COST));
        self.updated = now;
    }

    fn spent_at(&self, now: Instant) -> Duration {
        self.spent
            .saturating_sub(now.saturating_duration_since(self.updated).saturating_mul(self.percent) / 100)
    }
}

/// Returns whether a read claims to be a browser's request for a page. Many feed readers have a browser's name too, and without
/// HTTPS a browser does not say what it fetches.
pub(crate) fn is_for_page(target: &Uri, headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let is_other = || {
        let accept = text(header::ACCEPT);
        let ending = target.path().trim_end_matches('/').rsplit(['/', '.']).next().unwrap_or_default();
        // A forge has a page for each file, whatever its ending is.
        let wants_html = accept.starts_with("text/html") && !["atom", "feed", "rss"].contains(&ending);
        (OTHER_ENDINGS.contains(&ending) && !wants_html)
            || target.path().starts_with("/.well-known/")
            || target.query().is_some_and(|query| query.split('&').any(|pair| pair.starts_with("feed=")))
            || ["image/", "text/css", "application/json"].iter().any(|kind| accept.starts_with(kind))
            || ["atom+xml", "rss+xml", "feed+json"].iter().any(|kind| accept.contains(kind))
    };
    text(header::USER_AGENT).starts_with("Mozilla/")
        && headers.get("sec-fetch-mode").map_or_else(|| !is_other(), |mode| mode == "navigate")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_gains_its_share_of_the_time_and_can_be_overdrawn() {
        let start = Instant::now();
        let mut budget = TimeBudget::full(25, Duration::from_secs(30), start);
        for (at, cost, left) in
            [(100, 0, 30), (100, 99, 20), (104, 10, 11), (104, 10, 1), (104, 5, 0), (120, 0, 0), (128, 0, 2)]
        {
            let now = start + Duration::from_secs(at);
            budget.pay(Duration::from_secs(cost), now);
            assert_eq!(budget.left(now), Duration::from_secs(left), "{at} {cost}");
        }
    }

    #[test]
    fn only_what_looks_like_a_browser_on_a_page_can_be_challenged() {
        for (agent, path, other, expected) in [
            ("Mozilla/5.0", "/", ("accept", "*/*"), true),
            ("Mozilla/5.0", "/feed", ("sec-fetch-mode", "navigate"), true),
            ("Mozilla/5.0", "/a.png", ("sec-fetch-mode", "no-cors"), false),
            ("Mozilla/5.0", "/", ("accept", "application/atom+xml"), false),
            ("Mozilla/5.0", "/repo/atom/", ("accept", "*/*"), false),
            ("Mozilla/5.0", "/index.xml", ("accept", "*/*"), false),
            ("Mozilla/5.0", "/tree/pom.xml", ("accept", "text/html,*/*"), true),
            ("Mozilla/5.0", "/?feed=rss2", ("accept", "*/*"), false),
            ("Mozilla/5.0", "/robots.txt", ("accept", "*/*"), false),
            ("Mozilla/5.0", "/thumbnail", ("accept", "image/avif,*/*"), false),
            ("git/2.39", "/", ("accept", "*/*"), false),
        ] {
            let lines = [("user-agent", agent), other]
                .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
            assert_eq!(
                is_for_page(&path.parse().unwrap(), &HeaderMap::from_iter(lines)),
                expected,
                "{agent} {path} {other:?}"
            );
        }
    }
}
