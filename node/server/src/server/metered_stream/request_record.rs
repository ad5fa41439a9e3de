//! The record of a request, which is reported exactly once, regardless of how the request ends: to the access log, to
//! the metrics, and to the node, which counts the bytes sent for each root.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use axum::body::Body;
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderValue, Response, StatusCode, header};
use pop_dag::Cid;
use pop_units::ByteCount;

use super::link_secret::without_secret;
use crate::access::revocation::Revocation;
use crate::cache_status::own_cache_status;
use crate::counters::{CacheResult, Declined, FailedResponse, HostCounters, RefusedAtLimit, Wait};
use crate::extensions::{HealthCheck, ServedRoot, has_arrived};
use crate::headers::is_endless;
use crate::metrics::{AbortReason, GatewayMetrics};
use crate::server::OnServed;
use crate::server::access_log::{AccessLogger, LogEntry};
use crate::server::http2_streams::StreamStats;
use crate::server::metered_stream::ConnectionStats;
use crate::server::request_permits::{RequestPermits, StreamKind, StreamLimits};

/// The status that is logged if the client disconnects before there is a response, as in nginx.
const CLIENT_CLOSED_REQUEST: u16 = 499;

/// The maximum length of a logged header value or URL, in bytes.
const MAX_LOGGED_LENGTH: usize = 2048;

/// The metrics and the access log, to which finished requests are reported.
// Each request changes the count of its `Arc`, so the fields get other cache lines.
#[repr(align(64))]
pub(in crate::server) struct RequestLog {
    pub(in crate::server) metrics: GatewayMetrics,
    pub(in crate::server) log: Option<AccessLogger>,
    pub(in crate::server) on_served: Box<OnServed>,
}

/// The record of a request in progress. Dropping it reports that the response was aborted.
///
/// It lives in a box, because it is large and changes its owner about ten times for each request.
pub(in crate::server) struct RequestRecord {
    reporter: Arc<RequestLog>,
    connection_stats: Arc<ConnectionStats>,
    /// `None` for HTTP/1.
    stream_stats: Option<Arc<StreamStats>>,
    /// `None` if the request was rejected, or its stream or connection has the permits.
    permits: Option<RequestPermits>,
    /// Whether its HTTP/1 connection has the permits.
    has_lent_permits: bool,
    client: IpAddr,
    id: HeaderValue,
    began: Instant,
    status: Option<StatusCode>,
    sent: u64,
    /// `None` once the response has begun, because it keeps the buffer of the connection.
    target: Option<PathAndQuery>,
    result: CacheResult,
    counters: Option<Arc<HostCounters>>,
    /// How a failure of the body of a miss counts. The path of a hit is not hashed, which would slow it down.
    body_failure: Option<Box<FailedResponse>>,
    /// The events after which the end of the body is no failure.
    revocation: Option<Revocation>,
    is_health_check: bool,
    /// What has refused the request. Only known with a log entry.
    refused: Option<&'static str>,
    served_root: Option<Cid>,
    /// `None` without an access log and a reader that follows the requests.
    log_entry: Option<Box<LogEntry>>,
    is_reported: bool,
}

/// The properties of a request that are known when its [`RequestRecord`] is created.
pub(in crate::server) struct RequestHead<'a> {
    pub(in crate::server) parts: &'a Parts,
    pub(in crate::server) id: &'a HeaderValue,
    pub(in crate::server) client: IpAddr,
    pub(in crate::server) began: Instant,
}

impl RequestRecord {
    /// Creates the record of a request.
    pub(in crate::server) fn new(
        reporter: &Arc<RequestLog>,
        connection_stats: &Arc<ConnectionStats>,
        stream_stats: Option<Arc<StreamStats>>,
        head: RequestHead<'_>,
    ) -> Box<Self> {
        let is_logged = reporter.log.is_some() || reporter.metrics.followed().is_followed();
        let log_entry = is_logged.then(|| Box::new(head.log_entry()));
        Box::new(Self {
            reporter: Arc::clone(reporter),
            connection_stats: Arc::clone(connection_stats),
            stream_stats,
            permits: None,
            has_lent_permits: false,
            client: head.client,
            id: head.id.clone(),
            began: head.began,
            status: None,
            sent: 0,
            target: head.parts.uri.path_and_query().cloned(),
            result: CacheResult::None,
            counters: None,
            body_failure: None,
            revocation: None,
            is_health_check: false,
            refused: None,
            served_root: None,
            log_entry,
            is_reported: false,
        })
    }

    /// Stores the permits of the request, which are released when the request ends.
    pub(in crate::server) fn set_permits(&mut self, permits: RequestPermits) {
        self.permits = Some(permits);
    }

