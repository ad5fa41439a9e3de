//! Replication: asks peers to store copies of a root, and verifies their proofs of possession.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::FuturesUnordered;
use futures::{AsyncRead, StreamExt};
use multiaddr::Protocol;
use pop_dag::Cid;
use pop_dag::proof::Proof;
use pop_exchange::deal::{MIN_SPEED, TransferError};
use pop_exchange::replicate::{
    Dispatch, DispatchPlan, DispatchStep, PeerCandidate, PullTokens, RequestOutcome, TokenScope,
    operator_network, rank_peers,
};
use pop_exchange::wire::dispatch::{DispatchMessage, DispatchRequest};
use pop_exchange::wire::{DISPATCH, ProofKey, PullToken, Reason, RequestId, query_topic};
use pop_net::{PeerId, PeerSummary};
use pop_rpc::Reporter;
use pop_task::NameLock;
use pop_units::{ByteCount, PricePerByte, ReplicationFactor};
use tokio::time::{sleep_until, timeout};

use super::error::{CopyError, DispatchError};
use super::leases::Leases;
use super::leases::notices::lock_copy;
use super::proof::compute_proof;
use super::recipients::{AllowedPeers, Recipients, allowed_peers};
use super::replicas::DispatchGuard;
use super::{ReplicationState, replicas, summary};
use crate::shared::{ANSWER_TIMEOUT, FrameReader, split_stream};

/// The time for a copy in addition to the transfer: for queueing, disk access and the proof.
pub(super) const COPY_BASE: Duration = Duration::from_secs(120);
/// The lowest transfer rate, in bytes per second, at which a copy may keep a permit that others need.
const MIN_COPY_RATE: u64 = 256 << 10;

/// The time for queueing before a peer computes a proof.
const PROOF_BASE: Duration = Duration::from_secs(60);
/// The minimum accepted rate at which a peer reads content for a proof, in bytes per second.
const MIN_PROOF_RATE: u64 = 4 << 20;
/// The interval at which the progress of a peer that makes a copy is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the time limit for a copy of `size` bytes at [`MIN_COPY_RATE`].
pub(super) fn copy_timeout(size: ByteCount) -> Duration {
    COPY_BASE.saturating_add(Duration::from_secs(size.get() / MIN_COPY_RATE))
}

/// Returns the time limit for the next answer of a peer that is not being sent any of the `size` bytes of a root.
fn answer_timeout(size: ByteCount) -> Duration {
    let proof = PROOF_BASE.saturating_add(Duration::from_secs(size.get() / MIN_PROOF_RATE));
    COPY_BASE.saturating_add(proof).min(copy_timeout(size))
}

/// The options for asking other nodes to store copies of a root.
#[derive(Clone, Debug)]
pub struct DispatchOptions {
    /// The number of copies to create.
    pub factor: ReplicationFactor,
    /// The peers that may get them, also when they are replaced later.
    pub recipients: Recipients,
    /// The peers to ask first.
    pub peers: Vec<PeerId>,
    /// The number of additional rounds after the first.
    pub attempts: u32,
    /// The delay before the second round.
    pub backoff: Duration,
}

/// A peer that stores a copy of a root.
#[derive(Clone, Copy, Debug)]
pub struct RemoteCopy {
    /// The peer that stores the copy.
    pub peer: PeerId,
    /// The verified proof of possession.
    pub proof: Proof,
}

impl From<RemoteCopy> for pop_rpc::Replica {
    fn from(cached: RemoteCopy) -> Self {
        let proof = cached.proof.0.iter().map(|byte| format!("{byte:02x}")).collect();
        Self { peer: cached.peer.to_string(), proof }
    }
}

/// Asks peers to store copies of a root until there are enough, or until there are no more peers to ask. The copies are
/// recorded and maintained. If the future is dropped, its pull tokens are revoked, but copies that have started may
/// still finish.
pub(crate) async fn dispatch_root(
    state: &Arc<ReplicationState>,
    root: Cid,
    size: ByteCount,
    options: DispatchOptions,
    progress: Reporter,
) -> Result<Vec<RemoteCopy>, DispatchError> {
    let record = DispatchGuard::start(state, root, options.factor);
    let plan = DispatchPlan { rf: options.factor, attempts: options.attempts, backoff: options.backoff };
    // Peers that have a copy only need to prove it.
    let first = [options.peers, record.holders()].concat();
    let copies = run_dispatch(state, root, size, Dispatch::new(plan, first), progress).await;
    if let Ok(copies) = &copies
        && options.recipients == Recipients::Any
        && copies.len() >= usize::from(options.factor.get())
    {
        // The owner has given this number, so further leases end.
        let confirmed: Vec<PeerId> = copies.iter().map(|copy| copy.peer).collect();
        state.replicas.lock().reduce_copies(record.root, options.factor, &confirmed);
    }
    drop(record);
    replicas::store_changes(state).await;
    copies
}

