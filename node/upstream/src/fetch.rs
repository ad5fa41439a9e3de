//! Fetches content from several gateways.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use pop_dag::{Cid, Scope};
use pop_task::limiter::Shaper;
use pop_units::ByteCount;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;

use crate::body::{self, decode};
use crate::candidates::{GatewayCandidates, NextStep};
use crate::client::{HttpClient, RequestTimeouts};
use crate::receive::{GatewayBlock, ReceiveError, receive_blocks, receive_car};
use crate::traversal::{DagStore, OnProgress, Traversal};
use crate::{BaseUrl, GatewayError, Providers, SignedAnnouncement, UpstreamError, routing};

/// Maximum number of concurrent requests for blocks in one fetch.
const MAX_BLOCK_REQUESTS: usize = 8;
/// The number of missing blocks that are looked up at once.
const BATCH: usize = 64;

/// The part of a DAG to fetch, and the gateways from which to fetch it.
#[derive(Clone, Debug)]
pub struct DagRequest {
    /// The root.
    pub root: Cid,
    /// The part of the DAG.
    pub scope: Scope,
    /// The gateways in order of preference.
    pub gateways: Vec<BaseUrl>,
    /// The time that a gateway has to begin its answer, because it may have to find the content first. Busy gateways are
    /// asked again only within this time.
    pub answer_timeout: Duration,
    /// The time without data after which another gateway is asked.
    pub stall_timeout: Duration,
    /// The maximum total size of the received blocks.
    pub max_size: ByteCount,
    /// The value of the header `CDN-Loop` (RFC 8586): the servers that forward the request, with this one at the end.
    /// Gateways that ask each other detect the loop by it.
    pub cdn_loop: String,
}

/// The result of fetching a DAG from gateways. All of its blocks are now stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchResult {
    /// The block that the path resolves to.
    pub target: Option<Cid>,
    /// The gateway that delivered the last blocks, or `None` if all blocks were already stored.
    pub gateway: Option<BaseUrl>,
    /// The total size of the received blocks.
    pub received: ByteCount,
}

/// A client for trustless gateways. Clones share its connections and limits.
#[derive(Clone, Debug)]
pub struct Upstreams {
    client: HttpClient,
    threads: TaskTracker,
}

impl Upstreams {
    /// Creates a client. `shaper` counts and limits its downloads, except from gateways on this machine.
    ///
    /// # Errors
    /// The TLS configuration of the system cannot be used.
    pub fn new(shaper: Shaper) -> Result<Self, UpstreamError> {
        let client = HttpClient::new(shaper).map_err(|error| UpstreamError::Client(error.into()))?;
        Ok(Self { client, threads: TaskTracker::new() })
    }

    /// Returns a clone whose fetches call `on_data` whenever bytes of a CAR or of a block arrive, before they are
    /// verified. Headers, error pages and the answers of indexes do not count. `on_data` must not block.
    #[must_use]
    pub fn with_activity(&self, on_data: Arc<dyn Fn() + Send + Sync>) -> Self {
        Self { client: self.client.with_activity(on_data), threads: self.threads.clone() }
    }

    /// Returns a clone for gateways that strangers name. It resolves host names only to public addresses, and uses no proxy.
    #[must_use]
    pub fn for_strangers(&self) -> Self {
        Self { client: self.client.for_strangers(), threads: self.threads.clone() }
    }

    /// Fetches the missing blocks of a DAG from gateways and writes them to `store`. `on_progress` is called with the
    /// total size of the received blocks, and must not block.
    ///
    /// If the future is dropped, the blocks that have been received stay in the store, and a new fetch continues from
    /// there.
    ///
    /// # Errors
    /// No gateway provides all blocks, the path does not exist, or the store fails.
    pub async fn fetch(
        &self,
        request: DagRequest,
        store: Box<dyn DagStore>,
        on_progress: impl Fn(ByteCount) + Send + Sync + 'static,
    ) -> Result<FetchResult, UpstreamError> {
        let candidates = GatewayCandidates::new(&request.gateways, request.answer_timeout);
        self.fetch_from(candidates, request, store, Arc::new(on_progress)).await
    }

