//! The source of the listening socket of the dashboard.

use std::fmt::Debug;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::panic::RefUnwindSafe;

/// Provides the listening socket, for example one that has stayed open during a restart.
pub trait Binder: Debug + Send + Sync + RefUnwindSafe {
    /// Returns a non-blocking socket for the address `wanted`. A new one gets the first free address of `candidates`.
    ///
    /// # Errors
    /// No candidate can be bound.
    fn bind(&self, wanted: SocketAddr, candidates: &[SocketAddr]) -> io::Result<TcpListener>;
}

/// Always binds a new socket.
#[derive(Debug)]
pub(crate) struct NewSocket;

impl Binder for NewSocket {
    fn bind(&self, _wanted: SocketAddr, candidates: &[SocketAddr]) -> io::Result<TcpListener> {
        let listener = TcpListener::bind(candidates)?;
        listener.set_nonblocking(true)?;
        Ok(listener)
    }
}
