//! Retrieval of content from trustless HTTP gateways. It costs nothing, and the content is kept like any other.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use pop_api_error::ApiError;
use pop_backing_store::FetchError as BackingStoreError;
use pop_config::Config;
use pop_dag::Cid;
use pop_limiter::Shaper;
use pop_net::PeerId;
use pop_rpc::{ErrorCode, Reporter};
use pop_store::Store;
use pop_task::{Pool, PoolClosed, error_chain};
use pop_units::ByteCount;
use pop_upstream::{
    BaseUrl, DagRequest, GatewayError, Providers, SignedAnnouncement, UpstreamError, Upstreams,
};
use pop_wire::limit;
use tokio::sync::OnceCell;

use crate::staged_fetch::{StagedFetcher, Watchers};
use crate::{FetchObserver, FetchRequest};

/// How long a gateway may take to begin its answer if other nodes can be asked instead. Gateways search for unknown
/// content for minutes.
const MAX_ANSWER_TIME: Duration = Duration::from_secs(10);
/// The end of the names of staging areas for content from gateways. Retrievals from peers use the same names without it.
const SUFFIX: &str = "@http";
/// The same for requests of other nodes, which must not wait for those of end users.
const FORWARDED_SUFFIX: &str = "@http@forwarded";

/// A client that retrieves content from HTTP gateways and queries HTTP indexes. Clones share its connections.
#[derive(Clone)]
pub struct UpstreamRetriever(Arc<Retriever>);

/// The state of an [`UpstreamRetriever`].
struct Retriever {
    /// The name of this node in the header `CDN-Loop`.
    name: String,
    pool: Pool,
    staged: StagedFetcher,
    /// The shaper that limits downloads.
    shaper: Shaper,
    /// The gateways from the configuration.
    configured: Vec<BaseUrl>,
    /// The indexes from the configuration.
    indexes: Vec<BaseUrl>,
    max_size: ByteCount,
    /// Created for the first retrieval, because it reads the certificates of the system.
    client: OnceCell<Upstreams>,
}

/// The result of a retrieval from HTTP gateways.
#[derive(Clone, Debug)]
pub struct FetchedFromGateway {
    /// The gateway that sent the last blocks, or `None` if all blocks were already stored.
    pub gateway: Option<BaseUrl>,
    /// The total size of the blocks in scope.
    pub size: ByteCount,
    /// The time of the transfer.
    pub duration: Duration,
}

/// The reason why a retrieval from gateways or from the backing store failed.
#[derive(Debug, thiserror::Error)]
pub enum UpstreamFetchError {
    /// The gateways did not provide the content, or it cannot be used.
    #[error(transparent)]
    Upstream(#[from] UpstreamError),
    /// The backing store did not deliver the content.
    #[error(transparent)]
    BackingStore(BackingStoreError),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] pop_store::Error),
}

impl UpstreamRetriever {
    /// Creates a client for the configured gateways and indexes.
    pub fn new(config: &Config, name: PeerId, store: &Store, pool: &Pool, shaper: &Shaper) -> Self {
        Self(Arc::new(Retriever {
            name: name.to_string(),
            pool: pool.clone(),
            staged: StagedFetcher::new(store, pool),
            shaper: shaper.clone(),
            configured: config.upstream.clone(),
            indexes: config.index.clone(),
            max_size: config.capacity,
            client: OnceCell::new(),
        }))
    }

    /// Returns whether this node has already forwarded an HTTP request, or whether too many other servers have.
    /// `cdn_loop` is the value of its `CDN-Loop` header (RFC 8586).
    pub fn is_loop(&self, cdn_loop: &str) -> bool {
        cdn_loop.len() > limit::CDN_LOOP || servers(cdn_loop).any(|name| name == self.0.name)
    }

    /// Returns whether any gateways are configured.
    pub fn is_configured(&self) -> bool {
        !self.0.configured.is_empty()
    }

    /// Retrieves content from the configured gateways and commits it. If `has_peers` is true, gateways that do not
    /// answer soon are skipped, because the caller can ask other nodes.
    ///
    /// # Errors
    /// See [`Self::fetch_from`].
    pub async fn fetch(
        &self,
        request: &FetchRequest,
        has_peers: bool,
        progress: &Reporter,
        observer: Option<Arc<dyn FetchObserver>>,
    ) -> Result<FetchedFromGateway, UpstreamFetchError> {
        let answer_timeout = if has_peers { request.timeout.min(MAX_ANSWER_TIME) } else { request.timeout };
        let dag = self.build_dag_request(request, &self.0.configured, answer_timeout);
        self.fetch_and_commit(request, dag, progress, observer).await
    }

