//! Checks of the copies at other peers on request: whether their holders are reachable, and new proofs with repairs.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use pop_dag::Cid;
use pop_exchange::replicate::{ProofResult, ReplicaState};
use pop_net::{Multiaddr, PeerId};
use pop_rpc::Reporter;
use pop_units::ReplicationFactor;
use tokio::time::timeout;

use super::ReplicationState;
use super::dispatch::count_not_asked;
use super::holder_addresses::{connect_to_holder, stored_addresses};
use super::maintenance::{ask_others, request_proof};
use super::replicas::{DispatchGuard, RootReplicas, list_replicas, since_epoch, store_changes};

/// How long a listing waits for a connection to a holder.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of holders that one listing connects to. Further ones keep the state of their last hourly check.
const MAX_DIALS: usize = 64;

/// Returns the copies of one root or of all roots, after connecting to the holders that count as reachable and are not connected.
pub(crate) async fn list_current(state: &ReplicationState, root: Option<Cid>) -> Vec<RootReplicas> {
    let mut roots = list_replicas(state, root).await;
    let copies = roots.iter().flat_map(|found| &found.replicas);
    let mut holders: HashSet<PeerId> =
        copies.filter(|(_, state)| *state != ReplicaState::Unreachable).map(|(copy, _)| copy.peer).collect();
    let peers = state.shared.net.peers().await.unwrap_or_default();
    for connected in &peers {
        holders.remove(&connected.peer);
    }
    for found in roots.iter_mut().filter(|found| found.missing > 0) {
        found.not_asked = count_not_asked(state, found.root, &peers).await;
    }
    let dial = |peer| async move {
        if timeout(DIAL_TIMEOUT, connect_to_holder(&state.shared, peer)).await != Ok(true) {
            state.replicas.lock().record_no_answer(&peer);
        }
    };
    join_all(holders.into_iter().take(MAX_DIALS).map(dial)).await;
    let monitor = state.replicas.lock();
    for (copy, copy_state) in roots.iter_mut().flat_map(|found| &mut found.replicas) {
        *copy_state = monitor.replica_state(copy);
    }
    roots
}

/// Returns the holders of a root with their stored addresses, those with proven copies first.
pub(crate) async fn list_holders(state: &ReplicationState, root: Cid) -> Vec<(PeerId, Vec<Multiaddr>)> {
    let mut copies =
        list_replicas(state, Some(root)).await.pop().map(|found| found.replicas).unwrap_or_default();
    copies.sort_by_key(|(_, state)| (*state == ReplicaState::Unreachable, *state != ReplicaState::Proven));
    let mut holders = Vec::new();
    for (copy, _) in copies {
        holders.push((copy.peer, stored_addresses(&state.shared, copy.peer).await));
    }
    holders
}

/// Asks all holders of one root or of all roots for a new proof, and other peers for the copies that are not proved. In the
/// result, only the copies that were proved now count, and recent ones at busy holders. If the future is dropped, the results so far stay.
pub(crate) async fn check_replicas(
    state: &Arc<ReplicationState>,
    root: Option<Cid>,
    progress: &Reporter,
) -> Vec<RootReplicas> {
    let roots: Vec<Cid> = list_replicas(state, root).await.iter().map(|found| found.root).collect();
    let total = u64::try_from(roots.len()).ok();
    let (mut checked, mut unreachable) = (Vec::new(), HashSet::new());
    // One root at a time, because a holder computes one proof at a time for this node.
    for (done, root) in (0..).zip(roots) {
        progress.report("roots", done, total);
        checked.extend(check_root(state, root, &mut unreachable, progress).await);
    }
    checked
}

/// Checks and repairs the copies of one root. Does not wait again for the peers in `unreachable`, and adds further ones. Returns
/// `None` if the root is no longer maintained.
async fn check_root(
    state: &Arc<ReplicationState>,
    root: Cid,
    unreachable: &mut HashSet<PeerId>,
    progress: &Reporter,
) -> Option<RootReplicas> {
    let _lock = state.repairs.lock(&root.to_string()).await;
    let record = state.replicas.lock().root_record(&root)?.clone();
    let holders: Vec<PeerId> = record.replicas.iter().map(|replica| replica.peer).collect();
    let prove = |peer: &PeerId| {
        let (peer, is_unreachable) = (*peer, unreachable.contains(peer));
        async move {
            let result = if is_unreachable {
                ProofResult::Unreachable
            } else {
                request_proof(state, root, peer).await
            };
            (peer, result)
        }
    };
    let proofs: Vec<_> = holders.iter().map(prove).collect();
    let mut proven = 0;
    for (peer, result) in join_all(proofs).await {
        let mut monitor = state.replicas.lock();
        if result == ProofResult::Unreachable {
            unreachable.insert(peer);
            monitor.give_up_copy(root, &peer, since_epoch());
        } else {
            monitor.record_proof_result(root, &peer, result, since_epoch());
        }
        if result == ProofResult::Unchecked {
            progress.note("dispatch", format!("{peer}: this node cannot check the proof for {root}"));
        }
        if result == ProofResult::Busy {
            progress.note("dispatch", format!("{peer} is busy, so its copy of {root} is not checked"));
        }
        let is_recent = || monitor.replica(&root, &peer).is_some_and(|copy| !copy.is_overdue(since_epoch()));
        proven += usize::from(result == ProofResult::Proven || (result == ProofResult::Busy && is_recent()));
    }
    let missing = record.target_copies().saturating_sub(proven);
    let mut added = 0;
    if missing > 0 {
        // The operator can have changed the number of copies meanwhile.
        let factor = state.replicas.lock().root_record(&root)?.factor;
        let _record = DispatchGuard::start(state, root, factor);
        let missing = ReplicationFactor::new(u8::try_from(missing).unwrap_or(u8::MAX));
        added = ask_others(state, root, missing, &holders, progress.notes_only()).await;
    }
    store_changes(state).await;
    let found = list_replicas(state, Some(root)).await.pop()?;
    Some(RootReplicas { missing: missing.saturating_sub(added), ..found })
}
