//! A stream that holds a permit.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::{AsyncRead, AsyncWrite};

use super::activity::Activity;

/// The size in bytes from which a write counts as progress. A dead connection accepts small writes for a long time, but large
/// ones only until the window of the stream is full.
const LARGE_WRITE: usize = 8 * 1024;

/// A stream that holds an optional permit of a limiter, which is released on drop. It records its progress.
#[derive(Debug)]
pub struct PermitStream<S, P> {
    inner: S,
    /// Released on drop.
    pub(super) permit: Option<P>,
    activity: Activity,
}

impl<S, P> PermitStream<S, P> {
    pub(super) const fn new(inner: S, permit: Option<P>, activity: Activity) -> Self {
        Self { inner, permit, activity }
    }

    /// Records progress if a read or write has transferred at least `least` bytes. Returns its result.
    fn record(&self, result: Poll<io::Result<usize>>, least: usize) -> Poll<io::Result<usize>> {
        if matches!(result, Poll::Ready(Ok(count)) if count >= least) {
            self.activity.record();
        }
        result
    }
}

impl<S: AsyncRead + Unpin, P: Unpin> AsyncRead for PermitStream<S, P> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let read = Pin::new(&mut self.inner).poll_read(context, buffer);
        self.record(read, 1)
    }
}

impl<S: AsyncWrite + Unpin, P: Unpin> AsyncWrite for PermitStream<S, P> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write(context, buffer);
        self.record(written, LARGE_WRITE)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.inner).poll_write_vectored(context, buffers);
        self.record(written, LARGE_WRITE)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_close(context)
    }
}
