//! The choice of the zones whose origins are probed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use super::Zones;
use crate::origin::{needs_probe, probe_origins};
use crate::state::PlannedProbe;
use crate::zone::ActiveZone;

/// How long a doubt lasts before the first probe. On a busy zone, visitors end it sooner.
const DELAY: Duration = Duration::from_secs(10);
/// The time between two probes doubles up to this, with which a recovery still shows within a minute.
const MAX_DELAY: Duration = Duration::from_secs(40);
/// The time between two rounds.
const PERIOD: Duration = Duration::from_secs(1);
/// The number of probes that run at once, and so the most that begin in one round.
const MAX_PROBES: usize = 64;

/// Probes the origins that have failed or are not yet known. Never returns. Cancel safe.
pub async fn probe_doubtful_origins(zones: &Zones) {
    let mut running = FuturesUnordered::new();
    let mut rounds = tokio::time::interval(PERIOD);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(()) = running.next() => {}
            _ = rounds.tick() => {
                for zone in take_due(zones, MAX_PROBES.saturating_sub(running.len()), Instant::now()) {
                    running.push(probe_origins(Arc::clone(&zones.cache.upstream.origin), zone));
                }
            }
        }
    }
}

/// Returns the names, with their paths, of the zones whose last error may be that of one URL. A probe decides that.
pub fn unconfirmed_errors(zones: &Zones) -> BTreeSet<(String, String)> {
    let is_unconfirmed = |zone: &ActiveZone| {
        let is_single = zone.state.last_error.lock().as_ref().is_some_and(|error| !error.is_confirmed);
        is_single && zone.response_fault().is_none() && !zone.state.is_origin_silent()
    };
    let table = zones.table.read();
    let found = table.handlers.iter().map(|handler| &handler.zone).filter(|zone| is_unconfirmed(zone));
    found.map(|zone| (zone.config.name().to_owned(), zone.config.path().to_owned())).collect()
}

/// Returns at most `count` zones whose probes are due, those that have waited longest first, and plans their next probes.
pub(crate) fn take_due(zones: &Zones, count: usize, now: Instant) -> Vec<Arc<ActiveZone>> {
    let mut due = Vec::new();
    for handler in zones.table.read().handlers.iter() {
        let is_needed = needs_probe(&handler.zone);
        let mut planned = handler.zone.state.next_probe.lock();
        *planned = is_needed.then(|| planned.unwrap_or(PlannedProbe { due: now + DELAY, delay: DELAY }));
        due.extend(planned.filter(|probe| probe.due <= now).map(|probe| (probe, Arc::clone(&handler.zone))));
    }
    due.sort_by_key(|(probe, _)| probe.due);
    due.truncate(count);
    for (probe, zone) in &due {
        let delay = (probe.delay * 2).min(MAX_DELAY);
        *zone.state.next_probe.lock() = Some(PlannedProbe { due: now + delay, delay });
    }
    due.into_iter().map(|(_, zone)| zone).collect()
}
