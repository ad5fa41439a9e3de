//! Notices with which either side of a lease tells the other that it has begun, has ended, or has another price.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use pop_dag::Cid;
use pop_exchange::replicate::{Lease, PendingNotice};
use pop_exchange::wire::dispatch::{DispatchMessage, LeaseNotice};
use pop_exchange::wire::{DISPATCH, Reason};
use pop_net::PeerId;
use pop_store::Batch;
use pop_task::NameLock;
use pop_units::PricePerByte;
use tokio::time::timeout;

use super::table::Ending;
use super::{LeaseError, Leases};
use crate::replication::ReplicationState;
use crate::replication::holder_addresses::{connect_to_peer, store_addresses};
use crate::replication::replicas::{record_key, since_epoch, store_changes};
use crate::shared::{ANSWER_TIMEOUT, request};

/// How long a notice waits for a running request about the same copy. It is repeated later.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Locks this node's record of the copy of a root at a peer. A request holds the lock until its result is recorded, so that a
/// notice neither overtakes it nor is overwritten by it. Returns `None` after `limit`.
pub(crate) async fn lock_copy(
    state: &ReplicationState,
    peer: PeerId,
    root: Cid,
    limit: Duration,
) -> Option<NameLock> {
    timeout(limit, state.copy_locks.lock(&format!("{peer}/{}", record_key(root)))).await.ok()
}

/// Stores the notices of a new price for all holders of these roots, and returns their copies.
pub(super) async fn queue_prices(
    state: &Arc<ReplicationState>,
    roots: &[Cid],
) -> Result<Vec<(PeerId, Cid)>, LeaseError> {
    let mut copies = Vec::new();
    for root in roots.iter().copied().map(record_key) {
        let monitor = state.replicas.lock();
        copies.extend(
            monitor
                .root_record(&root)
                .iter()
                .flat_map(|record| &record.replicas)
                .map(|copy| (copy.peer, root)),
        );
    }
    let queue = move |table: &super::LeaseTable| {
        table.queue(Batch::new().use_reserve(), &copies, LeaseNotice::Repriced).map(|()| copies)
    };
    Leases::new(state).run(queue).await
}

/// Tells the holders of a root its current price, and waits for those that answer. The others get it when they are back.
pub(crate) async fn send_price(state: &Arc<ReplicationState>, root: Cid) -> Result<(), LeaseError> {
    let notice = LeaseNotice::Repriced;
    // The outbox repeats these notices, which does no harm.
    let tell = |(peer, root)| async move {
        send(state, &PendingNotice { peer, root, notice, since: since_epoch() }).await
    };
    join_all(queue_prices(state, &[root]).await?.into_iter().map(tell)).await;
    Ok(())
}

/// Sends the waiting notices to a peer. Those that it does not confirm stay in the outbox.
pub(super) async fn deliver(state: Arc<ReplicationState>, peer: PeerId) {
    let mut is_reachable = connect_to_peer(&state.shared, peer).await;
    let notices = state.leases.outbox.lock().notices(peer);
    for pending in notices {
        let is_old = since_epoch() > pending.since.saturating_add(Lease::LIFETIME);
        let sent = if is_reachable { send(&state, &pending).await } else { None };
        is_reachable = sent.is_some();
        if is_old || sent == Some(true) {
            // If the row stays, the notice is repeated after a restart, which does no harm.
            let _ = Leases::new(&state).run(move |table| table.confirm(&pending)).await;
        }
    }
    state.leases.outbox.lock().finish(&peer, since_epoch());
}

