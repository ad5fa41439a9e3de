//! Adapters between the released interface in [`crate::hosts`] and routes. The node does not use them.
//!
//! A program with a [`Content`] of its own gets its routes from [`ContentRouter`]. A program that asks `pop-zones` for a
//! [`ZoneHandler`] gets a route behind [`to_zone_handler`].

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures::future::BoxFuture;
use http::request::Parts;
use http::{HeaderMap, Method, Request, Response, header};
use pop_dag::Cid;
use pop_units::ByteCount;

use crate::cache_status::own_cache_status;
use crate::content::Content;
use crate::counters::{CacheResult, HostCounters};
use crate::extensions::{ClientConnection, UpgradeOffer, WebSocketRequest};
use crate::filters::{FilterSettings, FilterState};
use crate::hosts::service::{SiteTerms, served_site};
use crate::hosts::{
    Hosted, ReusableEntry, ReusableResponse, StoredFileError, StoredFiles, StoredRange, ZoneContext,
    ZoneHandler,
};
use crate::request::host::RequestHost;
use crate::request::visitor::Visitor;
use crate::route::handler::{FileSource, HandlerContext, HitBody, HostHandler, OfferedEntry, ReuseOffer};
use crate::route::{Route, Router, Target};
use crate::server::{GatewayServer, ServeError};
use crate::settings::{AcmeOptions, GatewaySettings};

type ReadBody = BoxFuture<'static, Result<Body, StoredFileError>>;

/// The routes that follow from [`Content::hosted`].
struct ContentRouter(Arc<dyn Content>);

/// A value of a released trait in the role of the internal one, or the reverse.
struct Adapter<T: ?Sized>(Arc<T>);

/// A route to a handler as a [`ZoneHandler`].
struct RouteAsZone {
    /// The route without its check of signatures, which is left to the gateway because only that has the keys.
    route: Route,
    handler: Arc<dyn HostHandler>,
    needs_signature: bool,
}

/// An extension of a request for a [`ZoneHandler`]: the gateway counts the response.
#[derive(Clone, Copy)]
struct CountedByServer;

impl GatewayServer {
    /// Binds the configured addresses and opens the access log.
    ///
    /// # Errors
    /// An address cannot be bound, or a file specified in the settings cannot be opened or is invalid.
    pub async fn bind(settings: GatewaySettings, content: Arc<dyn Content>) -> Result<Self, ServeError> {
        Self::bind_with_acme(settings, &AcmeOptions::default(), content).await
    }

    /// Binds the addresses like [`Self::bind`], with further settings for automatic certificates.
    ///
    /// # Errors
    /// See [`Self::bind`].
    pub async fn bind_with_acme(
        settings: GatewaySettings,
        acme: &AcmeOptions,
        content: Arc<dyn Content>,
    ) -> Result<Self, ServeError> {
        let router = Arc::new(ContentRouter(Arc::clone(&content)));
        crate::server::bind(settings, acme, content, router)
    }
}

#[cfg(test)]
impl crate::state::GatewayState {
    /// Returns a gateway whose routes follow from its content.
    pub(crate) fn new(settings: GatewaySettings, content: Arc<dyn Content>) -> Self {
        let router = Arc::new(ContentRouter(Arc::clone(&content)));
        Self::with_router(settings, content, router)
    }
}

/// Returns a handler with its filters and counters as a [`ZoneHandler`].
pub fn to_zone_handler(
    handler: Arc<dyn HostHandler>,
    settings: FilterSettings,
    counters: Option<Arc<HostCounters>>,
) -> Arc<dyn ZoneHandler> {
    let needs_signature = settings.needs_signature;
    let settings = FilterSettings { needs_signature: false, ..settings };
    let route = Route::to_handler(Arc::clone(&handler), settings, counters);
    Arc::new(RouteAsZone { route, handler, needs_signature })
}

