//! An HTTP/1 or HTTP/2 connection over any stream, with timeouts and graceful shutdown.

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::{Duration, Instant};

use axum::body::Body;
use http::header::{CONNECTION, RETRY_AFTER, TE, UPGRADE};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto;
use pop_limiter::{Meter, RemoteEndpoint, client_network};
use soketto::handshake::http::is_upgrade_request;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Interval, MissedTickBehavior, interval_at};
use tracing::Instrument;

use crate::error::HttpError;
use crate::extensions::{
    ClientConnection, NoTimeLimit, OriginSocket, Relayed, RequestTransport, Upgrade, UploadState,
};
use crate::headers::has_directive;
use crate::metrics::{AbortReason, RejectReason};
use crate::server::client_limits::{Rejection, RequestPermit};
use crate::server::http2_streams::{StreamExecutor, StreamStats};
use crate::server::joined_writes::JoinedWrites;
use crate::server::metered_stream::ConnectionStats;
use crate::server::metered_stream::request_record::{RequestHead, RequestRecord};
use crate::server::request_id::X_REQUEST_ID;
use crate::server::request_lines::RequestLines;
use crate::server::response_body::{Delivery, ResponseBody};
use crate::server::timeouts::{ConnectionTimeouts, check_interval};
use crate::server::{ServerState, relay, request_body};
use crate::settings::Limits;

/// The maximum size of a request head in bytes; larger ones are rejected with status 431.
const MAX_HEAD: usize = 64 * 1024;

/// The size of the HTTP/1 buffers in each direction. It is larger than the maximum head, so that the gateway itself can
/// reject a URL that is too long (414); above 64 KiB, hyper does so.
const HTTP1_BUFFER: usize = 96 * 1024;

/// The maximum number of concurrent streams of an HTTP/2 connection.
const MAX_STREAMS: u32 = 100;

/// The number of bytes that an HTTP/2 client may send on a stream before they are read. It allows an upload 5 MB/s
/// over a round trip of 50 ms.
///
/// It also bounds the memory for unread uploads, because each open stream has a permit for a request or a connection. With the
/// default limits, that is 512 MiB for all requests and 2 GiB for all connections, and 384 MiB for one address.
const STREAM_WINDOW: u32 = 256 * 1024;

/// The same limit for all streams of a connection together, which unread streams must never use up. It is twice their sum,
/// because h2 announces free space only once that is half of the remaining window.
const CONNECTION_WINDOW: u32 = 2 * MAX_STREAMS * STREAM_WINDOW;

/// The maximum number of bytes that an HTTP/2 stream buffers before they are sent.
const STREAM_SEND_BUFFER: usize = 64 * 1024;

/// The maximum number of streams that a client may reset before they are accepted. More indicate an attack
/// (CVE-2023-44487).
const MAX_RESET_STREAMS: usize = 20;

/// The time after which an upload to a handler counts as a connection if it waits for its client.
const SLOW_UPLOAD: Duration = Duration::from_secs(5);

/// The `Retry-After` value once the monthly traffic cap is reached. The operator may raise the cap at any time.
const TRAFFIC_RETRY_AFTER: Duration = Duration::from_secs(3600);

/// The remote address and the transport of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionInfo {
    pub(super) peer: SocketAddr,
    pub(super) is_tls: bool,
}

/// A stream that carries HTTP. Boxed, because hyper's code would otherwise be compiled for each type of stream.
pub(super) type HttpStream = Box<dyn ReadWrite>;

/// A stream that can be read and written.
pub(super) trait ReadWrite: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ReadWrite for S {}

/// Returns the hyper configuration for HTTP/1 and HTTP/2 connections.
fn http_builder(executor: StreamExecutor) -> auto::Builder<StreamExecutor> {
    let mut builder = auto::Builder::new(executor);
    // `ConnectionTimeouts` limits the time for a head; hyper's timeout also includes the time between requests.
    builder.http1().header_read_timeout(None).max_buf_size(HTTP1_BUFFER).writev(true);
    builder
        .http2()
        .max_concurrent_streams(MAX_STREAMS)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(u32::try_from(MAX_HEAD).unwrap_or(u32::MAX))
        .max_send_buf_size(STREAM_SEND_BUFFER)
        .max_pending_accept_reset_streams(MAX_RESET_STREAMS)
        .max_local_error_reset_streams(MAX_RESET_STREAMS);
    builder
}

