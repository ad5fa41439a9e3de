//! Copies of content that this node stores for other peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::io::{ReadHalf, WriteHalf};
use pop_content::archive::ref_entries;
use pop_dag::proof::Proof;
use pop_dag::{Cid, Scope, Walk};
use pop_exchange::deal::Client;
use pop_exchange::deal::client::DealTerms;
use pop_exchange::replicate::CopyQuotas;
use pop_net::PeerId;
use pop_retrieval::staging::stage;
use pop_store::{Ref, Reservation, Staging, Store};
use pop_task::{error_chain, unix_seconds};
use pop_units::{AttoFil, ByteCount, PricePerByte};
use pop_wire::dispatch::{DispatchMessage, DispatchRequest};
use pop_wire::transfer::Grant;
use pop_wire::{DealId, Reason, TRANSFER, limit};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::dispatch::{compute_proof, copy_timeout};
use super::summary::COPY_ANNOTATION;
use crate::client::deal::{PurchaseParams, run_client};
use crate::client::local_blocks::scan_local_blocks;
use crate::daily_usage::DailyUsage;
use crate::shared::active_deals::DealLabel;
use crate::shared::error::FetchError;
use crate::shared::frames::{ANSWER_TIMEOUT, FrameReader, FrameWriter, PeerStream, split_stream};
use crate::shared::legacy::is_legacy;
use crate::shared::{TradeState, TradeTables};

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

/// Handles a substream on which a peer asks this node to store a copy.
pub(crate) async fn on_stream<S: PeerStream>(shared: Arc<TradeState>, peer: PeerId, stream: S) {
    let (mut reader, mut writer) = split_stream(stream);
    let request = match reader.read_message::<DispatchMessage>(ANSWER_TIMEOUT).await {
        Ok(DispatchMessage::Request(request)) if request.check().is_ok() => request,
        Ok(_) => return,
        Err(fault) => {
            tracing::debug!(%peer, %fault, "invalid message on a dispatch stream");
            return;
        }
    };
    let root = request.root;
    let reply = match handle_request(&shared, peer, &request, (&mut reader, &mut writer)).await {
        Ok(reply) => reply,
        Err(why) => DispatchMessage::Refused { why: Reason::new(why) },
    };
    tracing::debug!(%peer, %root, accepted = !matches!(reply, DispatchMessage::Refused { .. }), "request for a copy answered");
    // If the requesting node has disconnected, it can ask again and then receives the proof immediately.
    if writer.send(&reply).await.is_ok() && writer.close().await.is_ok() {
        reader.wait_until_closed(ANSWER_TIMEOUT).await;
    }
}

/// Stores the requested copy, unless it is already stored, and returns the reply, which contains a proof that this node
/// stores it. The error is the reason for rejecting the request.
async fn handle_request<S: PeerStream>(
    shared: &Arc<TradeState>,
    peer: PeerId,
    request: &DispatchRequest,
    (reader, writer): (&mut FrameReader<ReadHalf<S>>, &mut FrameWriter<WriteHalf<S>>),
) -> Result<DispatchMessage, String> {
    let proof = |proof: Proof| proof.0;
    let Some(quota) = reserve_quota(shared, peer, request).await? else {
        let made = make_proof(shared, peer, request, reader).await;
        return made.map(|made| DispatchMessage::Have { proof: proof(made) });
    };
    if is_legacy(shared, peer).await {
        return Err("your node is too old to send a copy to this one: install a newer pop".into());
    }
    // The reserved space protects the copy from eviction until the proof is made.
    let stored = store_copy(&quota, request, writer).await;
    let (state, used) = (shared.store.state(), ByteCount::new(quota.used.load(Ordering::Relaxed)));
    let record = move || DailyUsage::COPIES.record(&state, &peer.to_bytes(), used, unix_seconds());
    shared.background.pool.run(record).await.map_err(|e| e.to_string())?;
    let _space = stored?;
    drop(quota);
    let made = make_proof(shared, peer, request, reader).await;
    made.map(|made| DispatchMessage::Done { proof: proof(made) })
}

/// Reserves the size of a requested copy in the quota of the peer. Returns `None` if the content is already stored.
async fn reserve_quota(
    shared: &Arc<TradeState>,
    peer: PeerId,
    request: &DispatchRequest,
) -> Result<Option<QuotaReservation>, String> {
    if shared.draining.is_cancelled() {
        return Err("the node is stopping".into());
    }
    // This comes before any access to the disk.
    if !shared.policy.regions.contains(&request.region) {
        return Err(format!("this node is not in the region {:?}", request.region));
    }
    let (store, root, size) = (shared.store.clone(), request.root, request.size);
    // `admits` changes the state of the eviction policy, so it is not called if the request exceeds the quota anyway.
    let is_over = size > shared.policy.quota;
    let private = shared.private.clone();
    let checked = shared.background.pool.run(move || {
        let is_here = store.ref_meta(&root)?.is_some_and(|known| known.complete);
        // Withheld content gets the usual refusal, which does not tell why.
        let is_wanted = || !private.is_withheld(&root, &store) && store.should_store(&root, size);
        Ok::<_, pop_store::Error>((is_here, is_here || is_over || is_wanted()))
    });
    let checked = checked.await.map_err(|e| e.to_string())?;
    match checked.map_err(|_| "the store failed".to_owned())? {
        (true, _) => return Ok(None),
        (false, true) => {}
        (false, false) => return Err(format!("no space for {size}, or not at the first request")),
    }
    // The store checks later whether there is enough disk space.
    let capacity = shared.store.capacity();
    QuotaReservation::new(shared, QuotaKind::Copies, peer, request.size, capacity).map(Some)
}

