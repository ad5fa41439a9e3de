//! Binds the admin listener.

use std::net::SocketAddr;
use std::sync::Arc;

use pop_platform::internal::KeptSockets;
use tokio::net::TcpListener;

use super::{AdminServer, NodeStatus};
use crate::metrics::GatewayMetrics;
use crate::server::{ServeError, listen};

/// Like [`AdminServer::bind`], with a socket that stays open during a restart. Needs a runtime.
///
/// # Errors
/// The address cannot be bound.
pub fn bind_admin(
    sockets: &KeptSockets,
    address: SocketAddr,
    node: Arc<dyn NodeStatus>,
    gateway: Option<GatewayMetrics>,
) -> Result<AdminServer, ServeError> {
    let bind = || match listen(address) {
        Ok(listener) => listener.into_std(),
        Err(ServeError::Listen { source, .. }) => Err(source),
        Err(error) => Err(std::io::Error::other(error)),
    };
    let listener = sockets.tcp("admin", address, bind).and_then(TcpListener::from_std);
    let listener = listener.map_err(|source| ServeError::Listen { address, source })?;
    Ok(AdminServer { listener, node, gateway })
}
