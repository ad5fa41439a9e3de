//! The state shared by all requests.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use pop_server::dictionary::Differences;
use pop_server::{
    DenialScreen, FilterState, GatewayMetrics, OpenConnections, Route, SendBudget, SharedLimit,
    SigningKeySource,
};
use pop_web_rules::ContentLists;

use crate::admission::UploadLimiter;
use crate::content::Content;
use crate::content::cache::ContentCache;
use crate::content::read_pool::ReadPool;
use crate::content::site_cache::SiteCache;
use crate::content::traversal::TraversalLimits;
use crate::content::zone_offers::ZoneOffers;
use crate::prepared::PreparedResponses;
use crate::router::Router;
use crate::settings::GatewaySettings;

/// The settings, metrics, caches and limits that all requests to the gateway share.
// Each request changes the count of its `Arc`, so the fields get other cache lines.
#[repr(align(64))]
pub(crate) struct GatewayState {
    pub(crate) settings: GatewaySettings,
    pub(crate) content: Arc<dyn Content>,
    pub(crate) router: Arc<dyn Router>,
    /// The route of the requests for which the router has none.
    pub(crate) own_route: Arc<Route>,
    pub(crate) filters: FilterState,
    /// The threads that read blocks.
    pub(crate) read_pool: ReadPool,
    /// Limits on archives and directory listings.
    pub(crate) traversals: TraversalLimits,
    /// Limits and permissions for uploads; `None` if uploads are disabled.
    pub(crate) uploads: Option<Arc<UploadLimiter>>,
    /// The connections that can give way at these limits; empty until a server accepts them.
    pub(crate) connections: OnceLock<OpenConnections>,
    /// The deny list and the allow list.
    pub(crate) lists: ContentLists,
    /// Keeps files that the store refuses out of responses while they are retrieved.
    pub(crate) screen: DenialScreen,
    /// Caches for blocks, paths, file nodes and media types.
    pub(crate) cache: ContentCache,
    pub(crate) sites: SiteCache,
    /// `None` if returning visitors get whole files.
    pub(crate) differences: Option<Arc<Differences>>,
    pub(crate) zone_offers: ZoneOffers,
    pub(crate) prepared: PreparedResponses,
    pub(crate) metrics: GatewayMetrics,
    /// The memory limit for data that is waiting to be sent.
    pub(crate) budget: SendBudget,
}

impl GatewayState {
    /// Returns a gateway without sites and zones.
    #[cfg(test)]
    pub(crate) fn new(settings: GatewaySettings, content: Arc<dyn Content>) -> Self {
        Self::with_router(settings, content, Arc::new(crate::router::NoHosts))
    }

    pub(crate) fn with_router(
        settings: GatewaySettings,
        content: Arc<dyn Content>,
        router: Arc<dyn Router>,
    ) -> Self {
        let node = Arc::clone(&content);
        let signing_keys = SigningKeySource::new(move || node.hosts()?.signing_key_file());
        let access = router.access_sources();
        let list = Arc::clone(&content);
        Self {
            read_pool: ReadPool::start(),
            traversals: TraversalLimits::new(),
            uploads: settings.uploads.as_ref().map(|uploads| Arc::new(UploadLimiter::new(uploads))),
            lists: ContentLists::new(settings.lists.deny.clone(), settings.lists.allow.clone()),
            screen: DenialScreen::new(move |block| list.is_denied(block)),
            cache: ContentCache::new(),
            sites: SiteCache::new(),
            differences: router.differences(),
            zone_offers: ZoneOffers::new(),
            prepared: PreparedResponses::new(),
            budget: SendBudget::new(settings.limits.send_memory),
            router,
            own_route: Arc::new(Route::to_gateway()),
            filters: FilterState::new(signing_keys, access),
            connections: OnceLock::new(),
            metrics: GatewayMetrics::new(),
            settings,
            content,
        }
    }

    /// Closes the connections that make the least progress at a limit until `has_room` returns true, as far as they must give
    /// way to `client`. Cancel safe.
    pub(crate) async fn make_room(&self, limit: SharedLimit, client: IpAddr, has_room: impl FnMut() -> bool) {
        if let Some(connections) = self.connections.get() {
            connections.make_room(limit, client, true, &self.metrics, has_room).await;
        }
    }

    /// Returns a number that changes whenever cached content may have become invalid, because blocks were removed or a
    /// list changed.
    pub(crate) fn cache_version(&self) -> u64 {
        self.content.removal_count().wrapping_add(self.lists.version())
    }
}