/// Creates a proof for a peer that this node stores a copy. The number of concurrent proofs is limited, to one for each
/// peer and a few in total, and so is the number of bytes that are read for a peer. Stops if the peer closes the
/// substream.
async fn make_proof<R: futures::AsyncRead + Unpin>(
    shared: &Arc<TradeState>,
    peer: PeerId,
    request: &DispatchRequest,
    reader: &mut FrameReader<R>,
) -> Result<Proof, String> {
    let busy = |_| "too many proofs are being made".to_owned();
    let work = async {
        let _permit = timeout(QUEUE_TIMEOUT, shared.proofs.acquire(peer)).await.map_err(busy)?;
        let (store, root) = (shared.store.clone(), request.root);
        let known =
            shared.background.pool.run(move || store.ref_meta(&root)).await.map_err(|e| e.to_string())?;
        let size =
            known.map_err(|_| "the store failed".to_owned())?.map_or(ByteCount::ZERO, |known| known.size);
        let quota = QuotaReservation::new(shared, QuotaKind::Proofs, peer, size, size)?;
        let (state, used) = (Arc::clone(shared), Arc::clone(&quota.used));
        let on_read = move |size: ByteCount| {
            used.fetch_add(size.get(), Ordering::Relaxed);
            state.throttle_unpaid_work(size);
        };
        compute_proof((&shared.store, &shared.background.pool), root, request.key, on_read).await
    };
    tokio::select! {
        made = work => made,
        // The peer sends nothing at this point, so this is the end of the substream.
        _ = reader.read_frame() => Err("the peer has closed the stream".into()),
    }
}

/// The kind of a peer's quota: for bytes that are written, or for bytes that are read.
#[derive(Clone, Copy, Debug)]
enum QuotaKind {
    /// Bytes written for copies.
    Copies,
    /// Bytes read for proofs.
    Proofs,
}

/// A reservation in the quota of a peer for which this node stores copies. Dropping it, also after an error, leaves
/// only the bytes used that were actually written or read.
struct QuotaReservation {
    shared: Arc<TradeState>,
    kind: QuotaKind,
    peer: PeerId,
    reserved: ByteCount,
    used: Arc<AtomicU64>,
}

impl QuotaReservation {
    /// Reserves `size` bytes, of which `capacity` are available at most.
    fn new(
        shared: &Arc<TradeState>,
        kind: QuotaKind,
        peer: PeerId,
        size: ByteCount,
        capacity: ByteCount,
    ) -> Result<Self, String> {
        let reserved =
            kind.table_mut(&mut shared.tables()).reserve_copy(peer, size, capacity, Instant::now());
        let reserved = reserved.map_err(|refusal| refusal.to_string())?;
        Ok(Self { shared: Arc::clone(shared), kind, peer, reserved, used: Arc::default() })
    }
}

impl QuotaKind {
    /// Returns the table with the quotas of this kind.
    fn table_mut(self, tables: &mut TradeTables) -> &mut CopyQuotas {
        match self {
            Self::Copies => &mut tables.quota,
            Self::Proofs => &mut tables.proof_quota,
        }
    }
}

impl Drop for QuotaReservation {
    fn drop(&mut self) {
        let used = ByteCount::new(self.used.load(Ordering::Relaxed));
        self.kind.table_mut(&mut self.shared.tables()).release_copy(&self.peer, self.reserved, used);
    }
}

/// Retrieves a DAG from the peer and commits it. Returns the reserved disk space. After an error, no blocks are kept.
async fn store_copy<W: futures::AsyncWrite + Unpin>(
    quota: &QuotaReservation,
    request: &DispatchRequest,
    writer: &mut FrameWriter<W>,
) -> Result<Reservation, String> {
    let (shared, reserved) = (&quota.shared, quota.reserved);
    let root = request.root;
    let name = format!("keep:{root}");
    let late = |_| "too many copies are being made".to_owned();
    // The permit comes first, because a task that waits for one must not occupy reserved space.
    let _name_lock = timeout(QUEUE_TIMEOUT, shared.names.lock(&name)).await.map_err(late)?;
    let permit = timeout(QUEUE_TIMEOUT, shared.pulls.acquire()).await.map_err(late)?;
    let _permit = permit.map_err(|e| e.to_string())?;
    let store = shared.store.clone();
    let begun = shared.background.pool.run(move || {
        let space = store.reserve(&root, reserved.min(RESERVE_STEP))?;
        let staging = stage(&store, &name, root)?;
        staging.use_reservation(&space);
        Ok::<_, pop_store::Error>((space, staging))
    });
    let (space, staging) = begun.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
    let copied = async {
        writer.send(&DispatchMessage::Accepted).await.map_err(|e| e.to_string())?;
        pull_copy(quota, request, &staging).await
    };
    match copied.await {
        Ok(()) => Ok(space),
        Err(why) => {
            discard_copy(shared, staging).await;
            Err(why)
        }
    }
}

