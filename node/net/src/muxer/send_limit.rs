//! The limit on the bytes that a connection has on their way, which keeps all queues of a slow line short.
//!
//! TCP fills its socket and the buffer of a router with seconds of data, and every small message waits behind that. So the muxer
//! puts pings between its frames. Their answers show how fast the bytes arrive, and it sends only what the line delivers in a
//! little more than a round trip.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The limit in bytes while the speed is unknown: a quarter of a second at 1 Mbit/s, and twice what TCP sends at first.
const INITIAL_LIMIT: u64 = 32 << 10;
/// The lowest limit in bytes. With less, TCP has too few packets to notice a loss quickly.
const MIN_LIMIT: u64 = 16 << 10;
/// The highest limit in bytes, which is more than the windows of a connection allow.
const MAX_LIMIT: u64 = 256 << 20;
/// The time that bytes may wait in queues, in addition to half a round trip.
const QUEUE_TIME: Duration = Duration::from_millis(100);
/// How long a measured speed is trusted on a connection that does not use it.
const LIFETIME: Duration = Duration::from_secs(10);
/// The number of pings within the limit. Each answer makes room for more bytes.
const PINGS: u64 = 4;
/// The number of late answers in a row that lost packets do not explain.
const LASTING_DELAY: usize = 16;
/// The bytes that a stream may send beyond the limit, so that small messages pass a download.
const ALLOWANCE: u64 = 4 << 10;

/// The state of the limit of one connection. Positions count the bytes of all payloads.
#[derive(Debug)]
pub(super) struct SendLimit {
    limit: u64,
    /// When an answer has last shown that the line needs about this limit.
    confirmed_at: Instant,
    min_round_trip: Option<Duration>,
    /// The round trips of the last answers, if all were late at the lowest limit.
    late_answers: Vec<Duration>,
    sent: Position,
    delivered: Position,
    /// The pings without an answer. A further one needs a part of the limit in between, so the limit bounds them.
    pings: VecDeque<SentPing>,
    last_id: u32,
}

/// A number of bytes, and the time at which it was reached.
#[derive(Clone, Copy, Debug)]
struct Position {
    bytes: u64,
    at: Instant,
}

#[derive(Debug)]
struct SentPing {
    id: u32,
    sent: Position,
    /// What was known to be delivered when the ping was sent.
    delivered: Position,
}

/// What one stream has sent since all its bytes were delivered.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StreamBurst {
    size: u64,
    /// The position of its last byte.
    end: u64,
}

impl SendLimit {
    pub(super) const fn new(now: Instant) -> Self {
        let start = Position { bytes: 0, at: now };
        Self {
            limit: INITIAL_LIMIT,
            confirmed_at: now,
            min_round_trip: None,
            late_answers: Vec::new(),
            sent: start,
            delivered: start,
            pings: VecDeque::new(),
            last_id: 0,
        }
    }

    /// Returns the limit in bytes.
    pub(super) const fn get(&self) -> u64 {
        self.limit
    }

    /// Returns how many bytes a stream may send in its next frame. With none, it must wait for an answer.
    pub(super) fn room(&mut self, burst: &mut StreamBurst, now: Instant) -> usize {
        if self.pings.is_empty() && now.duration_since(self.sent.at) > self.target() {
            // The last bytes had no ping, but have had the time to arrive.
            self.delivered = Position { bytes: self.sent.bytes, at: now };
            if now.duration_since(self.confirmed_at) > LIFETIME {
                self.limit = self.limit.min(INITIAL_LIMIT);
            }
        }
        if burst.end <= self.delivered.bytes {
            burst.size = 0;
        }
        let free = self.limit.saturating_sub(self.sent.bytes - self.delivered.bytes);
        let room = free.min(self.limit / PINGS).max(ALLOWANCE.saturating_sub(burst.size));
        usize::try_from(room).unwrap_or(usize::MAX)
    }

