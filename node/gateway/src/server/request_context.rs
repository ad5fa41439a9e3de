//! One request on a connection: its limits, the call of the handler, and its record.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use axum::body::Body;
use http::header::{CONNECTION, RETRY_AFTER, TE};
use http::{HeaderValue, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use pop_limiter::{Meter, RemoteEndpoint, client_network};
use tracing::Instrument;

use crate::error::HttpError;
use crate::extensions::{ClientConnection, NoTimeLimit, Relayed, RequestTransport, Upgrade, UploadState};
use crate::headers::{X_REQUEST_ID, has_directive};
use crate::metrics::RejectReason;
use crate::peer::Peer;
use crate::server::client_limits::{Rejection, SLOW_UPLOAD};
use crate::server::http2_streams::StreamStats;
use crate::server::metered_stream::ConnectionStats;
use crate::server::metered_stream::request_record::{RequestHead, RequestRecord};
use crate::server::request_permits::{RequestPermits, StreamKind, StreamLimits};
use crate::server::response_body::{Delivery, ResponseBody};
use crate::server::upgrade::{AcceptedUpgrade, PendingUpgrade, requested_upgrade};
use crate::server::{ServerState, request_body};

/// The maximum size of a request head in bytes; larger ones are rejected with status 431.
pub(super) const MAX_HEAD: usize = 64 * 1024;

/// The `Retry-After` value once the monthly traffic cap is reached. The operator may raise the cap at any time.
const TRAFFIC_RETRY_AFTER: Duration = Duration::from_secs(3600);

/// The remote address and the transport of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionInfo {
    pub(super) peer: SocketAddr,
    pub(super) is_tls: bool,
}

/// What the server needs to handle and log a request: its connection, limits and upgrade.
pub(super) struct RequestContext {
    /// Whether the connection belongs to a replaced generation, and closes after this request.
    pub(super) is_last: bool,
    pub(super) state: Arc<ServerState>,
    pub(super) connection_stats: Arc<ConnectionStats>,
    /// `None` for HTTP/1.
    pub(super) stream_stats: Option<Arc<StreamStats>>,
    pub(super) info: ConnectionInfo,
    /// `None` if the connection cannot be upgraded.
    pub(super) upgrade: Option<PendingUpgrade>,
    pub(super) began: Instant,
}

