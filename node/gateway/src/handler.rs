//! The way of every request: its visitor, its route, the filters, and then a hit, a prepared response or the target.
//!
//! The gateway serves only content and, if enabled, accepts uploads. The control API has its own listener in another
//! crate and cannot be reached through the gateway.

mod content;
mod differences;
mod error_page;
mod hit;
mod names;
mod own_paths;
mod prepared;
mod routing_api;
mod site;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use http_body::Body as _;
use http_body_util::BodyExt;
use pop_server::request::host;
use pop_server::{
    AdmittedRequest, ClientConnection, Declined, HandlerContext, HealthCheck, HostCommand, HostCounters,
    HttpError, OutagePage, Peer, Route, Target, Visitor, Wait, dictionary, forward, until_revoked,
    watch_head,
};

use self::differences::DifferenceRequest;
use self::hit::HitRequest;
use self::prepared::PlainRequest;
use crate::request::is_web_socket;
use crate::response::stored::ZoneFiles;
use crate::state::GatewayState;

/// The path for health checks from outside, on every host.
const READY_PATH: &str = "/.pop/ready";
/// The refusal for a name below `.localhost`.
const ONLY_LOOPBACK: &str = "names below .localhost answer only clients on the machine of the server";
/// How long a refusal waits for the body of its request, which keeps its permit in that time.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// Handles an HTTP request. Errors are converted to responses.
///
/// Each hit allocates and copies this future. So it is no `async fn`, which would hold the request twice, and what only other
/// requests need is boxed.
pub(crate) fn handle(
    state: Arc<GatewayState>,
    request: Request<Body>,
    mut peer: Peer,
) -> impl Future<Output = Response<Body>> {
    let (mut head, body) = request.into_parts();
    async move {
        if head.uri.path() == READY_PATH && matches!(head.method, Method::GET | Method::HEAD) {
            let response = readiness(state.content.hosts().is_none_or(|hosts| hosts.is_ready()));
            return if head.method == Method::HEAD { remove_body(response) } else { response };
        }
        let visitor = find_visitor(&state, &head, peer.address);
        state.metrics.proxy_faults().record(&visitor, &head.headers);
        let mut hosted = find_on_listener(&state, &visitor, &head, &peer);
        if let Some(outdated) = hosted.take_if(|route| route.update.is_some()) {
            hosted = Box::pin(find_updated_route(&state, &visitor, &head, &peer, outdated)).await;
        }
        hosted = hosted.map(|route| route.narrowed(&visitor, &mut head).unwrap_or(route));
        let route = hosted.as_ref().unwrap_or(&state.own_route);
        let is_head = head.method == Method::HEAD;
        let mut response = if let Err(error) =
            route.filters.on_request(&state.filters, &visitor, &mut head).await
        {
            Box::pin(refuse(&state, route, &visitor, &head, body, error)).await
        } else {
            let difference = DifferenceRequest::new(&state, route, &visitor, &head);
            // A difference is made from the bytes of the ordinary body.
            peer.spans.take_if(|_| difference.is_some());
            let offered = (route.offers_dictionaries() && dictionary::has_ending(head.uri.path()))
                .then(|| head.uri.clone());
            let is_plain =
                body.is_end_stream() && !peer.logins.as_ref().is_some_and(ClientConnection::has_logins);
            let plain = if is_plain && !matches!(route.target, Target::Handler(_)) {
                PlainRequest::new(&state, route, &visitor, &peer, &head)
            } else {
                None
            };
            let mut response = if let Some(hits) = route.hits().filter(|_| is_plain)
                && let Some(response) = (HitRequest { state: &state, route, visitor: &visitor, peer: &peer })
                    .respond(hits, &head)
                    .await
            {
                response
            } else if let Some(plain) = &plain
                && let Some(response) = plain.respond(&head).await
            {
                response
            } else {
                peer.add_to(&mut head.extensions);
                let admitted = AdmittedRequest::new(&head, &visitor, &state.filters.access);
                let response = Box::pin(call_target(&state, route, &visitor, plain, head, body));
                until_revoked(response, admitted, route.guard(), &route.settings.further_access).await
            };
            let candidate =
                offered.and_then(|url| differences::consider(&state, route, &visitor, &url, &mut response));
            match difference {
                Some(request) => {
                    Box::pin(request.respond(&state, route, &visitor, candidate, response)).await
                }
                None => response,
            }
        };
        route.filters.on_response(&mut response);
        if let Some(site) = &route.settings.error_page
            && response.extensions().get::<OutagePage>().is_some()
        {
            Box::pin(error_page::insert(&state, site, &visitor, is_head, &mut response)).await;
        }
        if let Some(counters) = &route.counters {
            response.extensions_mut().insert(Arc::clone(counters));
        }
        response
    }
}

/// Returns the counters of the site or zone that a request is for.
pub(crate) fn find_counters(state: &GatewayState, head: &Parts, peer: IpAddr) -> Option<Arc<HostCounters>> {
    find_route(state, &find_visitor(state, head, peer), head)?.counters.clone()
}

fn find_visitor(state: &GatewayState, head: &Parts, peer: IpAddr) -> Visitor {
    Visitor::of_request(&state.settings.proxies, head, peer, |client| {
        state.content.is_trusted_by_zones(client)
    })
}