/// Sends a notice unless it is obsolete. Returns whether it is settled, or `None` if the peer does not answer.
async fn send(state: &Arc<ReplicationState>, pending: &PendingNotice) -> Option<bool> {
    let PendingNotice { peer, root, notice, .. } = *pending;
    let is_from_publisher = matches!(notice, LeaseNotice::Cancelled | LeaseNotice::Repriced);
    let lock = if is_from_publisher { lock_copy(state, peer, root, LOCK_TIMEOUT).await } else { None };
    if is_from_publisher && lock.is_none() {
        return Some(false);
    }
    let is_current = match notice {
        LeaseNotice::Taken => Leases::new(state).has(&peer, &root),
        LeaseNotice::Dropped => !Leases::new(state).has(&peer, &root),
        LeaseNotice::Cancelled => state.replicas.lock().replica(&root, &peer).is_none(),
        LeaseNotice::Repriced => state.replicas.lock().replica(&root, &peer).is_some(),
    };
    if !is_current {
        return Some(true);
    }
    let mut min_price = None;
    if notice == LeaseNotice::Repriced {
        // The lock keeps an earlier price from arriving after a later one.
        let Some(terms) = Leases::new(state).terms_of(root).await else { return Some(false) };
        min_price = Some(terms.min_price);
    }
    let stream = timeout(ANSWER_TIMEOUT, state.shared.net.open_stream(peer, DISPATCH)).await.ok()?.ok()?;
    let answer =
        request(stream, &DispatchMessage::Notice { root, notice, min_price }, ANSWER_TIMEOUT).await.ok()?;
    Some(matches!(answer, DispatchMessage::Noted))
}

/// Handles a notice of a peer, and returns the answer. It is the same whether or not this node knows the root.
pub(crate) async fn on_notice(
    state: &Arc<ReplicationState>,
    peer: PeerId,
    root: Cid,
    notice: LeaseNotice,
    min_price: Option<PricePerByte>,
) -> DispatchMessage {
    let root = record_key(root);
    let done = match notice {
        LeaseNotice::Taken => on_taken(state, peer, root).await,
        LeaseNotice::Dropped => on_dropped(state, peer, root).await,
        LeaseNotice::Cancelled => {
            Leases::new(state).run(move |table| table.end(&peer, &root, Ending::Delete)).await.ok().map(drop)
        }
        LeaseNotice::Repriced => on_repriced(state, peer, root, min_price).await,
    };
    done.map_or_else(
        || DispatchMessage::Busy { why: Reason::new("try again later") },
        |()| DispatchMessage::Noted,
    )
}

/// Records the copy of a follower, or cancels it if the owner has removed the root meanwhile.
async fn on_taken(state: &Arc<ReplicationState>, peer: PeerId, root: Cid) -> Option<()> {
    // Each proof makes this node read the whole root, so strangers cannot ask for that.
    if !state.shared.is_follower(&peer) && !state.shared.is_named(&peer) {
        return None;
    }
    if state.shared.store.is_withheld(&root) {
        let cancel = move |table: &super::LeaseTable| {
            table.queue(Batch::new(), &[(peer, root)], LeaseNotice::Cancelled)
        };
        return Leases::new(state).run(cancel).await.ok();
    }
    let is_published = state.shared.with_store(move |store| {
        store.ref_meta(&root).map(|meta| meta.is_some_and(|meta| meta.complete) && store.is_published(&root))
    });
    if is_published.await.ok()?.ok()? {
        state.replicas.lock().add_follower(root, peer, since_epoch());
        store_addresses(&state.shared, peer).await;
        store_changes(state).await;
        state.new_peer.notify_one();
    }
    Some(())
}

/// Gives a lease its new price. Returns `None` if that cannot be stored.
async fn on_repriced(
    state: &Arc<ReplicationState>,
    peer: PeerId,
    root: Cid,
    min_price: Option<PricePerByte>,
) -> Option<()> {
    let min_price = min_price?;
    match Leases::new(state).run(move |table| table.renew(&peer, &root, min_price)).await {
        Ok(()) | Err(LeaseError::Incomplete | LeaseError::Cheaper(_) | LeaseError::StrangerPrice(_)) => {
            Some(())
        }
        Err(LeaseError::Refused(_) | LeaseError::Store(_) | LeaseError::Stopped(_)) => None,
    }
}

/// Removes a copy from the record, and looks for another holder.
async fn on_dropped(state: &ReplicationState, peer: PeerId, root: Cid) -> Option<()> {
    let _lock = lock_copy(state, peer, root, LOCK_TIMEOUT).await?;
    let is_recorded = state.replicas.lock().replica(&root, &peer).is_some();
    if is_recorded {
        tracing::info!(%peer, %root, "a holder has ended its lease");
        state.replicas.lock().record_dropped(root, &peer, since_epoch());
        store_changes(state).await;
        state.new_peer.notify_one();
    }
    Some(())
}
