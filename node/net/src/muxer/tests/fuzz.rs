//! The properties of the muxer, for the fuzz target `yamux` and for seeded tests.
//!
//! The input is a script. Its first byte selects the side and whether windows grow. Each following group of four bytes is a step
//! of the peer, of the socket, of the clock or of a local task. Whatever the steps are:
//!
//! - The muxer does not panic, keeps its limits on memory, and sends only valid frames.
//! - The connection ends only after a hostile frame.
//! - A stream that no hostile frame names transfers all data in both directions, and loses no wake-up.

#[cfg(test)]
mod seeded;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::{AsyncRead, AsyncWrite};
use libp2p::core::Endpoint;
use libp2p::core::muxing::StreamMuxerExt;

use self::wire::{PolledTask, Wire};
use super::super::header::{ACK, FIN, FrameHeader, FrameKind, RST, SYN, StreamId};
use super::super::window::INITIAL_WINDOW;
use super::super::{FRAME_SIZE, MAX_OUTBOUND, MuxedStream, Muxer, MuxerConfig};
use super::{MAX_INBOUND, MAX_QUEUED, MAX_SPARE};

/// The largest number of bytes in one step: more than a frame and than the first window.
const MAX_SIZE: usize = 3 * FRAME_SIZE;
/// The number of undelivered bytes above which the peer sends nothing, so that the script itself needs little memory.
const MAX_UNDELIVERED: usize = 8 << 20;
/// The first ID in floods. The IDs of all other streams are lower.
const FLOOD: StreamId = 1 << 24;
/// The period of the content of streams: a prime, so that no size in the muxer is a multiple.
const PERIOD: usize = 251;

/// The number of bytes that intact streams have transferred, and whether the connection is open at the end.
#[derive(Debug, Default)]
pub(crate) struct ScriptOutcome {
    intact_bytes: usize,
    is_open: bool,
}

/// Runs a script, and panics if a property is violated.
pub(crate) fn check(script: &[u8]) -> ScriptOutcome {
    let Some((setup, steps)) = script.split_first() else { return ScriptOutcome::default() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime needs no resources").block_on(async {
        let mut run = ScriptRun::new(*setup);
        for step in steps.as_chunks().0 {
            run.step(*step).await;
            run.poll_connection();
            run.check_memory();
        }
        run.finish()
    })
}

/// One direction of a stream.
#[derive(Default)]
struct Flow {
    sent: usize,
    received: usize,
    /// The sum of the window updates that the receiver has sent.
    granted: usize,
    is_closed: bool,
    has_ended: bool,
    /// The local reader or writer.
    task: Arc<PolledTask>,
}

/// Both ends of a stream.
#[derive(Default)]
struct StreamModel {
    local: Option<MuxedStream>,
    is_known_to_peer: bool,
    incoming: Flow,
    outgoing: Flow,
}

/// A muxer, its local tasks, and its peer.
struct ScriptRun {
    muxer: Muxer,
    window_growth: usize,
    task: Arc<PolledTask>,
    wire: Wire,
    streams: BTreeMap<StreamId, StreamModel>,
    next_peer_id: StreamId,
    next_flood_id: StreamId,
    /// The streams that a hostile frame has named, or that were dropped or reset.
    disturbed: BTreeSet<StreamId>,
    is_hostile: bool,
    /// Whether bytes were changed, so that any stream can be disturbed.
    is_garbled: bool,
    is_open: bool,
    buffer: Vec<u8>,
}

impl ScriptRun {
    fn new(setup: u8) -> Self {
        let side = if setup & 1 == 0 { Endpoint::Listener } else { Endpoint::Dialer };
        let config = if setup & 2 == 0 { MuxerConfig::direct() } else { MuxerConfig::relayed() };
        let wire = Wire::default();
        Self {
            window_growth: config.window_growth,
            muxer: config.start_muxer(wire.clone(), side),
            task: Arc::default(),
            wire,
            streams: BTreeMap::new(),
            next_peer_id: if side.is_dialer() { 2 } else { 1 },
            next_flood_id: FLOOD + u32::from(side.is_listener()),
            disturbed: BTreeSet::new(),
            is_hostile: false,
            is_garbled: false,
            is_open: true,
            buffer: vec![0; MAX_SIZE],
        }
    }