    /// Makes the request count as a connection, if the limits allow that.
    pub(in crate::server) fn count_as_connection(&mut self, limits: &StreamLimits, kind: StreamKind) {
        if let Some(permits) = &mut self.permits {
            permits.count_as_connection(limits, kind);
        }
    }

    /// Leaves the permit for an upgrade through a proxy to the connection, which outlasts the request.
    pub(in crate::server) fn keep_upgrade_permit(&mut self) {
        if let Some(permit) = self.permits.as_mut().and_then(|permits| permits.proxied.take()) {
            let _ = self.connection_stats.upgrade_permit.set(permit);
        }
    }

    /// Passes the permits to the stream or the connection, whose periodic checks notice a slow client. The body cannot do
    /// that, because hyper does not poll it while the client reads nothing.
    pub(in crate::server) fn lend_permits(&mut self) {
        let Some(permits) = self.permits.take() else { return };
        if let Some(stream_stats) = &self.stream_stats {
            stream_stats.start_response(permits);
        } else {
            *self.connection_stats.lent_permits() = Some(permits);
            self.has_lent_permits = true;
        }
    }

    /// Takes the permits back from an HTTP/1 connection, which can then begin its next response.
    fn reclaim_permits(&mut self) {
        if std::mem::take(&mut self.has_lent_permits) {
            self.permits = self.connection_stats.lent_permits().take();
        }
    }

    /// Returns the request ID.
    pub(in crate::server) fn id(&self) -> &str {
        self.id.to_str().unwrap_or_default()
    }

    /// Returns the counters of the connection on which the request arrived.
    pub(in crate::server) fn connection_stats(&self) -> &Arc<ConnectionStats> {
        &self.connection_stats
    }

    /// Records the head of the response.
    pub(in crate::server) fn set_response(&mut self, response: &mut Response<Body>) {
        let elapsed = self.began.elapsed();
        self.status = Some(response.status());
        self.served_root = response.extensions().get::<ServedRoot>().map(|root| root.0);
        self.result = response.extensions().get().copied().unwrap_or_default();
        self.counters = response.extensions_mut().remove();
        self.revocation = response.extensions_mut().remove();
        self.is_health_check =
            self.counters.is_none() && response.extensions().get::<HealthCheck>().is_some();
        if !self.is_health_check {
            self.reporter.metrics.count_response(response.status(), response.headers(), self.result, elapsed);
        }
        let target = self.target.take();
        if let Some(counters) = self.counters.as_ref().filter(|_| !response.status().is_success())
            && let Some(cause) = response.extensions().get::<Declined>()
        {
            counters.count_declined(response.status(), *cause);
        } else if let Some(counters) = &self.counters {
            let path = target.as_ref().map_or("", PathAndQuery::path);
            counters.count_response_to(
                Some(self.client),
                response.status(),
                self.result,
                without_secret(path),
            );
            let url = target.as_ref().map_or("", PathAndQuery::as_str);
            if let Some(failure) = FailedResponse::of_head(response.status(), self.result, url, self.client) {
                let is_at_limit = response.extensions().get::<RefusedAtLimit>().is_some();
                counters.count_failure(if is_at_limit { failure.at_limit() } else { failure });
            } else if self.result.is_miss() && !has_arrived(response) {
                let failure = FailedResponse::of_body(Some(url), self.client);
                self.body_failure = Some(Box::new(failure));
                if !is_endless(response.headers(), response.body()) {
                    let has_length = response.headers().contains_key(header::CONTENT_LENGTH);
                    let body = std::mem::take(response.body_mut());
                    *response.body_mut() = Wait::watch_body(counters, failure, body, has_length);
                }
            }
        }
        if let Some(entry) = &mut self.log_entry {
            entry.first_byte = Some(elapsed);
            entry.cache = own_cache_status(response).map(header_text);
            self.refused =
                match response.extensions().get::<Declined>().filter(|_| !response.status().is_success()) {
                    Some(Declined::Access) => Some("access"),
                    Some(Declined::Budget) => Some("budget"),
                    None => response.extensions().get::<RefusedAtLimit>().map(|_| "limit"),
                };
        }
    }

    /// Counts response bytes that were sent.
    pub(in crate::server) fn add_sent(&mut self, size: u64) {
        self.sent = self.sent.saturating_add(size);
    }

    /// Ends the record like [`Self::end_complete`], once the whole response is written to the socket.
    pub(in crate::server) fn end_when_written(mut self: Box<Self>) {
        self.reclaim_permits();
        let connection_stats = Arc::clone(&self.connection_stats);
        connection_stats.end_when_written(self);
    }