/// Serves the requests on a connection until it ends, including those in a tunnel if the client opens one. If the
/// connection changes its protocol, relays it to the origin of its zone, or passes it to the handler.
pub(super) async fn serve_connection(
    state: Arc<ServerState>,
    stream: HttpStream,
    stats: Arc<ConnectionStats>,
    info: ConnectionInfo,
) {
    let pending = PendingUpgrade::default();
    serve_http(Arc::clone(&state), stream, Arc::clone(&stats), info, Some(&pending)).await;
    let Some(AcceptedUpgrade { kind, client, stream, origin }) = pending.take() else { return };
    let Ok(Ok(stream)) = tokio::time::timeout(state.limits.head_timeout, stream).await else { return };
    let stream = TokioIo::new(stream);
    match kind {
        Upgrade::Tunnel => {
            // The counters and limits of the connection still apply. Requests in the tunnel count as plain HTTP, even if
            // the connection uses TLS, and cannot upgrade it again.
            let info = ConnectionInfo { is_tls: false, ..info };
            serve_http(state, Box::new(stream), stats, info, None).await;
        }
        Upgrade::WebSocket | Upgrade::Other => match origin {
            Some(origin) => {
                // Boxed, so that other connections do not reserve its memory.
                Box::pin(relay::relay(&state, &stats, stream, origin, meter_for(&state, client.ip()))).await;
            }
            None => state.handler.accept_web_socket(stream, client),
        },
    }
}

/// A protocol upgrade that the handler has accepted.
struct AcceptedUpgrade {
    kind: Upgrade,
    /// The client's address. Behind a proxy, the port is that of the proxy.
    client: SocketAddr,
    stream: OnUpgrade,
    origin: Option<OriginSocket>,
}

/// The protocol upgrade that follows the current request, if the handler has accepted one.
#[derive(Clone, Default)]
struct PendingUpgrade(Arc<Mutex<Option<AcceptedUpgrade>>>);

impl PendingUpgrade {
    /// Stores the protocol upgrade that the handler has accepted.
    fn set(&self, upgrade: AcceptedUpgrade) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(upgrade);
    }

    /// Removes and returns the accepted protocol upgrade, if there is one.
    fn take(&self) -> Option<AcceptedUpgrade> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Returns the meter for the traffic of a client, or `None` for a client on this machine, whose traffic uses no network.
fn meter_for(state: &ServerState, client: IpAddr) -> Option<Meter> {
    let is_remote = !client.to_canonical().is_loopback();
    is_remote.then(|| state.limits.shaper.meter(RemoteEndpoint::Client(client_network(client))))
}

/// Returns the protocol upgrade that an HTTP/1.1 request asks for.
fn requested_upgrade<B>(request: &Request<B>) -> Option<Upgrade> {
    match *request.method() {
        Method::CONNECT => Some(Upgrade::Tunnel),
        Method::GET if is_upgrade_request(request) => Some(Upgrade::WebSocket),
        _ => has_upgrade_offer(request).then_some(Upgrade::Other),
    }
}

/// Returns whether a request offers a protocol that may be relayed. `h2c` and `TLS` concern only the connection to this
/// server, and would let a client send requests to an origin that no filter has seen.
fn has_upgrade_offer<B>(request: &Request<B>) -> bool {
    let Some(Ok(protocols)) = request.headers().get(UPGRADE).map(HeaderValue::to_str) else { return false };
    let is_relayable = |protocol: &str| {
        let name = protocol.split('/').next().unwrap_or_default().trim();
        !["", "h2c", "tls"].iter().any(|refused| name.eq_ignore_ascii_case(refused))
    };
    request.version() == Version::HTTP_11
        && has_directive(request.headers(), &CONNECTION, "upgrade")
        && protocols.split(',').all(is_relayable)
}

