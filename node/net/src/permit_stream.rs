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
    /// The error of a failed read. If that read was to confirm the protocol, libp2p panics at any further use of the stream.
    failure: Option<io::ErrorKind>,
}

impl<S, P> PermitStream<S, P> {
    pub(super) const fn new(inner: S, permit: Option<P>, activity: Activity) -> Self {
        Self { inner, permit, activity, failure: None }
    }

    /// Returns the stream, unless a read has failed.
    fn usable(&mut self) -> io::Result<Pin<&mut S>>
    where
        S: Unpin,
    {
        self.failure.map_or(Ok(Pin::new(&mut self.inner)), |kind| Err(kind.into()))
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
        let read = self.usable()?.poll_read(context, buffer);
        if let Poll::Ready(Err(error)) = &read {
            self.failure = Some(error.kind());
        }
        self.record(read, 1)
    }
}

impl<S: AsyncWrite + Unpin, P: Unpin> AsyncWrite for PermitStream<S, P> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = self.usable()?.poll_write(context, buffer);
        self.record(written, LARGE_WRITE)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.usable()?.poll_write_vectored(context, buffers);
        self.record(written, LARGE_WRITE)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.usable()?.poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.usable()?.poll_close(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::{AsyncReadExt, AsyncWriteExt, FutureExt};

    use super::*;

    /// A stream whose first read fails, and that must not be used after it.
    struct Unconfirmed(bool);

    impl AsyncRead for Unconfirmed {
        fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut [u8]) -> Poll<io::Result<usize>> {
            assert!(!std::mem::replace(&mut self.0, true));
            Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()))
        }
    }

    #[test]
    fn a_stream_is_not_used_after_a_failed_read() {
        let mut stream = PermitStream::new(Unconfirmed(false), None::<()>, Activity::new());
        for _ in 0..2 {
            let error = stream.read(&mut [0]).now_or_never().unwrap().unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
        }
        let mut stream = PermitStream::new(Vec::new(), None::<()>, Activity::new());
        stream.failure = Some(io::ErrorKind::UnexpectedEof);
        assert!(stream.write(&[0]).now_or_never().unwrap().is_err());
        assert!(stream.flush().now_or_never().unwrap().is_err());
        assert!(stream.close().now_or_never().unwrap().is_err());
    }
}