    /// Counts the response as complete, and writes it to the access log.
    pub(in crate::server) fn end_complete(mut self: Box<Self>) {
        self.report(None, "");
    }

    /// Ends the record of a truncated response, and marks the connection to be reset.
    pub(in crate::server) fn abort(mut self: Box<Self>, reason: AbortReason, details: &str) {
        self.connection_stats.set_truncated();
        self.report(Some(reason), details);
    }

    /// Writes the request to the metrics and the access log. `aborted` is the reason if the response is truncated.
    fn report(&mut self, aborted: Option<AbortReason>, details: &str) {
        self.is_reported = true;
        self.connection_stats.end_request();
        self.reclaim_permits();
        if !self.is_health_check {
            self.reporter.metrics.count_sent(self.sent, self.result);
        }
        if let Some(counters) = &self.counters {
            counters.count_body(self.result, ByteCount::new(self.sent));
            if matches!(aborted, Some(AbortReason::Content))
                && !self.revocation.as_ref().is_some_and(Revocation::has_occurred)
                && self.status.is_some_and(|status| status.is_success())
            {
                let known = self.body_failure.as_deref().copied();
                counters.count_failure(known.unwrap_or_else(|| FailedResponse::of_body(None, self.client)));
            }
        }
        if let Some(reason) = aborted {
            self.reporter.metrics.count_aborted(reason);
        } else {
            self.reporter.metrics.gate().record_duration(|| self.began.elapsed());
        }
        if let Some(root) = &self.served_root
            && self.sent > 0
        {
            (self.reporter.on_served)(root, ByteCount::new(self.sent), self.client);
        }
        let Some(mut entry) = self.log_entry.take() else { return };
        entry.status = self.status.map_or(CLIENT_CLOSED_REQUEST, |status| status.as_u16());
        entry.sent = self.sent;
        entry.duration = self.began.elapsed();
        entry.aborted = aborted.map(|reason| {
            if details.is_empty() {
                reason.label().to_owned()
            } else {
                format!("{}: {details}", reason.label())
            }
        });
        if let Some(log) = &self.reporter.log {
            log.write(&entry);
        }
        let followed = self.reporter.metrics.followed();
        if followed.is_followed() && !self.is_health_check {
            let mut request = entry.into_followed(self.result);
            request.refused = self.refused.map(str::to_owned);
            followed.push(request, Instant::now());
        }
    }
}

impl Drop for RequestRecord {
    fn drop(&mut self) {
        if self.is_reported {
            return;
        }
        if std::thread::panicking() {
            self.connection_stats.set_truncated();
        }
        let reason = self.stream_stats.as_ref().and_then(|stats| stats.abort_reason());
        let reason = reason.or_else(|| self.connection_stats.abort_reason());
        self.report(Some(reason.unwrap_or(AbortReason::Disconnected)), "");
    }
}

impl RequestHead<'_> {
    /// Creates the access log entry, without the fields of the response.
    fn log_entry(&self) -> LogEntry {
        let headers = &self.parts.headers;
        let uri = &self.parts.uri;
        let target = uri.path_and_query().map_or_else(|| uri.path(), PathAndQuery::as_str);
        let host = match uri.authority() {
            Some(authority) => Some(truncate(authority.as_str())),
            None => headers.get(header::HOST).map(header_text),
        };
        LogEntry {
            time: SystemTime::now(),
            id: self.id.to_str().unwrap_or_default().to_owned(),
            client: self.client,
            method: truncate(self.parts.method.as_str()),
            host,
            target: truncate(without_secret(target)),
            version: self.parts.version,
            user_agent: headers.get(header::USER_AGENT).map(header_text),
            referer: headers.get(header::REFERER).map(|url| without_secret(&header_text(url)).to_owned()),
            range: headers.get(header::RANGE).map(header_text),
            cache: None,
            status: 0,
            sent: 0,
            duration: Duration::ZERO,
            first_byte: None,
            aborted: None,
        }
    }
}

/// Returns up to [`MAX_LOGGED_LENGTH`] bytes of a header value as a string, with invalid UTF-8 replaced.
fn header_text(value: &HeaderValue) -> String {
    let bytes = value.as_bytes();
    let bytes = bytes.get(..MAX_LOGGED_LENGTH).unwrap_or(bytes);
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns at most [`MAX_LOGGED_LENGTH`] bytes of a string.
fn truncate(text: &str) -> String {
    let end = text.floor_char_boundary(MAX_LOGGED_LENGTH);
    text.get(..end).unwrap_or_default().to_owned()
}
