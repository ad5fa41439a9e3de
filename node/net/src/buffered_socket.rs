//! A socket below the encryption that needs few system calls.
//!
//! rustls reads at most 4 KiB at a time, and yamux writes the header and the payload of each frame separately. The buffers exist
//! only while they contain data, so idle connections need no memory for them.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::{AsyncRead, AsyncWrite};

/// The size of the first read after the socket was empty, in bytes. Most messages are small, and the buffer must be zeroed.
const FIRST_READ: usize = 4 * 1024;
/// The size of reads while more data is waiting, in bytes. The buffer stays in the processor's cache.
const LARGE_READ: usize = 128 * 1024;
/// The maximum number of bytes that wait for a flush: a small block with its headers. Larger writes are not copied.
const MAX_UNSENT: usize = 32 * 1024;

thread_local! {
    /// The last buffer of [`LARGE_READ`] bytes that a socket has released on this thread. A busy socket is empty thousands of
    /// times a second, and a new buffer would have to be zeroed each time.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A socket that reads ahead, and collects small writes until it is flushed.
pub(super) struct BufferedSocket<C> {
    inner: C,
    received: Vec<u8>,
    /// The part of `received` that has not been read yet.
    unread: std::ops::Range<usize>,
    unsent: Vec<u8>,
    /// Whether a flush has not finished. The TLS handshake does not continue it, but goes on to read.
    is_flushing: bool,
}

impl<C> BufferedSocket<C> {
    pub(super) const fn new(inner: C) -> Self {
        Self { inner, received: Vec::new(), unread: 0..0, unsent: Vec::new(), is_flushing: false }
    }
}

impl<C: AsyncWrite + Unpin> BufferedSocket<C> {
    /// Writes the collected bytes, and as much of `more` as the socket accepts in the same call. Returns how much of `more`
    /// was written.
    fn poll_send(&mut self, context: &mut Context<'_>, more: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        while !self.unsent.is_empty() {
            let slices = [&[IoSlice::new(&self.unsent)], more].concat();
            let count = ready!(Pin::new(&mut self.inner).poll_write_vectored(context, &slices))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            if let Some(of_more) = count.checked_sub(self.unsent.len()) {
                self.unsent = Vec::new();
                return Poll::Ready(Ok(of_more));
            }
            self.unsent.drain(..count);
        }
        Poll::Ready(Ok(0))
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> AsyncRead for BufferedSocket<C> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.is_flushing {
            // Reading never waits for it.
            let _ = Pin::new(&mut *this).poll_flush(context)?;
        }
        if this.unread.is_empty() {
            if this.received.is_empty() {
                this.received = vec![0; FIRST_READ];
            } else if this.unread.end == FIRST_READ && this.received.len() == FIRST_READ {
                this.received = SPARE.take();
                this.received.resize(LARGE_READ, 0);
            }
            let Poll::Ready(count) = Pin::new(&mut this.inner).poll_read(context, &mut this.received)? else {
                let released = std::mem::take(&mut this.received);
                if released.len() == LARGE_READ {
                    SPARE.set(released);
                }
                return Poll::Pending;
            };
            this.unread = 0..count;
        }
        let count = io::Read::read(&mut &this.received[this.unread.clone()], buffer)?;
        this.unread.start += count;
        Poll::Ready(Ok(count))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for BufferedSocket<C> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(buffer)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let size = slices.iter().map(|slice| slice.len()).fold(0, usize::saturating_add);
        if size.saturating_add(this.unsent.len()) <= MAX_UNSENT {
            slices.iter().for_each(|slice| this.unsent.extend_from_slice(slice));
            return Poll::Ready(Ok(size));
        }
        match ready!(this.poll_send(context, slices))? {
            0 => Pin::new(&mut this.inner).poll_write_vectored(context, slices),
            count => Poll::Ready(Ok(count)),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_flushing = true;
        ready!(self.poll_send(context, &[]))?;
        ready!(Pin::new(&mut self.inner).poll_flush(context))?;
        self.is_flushing = false;
        Poll::Ready(Ok(()))
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context, &[]))?;
        Pin::new(&mut self.inner).poll_close(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::{AsyncReadExt, AsyncWriteExt, FutureExt};
    use tokio_util::compat::TokioAsyncReadCompatExt;

    use super::*;

    #[tokio::test]
    async fn writes_of_any_size_arrive_in_order_and_leave_no_buffers() {
        let sizes = [1, 12, FIRST_READ, MAX_UNSENT - 13, 7, MAX_UNSENT + 1, 12, 2 * LARGE_READ + 5, 3];
        let sent: Vec<u8> = (0..251).cycle().take(sizes.iter().sum()).collect();
        for capacity in [5, FIRST_READ, 50_000, 1 << 20] {
            let (left, right) = tokio::io::duplex(capacity);
            let (mut writer, mut reader) =
                (BufferedSocket::new(left.compat()), BufferedSocket::new(right.compat()));
            let write = async {
                let mut rest = &sent[..];
                for size in sizes {
                    writer.write_all(rest.split_off(..size).unwrap()).await.unwrap();
                }
                writer.flush().await.unwrap();
            };
            let mut received = vec![0; sent.len()];
            tokio::join!(write, reader.read_exact(&mut received)).1.unwrap();
            assert!(received == sent, "{capacity}");
            assert!(reader.read(&mut [0]).now_or_never().is_none());
            assert_eq!((writer.unsent.capacity(), reader.received.capacity()), (0, 0));
        }
    }
}
