//! The probe of an origin that has failed, or that nothing is known about.
//!
//! Only an HTTP origin that has failed or may hang gets requests. All others get a connection without one, which neither costs
//! money at a bucket nor counts for the rate limit of a registry.
//!
//! A probe skips `robots.txt` if the start page has timed out, or if visitors have failed on several paths or
//! on that page: a web server still sends its files while its application is down. An origin with one thread
//! cannot answer while it works. So a timeout counts only if a visitor's request has failed, a second one has
//! waited for 10 s, or a single one for 25 s.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::join_all;
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt;
use pop_rpc::OriginCause;

use super::checks::{check_request, send_check};
use super::exchange::{NoResponse, server_of, to_no_response};
use super::pool::{ConnectionPool, PoolKey};
use super::request::OriginRequest;
use super::{OriginClient, for_origin, report};
use crate::failure::Failure;
use crate::key::short_hash;
use crate::request::ZoneRequest;
use crate::request::head::Head;
use crate::rules::terms::is_open_stream;
use crate::zone::ActiveZone;
use crate::zone::source::{Source, web_url};
use crate::zone::state::failed_pages::FailedPage;
use crate::zone::state::{BodyFlow, Presence};

/// How long a probe waits for each connection or response.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long an error stays that no probe can repeat, such as the 429 of a registry.
const ERROR_LIFETIME: Duration = Duration::from_secs(60);
/// The number of errors in a row after which the start page shows whether they concern more than their URLs.
const ERRORS_IN_A_ROW: u64 = 3;
/// The file that shows whether more than the start page fails. Any site expects requests for it, and a 404 is a good answer.
const SECOND_PAGE: &str = "robots.txt";
/// The number of bytes after which the body of a probe has not stalled.
const MAX_BODY: usize = 256 << 10;

/// The result of a probe, with the status of the response if that is a failure.
type Probed = Result<Option<StatusCode>, NoResponse>;

/// Returns whether the state of the origins of a zone is in doubt.
pub(crate) fn needs_probe(zone: &ActiveZone) -> bool {
    // A public registry gets no connection before a client has asked for it.
    let is_unknown = !zone.state.is_known.load(Ordering::Relaxed)
        && !zone.is_remote()
        && zone.source.as_mirror().is_none();
    is_unknown || is_in_doubt(zone)
}

/// Notes the result of a visitor's request to an HTTP origin.
pub(super) fn note_page(request: &ZoneRequest, result: Result<StatusCode, &Failure>, now: Instant) {
    let zone = &request.zone;
    if !zone.behaviour.is_proxy {
        return;
    }
    match result {
        Ok(status) if is_failure(status) => {}
        // A web server sends this one also while the application behind it is down.
        Ok(status) if status.is_redirection() && request.target.path() == zone.config.path() => return,
        Ok(_) => {
            zone.state.failed_pages.lock().clear();
            return;
        }
        Err(Failure::Unreachable | Failure::TimedOut) => {}
        Err(_) => return,
    }
    let url = request.method.is_safe().then(|| short_hash(request.target.as_str().as_bytes()));
    let page = FailedPage { url, time: now, responses: zone.counters.total().requests };
    zone.state.failed_pages.lock().add(page, request.client);
}

