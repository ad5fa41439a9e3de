//! The switch that pauses the listeners of a gateway during a restart, and the list of its open connections.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// A connection that a restart may have to wait for.
pub(crate) trait OpenConnection: Send + Sync {
    /// Returns whether closing the connection would fail a request. `age` is the time since it was accepted.
    fn is_busy(&self, age: Duration) -> bool;
}

/// The open connections by the addresses of their counters, and when they were accepted.
type Connections = HashMap<usize, (Arc<dyn OpenConnection>, Instant)>;

/// The state of a hand-over, which all listeners and connections of a gateway share.
#[derive(Default)]
pub(crate) struct AcceptGate {
    is_closing: AtomicBool,
    is_paused: watch::Sender<bool>,
    connections: Mutex<Connections>,
}

/// A guard that keeps a connection in the list of its gate.
pub(crate) struct Registration<'a> {
    gate: &'a AcceptGate,
    key: usize,
}

impl AcceptGate {
    /// Accepts the next connection, unless the listeners are paused. Clients then wait in the backlog. Cancel safe.
    pub(crate) async fn accept(&self, listener: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
        let mut is_paused = self.is_paused.subscribe();
        loop {
            let is_open = !*is_paused.borrow_and_update();
            tokio::select! {
                biased;
                _ = is_paused.changed() => {}
                accepted = listener.accept(), if is_open => return accepted,
            }
        }
    }

    /// Returns whether responses tell their clients to use the connection no further.
    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Relaxed)
    }

    pub(crate) fn set_closing(&self, is_closing: bool) {
        self.is_closing.store(is_closing, Ordering::Relaxed);
    }

    pub(crate) fn is_paused(&self) -> bool {
        *self.is_paused.borrow()
    }

    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.send_replace(is_paused);
    }

    /// Lists a connection that has just been accepted.
    pub(crate) fn register(&self, connection: Arc<dyn OpenConnection>) -> Registration<'_> {
        let key = Arc::as_ptr(&connection).cast::<()>().addr();
        self.lock().insert(key, (connection, Instant::now()));
        Registration { gate: self, key }
    }

    pub(crate) fn has_connections(&self) -> bool {
        !self.lock().is_empty()
    }

    /// Returns whether closing all connections would fail a request.
    pub(crate) fn is_busy(&self) -> bool {
        let now = Instant::now();
        let connections = self.lock();
        connections
            .values()
            .any(|(connection, since)| connection.is_busy(now.saturating_duration_since(*since)))
    }

    fn lock(&self) -> MutexGuard<'_, Connections> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let removed = self.gate.lock().remove(&self.key);
        // After the lock is released, because the counters can own the records of requests.
        drop(removed);
    }
}