    /// Executes a step. Those below 26 are well-behaved, those below 30 keep the borders of frames.
    async fn step(&mut self, [action, which, amount, flags]: [u8; 4]) {
        let size = size_of_step(amount);
        let id =
            self.streams.keys().nth(usize::from(which) % self.streams.len().max(1)).copied().unwrap_or(0);
        match action % 32 {
            0 => self.open_at_peer(),
            1 => self.open_locally(),
            2..=6 => self.send_from_peer(id, size, if flags == 255 { FIN } else { 0 }),
            7 | 8 => self.grant(id, size),
            9..=12 => self.wire.incoming.lock().allow(size),
            13..=15 => self.wire.outgoing.lock().allow(size),
            16..=20 => drop(self.read(id, size)),
            21..=23 => self.write(id, size),
            24 if flags < 192 => {
                tokio::time::advance(Duration::from_micros(u64::from(amount).pow(3) / 8)).await
            }
            25 if flags < 32 => self.close(id),
            25 if flags < 64 => self.drop_stream(id),
            24 | 25 => self.send(FrameHeader::new(FrameKind::Ping, SYN, 0, size), &[]),
            26..=28 => self.send_hostile(u32::from(which % 32), size, flags),
            29 => self.flood(usize::from(amount) * 40, flags),
            30 => self.garble(size, which),
            _ => {
                self.is_garbled = true;
                self.wire.incoming.lock().bytes.extend([which, amount, flags]);
            }
        }
    }

    /// Sends a frame of the peer.
    fn send(&self, header: FrameHeader, payload: &[u8]) {
        let bytes = &mut self.wire.incoming.lock().bytes;
        bytes.extend(header.encode());
        bytes.extend(payload);
    }

    fn is_congested(&self) -> bool {
        self.wire.incoming.lock().bytes.len() > MAX_UNDELIVERED
    }

    fn is_intact(&self, id: StreamId) -> bool {
        !self.is_garbled && id < FLOOD && !self.disturbed.contains(&id)
    }

    fn open_at_peer(&mut self) {
        let id = self.next_peer_id;
        self.next_peer_id += 2;
        self.streams.entry(id).or_default().is_known_to_peer = true;
        self.send(FrameHeader::new(FrameKind::WindowUpdate, SYN, id, 0), &[]);
    }

    /// Sends as much of `size` bytes as the window allows.
    fn send_from_peer(&mut self, id: StreamId, size: usize, flags: u16) {
        let is_congested = self.is_congested();
        let stream = self.streams.get_mut(&id).filter(|stream| stream.is_known_to_peer && !is_congested);
        let Some(flow) = stream.map(|stream| &mut stream.incoming).filter(|flow| !flow.is_closed) else {
            return;
        };
        let payload = content(id, flow.sent, size.min(INITIAL_WINDOW + flow.granted - flow.sent));
        flow.sent += payload.len();
        flow.is_closed = flags == FIN;
        self.send(FrameHeader::new(FrameKind::Data, flags, id, payload.len()), payload);
    }

    fn grant(&mut self, id: StreamId, size: usize) {
        if let Some(stream) = self.streams.get_mut(&id).filter(|stream| stream.is_known_to_peer) {
            stream.outgoing.granted += size;
            self.send(FrameHeader::new(FrameKind::WindowUpdate, 0, id, size), &[]);
        }
    }

    /// Sends any frame. `bits` has its flags, its type, and whether its length is the largest.
    fn send_hostile(&mut self, id: StreamId, size: usize, bits: u8) {
        if self.is_congested() {
            return;
        }
        let kind = match bits >> 4 {
            0..=7 => FrameKind::Data,
            8..=12 => FrameKind::WindowUpdate,
            15 if size == 0 => FrameKind::GoAway,
            _ => FrameKind::Ping,
        };
        let header = FrameHeader::new(kind, u16::from(bits & 15), id, size);
        self.is_hostile = true;
        if id < FLOOD {
            self.disturbed.insert(id);
        }
        if kind == FrameKind::Data {
            self.send(header, content(0, 0, size));
        } else {
            self.send(if bits >> 4 == 12 { FrameHeader { length: u32::MAX, ..header } } else { header }, &[]);
        }
    }

    /// Sends many small frames, each for another stream.
    fn flood(&mut self, count: usize, bits: u8) {
        for _ in 0..count {
            self.next_flood_id += 2;
            self.send_hostile(self.next_flood_id, 1, bits);
        }
    }

