//! The server for ILP over HTTP, BTP and SPSP.

mod request;

use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use pop_limiter::{KeyedLimiter, client_network};
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::request::RequestHandler;
use crate::access_tokens::TokenStore;
use crate::btp::BtpSockets;
use crate::packet_handler::PacketHandler;
use crate::payment_pointer::ReceiverStore;

/// The maximum number of connections, with WebSockets. Others are closed at once.
const MAX_CONNECTIONS: usize = 1024;
/// The maximum number of connections from one network. Larger than the number of sockets that a node needs.
const MAX_CONNECTIONS_FROM_NETWORK: usize = 128;
/// The timeout for a TLS handshake, the head of a request, and its body.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum lifetime of an HTTP connection, even if the client never reads. WebSockets can live longer.
const MAX_AGE: Duration = Duration::from_secs(600);
/// The time for requests to complete when the server stops. Packets are answered before they expire, usually
/// in less time.
const GRACE: Duration = Duration::from_secs(5);

/// A listener for connections of other Interledger nodes. It uses TLS, unless only this machine can reach it.
pub struct LinkListener {
    tcp: TcpListener,
    tls: Option<TlsAcceptor>,
}

/// The error for a listener that other machines can reach, although there is no TLS certificate.
#[derive(Debug, thiserror::Error)]
#[error("a listener for links on {0} needs TLS: other machines can reach it")]
pub struct TlsRequired(IpAddr);

impl LinkListener {
    /// Creates a listener.
    ///
    /// # Errors
    /// There is no TLS configuration, and the address is not a loopback address.
    pub fn new(tcp: TcpListener, tls: Option<Arc<ServerConfig>>) -> Result<Self, TlsRequired> {
        let address = tcp.local_addr().map_or(IpAddr::from([0, 0, 0, 0]), |address| address.ip());
        if tls.is_none() && !address.is_loopback() {
            return Err(TlsRequired(address));
        }
        Ok(Self { tcp, tls: tls.map(TlsAcceptor::from) })
    }
}

/// A server for the ILP packets of other nodes: ILP over HTTP in `POST` requests, BTP over WebSocket, and SPSP in `GET`
/// requests. Clones share the same parts.
#[derive(Clone)]
pub struct LinkServer {
    /// Answers the packets.
    pub handler: Arc<dyn PacketHandler>,
    /// The tokens of clients.
    pub tokens: Arc<dyn TokenStore>,
    /// The pool to which WebSockets are added.
    pub sockets: BtpSockets,
    /// The receivers for which the server answers SPSP requests.
    pub receivers: Option<Arc<dyn ReceiverStore>>,
}

impl LinkServer {
    /// Accepts connections until `stop` is cancelled, then waits for requests in progress. WebSockets stay
    /// open until [`BtpSockets::close`].
    ///
    /// If the future is dropped, all HTTP connections are closed immediately. Their packets are still
    /// processed.
    ///
    /// # Errors
    /// The listener failed permanently.
    pub async fn serve(self, listener: LinkListener, stop: CancellationToken) -> io::Result<()> {
        let limiter = KeyedLimiter::new(MAX_CONNECTIONS, MAX_CONNECTIONS_FROM_NETWORK);
        let packets = TaskTracker::new();
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(_) = connections.join_next() => continue,
                accepted = listener.tcp.accept() => accepted,
            };
            let (stream, client) = match accepted {
                Ok(accepted) => accepted,
                Err(error) if is_transient(&error) => {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
                Err(error) => return Err(error),
            };
            let Ok(permit) = limiter.try_acquire(client_network(client.ip())) else { continue };
            let handler = RequestHandler::new(self.clone(), packets.clone(), permit);
            connections.spawn(serve_connection(stream, listener.tls.clone(), handler, stop.clone()));
        }
        drop(listener);
        packets.close();
        let ended = async {
            while connections.join_next().await.is_some() {}
            packets.wait().await;
        };
        // Any remaining connections are closed when the set is dropped.
        let _ = tokio::time::timeout(GRACE, ended).await;
        Ok(())
    }
}

/// Returns whether the listener can still be used after an error of `accept`: a queued connection was reset, or too
/// many files are open.
fn is_transient(error: &io::Error) -> bool {
    const TOO_MANY_FILES: [i32; 2] = [23, 24];
    matches!(error.kind(), io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset)
        || error.raw_os_error().is_some_and(|code| TOO_MANY_FILES.contains(&code))
}

/// Completes the TLS handshake if TLS is used, and serves the requests on a connection.
async fn serve_connection(
    stream: TcpStream,
    tls: Option<TlsAcceptor>,
    handler: RequestHandler,
    stop: CancellationToken,
) {
    // Packets are small, and the next one often depends on the response.
    let _ = stream.set_nodelay(true);
    let Some(tls) = tls else { return serve_requests(stream, handler, stop).await };
    match tokio::time::timeout(READ_TIMEOUT, tls.accept(stream)).await {
        Ok(Ok(stream)) => serve_requests(stream, handler, stop).await,
        Ok(Err(error)) => tracing::debug!(%error, "TLS handshake failed"),
        Err(_) => tracing::debug!("TLS handshake timed out"),
    }
}

/// Serves the HTTP requests on a connection until the connection is closed, too old, becomes a WebSocket, or `stop` is
/// cancelled.
async fn serve_requests(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    handler: RequestHandler,
    stop: CancellationToken,
) {
    let service = service_fn(move |request| {
        let handler = handler.clone();
        async move { Ok::<_, std::convert::Infallible>(handler.respond(request).await) }
    });
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(READ_TIMEOUT);
    let connection = http.serve_connection(TokioIo::new(stream), service).with_upgrades();
    let mut connection = pin!(connection);
    // It does not matter whether the connection ended with an error.
    tokio::select! {
        _ = connection.as_mut() => return,
        () = stop.cancelled() => connection.as_mut().graceful_shutdown(),
        () = tokio::time::sleep(MAX_AGE) => connection.as_mut().graceful_shutdown(),
    }
    let _ = tokio::time::timeout(GRACE, connection).await;
}
