//! Replication: asks peers to store copies of a root, and verifies their proofs of possession.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::FuturesUnordered;
use futures::{AsyncRead, StreamExt};
use multiaddr::Protocol;
use pop_dag::proof::{Proof, Prover};
use pop_dag::walk::LocalWalkError;
use pop_dag::{Buf, Cid, Scope, SinkError, walk};
use pop_exchange::deal::TransferError;
use pop_exchange::replicate::{
    Dispatch, DispatchPlan, DispatchStep, PeerCandidate, PullTokens, RequestOutcome, TokenScope,
    operator_network, rank_peers,
};
use pop_net::{OpenError, PeerId, PeerSummary};
use pop_rpc::Reporter;
use pop_store::Store;
use pop_task::{Cancel, Pool, PoolClosed};
use pop_units::{ByteCount, ReplicationFactor};
use pop_wire::dispatch::{DispatchMessage, DispatchRequest};
use pop_wire::{DISPATCH, ProofKey, PullToken, Reason, RequestId, query_topic};
use tokio::time::{sleep_until, timeout};

use super::recipients::allowed_peers;
use super::replicas::DispatchGuard;
use super::{replicas, summary};
use crate::shared::TradeState;
use crate::shared::error::DispatchError;
use crate::shared::frames::{ANSWER_TIMEOUT, FrameReader, split_stream};

/// The time for a copy in addition to the transfer: for queueing, disk access and the proof.
const COPY_BASE: Duration = Duration::from_secs(120);
/// The minimum accepted transfer rate, in bytes per second.
const MIN_COPY_RATE: u64 = 256 << 10;

/// The time for queueing before a peer computes a proof.
const PROOF_BASE: Duration = Duration::from_secs(60);
/// The minimum accepted rate at which a peer reads content for a proof, in bytes per second.
const MIN_PROOF_RATE: u64 = 4 << 20;
/// The interval at which the progress of a peer that makes a copy is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the time limit for a copy of `size` bytes. Both nodes use it, so that the other node does not continue
/// after the requesting node has given up.
pub(crate) fn copy_timeout(size: ByteCount) -> Duration {
    COPY_BASE.saturating_add(Duration::from_secs(size.get() / MIN_COPY_RATE))
}

/// Returns the time limit for the next answer of a peer that has been sent `sent` of the `size` bytes of a root. It is
/// longer than that of the peer for the transfer, so that the peer is the first to report a slow one.
fn answer_timeout(size: ByteCount, sent: ByteCount) -> Duration {
    let proof = PROOF_BASE.saturating_add(Duration::from_secs(size.get() / MIN_PROOF_RATE));
    copy_timeout(sent).saturating_add(proof).min(copy_timeout(size))
}

/// The options for asking other nodes to store copies of a root.
#[derive(Clone, Debug)]
pub struct DispatchOptions {
    /// The number of copies to create.
    pub factor: ReplicationFactor,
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
    shared: &Arc<TradeState>,
    content: (Cid, ByteCount),
    options: DispatchOptions,
    progress: Reporter,
) -> Result<Vec<RemoteCopy>, DispatchError> {
    let record = DispatchGuard::start(shared, content.0, options.factor);
    let plan = DispatchPlan { rf: options.factor, attempts: options.attempts, backoff: options.backoff };
    // Peers that have a copy only need to prove it.
    let first = [options.peers, record.holders()].concat();
    let copies = run_dispatch(shared, content, Dispatch::new(plan, first), progress).await;
    drop(record);
    replicas::store_changes(shared).await;
    copies
}

/// Asks peers for copies as the state machine `rounds` decides, and records the copies.
pub(crate) async fn run_dispatch(
    shared: &Arc<TradeState>,
    (root, size): (Cid, ByteCount),
    mut rounds: Dispatch,
    progress: Reporter,
) -> Result<Vec<RemoteCopy>, DispatchError> {
    // Protects the content from eviction while peers fetch it and this node verifies their proofs.
    let store = shared.store.clone();
    let guard = shared.pool.run(move || store.protect(&root)).await;
    let _guard = guard.map_err(|_| DispatchError::Stopped)?;
    let mut allowed = allowed_peers(shared, root).await?;
    let candidates = find_candidates(shared, allowed.as_ref()).await?;
    let peers: Vec<PeerId> = candidates.into_iter().map(|known| known.peer).collect();
    summary::update_free_space(shared, &peers, size).await;
    let requested = u64::from(rounds.requested_copies().get());
    let mut running = FuturesUnordered::new();
    let mut copies: Vec<RemoteCopy> = Vec::new();
    loop {
        let known = rank_peers(&find_candidates(shared, allowed.as_ref()).await?, &rounds.holders(), size);
        match rounds.next(&known, Instant::now()) {
            DispatchStep::Done => return Ok(copies),
            DispatchStep::Ask(peers) => {
                running.extend(
                    peers
                        .into_iter()
                        .map(|peer| async move { (peer, request_copy(shared, peer, root, size).await) }),
                );
            }
            DispatchStep::Wait(until) => {
                sleep_until(until.into()).await;
                allowed = allowed_peers(shared, root).await?;
            }
            DispatchStep::Await => {}
        }
        let Some((peer, result)) = running.next().await else { continue };
        let outcome = match result {
            Ok(ProvenCopy { proof, region, .. }) => {
                progress.note("dispatch", format!("cached by {peer}"));
                replicas::record_copy(shared, root, peer, region).await;
                copies.push(RemoteCopy { peer, proof });
                progress.report("copies", to_u64(copies.len()), Some(requested));
                RequestOutcome::Confirmed
            }
            Err(error) => {
                tracing::debug!(%peer, %root, %error, "peer keeps no copy");
                progress.note("dispatch", format!("{peer}: {error}"));
                error.to_outcome()
            }
        };
        rounds.record_outcome(&peer, outcome);
    }
}

