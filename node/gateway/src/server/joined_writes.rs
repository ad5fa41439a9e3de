//! A buffer that joins the frames of an HTTP/2 connection into few writes.
//!
//! The h2 crate flushes each DATA frame alone, which costs a TLS record and a system call for each response.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The size at which the buffer is written without waiting for more, in bytes.
const LIMIT: usize = 64 << 10;

/// A stream that can ignore flushes, and leave them to a [`JoinedSender`].
pub(super) struct JoinedWrites<S>(Arc<Mutex<BufferedStream<S>>>);

/// The handle that writes the buffer. It does not keep the stream, which resets its connection only if it is dropped before the
/// open responses.
pub(super) struct JoinedSender<S>(Weak<Mutex<BufferedStream<S>>>);

struct BufferedStream<S> {
    stream: S,
    is_joining: bool,
    /// Has no memory while it is empty.
    buffer: Vec<u8>,
    /// The number of bytes of the buffer that the stream has taken.
    written: usize,
    needs_flush: bool,
}

impl<S: AsyncWrite + Unpin> JoinedWrites<S> {
    pub(super) fn new(stream: S) -> Self {
        let buffered =
            BufferedStream { stream, is_joining: false, buffer: Vec::new(), written: 0, needs_flush: false };
        Self(Arc::new(Mutex::new(buffered)))
    }

    pub(super) fn sender(&self) -> JoinedSender<S> {
        JoinedSender(Arc::downgrade(&self.0))
    }

    fn poll_send(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut own = self.lock();
        ready!(own.poll_drain(context))?;
        if own.needs_flush {
            ready!(Pin::new(&mut own.stream).poll_flush(context))?;
            own.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    fn lock(&self) -> MutexGuard<'_, BufferedStream<S>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: AsyncWrite + Unpin> JoinedSender<S> {
    /// Makes the stream ignore flushes. From now on, [`Self::poll_send`] must follow each poll of its writer.
    pub(super) fn start_joining(&self) {
        self.0.upgrade().into_iter().for_each(|shared| JoinedWrites(shared).lock().is_joining = true);
    }

    /// Writes and flushes the buffer.
    pub(super) fn poll_send(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.upgrade().map_or(Poll::Ready(Ok(())), |shared| JoinedWrites(shared).poll_send(context))
    }
}

impl<S: AsyncWrite + Unpin> BufferedStream<S> {
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(rest) = self.buffer.get(self.written..).filter(|rest| !rest.is_empty()) {
            match ready!(Pin::new(&mut self.stream).poll_write(context, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                length => self.written += length,
            }
        }
        (self.buffer, self.written) = (Vec::new(), 0);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for JoinedWrites<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.lock().stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for JoinedWrites<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut own = self.lock();
        if !own.is_joining {
            return Pin::new(&mut own.stream).poll_write_vectored(context, slices);
        }
        if own.buffer.len() >= LIMIT {
            ready!(own.poll_drain(context))?;
        }
        let before = own.buffer.len();
        own.buffer.reserve_exact(LIMIT - before);
        for slice in slices {
            let room = LIMIT - own.buffer.len();
            own.buffer.extend_from_slice(slice.get(..room).unwrap_or(slice));
        }
        own.needs_flush = true;
        Poll::Ready(Ok(own.buffer.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        self.lock().stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut own = self.lock();
        // What was written before the joining began may wait in the stream too.
        own.needs_flush |= own.is_joining;
        if own.is_joining { Poll::Ready(Ok(())) } else { Pin::new(&mut own.stream).poll_flush(context) }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.lock().stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn flushed_frames_wait_until_they_are_sent_together() {
        let (near, mut far) = tokio::io::duplex(100);
        let (mut stream, mut received) = (JoinedWrites::new(near), [0; 100]);
        stream.sender().start_joining();
        for frame in [b"a", b"b"] {
            stream.write_all(frame).await.unwrap();
            stream.flush().await.unwrap();
        }
        assert!(far.read(&mut received).now_or_never().is_none());
        std::future::poll_fn(|context| stream.sender().poll_send(context)).await.unwrap();
        assert_eq!((far.read(&mut received).await.unwrap(), stream.lock().buffer.capacity()), (2, 0));
    }

    #[tokio::test]
    async fn a_slow_reader_gets_all_bytes_and_bounds_the_buffer() {
        let (near, mut far) = tokio::io::duplex(1000);
        let (mut stream, sent, mut received) =
            (JoinedWrites::new(near), pop_testkit::random_bytes(200_000, 1), Vec::new());
        stream.sender().start_joining();
        let write = async {
            for frame in sent.chunks(7001) {
                stream.write_all(frame).await.unwrap();
                assert!(stream.lock().buffer.capacity() <= LIMIT);
            }
            stream.shutdown().await.unwrap();
        };
        tokio::join!(write, far.read_to_end(&mut received)).1.unwrap();
        assert!(received == sent);
    }
}
