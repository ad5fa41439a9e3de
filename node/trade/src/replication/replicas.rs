//! The record of the copies at other peers, and the task that checks and replaces them.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use pop_dag::Cid;
use pop_exchange::replicate::{
    Dispatch, DispatchPlan, MonitorStep, ProofResult, ReplicaMonitor, ReplicaRecord, ReplicaState, RootRecord,
};
use pop_net::PeerId;
use pop_rpc::Reporter;
use pop_store::{RefMeta, Store};
use pop_task::{error_chain, unix_seconds};
use pop_units::{ByteCount, ReplicationFactor};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::dispatch::{CopyError, request_copy, run_dispatch};
use super::holder_addresses;
use crate::shared::TradeState;

/// The name of the annotation with the record of a root.
pub(crate) const ANNOTATION: &str = "replicas";
/// The maximum number of checks, proofs and replacements that run concurrently. A replacement may take hours.
const MAX_STEPS: usize = 4;
/// The longest pause between two looks at the schedule, which other tasks change.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// The copies of a root at other peers, as stored on disk.
#[derive(Debug, Serialize, Deserialize)]
struct StoredRootRecord {
    factor: ReplicationFactor,
    /// The peer, the region, the time of the last proof in seconds since 1970, and the number of failures.
    replicas: Vec<(String, String, u64, u8)>,
}

impl StoredRootRecord {
    fn new(record: &RootRecord) -> Self {
        let row = |replica: &ReplicaRecord| {
            let ReplicaRecord { peer, region, last_proof, failures } = replica;
            (peer.to_string(), region.clone(), last_proof.as_secs(), *failures)
        };
        Self { factor: record.factor, replicas: record.replicas.iter().map(row).collect() }
    }

    /// Converts the stored form to that of the monitor. Drops copies with invalid peer IDs.
    fn into_record(self) -> RootRecord {
        let replica = |(peer, region, last_proof, failures): (String, String, u64, u8)| {
            let last_proof = Duration::from_secs(last_proof);
            Some(ReplicaRecord { peer: peer.parse().ok()?, region, last_proof, failures })
        };
        RootRecord { factor: self.factor, replicas: self.replicas.into_iter().filter_map(replica).collect() }
    }
}

/// A root, and its copies at other peers.
#[derive(Clone, Debug)]
pub struct RootReplicas {
    /// The root.
    pub root: Cid,
    /// The total size of its blocks.
    pub size: ByteCount,
    /// The number of copies that other peers should store.
    pub requested: ReplicationFactor,
    /// The number of copies that are missing.
    pub missing: usize,
    /// The copies.
    pub replicas: Vec<(ReplicaRecord, ReplicaState)>,
}

/// Returns the time since 1970, which the records of copies use.
pub(crate) fn since_epoch() -> Duration {
    Duration::from_secs(unix_seconds())
}

/// Returns the CID under which the copies of a root are recorded: that of version 1, so that both versions have the
/// same record.
fn record_key(root: Cid) -> Cid {
    Cid::new_v1(root.codec(), *root.hash())
}

/// Creates the monitor of copies from the stored records. Blocks the thread.
pub(crate) fn load_monitor(store: &Store) -> Result<ReplicaMonitor, pop_store::Error> {
    let mut monitor = ReplicaMonitor::new(rand::random());
    for (root, row) in store.list_annotations(ANNOTATION)? {
        match serde_json::from_slice::<StoredRootRecord>(&row) {
            Ok(stored) => monitor.restore_root(root, stored.into_record(), since_epoch()),
            Err(error) => tracing::warn!(%root, %error, "cannot read the record of copies"),
        }
    }
    let roots: Vec<&RootRecord> = monitor.roots().filter_map(|root| monitor.root_record(root)).collect();
    let holders = roots.iter().flat_map(|record| &record.replicas).map(|replica| replica.peer).collect();
    holder_addresses::retain_holders(&store.state(), &holders)?;
    Ok(monitor)
}

/// Returns whether the record of a root is stored. It is deleted with its root, but a node that is restored from a backup
/// has it before the root. Blocks the thread.
fn has_record(store: &Store, root: &Cid) -> bool {
    store.get_annotation(root, ANNOTATION).is_ok_and(|row| row.is_some())
}

/// Returns the number of copies in a stored record of a root.
pub(crate) fn count_recorded_copies(row: &[u8]) -> u64 {
    let stored = serde_json::from_slice::<StoredRootRecord>(row);
    stored.map_or(0, |stored| u64::try_from(stored.replicas.len()).unwrap_or(u64::MAX))
}