/// Serves HTTP requests until the connection is upgraded, or is closed by the client, a timeout or the shutdown of the
/// server.
async fn serve_http(
    state: Arc<ServerState>,
    stream: HttpStream,
    stats: Arc<ConnectionStats>,
    info: ConnectionInfo,
    upgrade: Option<&PendingUpgrade>,
) {
    let is_blocked = Arc::clone(&stats.is_write_blocked);
    let executor = StreamExecutor::new(state.connections.clone(), Arc::clone(&state.limits), is_blocked);
    let builder = http_builder(executor.clone());
    let stream = JoinedWrites::new(stream);
    let sender = stream.sender();
    let stream = RequestLines::new(stream);
    let position = stream.position();
    let client_connection = ClientConnection::default();
    let service = service_fn(|mut request: Request<Incoming>| {
        request.extensions_mut().insert(client_connection.clone());
        let is_http2 = request.version() == Version::HTTP_2;
        stats.start_request(is_http2);
        if is_http2 {
            sender.start_joining();
        } else {
            position.start_request(&mut request);
        }
        let context = RequestContext {
            state: Arc::clone(&state),
            connection_stats: Arc::clone(&stats),
            stream_stats: is_http2.then(|| executor.start_stream()),
            info,
            upgrade: upgrade.cloned().filter(|_| !is_http2),
            began: Instant::now(),
        };
        // hyper reserves space for this future for the lifetime of the connection. Boxing reduces it to a pointer.
        Box::pin(context.respond(request))
    });
    let mut connection = pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
    let mut timeout_checks = TimeoutChecks::new(&state.limits, Arc::clone(&stats));
    let mut stop = pin!(state.stop.cancelled());
    let mut abort = pin!(state.abort.cancelled());
    let mut is_registered = false;
    let mut is_shutting_down = false;
    poll_fn(|context| {
        let is_done = connection.as_mut().poll(context).is_ready();
        if matches!(sender.poll_send(context), Poll::Ready(Err(_))) || is_done {
            return Poll::Ready(());
        }
        // One poll registers the task's waker. After that, reading the phase is cheaper than polling the tokens.
        if !is_registered {
            is_registered = true;
            let _ = (stop.as_mut().poll(context), abort.as_mut().poll(context));
        }
        if state.is_aborting() {
            stats.set_abort_reason(AbortReason::Shutdown);
            return Poll::Ready(());
        }
        let mut shut_down = state.is_draining();
        match timeout_checks.poll(context) {
            Poll::Ready(AbortReason::Idle) if !is_shutting_down => shut_down = true,
            Poll::Ready(reason) => {
                stats.set_abort_reason(reason);
                if stats.snapshot().requests_open == 0 {
                    state.reporter.metrics.count_aborted(reason);
                }
                return Poll::Ready(());
            }
            Poll::Pending => {}
        }
        if shut_down && !is_shutting_down {
            is_shutting_down = true;
            connection.as_mut().graceful_shutdown();
            context.waker().wake_by_ref();
        }
        Poll::Pending
    })
    .await;
}

/// The periodic checks whether a connection has exceeded a timeout.
struct TimeoutChecks {
    interval: Interval,
    timeouts: ConnectionTimeouts,
    stats: Arc<ConnectionStats>,
}

impl TimeoutChecks {
    fn new(limits: &Limits, stats: Arc<ConnectionStats>) -> Self {
        let period = check_interval(limits);
        let now = Instant::now();
        let mut interval = interval_at((now + period).into(), period);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { interval, timeouts: ConnectionTimeouts::new(limits, now), stats }
    }

    /// Checks the timeouts when a check is due. Ready with the reason once a timeout has expired.
    fn poll(&mut self, context: &mut std::task::Context<'_>) -> Poll<AbortReason> {
        while let Poll::Ready(now) = self.interval.poll_tick(context) {
            self.stats.request_probe();
            if let Some(reason) = self.timeouts.check(self.stats.snapshot(), now.into()) {
                return Poll::Ready(reason);
            }
        }
        Poll::Pending
    }
}