/// Probes the origins of a zone, and records the result in its state. Cancel safe.
pub(crate) async fn probe_origins(origins: Arc<OriginClient>, zone: Arc<ActiveZone>) {
    if zone.is_remote() {
        // Its holders probe the origin, and report it.
        zone.state.errors_in_a_row.store(0, Ordering::Relaxed);
        zone.state.cuts_in_a_row.store(0, Ordering::Relaxed);
        zone.state.failed_pages.lock().clear();
        *zone.state.bodies.lock() = BodyFlow::Normal;
        expire_error(&zone);
        return;
    }
    let name = zone.config.name().trim_start_matches("*.");
    // A fault of this node says nothing about the origins.
    let Ok(client) = origins.client(PoolKey::of(&zone, Some(name))).await else { return };
    let Ok(own_headers) = zone.request_headers().await else { return };
    let head = check_request(&zone, name, own_headers.into_owned());
    let sends_request = matches!(zone.source, Source::Http) && is_in_doubt(&zone);
    // All at once, so that the timeouts of several origins do not add up.
    let mut probes = Vec::new();
    for origin in &zone.origins {
        probes.push(probe(&client, &zone, origin, &head, sends_request));
    }
    let results = join_all(probes).await;
    // A visitor may have got a good response while the probe waited.
    let is_outdated = sends_request && !is_in_doubt(&zone);
    let has_any = |failure: Failure| results.iter().any(|result| has_failure(result, &failure));
    if is_outdated
        || has_any(Failure::TrafficCap)
        || (sends_request && has_any(Failure::TimedOut) && may_be_busy(&zone))
    {
        return;
    }
    record(&zone, &results, sends_request);
    let answering = results.iter().position(|result| sends_request && matches!(result, Ok(None)));
    if let Some(origin) = answering.and_then(|index| zone.origins.get(index)) {
        probe_body(&client, &zone, origin, &head).await;
    }
}

/// Returns whether visitors have got failures from the origin.
fn has_failed(zone: &ActiveZone) -> bool {
    zone.state.last_error.lock().is_some()
        || zone.state.start_page_error.lock().is_some()
        || zone.state.failures_in_a_row() >= ERRORS_IN_A_ROW
}

fn is_in_doubt(zone: &ActiveZone) -> bool {
    let now = Instant::now();
    has_failed(zone)
        || *zone.state.bodies.lock() != BodyFlow::Normal
        || zone.state.failed_pages.lock().are_outage(&zone.counters, now)
        || (matches!(zone.source, Source::Http) && zone.state.health.lock().may_hang(now))
}

/// Returns whether the origin may leave a probe unanswered because it works on a visitor's request.
fn may_be_busy(zone: &ActiveZone) -> bool {
    !has_failed(zone)
        && zone.state.cuts_in_a_row.load(Ordering::Relaxed) == 0
        && !zone.state.health.lock().is_overdue(Instant::now())
}

/// Returns whether a status shows a failure. A server answers 501 to a method that it lacks.
const fn is_failure(status: StatusCode) -> bool {
    matches!(status.as_u16(), 429 | 500 | 502..)
}

fn has_failure(result: &Probed, failure: &Failure) -> bool {
    result.as_ref().is_err_and(|error| error.failure == *failure)
}

/// Probes one origin. A failure that concerns only `HEAD`, or only the start page, does not count.
async fn probe(
    client: &ConnectionPool,
    zone: &ActiveZone,
    origin: &str,
    head: &Request<()>,
    sends_request: bool,
) -> Probed {
    let url = zone.url_at(origin, zone.config.path()).ok().or_else(|| web_url(origin).parse().ok());
    let Some(url) = url else { return Ok(None) };
    let mut head = for_origin(zone, head, origin, url);
    if !sends_request {
        let server = server_of(&head)?;
        let lines = Head::of(&head);
        let request = OriginRequest::of(&head, &lines, &server);
        return match tokio::time::timeout(TIMEOUT, client.test_connection(&request)).await {
            Ok(result) => result.map(|()| None).map_err(|error| to_no_response(&error)),
            Err(_) => {
                let message = format!("no connection within {} s", TIMEOUT.as_secs());
                Err(NoResponse::new(OriginCause::Unreachable, message))
            }
        };
    }
    *head.method_mut() = Method::HEAD;
    let result = ask(client, zone, &head).await;
    if matches!(result, Ok(None) | Err(NoResponse { is_unsent: true, .. })) {
        return result;
    }
    *head.method_mut() = Method::GET;
    let result = ask(client, zone, &head).await;
    // A web server still sends its files while the application behind it is down. So the second page is not requested after a
    // timeout, or if more than one URL fails for visitors.
    if matches!(result, Ok(None))
        || has_failure(&result, &Failure::TimedOut)
        || zone.state.has_general_errors()
    {
        return result;
    }
    let target = format!("{}/{SECOND_PAGE}", zone.config.path().trim_end_matches('/'));
    let Ok(url) = zone.url_at(origin, &target) else { return result };
    *head.uri_mut() = url;
    if matches!(ask(client, zone, &head).await, Ok(None)) { Ok(None) } else { result }
}

