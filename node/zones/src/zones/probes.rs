//! The choice of the zones whose origins are probed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use pop_rpc::OriginCause;

use pop_config::OriginProxy;
use pop_rpc::{CheckStatus, Finding, SubjectFinding};

use super::Zones;
use crate::origin::{Proxies, needs_probe, probe_origins};
use crate::zone::ActiveZone;
use crate::zone::state::PlannedProbe;

/// How long a doubt lasts before the first probe. On a busy zone, visitors end it sooner.
const DELAY: Duration = Duration::from_secs(10);
/// The time between two probes doubles up to this, with which a recovery still shows within a minute.
const MAX_DELAY: Duration = Duration::from_secs(40);
/// The time between two rounds.
const PERIOD: Duration = Duration::from_secs(1);
/// The number of probes that run at once, and so the most that begin in one round.
const MAX_PROBES: usize = 64;

impl Zones {
    /// Probes the origins that have failed or are not yet known, and connects to those of applications. Never returns. Cancel safe.
    pub async fn probe_doubtful_origins(&self) {
        let mut running = FuturesUnordered::new();
        let mut rounds = tokio::time::interval(PERIOD);
        rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Some(()) = running.next() => {}
                _ = rounds.tick() => {
                    for zone in take_due(self, MAX_PROBES.saturating_sub(running.len()), Instant::now()) {
                        running.push(probe_origins(Arc::clone(&self.cache.upstream.origin), zone));
                    }
                }
            }
        }
    }

    /// Returns the names, with their paths, of the zones whose last error may be that of one URL. A probe decides that.
    pub fn unconfirmed_errors(&self) -> BTreeSet<(String, String)> {
        let is_unconfirmed = |zone: &ActiveZone| {
            let is_single = zone.state.last_error.lock().as_ref().is_some_and(|error| !error.is_confirmed);
            is_single && zone.response_fault().is_none() && !zone.state.is_origin_silent()
        };
        let table = self.table.read();
        let found = table.handlers.iter().map(|handler| &handler.zone).filter(|zone| is_unconfirmed(zone));
        found.map(|zone| (zone.config.name().to_owned(), zone.config.path().to_owned())).collect()
    }

    /// Returns the zones that reach none of their origins, by their names with their paths, and for how long that is known.
    ///
    /// The zone of another member is among them only while no holder is connected.
    pub fn origin_downtimes(&self) -> BTreeMap<String, Duration> {
        let downtime = |zone: &ActiveZone| {
            let since = if zone.is_remote() {
                let error = zone.state.last_error.lock().clone()?;
                let is_alone = error.cause == OriginCause::NoHolder
                    && self.cache.upstream.holders.reachable(zone).is_empty();
                is_alone.then_some(error.time)
            } else {
                let since = *zone.state.down_since.lock();
                // The probe of a bucket or a mirror sends no request, so it does not show that they hang.
                since.or_else(|| zone.state.is_origin_silent().then(Instant::now))
            };
            Some((zone.config.label(), since?.elapsed()))
        };
        self.table.read().handlers.iter().filter_map(|handler| downtime(&handler.zone)).collect()
    }

    /// Returns a warning if the environment names a proxy for an origin that the node does not use, or none although it should.
    pub fn unused_proxy(&self) -> Option<SubjectFinding> {
        let variables = Proxies::new(Some(OriginProxy::Environment));
        let has_proxy = |url: &str| url.parse().is_ok_and(|url| variables.find(&url).is_some());
        let setting = self.cache.upstream.origin.proxies.read().setting.clone();
        let (message, next_step) = match setting {
            None => {
                let direct = self.find(|zone| zone.origins.iter().any(|origin| has_proxy(origin)))?;
                let name = direct.zone.config.label();
                (
                    format!("HTTPS_PROXY or HTTP_PROXY is set, but the zone {name} asks its origin directly"),
                    "set origin_proxy to env, or to off",
                )
            }
            Some(OriginProxy::Environment)
                if !has_proxy("https://any.invalid") && !has_proxy("http://any.invalid") =>
            {
                (
                    "origin_proxy is env, but the node has no valid HTTPS_PROXY or HTTP_PROXY".to_owned(),
                    "set them where the node is started, then stop and start it",
                )
            }
            Some(_) => return None,
        };
        let finding = Finding {
            check: "proxy".to_owned(),
            status: CheckStatus::Warning,
            message,
            next_step: Some(next_step.to_owned()),
        };
        Some(SubjectFinding::about("origin_proxy", finding))
    }
}

/// Returns at most `count` zones whose probes are due, those that have waited longest first, and plans their next probes.
pub(crate) fn take_due(zones: &Zones, count: usize, now: Instant) -> Vec<Arc<ActiveZone>> {
    let mut due = Vec::new();
    for handler in zones.table.read().handlers.iter() {
        let is_needed = needs_probe(&handler.zone);
        let mut planned = handler.zone.state.next_probe.lock();
        // Without visitors, nothing else would show that an application has stopped.
        let is_watched = handler.zone.policy.app && !handler.zone.is_remote() && !handler.zone.is_checked();
        let delay = if is_needed { DELAY } else { MAX_DELAY };
        let first = PlannedProbe { due: now + delay, delay, is_routine: !is_needed };
        let known = planned.filter(|probe| probe.is_routine == first.is_routine);
        *planned = (is_needed || is_watched).then_some(known.unwrap_or(first));
        due.extend(planned.filter(|probe| probe.due <= now).map(|probe| (probe, Arc::clone(&handler.zone))));
    }
    due.sort_by_key(|(probe, _)| probe.due);
    due.truncate(count);
    for (probe, zone) in &due {
        let delay = (probe.delay * 2).min(MAX_DELAY);
        *zone.state.next_probe.lock() = Some(PlannedProbe { due: now + delay, delay, ..*probe });
    }
    due.into_iter().map(|(_, zone)| zone).collect()
}
