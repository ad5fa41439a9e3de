//! The state of the yamux protocol on one connection, without I/O: its streams, their windows, and the frames to send.

mod pacing;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use libp2p::core::Endpoint;

use super::header::{ACK, FIN, FrameHeader, FrameKind, RST, SYN, StreamId};
use super::send_limit::{SendLimit, StreamBurst};
use super::window::{INITIAL_WINDOW, MAX_WINDOW, ReceiveWindow, WindowGrowth};
use super::{FRAME_SIZE, MAX_OUTBOUND, connection_closed, protocol_error};
use crate::paced_peers::LineCapacity;

/// Maximum number of streams that the peer has opened. Further ones are reset. Peers with the same limits open fewer.
const MAX_INBOUND: usize = 320;
/// Maximum number of frames that wait to be sent. Then nothing is read, because the peer causes responses without reading them.
/// It is several times what all streams can need.
const MAX_QUEUED: usize = 8192;
/// The size of all queued payloads, in bytes, above which new frames have only [`SMALL_FRAME`] bytes. Frames stay in the queue
/// after their stream was dropped, so the number of streams is no limit for their memory.
const MAX_QUEUED_SIZE: usize = 8 * 1024 * 1024;
/// The largest payload while the queue is large, in bytes. With it, a full queue needs 16 MiB more.
const SMALL_FRAME: usize = 2 * 1024;
/// Payloads are joined up to this size in bytes, so that tiny frames need no more memory than large ones.
const JOINED_SIZE: usize = 16 * 1024;
/// Maximum number of receive buffers that are kept for the next large frames.
const MAX_SPARE: usize = 4;

/// The state of the protocol on one connection.
pub(super) struct Session {
    streams: HashMap<StreamId, StreamState>,
    /// The ID of the next stream that this side opens.
    next_id: StreamId,
    /// The number of streams that this side has opened.
    outbound: usize,
    /// Streams of the peer that have not been accepted yet.
    inbound: VecDeque<StreamId>,
    /// The frames that wait for the socket, with their payloads.
    queued: VecDeque<(FrameHeader, Vec<u8>)>,
    /// The size of their payloads in bytes.
    queued_size: usize,
    growth: WindowGrowth,
    send_limit: Option<SendLimit>,
    /// Where that limit is reported.
    capacity: Option<LineCapacity>,
    /// Buffers of [`FRAME_SIZE`] that need not be zeroed again.
    spare: Vec<Vec<u8>>,
    /// The tasks that wait to accept and to open a stream.
    acceptor: Option<Waker>,
    opener: Option<Waker>,
    /// Whether the stream of the incoming frame was unknown at its header. This side may open a stream with that ID before the
    /// frame ends, and the payload has not counted against its window.
    is_discarding: bool,
    is_closed: bool,
}