    /// Like [`Self::fetch`], but does not wait for busy gateways, so that the caller can decide when to ask them again.
    ///
    /// # Errors
    /// The same as for [`Self::fetch`].
    pub async fn fetch_without_retries(
        &self,
        request: DagRequest,
        store: Box<dyn DagStore>,
        on_progress: impl Fn(ByteCount) + Send + Sync + 'static,
    ) -> Result<FetchResult, UpstreamError> {
        let candidates = GatewayCandidates::new(&request.gateways, Duration::ZERO);
        self.fetch_from(candidates, request, store, Arc::new(on_progress)).await
    }

    /// Asks the candidates until all blocks are stored.
    async fn fetch_from(
        &self,
        mut candidates: GatewayCandidates,
        request: DagRequest,
        store: Box<dyn DagStore>,
        on_progress: OnProgress,
    ) -> Result<FetchResult, UpstreamError> {
        let traversal = Traversal::new(request.root, &request.scope, store, request.max_size, on_progress)?;
        let timeouts = RequestTimeouts { answer: request.answer_timeout, stall: request.stall_timeout };
        let client = self.client.with_cdn_loop(&request.cdn_loop);
        let upstreams = Self { client, threads: self.threads.clone() };
        let mut fetch = RunningFetch { upstreams, traversal: Some(traversal), timeouts };
        if fetch.run_blocking(|traversal| traversal.missing_blocks(1)).await??.is_empty() {
            return fetch.result(None);
        }
        loop {
            let index = match candidates.next_step(Instant::now()) {
                NextStep::Ask(index) => index,
                NextStep::Wait(time) => {
                    sleep(time).await;
                    continue;
                }
                NextStep::GiveUp => {
                    let (errors, received) = (candidates.into_errors(), fetch.received_size());
                    return Err(UpstreamError::Gateways { errors, received });
                }
            };
            let Some(gateway) = candidates.gateway(index).cloned() else { continue };
            let before = fetch.received_size();
            match fetch.fetch_from(&gateway).await {
                Ok(()) => return fetch.result(Some(gateway)),
                Err(ReceiveError::Fetch(error)) => return Err(error),
                Err(ReceiveError::Gateway(error)) => {
                    tracing::debug!(%gateway, %error, root = %request.root, "gateway failed");
                    candidates.record_error(index, error, fetch.received_size() > before, Instant::now());
                }
            }
        }
    }

    /// Asks a gateway for a part of a block, and compares it. Cancel safe.
    ///
    /// # Errors
    /// The gateway does not send these bytes within `limit`, redirects, or does not allow other origins.
    pub async fn check_sample(
        &self,
        gateway: &BaseUrl,
        sample: &crate::BlockSample,
        limit: Duration,
    ) -> Result<(), GatewayError> {
        let check = self.client.check_sample(gateway, sample);
        tokio::time::timeout(limit, check).await.map_err(|_| GatewayError::Stalled(limit))?
    }

    /// Queries an HTTP index for the providers of `root`.
    ///
    /// # Errors
    /// The index does not answer, or its response is malformed, and it has named no provider before.
    pub async fn find_providers(
        &self,
        index: &BaseUrl,
        root: &Cid,
        timeout: Duration,
    ) -> Result<Providers, GatewayError> {
        let mut all = Providers::default();
        let mut collect = |found: Providers| {
            all.peers.extend(found.peers);
            all.gateways.extend(found.gateways);
        };
        match self.stream_providers(index, root, timeout, &mut collect).await {
            Err(error) if all == Providers::default() => Err(error),
            Ok(()) | Err(_) => Ok(all),
        }
    }

    /// Queries an HTTP index for the providers of `root`, and calls `on_found` with the new ones as they arrive: at most
    /// 16 gateways and 16 addresses of peers, each once. Invalid records are skipped. `timeout` limits the whole answer.
    ///
    /// Dropping the future ends the request.
    ///
    /// # Errors
    /// The request fails, the response is malformed or too long, or `timeout` passes before the first provider. The
    /// providers that have been reported stay valid.
    pub async fn stream_providers(
        &self,
        index: &BaseUrl,
        root: &Cid,
        timeout: Duration,
        on_found: &mut (dyn FnMut(Providers) + Send),
    ) -> Result<(), GatewayError> {
        routing::stream_providers(&self.client, index, root, timeout, on_found).await
    }

