//! The listener on which settlement engines of other programs reach the accounting system.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures::FutureExt as _;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::api::SettlementApi;
use crate::server::accounting_routes;

/// Maximum number of concurrent connections. Further connections wait in the listener's backlog.
const MAX_CONNECTIONS: usize = 64;
/// The timeout for receiving the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum lifetime of a connection, even if the client never reads.
const MAX_AGE: Duration = Duration::from_secs(600);
/// The time for running requests to complete when the server stops.
const GRACE: Duration = Duration::from_secs(3);
/// The delay after a failed accept, for example when too many files are open.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// A listener that only this machine can reach, because the API of IL-RFC-38 has no authentication.
#[derive(Debug)]
pub struct EngineListener(TcpListener);

impl EngineListener {
    /// Binds a listener.
    ///
    /// # Errors
    /// The address is not a loopback address, or it cannot be bound.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        if !is_local(address.ip()) {
            let message = "settlement engines need no password, so the address must be on loopback";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        TcpListener::bind(address).await.map(Self)
    }

    /// Returns the address of the listener.
    ///
    /// # Errors
    /// The operating system cannot report the address.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// Serves the API of an accounting system until `stop` is cancelled, then waits three seconds for running requests. If the
    /// future is dropped, all connections are closed immediately, and the engines repeat their requests.
    pub async fn serve(self, accounting: Arc<impl SettlementApi + 'static>, stop: CancellationToken) {
        let routes = accounting_routes(accounting);
        let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let mut connections = JoinSet::new();
        loop {
            let accept = async {
                let permit = Arc::clone(&permits).acquire_owned().await.map_err(io::Error::other)?;
                self.0.accept().await.map(|(stream, _)| (permit, stream))
            };
            let accepted = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(_) = connections.join_next() => continue,
                accepted = accept => accepted,
            };
            let Ok((permit, stream)) = accepted else {
                sleep(RETRY_DELAY).await;
                continue;
            };
            let serve = serve_connection(stream, routes.clone(), stop.clone());
            connections.spawn(serve.map(|()| drop(permit)).boxed());
        }
        let ended = async { while connections.join_next().await.is_some() {} };
        // Any remaining connections are closed when the set is dropped.
        let _ = timeout(GRACE, ended).await;
    }
}

/// Returns whether only this machine can reach an address.
fn is_local(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}

/// Serves the requests on a connection until it is closed, too old, or `stop` is cancelled.
async fn serve_connection(stream: TcpStream, routes: Router, stop: CancellationToken) {
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    let connection = http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(routes));
    let mut connection = pin!(connection);
    // It does not matter whether the connection ended with an error.
    tokio::select! {
        _ = connection.as_mut() => return,
        () = stop.cancelled() => connection.as_mut().graceful_shutdown(),
        () = sleep(MAX_AGE) => connection.as_mut().graceful_shutdown(),
    }
    let _ = timeout(GRACE, connection).await;
}
