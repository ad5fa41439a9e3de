//! Bitswap 1.2, the protocol with which IPFS nodes exchange blocks: a source of content, and a server for pinned content.
//!
//! `session` decides what a retrieval asks from whom, and `wantlist` what a peer gets next; neither does I/O. `client` and
//! `server` are their tasks. `shared` decides which blocks may leave the node.

mod client;
mod inbound;
mod message;
mod outbound;
mod server;
mod session;
mod shared;
mod stats;
#[cfg(test)]
mod tests;
mod wantlist;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use parking_lot::Mutex;
use pop_content::private::PrivateContent;
use pop_dag::{Cid, identity_data};
use pop_limiter::{KeyedLimiter, Pacer};
use pop_net::{BITSWAP, IpfsPeer, Multiaddr, NetHandle, PeerId};
use pop_retrieval::{Attempt, ContentSource, SourceFailure, SourceKind};
use pop_rpc::Transfer;
use pop_task::Pool;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

pub use self::shared::SharedContent;
pub use self::stats::BitswapCounts;

/// The name of Bitswap where results name a transport.
pub const TRANSPORT: &str = "bitswap";

/// Maximum number of inbound streams, and of those of one peer. Kubo opens one for each answer.
const STREAMS: [usize; 2] = [2048, 128];
/// Maximum number of messages with blocks that are sent at the same time.
const TURNS: usize = 24;

/// A service that knows which IPFS peers have a root, such as the DHT. It is asked only when the source starts.
#[async_trait]
pub trait IpfsFinder: Send + Sync {
    /// Returns the name of this service in messages.
    fn name(&self) -> String;

    /// Passes each provider of `root` to `found` as soon as it is known. The future is dropped after `timeout`.
    ///
    /// # Errors
    /// The service fails. To know no provider is not an error.
    async fn find(
        &self,
        root: Cid,
        timeout: Duration,
        found: &(dyn Fn(IpfsPeer) + Send + Sync),
    ) -> Result<(), SourceFailure>;
}

/// The client and the server of a node. Clones share them.
#[derive(Clone)]
pub struct Bitswap(Arc<BitswapState>);

struct BitswapState {
    net: NetHandle,
    pool: Pool,
    private: PrivateContent,
    shared: SharedContent,
    stop: CancellationToken,
    finders: Mutex<Vec<Arc<dyn IpfsFinder>>>,
    stats: Arc<Mutex<stats::Stats>>,
    streams: Arc<KeyedLimiter<PeerId>>,
    /// The memory for large messages of peers that are no providers.
    memory: Arc<Semaphore>,
    subscribers: Mutex<inbound::Subscribers>,
    /// The peers with wants. Each has had a connection within the last minutes.
    served: Mutex<HashMap<PeerId, server::ServedPeer>>,
    turns: Semaphore,
    /// Slows down the server while the node has deals.
    pacer: Pacer,
}

impl Bitswap {
    /// Creates the client and the server. The caller passes inbound streams to [`Self::accept`]. Their tasks end with `stop`.
    pub fn new(
        net: &NetHandle,
        pool: &Pool,
        private: &PrivateContent,
        shared: SharedContent,
        stop: &CancellationToken,
    ) -> Self {
        Self(Arc::new(BitswapState {
            net: net.clone(),
            pool: pool.clone(),
            private: private.clone(),
            shared,
            stop: stop.clone(),
            finders: Mutex::default(),
            stats: Arc::default(),
            streams: KeyedLimiter::new(STREAMS[0], STREAMS[1]),
            memory: Arc::new(Semaphore::new(inbound::MESSAGE_MEMORY)),
            subscribers: Mutex::default(),
            served: Mutex::default(),
            turns: Semaphore::new(TURNS),
            pacer: Pacer::with_max_wait(outbound::MAX_IDLE),
        }))
    }

    /// Adds a service that finds providers.
    pub fn add_finder(&self, finder: Arc<dyn IpfsFinder>) {
        self.0.finders.lock().push(finder);
    }

    /// Returns the content that the server gives away.
    pub fn shared(&self) -> &SharedContent {
        &self.0.shared
    }

    /// Returns the totals since the start.
    pub fn counts(&self) -> BitswapCounts {
        self.0.stats.lock().counts
    }

    /// Returns the running transfers.
    pub fn transfers(&self) -> Vec<Transfer> {
        self.0.stats.lock().transfers()
    }

    /// Runs a task until it ends or the node stops.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.0.stop.clone().run_until_cancelled_owned(task));
    }

    /// Connects to a peer that the caller has named. Returns it if it speaks Bitswap.
    async fn named_peer(&self, address: Multiaddr) -> Option<IpfsPeer> {
        let id = self.0.net.dial(address.clone()).await.ok()?;
        self.0.net.identity(id).await?.supports(BITSWAP).then(|| IpfsPeer::trusted(id, vec![address]))
    }
}

#[async_trait]
impl ContentSource for Bitswap {
    fn name(&self) -> String {
        "IPFS".to_owned()
    }

    fn kind(&self) -> SourceKind {
        SourceKind::Ipfs
    }

    async fn fetch(&self, attempt: &Attempt) -> Result<(), SourceFailure> {
        let (request, private) = (attempt.request(), self.0.private.clone());
        let (root, timeout) = (request.root, request.timeout);
        let is_private = move || {
            identity_data(&root).is_none()
                && private.store().is_some_and(|store| store.has(&root).unwrap_or(true))
        };
        if request.private.is_some() || self.0.pool.run(is_private).await? {
            return Err(SourceFailure::not_found(""));
        }
        let (sender, receiver) = mpsc::channel(session::MAX_PROVIDERS);
        // The channel has space for all providers that count.
        let found = &move |peer: IpfsPeer| drop(sender.try_send(peer));
        let searches = client::Searches::new();
        for address in &request.peers {
            searches.push(
                self.named_peer(address.clone())
                    .map(move |peer| peer.into_iter().for_each(found))
                    .map(Ok)
                    .boxed(),
            );
        }
        if request.peers.is_empty() {
            self.0.net.ipfs_bootstrap().into_iter().for_each(found);
            let finders = self.0.finders.lock().clone();
            for finder in finders {
                let search = async move {
                    let late = |_| {
                        Err(SourceFailure::unavailable(format!("{} did not answer in time", finder.name())))
                    };
                    tokio::time::timeout(timeout, finder.find(root, timeout, found))
                        .await
                        .unwrap_or_else(late)
                };
                searches.push(search.boxed());
            }
        }
        client::retrieve(self, attempt, searches, receiver).await
    }
}