    /// Retrieves content from these gateways and commits it. If the future is dropped, verified blocks stay staged, and
    /// later retrievals use them.
    ///
    /// # Errors
    /// The gateways do not provide the content, the path does not exist, or the store fails.
    pub async fn fetch_from(
        &self,
        gateways: &[BaseUrl],
        request: &FetchRequest,
        progress: &Reporter,
        observer: Option<Arc<dyn FetchObserver>>,
    ) -> Result<FetchedFromGateway, UpstreamFetchError> {
        let dag = self.build_dag_request(request, gateways, request.timeout);
        self.fetch_and_commit(request, dag, progress, observer).await
    }

    /// Returns whether any HTTP indexes of providers are configured.
    pub fn has_indexes(&self) -> bool {
        !self.0.indexes.is_empty()
    }

    /// Queries all configured HTTP indexes for the providers of a root. Errors of single indexes are reported as notes.
    pub async fn find_providers(&self, root: &Cid, timeout: Duration, progress: &Reporter) -> Providers {
        let Ok(client) = self.get_or_create_client().await else { return Providers::default() };
        let queries = self.0.indexes.iter().map(|index| client.find_providers(index, root, timeout));
        let mut all = Providers::default();
        for (index, found) in self.0.indexes.iter().zip(futures::future::join_all(queries).await) {
            match found {
                Ok(found) => {
                    all.gateways.extend(found.gateways);
                    all.peers.extend(found.peers);
                }
                Err(error) => progress.note("route", format!("{index} {}", error_chain(&error))),
            }
        }
        all
    }

    /// Publishes to an HTTP index which roots this node provides. Returns how long the index keeps them, if the index
    /// states it.
    ///
    /// # Errors
    /// The index does not accept the records.
    pub async fn publish(
        &self,
        index: &BaseUrl,
        records: &[SignedAnnouncement],
        timeout: Duration,
    ) -> Result<Option<Duration>, UpstreamFetchError> {
        let published = self.get_or_create_client().await?.publish(index, records, timeout).await;
        published.map_err(|error| {
            let errors = vec![(index.clone(), error)];
            UpstreamError::Gateways { errors, received: ByteCount::ZERO }.into()
        })
    }

    /// Returns the HTTP client, and creates it for the first call.
    async fn get_or_create_client(&self) -> Result<&Upstreams, UpstreamFetchError> {
        let create = || async {
            let shaper = self.0.shaper.clone();
            Ok::<_, UpstreamFetchError>(self.0.pool.run(move || Upstreams::new(shaper)).await??)
        };
        self.0.client.get_or_try_init(create).await
    }

    /// Waits until no retrieval from gateways uses the store any more.
    pub async fn close(&self) {
        if let Some(client) = self.0.client.get() {
            client.close().await;
        }
    }

    /// Returns the request to the gateways, with the limits of this node.
    fn build_dag_request(
        &self,
        request: &FetchRequest,
        gateways: &[BaseUrl],
        answer_timeout: Duration,
    ) -> DagRequest {
        DagRequest {
            root: request.root,
            scope: request.scope(),
            gateways: gateways.to_vec(),
            answer_timeout,
            stall_timeout: request.timeout,
            max_size: self.0.max_size,
            cdn_loop: match request.cdn_loop.as_str() {
                "" => self.0.name.clone(),
                earlier => format!("{earlier}, {}", self.0.name),
            },
        }
    }

    /// Retrieves content from gateways as `dag` describes, and commits it.
    async fn fetch_and_commit(
        &self,
        request: &FetchRequest,
        dag: DagRequest,
        progress: &Reporter,
        observer: Option<Arc<dyn FetchObserver>>,
    ) -> Result<FetchedFromGateway, UpstreamFetchError> {
        let begun = Instant::now();
        let client = self.get_or_create_client().await?;
        let suffix = if is_from_node(&request.cdn_loop) { FORWARDED_SUFFIX } else { SUFFIX };
        let fetch = |blocks, on_received| {
            async move {
                let fetched = client.fetch(dag, blocks, on_received).await?;
                Ok((fetched.target, fetched.gateway))
            }
            .boxed()
        };
        let watchers = Watchers { progress, observer };
        let (size, gateway) = self.0.staged.run(request, suffix, watchers, fetch).await?;
        Ok(FetchedFromGateway { gateway, size, duration: begun.elapsed() })
    }
}

