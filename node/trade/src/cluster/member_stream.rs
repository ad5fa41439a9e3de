//! The adapter between a substream and the HTTP/2 connection on it.
//!
//! Unlike that of `tokio_util::compat`, it passes vectored writes on, and does not zero the whole buffer for each read.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::ReadBuf;

/// The size of a read after the substream was empty, in bytes. Most such reads get a small message or nothing.
const FIRST_READ: usize = 2 << 10;
/// The size of reads while more data is waiting, in bytes. The zeroed bytes stay in the processor's first cache.
const LARGE_READ: usize = 16 << 10;

/// A substream with tokio's traits.
pub(super) struct MemberStream<S> {
    inner: S,
    /// The size of the next read, or `None` before the first.
    next_read: Option<usize>,
}

impl<S> MemberStream<S> {
    pub(super) const fn new(inner: S) -> Self {
        Self { inner, next_read: None }
    }
}

impl<S: futures::AsyncRead + Unpin> tokio::io::AsyncRead for MemberStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let size = self.next_read.replace(FIRST_READ).unwrap_or(FIRST_READ).min(buffer.remaining());
        let count =
            ready!(Pin::new(&mut self.inner).poll_read(context, buffer.initialize_unfilled_to(size)))?;
        buffer.advance(count);
        if count == size {
            self.next_read = Some(LARGE_READ);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: futures::AsyncWrite + Unpin> tokio::io::AsyncWrite for MemberStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, slices)
    }

    /// Returns false until the first read. h2 asks before that to choose which bodies share a write with other frames: those
    /// below 1 KiB, but with vectored writes only those below 256 bytes. It asks again for each write.
    fn is_write_vectored(&self) -> bool {
        self.next_read.is_some()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_close(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::io::Cursor;
    use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn reads_are_large_only_while_data_is_waiting() {
        let mut stream = MemberStream::new(Cursor::new(vec![7_u8; FIRST_READ + LARGE_READ + 5]));
        let mut buffer = vec![0; 4 * LARGE_READ];
        for expected in [FIRST_READ, LARGE_READ, 5] {
            assert_eq!(stream.read(&mut buffer).await.unwrap(), expected);
        }
        assert_eq!(stream.next_read, Some(FIRST_READ));
    }

    #[tokio::test]
    async fn writes_are_vectored_after_the_first_read() {
        let mut stream = MemberStream::new(Cursor::new(vec![7_u8]));
        assert!(!stream.is_write_vectored());
        stream.read_u8().await.unwrap();
        assert!(stream.is_write_vectored());
        assert_eq!(stream.write_vectored(&[IoSlice::new(b"a"), IoSlice::new(b"bc")]).await.unwrap(), 3);
    }
}
