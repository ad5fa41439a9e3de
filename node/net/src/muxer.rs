//! The stream multiplexer for TCP, WebSocket and relayed connections. Its protocol is
//! [yamux](https://github.com/libp2p/specs/blob/master/yamux/README.md).
//!
//! It differs from libp2p's implementation in these ways:
//!
//! - While the socket has space, the task of a stream writes to it directly, without a copy and without another task.
//! - Frames have up to 256 KiB instead of 16 KiB, and large receive buffers are used again.
//! - It continues to read while it cannot write, so two busy peers cannot block each other (libp2p/rust-libp2p#5410).
//! - At the limit of streams, opening another one waits, and those of the peer are reset. The connection stays open.
//! - To members of the cluster, it [limits the bytes on their way](send_limit), so small messages pass a download on a slow line.
//!
//! [`Session`] is the state of the protocol, [`FrameSocket`] reads and writes frames, and [`MuxedStream`] is one stream.

mod header;
mod send_limit;
mod session;
mod socket;
pub(crate) mod step;
mod stream;
mod window;

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker, ready as ready_or_return};
use std::time::Duration;
use std::{io, iter};

use futures::task::AtomicWaker;
use futures::{AsyncRead, AsyncWrite};
use libp2p::core::Endpoint;
use libp2p::core::muxing::{StreamMuxer, StreamMuxerEvent};
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade, UpgradeInfo};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Sleep, sleep};

use self::session::Session;
#[cfg(fuzzing)]
pub(crate) use self::session::fuzz::check;
use self::socket::FrameSocket;
use self::stream::MuxedStream;
use crate::paced_peers::Pacing;

/// Maximum payload of a frame in bytes. In benchmarks, a third faster than 16 KiB, and as fast as larger frames.
pub(super) const FRAME_SIZE: usize = 256 * 1024;

/// The number of bytes by which the windows of the busy streams of a direct connection can grow together: what 300 MiB/s need
/// with a round-trip time of 100 ms.
const WINDOW_GROWTH: usize = 32 * 1024 * 1024;

/// Maximum number of streams that this side opens.
pub(super) const MAX_OUTBOUND: usize = 192;

/// The time for sending what is left when a connection is closed. Without a limit, a dead connection with unsent data would
/// count as connected for minutes, and the peer would not be dialled again.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The connection upgrade that starts the stream multiplexer on an encrypted socket.
#[derive(Debug, Clone)]
pub(super) struct MuxerConfig {
    /// The number of bytes by which the receive windows of all streams can grow together.
    window_growth: usize,
    pacing: Pacing,
}

/// A stream multiplexer: a connection that carries many streams.
pub(super) struct Muxer {
    connection: Arc<MuxedConnection>,
    /// Ends the attempt to close the connection gracefully.
    close_timeout: Option<Pin<Box<Sleep>>>,
}

/// The parts of a connection that the muxer and its streams share. A task that needs both locks takes that of the socket
/// first.
struct MuxedConnection {
    /// `None` after the muxer was dropped.
    socket: Mutex<Option<FrameSocket>>,
    session: Mutex<Session>,
    task: Arc<ConnectionWaker>,
    pacing: Pacing,
}

/// Wakes the task that polls the muxer. The socket always gets this waker, also from the tasks of streams, because it
/// remembers only one.
#[derive(Default)]
struct ConnectionWaker(AtomicWaker);

impl Wake for ConnectionWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake();
    }
}

impl MuxerConfig {
    /// Returns the configuration for direct connections, on which the receive windows of busy streams grow.
    pub(super) fn direct() -> Self {
        Self { window_growth: WINDOW_GROWTH, pacing: Pacing::default() }
    }

    /// Returns the configuration for relayed connections, on which receive windows do not grow. A relay ends a connection after
    /// a limited amount of data, and all data in flight is then lost.
    pub(super) fn relayed() -> Self {
        Self { window_growth: 0, pacing: Pacing::default() }
    }

    /// Returns the configuration with another answer to whether the connection is paced.
    pub(super) fn with_pacing(self, pacing: Pacing) -> Self {
        Self { pacing, ..self }
    }

