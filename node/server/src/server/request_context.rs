//! One request on a connection: its limits, the call of the handler, and its record.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use axum::body::Body;
use futures::future::BoxFuture;
use http::header::{CONNECTION, RETRY_AFTER, TE};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use pop_task::limiter::{Meter, RemoteEndpoint, client_network};
use tracing::Instrument;

use crate::error::HttpError;
use crate::extensions::{
    ClientConnection, LoginChallenge, NoTimeLimit, Relayed, RequestTransport, Upgrade, UploadState,
    has_arrived,
};
use crate::headers::{X_REQUEST_ID, has_directive};
use crate::metrics::RejectReason;
use crate::peer::Peer;
use crate::request::client::uses_network;
use crate::server::client_limits::{Rejection, SLOW_UPLOAD};
use crate::server::http2_streams::StreamStats;
use crate::server::metered_stream::ConnectionStats;
use crate::server::metered_stream::request_record::{RequestHead, RequestRecord};
use crate::server::request_permits::{RequestPermits, StreamKind, StreamLimits};
use crate::server::response_body::{Delivery, ResponseBody};
use crate::server::upgrade::{AcceptedUpgrade, PendingUpgrade, requested_upgrade};
use crate::server::{ServerState, request_body};

/// The size in bytes up to which an unread body usually arrives with its head, so that hyper can skip it.
const MAX_DRAINED: u64 = 4 << 10;

/// The maximum size of a request head in bytes; larger ones are rejected with status 431.
pub(super) const MAX_HEAD: usize = 64 * 1024;

/// The `Retry-After` value once the monthly traffic cap is reached. The operator may raise the cap at any time.
const TRAFFIC_RETRY_AFTER: Duration = Duration::from_secs(3600);

/// The remote address and the transport of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionInfo {
    /// See [`Peer::is_for_registries`].
    pub(super) is_for_registries: bool,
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

/// What the server keeps of a request until its response begins.
struct Exchange {
    record: Box<RequestRecord>,
    id: HeaderValue,
    client: IpAddr,
    method: Method,
    accepts_trailers: bool,
    meter: Option<Meter>,
    /// The upgrade that the client asks for, if the connection supports it.
    upgrade: Option<(Upgrade, OnUpgrade)>,
}

impl RequestContext {
    /// Returns the handler's response to a request, or an error response if the request exceeds a limit. The returned
    /// body records how the response ends.
    ///
    /// Each hit allocates and copies this future. So it is no `async fn`, which would hold the request several times.
    pub(super) fn respond(
        self,
        mut request: Request<Incoming>,
        logins: ClientConnection,
    ) -> impl Future<Output = Result<Response<ResponseBody>, Infallible>> {
        let upgrade = requested_upgrade(&request).filter(|_| self.upgrade.is_some());
        let upgrade = upgrade.map(|kind| (kind, hyper::upgrade::on(&mut request)));
        let (mut parts, body) = request.into_parts();
        let mut exchange = self.begin(&parts, upgrade);
        // Wrapped before the request can be rejected, so that an unread body is detected in that case, too.
        let body = request_body::wrap(&mut parts, body, &self.connection_stats, exchange.meter.clone());
        async move {
            self.connection_stats.wait_for_response_capacity().await;
            let response = match self.check_limits(&parts, exchange.client, exchange.upgrade.is_some()) {
                Ok(permits) => {
                    exchange.record.set_permits(permits);
                    let upload = parts.extensions.get::<Arc<UploadState>>().cloned();
                    let is_large =
                        http_body::Body::size_hint(&body).upper().is_none_or(|size| size > MAX_DRAINED);
                    let response = self.call_handler(Request::from_parts(parts, body), logins, &exchange);
                    match upload {
                        // Boxed, so that other requests do not reserve memory for its timer.
                        Some(upload) => {
                            let mut response =
                                Box::pin(self.watch_upload(response, &upload, &mut exchange.record)).await;
                            let is_unfinished = upload.ended.get().is_none()
                                && (is_large || upload.is_waiting.load(Ordering::Relaxed));
                            // hyper closes the connection if the rest is never read. A login cannot go on with another one.
                            if is_unfinished && response.extensions().get::<LoginChallenge>().is_none() {
                                self.announce_close(&mut response);
                            }
                            response
                        }
                        None => response.await,
                    }
                }
                Err(rejection) => {
                    // Small, and must be sent even if the traffic cap is reached.
                    exchange.meter = None;
                    self.reject(rejection, &parts)
                }
            };
            Ok(self.finish(exchange, response))
        }
    }

    fn begin(&self, parts: &Parts, upgrade: Option<(Upgrade, OnUpgrade)>) -> Exchange {
        let state = &self.state;
        let id = state.request_ids.get_or_generate(&parts.headers);
        let client = state.handler.client_address(&parts.headers, self.info.peer.ip());
        let head = RequestHead { parts, id: &id, client, began: self.began };
        let record =
            RequestRecord::new(&state.reporter, &self.connection_stats, self.stream_stats.clone(), head);
        Exchange {
            record,
            id,
            client,
            method: parts.method.clone(),
            accepts_trailers: parts.version == Version::HTTP_11
                && has_directive(&parts.headers, &TE, "trailers"),
            meter: if !uses_network(client, &parts.headers) {
                None
            } else if client == self.info.peer.ip().to_canonical() {
                Some(self.connection_stats.meter.get_or_init(|| meter_for(state, client)).clone())
            } else {
                Some(meter_for(state, client))
            },
            upgrade,
        }
    }