    /// Changes an undelivered byte, counted from the last one.
    fn garble(&mut self, distance: usize, bits: u8) {
        if let Some(byte) = self.wire.incoming.lock().bytes.iter_mut().nth_back(distance % 24) {
            *byte ^= bits;
            self.is_garbled = true;
        }
    }

    fn open_locally(&mut self) {
        if let Poll::Ready(Ok(stream)) =
            self.muxer.poll_outbound_unpin(&mut Context::from_waker(Waker::noop()))
        {
            self.add_local(stream);
        }
    }

    fn add_local(&mut self, stream: MuxedStream) {
        self.streams.entry(stream.id).or_default().local.replace(stream);
    }

    /// Reads up to `size` bytes. Returns whether there were any.
    fn read(&mut self, id: StreamId, size: usize) -> bool {
        let is_intact = self.is_intact(id);
        let Some(StreamModel { local: Some(local), incoming, .. }) = self.streams.get_mut(&id) else {
            return false;
        };
        let buffer = &mut self.buffer[..size.max(1)];
        match incoming.task.run(|context| Pin::new(local).poll_read(context, buffer)) {
            Some(Ok(0)) => {
                assert!(!is_intact || self.is_hostile || incoming.is_closed, "{id} ends too early");
                incoming.has_ended = true;
            }
            Some(Ok(count)) => {
                assert!(
                    !is_intact || buffer[..count] == *content(id, incoming.received, count),
                    "{id} differs"
                );
                incoming.received += count;
                return true;
            }
            Some(Err(error)) => assert!(!self.is_open, "{id}: {error}"),
            None => {}
        }
        false
    }

    fn write(&mut self, id: StreamId, size: usize) {
        let is_intact = self.is_intact(id);
        let Some(StreamModel { local: Some(local), outgoing, .. }) = self.streams.get_mut(&id) else {
            return;
        };
        let payload = content(id, outgoing.sent, size);
        match outgoing.task.run(|context| Pin::new(local).poll_write(context, payload)) {
            Some(Ok(count)) => outgoing.sent += count,
            Some(Err(error)) => assert!(!is_intact || !self.is_open || outgoing.is_closed, "{id}: {error}"),
            None => {}
        }
    }

    fn close(&mut self, id: StreamId) {
        if let Some(StreamModel { local: Some(local), outgoing, .. }) = self.streams.get_mut(&id) {
            assert!(Pin::new(local).poll_close(&mut Context::from_waker(Waker::noop())).is_ready());
            outgoing.is_closed = true;
        }
    }

    fn drop_stream(&mut self, id: StreamId) {
        if self.streams.get_mut(&id).and_then(|stream| stream.local.take()).is_some() {
            self.disturbed.insert(id);
        }
    }

    /// Runs the task of the connection until it waits, and passes what it has sent to the peer.
    fn poll_connection(&mut self) {
        while self.is_open && !self.task.is_waiting() {
            let mut accepted = Vec::new();
            let ended = self.task.run(|context| {
                let polled = self.muxer.poll_unpin(context);
                while let Poll::Ready(Ok(stream)) = self.muxer.poll_inbound_unpin(context) {
                    accepted.push(stream);
                }
                polled
            });
            accepted.into_iter().for_each(|stream| self.add_local(stream));
            assert!(ended.is_none() || self.is_hostile || self.is_garbled, "the connection has ended");
            self.is_open = ended.is_none();
        }
        while let Some((header, payload)) = self.take_sent_frame() {
            self.on_sent_frame(header, &payload);
        }
    }

    /// Returns the next complete frame that the muxer has sent.
    fn take_sent_frame(&self) -> Option<(FrameHeader, Vec<u8>)> {
        let bytes = &mut self.wire.outgoing.lock().bytes;
        let (header, rest) = bytes.make_contiguous().split_first_chunk()?;
        let header = FrameHeader::decode(*header).expect("the muxer sends valid headers");
        let size = if header.kind == FrameKind::Data { header.size() } else { 0 };
        assert!(size <= FRAME_SIZE, "{header:?}");
        let payload = rest.get(..size)?.to_vec();
        bytes.drain(..FrameHeader::LEN + size);
        Some((header, payload))
    }