impl Router for ContentRouter {
    fn route(&self, host: &str, path: &str) -> Option<Arc<Route>> {
        let route = match self.0.hosted(host, path)? {
            Hosted::Site(version) => {
                // The version and its terms must come from the same moment.
                let site = self.0.hosts().and_then(|hosts| hosts.site(host));
                Route::to_site(site.unwrap_or_else(|| served_site(version, SiteTerms::default())))
            }
            Hosted::Zone(zone) => {
                let settings =
                    FilterSettings { needs_signature: zone.needs_signature(), ..FilterSettings::default() };
                let counters = zone.counters().and_then(|counters| counters.downcast().ok());
                // Each request gets a new adapter, and prepared responses belong to the zone behind it.
                let target_address = Arc::as_ptr(&zone).addr();
                let target = Target::Handler(Arc::new(Adapter(zone)));
                Route { target_address, ..Route::new(target, settings, counters) }
            }
        };
        Some(Arc::new(route))
    }
}

impl HostHandler for Adapter<dyn ZoneHandler> {
    fn respond(
        self: Arc<Self>,
        mut request: Request<Body>,
        HandlerContext { visitor, files }: HandlerContext,
    ) -> BoxFuture<'static, Response<Body>> {
        let context = ZoneContext {
            host: visitor.host_name().to_owned(),
            port: visitor.port(),
            is_https: visitor.is_https(),
            client: visitor.client,
            is_trusted: visitor.is_trusted,
            is_from_proxy: visitor.is_from_proxy,
            files: Arc::new(Adapter(files)),
        };
        request.extensions_mut().insert(CountedByServer);
        Box::pin(async move {
            let mut response = Arc::clone(&self.0).respond(request, context).await;
            if let Some(ReusableResponse { root, size, entry }) = response.extensions_mut().remove() {
                let offer = ReuseOffer { root, size, body: entry.body(), entry: Arc::new(Adapter(entry)) };
                response.extensions_mut().insert(offer);
            }
            let result = response.extensions().get().copied().unwrap_or_else(|| result_in_header(&response));
            response.extensions_mut().insert(result);
            response
        })
    }

    fn forwards_web_sockets(&self) -> bool {
        self.0.forwards_web_sockets()
    }
}

impl ZoneHandler for RouteAsZone {
    fn respond(
        self: Arc<Self>,
        request: Request<Body>,
        context: ZoneContext,
    ) -> BoxFuture<'static, Response<Body>> {
        let host = RequestHost { is_https: context.is_https, name: context.host, port: context.port };
        let mut visitor = Visitor::direct(Ok(host), context.client);
        visitor.is_trusted = context.is_trusted;
        visitor.is_from_proxy = context.is_from_proxy;
        let context = HandlerContext { visitor, files: Arc::new(Adapter(context.files)) };
        Box::pin(async move {
            let (mut head, body) = request.into_parts();
            let is_counted = head.extensions.get::<CountedByServer>().is_some();
            let method = head.method.clone();
            let uri = head.uri.clone();
            let verdict =
                self.route.filters.on_request(&FilterState::default(), &context.visitor, &mut head).await;
            let mut response = match verdict {
                Ok(()) => {
                    let hit = if http_body::Body::is_end_stream(&body) {
                        self.hit(&head, &context).await
                    } else {
                        None
                    };
                    match hit {
                        Some(hit) => hit,
                        None => {
                            Arc::clone(&self.handler).respond(Request::from_parts(head, body), context).await
                        }
                    }
                }
                Err(error) => self.route.refusal(error, &context.visitor, &head),
            };
            self.route.filters.on_response(&mut response);
            // The gateway would send it again without the checks that have run here.
            response.extensions_mut().remove::<ReuseOffer>();
            // Another server than the gateway does not report what it has sent.
            let counters = self.route.counters.as_ref().or_else(|| response.extensions().get());
            if let Some(counters) = counters.filter(|_| !is_counted) {
                count(counters, &method, uri.path(), &response);
            }
            response
        })
    }

    fn forwards_web_sockets(&self) -> bool {
        self.handler.forwards_web_sockets()
    }

    fn needs_signature(&self) -> bool {
        self.needs_signature
    }

    fn counters(&self) -> Option<Arc<dyn Any + Send + Sync>> {
        Some(self.route.counters.clone()?)
    }
}