    /// Starts the stream multiplexer on a socket.
    fn start_muxer(self, socket: impl AsyncRead + AsyncWrite + Send + 'static, side: Endpoint) -> Muxer {
        let task = Arc::<ConnectionWaker>::default();
        let socket = Mutex::new(Some(FrameSocket::new(Box::pin(socket), Waker::from(Arc::clone(&task)))));
        let session = Mutex::new(Session::new(side, self.window_growth));
        let connection = MuxedConnection { socket, session, task, pacing: self.pacing };
        Muxer { connection: Arc::new(connection), close_timeout: None }
    }
}

impl UpgradeInfo for MuxerConfig {
    type Info = &'static str;
    type InfoIter = iter::Once<Self::Info>;

    fn protocol_info(&self) -> Self::InfoIter {
        iter::once("/yamux/1.0.0")
    }
}

impl<C: AsyncRead + AsyncWrite + Send + 'static> InboundConnectionUpgrade<C> for MuxerConfig {
    type Output = Muxer;
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Self::Error>>;

    fn upgrade_inbound(self, socket: C, _: Self::Info) -> Self::Future {
        ready(Ok(self.start_muxer(socket, Endpoint::Listener)))
    }
}

impl<C: AsyncRead + AsyncWrite + Send + 'static> OutboundConnectionUpgrade<C> for MuxerConfig {
    type Output = Muxer;
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Self::Error>>;

    fn upgrade_outbound(self, socket: C, _: Self::Info) -> Self::Future {
        ready(Ok(self.start_muxer(socket, Endpoint::Dialer)))
    }
}

impl MuxedConnection {
    /// Calls `work` with the socket. A task that waits for the socket gets it next, so a busy stream cannot keep it.
    fn with_socket<T>(
        &self,
        work: impl FnOnce(&mut FrameSocket) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut socket = self.socket.lock();
        let result = socket.as_mut().map_or_else(|| Poll::Ready(Err(connection_closed())), work);
        MutexGuard::unlock_fair(socket);
        result
    }

    /// Wakes the task of the connection, so that it sends the queued frames.
    fn wake_task(&self) {
        self.task.0.wake();
    }
}

impl StreamMuxer for Muxer {
    type Substream = MuxedStream;
    type Error = io::Error;

    fn poll_inbound(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<MuxedStream>> {
        let accepted = self.connection.session.lock().poll_accept(context);
        accepted.map_ok(|id| MuxedStream::new(id, Arc::clone(&self.connection)))
    }

    fn poll_outbound(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<MuxedStream>> {
        let opened = self.connection.session.lock().poll_open(context);
        opened.map_ok(|id| MuxedStream::new(id, Arc::clone(&self.connection)))
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let connection = &self.connection;
        connection.task.0.register(context.waker());
        connection.session.lock().close();
        let closing = connection.with_socket(|socket| {
            ready_or_return!(socket.poll_send_queued(&connection.session))?;
            socket.poll_close()
        });
        if closing.is_ready() {
            return closing;
        }
        let timeout = self.close_timeout.get_or_insert_with(|| Box::pin(sleep(CLOSE_TIMEOUT)));
        timeout.as_mut().poll(context).map(Ok)
    }

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<StreamMuxerEvent>> {
        let connection = &self.connection;
        connection.task.0.register(context.waker());
        let ended = connection.with_socket(|socket| {
            // Pending is no reason to stop: both directions continue independently.
            let _ = socket.poll_send_queued(&connection.session)?;
            socket.receive(&connection.session)?;
            let _ = socket.poll_send_queued(&connection.session)?;
            Poll::Pending
        });
        if ended.is_ready() {
            connection.session.lock().close();
        }
        ended
    }
}

impl Drop for Muxer {
    fn drop(&mut self) {
        self.connection.session.lock().close();
        // Streams can live longer, and must not keep the socket open.
        let socket = self.connection.socket.lock().take();
        drop(socket);
    }
}

/// Returns the error for the use of a connection that is closed.
fn connection_closed() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the connection is closed")
}

/// Returns the error for a peer that has violated the protocol.
fn protocol_error(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