/// Fetches the missing blocks of a copy from the peer that has requested it, free of charge, and commits them.
async fn pull_copy(
    quota: &QuotaReservation,
    request: &DispatchRequest,
    staging: &Staging,
) -> Result<(), String> {
    let (shared, peer) = (&quota.shared, quota.peer);
    let root = request.root;
    let here = staging.clone();
    let find_missing =
        move || Ok::<_, FetchError>(scan_local_blocks(&here, Walk::new(root, &Scope::all())?)?.finish()?);
    let missing = shared
        .background
        .pool
        .run(find_missing)
        .await
        .map_err(|e| e.to_string())?
        .map_err(|e| e.to_string())?;
    if missing.walk.want().is_some() {
        let stream =
            shared.net.open_transfer(peer, TRANSFER, request.size).await.map_err(|e| e.to_string())?;
        let expected = missing.held.runs().next().is_none().then_some(request.size);
        let label = DealLabel::receive(root, peer, &stream, expected);
        let purchase = PurchaseParams {
            terms: free_deal_terms(root, quota.reserved),
            grant: Grant::Token(request.token),
            lane: None,
            payer: None,
            forwarded: None,
            debt: None,
            spending: None,
            is_background: true,
            staging: staging.clone(),
            missing,
            stop: CancellationToken::new(),
            active: shared.active_deals.begin(label, Instant::now()),
        };
        // A peer that sends very slowly must not occupy one of the few permits forever.
        let received = AtomicU64::new(0);
        let mut on_progress = |client: &Client| {
            received.store(client.staged_bytes().get(), Ordering::Relaxed);
            let cost =
                client.staged_bytes().saturating_add(BLOCK_COST.saturating_mul(client.received_blocks()));
            quota.used.store(cost.get(), Ordering::Relaxed);
        };
        let (totals, result) = tokio::select! {
            done = run_client(shared, stream, purchase, &mut on_progress) => done,
            () = wait_until_too_slow(&received) => {
                shared.record_deal(peer, ByteCount::ZERO, true);
                return Err("the transfer is too slow".into());
            }
        };
        shared.record_deal(peer, totals.bytes, result.is_err());
        result.map_err(|e| e.to_string())?;
    }
    let (complete, store) = (staging.clone(), shared.store.clone());
    let committed = shared.background.pool.run(move || commit_copy(complete, &store, root)).await;
    let committed = committed.map_err(|e| e.to_string())?;
    committed.map_err(|e| e.to_string())?;
    Ok(())
}

/// Waits until the transfer is too slow, judged by the number of bytes received so far. Ignores the size in the
/// request, because it is not verified.
async fn wait_until_too_slow(received: &AtomicU64) {
    let begun = Instant::now();
    while !is_too_slow(begun.elapsed(), ByteCount::new(received.load(Ordering::Relaxed))) {
        sleep(CHECK_INTERVAL).await;
    }
}

/// Returns whether receiving this many bytes has taken longer than the requesting node allows.
pub(crate) fn is_too_slow(elapsed: Duration, received: ByteCount) -> bool {
    elapsed >= copy_timeout(received)
}

/// Returns the terms of a free deal for a whole DAG.
fn free_deal_terms(root: Cid, size: ByteCount) -> DealTerms {
    DealTerms {
        deal: DealId::new(rand::random()),
        root,
        scope: Scope::all(),
        size,
        price: PricePerByte::FREE,
        interval: limit::INTERVAL_MIN,
        interval_max: limit::INTERVAL_MAX,
        budget: AttoFil::ZERO,
        can_wait: false,
    }
}

/// Commits a copy for another node as a ref. Blocks the thread.
fn commit_copy(staging: Staging, store: &Store, root: Cid) -> Result<(), pop_store::Error> {
    let keys = ref_entries(&root, &staging);
    staging.commit(Ref { keys, complete: true, last_used: unix_seconds(), ..Ref::new(root) })?;
    store.set_annotation(&root, COPY_ANNOTATION, Some(b"")).map(drop)
}

/// Discards an incomplete copy and frees its disk space.
async fn discard_copy(shared: &TradeState, staging: Staging) {
    match shared.background.pool.run(move || staging.discard()).await {
        Ok(Ok(())) | Err(_) => {}
        Ok(Err(error)) => {
            tracing::warn!(error = %error_chain(&error), "cannot discard the staging of a failed copy");
        }
    }
}