    /// Handles a frame of the muxer at the peer.
    fn on_sent_frame(&mut self, header: FrameHeader, payload: &[u8]) {
        let id = header.stream;
        if header.kind == FrameKind::Ping && header.has(SYN) {
            self.send(FrameHeader { flags: ACK, ..header }, &[]);
        }
        if header.has(RST) && self.is_intact(id) {
            assert!(self.is_hostile || self.streams.len() > MAX_INBOUND, "{id} is reset below the limit");
            self.disturbed.insert(id);
        }
        let is_intact = self.is_intact(id);
        let Some(stream) = self.streams.get_mut(&id) else { return };
        assert!(!is_intact || stream.is_known_to_peer != header.has(SYN), "{header:?}");
        stream.is_known_to_peer = true;
        if header.kind == FrameKind::WindowUpdate {
            stream.incoming.granted += header.size();
        } else if is_intact {
            let flow = &mut stream.outgoing;
            assert!(!flow.has_ended && payload == content(id, flow.received, payload.len()), "{header:?}");
            flow.received += payload.len();
            flow.has_ended = header.has(FIN);
            assert!(flow.received <= INITIAL_WINDOW + flow.granted, "{header:?} exceeds the window");
        }
    }

    fn check_memory(&self) {
        let session = self.muxer.connection.session.lock();
        assert!(session.outbound <= MAX_OUTBOUND && session.streams.len() - session.outbound <= MAX_INBOUND);
        assert!(session.inbound.len() <= MAX_INBOUND && session.spare.len() <= MAX_SPARE);
        // Each stream can add a few frames to a full queue.
        assert!(session.queued.len() <= 3 * MAX_QUEUED && session.queued_size <= 25 << 20);
        let mut growth = session.growth.available;
        for (id, stream) in &session.streams {
            let window = INITIAL_WINDOW + stream.window.growth();
            let unread: usize = stream.received.iter().map(Vec::len).sum();
            let allocated: usize = stream.received.iter().map(|data| data.capacity() + 64).sum();
            assert!(unread <= window && allocated <= 3 * window, "{id} keeps {unread} bytes in {allocated}");
            growth += stream.window.growth();
        }
        assert_eq!(growth, self.window_growth);
    }

    /// Lets all bytes move, and reads the intact streams, until nothing changes.
    fn drain(&mut self) {
        let mut has_progress = true;
        while has_progress && self.is_open {
            has_progress = !self.wire.incoming.lock().bytes.is_empty();
            self.wire.incoming.lock().allow(usize::MAX);
            self.wire.outgoing.lock().allow(usize::MAX);
            self.poll_connection();
            self.check_memory();
            for id in self.intact_streams() {
                while self.read(id, MAX_SIZE) {
                    has_progress = true;
                }
            }
            has_progress |= !self.task.is_waiting();
        }
    }

    fn intact_streams(&self) -> Vec<StreamId> {
        self.streams.keys().copied().filter(|id| self.is_intact(*id)).collect()
    }

    /// Ends the intact streams from both sides, and checks that all their data arrives.
    fn finish(mut self) -> ScriptOutcome {
        self.drain();
        for id in self.intact_streams() {
            self.grant(id, 1);
        }
        self.drain();
        for id in self.intact_streams() {
            let flow = &self.streams[&id].outgoing;
            assert!(!self.is_open || !flow.task.is_waiting(), "the writer of {id} was not woken");
            self.close(id);
        }
        self.drain();
        for id in self.intact_streams() {
            self.send_from_peer(id, 0, FIN);
        }
        self.drain();
        let mut outcome = ScriptOutcome { intact_bytes: 0, is_open: self.is_open };
        for id in self.intact_streams().into_iter().filter(|_| self.is_open) {
            for flow in [&self.streams[&id].incoming, &self.streams[&id].outgoing] {
                assert!(
                    flow.has_ended && flow.received == flow.sent,
                    "{id}: {} of {}",
                    flow.received,
                    flow.sent
                );
                outcome.intact_bytes += flow.received;
            }
        }
        outcome
    }
}

/// Returns the number of bytes that a byte of a script stands for: few, a multiple of 64 KiB, or something between.
fn size_of_step(byte: u8) -> usize {
    match usize::from(byte) {
        few @ 0..32 => few,
        some @ 32..208 => some * some * some / 32,
        many => ((many - 208) / 4 + 1) * 64 * 1024,
    }
}

/// Returns the bytes that a stream has at `offset`.
fn content(id: StreamId, offset: usize, size: usize) -> &'static [u8] {
    static BYTES: LazyLock<Vec<u8>> = LazyLock::new(|| (0..=250).cycle().take(PERIOD + MAX_SIZE).collect());
    &BYTES[(offset + usize::from(id.to_le_bytes()[0]) * 31) % PERIOD..][..size]
}