    /// Records a frame of a stream.
    pub(super) fn on_sent(&mut self, burst: &mut StreamBurst, size: usize, now: Instant) {
        let size = u64::try_from(size).unwrap_or(u64::MAX);
        self.sent = Position { bytes: self.sent.bytes.saturating_add(size), at: now };
        *burst = StreamBurst { size: burst.size.saturating_add(size), end: self.sent.bytes };
    }

    /// Returns the ID of a ping if one must follow the frames so far. The first frame gets one, because the queues are empty.
    pub(super) fn start_ping(&mut self, now: Instant) -> Option<u32> {
        let covered = self.pings.back().map_or(self.delivered, |ping| ping.sent);
        if self.last_id != 0 && self.sent.bytes - covered.bytes < self.limit / PINGS {
            return None;
        }
        // Zero is the ID of the ping for the receive windows.
        self.last_id = self.last_id.checked_add(1).unwrap_or(1);
        let sent = Position { bytes: self.sent.bytes, at: now };
        self.pings.push_back(SentPing { id: self.last_id, sent, delivered: self.delivered });
        Some(self.last_id)
    }

    /// Records the answer to a ping. Returns false if it is not one of these pings.
    pub(super) fn on_pong(&mut self, id: u32, now: Instant) -> bool {
        let Some(index) = self.pings.iter().position(|ping| ping.id == id) else { return false };
        let Some(ping) = self.pings.drain(..=index).next_back() else { return false };
        self.delivered = Position { bytes: ping.sent.bytes, at: now };
        let round_trip = now.duration_since(ping.sent.at);
        let is_queued = self.min_round_trip.is_some() && round_trip > self.target();
        self.update_round_trip(round_trip, is_queued);
        let bytes = u128::from(ping.sent.bytes - ping.delivered.bytes);
        let needed =
            bytes * self.target().as_micros() / now.duration_since(ping.delivered.at).as_micros().max(1);
        let needed = u64::try_from(needed).unwrap_or(MAX_LIMIT).clamp(MIN_LIMIT, MAX_LIMIT);
        if needed >= self.limit / 2 {
            self.confirmed_at = now;
        }
        // Without a queue, a low speed only shows that the streams had little to send.
        self.limit = if is_queued { needed } else { self.limit.max(needed) };
        true
    }

    /// Keeps the shortest round trip. A lasting delay at the lowest limit replaces it, because that is not from these bytes: the
    /// route is longer, or other programs fill a router.
    fn update_round_trip(&mut self, round_trip: Duration, is_queued: bool) {
        if is_queued && self.limit == MIN_LIMIT {
            self.late_answers.push(round_trip);
        } else {
            self.late_answers.clear();
        }
        if self.late_answers.len() == LASTING_DELAY {
            self.min_round_trip = self.late_answers.drain(..).min();
        }
        self.min_round_trip = Some(self.min_round_trip.map_or(round_trip, |min| min.min(round_trip)));
    }

