//! One stream of a connection.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

use super::MuxedConnection;
use super::header::StreamId;
use super::session::Session;
use super::step::poll_proceed;

/// A stream of the muxer. Dropping it before either side has closed it resets it.
///
/// If the peer resets it, the data that was received can be read, and then the stream ends. If the connection ends first, reading
/// fails after this data. What was written is sent without a flush.
pub(crate) struct MuxedStream {
    pub(super) id: StreamId,
    connection: Arc<MuxedConnection>,
    /// Received bytes that were taken from the session, so that they are copied without its lock.
    received: io::Cursor<Vec<u8>>,
}

impl MuxedStream {
    pub(super) fn new(id: StreamId, connection: Arc<MuxedConnection>) -> Self {
        Self { id, connection, received: io::Cursor::default() }
    }

    /// Changes the session, and wakes the task of the connection if there are now frames to send.
    fn with_session<T>(&self, change: impl FnOnce(&mut Session) -> T) -> T {
        let mut session = self.connection.session.lock();
        let had_queued = session.has_queued();
        let result = change(&mut session);
        if !had_queued && session.has_queued() {
            drop(session);
            self.connection.wake_task();
        }
        result
    }
}

impl AsyncRead for MuxedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        ready!(poll_proceed(context));
        let count = io::Read::read(&mut self.received, buffer)?;
        if count > 0 || buffer.is_empty() {
            return Poll::Ready(Ok(count));
        }
        let used = std::mem::take(&mut self.received).into_inner();
        let next = ready!(self.with_session(|session| session.poll_read(
            self.id,
            used,
            context,
            Instant::now().into_std()
        )))?;
        self.received = io::Cursor::new(next);
        Poll::Ready(io::Read::read(&mut self.received, buffer))
    }
}

impl AsyncWrite for MuxedStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(buffer)])
    }

    /// Sends up to two slices in one frame, such as the header and the payload of a message.
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut parts = slices.iter().map(|slice| &**slice).filter(|part| !part.is_empty());
        let Some(first) = parts.next() else { return Poll::Ready(Ok(0)) };
        let second = parts.next().unwrap_or_default();
        // The socket is locked until the frame is sent or queued, so that no later frame is sent before it.
        self.connection.with_socket(|socket| {
            let mut session = self.connection.session.lock();
            let now = Instant::now().into_std();
            if !session.is_paced()
                && let Some(capacity) = self.connection.pacing.wanted()
            {
                session.start_pacing(capacity, now);
            }
            let size = ready!(session.poll_room(self.id, first.len() + second.len(), context, now));
            let header = ready!(session.poll_write(self.id, size, context))?;
            let of_first = header.size().min(first.len());
            let payload = [&first[..of_first], &second[..header.size() - of_first]];
            if socket.is_idle() && !session.has_queued() {
                let has_ping = session.on_sent(header, now);
                drop(session);
                socket.send(header, payload)?;
                if has_ping {
                    self.connection.wake_task();
                }
            } else {
                // The task of the connection already has something to send, and continues with this frame.
                session.queue_data(header, payload.concat());
                session.on_sent(header, now);
            }
            Poll::Ready(Ok(header.size()))
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with_session(|session| session.finish(self.id));
        Poll::Ready(Ok(()))
    }
}

impl Drop for MuxedStream {
    fn drop(&mut self) {
        self.with_session(|session| session.remove(self.id));
    }
}
