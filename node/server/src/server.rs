//! The HTTP server: listeners, connections and their limits.
//!
//! A connection passes through `accept` (connection limits), `cores` (its thread), [`metered_stream`] (byte counters and closing of the
//! socket), TLS if it is used, and [`connection`] (HTTP, request limits). Each request is passed to a
//! [`RequestHandler`]; [`response_body`] counts the bytes that are sent, and `request_record` reports the request to
//! the access log and the metrics. No request waits for the log.

mod accept;
mod access_log;
mod client_limits;
mod connection;
mod cores;
mod generation;
mod handover;
mod http2_streams;
mod http_stream;
mod joined_writes;
mod metered_stream;
mod relay;
mod request_body;
mod request_context;
mod request_id;
mod request_lines;
mod request_permits;
mod response_body;
#[cfg(test)]
mod tests;
mod timeouts;
mod upgrade;

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::Body;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::request::Parts;
use http::{HeaderMap, Request, Response};
use pop_dag::Cid;
use pop_os::KeptSockets;
use pop_units::ByteCount;
use pop_web_rules::ListError;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::counters::HostCounters;
use crate::error::HttpError;
use crate::eviction::OpenConnections;
use crate::extensions::UpgradedStream;
use crate::filters::https::HttpsRedirect;
use crate::hosts::HostNames;
use crate::metrics::GatewayMetrics;
use crate::peer::Peer;
use crate::server::access_log::AccessLogger;
use crate::server::client_limits::ClientLimits;
use crate::server::cores::Cores;
use crate::server::generation::{HTTP, HTTPS, Newest, REGISTRIES, Signals, TlsSetup};
use crate::server::metered_stream::request_record::RequestLog;
use crate::server::request_id::RequestIds;
use crate::settings::{Limits, ServerSettings};
use crate::tls::{Acceptor, CertificateRenewal, Certificates, Challenges, TlsError};

pub(crate) use crate::server::accept::listen;
pub use crate::server::generation::Generations;
pub use crate::server::handover::{OtherRequests, begin_hand_over, cancel_hand_over, hand_over};

/// The time limit for closing connections after they are aborted.
const ABORT_TIMEOUT: Duration = Duration::from_secs(2);

/// A function that records how many bytes of the content below a root were sent to a client.
pub type OnServed = dyn Fn(&Cid, ByteCount, IpAddr) + Send + Sync;

