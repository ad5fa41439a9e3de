//! Copies of content that this node stores for other peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pop_config::PeerAccess;
use pop_content::archive::ref_entries;
use pop_content::retrieval::staging::stage_unsaved;
use pop_dag::proof::Proof;
use pop_dag::{Audience, Cid, MAX_BLOCK, Scope};
use pop_exchange::deal::{Client, MIN_SPEED, MissingBlocks};
use pop_exchange::replicate::{CopyQuotas, LeaseRefusal, PullTokens, QuotaRefusal};
use pop_exchange::wire::dispatch::{DispatchMessage, DispatchRequest};
use pop_exchange::wire::transfer::{Grant, Wanted};
use pop_exchange::wire::{ProofKey, Reason, TRANSFER};
use pop_net::{PeerId, Stream};
use pop_store::{Ref, Reservation, Staging, Store};
use pop_task::{error_chain, unix_seconds};
use pop_units::{ByteCount, PricePerByte};
use tokio::time::{sleep, timeout};

use super::dispatch::{COPY_BASE, copy_timeout};
use super::error::NOT_NAMED;
use super::holder_addresses::store_addresses;
use super::leases::notices::on_notice;
use super::leases::table::{Ending, LeaseRequest, LeaseTable};
use super::leases::{LeaseError, Leases, standing_of};
use super::proof::compute_proof;
use super::replicas::record_key;
use super::summary::COPY_ANNOTATION;
use super::{PROOFS_PER_COPY, ReplicationState};
use crate::client::deal::{PurchaseParams, run_client};
use crate::client::local_blocks::{find_missing, find_missing_level};
use crate::daily_usage::DailyUsage;
use crate::provider::offers::complete_size;
use crate::shared::{ANSWER_TIMEOUT, DealLabel, Reader, RemotePeer, Writer, send_last, split_stream};

/// How long a request waits while other copies are being made. This is half the time that the requesting node allows
/// in addition to the transfer.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum disk space to free based on the unverified size in a request. Further content is evicted only as blocks
/// arrive.
const RESERVE_STEP: ByteCount = ByteCount::MIB.saturating_mul(64);
/// The interval at which the transfer rate of a running copy is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The size that each block adds to a peer's quota usage in addition to its data, for its index entries.
const BLOCK_COST: ByteCount = ByteCount::new(128);
/// The number of times in 24 hours that a member or named node can fill the store.
const FILLS_PER_DAY: u64 = 2;

/// The reason for which a copy is not made. The peer is sent its message.
type Refusal = Box<dyn std::error::Error + Send + Sync>;

/// The reason for which a request gets no proof.
enum NoProof {
    /// This node does not keep the copy.
    Refused(String),
    /// This node cannot answer now, which says nothing about the copy.
    Busy(String),
}

impl NoProof {
    fn refused(why: impl ToString) -> Self {
        Self::Refused(why.to_string())
    }

    fn busy(why: impl ToString) -> Self {
        Self::Busy(why.to_string())
    }
}

impl From<LeaseError> for NoProof {
    fn from(error: LeaseError) -> Self {
        match error {
            LeaseError::Refused(LeaseRefusal::NoRoom { .. }) => {
                Self::Refused(format!("{error}; the owner of that node can raise it with `pop lease allow`"))
            }
            LeaseError::Refused(LeaseRefusal::TooMany)
            | LeaseError::Incomplete
            | LeaseError::Cheaper(_)
            | LeaseError::StrangerPrice(_) => Self::refused(error),
            LeaseError::Store(_) | LeaseError::Stopped(_) => Self::busy(error),
        }
    }
}

/// Handles a substream on which a peer asks this node for a copy or a proof, or sends a notice.
pub(crate) async fn on_stream(state: Arc<ReplicationState>, peer: RemotePeer, stream: Stream) {
    let peer = peer.id;
    let (mut reader, mut writer) = split_stream(stream);
    let reply = match reader.read_message(ANSWER_TIMEOUT).await {
        Ok(DispatchMessage::Request(request)) if request.check().is_ok() => {
            let reply = handle_request(&state, peer, &request, &mut reader, &mut writer).await;
            if reply.is_ok() && state.shared.connected_members().contains(&peer) {
                super::audience::follow(&state, peer, request.root).await;
            }
            tracing::debug!(%peer, root = %request.root, accepted = reply.is_ok(), "request for a copy answered");
            reply
        }
        Ok(DispatchMessage::Prove { root, key, min_price }) => {
            prove_lease(&state, peer, root, min_price, key, &mut reader).await
        }
        Ok(DispatchMessage::Notice { root, notice, min_price }) => {
            Ok(on_notice(&state, peer, root, notice, min_price).await)
        }
        Ok(_) | Err(_) => return,
    };
    let reply = reply.unwrap_or_else(|error| match error {
        NoProof::Refused(why) => DispatchMessage::Refused { why: Reason::new(why) },
        NoProof::Busy(why) => DispatchMessage::Busy { why: Reason::new(why) },
    });
    // If the requesting node has disconnected, it can ask again and then receives the proof immediately.
    send_last(reader, writer, &reply).await;
}

