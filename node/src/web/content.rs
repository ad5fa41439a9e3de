//! The node's implementation of the gateway's [`Content`] trait.

use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use pop_config::{Config, Network};
use pop_content::retrieval::shared::RetrievalManager;
use pop_dag::{Audience, Cid};
use pop_gateway::{
    Content, ContentOffer, HostError, PriceUnknown, RepeatPolicy, Retrieval, RetrievalError,
    RetrievalRequest, SharedBlocks, Upload, UploadError, UploadOptions,
};
use pop_server::hosts::{HostNames, PurgeScope};
use pop_server::{ContentGuard, UpgradedStream};
use pop_task::unix_seconds;
use pop_trade::daily_usage::DailyUsage;
use pop_units::{ByteCount, PricePerByte};
use tokio_util::compat::TokioAsyncReadCompatExt;

use super::response_guards::ResponseGuards;
use super::sites;
use super::uploads::UploadService;
use super::usage::UsageCounter;
use crate::node::NodeState;

/// The content that the node serves through its gateway: stored blocks, retrievals, prices and uploads.
#[derive(Clone)]
pub(super) struct NodeContent {
    node: NodeState,
    /// The setting of one generation, so that a request takes no lock for it.
    trusted: Vec<Network>,
    /// The multiaddrs of this node, which offers list as provider addresses.
    addresses: Vec<String>,
    guards: ResponseGuards,
    pub(super) usage: Arc<UsageCounter>,
    pub(super) uploads: UploadService,
    pub(super) retrievals: Arc<RetrievalManager>,
    /// The retrievals from the stores of members. Any client can start them, so they have permits of their own.
    pub(super) from_members: Arc<RetrievalManager>,
}

impl NodeContent {
    pub(super) fn new(node: NodeState, addresses: Vec<String>) -> Self {
        let guards = ResponseGuards::new(node.store.clone());
        let for_zones = guards.clone();
        node.zones.set_eviction_guards(move |root: &Cid| for_zones.acquire(root));
        let retrievals = RetrievalManager::new(node.retriever.clone(), node.settings.subscribe());
        let from_members = RetrievalManager::new(node.roster.member_retriever(), node.settings.subscribe());
        let uploads = UploadService::new(&node);
        Self {
            trusted: node.config.gateway_fetch_for.clone(),
            node,
            addresses,
            guards,
            usage: Arc::default(),
            uploads,
            retrievals: Arc::new(retrievals),
            from_members: Arc::new(from_members),
        }
    }

    /// Returns the content for a generation with these settings. It shares everything else.
    pub(super) fn with_settings(&self, config: &Config) -> Self {
        Self { trusted: config.gateway_fetch_for.clone(), ..self.clone() }
    }

    /// Returns the node whose content the gateway serves.
    pub(super) fn node(&self) -> &NodeState {
        &self.node
    }

    /// Returns the size for which a client of the gateway would pay to get `root`: that of the whole DAG, or that of
    /// the root block if the DAG is incomplete. Blocks the thread.
    fn deal_size(&self, root: &Cid) -> Option<ByteCount> {
        let view = self.node.store.view(Audience::NamedNodes, *root);
        self.node.trade.size_if_complete(root).or_else(|| view.size(root))
    }
}

/// Returns the audience of a client by this node's own settings.
const fn own_audience(may_fetch: bool) -> Audience {
    if may_fetch { Audience::GatewayClients } else { Audience::Everyone }
}

#[async_trait]
impl RepeatPolicy for NodeContent {
    async fn window_size(&self, root: Cid) -> Option<ByteCount> {
        self.retrievals.window_size(root).await
    }

    fn revocable_guard(&self, root: Cid, guard: ContentGuard) -> ContentGuard {
        self.retrievals.revocable_guard(root, guard)
    }
}

#[async_trait]
impl Content for NodeContent {
    /// Returns the stored blocks.
    fn blocks(&self) -> SharedBlocks {
        Arc::new(self.node.store.clone())
    }

    /// Returns the place of a block in the store's files.
    fn lend(&self, block: &Cid) -> Option<(Arc<std::fs::File>, Range<u64>)> {
        self.node.store.lend(block, std::time::SystemTime::now())
    }

    /// Returns the number of blocks that have been removed from the store.
    fn removal_count(&self) -> u64 {
        self.node.store.removals()
    }