/// Converts a length to a number for the progress report.
fn to_u64(n: usize) -> u64 {
    u64::try_from(n).unwrap_or(u64::MAX)
}

/// Returns the connected peers in the regions of this node, which could store a copy: all, or the `allowed` ones.
async fn find_candidates(
    shared: &TradeState,
    allowed: Option<&HashSet<PeerId>>,
) -> Result<Vec<PeerCandidate>, DispatchError> {
    let mut peers = shared.net.peers().await.map_err(|_| DispatchError::Stopped)?;
    peers.retain(|known| allowed.is_none_or(|allowed| allowed.contains(&known.peer)));
    let tables = shared.tables();
    let candidate = |peer: PeerSummary| {
        let record = tables.peer_record(&peer.peer);
        Some(PeerCandidate {
            region: common_region(&shared.policy.regions, &peer)?,
            network: peer_network(&peer),
            latency: peer.latency,
            free: tables.free_space.get(&peer.peer, Instant::now()),
            deals: record.deals,
            faults: record.faults,
            peer: peer.peer,
        })
    };
    Ok(peers.into_iter().filter_map(candidate).collect())
}

/// Returns a region that this node and a peer have in common.
fn common_region(regions: &[String], peer: &PeerSummary) -> Option<String> {
    regions.iter().find(|region| peer.topics.contains(&query_topic(region))).cloned()
}

/// Returns the network of a peer's operator, unless the peer is connected through a relay.
pub(crate) fn peer_network(peer: &PeerSummary) -> Option<IpAddr> {
    let address = peer.addresses.first().filter(|_| !peer.is_relayed)?;
    address.iter().find_map(|part| match part {
        Protocol::Ip4(ip) => Some(operator_network(ip.into())),
        Protocol::Ip6(ip) => Some(operator_network(ip.into())),
        _ => None,
    })
}

/// The reason why a peer has not proved that it stores a copy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    /// The peer cannot be reached.
    #[error("{0}")]
    Unreachable(OpenError),
    /// The peer stores no copy.
    #[error("{0}")]
    Refused(Reason),
    /// The proof is wrong, or the peer violated the protocol.
    #[error("{0}")]
    Invalid(&'static str),
    /// The connection broke, or the peer did not answer in time.
    #[error("{0}")]
    Broken(#[from] TransferError),
    /// The peer could not fetch the content.
    #[error("{0}")]
    NotCopied(Reason),
    /// This node could not send the request, or not check the proof.
    #[error("{0}")]
    Local(String),
}

impl CopyError {
    /// Converts the error for the state machine, which then decides whether to ask the peer again.
    const fn to_outcome(&self) -> RequestOutcome {
        match self {
            // A silent peer would delay the next round as well.
            Self::Refused(_) | Self::Invalid(_) | Self::Broken(TransferError::Silence { .. }) => {
                RequestOutcome::Refused
            }
            Self::Unreachable(_) | Self::Broken(_) | Self::NotCopied(_) | Self::Local(_) => {
                RequestOutcome::Failed
            }
        }
    }
}

/// A copy at another peer, which has proved that it stores it.
pub(crate) struct ProvenCopy {
    pub(crate) proof: Proof,
    /// The region that the copy is for.
    pub(crate) region: String,
    /// Whether the peer had to fetch the content first.
    pub(crate) is_new: bool,
}

/// A guard for a pull token, with which a peer can fetch a copy. The token is revoked when the guard is dropped.
struct TokenGuard<'a> {
    shared: &'a TradeState,
    token: PullToken,
}

impl Drop for TokenGuard<'_> {
    fn drop(&mut self) {
        self.shared.tables().pull_tokens.revoke(&self.token);
    }
}