/// Renews the lease of a peer, and returns the reply with a proof.
async fn prove_lease(
    state: &Arc<ReplicationState>,
    peer: PeerId,
    root: Cid,
    min_price: PricePerByte,
    key: ProofKey,
    reader: &mut Reader,
) -> Result<DispatchMessage, NoProof> {
    Leases::new(state).run(move |table| table.renew(&peer, &record_key(root), min_price)).await?;
    Ok(DispatchMessage::Have { proof: make_proof(state, peer, root, key, reader).await?.0 })
}

/// Stores the requested copy, unless it is already stored, takes or renews its lease, and returns the reply, which contains a
/// proof that this node stores it.
async fn handle_request(
    state: &Arc<ReplicationState>,
    peer: PeerId,
    request: &DispatchRequest,
    reader: &mut Reader,
    writer: &mut Writer,
) -> Result<DispatchMessage, NoProof> {
    let leases = Leases::new(state);
    let root = record_key(request.root);
    let is_leased = leases.has(&peer, &root);
    // This comes before any access to the disk.
    check_sender(state, peer, request, is_leased)?;
    let standing = standing_of(&state.shared, &peer);
    let terms = request.terms;
    let lease = LeaseRequest { publisher: peer, standing, root, terms, is_followed: false, replaces: None };
    if !is_leased {
        leases.run(move |table| table.check_stranger_price(&lease)).await?;
    }
    let is_new = !is_stored(state, request.root).await?;
    let granted = async {
        // The reservations protect the copy and its room until it has a lease.
        let _reserved = if is_new { Some(fetch_copy(state, lease, request, writer).await?) } else { None };
        Ok::<_, NoProof>(leases.run(move |table| table.grant(&lease)).await?)
    };
    let proved = match granted.await {
        Ok(()) => make_proof(state, peer, request.root, request.key, reader).await,
        Err(error) => {
            if is_new {
                // After an error, the copy is cached content.
                let _ = leases.run(move |table| table.discard(&peer, &root)).await;
            }
            return Err(error);
        }
    };
    match proved {
        Ok(Proof(proof)) => {
            store_addresses(&state.shared, peer).await;
            Ok(if is_new { DispatchMessage::Done { proof } } else { DispatchMessage::Have { proof } })
        }
        Err(error) => {
            if !is_leased {
                // Without a proof, the publisher does not record the lease, and would never end it.
                let _ = leases.run(move |table| table.end(&peer, &root, Ending::Delete)).await;
            }
            Err(error)
        }
    }
}

/// Checks that this node answers the request of a peer.
fn check_sender(
    state: &ReplicationState,
    peer: PeerId,
    request: &DispatchRequest,
    is_leased: bool,
) -> Result<(), NoProof> {
    if !state.shared.is_trusted(&peer) {
        if state.shared.is_member(&peer) {
            return Err(NoProof::busy("this member has another version of pop; upgrade all members"));
        }
        let takes_named = state.shared.access() == PeerAccess::Named;
        return Err(NoProof::refused(if takes_named { NOT_NAMED } else { "this node takes no copies" }));
    }
    if state.shared.draining.is_cancelled() {
        return Err(NoProof::busy("the node is stopping"));
    }
    // A publisher that has just connected does not know the regions of its holder yet.
    if !is_leased && !state.shared.regions.contains(&request.region) {
        return Err(NoProof::Refused(format!("this node is not in the region {:?}", request.region)));
    }
    Ok(())
}

/// Returns whether this node can prove that it stores a root without fetching anything.
async fn is_stored(state: &ReplicationState, root: Cid) -> Result<bool, LeaseError> {
    let store = state.shared.store.clone();
    let checked = state.background.pool.run(move || {
        // A proof would tell that the node has the bytes of a site or zone. So the peer must send them first.
        let is_complete = store.ref_meta(&root)?.is_some_and(|known| known.complete);
        Ok(is_complete && store.view(Audience::NamedNodes, root).is_whole())
    });
    checked.await?
}