/// The state of one stream. It exists until the stream is dropped.
struct StreamState {
    /// [`SYN`] or [`ACK`] until the first frame was sent.
    first_flags: u16,
    /// Whether this side has ended its half, or the peer has reset the stream.
    is_send_closed: bool,
    /// Whether the peer has ended its half, or has reset the stream.
    is_receive_closed: bool,
    /// The number of bytes that this side may still send.
    credit: usize,
    /// The [weight](queue_weight) of its data frames that wait for the socket.
    queued: usize,
    burst: StreamBurst,
    window: ReceiveWindow,
    received: VecDeque<Vec<u8>>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Session {
    /// Creates the state of a new connection, whose receive windows can grow by `window_growth` bytes together.
    pub(super) fn new(side: Endpoint, window_growth: usize) -> Self {
        Self {
            streams: HashMap::new(),
            next_id: if side.is_dialer() { 1 } else { 2 },
            outbound: 0,
            inbound: VecDeque::new(),
            queued: VecDeque::new(),
            queued_size: 0,
            growth: WindowGrowth::new(window_growth),
            send_limit: None,
            capacity: None,
            spare: Vec::new(),
            acceptor: None,
            opener: None,
            is_discarding: false,
            is_closed: false,
        }
    }

    /// Opens a stream, or waits until fewer are open. The peer learns of it with its first frame.
    pub(super) fn poll_open(&mut self, context: &Context<'_>) -> Poll<io::Result<StreamId>> {
        let Some(next_id) = self.next_id.checked_add(2).filter(|_| !self.is_closed) else {
            return Poll::Ready(Err(connection_closed()));
        };
        if self.outbound >= MAX_OUTBOUND {
            return wait(&mut self.opener, context);
        }
        let id = std::mem::replace(&mut self.next_id, next_id);
        self.outbound += 1;
        self.streams.insert(id, StreamState::new(SYN));
        Poll::Ready(Ok(id))
    }

    /// Returns the next stream that the peer has opened.
    pub(super) fn poll_accept(&mut self, context: &Context<'_>) -> Poll<io::Result<StreamId>> {
        match self.inbound.pop_front() {
            Some(id) => Poll::Ready(Ok(id)),
            None if self.is_closed => Poll::Ready(Err(connection_closed())),
            None => wait(&mut self.acceptor, context),
        }
    }

    /// Returns the next received bytes of a stream, or none at its end. `used` is the buffer that the last call has returned.
    pub(super) fn poll_read(
        &mut self,
        id: StreamId,
        used: Vec<u8>,
        context: &Context<'_>,
        now: Instant,
    ) -> Poll<io::Result<Vec<u8>>> {
        let Some(stream) = self.streams.get_mut(&id) else { return Poll::Ready(Err(connection_closed())) };
        if used.len() == FRAME_SIZE && stream.window.growth() > 0 && self.spare.len() < MAX_SPARE {
            self.spare.push(used);
        }
        if let Some(data) = stream.received.pop_front() {
            let update = stream.window.on_read(data.len(), &mut self.growth, now);
            if let Some(update) = update.filter(|_| !stream.is_receive_closed && !self.is_closed) {
                self.queued.push_back((stream.header(FrameKind::WindowUpdate, 0, id, update), Vec::new()));
                if self.growth.start_ping(now) {
                    self.queued.push_back((FrameHeader::new(FrameKind::Ping, SYN, 0, 0), Vec::new()));
                }
            }
            return Poll::Ready(Ok(data));
        }
        if stream.is_receive_closed {
            return Poll::Ready(Ok(Vec::new()));
        }
        if self.is_closed {
            return Poll::Ready(Err(connection_closed()));
        }
        // The peer cannot send before it knows the stream.
        if stream.first_flags == SYN {
            self.queued.push_back((stream.header(FrameKind::WindowUpdate, 0, id, 0), Vec::new()));
        }
        stream.window.on_wait();
        wait(&mut stream.reader, context)
    }

    /// Returns the header of the next data frame of a stream, for at most `size` bytes, or waits until it may send. The caller
    /// must send the frame or [queue](Self::queue_data) it.
    pub(super) fn poll_write(
        &mut self,
        id: StreamId,
        size: usize,
        context: &Context<'_>,
    ) -> Poll<io::Result<FrameHeader>> {
        let Some(stream) = self.streams.get_mut(&id).filter(|_| !self.is_closed) else {
            return Poll::Ready(Err(connection_closed()));
        };
        if stream.is_send_closed {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::WriteZero, "the stream is closed")));
        }
        // Each stream has about one large frame in the queue, so streams take turns on a slow socket.
        if stream.credit == 0 || stream.queued >= FRAME_SIZE / 2 {
            return wait(&mut stream.writer, context);
        }
        let largest = if self.queued_size < MAX_QUEUED_SIZE { FRAME_SIZE } else { SMALL_FRAME };
        let size = size.min(stream.credit).min(largest);
        stream.credit -= size;
        Poll::Ready(Ok(stream.header(FrameKind::Data, 0, id, size)))
    }

    /// Queues a data frame for which the socket has no space now.
    pub(super) fn queue_data(&mut self, header: FrameHeader, payload: Vec<u8>) {
        if let Some(stream) = self.streams.get_mut(&header.stream) {
            stream.queued += queue_weight(header);
        }
        self.queued_size += payload.len();
        self.queued.push_back((header, payload));
    }

    /// Ends this side's half of a stream, after its data.
    pub(super) fn finish(&mut self, id: StreamId) {
        if let Some(stream) =
            self.streams.get_mut(&id).filter(|stream| !stream.is_send_closed && !self.is_closed)
        {
            stream.is_send_closed = true;
            self.queued.push_back((stream.header(FrameKind::Data, FIN, id, 0), Vec::new()));
        }
    }

    /// Removes a stream that was dropped. Resets it if both halves are open, and otherwise ends this side's half.
    pub(super) fn remove(&mut self, id: StreamId) {
        let Some(mut stream) = self.streams.remove(&id) else { return };
        if self.is_outbound(id) {
            self.outbound -= 1;
            wake(&mut self.opener);
        }
        if stream.window.growth() > 0 {
            self.growth.available += stream.window.growth();
            self.spare = Vec::new();
        }
        if !stream.is_send_closed && stream.first_flags != SYN && !self.is_closed {
            let flag = if stream.is_receive_closed { FIN } else { RST };
            self.queued.push_back((stream.header(FrameKind::Data, flag, id, 0), Vec::new()));
        }
    }

    /// Ends all streams, and tells the peer after the queued frames. Data that was received can still be read.
    pub(super) fn close(&mut self) {
        if std::mem::replace(&mut self.is_closed, true) {
            return;
        }
        self.queued.push_back((FrameHeader::new(FrameKind::GoAway, 0, 0, 0), Vec::new()));
        let streams = self.streams.values_mut().flat_map(|stream| [&mut stream.reader, &mut stream.writer]);
        streams.chain([&mut self.acceptor, &mut self.opener]).for_each(wake);
    }

    /// Returns whether frames wait for the socket.
    pub(super) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Takes the next frame to send.
    pub(super) fn pop_queued(&mut self) -> Option<(FrameHeader, Vec<u8>)> {
        let (header, payload) = self.queued.pop_front()?;
        self.queued_size -= payload.len();
        if let Some(stream) = self.streams.get_mut(&header.stream).filter(|_| !payload.is_empty()) {
            stream.queued = stream.queued.saturating_sub(queue_weight(header));
            wake(&mut stream.writer);
        }
        Some((header, payload))
    }

    /// Returns whether more frames may be read.
    pub(super) fn can_receive(&self) -> bool {
        self.queued.len() < MAX_QUEUED
    }

    /// Handles a received header. The caller must pass the payload to [`Self::on_payload`], and then call
    /// [`Self::on_frame_end`].
    ///
    /// # Errors
    /// The peer has violated the protocol, or closes the connection.
    pub(super) fn on_header(&mut self, header: FrameHeader, now: Instant) -> io::Result<()> {
        match header.kind {
            FrameKind::GoAway => return Err(connection_closed()),
            FrameKind::Ping if header.has(SYN) => {
                self.queued.push_back((FrameHeader { flags: ACK, ..header }, Vec::new()))
            }
            FrameKind::Ping => {
                if !self.on_limit_pong(header, now) {
                    self.growth.on_pong(now);
                }
            }
            FrameKind::WindowUpdate => {
                if let Some(stream) = self.stream_of(header)? {
                    stream.credit = stream.credit.saturating_add(header.size());
                    wake(&mut stream.writer);
                }
            }
            FrameKind::Data => {
                // Data for a stream that was dropped is discarded.
                let is_allowed = match self.stream_of(header)? {
                    Some(stream) => stream.window.try_receive(header.size()),
                    None => header.size() <= MAX_WINDOW,
                };
                if !is_allowed {
                    return Err(protocol_error("the peer has sent more than the window of a stream"));
                }
            }
        }
        self.is_discarding = !self.streams.contains_key(&header.stream);
        Ok(())
    }

    /// Returns a buffer for `size` bytes of a payload.
    pub(super) fn take_buffer(&mut self, size: usize) -> Vec<u8> {
        self.spare.pop_if(|_| size == FRAME_SIZE).unwrap_or_else(|| vec![0; size])
    }

    /// Passes a part of a payload to the reader of its stream.
    pub(super) fn on_payload(&mut self, id: StreamId, data: Vec<u8>) {
        let Some(stream) =
            self.streams.get_mut(&id).filter(|stream| !stream.is_receive_closed && !self.is_discarding)
        else {
            return;
        };
        match stream.received.back_mut() {
            Some(last) if last.len() + data.len() <= JOINED_SIZE => last.extend_from_slice(&data),
            Some(_) | None => stream.received.push_back(data),
        }
        wake(&mut stream.reader);
    }

    /// Handles the flags that end a stream, after the payload of their frame.
    pub(super) fn on_frame_end(&mut self, header: FrameHeader) {
        let is_last = header.kind != FrameKind::Ping && header.has(FIN | RST) && !self.is_discarding;
        let Some(stream) = self.streams.get_mut(&header.stream).filter(|_| is_last) else { return };
        stream.is_receive_closed = true;
        stream.is_send_closed |= header.has(RST);
        wake(&mut stream.reader);
        wake(&mut stream.writer);
    }

    /// Returns the stream of a received frame, if it exists. Adds it if the frame opens it, or resets it if there are too many.
    fn stream_of(&mut self, header: FrameHeader) -> io::Result<Option<&mut StreamState>> {
        let id = header.stream;
        if header.has(SYN) && !header.has(RST) {
            if id == 0 || self.is_outbound(id) || self.streams.contains_key(&id) {
                return Err(protocol_error("the peer has opened a stream with an invalid ID"));
            }
            if self.streams.len() - self.outbound < MAX_INBOUND {
                self.streams.insert(id, StreamState::new(ACK));
                self.inbound.push_back(id);
                wake(&mut self.acceptor);
            } else {
                self.queued.push_back((FrameHeader::new(FrameKind::Data, RST, id, 0), Vec::new()));
            }
        }
        Ok(self.streams.get_mut(&id))
    }

    /// Returns whether only this side can open a stream with this ID.
    const fn is_outbound(&self, id: StreamId) -> bool {
        id % 2 == self.next_id % 2
    }
}