/// Asks peers for copies as the state machine `rounds` decides, and records the copies.
pub(super) async fn run_dispatch(
    state: &Arc<ReplicationState>,
    root: Cid,
    size: ByteCount,
    mut rounds: Dispatch,
    progress: Reporter,
) -> Result<Vec<RemoteCopy>, DispatchError> {
    // Protects the content from eviction while peers fetch it and this node verifies their proofs.
    let _guard = state.shared.with_store(move |store| store.protect(&root)).await?;
    let allowed = allowed_peers(state, root).await?;
    let candidates = find_candidates(state, allowed).await?;
    let peers: Vec<PeerId> = candidates.into_iter().map(|known| known.peer).collect();
    summary::update_free_space(state, &peers, size).await;
    let requested = u64::from(rounds.requested_copies().get());
    let mut running = FuturesUnordered::new();
    let mut copies: Vec<RemoteCopy> = Vec::new();
    loop {
        let known = rank_peers(&find_candidates(state, allowed).await?, &rounds.holders(), size);
        match rounds.next(&known, Instant::now()) {
            DispatchStep::Done => return Ok(copies),
            DispatchStep::Ask(peers) => {
                let ask = |peer| async move { (peer, request_copy(state, peer, root, size).await) };
                running.extend(peers.into_iter().map(ask));
            }
            DispatchStep::Wait(until) => sleep_until(until.into()).await,
            DispatchStep::Await => {}
        }
        let Some((peer, result)) = running.next().await else { continue };
        let outcome = match result {
            Ok(ProvenCopy { proof, region, .. }) => {
                progress.note("dispatch", format!("cached by {peer}"));
                replicas::record_copy(state, root, peer, region).await;
                copies.push(RemoteCopy { peer, proof });
                progress.report("copies", copies.len().try_into().unwrap_or(u64::MAX), Some(requested));
                RequestOutcome::Confirmed
            }
            Err(error) => {
                tracing::debug!(%peer, %root, %error, "peer keeps no copy");
                progress.note("dispatch", error.to_note(peer, state.shared.net.local_peer_id()));
                error.to_outcome()
            }
        };
        rounds.record_outcome(&peer, outcome);
    }
}

/// Returns the connected peers in the regions of this node, which may store a copy.
async fn find_candidates(
    state: &ReplicationState,
    allowed: AllowedPeers,
) -> Result<Vec<PeerCandidate>, DispatchError> {
    let mut peers = state.shared.net.peers().await.map_err(|_| DispatchError::Stopped)?;
    peers.retain(|known| allowed.contains(&state.shared, &known.peer));
    let candidate = |peer: PeerSummary| {
        let record = state.shared.peer_record(&peer.peer);
        Some(PeerCandidate {
            region: common_region(&state.shared.regions, &peer)?,
            network: peer_network(&peer),
            latency: peer.latency,
            free: state.free_space.lock().get(&peer.peer, Instant::now()),
            deals: record.deals,
            faults: record.faults,
            peer: peer.peer,
        })
    };
    Ok(peers.into_iter().filter_map(candidate).collect())
}

/// Returns the number of connected peers in the regions of this node that may get no copy of a root.
pub(super) async fn count_not_asked(state: &ReplicationState, root: Cid, peers: &[PeerSummary]) -> usize {
    let Ok(allowed) = allowed_peers(state, root).await else { return 0 };
    let is_left_out = |peer: &&PeerSummary| {
        !allowed.contains(&state.shared, &peer.peer)
            && common_region(&state.shared.regions, peer).is_some()
            && state.replicas.lock().replica(&root, &peer.peer).is_none()
    };
    peers.iter().filter(is_left_out).count()
}

/// Returns a region that this node and a peer have in common.
fn common_region(regions: &[String], peer: &PeerSummary) -> Option<String> {
    regions.iter().find(|region| peer.topics.contains(&query_topic(region))).cloned()
}