/// Fetches and commits a copy within the allowance and the quota of its publisher. Returns its reservations.
async fn fetch_copy(
    state: &Arc<ReplicationState>,
    lease: LeaseRequest,
    request: &DispatchRequest,
    writer: &mut Writer,
) -> Result<(RoomReservation, Reservation), NoProof> {
    let LeaseRequest { publisher: peer, standing, root, .. } = lease;
    let size = request.size;
    let owner = Arc::clone(state);
    // The reservation is made in the pool, so that it is released if this task is dropped meanwhile.
    let reserve = move |table: &LeaseTable| {
        table.reserve(peer, standing, size).map(|bytes| RoomReservation { state: owner, peer, bytes })
    };
    let room = Leases::new(state).run(reserve).await?;
    let is_stranger = state.leases.book.lock().is_shared(&peer, standing);
    let limit =
        if is_stranger { state.quota } else { state.shared.store.capacity().saturating_mul(FILLS_PER_DAY) };
    let quota =
        QuotaReservation::new(&state.copy_quotas, peer, room.bytes, limit).map_err(NoProof::refused)?;
    let store = state.shared.store.clone();
    let private = state.shared.private.clone();
    let bytes = room.bytes;
    // Withheld content gets the usual refusal, which does not tell why.
    let is_wanted =
        move || !private.is_withheld(&root, &store) && (!is_stranger || store.should_store(&root, bytes));
    if !state.background.pool.run(is_wanted).await.map_err(NoProof::busy)? {
        return Err(NoProof::Refused(format!("no space for {size}, or not at the first request")));
    }
    let stored = store_copy(state, &quota, request, writer).await;
    let (db, used) = (state.shared.store.state(), ByteCount::new(quota.used.load(Ordering::Relaxed)));
    let record = move || DailyUsage::COPIES.record(&db, &peer.to_bytes(), used, unix_seconds());
    state.background.pool.run(record).await.map_err(NoProof::busy)?;
    Ok((room, stored.map_err(NoProof::refused)?))
}

/// Creates a proof for a peer that this node stores a copy. The number of concurrent proofs is limited, to one for each
/// peer and a few in total, and so is the number of bytes that are read for a peer. Stops if the peer closes the
/// substream. If a block is lost, the lease ends.
async fn make_proof(
    state: &Arc<ReplicationState>,
    peer: PeerId,
    root: Cid,
    key: ProofKey,
    reader: &mut Reader,
) -> Result<Proof, NoProof> {
    let busy = |_| NoProof::busy("too many proofs are being made");
    let work = async {
        let _permit = timeout(QUEUE_TIMEOUT, state.proofs.acquire(peer)).await.map_err(busy)?;
        let store = state.shared.store.clone();
        let known = state.background.pool.run(move || store.ref_meta(&root)).await.map_err(NoProof::busy)?;
        let size = known.map_err(LeaseError::from)?.map_or(ByteCount::ZERO, |known| known.size);
        let standing = standing_of(&state.shared, &peer);
        let is_stranger = state.leases.book.lock().is_shared(&peer, standing);
        let limit = if is_stranger { state.quota } else { state.shared.store.capacity() };
        let quota =
            QuotaReservation::new(&state.proof_quotas, peer, size, limit.saturating_mul(PROOFS_PER_COPY))
                .map_err(NoProof::busy)?;
        let (background, used) = (Arc::clone(&state.background), Arc::clone(&quota.used));
        let on_read = move |size: ByteCount| {
            used.fetch_add(size.get(), Ordering::Relaxed);
            background.throttle(size);
        };
        match compute_proof(&state.shared.store, &state.background.pool, root, key, on_read).await {
            Ok(proof) => Ok(proof),
            Err(why) => Err(explain_failed_proof(state, peer, root, why).await),
        }
    };
    tokio::select! {
        made = work => made,
        // The peer sends nothing at this point, so this is the end of the substream.
        _ = reader.read_frame() => Err(NoProof::busy("the peer has closed the stream")),
    }
}