/// Reads the start page after a pause in a visitor's body, and records whether it stalls too.
async fn probe_body(client: &ConnectionPool, zone: &ActiveZone, origin: &str, head: &Request<()>) {
    if *zone.state.bodies.lock() == BodyFlow::Normal {
        return;
    }
    let has_stalled = start_page_stalls(client, zone, origin, head).await;
    let mut bodies = zone.state.bodies.lock();
    // A visitor may have got a whole body in the meantime.
    *bodies = if has_stalled && *bodies != BodyFlow::Normal { BodyFlow::Stalled } else { BodyFlow::Normal };
}

async fn start_page_stalls(
    client: &ConnectionPool,
    zone: &ActiveZone,
    origin: &str,
    head: &Request<()>,
) -> bool {
    let Ok(url) = zone.url_at(origin, zone.config.path()) else { return false };
    let head = for_origin(zone, head, origin, url);
    let Ok(response) = send_check(client, &head, TIMEOUT).await else { return false };
    if is_open_stream(response.headers()) {
        return false;
    }
    let mut body = response.into_body();
    let end = Instant::now() + TIMEOUT;
    let mut size = 0;
    while size < MAX_BODY && Instant::now() < end {
        match tokio::time::timeout(TIMEOUT, body.frame()).await {
            Ok(Some(Ok(frame))) => size += frame.data_ref().map_or(0, bytes::Bytes::len),
            Ok(_) => break,
            Err(_) => return true,
        }
    }
    false
}

/// Sends one request of a probe, and reads only the head of its response.
async fn ask(client: &ConnectionPool, zone: &ActiveZone, head: &Request<()>) -> Probed {
    match send_check(client, head, TIMEOUT).await {
        Ok(response) => Ok(Some(response.status()).filter(|status| is_failure(*status))),
        // A healthy gRPC server may reset the stream.
        Err(error) if zone.policy.http2 && error.is_reset => Ok(None),
        Err(error) => Err(error),
    }
}

/// Records the results, which are in the order of the origins.
fn record(zone: &ActiveZone, results: &[Probed], has_sent_request: bool) {
    let state = &zone.state;
    let now = Instant::now();
    state.is_known.store(true, Ordering::Relaxed);
    // Visitors get the responses of the first origin that answers.
    if let Some(status) = results.iter().find_map(|result| result.as_ref().ok()) {
        *state.start_page_error.lock() = *status;
        if status.is_none() {
            state.errors_in_a_row.store(0, Ordering::Relaxed);
            state.cuts_in_a_row.store(0, Ordering::Relaxed);
        }
        // The next refusal is then that of another restart.
        let mut presence = state.presence.lock();
        if matches!(*presence, Presence::RefusingSince(_)) {
            *presence = Presence::Answering;
        }
        drop(presence);
        if has_sent_request {
            state.health.lock().on_answer(now);
        }
    }
    // The checks of such a zone keep its last error up to date.
    if zone.is_checked() {
        return;
    }
    state.set_down(!results.is_empty() && results.iter().all(Result::is_err));
    let failed =
        zone.origins.iter().zip(results).find_map(|(origin, result)| Some((origin, result.as_ref().err()?)));
    if let Some((origin, error)) = failed {
        let place = if zone.origins.len() > 1 { format!("{origin}: ") } else { String::new() };
        report(zone, error.cause, format!("{place}{}", error.message));
    } else if has_sent_request {
        (0..results.len()).for_each(|index| state.failover.lock().record(index, true, now));
        *state.last_error.lock() = None;
    } else {
        expire_error(zone);
    }
}

/// Forgets an error that no request has repeated for a while. That of a missing holder ends with its return.
fn expire_error(zone: &ActiveZone) {
    let mut last_error = zone.state.last_error.lock();
    last_error
        .take_if(|error| error.cause != OriginCause::NoHolder && error.time.elapsed() >= ERROR_LIFETIME);
}