/// Returns the network of a peer's operator, unless the peer is connected through a relay.
pub(super) fn peer_network(peer: &PeerSummary) -> Option<IpAddr> {
    let address = peer.addresses.first().filter(|_| !peer.is_relayed)?;
    address.iter().find_map(|part| match part {
        Protocol::Ip4(ip) => Some(operator_network(ip.into())),
        Protocol::Ip6(ip) => Some(operator_network(ip.into())),
        _ => None,
    })
}

/// A copy at another peer, which has proved that it stores it.
pub(crate) struct ProvenCopy {
    pub(crate) proof: Proof,
    /// The region that the copy is for.
    pub(crate) region: String,
    /// Whether the peer had to fetch the content first.
    pub(crate) is_new: bool,
    /// Makes notices about the copy wait until the caller has recorded it.
    _lock: NameLock,
}

/// A guard for a pull token, with which a peer can fetch a copy. The token is revoked when the guard is dropped.
struct TokenGuard<'a> {
    state: &'a ReplicationState,
    token: PullToken,
}

impl Drop for TokenGuard<'_> {
    fn drop(&mut self) {
        self.state.provider.pull_tokens.lock().revoke(&self.token);
    }
}

/// Asks a peer to store a copy, unless it has one, and verifies its proof. The proof depends on a key that is new for
/// each request.
pub(super) async fn request_copy(
    state: &Arc<ReplicationState>,
    peer: PeerId,
    root: Cid,
    size: ByteCount,
) -> Result<ProvenCopy, CopyError> {
    let lock = lock_copy(state, peer, root, copy_timeout(size)).await;
    let lock = lock.ok_or_else(|| CopyError::Local("another request for this copy is running".to_owned()))?;
    let is_follower = state
        .replicas
        .lock()
        .replica(&replicas::record_key(root), &peer)
        .is_some_and(|copy| copy.is_follower);
    let terms = Leases::new(state).terms_of(root).await;
    let terms = terms.ok_or_else(|| CopyError::Local("the price of the content is unknown".to_owned()))?;
    if is_follower {
        return request_proof_of_follower(state, peer, root, size, terms.min_price, lock).await;
    }
    check_trusted(state, peer)?;
    let now = Instant::now();
    let (token, key) = (PullToken::new(rand::random()), ProofKey::new(rand::random()));
    let time_limit = copy_timeout(size);
    let bound = TokenScope { root, peer, expiry: now + time_limit.min(PullTokens::MAX_LIFETIME) };
    if !state.provider.pull_tokens.lock().issue(token, bound, now) {
        return Err(CopyError::Local("too many copies are being made".to_owned()));
    }
    let _token_guard = TokenGuard { state, token };
    let stream = state.shared.net.open_stream(peer, DISPATCH).await.map_err(CopyError::Unreachable)?;
    // Only its protocols show that a peer is a relay, or has another version.
    state.shared.net.identity(peer).await.ok_or(TransferError::Closed)?;
    check_trusted(state, peer)?;
    let peers = state.shared.net.peers().await.unwrap_or_default();
    let summary = peers.iter().find(|known| known.peer == peer);
    let region = summary.and_then(|known| common_region(&state.shared.regions, known)).unwrap_or_default();
    let (mut reader, mut writer) = split_stream(stream);
    let req_id = RequestId::new(rand::random());
    let request = DispatchRequest { req_id, root, size, token, key, region: region.clone(), terms };
    writer.send(&DispatchMessage::Request(request)).await?;
    let answered = read_proof(&mut reader, size, || state.shared.active_deals.sent_to(&peer, &root)).await;
    // A timeout does not count against a peer that has proved its copy before.
    let is_holder = state.replicas.lock().replica(&replicas::record_key(root), &peer).is_some();
    if !is_holder && matches!(answered, Err(CopyError::Broken(TransferError::Silence { .. }))) {
        state.shared.record_deal(peer, ByteCount::ZERO, true);
    }
    let (proof, is_new) = answered?;
    let _ = timeout(ANSWER_TIMEOUT, writer.close()).await;
    verify_proof(state, root, key, proof).await?;
    Ok(ProvenCopy { proof, region, is_new, _lock: lock })
}

