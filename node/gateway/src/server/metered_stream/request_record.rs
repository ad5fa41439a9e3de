//! The record of a request, which is reported exactly once, regardless of how the request ends: to the access log, to
//! the metrics, and to the node, which counts the bytes sent for each root.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use axum::body::Body;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use pop_dag::Cid;
use pop_units::ByteCount;

use crate::extensions::ServedRoot;
use crate::metrics::{AbortReason, GatewayMetrics};
use crate::server::access_log::{AccessLogger, LogEntry};
use crate::server::client_limits::RequestPermit;
use crate::server::http2_streams::StreamStats;
use crate::server::metered_stream::ConnectionStats;

/// The status that is logged if the client disconnects before there is a response, as in nginx.
const CLIENT_CLOSED_REQUEST: u16 = 499;

/// The maximum length of a logged header value or URL, in bytes.
const MAX_LOGGED_LENGTH: usize = 2048;

const CACHE_STATUS: HeaderName = HeaderName::from_static("cache-status");

/// A callback that receives the root of the content that was sent, the number of bytes, and the client's address.
pub(in crate::server) type OnServed = dyn Fn(&Cid, ByteCount, IpAddr) + Send + Sync;

/// The metrics and the access log, to which finished requests are reported.
pub(in crate::server) struct RequestLog {
    pub(in crate::server) metrics: GatewayMetrics,
    pub(in crate::server) log: Option<AccessLogger>,
    pub(in crate::server) on_served: Box<OnServed>,
}

/// The record of a request in progress. Dropping it reports that the response was aborted.
pub(in crate::server) struct RequestRecord {
    reporter: Arc<RequestLog>,
    connection_stats: Arc<ConnectionStats>,
    /// `None` for HTTP/1.
    stream_stats: Option<Arc<StreamStats>>,
    permit: Option<RequestPermit>,
    client: IpAddr,
    id: HeaderValue,
    began: Instant,
    status: Option<StatusCode>,
    sent: u64,
    is_hit: bool,
    served_root: Option<Cid>,
    /// `None` without an access log.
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
    ) -> Self {
        let log_entry = reporter.log.is_some().then(|| Box::new(head.log_entry()));
        Self {
            reporter: Arc::clone(reporter),
            connection_stats: Arc::clone(connection_stats),
            stream_stats,
            permit: None,
            client: head.client,
            id: head.id.clone(),
            began: head.began,
            status: None,
            sent: 0,
            is_hit: false,
            served_root: None,
            log_entry,
            is_reported: false,
        }
    }

    /// Stores the permit of the request, which is released when the request ends.
    pub(in crate::server) fn set_permit(&mut self, permit: RequestPermit) {
        self.permit = Some(permit);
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
    pub(in crate::server) fn set_response(&mut self, response: &Response<Body>) {
        let elapsed = self.began.elapsed();
        self.status = Some(response.status());
        self.served_root = response.extensions().get::<ServedRoot>().map(|root| root.0);
        self.is_hit = self.reporter.metrics.count_response(response.status(), response.headers(), elapsed);
        if let Some(entry) = &mut self.log_entry {
            entry.first_byte = Some(elapsed);
            entry.cache = header_text(response.headers(), &CACHE_STATUS);
        }
    }

    /// Counts response bytes that were sent.
    pub(in crate::server) fn add_sent(&mut self, size: u64) {
        self.sent = self.sent.saturating_add(size);
    }

    /// Ends the record like [`Self::end_complete`], once the whole response is written to the socket.
    pub(in crate::server) fn end_when_written(self) {
        let connection_stats = Arc::clone(&self.connection_stats);
        connection_stats.end_when_written(self);
    }

    /// Counts the response as complete, and writes it to the access log.
    pub(in crate::server) fn end_complete(mut self) {
        self.report(None, "");
    }

    /// Ends the record of a truncated response, and marks the connection to be reset.
    pub(in crate::server) fn abort(mut self, reason: AbortReason, details: &str) {
        self.connection_stats.set_truncated();
        self.report(Some(reason), details);
    }

    /// Writes the request to the metrics and the access log. `aborted` is the reason if the response is truncated.
    fn report(&mut self, aborted: Option<AbortReason>, details: &str) {
        self.is_reported = true;
        self.connection_stats.end_request();
        self.reporter.metrics.count_sent(self.sent);
        if self.is_hit {
            self.reporter.metrics.count_sent_for_hit(self.sent);
        }
        if let Some(reason) = aborted {
            self.reporter.metrics.count_aborted(reason);
        }
        if let Some(root) = &self.served_root
            && self.sent > 0
        {
            (self.reporter.on_served)(root, ByteCount::new(self.sent), self.client);
        }
        let Some((mut entry, log)) = self.log_entry.take().zip(self.reporter.log.as_ref()) else { return };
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
        log.write(&entry);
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
        let target = uri.path_and_query().map_or_else(|| uri.path(), http::uri::PathAndQuery::as_str);
        let host = match uri.authority() {
            Some(authority) => Some(truncate(authority.as_str())),
            None => header_text(headers, &header::HOST),
        };
        LogEntry {
            time: SystemTime::now(),
            id: self.id.to_str().unwrap_or_default().to_owned(),
            client: self.client,
            method: truncate(self.parts.method.as_str()),
            host,
            target: truncate(target),
            version: self.parts.version,
            user_agent: header_text(headers, &header::USER_AGENT),
            referer: header_text(headers, &header::REFERER),
            range: header_text(headers, &header::RANGE),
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
fn header_text(headers: &HeaderMap, name: &HeaderName) -> Option<String> {
    let bytes = headers.get(name)?.as_bytes();
    let bytes = bytes.get(..MAX_LOGGED_LENGTH).unwrap_or(bytes);
    Some(String::from_utf8_lossy(bytes).into_owned())
}

/// Returns at most [`MAX_LOGGED_LENGTH`] bytes of a string.
fn truncate(text: &str) -> String {
    let end = text.floor_char_boundary(MAX_LOGGED_LENGTH);
    text.get(..end).unwrap_or_default().to_owned()
}
