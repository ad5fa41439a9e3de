//! The request handler: routes by method and path, and turns errors into responses.
//!
//! The gateway serves only content and, if enabled, accepts uploads. The control API has its own listener in another
//! crate and cannot be reached through the gateway.

mod content;
mod hosted;
mod names;
mod prepared;
mod routing_api;
mod signed;
mod site;

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body::Body as _;

use self::hosted::HostRoute;
use self::names::NameRequest;
use self::prepared::PlainRequest;
use self::routing_api::RoutingRequest;
use crate::counters::HostCounters;
use crate::error::HttpError;
use crate::extensions::{HealthCheck, Upgrade};
use crate::headers;
use crate::pages;
use crate::request::content_request::UrlOrigin;
use crate::request::host_command::HostCommand;
use crate::request::{self, ParsedRequest};
use crate::state::GatewayState;
use crate::tls::Challenges;
use crate::upload;

/// The path for health checks from outside, on every host.
const READY_PATH: &str = "/.pop/ready";

/// Handles an HTTP request. Returns the response with the headers that all responses have; errors are converted to
/// responses. Sites and zones have their own headers.
pub(crate) async fn handle(state: Arc<GatewayState>, request: Request<Body>, peer: IpAddr) -> Response<Body> {
    let (head, body) = request.into_parts();
    if let Some(challenges) = &state.challenges
        && let Some(token) = Challenges::requested_token(&head)
        && let Some(response) = Box::pin(challenges.respond(token, &head)).await
    {
        return response;
    }
    if head.uri.path() == READY_PATH && matches!(head.method, Method::GET | Method::HEAD) {
        let response = readiness(state.content.hosts().is_none_or(|hosts| hosts.is_ready()));
        return if head.method == Method::HEAD { remove_body(response) } else { response };
    }
    let plain = PlainRequest::new(&state, &head, &body, peer);
    if let Some(plain) = &plain
        && let Some(response) = plain.respond(&head).await
    {
        return response;
    }
    let host_route = HostRoute::find(&state, &head, peer);
    let hosted = host_route.as_ref().map(HostRoute::hosted);
    let preconditions = plain.as_ref().and_then(|plain| plain.preconditions(&head, hosted));
    // Boxed, so that the future of a prepared response stays small.
    let mut response = match host_route {
        Some(route) => Box::pin(route.respond(Arc::clone(&state), head, body)).await,
        None => Box::pin(respond(&state, head, body, peer)).await,
    };
    if let Some((plain, preconditions)) = plain.zip(preconditions) {
        plain.insert(preconditions, &mut response);
    }
    response
}

/// Returns the counters of the site or zone that a request is for.
pub(crate) fn find_counters(state: &GatewayState, head: &Parts, peer: IpAddr) -> Option<Arc<HostCounters>> {
    HostRoute::find(state, head, peer)?.counters()
}

/// Responds to a request that is not for a site or a zone.
async fn respond(state: &Arc<GatewayState>, head: Parts, body: Body, peer: IpAddr) -> Response<Body> {
    let has_uploads = state.settings.uploads.is_some();
    let is_head = head.method == Method::HEAD;
    let mut response = match route(state, &head, body, peer).await {
        Ok(response) => response,
        Err(error) => error.into_response_for(&head.headers),
    };
    headers::add_common_headers(response.headers_mut(), has_uploads);
    if is_head || response.status() == StatusCode::NOT_MODIFIED {
        return remove_body(response);
    }
    response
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

/// Handles a request with the function for its method and path.
async fn route(
    state: &Arc<GatewayState>,
    head: &Parts,
    body: Body,
    peer: IpAddr,
) -> Result<Response<Body>, HttpError> {
    let has_uploads = state.settings.uploads.is_some();
    request::check_length(&head.uri)?;
    if let Some(https_redirect) = &state.https_redirect {
        https_redirect.check(&state.settings, head, peer)?;
    }
    if let Some(command) = HostCommand::from_request(head) {
        return command.respond(state, head, body, peer).await;
    }
    if let Some(request) = RoutingRequest::find(state, head, peer) {
        return Box::pin(request.respond(body)).await;
    }
    match head.method {
        Method::GET if request::is_web_socket(&state.settings, head, peer)? => {
            return web_socket_response(head.clone());
        }
        Method::GET | Method::HEAD => {}
        Method::OPTIONS => {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            response.headers_mut().insert(header::ALLOW, headers::allowed_methods(has_uploads));
            return Ok(response);
        }
        Method::CONNECT if request::is_tunnel(&state.settings, head) => return Ok(tunnel_response()),
        Method::POST if has_uploads && head.uri.path() == "/" => {
            return upload::respond(state, head, body, peer).await;
        }
        _ => return Err(method_not_allowed_error(has_uploads)),
    }
    if !body.is_end_stream() {
        return Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, "a GET request cannot have a body"));
    }
    if let Some(request) = NameRequest::find(state, head, peer)? {
        // Boxed, so that the future of a request by CID stays small.
        return Box::pin(request.respond(state, head, peer)).await;
    }
    match request::parse(&state.settings, head, peer)? {
        ParsedRequest::StartPage(origin) => Ok(start_page_response(state, &origin)),
        ParsedRequest::Content(content_request, format_choice) => {
            let uri = content_request.target.uri();
            let response = content::respond(state, &content_request, &format_choice).await;
            let mut response = response.map_err(|error| error.with_ipfs_uri(uri.clone()))?;
            response.headers_mut().extend(uri.map(|uri| (headers::IPFS_URI, uri)));
            Ok(response)
        }
    }
}

/// Returns the response that opens a `CONNECT` tunnel to this gateway.
fn tunnel_response() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    response.extensions_mut().insert(Upgrade::Tunnel);
    response
}

/// Returns the response that completes the handshake of a WebSocket.
///
/// # Errors
/// The handshake is invalid.
fn web_socket_response(head: Parts) -> Result<Response<Body>, HttpError> {
    let accepted = soketto::handshake::http::Server::new().receive_request(&Request::from_parts(head, ()));
    let response = accepted.map_err(|_| HttpError::bad_header("invalid WebSocket handshake"))?;
    let mut response = response.map(|()| Body::empty());
    response.extensions_mut().insert(Upgrade::WebSocket);
    Ok(response)
}

/// Returns the error for an unsupported method (405).
fn method_not_allowed_error(has_uploads: bool) -> HttpError {
    HttpError::new(StatusCode::METHOD_NOT_ALLOWED, "method not allowed")
        .with_header(header::ALLOW, headers::allowed_methods(has_uploads))
}

/// Returns the response for `/`: the start page of the gateway.
fn start_page_response(state: &GatewayState, origin: &UrlOrigin) -> Response<Body> {
    let mut response =
        pages::page_response(StatusCode::OK, pages::start_page::start_page(origin, &state.settings));
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers::add_isolation_headers(headers);
    response
}

#[cfg(test)]
mod tests;
