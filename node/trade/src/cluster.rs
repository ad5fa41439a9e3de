//! The cache that the nodes of a cluster share: missing content comes from the member that keeps it, free of charge.
//!
//! `pop-exchange` decides which member keeps a root. That member retrieves missing content for all of them, and sends it
//! while it arrives. A peer belongs to the cluster if its ID is derived from the common seed.

mod fetch;
mod serve;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use pop_exchange::cluster::Cluster;
use pop_gateway::{Retrieval, RetrievalError, RetrievalRequest};
use pop_net::PeerId;
use pop_units::ByteCount;
use pop_wire::CLUSTER;
use pop_wire::cluster::{ClusterMessage, MemberStats, RetrievalTerms};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::provider::deal_pool::DealPool;
use crate::shared::TradeState;
use crate::shared::frames::{ANSWER_TIMEOUT, PeerStream, split_stream};

pub(crate) use self::fetch::fetch_from_members;
pub(crate) use self::serve::serve_member;

/// Maximum number of deals with members that are served concurrently, and the same for those in which this node is the
/// client. Each has up to two batches of blocks in memory as the provider, and a credit window as the client.
const DEALS: usize = 32;
/// The timeout for the statistics of a member. Others are shown without it.
const STATS_TIMEOUT: Duration = Duration::from_secs(3);

/// A trait for the part of the node that serves other members of its cluster.
pub trait ClusterHost: Send + Sync {
    /// Starts the retrieval of missing content for another member, or joins a running one.
    fn retrieve(&self, wanted: RetrievalRequest, terms: RetrievalTerms) -> Result<Retrieval, RetrievalError>;

    /// Returns the statistics of this node for other members of the cluster.
    fn stats(&self) -> BoxFuture<'_, MemberStats>;
}

/// What this node knows about the cache that it shares with other members of its cluster.
pub struct SharedCache {
    local: PeerId,
    /// The IDs of all nodes that can belong to the cluster, by their ordinals.
    allowed: Vec<PeerId>,
    members: Mutex<Cluster>,
    /// Set when the node has started. Not a strong reference, because the host refers to this value.
    host: OnceLock<Weak<dyn ClusterHost>>,
    /// Requests for stored content have permits of their own. They never wait for other members, so members that ask each
    /// other at the same time cannot block each other.
    stored: DealPermits,
    retrieved: DealPermits,
    /// Where the content of requests came from.
    pub counters: CacheCounters,
}

/// The permits for deals with other members of the cluster.
struct DealPermits {
    served: Arc<DealPool>,
    fetched: Semaphore,
}

/// Counters for requests, by where their content came from: this node, another member, or outside of the cluster.
#[derive(Debug, Default)]
pub struct CacheCounters {
    requests: AtomicU64,
    hits: AtomicU64,
    from_members: AtomicU64,
    from_outside: AtomicU64,
    outside_bytes: AtomicU64,
}

impl CacheCounters {
    /// Counts a request that came through the control API, not over HTTP. `is_hit` is true if the content was stored on
    /// this node.
    pub fn on_request(&self, is_hit: bool) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.hits.fetch_add(u64::from(is_hit), Ordering::Relaxed);
    }

    /// Counts a request whose content another member has sent.
    pub(crate) fn on_fetched_from_member(&self) {
        self.from_members.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a request whose content was retrieved from outside of the cluster.
    pub(crate) fn on_fetched_from_outside(&self, size: ByteCount) {
        self.from_outside.fetch_add(1, Ordering::Relaxed);
        self.outside_bytes.fetch_add(size.get(), Ordering::Relaxed);
    }

    /// Returns the current values of the counters.
    pub fn stats(&self) -> MemberStats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        MemberStats {
            requests: read(&self.requests),
            hits: read(&self.hits),
            from_members: read(&self.from_members),
            from_outside: read(&self.from_outside),
            outside_bytes: ByteCount::new(read(&self.outside_bytes)),
            ..MemberStats::default()
        }
    }
}

impl DealPermits {
    fn new() -> Self {
        Self { served: DealPool::new(DEALS), fetched: Semaphore::new(DEALS) }
    }
}

impl SharedCache {
    /// Creates the shared cache of a cluster. `allowed` are the IDs of all nodes that can belong to it, by their ordinals.
    pub(crate) fn new(local: PeerId, allowed: Vec<PeerId>) -> Self {
        Self {
            local,
            members: Mutex::new(Cluster::new(local, allowed.iter().copied())),
            allowed,
            host: OnceLock::new(),
            stored: DealPermits::new(),
            retrieved: DealPermits::new(),
            counters: CacheCounters::default(),
        }
    }

    /// Sets the part of the node that retrieves missing content for other members. Until then, they get only stored
    /// content.
    pub fn set_host(&self, host: Weak<dyn ClusterHost>) {
        // Cannot fail, because a node has only one host.
        let _ = self.host.set(host);
    }

    /// Locks what this node knows about the other nodes of its cluster.
    pub(crate) fn members(&self) -> MutexGuard<'_, Cluster> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the numbers and IDs of the connected members of the cluster, including this node.
    pub(crate) fn connected(&self) -> Vec<(u64, PeerId)> {
        let connected: Vec<PeerId> = self.members().connected().chain([self.local]).collect();
        let all = (0..).zip(self.allowed.iter().copied());
        all.filter(|(_, peer)| connected.contains(peer)).collect()
    }

    /// Returns the part of the node that serves other members, unless the node is starting or stopping.
    fn host(&self) -> Option<Arc<dyn ClusterHost>> {
        self.host.get()?.upgrade()
    }

    /// Returns the permits for deals with other members: those for deals that may need a retrieval, or those for stored
    /// content.
    fn permits(&self, may_retrieve: bool) -> &DealPermits {
        if may_retrieve { &self.retrieved } else { &self.stored }
    }
}

/// Asks a member of the cluster for its statistics. The member may be this node. Returns `None` if it does not answer
/// in time.
pub(crate) async fn ask_stats(shared: &TradeState, member: PeerId) -> Option<MemberStats> {
    if member == shared.net.local_peer_id() {
        let host = shared.cluster.as_ref()?.host()?;
        return Some(host.stats().await);
    }
    let ask = async {
        let (mut reader, mut writer) = split_stream(shared.net.open_stream(member, CLUSTER).await.ok()?);
        writer.send(&ClusterMessage::Ask).await.ok()?;
        let answer = reader.read_message::<ClusterMessage>(STATS_TIMEOUT).await.ok()?;
        let _ = writer.close().await;
        match answer {
            ClusterMessage::Stats(stats) => Some(*stats),
            ClusterMessage::Ask => None,
        }
    };
    timeout(STATS_TIMEOUT, ask).await.ok().flatten()
}

/// Answers a request for the statistics of this node, if it comes from a member of the cluster.
pub(crate) async fn on_stream<S: PeerStream>(shared: Arc<TradeState>, peer: PeerId, stream: S) {
    let Some(cache) = shared.cluster.as_ref().filter(|cache| cache.members().is_member(&peer)) else {
        return;
    };
    let (mut reader, mut writer) = split_stream(stream);
    let Ok(ClusterMessage::Ask) = reader.read_message(ANSWER_TIMEOUT).await else { return };
    let Some(host) = cache.host() else { return };
    let stats = ClusterMessage::Stats(Box::new(host.stats().await));
    if writer.send(&stats).await.is_ok() && writer.close().await.is_ok() {
        reader.wait_until_closed(ANSWER_TIMEOUT).await;
    }
}