/// Ends the lease for a copy that cannot be read if it lacks a block. Other errors can pass.
async fn explain_failed_proof(
    state: &Arc<ReplicationState>,
    peer: PeerId,
    root: Cid,
    why: String,
) -> NoProof {
    let store = state.shared.store.clone();
    let end_if_lost = move |table: &LeaseTable| {
        let is_lost = complete_size(&store.view(Audience::Members, root), &root, &Scope::all()).is_none();
        Ok(is_lost && table.end(&peer, &record_key(root), Ending::Delete)?)
    };
    match Leases::new(state).run(end_if_lost).await {
        Ok(true) => NoProof::Refused(why),
        Ok(false) | Err(_) => NoProof::Busy(why),
    }
}

/// A part of the allowance of a publisher for an arriving copy. It is released when it is dropped.
struct RoomReservation {
    state: Arc<ReplicationState>,
    peer: PeerId,
    bytes: ByteCount,
}

impl Drop for RoomReservation {
    fn drop(&mut self) {
        self.state.leases.book.lock().release(&self.peer, self.bytes);
    }
}

/// A reservation in the quota of a peer for which this node stores copies. Dropping it, also after an error, leaves
/// only the bytes used that were actually written or read.
struct QuotaReservation<'a> {
    quotas: &'a Mutex<CopyQuotas>,
    peer: PeerId,
    reserved: ByteCount,
    used: Arc<AtomicU64>,
}

impl<'a> QuotaReservation<'a> {
    /// Reserves `size` bytes, of the `limit` for 24 hours.
    fn new(
        quotas: &'a Mutex<CopyQuotas>,
        peer: PeerId,
        size: ByteCount,
        limit: ByteCount,
    ) -> Result<Self, QuotaRefusal> {
        let reserved = quotas.lock().reserve_within(peer, size, limit, Instant::now())?;
        Ok(Self { quotas, peer, reserved, used: Arc::default() })
    }
}

impl Drop for QuotaReservation<'_> {
    fn drop(&mut self) {
        let used = ByteCount::new(self.used.load(Ordering::Relaxed));
        self.quotas.lock().release_copy(&self.peer, self.reserved, used);
    }
}

/// Retrieves a DAG from the peer and commits it. Returns the reserved disk space. After an error, no blocks are kept.
async fn store_copy(
    state: &Arc<ReplicationState>,
    quota: &QuotaReservation<'_>,
    request: &DispatchRequest,
    writer: &mut Writer,
) -> Result<Reservation, Refusal> {
    let (root, reserved) = (request.root, quota.reserved);
    let name = format!("keep:{root}");
    let late = |_| "too many copies are being made";
    // The permit comes first, because a task that waits for one must not occupy reserved space.
    let _name_lock = timeout(QUEUE_TIMEOUT, state.stagings.lock(&name)).await.map_err(late)?;
    let _permit = timeout(QUEUE_TIMEOUT, state.pulls.acquire()).await.map_err(late)??;
    let store = state.shared.store.clone();
    let begun = state.background.pool.run(move || {
        let space = store.reserve(&root, reserved.min(RESERVE_STEP))?;
        let staging = stage_unsaved(&store, &name, Audience::NamedNodes)?;
        staging.use_reservation(&space);
        Ok::<_, pop_store::Error>((space, staging))
    });
    let (space, staging) = begun.await??;
    let copied = async {
        writer.send(&DispatchMessage::Accepted).await?;
        pull_copy(state, quota, request, &staging).await
    };
    let result = copied.await;
    if result.is_err()
        && let Ok(Err(error)) = state.background.pool.run(move || staging.discard()).await
    {
        tracing::warn!(error = %error_chain(&error), "cannot discard the staging of a failed copy");
    }
    result.map(|()| space)
}

/// Fetches the missing blocks of a copy from the peer that has requested it, free of charge, and commits them.
///
/// If the peer has other leases, the copy can be a new version of one. Then it is fetched level by level, because the links of
/// each level show which blocks below it are stored.
async fn pull_copy(
    state: &Arc<ReplicationState>,
    quota: &QuotaReservation<'_>,
    request: &DispatchRequest,
    staging: &Staging,
) -> Result<(), Refusal> {
    let root = request.root;
    let peer = quota.peer;
    let terms = request.terms;
    let begun = Instant::now();
    let is_related = !state.leases.book.lock().used(&peer).is_zero();
    let mut received = ByteCount::ZERO;
    for deal in 1..=PullTokens::MAX_DEALS {
        let find = if is_related && deal < PullTokens::MAX_DEALS { find_missing_level } else { find_missing };
        let here = staging.clone();
        let missing = state.background.pool.run(move || find(&here, root, &Scope::all())).await??;
        if missing.walk.want().is_none() {
            break;
        }
        let is_last = missing.held.wanted == Wanted::All;
        let progress = PullProgress { begun, received };
        received = pull_blocks(state, quota, request, staging, missing, progress).await?;
        if is_last {
            break;
        }
    }
    let is_copy = Leases::new(state).run(move |table| table.prepare(&root, terms)).await?;
    let (complete, store) = (staging.clone(), state.shared.store.clone());
    let commit = move || commit_copy(complete, &store, root, is_copy.then_some(peer));
    Ok(state.background.pool.run(commit).await??)
}