    /// Returns the time in which all bytes on their way should be delivered.
    fn target(&self) -> Duration {
        self.min_round_trip.unwrap_or_default().saturating_mul(3) / 2 + QUEUE_TIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MBIT: u64 = 125_000;

    /// A line with an endless buffer, and one download on it.
    struct Line {
        limit: SendLimit,
        download: StreamBurst,
        now: Instant,
        /// When the line has sent all that is in its buffer.
        free_at: Instant,
        pongs: VecDeque<(Instant, u32)>,
    }

    /// The share of the line that the download has used, and the longest wait in its buffer.
    struct Outcome {
        percent: u64,
        longest_wait: Duration,
    }

    impl Line {
        fn new() -> Self {
            let now = Instant::now();
            let mut limit = SendLimit::new(now);
            limit.on_sent(&mut StreamBurst::default(), 20, now);
            Self { limit, download: StreamBurst::default(), now, free_at: now, pongs: VecDeque::new() }
        }

        /// Downloads for some seconds, at a speed in bytes a second and with a round trip in milliseconds.
        fn run(&mut self, seconds: u64, speed: u64, round_trip: u64) -> Outcome {
            let before = self.limit.delivered.bytes;
            let mut longest_wait = Duration::ZERO;
            for _ in 0..seconds * 1000 {
                self.now += Duration::from_millis(1);
                while let Some((_, id)) = self.pongs.pop_front_if(|(at, _)| *at <= self.now) {
                    assert!(self.limit.on_pong(id, self.now));
                }
                self.free_at = self.free_at.max(self.now);
                loop {
                    let pong = self.free_at + Duration::from_millis(round_trip);
                    self.pongs.extend(self.limit.start_ping(self.now).map(|id| (pong, id)));
                    let size = self.limit.room(&mut self.download, self.now).min(16 << 10);
                    if size == 0 {
                        break;
                    }
                    self.limit.on_sent(&mut self.download, size, self.now);
                    self.free_at +=
                        Duration::from_nanos(u64::try_from(size).unwrap() * 1_000_000_000 / speed);
                }
                longest_wait = longest_wait.max(self.free_at - self.now);
            }
            Outcome { percent: (self.limit.delivered.bytes - before) * 100 / (speed * seconds), longest_wait }
        }

        /// Sends nothing for some seconds.
        fn pause(&mut self, seconds: u64) {
            for (at, id) in self.pongs.drain(..) {
                self.limit.on_pong(id, at);
            }
            self.now += Duration::from_secs(seconds);
        }
    }

    #[test]
    fn a_download_fills_the_line_but_not_its_buffer() {
        for (speed, round_trip, wait) in [
            (MBIT / 4, 100, 700),
            (MBIT, 100, 300),
            (MBIT, 1, 350),
            (20 * MBIT, 600, 700),
            (1000 * MBIT, 100, 300),
        ] {
            let mut line = Line::new();
            line.run(10, speed, round_trip);
            let Outcome { percent, longest_wait } = line.run(30, speed, round_trip);
            assert!(percent >= 97, "{speed} {round_trip}: {percent} %");
            assert!(longest_wait.as_millis() <= wait, "{speed} {round_trip}: {longest_wait:?}");
        }
    }

    #[test]
    fn a_line_that_was_faster_before_a_pause_gets_no_burst() {
        let mut line = Line::new();
        line.run(5, 1000 * MBIT, 100);
        line.pause(11);
        assert!(line.run(10, MBIT, 100).longest_wait < Duration::from_millis(700));
    }

    #[test]
    fn the_limit_follows_a_line_that_changes_during_a_download() {
        let mut line = Line::new();
        for (speed, round_trip) in [(10 * MBIT, 20), (MBIT, 20), (100 * MBIT, 20), (100 * MBIT, 800)] {
            line.run(30, speed, round_trip);
            let Outcome { percent, longest_wait } = line.run(30, speed, round_trip);
            assert!(percent >= 95, "{speed} {round_trip}: {percent} %");
            assert!(longest_wait < Duration::from_secs(1), "{speed} {round_trip}: {longest_wait:?}");
        }
    }

    #[test]
    fn a_small_message_passes_a_download_that_waits() {
        let mut line = Line::new();
        line.run(5, MBIT, 100);
        let mut other = StreamBurst::default();
        assert_eq!(line.limit.room(&mut line.download, line.now), 0);
        line.limit.on_sent(&mut other, 1000, line.now);
        assert_eq!(line.limit.room(&mut other, line.now), 4096 - 1000);
    }

    #[test]
    fn heartbeats_need_no_pings() {
        let mut line = Line::new();
        let first = line.limit.start_ping(line.now).unwrap();
        assert!(line.limit.on_pong(first, line.now) && !line.limit.on_pong(first, line.now));
        for _ in 0..10_000 {
            line.pause(2);
            assert!(line.limit.room(&mut line.download, line.now) > 100);
            line.limit.on_sent(&mut line.download, 100, line.now);
            assert_eq!(line.limit.start_ping(line.now), None);
        }
    }
}