/// Asks a peer to store a copy, unless it has one, and verifies its proof. The proof depends on a key that is new for
/// each request.
pub(crate) async fn request_copy(
    shared: &Arc<TradeState>,
    peer: PeerId,
    root: Cid,
    size: ByteCount,
) -> Result<ProvenCopy, CopyError> {
    let now = Instant::now();
    let (token, key) = (PullToken::new(rand::random()), ProofKey::new(rand::random()));
    let time_limit = copy_timeout(size);
    let bound = TokenScope { root, peer, expiry: now + time_limit.min(PullTokens::MAX_LIFETIME) };
    if !shared.tables().pull_tokens.issue(token, bound, now) {
        return Err(CopyError::Local("too many copies are being made".to_owned()));
    }
    let _token_guard = TokenGuard { shared, token };
    let stream = shared.net.open_stream(peer, DISPATCH).await.map_err(CopyError::Unreachable)?;
    let peers = shared.net.peers().await.unwrap_or_default();
    let summary = peers.iter().find(|known| known.peer == peer);
    let region = summary.and_then(|known| common_region(&shared.policy.regions, known)).unwrap_or_default();
    let (mut reader, mut writer) = split_stream(stream);
    let req_id = RequestId::new(rand::random());
    let request = DispatchRequest { req_id, root, size, token, key, region: region.clone() };
    writer.send(&DispatchMessage::Request(request)).await?;
    let answered = read_proof(&mut reader, size, || shared.active_deals.sent_to(&peer, &root)).await;
    if matches!(answered, Err(CopyError::Broken(TransferError::Silence { .. }))) {
        shared.record_deal(peer, ByteCount::ZERO, true);
    }
    let (proof, is_new) = answered?;
    let _ = timeout(ANSWER_TIMEOUT, writer.close()).await;
    let expected = compute_proof((&shared.store, &shared.pool), root, key, |_| ()).await;
    match expected.map_err(CopyError::Local)? == proof {
        true => Ok(ProvenCopy { proof, region, is_new }),
        false => Err(CopyError::Invalid("invalid proof")),
    }
}

/// Reads the answers of a peer to the request for a copy of `size` bytes. `sent` returns the number of bytes that the
/// peer is being sent. Returns the proof, and whether the peer had to fetch the content first.
pub(crate) async fn read_proof<R: AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
    size: ByteCount,
    sent: impl Fn() -> ByteCount,
) -> Result<(Proof, bool), CopyError> {
    match read_answer(reader, size, &sent).await? {
        DispatchMessage::Have { proof } => Ok((Proof(proof), false)),
        DispatchMessage::Refused { why } => Err(CopyError::Refused(why)),
        DispatchMessage::Accepted => match read_answer(reader, size, &sent).await? {
            DispatchMessage::Done { proof } => Ok((Proof(proof), true)),
            DispatchMessage::Refused { why } => Err(CopyError::NotCopied(why)),
            DispatchMessage::Request(_) | DispatchMessage::Accepted | DispatchMessage::Have { .. } => {
                Err(CopyError::Invalid("unexpected message"))
            }
        },
        DispatchMessage::Request(_) | DispatchMessage::Done { .. } => {
            Err(CopyError::Invalid("unexpected message"))
        }
    }
}

/// Reads the next message of a peer that makes a copy or a proof. Fails if the peer makes too little progress.
async fn read_answer<R: AsyncRead + Unpin>(
    reader: &mut FrameReader<R>,
    size: ByteCount,
    sent: &impl Fn() -> ByteCount,
) -> Result<DispatchMessage, TransferError> {
    let (begun, mut most) = (tokio::time::Instant::now(), ByteCount::ZERO);
    loop {
        // After the transfer, while the peer computes its proof, `sent` returns 0.
        most = most.max(sent());
        let elapsed = begun.elapsed();
        let left = answer_timeout(size, most).saturating_sub(elapsed);
        if left.is_zero() {
            return Err(TransferError::Silence { seconds: elapsed.as_secs() });
        }
        match reader.read_message::<DispatchMessage>(left.min(CHECK_INTERVAL)).await {
            Err(TransferError::Silence { .. }) => {}
            answer => return answer,
        }
    }
}

/// Computes the proof of possession from the local copy. Calls `on_read` with the size of each block that was read. If
/// the future is dropped, reading stops at the next block.
pub(crate) async fn compute_proof(
    (store, pool): (&Store, &Pool),
    root: Cid,
    key: ProofKey,
    mut on_read: impl FnMut(ByteCount) + Send + 'static,
) -> Result<Proof, String> {
    let (store, cancel) = (store.clone(), Cancel::default());
    let _guard = cancel.cancel_on_drop();
    let proved = pool.run(move || {
        // Protects the content from eviction while it is being read.
        let _guard = store.protect(&root);
        read_and_prove(&store, root, &key, &mut |size| {
            on_read(size);
            !cancel.is_cancelled()
        })
    });
    let proved = proved.await;
    proved.map_err(|e| e.to_string())?.map_err(|e| e.to_string())
}

/// Reads a whole DAG and computes its proof of possession. Calls `on_read` with the size of each block, and stops if it
/// returns false. Blocks the thread.
fn read_and_prove(
    store: &Store,
    root: Cid,
    key: &ProofKey,
    on_read: &mut dyn FnMut(ByteCount) -> bool,
) -> Result<Proof, LocalWalkError> {
    let mut prover = Prover::new(key.as_bytes());
    walk::walk_local(root, &Scope::all(), store, &mut |cid: &Cid, data: &Buf| {
        if !on_read(ByteCount::of(data)) {
            return Err(SinkError::new(PoolClosed));
        }
        prover.add_block(cid, data);
        Ok(())
    })?;
    Ok(prover.finish())
}