impl UpstreamFetchError {
    /// Returns whether other nodes could provide the content.
    pub const fn may_peers_help(&self) -> bool {
        matches!(
            self,
            Self::BackingStore(_) | Self::Upstream(UpstreamError::Gateways { .. } | UpstreamError::Client(_))
        )
    }
}

impl From<BackingStoreError> for UpstreamFetchError {
    fn from(error: BackingStoreError) -> Self {
        match error {
            BackingStoreError::Traversal(error) => Self::Upstream(error),
            error => Self::BackingStore(error),
        }
    }
}

impl From<PoolClosed> for UpstreamFetchError {
    fn from(_: PoolClosed) -> Self {
        Self::Upstream(UpstreamError::Stopped)
    }
}

impl From<UpstreamFetchError> for ApiError {
    fn from(error: UpstreamFetchError) -> Self {
        match error {
            UpstreamFetchError::Store(error) => error.into(),
            UpstreamFetchError::BackingStore(error @ BackingStoreError::NotFound(_)) => {
                Self::of(ErrorCode::NotFound, &error)
            }
            UpstreamFetchError::BackingStore(error) => Self::of(ErrorCode::TimedOut, &error)
                .with_hint("received blocks are kept; check the backing store with `pop doctor`"),
            UpstreamFetchError::Upstream(UpstreamError::Gateways { errors, received }) => {
                gateways_error(errors, received)
            }
            UpstreamFetchError::Upstream(UpstreamError::Walk(error)) => (*error).into(),
            UpstreamFetchError::Upstream(UpstreamError::Read(error)) => error.into(),
            UpstreamFetchError::Upstream(UpstreamError::Write(error)) => error.into(),
            UpstreamFetchError::Upstream(error @ UpstreamError::TooLarge { .. }) => {
                Self::of(ErrorCode::Storage, &error).with_hint("raise --capacity, or fetch only a part of it")
            }
            UpstreamFetchError::Upstream(error @ UpstreamError::Unverifiable(_)) => {
                Self::of(ErrorCode::BadInput, &error)
            }
            UpstreamFetchError::Upstream(error @ UpstreamError::Stopped) => {
                Self::of(ErrorCode::Interrupted, &error)
            }
            UpstreamFetchError::Upstream(error) => Self::of(ErrorCode::Internal, &error),
        }
    }
}

/// Returns whether another node has forwarded an HTTP request. `cdn_loop` is the value of its `CDN-Loop` header.
pub fn is_from_node(cdn_loop: &str) -> bool {
    servers(cdn_loop).any(|name| name.parse::<PeerId>().is_ok())
}

/// Returns the names in a header `CDN-Loop`, without their parameters.
fn servers(cdn_loop: &str) -> impl Iterator<Item = &str> {
    cdn_loop.split(',').map(|server| server.split(';').next().unwrap_or_default().trim())
}

/// Converts the errors of all gateways. One that may be temporary determines the code. `received` is the size of the blocks
/// that arrived before.
fn gateways_error(errors: Vec<(BaseUrl, GatewayError)>, received: ByteCount) -> ApiError {
    use GatewayError as E;
    let is_incomplete = received > ByteCount::ZERO;
    let is_any = |is: &dyn Fn(&E) -> bool| errors.iter().any(|(_, error)| is(error));
    let is_temporary = is_any(&|error| match error {
        E::Busy { .. } | E::Status { .. } | E::Interrupted(_) | E::Stalled(_) | E::NotFoundInTime { .. } => {
            true
        }
        // It may have stopped during the transfer.
        E::Unreachable(_) => is_incomplete,
        _ => false,
    });
    let is_missing = !is_any(&|error| !matches!(error, E::NotFound { .. } | E::Unreachable(_)));
    let (code, hint) = match (is_temporary, is_missing) {
        (true, _) => {
            (ErrorCode::TimedOut, "received blocks are kept; run the same command again to continue")
        }
        (false, true) if is_incomplete => {
            (ErrorCode::NotFound, "received blocks are kept; try another gateway with --provider")
        }
        (false, true) => {
            (ErrorCode::NotFound, "check the CID and the URL, or try another gateway with --provider")
        }
        (false, false) => {
            (ErrorCode::BadInput, "only verified blocks are kept; try another gateway with --provider")
        }
    };
    ApiError::of(code, &UpstreamError::Gateways { errors, received }).with_hint(hint)
}
