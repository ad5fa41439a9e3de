//! The overview: whether the node works, what it has done in a period, and what has happened.

use maud::{Markup, html};
use pop_rpc::{
    CheckStatus, Diagnosis, History, NodeEvent, NodeEventKind, Result, Statistics, StoreStatistics,
};

use super::PageContext;
use super::chart::Chart;
use super::parts::{
    age, amount, bar, card, count, duration, figure, panel, percent, sentence, size, unavailable,
};

/// The number of events that are shown.
const MAX_EVENTS: usize = 8;
/// What to try with a new node: purpose and command.
const FIRST_STEPS: [(&str, &str); 4] = [
    ("Send files to another machine", "pop share ./photos"),
    ("Publish a website", "pop site deploy www.example.org ./dist"),
    ("Connect to another node", "pop connect ADDRESS"),
    ("Watch three nodes trade", "pop demo --dashboard"),
];

/// The results that the overview shows.
pub(crate) struct OverviewPage {
    pub(crate) diagnosis: Result<Diagnosis>,
    pub(crate) statistics: Result<Statistics>,
    pub(crate) history: Result<History>,
    pub(crate) events: Result<Vec<NodeEvent>>,
    pub(crate) store: Result<StoreStatistics>,
}

impl OverviewPage {
    pub(crate) fn render(&self, context: &PageContext) -> Markup {
        let is_unused = self.store.as_ref().is_ok_and(|store| store.refs == 0 && store.private.is_zero());
        let steps = html! {
            ul.steps { @for (purpose, command) in FIRST_STEPS { li { (purpose) code.command { (command) } } } }
        };
        html! {
            (self.health())
            @if is_unused { (card("What to try first", "this node stores nothing yet", &steps)) }
            div.toolbar #period { h2 { "Activity" } (context.periods()) }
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
                        p.verdict { (sentence(&worst.message)) }
                        @if let Some(step) = &worst.next_step { p { (sentence(step)) } }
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

    /// Returns the four panels with charts.
    fn charts(&self, context: &PageContext) -> Markup {
        let (period, now) = (context.view.period.label, self.statistics.as_ref().ok());
        html! {
            (panel("Traffic", period, &self.history, |history| html! {
                dl.figures { (figure("Sent", &size(history.total.sent))) (figure("Received", &size(history.total.received))) }
                (Chart::Traffic.render(history, period))
                @if let Some(now) = now { p.foot {
                    span { "This month: " (size(now.month)) @if let Some(cap) = now.monthly_cap { " of " (cap) } @else { ", without a cap" } }
                    @if let Some(cap) = now.monthly_cap { (bar("Monthly cap", now.month, cap)) }
                } }
            }))
            (panel("Cache", period, &self.history, |history| html! {
                @let gateway = history.total.gateway;
                dl.figures {
                    (figure("Hit ratio", &html! { (percent(gateway.hit_ratio())) }))
                    (figure("Saved", &size(gateway.saved)))
                }
                (Chart::HitRatio.render(history, period))
                p.foot {
                    @if gateway.requests == 0 && context.node.gateway.is_none() {
                        span { "The gateway is off; " code { "gateway_listen" } " turns it on" }
                    } @else if gateway.requests == 0 { "No HTTP requests in this period" }
                    @else { (count(gateway.hits)) " of " (count(gateway.requests)) " HTTP requests needed no fetch" }
                }
            }))
            (panel("Disk", period, &self.history, |history| html! {
                @if let Ok(store) = &self.store {
                    dl.figures { (figure("Used now", &size(store.used))) (figure("Pinned", &size(store.pinned))) }
                }
                (Chart::Disk.render(history, period))
                @if let Ok(store) = &self.store {
                    p.foot { span { "Capacity: " (size(store.capacity)) } (bar("Disk usage", store.used, store.capacity)) }
                }
            }))
            (panel("Earnings", period, &self.history, |history| html! {
                dl.figures { (figure("Earned", &history.total.earned_atto.map_or_else(|| html! { "–" }, amount))) }
                (Chart::Earnings.render(history, period))
                p.foot {
                    span { "All time: " @if let Some(money) = now.and_then(|now| now.money) { (amount(money.earned_atto)) } @else { "not known" } }
                    (context.play_money())
                }
            }))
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