/// What the server needs to handle and log a request: its connection, limits and upgrade.
struct RequestContext {
    state: Arc<ServerState>,
    connection_stats: Arc<ConnectionStats>,
    /// `None` for HTTP/1.
    stream_stats: Option<Arc<StreamStats>>,
    info: ConnectionInfo,
    /// `None` if the connection cannot be upgraded.
    upgrade: Option<PendingUpgrade>,
    began: Instant,
}

impl RequestContext {
    /// Returns the handler's response to a request, or an error response if the request exceeds a limit. The returned
    /// body records how the response ends.
    async fn respond(self, mut request: Request<Incoming>) -> Result<Response<ResponseBody>, Infallible> {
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
        let mut response = match self.check_limits(&parts, client) {
            Ok(permit) => {
                record.set_permit(permit);
                let mut request = Request::from_parts(parts, body);
                if self.info.is_tls {
                    request.extensions_mut().insert(RequestTransport { is_tls: true });
                } else if self.upgrade.is_some() && cfg!(target_os = "linux") {
                    // Neither HTTP/2 nor a tunnel. Other systems do not report what an interrupted call has sent.
                    request.extensions_mut().insert(Arc::clone(&self.connection_stats.spans));
                }
                if let Some((_, kind, _)) = upgrade {
                    request.extensions_mut().insert(kind);
                }
                match request.extensions().get::<Arc<UploadState>>().cloned() {
                    // Boxed, so that other requests do not reserve memory for its timer.
                    Some(upload) => Box::pin(self.call_with_upload(request, &id, &upload, &mut record)).await,
                    None => self.call_handler(request, &id).await,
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
        if let Some((pending, kind, stream)) = upgrade
            && response.extensions().get::<Upgrade>() == Some(&kind)
        {
            let client = SocketAddr::new(client, self.info.peer.port());
            pending.set(AcceptedUpgrade { kind, client, stream, origin: response.extensions_mut().remove() });
        }
        response.headers_mut().insert(X_REQUEST_ID, id);
        let is_upgrade = response.extensions().get::<Upgrade>().is_some();
        if state.is_stopping() && self.stream_stats.is_none() && !is_upgrade {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if response.extensions().get::<NoTimeLimit>().is_some() {
            self.remove_time_limit();
        }
        if response.extensions().get::<Relayed>().is_some() {
            self.count_as_connection(&mut record);
        }
        record.set_response(&mut response);
        Ok(ResponseBody::wrap(response, &delivery, self.stream_stats, record, meter))
    }

    /// Calls the handler, in a tracing span with the request ID if spans are enabled.
    async fn call_handler(&self, request: Request<Body>, id: &HeaderValue) -> Response<Body> {
        let span = tracing::debug_span!("request", id = id.to_str().unwrap_or_default());
        let response = Arc::clone(&self.state.handler).handle(request, self.info.peer.ip());
        if span.is_disabled() { response.await } else { response.instrument(span).await }
    }

    /// Calls the handler for a request with a body. If a slow client keeps the handler of a route waiting, the request counts
    /// as a connection, and may take any time.
    async fn call_with_upload(
        &self,
        request: Request<Body>,
        id: &HeaderValue,
        upload: &UploadState,
        record: &mut RequestRecord,
    ) -> Response<Body> {
        let mut response = pin!(self.call_handler(request, id));
        loop {
            if let Ok(response) = tokio::time::timeout(SLOW_UPLOAD, response.as_mut()).await {
                return response;
            }
            if upload.is_for_handler.load(Ordering::Relaxed) && upload.is_waiting.load(Ordering::Relaxed) {
                self.remove_time_limit();
                self.count_as_connection(record);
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
        let peer = self.info.peer.ip();
        let is_proxy = self.state.handler.is_trusted_proxy(peer);
        record.count_as_connection(|| self.state.client_limits.acquire_stream(peer, is_proxy));
    }

    /// Checks the size of the request head and the traffic cap, and acquires a permit for the request.
    fn check_limits(&self, parts: &http::request::Parts, client: IpAddr) -> Result<RequestPermit, Rejection> {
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
        self.state.client_limits.acquire_request(client, self.began)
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
