//! Reads and writes the frames of a connection.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures::{AsyncRead, AsyncWrite};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::header::{FrameHeader, FrameKind};
use super::session::Session;
use super::{FRAME_SIZE, connection_closed};

/// The number of bytes that are read or written in one poll, so that the task also does its other work.
const BUDGET: usize = 2 * FRAME_SIZE;
/// How much of the budget each frame uses in addition to its payload, so that a flood of empty frames also ends a poll.
const FRAME_COST: usize = BUDGET / 64;
/// How long received bytes wait for the rest of their frame. On a slow link, a whole frame takes so long that the reader of the
/// stream would consider the peer silent.
const MAX_DELAY: Duration = Duration::from_millis(500);

/// A trait for the encrypted sockets of connections.
pub(super) trait EncryptedSocket: AsyncRead + AsyncWrite + Send {}

impl<C: AsyncRead + AsyncWrite + Send> EncryptedSocket for C {}

/// A socket with the frames that are partly read and partly written.
pub(super) struct FrameSocket {
    socket: Pin<Box<dyn EncryptedSocket>>,
    /// Wakes the task of the connection.
    waker: Waker,
    /// The frame whose payload is being read, and how many of its bytes were not passed on yet.
    incoming: Option<(FrameHeader, usize)>,
    header: [u8; FrameHeader::LEN],
    payload: Vec<u8>,
    /// The number of bytes in `header`, or in `payload` if there is an incoming frame.
    filled: usize,
    /// When the last header or part of a payload was passed on.
    passed_at: Instant,
    outgoing: Option<OutgoingFrame>,
    is_flushed: bool,
    /// Whether a write has failed, perhaps in the middle of a frame.
    is_broken: bool,
}

/// A frame that is being written.
struct OutgoingFrame {
    header: [u8; FrameHeader::LEN],
    payload: Vec<u8>,
    /// The number of bytes of both that were written.
    written: usize,
}

impl FrameSocket {
    pub(super) fn new(socket: Pin<Box<dyn EncryptedSocket>>, waker: Waker) -> Self {
        Self {
            socket,
            waker,
            incoming: None,
            header: [0; FrameHeader::LEN],
            payload: Vec::new(),
            filled: 0,
            passed_at: Instant::now(),
            outgoing: None,
            is_flushed: true,
            is_broken: false,
        }
    }

    /// Returns whether all frames have left the socket's buffers.
    pub(super) const fn is_idle(&self) -> bool {
        self.is_flushed && self.outgoing.is_none() && !self.is_broken
    }

    /// Sends a frame on an [idle](Self::is_idle) socket. If that has no space for all of it, the frame is copied, and the task of
    /// the connection sends the rest.
    ///
    /// # Errors
    /// The socket has failed.
    pub(super) fn send(&mut self, header: FrameHeader, payload: [&[u8]; 2]) -> io::Result<()> {
        let header = header.encode();
        let mut written = 0;
        let mut sent = self.poll_write([&header[..], payload[0], payload[1]], &mut written);
        match sent {
            Poll::Pending => {
                self.outgoing = Some(OutgoingFrame { header, payload: payload.concat(), written })
            }
            Poll::Ready(Ok(())) => sent = self.poll_flush(),
            Poll::Ready(Err(_)) => {}
        }
        let Poll::Ready(Err(error)) = sent else { return Ok(()) };
        // The task of the connection closes it.
        self.is_broken = true;
        self.waker.wake_by_ref();
        Err(error)
    }

    /// Sends the frames that the session has queued. Ready if all have left the socket's buffers.
    pub(super) fn poll_send_queued(&mut self, session: &Mutex<Session>) -> Poll<io::Result<()>> {
        if self.is_broken {
            return Poll::Ready(Err(connection_closed()));
        }
        let next = || {
            let (header, payload) = session.lock().pop_queued()?;
            Some(OutgoingFrame { header: header.encode(), payload, written: 0 })
        };
        let mut used = 0;
        while let Some(mut frame) = self.outgoing.take().or_else(next) {
            if self.poll_write([&frame.header[..], &frame.payload[..]], &mut frame.written)?.is_pending() {
                self.outgoing = Some(frame);
                return Poll::Pending;
            }
            used += frame.payload.len() + FRAME_COST;
            if used >= BUDGET {
                self.waker.wake_by_ref();
                return Poll::Pending;
            }
        }
        self.poll_flush()
    }

