//! The listener on which settlement engines of other programs reach the accounting system.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hyper_util::service::TowerToHyperService;
use pop_http_server::internal::Server;
use tokio::net::TcpListener;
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
        let service = TowerToHyperService::new(accounting_routes(accounting));
        let server = Server::new("settlement engines", MAX_CONNECTIONS, HEAD_TIMEOUT, stop);
        server.with_max_age(MAX_AGE).with_grace(GRACE).serve(self.0, service).await;
    }
}

/// Returns whether only this machine can reach an address.
fn is_local(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}
