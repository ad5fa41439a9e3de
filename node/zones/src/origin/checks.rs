//! The active checks that take the origins of a zone out of its order, and back in.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use http::{HeaderMap, HeaderValue, Request, Response, Uri, header};
use pop_rpc::OriginCause;
use pop_server::hosts::Body;

use super::exchange::{NoResponse, exchange_at_url};
use super::pool::{ConnectionPool, PoolKey};
use super::{OriginClient, RequestBody, for_origin, report};
use crate::failure::Failure;
use crate::request::FORWARDED_PROTO;
use crate::rules::fields::FORWARDED_HOST;
use crate::rules::location::split_origin;
use crate::zone::source::web_url;
use crate::zone::{ActiveZone, OriginHost};

/// How long a check waits for the head of a response.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How long requests wait for the first checks of a zone.
const FIRST_WAIT: Duration = Duration::from_millis(500);

/// Waits briefly for the first checks of a zone that has any, because a start does not know which origins are out. Cancel safe.
pub(super) async fn wait_for_first_checks(zone: &ActiveZone) {
    let first_checks = &zone.state.first_checks;
    if zone.is_checked() && !first_checks.is_cancelled() {
        let _ = Box::pin(tokio::time::timeout(FIRST_WAIT, first_checks.cancelled())).await;
        first_checks.cancel();
    }
}

/// Checks all origins of a zone at once, and names those that fail in its last error. Cancel safe.
pub(crate) async fn check_origins(origins: Arc<OriginClient>, zone: Arc<ActiveZone>) {
    let name = zone.config.name().trim_start_matches("*.");
    // A fault of this node says nothing about the origins.
    let Ok(client) = origins.client(PoolKey::of(&zone, Some(name))).await else { return };
    let Ok(own_headers) = zone.request_headers().await else { return };
    let head = check_request(&zone, name, own_headers.into_owned());
    let mut checks = Vec::new();
    for (index, origin) in zone.origins.iter().enumerate() {
        checks.push(check_and_record(&client, &zone, index, origin, &head));
    }
    let errors: Vec<NoResponse> = join_all(checks).await.into_iter().flatten().collect();
    zone.state.first_checks.cancel();
    zone.state.set_down(!errors.is_empty() && errors.len() == zone.origins.len());
    if let Some(first) = errors.first() {
        let messages: Vec<_> = errors.iter().map(|error| error.message.as_str()).collect();
        report(&zone, first.cause, messages.join("; "));
    } else if zone.state.failover.lock().are_all_healthy() {
        // A check does not show that a bucket or a mirror is usable.
        zone.state.last_error.lock().take_if(|error| {
            matches!(error.cause, OriginCause::Unreachable | OriginCause::UntrustedCertificate)
        });
    }
}

pub(super) fn check_request(zone: &ActiveZone, name: &str, own_headers: HeaderMap) -> Request<()> {
    let mut head = Request::new(());
    let headers = head.headers_mut();
    let agent = concat!("pop/", env!("CARGO_PKG_VERSION"), " (health check)");
    headers.insert(header::USER_AGENT, HeaderValue::from_static(agent));
    if zone.host == OriginHost::Visitor {
        headers.extend(HeaderValue::from_bytes(name.as_bytes()).ok().map(|name| (FORWARDED_HOST, name)));
    }
    headers.extend(own_headers);
    head
}

/// Sends the request of a check or a probe. A framework redirects to HTTPS before its application runs, so the request is
/// then repeated like that of a visitor with HTTPS. Cancel safe.
pub(super) async fn send_check(
    client: &ConnectionPool,
    head: &Request<()>,
    timeout: Duration,
) -> Result<Response<Body>, NoResponse> {
    let body = RequestBody::default();
    let response = exchange_at_url(client, head, &body, true, timeout).await?;
    let wants_https = response.status().is_redirection()
        && response
            .headers()
            .get(header::LOCATION)
            .is_some_and(|url| url.as_bytes().starts_with(b"https://"));
    if !wants_https || head.headers().contains_key(FORWARDED_PROTO) {
        return Ok(response);
    }
    drop(response);
    let mut head = head.clone();
    head.headers_mut().insert(FORWARDED_PROTO, HeaderValue::from_static("https"));
    exchange_at_url(client, &head, &body, true, timeout).await
}

/// Records the result at once, so that it does not wait for a silent origin. Returns the error of one that is out.
async fn check_and_record(
    client: &ConnectionPool,
    zone: &ActiveZone,
    index: usize,
    origin: &str,
    head: &Request<()>,
) -> Option<NoResponse> {
    let error = check(client, zone, origin, head).await.err();
    if error.as_ref().is_some_and(|error| error.failure == Failure::TrafficCap) {
        return None;
    }
    zone.state.failover.lock().record_check(index, error.is_none());
    error.map(|error| NoResponse { message: format!("{origin} is out: {}", error.message), ..error })
}

async fn check(
    client: &ConnectionPool,
    zone: &ActiveZone,
    origin: &str,
    head: &Request<()>,
) -> Result<(), NoResponse> {
    let health_path = zone.policy.health_path.as_deref();
    let url = check_url(origin, health_path)
        .ok_or_else(|| NoResponse::new(OriginCause::Other, "the health path is invalid"))?;
    let head = for_origin(zone, head, origin, url);
    // A healthy gRPC server rejects every `GET`, with a status or with a reset of the stream.
    let may_reject = zone.policy.http2 && health_path.is_none();
    let status = match send_check(client, &head, TIMEOUT).await {
        Ok(response) => response.status(),
        Err(error) if may_reject && error.is_reset => return Ok(()),
        Err(error) => return Err(error),
    };
    let has_passed = match status.as_u16() {
        ..400 => true,
        400..500 => health_path.is_none(),
        // A proxy answers in this way for a dead server behind it.
        502..=504 => false,
        _ => may_reject,
    };
    if has_passed {
        return Ok(());
    }
    Err(NoResponse::new(OriginCause::Unreachable, format!("{} answers {status}", head.uri().path())))
}

/// Returns the URL of a check. A health path replaces the path of the origin.
fn check_url(origin: &str, health_path: Option<&str>) -> Option<Uri> {
    let origin = web_url(origin);
    let url = match health_path {
        Some(path) => format!("{}{path}", origin.strip_suffix(split_origin(origin).path)?),
        None => format!("{origin}/"),
    };
    url.parse().ok()
}