/// Returns the copies of one root or of all roots. Stops maintaining the copies of deleted roots.
pub(crate) async fn list_replicas(shared: &TradeState, root: Option<Cid>) -> Vec<RootReplicas> {
    let (store, recorded) = (shared.store.clone(), recorded_replicas(shared, root));
    let read_sizes = move || {
        let size = |found: &RootReplicas| match store.ref_meta(&found.root) {
            Ok(Some(meta)) => Some(meta.size),
            Ok(None) => has_record(&store, &found.root).then_some(ByteCount::ZERO),
            Err(_) => Some(ByteCount::ZERO),
        };
        recorded.into_iter().map(|found| (size(&found), found)).collect::<Vec<_>>()
    };
    let found = shared.pool.run(read_sizes).await.unwrap_or_default();
    let mut tables = shared.tables();
    let mut with_size = |(size, found): (Option<ByteCount>, RootReplicas)| {
        if size.is_none() {
            tables.replicas.remove_root(&found.root);
        }
        Some(RootReplicas { size: size?, ..found })
    };
    found.into_iter().filter_map(&mut with_size).collect()
}

/// Returns the recorded copies of one root or of all roots, which may have been deleted.
fn recorded_replicas(shared: &TradeState, root: Option<Cid>) -> Vec<RootReplicas> {
    let tables = shared.tables();
    let monitor = &tables.replicas;
    let roots: Vec<Cid> = match root {
        Some(root) => vec![record_key(root)],
        None => monitor.roots().copied().collect(),
    };
    let describe = |root: Cid| {
        let record = monitor.root_record(&root)?;
        let with_state = |replica: &ReplicaRecord| (replica.clone(), monitor.replica_state(replica));
        let replicas = record.replicas.iter().map(with_state).collect();
        let missing = monitor.missing_copies(&root, since_epoch());
        Some(RootReplicas { root, size: ByteCount::ZERO, requested: record.factor, missing, replicas })
    };
    roots.into_iter().filter_map(describe).collect()
}

/// Stops maintaining the copies of a root, and deletes their record.
pub(crate) async fn remove_root(shared: &TradeState, root: Cid) -> Result<(), pop_store::Error> {
    let _lock = shared.names.lock(ANNOTATION).await;
    shared.tables().replicas.remove_root(&record_key(root));
    let store = shared.store.clone();
    let deleted = shared.pool.run(move || store.set_annotation(&root, ANNOTATION, None)).await;
    deleted.map_or(Ok(()), |deleted| deleted.map(drop))
}

/// Records that a peer has proved that it stores a copy of a root.
pub(crate) async fn record_copy(shared: &TradeState, root: Cid, peer: PeerId, region: String) {
    shared.tables().replicas.add_copy(record_key(root), peer, region, since_epoch());
    holder_addresses::store_addresses(shared, peer).await;
    store_changes(shared).await;
}

/// Stores the records of copies that have changed, and removes those of deleted roots.
pub(crate) async fn store_changes(shared: &TradeState) {
    // Without the lock, an older record could be written after a newer one.
    let _lock = shared.names.lock(ANNOTATION).await;
    let changed: Vec<(Cid, StoredRootRecord)> = {
        let mut tables = shared.tables();
        let roots = tables.replicas.take_changed_roots().into_iter();
        roots
            .filter_map(|root| Some((root, StoredRootRecord::new(tables.replicas.root_record(&root)?))))
            .collect()
    };
    if changed.is_empty() {
        return;
    }
    let store = shared.store.clone();
    let write = move || {
        let is_deleted = |(root, record): &(Cid, StoredRootRecord)| {
            let row = serde_json::to_vec(record).unwrap_or_default();
            match store.set_annotation(root, ANNOTATION, Some(&row)) {
                Ok(exists) => !exists && !has_record(&store, root),
                Err(error) => {
                    tracing::warn!(%root, error = %error_chain(&error), "cannot store the record of copies");
                    false
                }
            }
        };
        changed.into_iter().filter(is_deleted).map(|(root, _)| root).collect::<Vec<_>>()
    };
    if let Ok(deleted) = shared.pool.run(write).await {
        let mut tables = shared.tables();
        deleted.iter().for_each(|root| tables.replicas.remove_root(root));
    }
}

/// A guard that exists while this node asks peers to store copies of a root. Meanwhile, the monitor does not replace
/// copies of this root.
pub(crate) struct DispatchGuard {
    shared: Arc<TradeState>,
    root: Cid,
}

impl DispatchGuard {
    /// Tells the monitor that this node is asking peers for `factor` copies of a root.
    pub(crate) fn start(shared: &Arc<TradeState>, root: Cid, factor: ReplicationFactor) -> Self {
        let root = record_key(root);
        shared.tables().replicas.begin_dispatch(root, factor);
        Self { shared: Arc::clone(shared), root }
    }