    /// Queries an HTTP index like [`Self::stream_providers`], but for at most 512 peers that speak Bitswap.
    ///
    /// # Errors
    /// As for [`Self::stream_providers`].
    pub async fn stream_bitswap_providers(
        &self,
        index: &BaseUrl,
        root: &Cid,
        timeout: Duration,
        on_found: &(dyn Fn(libp2p_identity::PeerId, Vec<multiaddr::Multiaddr>) + Send + Sync),
    ) -> Result<(), GatewayError> {
        routing::stream_bitswap_peers(&self.client, index, &format!("providers/{root}"), timeout, on_found)
            .await
    }

    /// Queries an HTTP index like [`Self::stream_bitswap_providers`], but for the addresses of one peer.
    ///
    /// # Errors
    /// As for [`Self::stream_providers`].
    pub async fn stream_addresses(
        &self,
        index: &BaseUrl,
        peer: libp2p_identity::PeerId,
        timeout: Duration,
        on_found: &(dyn Fn(libp2p_identity::PeerId, Vec<multiaddr::Multiaddr>) + Send + Sync),
    ) -> Result<(), GatewayError> {
        // The specification wants the peer ID as a CID with the codec `libp2p-key`.
        let hash = peer.as_ref().resize().expect("a CID has space for every peer ID");
        let path = format!("peers/{}", Cid::new_v1(0x72, hash));
        routing::stream_bitswap_peers(&self.client, index, &path, timeout, on_found).await
    }

    /// Sends an encoded query to a server for DNS over HTTPS, and returns its response. Cancel safe.
    ///
    /// # Errors
    /// The server does not answer, or its response is too long.
    pub async fn query_dns(
        &self,
        server: &BaseUrl,
        query: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, GatewayError> {
        self.client.query_dns(server.to_url(), query, timeout).await.map(Vec::from)
    }

    /// Publishes to an HTTP index which roots a node provides. Returns how long the index keeps them, if its response
    /// contains this.
    ///
    /// # Errors
    /// The index does not answer, or rejects an announcement.
    pub async fn publish(
        &self,
        index: &BaseUrl,
        announcements: &[SignedAnnouncement],
        timeout: Duration,
    ) -> Result<Option<Duration>, GatewayError> {
        routing::publish(&self.client, index, announcements, timeout).await
    }

    /// Returns the unverified IPNS record of `name` from an HTTP index, or `None` if it has none.
    ///
    /// # Errors
    /// The index does not answer, or its response is too long.
    pub async fn get_name(
        &self,
        index: &BaseUrl,
        name: &str,
        timeout: Duration,
    ) -> Result<Option<Vec<u8>>, GatewayError> {
        self.client.get_name(index.api_url(&format!("routing/v1/ipns/{name}"), &[]), timeout).await
    }

    /// Stores an IPNS record of `name` at an HTTP index.
    ///
    /// # Errors
    /// The index does not answer, or rejects the record.
    pub async fn put_name(
        &self,
        index: &BaseUrl,
        name: &str,
        record: Vec<u8>,
        timeout: Duration,
    ) -> Result<(), GatewayError> {
        self.client.put_name(index.api_url(&format!("routing/v1/ipns/{name}"), &[]), record, timeout).await
    }

    /// Waits until all threads have stopped using their stores. Must be called after all fetches have ended or been
    /// dropped.
    pub async fn close(&self) {
        self.threads.close();
        self.threads.wait().await;
    }
}

/// A fetch of a DAG from gateways that is running.
struct RunningFetch {
    upstreams: Upstreams,
    /// `None` while a thread uses it.
    traversal: Option<Traversal>,
    timeouts: RequestTimeouts,
}

impl fmt::Debug for RunningFetch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fetch").field("received", &self.received_size()).finish_non_exhaustive()
    }
}

impl RunningFetch {
    /// Returns the total size of the blocks that have been received.
    fn received_size(&self) -> ByteCount {
        self.traversal.as_ref().map_or(ByteCount::ZERO, Traversal::received)
    }

    /// Returns the result of the fetch. `gateway` is the one that has sent the last blocks.
    fn result(&self, gateway: Option<BaseUrl>) -> Result<FetchResult, UpstreamError> {
        let target = self.traversal.as_ref().and_then(Traversal::target);
        Ok(FetchResult { target, gateway, received: self.received_size() })
    }