impl StreamState {
    fn new(first_flags: u16) -> Self {
        Self {
            first_flags,
            is_send_closed: false,
            is_receive_closed: false,
            credit: INITIAL_WINDOW,
            queued: 0,
            burst: StreamBurst::default(),
            window: if first_flags == SYN { ReceiveWindow::new() } else { ReceiveWindow::inbound() },
            received: VecDeque::new(),
            reader: None,
            writer: None,
        }
    }

    /// Returns the header of the next frame of this stream.
    fn header(&mut self, kind: FrameKind, flags: u16, id: StreamId, length: usize) -> FrameHeader {
        FrameHeader::new(kind, flags | std::mem::take(&mut self.first_flags), id, length)
    }
}

/// Returns how much a queued data frame counts for its stream. Each counts as at least a sixteenth of a large one, so that a
/// stream cannot fill the queue with tiny frames.
fn queue_weight(header: FrameHeader) -> usize {
    header.size().max(FRAME_SIZE / 16)
}

/// Stores the waker of a task that has to wait.
fn wait<T>(waker: &mut Option<Waker>, context: &Context<'_>) -> Poll<T> {
    *waker = Some(context.waker().clone());
    Poll::Pending
}

/// Wakes a waiting task, if there is one.
fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

#[cfg(any(test, fuzzing))]
#[path = "tests/fuzz.rs"]
pub(super) mod fuzz;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_that_are_reset_while_the_peer_reads_nothing_leave_a_limited_queue() {
        let (mut session, context) =
            (Session::new(Endpoint::Listener, 0), Context::from_waker(Waker::noop()));
        let mut ids = (1..).step_by(2);
        while session.can_receive() {
            let id = ids.next().unwrap();
            session.on_header(FrameHeader::new(FrameKind::Data, SYN, id, 0), Instant::now()).unwrap();
            while let Poll::Ready(Ok(header)) = session.poll_write(id, FRAME_SIZE, &context) {
                session.queue_data(header, vec![0; header.size()]);
            }
            session.on_frame_end(FrameHeader::new(FrameKind::Data, RST, id, 0));
            session.remove(id);
        }
        let queued = std::iter::from_fn(|| session.pop_queued()).map(|(_, payload)| payload.len());
        assert!(queued.sum::<usize>() <= 25 << 20);
    }
}