/// An error that prevents the gateway from starting.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The address cannot be bound.
    #[error("cannot listen on {address}")]
    Listen {
        /// The configured address.
        address: SocketAddr,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// A deny or allow list cannot be loaded.
    #[error(transparent)]
    List(#[from] ListError),
    /// The access log cannot be opened.
    #[error("cannot open the access log")]
    Log(#[source] std::io::Error),
    /// The threads for visitors cannot be started.
    #[error("cannot start the threads of the gateway")]
    Threads(#[source] std::io::Error),
    /// TLS cannot be set up.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// A server with bound sockets. It accepts connections once [`Server::run`] is called.
pub struct Server {
    handler: Arc<dyn RequestHandler>,
    settings: ServerSettings,
    metrics: GatewayMetrics,
    cores: Arc<Cores>,
    http: TcpListener,
    registries: Option<TcpListener>,
    https: Option<TlsListener>,
    /// `None` without TLS, and if an earlier generation renews the certificates.
    renewal: Option<CertificateRenewal>,
    log: Option<(AccessLogger, JoinHandle<()>)>,
}

/// The HTTPS listener and its certificates.
struct TlsListener {
    listener: TcpListener,
    setup: TlsSetup,
}

impl Generations {
    /// Builds the next generation of a server, without an effect on the active one. `hosts` are the further names that need a
    /// certificate. `create_handler` gets the redirects that lead to this generation's HTTPS. Needs a runtime.
    ///
    /// # Errors
    /// An address cannot be bound, or a file specified in the settings cannot be opened or is invalid.
    pub fn bind(
        &self,
        settings: ServerSettings,
        hosts: Option<HostNames>,
        create_handler: impl FnOnce(HttpsRedirect) -> Arc<dyn RequestHandler>,
    ) -> Result<Server, ServeError> {
        let http = self.listen(HTTP, settings.listen)?;
        let registries =
            settings.registry_listen.map(|address| self.listen(REGISTRIES, address)).transpose()?;
        let acme = &settings.acme;
        let mut renewal = None;
        let mut redirect = HttpsRedirect::default();
        let https = match &settings.tls {
            Some(tls) => {
                let setup = if let Some(setup) = self.find_tls(&tls.source, acme) {
                    setup.clone()
                } else {
                    let (acceptor, mut task) = Acceptor::new(&tls.source, acme)?;
                    if let Some(names) = hosts {
                        task.follow_hosts(names);
                    }
                    let certificates = task.certificates().clone();
                    renewal = Some(task);
                    TlsSetup { source: tls.source.clone(), acme: acme.clone(), acceptor, certificates }
                };
                let listener = self.listen(HTTPS, tls.listen)?;
                let port = tls.redirect.or_else(|| listener.local_addr().ok()?.port().try_into().ok());
                if let Some(port) = port {
                    redirect = HttpsRedirect::new(setup.acceptor.clone(), port);
                }
                Some(TlsListener { listener, setup })
            }
            None => None,
        };
        let metrics = self.metrics();
        let log = settings.access_log.as_ref().map(|log| AccessLogger::open(log, metrics.clone()));
        let log = log.transpose().map_err(ServeError::Log)?;
        Ok(Server {
            handler: create_handler(redirect),
            settings,
            metrics,
            cores: self.cores().map_err(ServeError::Threads)?,
            http,
            registries,
            https,
            renewal,
            log,
        })
    }
}

impl Server {
    /// Returns the address of the HTTP listener.
    ///
    /// # Errors
    /// The operating system cannot report the address.
    pub fn http_address(&self) -> std::io::Result<SocketAddr> {
        self.http.local_addr()
    }

    /// Returns the address of the HTTPS listener; `None` if TLS is disabled.
    ///
    /// # Errors
    /// The operating system cannot report the address.
    pub fn https_address(&self) -> std::io::Result<Option<SocketAddr>> {
        self.https.as_ref().map(|https| https.listener.local_addr()).transpose()
    }

    /// Returns the TLS configuration for other servers of this process, which use the certificate of the gateway; `None`
    /// if TLS is disabled.
    ///
    /// # Errors
    /// The cryptography library rejects the configuration.
    pub fn shared_tls(&self) -> Result<Option<Arc<rustls::ServerConfig>>, TlsError> {
        self.https.as_ref().map(|https| https.setup.acceptor.shared_config()).transpose()
    }

    /// Returns a handle to the certificates; `None` if TLS is disabled.
    pub fn certificates(&self) -> Option<Certificates> {
        self.https.as_ref().map(|https| https.setup.certificates.clone())
    }

    /// Sets whether an access log in the combined format also has the host and the `Cache-Status` of each request.
    pub fn set_log_hosts(&mut self, has_hosts: bool) {
        if let Some((log, _)) = &mut self.log {
            log.has_hosts = has_hosts;
        }
    }

    /// Returns the gateway's metrics.
    pub fn metrics(&self) -> GatewayMetrics {
        self.metrics.clone()
    }

    /// Serves requests until `stop` is cancelled, and for [`Limits::shutdown_delay`] after that, so that load balancers
    /// notice the shutdown. `drain` then returns the time limit for responses in progress; connections that are still
    /// open after that are reset.
    ///
    /// If the future is dropped before `stop` is cancelled, the listeners are closed and open connections may finish.
    /// If it is dropped after that, they are reset, so that no client mistakes a truncated response for a complete one.
    pub fn run(
        self,
        stop: CancellationToken,
        drain: Box<dyn FnOnce() -> Duration + Send>,
    ) -> BoxFuture<'static, ()> {
        Generations::new(KeptSockets::default()).activate(self, stop, drain)
    }

    /// Returns the state for the connections, and the thread that writes the access log.
    fn create_state(&mut self) -> (Arc<ServerState>, Option<JoinHandle<()>>) {
        let (log, log_writer) = self.log.take().unzip();
        let reporter = RequestLog { metrics: self.metrics.clone(), log, on_served: self.handler.on_served() };
        let challenges = self.https.as_ref().and_then(|https| https.setup.acceptor.challenges());
        let limits = self.settings.limits.clone();
        let cores = Arc::clone(&self.cores);
        (ServerState::new(Arc::clone(&self.handler), challenges, limits, reporter, cores), log_writer)
    }

    async fn serve(
        self,
        state: Arc<ServerState>,
        log_writer: Option<JoinHandle<()>>,
        signals: Signals,
        stop: CancellationToken,
        drain: Box<dyn FnOnce() -> Duration + Send>,
    ) {
        let upkeep = self.handler.prepare(signals.replaced.clone()).await;
        let upkeep =
            stop.run_until_cancelled(futures::future::join(state.client_limits.watch_memory(), upkeep));
        let http = accept::serve(Arc::clone(&state), self.http, None);
        let registries =
            self.registries.map(|listener| accept::serve_registries(Arc::clone(&state), listener));
        let http = futures::future::join(http, futures::future::OptionFuture::from(registries));
        let https = async {
            let Some(TlsListener { listener, setup }) = self.https else { return };
            accept::serve(Arc::clone(&state), listener, Some(setup.acceptor)).await;
        };
        let listening = signals.replaced.run_until_cancelled(futures::future::join3(http, https, upkeep));
        let mut accepting = listening.then(|_| state.wait_for_connections(&signals)).boxed();
        if stop.run_until_cancelled(&mut accepting).await.is_none() {
            state.stop(accepting, drain).await;
        } else {
            drop(accepting);
        }
        drop(state);
        if let Some(log_writer) = log_writer {
            let _ = tokio::time::timeout(ABORT_TIMEOUT, log_writer).await;
        }
    }
}

/// A handler for the requests that a server receives. It finds their routes, and answers for each kind of target.
pub trait RequestHandler: Send + Sync + 'static {
    /// Returns the response to a request.
    fn handle(self: Arc<Self>, request: Request<Body>, peer: Peer) -> BoxFuture<'static, Response<Body>>;

    /// Returns the response to a request that the server rejects before calling [`Self::handle`].
    fn reject(&self, error: HttpError) -> Response<Body>;

    /// Returns the counters for such a request, if it is for a site or a zone.
    fn find_counters(&self, _head: &Parts, _peer: IpAddr) -> Option<Arc<HostCounters>> {
        None
    }

    /// Returns the client's address: that of the peer, or the one reported by a trusted proxy.
    fn client_address(&self, headers: &HeaderMap, peer: IpAddr) -> IpAddr;

    /// Returns whether a peer is a trusted proxy.
    fn is_trusted_proxy(&self, peer: IpAddr) -> bool;

    /// Receives the connections of the server, which can give way at the limits of the handler.
    fn set_connections(&self, _connections: OpenConnections) {}

    /// Takes over a connection after its upgrade to a WebSocket.
    fn accept_web_socket(&self, _socket: UpgradedStream, _client: SocketAddr) {}

    /// Returns the function that learns what was sent by CID. The log of requests keeps it, so it should not own the handler.
    fn on_served(&self) -> Box<OnServed> {
        Box::new(|_, _, _| {})
    }

    /// Does what must precede the first request, and returns the work that runs while this generation accepts connections.
    /// `replaced` is cancelled before that work is dropped for a newer generation.
    fn prepare(self: Arc<Self>, _replaced: CancellationToken) -> BoxFuture<'static, BoxFuture<'static, ()>> {
        std::future::ready(std::future::ready(()).boxed()).boxed()
    }
}

/// Answers an open HTTP-01 challenge, before any filter can redirect it, and passes each other request to the handler.
pub(crate) fn dispatch(
    challenges: Option<&Arc<Challenges>>,
    handler: Arc<dyn RequestHandler>,
    request: Request<Body>,
    peer: Peer,
) -> BoxFuture<'static, Response<Body>> {
    let Some((challenges, token)) =
        challenges.and_then(|open| Some((open, Challenges::requested_token(&request)?)))
    else {
        return handler.handle(request, peer);
    };
    let challenges = Arc::clone(challenges);
    let token = token.to_owned();
    let (head, body) = request.into_parts();
    Box::pin(async move {
        let answer = challenges.respond(&token, &head).await;
        match answer {
            Some(response) => response,
            None => handler.handle(Request::from_parts(head, body), peer).await,
        }
    })
}

/// The state shared by all connections of a server.
// Each request changes the count of its `Arc`, so the fields get other cache lines.
#[repr(align(64))]
struct ServerState {
    handler: Arc<dyn RequestHandler>,
    /// The open ACME challenges; `None` without automatic certificates.
    challenges: Option<Arc<Challenges>>,
    limits: Arc<Limits>,
    client_limits: Arc<ClientLimits>,
    request_ids: RequestIds,
    reporter: Arc<RequestLog>,
    connections: TaskTracker,
    cores: Arc<Cores>,
    /// Cancelled when the server no longer accepts connections. Open connections close after the responses in progress.
    stop: CancellationToken,
    /// Cancelled when the remaining connections are reset.
    abort: CancellationToken,
    /// One of the `PHASE_` constants. Read whenever a connection is polled, because checking a token would take a lock.
    phase: AtomicU8,
    /// Set when this generation is replaced.
    successor: OnceLock<Newest>,
}

const PHASE_SERVING: u8 = 0;
/// Connections are still accepted, but HTTP/1 connections are closed after the next response.
const PHASE_STOPPING: u8 = 1;
const PHASE_DRAINING: u8 = 2;
const PHASE_ABORTING: u8 = 3;

impl ServerState {
    fn new(
        handler: Arc<dyn RequestHandler>,
        challenges: Option<Arc<Challenges>>,
        limits: Limits,
        reporter: RequestLog,
        cores: Arc<Cores>,
    ) -> Arc<Self> {
        let client_limits = Arc::new(ClientLimits::new(&limits, reporter.metrics.clone()));
        Arc::new(Self {
            handler,
            challenges,
            limits: Arc::new(limits),
            client_limits,
            request_ids: RequestIds::new(),
            reporter: Arc::new(reporter),
            connections: TaskTracker::new(),
            cores,
            stop: CancellationToken::new(),
            abort: CancellationToken::new(),
            phase: AtomicU8::new(PHASE_SERVING),
            successor: OnceLock::new(),
        })
    }

    /// Continues to accept connections with the future `accepting` for the configured delay, then drops it and closes all
    /// connections. Dropping the future resets them immediately.
    async fn stop(&self, accepting: impl Future + Unpin, drain: Box<dyn FnOnce() -> Duration + Send>) {
        if self.reporter.metrics.gate().is_paused() {
            // The requests have had their time, and new clients wait for the next process.
            drop(accepting);
            return self.close(handover::CLOSE_TIMEOUT).await;
        }
        let _abort = ResetOnDrop(self);
        self.reporter.metrics.set_draining();
        self.phase.store(PHASE_STOPPING, Ordering::Release);
        let _ = tokio::time::timeout(self.limits.shutdown_delay, accepting).await;
        self.close(drain()).await;
    }

    /// Waits up to `drain` for responses in progress, then resets the remaining connections. Dropping the future resets
    /// them immediately.
    async fn close(&self, drain: Duration) {
        let _abort = ResetOnDrop(self);
        self.reporter.metrics.set_draining();
        self.phase.store(PHASE_DRAINING, Ordering::Release);
        self.stop.cancel();
        self.connections.close();
        if tokio::time::timeout(drain, self.connections.wait()).await.is_ok() {
            return;
        }
        tracing::warn!(connections = self.connections.len(), "shutdown timeout: resetting open connections");
        self.abort();
        let _ = tokio::time::timeout(ABORT_TIMEOUT, self.connections.wait()).await;
    }

    fn is_stopping(&self) -> bool {
        self.phase.load(Ordering::Acquire) >= PHASE_STOPPING || self.reporter.metrics.gate().is_closing()
    }

    fn is_draining(&self) -> bool {
        self.phase.load(Ordering::Acquire) >= PHASE_DRAINING
    }

    fn is_aborting(&self) -> bool {
        self.phase.load(Ordering::Acquire) >= PHASE_ABORTING
    }

    fn abort(&self) {
        self.phase.store(PHASE_ABORTING, Ordering::Release);
        self.abort.cancel();
    }
}

/// A guard that resets the remaining connections when it is dropped. Otherwise, they would be closed normally, and an
/// HTTP/1.0 client would mistake a truncated response without a length for a complete one.
struct ResetOnDrop<'a>(&'a ServerState);

impl Drop for ResetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
