//! The overview: whether the node works, what its websites and it have done in a period, and what has happened.

use maud::{Markup, html};
use pop_rpc::{
    CheckStatus, Diagnosis, History, NodeEvent, NodeEventKind, Result, Statistics, StoreStatistics, Websites,
};

use super::parts::{
    age, amount, bar, card, count, duration, figure, panel, percent, sentence, size, unavailable, verdict,
};
use super::{PageContext, chart, websites};

/// The number of events that are shown.
const MAX_EVENTS: usize = 8;
/// What to try with a new node: purpose and command.
const FIRST_STEPS: [(&str, &str); 4] = [
    ("Publish a website", "pop site deploy www.example.org ./dist"),
    ("Cache another server", "pop zone add cdn.example.org --origin URL"),
    ("Send files to another machine", "pop share ./photos"),
    ("See a busy node", "pop demo --dashboard"),
];

/// The results that the overview shows.
pub(crate) struct OverviewPage {
    pub(crate) diagnosis: Result<Diagnosis>,
    pub(crate) statistics: Result<Statistics>,
    pub(crate) history: Result<History>,
    pub(crate) websites: Result<Websites>,
    pub(crate) events: Result<Vec<NodeEvent>>,
    pub(crate) store: Result<StoreStatistics>,
}

impl OverviewPage {
    pub(crate) fn render(&self, context: &PageContext) -> Markup {
        let all = self.websites.as_ref().ok().filter(|all| !all.websites.is_empty());
        let is_unused = all.is_none()
            && self.store.as_ref().is_ok_and(|store| store.refs == 0 && store.private.is_zero());
        let steps = html! {
            ul.steps { @for (purpose, command) in FIRST_STEPS { li { (purpose) code.command { (command) } } } }
        };
        html! {
            (self.health())
            @if is_unused { (card("What to try first", "this node stores nothing yet", &steps)) }
            @if let Some(all) = all {
                (websites::toolbar(&html! { h2 { "Websites" } }, all, context))
                div.columns #website-charts { (websites::charts(all, context.view.period.label)) }
                (websites::list(all, context))
                div.toolbar #node { h2 { "This node" } }
            } @else {
                @if let Err(error) = &self.websites { (card("Websites", "", &unavailable(error))) }
                div.toolbar #period { h2 { "Activity" } (context.periods()) }
            }
            div.columns #charts { (self.charts(context)) }
            (panel("Events", "since the start", &self.events, |events| event_list(events, context.now)))
        }
    }