/// Waits for the update of a route, and for that of the route which a provisional one stands for.
async fn find_updated_route(
    state: &GatewayState,
    visitor: &Visitor,
    head: &Parts,
    peer: &Peer,
    outdated: Arc<Route>,
) -> Option<Arc<Route>> {
    let find = || find_on_listener(state, visitor, head, peer);
    let route = outdated.wait_for_update().await.or_else(find)?;
    if outdated.is_provisional && route.update.is_some() {
        return route.wait_for_update().await.or_else(find);
    }
    Some(route)
}

fn find_on_listener(
    state: &GatewayState,
    visitor: &Visitor,
    head: &Parts,
    peer: &Peer,
) -> Option<Arc<Route>> {
    if peer.is_for_registries {
        Some(registries_route(state, visitor))
    } else {
        find_route(state, visitor, head)
    }
}

/// Returns the route of a request; `None` for the gateway's own paths, which also reject an invalid host.
fn find_route(state: &GatewayState, visitor: &Visitor, head: &Parts) -> Option<Arc<Route>> {
    if head.method == Method::CONNECT || HostCommand::from_request(head).is_some() || visitor.host().is_err()
    {
        return None;
    }
    let route = state.router.route(visitor.host_name(), head.uri.path());
    if visitor.has_localhost_name() && !visitor.is_on_loopback() {
        // Any client can send such a name. The answer does not tell whether it exists.
        let is_own = route.is_none() && host::is_gateway_host(&state.settings.hosts, visitor.host_name());
        return (!is_own).then(|| Arc::new(Route::to_refusal(StatusCode::FORBIDDEN, ONLY_LOOPBACK)));
    }
    let route = route?;
    // A site has no WebSockets, and its name may be the one under which other nodes reach this one.
    let is_peer = matches!(route.target, Target::Site(_)) && is_web_socket(head, visitor).unwrap_or(false);
    (!is_peer).then_some(route)
}

/// Returns the route of all requests at the listener for registries. None of them gets the gateway's own paths.
fn registries_route(state: &GatewayState, visitor: &Visitor) -> Arc<Route> {
    let refusal = || Route::to_refusal(StatusCode::NOT_FOUND, "this port serves only mirrors of registries");
    state.router.registries().filter(|_| visitor.host().is_ok()).unwrap_or_else(|| Arc::new(refusal()))
}

/// Answers a request that the filters have passed, and prepares the response for the next one if it is `plain`.
async fn call_target(
    state: &Arc<GatewayState>,
    route: &Route,
    visitor: &Visitor,
    plain: Option<PlainRequest<'_>>,
    head: Parts,
    body: Body,
) -> Response<Body> {
    let preconditions = plain.as_ref().map(PlainRequest::preconditions);
    let wait = route.counters.as_ref().map(|counters| Wait::for_head(counters, &head, visitor.client));
    // Boxed, so that no target needs the memory of the largest.
    let mut response = match &route.target {
        Target::Site(site) => Box::pin(site::respond(state, site, visitor, head)).await,
        Target::Handler(handler) => {
            let files =
                Arc::new(ZoneFiles { state: Arc::clone(state), spans: head.extensions.get().cloned() });
            let context = HandlerContext { visitor: visitor.clone(), files };
            let response = Box::pin(forward(&state.filters.access, Arc::clone(handler), context, head, body));
            watch_head(route.counters.as_deref(), response).await
        }
        Target::Refusal(error) => error.clone().into_response_for(&head.headers),
        Target::Gateway => Box::pin(own_paths::respond(state, visitor, head, body)).await,
    };
    if let Some(mut wait) = wait {
        wait.end(!response.status().is_server_error() || response.extensions().get::<Declined>().is_some());
    }
    if let Some((plain, preconditions)) = plain.zip(preconditions) {
        plain.insert(preconditions, &mut response);
    }
    response
}

/// Answers a request that a filter has refused.
async fn refuse(
    state: &Arc<GatewayState>,
    route: &Route,
    visitor: &Visitor,
    head: &Parts,
    mut body: Body,
    error: HttpError,
) -> Response<Body> {
    // An unread body resets its HTTP/2 stream, and curl 7.88 then loses the status.
    if head.version == Version::HTTP_2 && !head.headers.contains_key(header::EXPECT) {
        let discard = async { while let Some(Ok(_)) = body.frame().await {} };
        let _ = tokio::time::timeout(DISCARD_TIMEOUT, discard).await;
    }
    let refusal = route.refusal(error, visitor, head);
    if route.is_gateway() { own_paths::finish(state, head, refusal) } else { refusal }
}

/// Returns the response to a health check. Only the admin listener tells the reasons.
fn readiness(is_ready: bool) -> Response<Body> {
    let mut response = Response::new(Body::from(if is_ready { "ready\n" } else { "not ready\n" }));
    *response.status_mut() = if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let headers = [(header::CONTENT_TYPE, "text/plain"), (header::CACHE_CONTROL, "no-store")];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response.extensions_mut().insert(HealthCheck);
    response
}

/// Removes the body of a response. A response to HEAD keeps its `Content-Length`.
fn remove_body(mut response: Response<Body>) -> Response<Body> {
    let size = response.body().size_hint().exact();
    if response.status() != StatusCode::NOT_MODIFIED
        && let Some(size) = size
    {
        response.headers_mut().entry(header::CONTENT_LENGTH).or_insert(HeaderValue::from(size));
    }
    response.map(|_| Body::empty())
}

#[cfg(test)]
mod tests;
