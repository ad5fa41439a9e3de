//! A stream whose reads keep hyper's buffers small.
//!
//! hyper doubles its read buffer whenever a read fills it, and each frame of a relayed body keeps one such buffer. Its own
//! limit on that size would also limit the head of a response.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf, Take};

/// The size of the read buffer of a connection on a machine with enough memory. It also limits the head of a response.
pub(super) const MAX_BUFFER: usize = 64 << 10;
/// The size with which hyper's read buffer begins.
const MIN_BUFFER: usize = 8 << 10;

/// A stream that never fills a buffer of some size.
pub(super) struct ShortReads<S> {
    stream: Take<S>,
    max_read: u64,
}

impl<S: AsyncRead> ShortReads<S> {
    /// Wraps a stream. `buffer_size` is a result of [`buffer_size`].
    pub(super) fn new(stream: S, buffer_size: usize) -> Self {
        let limited = u64::try_from(buffer_size - 1).ok().filter(|_| buffer_size < MAX_BUFFER);
        let max_read = limited.unwrap_or(u64::MAX);
        Self { stream: stream.take(max_read), max_read }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ShortReads<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let own = self.get_mut();
        own.stream.set_limit(own.max_read);
        Pin::new(&mut own.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ShortReads<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(self.get_mut().stream.get_mut()).poll_write(context, data)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(self.get_mut().stream.get_mut()).poll_write_vectored(context, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.get_ref().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.get_mut().stream.get_mut()).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.get_mut().stream.get_mut()).poll_shutdown(context)
    }
}

/// Returns the largest size of hyper's read buffer that fits into `wanted` bytes, or its smallest one.
pub(super) fn buffer_size(wanted: usize) -> usize {
    1 << wanted.clamp(MIN_BUFFER, MAX_BUFFER).ilog2()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_largest_buffer_is_ever_filled() {
        let data = vec![1_u8; 2 * MAX_BUFFER];
        let mut buffer = vec![0; MAX_BUFFER];
        for (wanted, expected) in [(0, 8191), (24 << 10, 16_383), (usize::MAX, MAX_BUFFER)] {
            let mut stream = ShortReads::new(data.as_slice(), buffer_size(wanted));
            for _ in 0..2 {
                assert_eq!(stream.read(&mut buffer).await.unwrap(), expected, "{wanted}");
            }
        }
    }
}