/// Asks a follower for a proof, and verifies it. A follower that lacks the copy is not sent one.
async fn request_proof_of_follower(
    state: &ReplicationState,
    peer: PeerId,
    root: Cid,
    size: ByteCount,
    min_price: PricePerByte,
    lock: NameLock,
) -> Result<ProvenCopy, CopyError> {
    let stream = state.shared.net.open_stream(peer, DISPATCH).await.map_err(CopyError::Unreachable)?;
    let (mut reader, mut writer) = split_stream(stream);
    let key = ProofKey::new(rand::random());
    writer.send(&DispatchMessage::Prove { root, key, min_price }).await?;
    let (proof, is_new) = read_proof(&mut reader, size, || ByteCount::ZERO).await?;
    let _ = timeout(ANSWER_TIMEOUT, writer.close()).await;
    verify_proof(state, root, key, proof).await?;
    Ok(ProvenCopy { proof, region: String::new(), is_new, _lock: lock })
}

/// Compares a proof with that of the local content.
async fn verify_proof(
    state: &ReplicationState,
    root: Cid,
    key: ProofKey,
    proof: Proof,
) -> Result<(), CopyError> {
    let expected = compute_proof(&state.shared.store, &state.shared.pool, root, key, |_| ()).await;
    if expected.map_err(CopyError::Local)? == proof {
        Ok(())
    } else {
        Err(CopyError::Invalid("invalid proof"))
    }
}

/// Checks that a peer may get a request, which has the CID. Listed peers and earlier holders are asked although they are no
/// candidates.
fn check_trusted(state: &ReplicationState, peer: PeerId) -> Result<(), CopyError> {
    let shared = &state.shared;
    let why = if shared.is_trusted(&peer) {
        return Ok(());
    } else if shared.is_member(&peer) {
        "a member with another version of pop; `pop doctor` names the step".to_owned()
    } else if shared.has_access(&peer) {
        format!("not a named node; to name it, run: pop connect {peer}")
    } else {
        "not a member of the cluster, and peer_access is members".to_owned()
    };
    Err(CopyError::Refused(Reason::new(why)))
}

/// Reads the answers of a peer to the request for a copy of `size` bytes. `sent` returns the number of bytes that the
/// peer is being sent. Returns the proof, and whether the peer had to fetch the content first.
pub(crate) async fn read_proof(
    reader: &mut FrameReader<impl AsyncRead + Unpin>,
    size: ByteCount,
    sent: impl Fn() -> ByteCount,
) -> Result<(Proof, bool), CopyError> {
    let mut answer = read_answer(reader, size, &sent).await?;
    let is_new = matches!(answer, DispatchMessage::Accepted);
    if is_new {
        answer = read_answer(reader, size, &sent).await?;
    }
    match (answer, is_new) {
        (DispatchMessage::Have { proof }, false) | (DispatchMessage::Done { proof }, true) => {
            Ok((Proof(proof), is_new))
        }
        (DispatchMessage::Refused { why }, false) => Err(CopyError::Refused(why)),
        (DispatchMessage::Refused { why }, true) => Err(CopyError::NotCopied(why)),
        (DispatchMessage::Busy { why }, _) => Err(CopyError::Busy(why)),
        _ => Err(CopyError::Invalid("unexpected message")),
    }
}

/// Reads the next message of a peer that makes a copy or a proof. Fails if the peer makes too little progress.
async fn read_answer(
    reader: &mut FrameReader<impl AsyncRead + Unpin>,
    size: ByteCount,
    sent: &impl Fn() -> ByteCount,
) -> Result<DispatchMessage, TransferError> {
    let (begun, mut most, mut transfer) = (tokio::time::Instant::now(), ByteCount::ZERO, Duration::ZERO);
    loop {
        let (elapsed, sent) = (begun.elapsed(), sent());
        // After the transfer, while the peer computes its proof, `sent` is 0.
        if !sent.is_zero() {
            most = most.max(sent);
            transfer = elapsed.min(Duration::from_secs(most.get() / MIN_SPEED));
        }
        let left = answer_timeout(size).saturating_add(transfer).saturating_sub(elapsed);
        if left.is_zero() {
            return Err(TransferError::Silence { seconds: elapsed.as_secs() });
        }
        match reader.read_message::<DispatchMessage>(left.min(CHECK_INTERVAL)).await {
            Err(TransferError::Silence { .. }) => {}
            answer => return answer,
        }
    }
}