    /// Runs `work` with the DAG traversal on a thread that may block.
    async fn run_blocking<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Traversal) -> T + Send + 'static,
    ) -> Result<T, UpstreamError> {
        let mut traversal = self.traversal.take().ok_or(UpstreamError::Stopped)?;
        let task = self.upstreams.threads.spawn_blocking(move || {
            let result = work(&mut traversal);
            (traversal, result)
        });
        let (traversal, result) = task.await.map_err(|_| UpstreamError::Stopped)?;
        self.traversal = Some(traversal);
        Ok(result)
    }

    /// Requests all missing blocks from one gateway: first as a CAR, then one by one.
    async fn fetch_from(&mut self, gateway: &BaseUrl) -> Result<(), ReceiveError> {
        if let Some((root, scope)) = self.run_blocking(Traversal::next_car_request).await?? {
            match self.request_car(gateway, root, &scope).await {
                Err(ReceiveError::Gateway(error)) if is_block_request_useful(&error, &scope) => {
                    tracing::debug!(%gateway, %error, "no complete CAR; requesting blocks");
                }
                received => received?,
            }
        }
        loop {
            let missing = self.run_blocking(|traversal| traversal.missing_blocks(BATCH)).await??;
            if missing.is_empty() {
                return Ok(());
            }
            self.request_blocks(gateway, missing).await?;
        }
    }

    /// Requests a CAR from a gateway and stores its blocks. The CAR may be incomplete.
    async fn request_car(&mut self, gateway: &BaseUrl, root: Cid, scope: &Scope) -> Result<(), ReceiveError> {
        let answer = self.upstreams.client.request_car(gateway, &root, scope, self.timeouts).await?;
        let (sender, reader) = body::channel();
        let encoding = answer.encoding();
        let receive = self.run_blocking(move |traversal| receive_car(decode(reader, encoding), traversal));
        let (sent, received) = tokio::join!(answer.forward_body(sender), receive);
        received??;
        Ok(sent?)
    }

    /// Requests single blocks from a gateway and stores them.
    async fn request_blocks(&mut self, gateway: &BaseUrl, missing: Vec<Cid>) -> Result<(), ReceiveError> {
        let (sender, receiver) = mpsc::channel(1);
        let send =
            send_blocks(self.upstreams.client.clone(), gateway.clone(), missing, self.timeouts, sender);
        let receive = self.run_blocking(move |traversal| receive_blocks(receiver, traversal));
        let (sent, received) = tokio::join!(send, receive);
        received??;
        Ok(sent?)
    }
}

/// Requests single blocks from a gateway and sends them to `blocks` as they arrive. Continues if the gateway lacks some
/// of them.
async fn send_blocks(
    client: HttpClient,
    gateway: BaseUrl,
    missing: Vec<Cid>,
    timeouts: RequestTimeouts,
    blocks: mpsc::Sender<GatewayBlock>,
) -> Result<(), GatewayError> {
    let requests = missing.into_iter().map(|cid| {
        let (client, gateway) = (client.clone(), gateway.clone());
        async move { (cid, client.request_block(&gateway, cid, timeouts).await) }
    });
    let mut responses = stream::iter(requests).buffer_unordered(MAX_BLOCK_REQUESTS);
    let mut result = Ok(());
    loop {
        let next = tokio::select! {
            biased;
            // The blocks cannot be stored, or one of them was wrong.
            () = blocks.closed() => return result,
            next = responses.next() => next,
        };
        match next {
            None => return result,
            Some((cid, Ok((data, encoding)))) => {
                // If this fails, `closed` ends the loop.
                let _ = blocks.send(GatewayBlock { cid, data, encoding }).await;
            }
            Some((_, Err(error))) if error.is_missing_block() => result = Err(error),
            Some((_, Err(error))) => return Err(error),
        }
    }
}

/// Returns whether single blocks should be requested from a gateway that did not send a CAR. If the path does not exist,
/// they prove it.
fn is_block_request_useful(error: &GatewayError, scope: &Scope) -> bool {
    error.may_have_blocks() || (error.is_missing_block() && !scope.path.is_empty())
}

#[cfg(test)]
mod tests;