    /// Closes the socket.
    pub(super) fn poll_close(&mut self) -> Poll<io::Result<()>> {
        self.socket.as_mut().poll_close(&mut Context::from_waker(&self.waker))
    }

    /// Passes the frames that have arrived to the session. The task of the connection is woken when it must call this again.
    ///
    /// # Errors
    /// The connection has ended, or the peer has violated the protocol.
    pub(super) fn receive(&mut self, session: &Mutex<Session>) -> io::Result<()> {
        let mut used = 0;
        while used < BUDGET {
            // Otherwise, so many frames wait to be sent that the task is woken for them.
            if !session.lock().can_receive() {
                return Ok(());
            }
            let Poll::Ready(size) = self.poll_receive_part(session)? else { return Ok(()) };
            used += size + FRAME_COST;
        }
        self.waker.wake_by_ref();
        Ok(())
    }

    /// Reads a header, or a part of a payload, and passes it to the session. Returns the size of the part.
    fn poll_receive_part(&mut self, session: &Mutex<Session>) -> Poll<io::Result<usize>> {
        let buffer = if self.incoming.is_some() { &mut self.payload[..] } else { &mut self.header[..] };
        while self.filled < buffer.len() {
            let context = &mut Context::from_waker(&self.waker);
            match self.socket.as_mut().poll_read(context, &mut buffer[self.filled..])? {
                Poll::Ready(0) => return Poll::Ready(Err(connection_closed())),
                Poll::Ready(count) => self.filled += count,
                Poll::Pending
                    if self.incoming.is_some()
                        && self.filled > 0
                        && self.passed_at.elapsed() >= MAX_DELAY =>
                {
                    self.payload = self.payload[..self.filled].to_vec();
                    break;
                }
                Poll::Pending => return Poll::Pending,
            }
        }
        self.passed_at = Instant::now();
        let (size, mut session) = (std::mem::take(&mut self.filled), session.lock());
        let (header, left) = match self.incoming.take() {
            Some((header, left)) => {
                session.on_payload(header.stream, std::mem::take(&mut self.payload));
                (header, left - size)
            }
            None => {
                let header = FrameHeader::decode(self.header)?;
                session.on_header(header, self.passed_at.into_std())?;
                (header, if header.kind == FrameKind::Data { header.size() } else { 0 })
            }
        };
        if left == 0 {
            session.on_frame_end(header);
        } else {
            (self.incoming, self.payload) = (Some((header, left)), session.take_buffer(left.min(FRAME_SIZE)));
        }
        Poll::Ready(Ok(size))
    }

    /// Writes the parts of a frame, after the bytes that are already `written`.
    fn poll_write<const N: usize>(&mut self, parts: [&[u8]; N], written: &mut usize) -> Poll<io::Result<()>> {
        self.is_flushed = false;
        let size: usize = parts.iter().map(|part| part.len()).sum();
        while *written < size {
            let mut slices = parts.map(IoSlice::new);
            let mut rest = &mut slices[..];
            IoSlice::advance_slices(&mut rest, *written);
            let context = &mut Context::from_waker(&self.waker);
            match ready!(self.socket.as_mut().poll_write_vectored(context, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => *written += count,
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Flushes the socket, unless nothing was written since the last time.
    fn poll_flush(&mut self) -> Poll<io::Result<()>> {
        if !self.is_flushed {
            ready!(self.socket.as_mut().poll_flush(&mut Context::from_waker(&self.waker)))?;
            self.is_flushed = true;
        }
        Poll::Ready(Ok(()))
    }
}
