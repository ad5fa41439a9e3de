//! The one loop that checks the origins of all zones. It reads the table for each round, so a reload starts no second one.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use super::Zones;
use crate::origin::check_origins;
use crate::zone::ActiveZone;

/// The time between the beginnings of two rounds.
const PERIOD: Duration = Duration::from_secs(2);
/// The number of zones that are checked at once. Further ones wait, and the round takes longer.
const MAX_ZONES: usize = 64;

impl Zones {
    /// Checks origins until the future is dropped. The first round begins at once, because a restart forgets which are out.
    pub(super) async fn check_origins_when_due(&self) {
        tokio::join!(self.check_in_rounds(), self.check_new_zones());
    }

    /// Gives a new or changed zone its first checks at once, because its requests wait for them.
    async fn check_new_zones(&self) {
        let mut changes = self.changed.subscribe();
        while changes.changed().await.is_ok() {
            let mut zones = self.checked_zones();
            zones.retain(|zone| !zone.state.first_checks.is_cancelled());
            tokio::select! {
                () = self.check(zones) => {}
                // A silent origin must not delay the checks of the next zone.
                _ = changes.changed() => changes.mark_changed(),
            }
        }
    }

    async fn check_in_rounds(&self) {
        let mut rounds = interval_at(Instant::now() + PERIOD, PERIOD);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.check_all_origins().await;
            rounds.tick().await;
        }
    }

    /// Runs one round. Cancel safe.
    pub(crate) async fn check_all_origins(&self) {
        self.check(self.checked_zones()).await;
    }

    async fn check(&self, zones: Vec<Arc<ActiveZone>>) {
        let mut running = FuturesUnordered::new();
        for zone in zones {
            if running.len() == MAX_ZONES {
                running.next().await;
            }
            running.push(check_origins(Arc::clone(&self.cache.upstream.origin), zone));
        }
        while running.next().await.is_some() {}
    }

    fn checked_zones(&self) -> Vec<Arc<ActiveZone>> {
        let table = self.table.read();
        table.handlers.iter().map(|handler| &handler.zone).filter(|zone| zone.is_checked()).cloned().collect()
    }
}