impl StoredFiles for Adapter<dyn FileSource> {
    fn read(self: Arc<Self>, parts: Vec<StoredRange>) -> ReadBody {
        Arc::clone(&self.0).read(parts)
    }

    fn read_for_client(self: Arc<Self>, parts: Vec<StoredRange>) -> ReadBody {
        Arc::clone(&self.0).read_for_client(parts)
    }

    fn check(&self, root: &Cid) -> Result<(), StoredFileError> {
        self.0.check(root)
    }
}

impl FileSource for Adapter<dyn StoredFiles> {
    fn read(self: Arc<Self>, parts: Vec<StoredRange>) -> ReadBody {
        Arc::clone(&self.0).read(parts)
    }

    fn read_for_client(self: Arc<Self>, parts: Vec<StoredRange>) -> ReadBody {
        Arc::clone(&self.0).read_for_client(parts)
    }

    fn check(&self, root: &Cid) -> Result<(), StoredFileError> {
        self.0.check(root)
    }
}

impl OfferedEntry for Adapter<dyn ReusableEntry> {
    fn applies_to(&self, request: &HeaderMap) -> bool {
        self.0.applies_to(request)
    }

    fn age_if_current(&self) -> Option<Duration> {
        self.0.age_if_current()
    }

    fn on_use(&self, size: ByteCount) {
        self.0.record_hit(size);
    }
}

impl RouteAsZone {
    /// Returns a hit whose body is in memory. Cancel safe.
    async fn hit(&self, head: &Parts, context: &HandlerContext) -> Option<Response<Body>> {
        if head.extensions.get().is_some_and(ClientConnection::has_logins)
            || head.extensions.get::<WebSocketRequest>().is_some()
            || head.extensions.get::<UpgradeOffer>().is_some()
        {
            return None;
        }
        let hit = self.handler.hits()?.try_hit(head, &context.visitor).finish().await?;
        let HitBody::Memory { data, root } = hit.body else { return None };
        root.is_none_or(|root| context.files.check(&root).is_ok()).then(|| hit.head.map(|()| data.into()))
    }
}

/// Counts a response with the size that its head declares.
fn count(counters: &HostCounters, method: &Method, path: &str, response: &Response<Body>) {
    let result = response.extensions().get().copied().unwrap_or_default();
    let length = response.headers().get(header::CONTENT_LENGTH).filter(|_| method != Method::HEAD);
    let size = length.and_then(|length| length.to_str().ok()?.parse().ok());
    counters.count_response(response.status(), result, path);
    counters.count_body(result, ByteCount::new(size.unwrap_or(0)));
}

/// Reads the result of another program's cache from `Cache-Status`. Only the last member is its own; an origin may have sent others.
fn result_in_header<B>(response: &Response<B>) -> CacheResult {
    let Some(status) = own_cache_status(response) else { return CacheResult::None };
    let own = status.as_bytes().rsplit(|byte| *byte == b',').next().unwrap_or_default();
    let mut parameters = own.split(|byte| *byte == b';').skip(1).map(<[u8]>::trim_ascii);
    if parameters.any(|name| name == b"hit" || name == b"collapsed") {
        CacheResult::Hit
    } else {
        CacheResult::Miss
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_member_of_cache_status_counts() {
        for (lines, expected) in [
            (&["pop; hit"][..], CacheResult::Hit),
            (&["pop; fwd=uri-miss; stored; collapsed"], CacheResult::Hit),
            (&["other; hit", "pop; fwd=uri-miss; stored"], CacheResult::Miss),
            (&["other; fwd=miss", "pop; hit; detail=stale"], CacheResult::Hit),
            (&["other;hit, mine;fwd=stale"], CacheResult::Miss),
            (&[], CacheResult::None),
        ] {
            let response = lines
                .iter()
                .fold(Response::builder(), |response, line| response.header("cache-status", *line));
            assert_eq!(result_in_header(&response.body(()).unwrap()), expected, "{lines:?}");
        }
    }
}