impl RequestContext {
    /// Returns the handler's response to a request, or an error response if the request exceeds a limit. The returned
    /// body records how the response ends.
    pub(super) async fn respond(
        self,
        mut request: Request<Incoming>,
        logins: ClientConnection,
    ) -> Result<Response<ResponseBody>, Infallible> {
        let upgrade = self.upgrade.as_ref().zip(requested_upgrade(&request));
        let upgrade = upgrade.map(|(pending, kind)| (pending, kind, hyper::upgrade::on(&mut request)));
        let (mut parts, body) = request.into_parts();
        let state = &self.state;
        let id = state.request_ids.get_or_generate(&parts.headers);
        let client = state.handler.client_address(&parts.headers, self.info.peer.ip());
        let head = RequestHead { parts: &parts, id: &id, client, began: self.began };
        let mut record =
            RequestRecord::new(&state.reporter, &self.connection_stats, self.stream_stats.clone(), head);
        let accepts_trailers =
            parts.version == Version::HTTP_11 && has_directive(&parts.headers, &TE, "trailers");
        let delivery = Delivery { method: parts.method.clone(), accepts_trailers, stop: &state.stop };
        // Wrapped before the request can be rejected, so that an unread body is detected in that case, too.
        let mut meter = meter_for(state, client);
        let body = request_body::wrap(&mut parts, body, &self.connection_stats, meter.clone());
        self.connection_stats.wait_for_response_capacity().await;
        let mut response = match self.check_limits(&parts, client, upgrade.is_some()) {
            Ok(permits) => {
                record.set_permits(permits);
                let mut request = Request::from_parts(parts, body);
                if self.info.is_tls {
                    request.extensions_mut().insert(RequestTransport { is_tls: true });
                }
                let peer = self.peer(logins);
                if let Some((_, kind, _)) = upgrade {
                    request.extensions_mut().insert(kind);
                }
                match request.extensions().get::<Arc<UploadState>>().cloned() {
                    // Boxed, so that other requests do not reserve memory for its timer.
                    Some(upload) => {
                        Box::pin(self.call_with_upload(request, peer, &id, &upload, &mut record)).await
                    }
                    None => self.call_handler(request, peer, &id).await,
                }
            }
            Err(rejection) => {
                // Small, and must be sent even if the traffic cap is reached.
                meter = None;
                let mut response = state.handler.reject(rejection.into());
                if let Some(counters) = state.handler.find_counters(&parts, self.info.peer.ip()) {
                    response.extensions_mut().insert(counters);
                }
                response
            }
        };
        self.apply_extensions(&response, &mut record);
        if let Some((pending, kind, stream)) = upgrade
            && response.extensions().get::<Upgrade>() == Some(&kind)
        {
            record.keep_upgrade_permit();
            let client = SocketAddr::new(client, self.info.peer.port());
            pending.set(AcceptedUpgrade { kind, client, stream, origin: response.extensions_mut().remove() });
        }
        response.headers_mut().insert(X_REQUEST_ID, id);
        if (self.is_last || state.is_stopping())
            && self.stream_stats.is_none()
            && response.extensions().get::<Upgrade>().is_none()
        {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        record.set_response(&mut response);
        Ok(ResponseBody::wrap(response, &delivery, self.stream_stats, record, meter))
    }

    /// Lifts the limits that the handler has declared not to apply to its response.
    fn apply_extensions(&self, response: &Response<Body>, record: &mut RequestRecord) {
        if response.extensions().get::<NoTimeLimit>().is_some() {
            self.remove_time_limit();
        }
        if response.extensions().get::<Relayed>().is_some() {
            self.count_as_connection(record);
        }
    }

    fn peer(&self, logins: ClientConnection) -> Peer {
        // Neither TLS nor HTTP/2 nor a tunnel. Other systems do not report what an interrupted call has sent.
        let can_send_files = !self.info.is_tls && self.upgrade.is_some() && cfg!(target_os = "linux");
        Peer {
            address: self.info.peer.ip(),
            logins: Some(logins),
            spans: can_send_files.then(|| Arc::clone(&self.connection_stats.spans)),
        }
    }

    /// Calls the handler, in a tracing span with the request ID if spans are enabled.
    async fn call_handler(&self, request: Request<Body>, peer: Peer, id: &HeaderValue) -> Response<Body> {
        let span = tracing::debug_span!("request", id = id.to_str().unwrap_or_default());
        let response = Arc::clone(&self.state.handler).handle(request, peer);
        if span.is_disabled() { response.await } else { response.instrument(span).await }
    }

    /// Calls the handler for a request with a body. If a slow client keeps the handler of a route waiting, the request counts
    /// as a connection, and may take any time.
    async fn call_with_upload(
        &self,
        request: Request<Body>,
        peer: Peer,
        id: &HeaderValue,
        upload: &UploadState,
        record: &mut RequestRecord,
    ) -> Response<Body> {
        let mut response = pin!(self.call_handler(request, peer, id));
        let mut period = self.state.client_limits.slow_upload_time();
        loop {
            if let Ok(response) = tokio::time::timeout(period, response.as_mut()).await {
                return response;
            }
            if upload.is_for_handler.load(Ordering::Relaxed) && upload.is_waiting.load(Ordering::Relaxed) {
                self.remove_time_limit();
                self.count_as_connection(record);
                period = SLOW_UPLOAD;
            } else if upload.ended.get().is_some() {
                period = SLOW_UPLOAD;
            }
        }
    }

    fn remove_time_limit(&self) {
        match &self.stream_stats {
            Some(stream_stats) => stream_stats.remove_time_limit(),
            None => self.connection_stats.remove_time_limit(),
        }
    }

    /// Releases the permit of a request that goes on at the pace of its client or its origin.
    fn count_as_connection(&self, record: &mut RequestRecord) {
        let limits = stream_limits(&self.state, &self.connection_stats, self.info);
        record.count_as_connection(&limits, StreamKind::Open);
    }

    /// Checks the size of the request head and the traffic cap, and acquires the permits for the request.
    fn check_limits(
        &self,
        parts: &http::request::Parts,
        client: IpAddr,
        is_upgrade: bool,
    ) -> Result<RequestPermits, Rejection> {
        // In HTTP/1, each header has four bytes of separators.
        let size = |(name, value): (&http::HeaderName, &HeaderValue)| name.as_str().len() + value.len() + 4;
        if parts.headers.iter().map(size).sum::<usize>() > MAX_HEAD {
            self.state.reporter.metrics.count_rejected(RejectReason::Head);
            return Err(Rejection { reason: RejectReason::Head, retry_after: Duration::ZERO });
        }
        if self.state.limits.shaper.is_cap_reached() && !client.to_canonical().is_loopback() {
            self.state.reporter.metrics.count_rejected(RejectReason::Traffic);
            return Err(Rejection { reason: RejectReason::Traffic, retry_after: TRAFFIC_RETRY_AFTER });
        }
        let permit = self.state.client_limits.acquire_request(client, self.began)?;
        let mut permits = RequestPermits::new(permit, client, self.stream_stats.is_some());
        if is_upgrade && stream_limits(&self.state, &self.connection_stats, self.info).is_proxied(client) {
            permits.proxied = Some(self.state.client_limits.acquire_proxied_upgrade(client)?);
        }
        Ok(permits)
    }
}

impl From<Rejection> for HttpError {
    fn from(rejection: Rejection) -> Self {
        let message = match rejection.reason {
            RejectReason::Head => {
                let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
                return Self::new(status, "the request headers are larger than 64 KiB");
            }
            RejectReason::Traffic => {
                let error = Self::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "the monthly traffic cap of this node is reached",
                );
                return error.with_retry_after(rejection.retry_after.as_secs());
            }
            RejectReason::Rate => "too many requests per second from your address",
            RejectReason::AddressRequests | RejectReason::AddressConnections => {
                "too many concurrent requests from your address"
            }
            RejectReason::Requests | RejectReason::Connections => "too many concurrent requests",
        };
        let seconds = rejection.retry_after.as_millis().div_ceil(1000).max(1);
        let seconds = HeaderValue::from(u64::try_from(seconds).unwrap_or(u64::MAX));
        Self::new(StatusCode::TOO_MANY_REQUESTS, message).with_header(RETRY_AFTER, seconds)
    }
}

/// Returns the limits for the open streams of a connection.
pub(super) fn stream_limits(
    state: &ServerState,
    stats: &ConnectionStats,
    info: ConnectionInfo,
) -> StreamLimits {
    let peer = info.peer.ip();
    StreamLimits {
        limits: Arc::clone(&state.client_limits),
        peer,
        is_proxy: state.handler.is_trusted_proxy(peer),
        has_covered_stream: Arc::clone(&stats.has_covered_stream),
        waiting_for_client: stats.waiting_for_client.clone(),
    }
}

/// Returns the meter for the traffic of a client, or `None` for a client on this machine, whose traffic uses no network.
pub(super) fn meter_for(state: &ServerState, client: IpAddr) -> Option<Meter> {
    let is_remote = !client.to_canonical().is_loopback();
    is_remote.then(|| state.limits.shaper.meter(RemoteEndpoint::Client(client_network(client))))
}