    /// Returns the worst finding in one sentence with its next step, and the other problems below it.
    fn health(&self) -> Markup {
        let findings = self.diagnosis.iter().flat_map(|diagnosis| &diagnosis.findings);
        let mut problems: Vec<_> = findings.filter(|finding| finding.status != CheckStatus::Ok).collect();
        problems.sort_by_key(|finding| finding.status != CheckStatus::Error);
        let class = |status| if status == CheckStatus::Error { "bad" } else { "warn" };
        let state = problems
            .first()
            .map_or(if self.diagnosis.is_ok() { "good" } else { "warn" }, |worst| class(worst.status));
        html! {
            section.card.health.(state) #health aria-label="Health" {
                div {
                    @if let Some((worst, others)) = problems.split_first() {
                        (verdict(worst))
                        @if !others.is_empty() {
                            details {
                                summary { (others.len()) " more from " code { "pop doctor" } }
                                ul { @for other in others { li {
                                    strong class=(class(other.status)) { (sentence(&other.message)) }
                                    @if let Some(step) = &other.next_step { " " (sentence(step)) }
                                } } }
                            }
                        }
                    } @else {
                        @match &self.diagnosis {
                            Ok(diagnosis) => { p.verdict { "Your node works." } p { (diagnosis.reach) } }
                            Err(error) => { p.verdict { "The health of the node is not known." } (unavailable(error)) }
                        }
                    }
                }
                @if let Ok(now) = &self.statistics {
                    dl.figures.small {
                        (figure("Sending", &html! { (now.send_rate) "/s" }))
                        (figure("Receiving", &html! { (now.receive_rate) "/s" }))
                        (figure("Running for", &html! { (duration(now.uptime_s)) }))
                    }
                }
            }
        }
    }

    /// Returns the panels with charts, without those for jobs that the node does not do.
    fn charts(&self, context: &PageContext) -> Markup {
        let (period, now) = (context.view.period.label, self.statistics.as_ref().ok());
        let is_free =
            context.node.price.as_ref().is_none_or(|price| {
                price.parse().is_ok_and(|price: pop_units::PricePerByte| price.is_free())
            });
        let earns =
            !is_free || now.and_then(|now| now.money).is_some_and(|money| !money.earned_atto.is_zero());
        let has_cache = context.node.gateway.is_some()
            || !self.history.as_ref().is_ok_and(|history| history.total.gateway.requests == 0);
        html! {
            (panel("Traffic", period, &self.history, |history| html! {
                dl.figures { (figure("Sent", &size(history.total.sent))) (figure("Received", &size(history.total.received))) }
                (chart::TRAFFIC.render(history, period))
                @if let Some(now) = now { p.foot {
                    span { "This month: " (size(now.month)) @if let Some(cap) = now.monthly_cap { " of " (cap) } @else { ", without a cap" } }
                    @if let Some(cap) = now.monthly_cap { (bar("Monthly cap", now.month, cap)) }
                } }
            }))
            @if has_cache { (panel("Cache", period, &self.history, |history| html! {
                @let gateway = history.total.gateway;
                dl.figures {
                    (figure("Hit ratio", &html! { (percent(gateway.hit_ratio())) }))
                    (figure("Saved", &size(gateway.saved)))
                }
                (chart::HIT_RATIO.render(history, period))
                p.foot {
                    @if gateway.requests == 0 { "No HTTP requests in this period" }
                    @else { (count(gateway.hits)) " of " (count(gateway.requests)) " HTTP requests were hits, with those for CIDs" }
                }
            })) }
            (panel("Disk", period, &self.history, |history| html! {
                @if let Ok(store) = &self.store {
                    dl.figures { (figure("Used now", &size(store.used))) (figure("Pinned", &size(store.pinned))) }
                }
                (chart::DISK.render(history, period))
                @if let Ok(store) = &self.store {
                    p.foot { span { "Capacity: " (size(store.capacity)) } (bar("Disk usage", store.used, store.capacity)) }
                }
            }))
            @if earns { (panel("Earnings", period, &self.history, |history| html! {
                dl.figures { (figure("Earned", &history.total.earned_atto.map_or_else(|| html! { "–" }, amount))) }
                (chart::EARNINGS.render(history, period))
                p.foot {
                    span { "All time: " @if let Some(money) = now.and_then(|now| now.money) { (amount(money.earned_atto)) } @else { "not known" } }
                    (context.play_money())
                }
            })) }
        }
    }
}

fn event_list(events: &[NodeEvent], now: u64) -> Markup {
    html! {
        @if events.is_empty() { p.none { "No warnings, evictions or failed fetches." } } @else {
            ul.events { @for event in events.iter().take(MAX_EVENTS) { li {
                @match event.kind {
                    NodeEventKind::Error => { span.tag.bad { "error" } }
                    NodeEventKind::Eviction => { span.tag { "eviction" } }
                    NodeEventKind::FailedFetch => { span.tag.warn { "failed fetch" } }
                    _ => { span.tag.warn { "warning" } }
                }
                span { (sentence(&event.message)) @if event.count > 1 { span.soft { " " (count(event.count)) " times" } } }
                span.soft { (age(event.time_s, now)) }
            } } }
            @if events.len() > MAX_EVENTS { p.soft { (events.len() - MAX_EVENTS) " more: " code { "pop events" } } }
        }
    }
}
