//! The pages that have failed since the last good response of an origin: a state machine without I/O.
//!
//! They show an outage that has too few visitors for a share of failures, and that spares the start page.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use pop_gateway::internal::HostCounters;
use pop_limiter::client_network;

/// The number of different paths whose failures are more than broken URLs.
const PATHS: usize = 3;
/// How long they must have failed. The first probe ends a burst sooner.
const MIN_AGE: Duration = Duration::from_secs(15);
/// How long the last failure counts if no probe can show a recovery.
const LIFETIME: Duration = Duration::from_secs(60);

/// The last failures with different paths, the latest last.
#[derive(Debug, Default)]
pub(crate) struct FailedPages {
    pages: VecDeque<FailedPage>,
    /// The time of the first failure.
    began: Option<Instant>,
    /// The network of the client, if all failures had the same.
    only_client: Option<IpAddr>,
}

/// A request that has failed.
#[derive(Debug)]
pub(crate) struct FailedPage {
    /// The hash of its path.
    pub(crate) path: u64,
    /// `None` if a probe must not repeat it.
    pub(crate) request: Option<PublicRequest>,
    pub(crate) time: Instant,
    /// The number of the zone's responses until then.
    pub(crate) responses: u64,
}

/// All that a probe repeats of a read without a query or a credential.
#[derive(Clone, Debug)]
pub(crate) struct PublicRequest {
    pub(crate) path: String,
    pub(crate) is_https: bool,
}

impl FailedPages {
    pub(crate) fn add(&mut self, page: FailedPage, client: Option<IpAddr>) {
        let client = client.map(client_network);
        self.only_client = client.filter(|_| self.began.is_none() || self.only_client == client);
        self.began.get_or_insert(page.time);
        self.pages.retain(|known| known.path != page.path);
        if self.pages.len() == PATHS {
            self.pages.pop_front();
        }
        self.pages.push_back(page);
    }

    /// Forgets all failures, because a page works.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns whether neither one URL nor one client explains the failures, and they are current.
    pub(crate) fn are_general(&self, counters: &HostCounters, now: Instant) -> bool {
        let Some((first, last)) = self.pages.front().zip(self.pages.back()) else { return false };
        // A single page may be broken for good.
        let can_probe = self.requests().count() > 1;
        self.pages.len() == PATHS
            && (can_probe || now < last.time + LIFETIME)
            && !self.only_client.is_some_and(|client| counters.is_serving_others(client, first.responses))
    }

    /// Returns whether they have also lasted.
    pub(crate) fn are_outage(&self, counters: &HostCounters, now: Instant) -> bool {
        self.began.is_some_and(|began| now >= began + MIN_AGE) && self.are_general(counters, now)
    }

    /// Returns the requests that a probe may repeat.
    pub(crate) fn requests(&self) -> impl Iterator<Item = &PublicRequest> {
        self.pages.iter().filter_map(|page| page.request.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_paths_are_an_outage_however_slowly_they_fail() {
        let start = Instant::now();
        for (paths, gap, is_public, later, is_outage) in [
            (&[1, 2, 3][..], 20, true, 0, true),
            (&[1, 2, 1, 3], 3600, false, 0, true),
            (&[1, 2, 1, 2], 20, true, 0, false),
            (&[1, 2, 3], 0, true, 14, false),
            (&[1, 2, 3], 0, true, 9000, true),
            (&[1, 2, 3], 0, false, 59, true),
            (&[1, 2, 3], 0, false, 60, false),
        ] {
            let mut pages = FailedPages::default();
            let mut time = start;
            for &path in paths {
                time += Duration::from_secs(gap);
                let request = is_public.then(|| PublicRequest { path: format!("/{path}"), is_https: false });
                pages.add(FailedPage { path, request, time, responses: 0 }, Some(IpAddr::from([8, 8, 8, 8])));
            }
            let now = time + Duration::from_secs(later);
            assert_eq!(pages.are_outage(&HostCounters::default(), now), is_outage, "{paths:?} {gap} {later}");
        }
    }
}