    /// Returns whether a block may have been removed from the store.
    fn is_removed_since(&self, block: &Cid, count: u64) -> bool {
        self.node.store.is_removed_since(block, count)
    }

    /// Protects a root from eviction while its content is being sent.
    fn protect(&self, root: &Cid) -> Option<ContentGuard> {
        self.guards.acquire(root)
    }

    /// What another member or the backing store has published arrives here as a copy for named nodes. No answer of theirs opens
    /// the bytes that this node has for a site or zone.
    async fn audience(&self, root: &Cid, may_fetch: bool) -> Option<Audience> {
        let root = *root;
        // First, because a restore publishes a root in the store before it stops waiting for it.
        if let Some(backed) = &self.node.backed
            && backed.is_published(root).await
        {
            return Some(Audience::NamedNodes);
        }
        let own = own_audience(may_fetch);
        let store = self.node.store.clone();
        let look_up = move || {
            let view = store.view(own, root);
            if view.is_whole() {
                return Some(Audience::Members);
            }
            let is_missing = || !store.has(&root).unwrap_or(true);
            (view.allows(&root) || (may_fetch && is_missing())).then_some(own)
        };
        let found = self.node.pool.run(look_up).await.ok()?;
        if found.is_none()
            && let Some(cluster) = self.node.trade.cluster()
            && cluster.is_published_by_member(root).await
        {
            return Some(Audience::NamedNodes);
        }
        // The gateway fetches what is closed here like what is missing.
        found.or(may_fetch.then_some(own))
    }

    fn known_audience(&self, root: &Cid, may_fetch: bool) -> Option<Audience> {
        let own = own_audience(may_fetch);
        let view = self.node.store.view(own, *root);
        if view.is_known_whole() {
            Some(Audience::Members)
        } else if self.node.store.is_cache_shared()
            || self.node.backed.as_ref().is_some_and(|backed| backed.is_known_published(root))
            || self.node.trade.cluster().is_some_and(|cluster| cluster.is_known_published(root))
        {
            Some(Audience::NamedNodes)
        } else {
            view.is_known_to_allow(root).then_some(own)
        }
    }

    fn blocks_for(&self, audience: Audience, root: &Cid) -> SharedBlocks {
        Arc::new(self.node.store.view(audience, *root))
    }

    fn is_known_open(&self, audience: Audience, root: &Cid, block: &Cid) -> bool {
        self.node.store.view(audience, *root).is_known_to_allow(block)
    }

    /// Returns whether the backing store had a root when it was last listed.
    fn is_in_backing_store(&self, root: &Cid) -> bool {
        self.node.backed.as_ref().is_some_and(|backed| backed.has(root))
    }

    /// Returns whether the node belongs to a cluster. A gateway that sells cannot name the price of content that it lacks.
    fn serves_from_members(&self) -> bool {
        self.node.trade.cluster().is_some() && self.node.price.is_free()
    }

    /// Starts a retrieval of missing content, or joins a running one, unless the content is private or was removed.
    async fn retrieve(&self, wanted: RetrievalRequest) -> Result<Retrieval, RetrievalError> {
        if self.node.upstream.is_loop(&wanted.cdn_loop) {
            return Err(RetrievalError::Loop);
        }
        let (store, private, root) = (self.node.store.clone(), self.node.private.clone(), wanted.root);
        let is_withheld = self.node.pool.run(move || private.is_withheld(&root, &store)).await;
        if is_withheld.map_err(|_| RetrievalError::Stopped)? {
            return Err(RetrievalError::NotAllowed);
        }
        if self.node.trade.cluster().is_some()
            && wanted.only_backing_store
            && !self.is_in_backing_store(&root)
        {
            return sites::retrieve_for_free(&self.from_members, wanted, Audience::NamedNodes);
        }
        self.retrievals.start_or_join(wanted)
    }

    /// Returns whether HTTP clients may have to pay for content.
    fn may_require_payment(&self) -> bool {
        !self.node.price.is_free() || self.has_root_prices()
    }

    fn has_denials(&self) -> bool {
        self.node.store.has_denials()
    }

    fn is_denied(&self, block: &Cid) -> bool {
        self.node.store.check_not_denied(block).is_err()
    }

    fn has_root_prices(&self) -> bool {
        self.node.store.has_root_prices()
    }