    fn reject(&self, rejection: Rejection, parts: &Parts) -> Response<Body> {
        let mut response = self.state.handler.reject(rejection.into());
        if let Some(counters) = self.state.handler.find_counters(parts, self.info.peer.ip()) {
            response.extensions_mut().insert(counters);
        }
        response
    }

    /// Adds the server's headers to a response, records its head, and wraps its body.
    fn finish(self, exchange: Exchange, mut response: Response<Body>) -> Response<ResponseBody> {
        let Exchange { mut record, id, client, method, accepts_trailers, meter, upgrade } = exchange;
        self.apply_extensions(&response, &mut record);
        if let Some((pending, (kind, stream))) = self.upgrade.as_ref().zip(upgrade)
            && response.extensions().get::<Upgrade>() == Some(&kind)
        {
            record.keep_upgrade_permit();
            let client = SocketAddr::new(client, self.info.peer.port());
            let revocation = response.extensions_mut().remove().unwrap_or_default();
            pending.set(AcceptedUpgrade {
                revocation,
                kind,
                client,
                stream,
                origin: response.extensions_mut().remove(),
                meter: meter.clone(),
            });
        }
        response.headers_mut().insert(X_REQUEST_ID, id);
        if self.is_last || self.state.is_stopping() {
            self.announce_close(&mut response);
        }
        record.set_response(&mut response);
        let delivery = Delivery { method, accepts_trailers, stop: &self.state.stop };
        ResponseBody::wrap(response, &delivery, self.stream_stats, record, meter)
    }

    /// Tells an HTTP/1 client to send no further request on the connection.
    fn announce_close(&self, response: &mut Response<Body>) {
        if self.stream_stats.is_none() && response.extensions().get::<Upgrade>().is_none() {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }

    /// Lifts the limits that the handler has declared not to apply to its response.
    fn apply_extensions(&self, response: &Response<Body>, record: &mut RequestRecord) {
        if response.extensions().get::<NoTimeLimit>().is_some() {
            self.remove_time_limit();
        }
        if response.extensions().get::<Relayed>().is_some() && !has_arrived(response) {
            self.count_as_connection(record);
        }
    }

    fn peer(&self, logins: ClientConnection) -> Peer {
        // Neither TLS nor HTTP/2 nor a tunnel. Other systems do not report what an interrupted call has sent.
        let can_send_files = !self.info.is_tls && self.upgrade.is_some() && cfg!(target_os = "linux");
        Peer {
            address: self.info.peer.ip(),
            is_for_registries: self.info.is_for_registries,
            logins: Some(logins),
            spans: can_send_files.then(|| Arc::clone(&self.connection_stats.spans)),
        }
    }

    /// Calls the handler, in a tracing span with the request ID if spans are enabled.
    fn call_handler(
        &self,
        mut request: Request<Body>,
        logins: ClientConnection,
        exchange: &Exchange,
    ) -> BoxFuture<'static, Response<Body>> {
        if self.info.is_tls {
            request.extensions_mut().insert(RequestTransport { is_tls: true });
        }
        if let Some((kind, _)) = exchange.upgrade {
            request.extensions_mut().insert(kind);
        }
        let span = tracing::debug_span!("request", id = exchange.id.to_str().unwrap_or_default());
        let response = super::dispatch(
            self.state.challenges.as_ref(),
            Arc::clone(&self.state.handler),
            request,
            self.peer(logins),
        );
        if span.is_disabled() { response } else { Box::pin(response.instrument(span)) }
    }

    /// Waits for the response to a request with a body. If a slow client keeps the handler of a route waiting, the request
    /// counts as a connection, and may take any time.
    async fn watch_upload(
        &self,
        mut response: BoxFuture<'static, Response<Body>>,
        upload: &UploadState,
        record: &mut RequestRecord,
    ) -> Response<Body> {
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
        parts: &Parts,
        client: IpAddr,
        is_upgrade: bool,
    ) -> Result<RequestPermits, Rejection> {
        // In HTTP/1, each header has four bytes of separators.
        let size = |(name, value): (&http::HeaderName, &HeaderValue)| name.as_str().len() + value.len() + 4;
        if parts.headers.iter().map(size).sum::<usize>() > MAX_HEAD {
            self.state.reporter.metrics.count_rejected(RejectReason::Head);
            return Err(Rejection { reason: RejectReason::Head, retry_after: Duration::ZERO });
        }
        if self.state.limits.shaper.is_cap_reached() && uses_network(client, &parts.headers) {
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

/// Returns the meter for the traffic of a client.
fn meter_for(state: &ServerState, client: IpAddr) -> Meter {
    state.limits.shaper.meter(RemoteEndpoint::Client(client_network(client)))
}