    /// Returns the reachable peers that have a copy of the root.
    pub(crate) fn holders(&self) -> Vec<PeerId> {
        let tables = self.shared.tables();
        let replicas = tables.replicas.root_record(&self.root).map(|record| record.replicas.as_slice());
        let is_reachable =
            |replica: &&ReplicaRecord| tables.replicas.replica_state(replica) != ReplicaState::Unreachable;
        replicas.unwrap_or_default().iter().filter(is_reachable).map(|replica| replica.peer).collect()
    }
}

impl Drop for DispatchGuard {
    fn drop(&mut self) {
        self.shared.tables().replicas.end_dispatch(self.root, since_epoch());
    }
}

/// Checks the copies at other peers and replaces lost ones, until the node stops.
pub(crate) async fn run_maintenance(shared: Arc<TradeState>) {
    let mut running: FuturesUnordered<BoxFuture<'_, ()>> = FuturesUnordered::new();
    loop {
        let mut pause = MAX_PAUSE;
        // Without peers, the network of this node is probably down, which says nothing about the others.
        if running.len() < MAX_STEPS && shared.net.peers().await.is_ok_and(|peers| !peers.is_empty()) {
            let step = shared.tables().replicas.next(since_epoch());
            let MonitorStep::Wait(until) = step else {
                running.push(execute_step(&shared, step).boxed());
                continue;
            };
            pause = until.map_or(pause, |until| until.saturating_sub(since_epoch()).min(pause));
        }
        store_changes(&shared).await;
        tokio::select! {
            Some(()) = running.next() => {}
            () = sleep(pause) => {}
        }
    }
}

/// Takes an action that the monitor of copies has requested.
pub(crate) async fn execute_step(shared: &Arc<TradeState>, step: MonitorStep) {
    match step {
        MonitorStep::Probe(peer) => {
            let is_reachable = holder_addresses::connect_to_holder(shared, peer).await;
            shared.tables().replicas.record_reachability(&peer, is_reachable, since_epoch());
        }
        MonitorStep::Prove { root, peer } => {
            let outcome = request_proof(shared, root, peer).await;
            shared.tables().replicas.record_proof_result(root, &peer, outcome, since_epoch());
        }
        MonitorStep::Replicate { root, missing, holders } => {
            replace_copies(shared, root, missing, &holders).await
        }
        MonitorStep::Wait(_) => {}
    }
}

/// Returns the metadata of a root. If it has been deleted, its copies are no longer maintained.
async fn ref_meta(shared: &TradeState, root: Cid) -> Option<RefMeta> {
    let store = shared.store.clone();
    let (found, has_record) =
        shared.pool.run(move || (store.ref_meta(&root), has_record(&store, &root))).await.ok()?;
    let found = found.ok()?;
    if found.is_none() && !has_record {
        shared.tables().replicas.remove_root(&root);
    }
    found
}

/// Returns the size of a root if it is stored completely.
async fn complete_size(shared: &TradeState, root: Cid) -> Option<ByteCount> {
    ref_meta(shared, root).await.filter(|found| found.complete).map(|found| found.size)
}

/// Asks a peer for a new proof that it has a copy. If the peer has lost the copy, it may fetch the content again.
async fn request_proof(shared: &Arc<TradeState>, root: Cid, peer: PeerId) -> ProofResult {
    let Some(size) = complete_size(shared, root).await else { return ProofResult::Unchecked };
    if !holder_addresses::connect_to_holder(shared, peer).await {
        return ProofResult::Unreachable;
    }
    let result = request_copy(shared, peer, root, size).await;
    tracing::debug!(%peer, %root, error = result.as_ref().err().map(tracing::field::display), "copy checked");
    match result {
        Ok(copy) => {
            if copy.is_new {
                shared.record_deal(peer, ByteCount::ZERO, true);
            }
            holder_addresses::store_addresses(shared, peer).await;
            ProofResult::Proven
        }
        Err(CopyError::Unreachable(_)) => ProofResult::Unreachable,
        Err(CopyError::Local(_)) => ProofResult::Unchecked,
        Err(CopyError::Refused(_) | CopyError::Broken(_) | CopyError::NotCopied(_)) => ProofResult::Failed,
        Err(CopyError::Invalid(_)) => {
            shared.record_deal(peer, ByteCount::ZERO, true);
            ProofResult::Failed
        }
    }
}

/// Asks other peers for missing copies of a root.
async fn replace_copies(shared: &Arc<TradeState>, root: Cid, missing: ReplicationFactor, holders: &[PeerId]) {
    let _record = DispatchGuard { shared: Arc::clone(shared), root };
    let Some(size) = complete_size(shared, root).await else { return };
    let plan = DispatchPlan { rf: missing, attempts: 0, backoff: Duration::ZERO };
    let rounds = Dispatch::new(plan, Vec::new()).exclude_peers(holders);
    if let Ok(copies) = run_dispatch(shared, (root, size), rounds, Reporter::mute()).await {
        tracing::info!(%root, %missing, new = copies.len(), "missing copies replaced");
    }
}