    /// The node's price does not count, because it would apply to the retrieved blocks themselves.
    fn is_block_for_sale(&self, block: &Cid) -> bool {
        !self.node.store.price_of_block(block, PricePerByte::FREE).is_ok_and(PricePerByte::is_free)
    }

    /// Returns the price and the payment address for a root, or `None` if it is not stored or the path is free.
    fn price_offer(&self, root: &Cid, path: &[String]) -> Result<Option<ContentOffer>, PriceUnknown> {
        let prices = self.node.trade.prices();
        if !self.may_require_payment() || prices.is_free_at(root, path) {
            return Ok(None);
        }
        let price = prices.price_of(root).ok_or(PriceUnknown)?;
        let Some(size) = self.deal_size(root) else {
            // A root with a price must not be fetched for free, for example from the backing store before it is restored.
            return if self.node.store.root_price(root).is_for_sale() { Err(PriceUnknown) } else { Ok(None) };
        };
        let wallet = &self.node.money.wallet;
        let payee = wallet.default_address().ok();
        if payee.is_some_and(|payee| wallet.collection_obstacle(&payee, pop_task::unix_seconds()).is_some()) {
            return Err(PriceUnknown);
        }
        Ok(Some(ContentOffer {
            root: *root,
            size,
            price,
            cost: price.cost_of(size).map_err(|_| PriceUnknown)?,
            providers: self.addresses.clone(),
            payee: payee.map(|payee| payee.to_string()),
            chain: Some(self.node.money.chain.id().to_string()),
            expires: None,
        }))
    }

    /// Adds sent bytes to the usage statistics.
    fn record_sent(&self, root: &Cid, size: ByteCount, to: IpAddr) {
        self.usage.record(root, size, to);
    }

    /// Refuses an upload that is larger than the whole store. A smaller one may consist of blocks that are stored already.
    fn check_upload_size(&self, size: ByteCount) -> Result<(), UploadError> {
        let capacity = self.node.store.capacity();
        if size <= capacity {
            return Ok(());
        }
        Err(UploadError::StoreFull { why: format!("the upload has {size}, and the capacity is {capacity}") })
    }

    /// Records an upload for the quota of an uploader.
    async fn record_upload(&self, uploader: [u8; 32], size: ByteCount) {
        let state = self.node.store.state();
        // Fails only if the node is stopping.
        let _ = self
            .node
            .pool
            .run(move || DailyUsage::UPLOADS.record(&state, &uploader, size, unix_seconds()))
            .await;
    }

    /// Returns the recorded uploads of an uploader.
    async fn recorded_uploads(&self, uploader: [u8; 32]) -> Vec<(Duration, ByteCount)> {
        let state = self.node.store.state();
        self.node
            .pool
            .run(move || DailyUsage::UPLOADS.load(&state, &uploader, unix_seconds()))
            .await
            .unwrap_or_default()
    }

    /// Starts an upload.
    async fn start_upload(&self, order: UploadOptions) -> Result<Box<dyn Upload>, UploadError> {
        self.uploads.start_upload(order).await
    }

    /// Handles a WebSocket as a connection from another node.
    fn accept_web_socket(&self, socket: UpgradedStream, client: SocketAddr) {
        self.node.net.accept_web_socket(socket.compat(), client);
    }

    /// Returns the services for sites and signed URLs.
    fn hosts(&self) -> Option<&dyn pop_gateway::HostService> {
        Some(&self.node)
    }

    /// Returns whether a client is in `gateway_fetch_for`. Zones always fetch, so `gateway_fetch` does not count.
    fn is_trusted_by_zones(&self, client: IpAddr) -> bool {
        self.trusted.iter().any(|network| network.0.contains(&client))
    }

    /// Returns the resolver of IPNS names.
    fn names(&self) -> Option<&dyn pop_gateway::names::NameService> {
        Some(&self.node)
    }

    /// Returns the names of the sites and zones.
    fn host_names(&self) -> Option<HostNames> {
        Some(self.node.host_names.subscribe())
    }

    /// Removes responses of a zone.
    async fn purge(&self, zone: &str, scopes: &[PurgeScope]) -> Result<serde_json::Value, HostError> {
        crate::zones::purge_for_client(&self.node, zone, scopes).await
    }

    /// Retrieves missing blocks of a site.
    async fn retrieve_site(&self, wanted: RetrievalRequest) -> Result<Retrieval, RetrievalError> {
        sites::retrieve(&self.node, &self.retrievals, wanted)
    }
}
