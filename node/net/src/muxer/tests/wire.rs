//! A socket in memory, whose bytes move only when a script says so.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::{AsyncRead, AsyncWrite};
use parking_lot::Mutex;

/// A task that is polled only after it was woken, so that a lost wake-up stops it.
#[derive(Default)]
pub(super) struct PolledTask {
    is_waiting: AtomicBool,
}

impl PolledTask {
    /// Calls `poll` unless the task waits. Returns its result if it is ready.
    pub(super) fn run<T>(self: &Arc<Self>, poll: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Option<T> {
        if self.is_waiting.swap(true, Ordering::SeqCst) {
            return None;
        }
        let Poll::Ready(result) = poll(&mut Context::from_waker(&Waker::from(Arc::clone(self)))) else {
            return None;
        };
        self.is_waiting.store(false, Ordering::SeqCst);
        Some(result)
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.is_waiting.load(Ordering::SeqCst)
    }
}

impl Wake for PolledTask {
    fn wake(self: Arc<Self>) {
        self.is_waiting.store(false, Ordering::SeqCst);
    }
}

/// One direction of a [`Wire`].
#[derive(Default)]
pub(super) struct Direction {
    pub(super) bytes: VecDeque<u8>,
    /// The number of bytes that the muxer can read or write before it has to wait.
    allowed: usize,
    waker: Option<Waker>,
}

impl Direction {
    /// Lets the muxer read or write `count` bytes.
    pub(super) fn allow(&mut self, count: usize) {
        self.allowed = count;
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Returns how many of `wanted` bytes can move now.
    fn poll_take(&mut self, wanted: usize, context: &Context<'_>) -> Poll<usize> {
        let count = wanted.min(self.allowed);
        if count == 0 {
            self.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        self.allowed -= count;
        Poll::Ready(count)
    }
}

/// The socket of the muxer. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Wire {
    pub(super) incoming: Arc<Mutex<Direction>>,
    pub(super) outgoing: Arc<Mutex<Direction>>,
}

impl AsyncRead for Wire {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut incoming = self.incoming.lock();
        let wanted = buffer.len().min(incoming.bytes.len());
        let count = std::task::ready!(incoming.poll_take(wanted, context));
        Poll::Ready(io::Read::read_exact(&mut incoming.bytes, &mut buffer[..count]).map(|()| count))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        let mut outgoing = self.outgoing.lock();
        let count = std::task::ready!(outgoing.poll_take(buffer.len(), context));
        outgoing.bytes.extend(&buffer[..count]);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