/// When the transfer of a copy has begun, and how many bytes its earlier deals have brought.
#[derive(Clone, Copy)]
struct PullProgress {
    begun: Instant,
    received: ByteCount,
}

/// Fetches the `missing` blocks of a copy in one deal. Returns the bytes of all its deals so far.
async fn pull_blocks(
    state: &ReplicationState,
    quota: &QuotaReservation<'_>,
    request: &DispatchRequest,
    staging: &Staging,
    missing: MissingBlocks,
    before: PullProgress,
) -> Result<ByteCount, Refusal> {
    let root = request.root;
    let peer = quota.peer;
    let left = quota.reserved.saturating_sub(before.received);
    let stream = state.shared.net.open_transfer(peer, TRANSFER, request.size).await?;
    let expected = missing.held.runs().next().is_none().then_some(request.size);
    let label = DealLabel::receive(root, peer, &stream, expected);
    let free = PurchaseParams::free(
        label,
        Scope::all(),
        left,
        Grant::Token(request.token),
        staging.clone(),
        missing,
    );
    let purchase = PurchaseParams { background: Some(Arc::clone(&state.background)), ..free };
    let received = AtomicU64::new(before.received.get());
    let used = ByteCount::new(quota.used.load(Ordering::Relaxed));
    let mut on_progress = |client: &Client| {
        received.store(before.received.saturating_add(client.staged_bytes()).get(), Ordering::Relaxed);
        let cost = client.staged_bytes().saturating_add(BLOCK_COST.saturating_mul(client.received_blocks()));
        quota.used.store(used.saturating_add(cost).get(), Ordering::Relaxed);
    };
    // A peer that sends very slowly must not occupy one of the few permits forever.
    let too_slow = async {
        let received = || ByteCount::new(received.load(Ordering::Relaxed));
        while !is_too_slow(before.begun.elapsed(), received(), state.pulls.available_permits() == 0) {
            sleep(CHECK_INTERVAL).await;
        }
    };
    let (totals, result) = tokio::select! {
        done = run_client(&state.client, stream, purchase, &mut on_progress) => done,
        () = too_slow => {
            state.shared.record_deal(peer, ByteCount::ZERO, true);
            return Err("the transfer is too slow".into());
        }
    };
    state.shared.record_deal(peer, totals.bytes, result.is_err());
    if let Err(error) = result {
        let is_limited = quota.reserved < request.size;
        let hint = || format!("{error}; {} of the allowance was left, see `pop lease allow`", quota.reserved);
        return Err(if is_limited { hint() } else { error.to_string() }.into());
    }
    Ok(before.received.saturating_add(totals.bytes))
}

/// Returns whether receiving this many bytes has taken too long. A slow link is accepted unless other copies may be waiting for the
/// permit. Ignores the size in the request, because it is not verified.
pub(crate) fn is_too_slow(elapsed: Duration, received: ByteCount, is_contended: bool) -> bool {
    let slowest =
        COPY_BASE.saturating_add(Duration::from_secs(received.saturating_add(MAX_BLOCK).get() / MIN_SPEED));
    elapsed >= if is_contended { copy_timeout(received) } else { slowest }
}

/// Commits a copy for another node as a ref. It has no `sender` if this node had the root before. Blocks the thread.
fn commit_copy(
    staging: Staging,
    store: &Store,
    root: Cid,
    sender: Option<PeerId>,
) -> Result<(), pop_store::Error> {
    let keys = ref_entries(&root, &staging);
    staging.commit(Ref { keys, complete: true, last_used: unix_seconds(), ..Ref::new(root) })?;
    sender
        .map_or(Ok(()), |peer| store.set_annotation(&root, COPY_ANNOTATION, Some(&peer.to_bytes())).map(drop))
}
