//! The task that ends leases whose roots or space are gone, on both sides, and that starts the delivery of notices.
//!
//! It looks at the store, so no way of removing a root or of changing its price has to know about leases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pop_dag::Cid;
use pop_exchange::replicate::EndedCopy;
use pop_exchange::wire::dispatch::LeaseNotice;
use pop_store::{Batch, RootPrice, Store};
use pop_task::error_chain;
use pop_units::ByteCount;
use tokio::time::sleep;

use super::notices::{deliver, queue_prices};
use super::{LeaseError, Leases};
use crate::replication::ReplicationState;
use crate::replication::replicas::{list_replicas, since_epoch};

/// The pause between two looks at the counters of the store and at the outbox.
const TICK: Duration = Duration::from_millis(500);
/// The longest time between two sweeps.
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// The pause after a sweep is at least this many times as long as the sweep, so that many leases cause little load.
const PAUSE_FACTOR: u32 = 10;

/// The prices for which the holders have notices. After a start there are none, because a crash may have lost some.
#[derive(Default)]
struct ToldPrices {
    version: Option<u64>,
    prices: BTreeMap<Cid, RootPrice>,
}

impl ToldPrices {
    /// Queues notices for the roots whose own price or floor has changed.
    async fn update(&mut self, state: &Arc<ReplicationState>) -> Result<(), LeaseError> {
        let version = Some(state.shared.store.prices_version());
        if version == self.version {
            return Ok(());
        }
        let prices = BTreeMap::from_iter(state.shared.store.root_prices());
        let new = prices.iter().filter(|(root, price)| self.prices.get(root) != Some(price));
        let ended = self.prices.iter().filter(|(root, _)| !prices.contains_key(root));
        let changed: Vec<Cid> = new.chain(ended).map(|(root, _)| *root).collect();
        queue_prices(state, &changed).await?;
        *self = Self { version, prices };
        Ok(())
    }
}

/// Watches the leases until the node stops.
pub(crate) async fn run(state: Arc<ReplicationState>) {
    let mut seen = None;
    let mut last = Instant::now();
    let mut pause = Duration::ZERO;
    let mut told = ToldPrices::default();
    loop {
        let counters =
            state.shared.with_store(counters).await.ok().map(|own| (own, state.leases.node_price()));
        if last.elapsed() >= pause && (counters != seen || last.elapsed() >= MAX_PAUSE) {
            let begun = Instant::now();
            sweep(&state).await;
            seen = counters;
            last = Instant::now();
            pause = begun.elapsed().saturating_mul(PAUSE_FACTOR);
        }
        log(cancel_ended(&state).await);
        log(told.update(&state).await);
        let due = state.leases.outbox.lock().start_due(since_epoch());
        for peer in due {
            state.shared.spawn_background(deliver(Arc::clone(&state), peer));
        }
        sleep(TICK).await;
    }
}

/// Returns values that change when a root is removed or the space for leases shrinks.
fn counters(store: &Store) -> (u64, u64, ByteCount, ByteCount) {
    let stats = store.stats();
    (store.removals(), stats.refs, stats.capacity, stats.pinned)
}

/// Ends the leases that cannot last, and stores the notices for the other sides. Logs errors.
pub(crate) async fn sweep(state: &Arc<ReplicationState>) {
    log(Leases::new(state).run(|table| table.sweep()).await);
    list_replicas(state, None).await;
    log(cancel_ended(state).await);
}

/// Stores the notices for the holders of one root, if it is gone. Logs errors.
pub(crate) async fn sweep_root(state: &Arc<ReplicationState>, root: Cid) {
    list_replicas(state, Some(root)).await;
    log(cancel_ended(state).await);
}

/// Queues notices for the holders of copies that this node no longer maintains.
///
/// If the root was only evicted here, the copies may be the last ones, so they stay until their leases expire. A follower keeps its
/// copy unless the owner has removed the root.
pub(crate) async fn cancel_ended(state: &Arc<ReplicationState>) -> Result<(), LeaseError> {
    let ended = state.replicas.lock().take_ended();
    let store = state.shared.store.clone();
    if ended.is_empty() {
        return Ok(());
    }
    let private = state.shared.private.clone();
    let is_cancelled = move |copy: &EndedCopy| {
        private.is_withheld(&copy.root, &store)
            || (!copy.is_follower && store.ref_meta(&copy.root).is_ok_and(|meta| meta.is_some()))
    };
    let leases = Leases::new(state);
    let queued = leases.run(move |table| {
        let copies: Vec<_> =
            ended.into_iter().filter(is_cancelled).map(|copy| (copy.peer, copy.root)).collect();
        table.queue(Batch::new().use_reserve(), &copies, LeaseNotice::Cancelled)
    });
    queued.await
}

fn log(result: Result<(), LeaseError>) {
    match result {
        Ok(()) | Err(LeaseError::Stopped(_)) => {}
        Err(error) => tracing::warn!(error = %error_chain(&error), "cannot update the leases"),
    }
}
