//! The receive window of a stream: how many bytes the peer may send before this node has read the earlier ones.

use std::time::{Duration, Instant};

/// The window with which each stream begins, in bytes. The protocol defines it.
pub(super) const INITIAL_WINDOW: usize = 256 * 1024;
/// The largest window of one stream, in bytes.
pub(super) const MAX_WINDOW: usize = 16 * 1024 * 1024;
/// The window to which an inbound stream grows at once, if an earlier one has grown. Kubo opens a stream for each block, which
/// would otherwise need three round trips for 1 MiB.
const INHERITED_WINDOW: usize = 2 * 1024 * 1024;
/// The shortest round-trip time that counts. On a busy machine, each side also waits about this long for a processor.
const MIN_ROUND_TRIP: Duration = Duration::from_micros(500);

/// How much the receive windows of a connection can grow, and the round-trip time that decides whether they do.
#[derive(Debug)]
pub(super) struct WindowGrowth {
    /// The number of bytes by which the windows can still grow.
    pub(super) available: usize,
    /// When the ping was sent that measures the round-trip time.
    pinged: Option<Instant>,
    round_trip: Option<Duration>,
    /// Whether the window of an inbound stream has grown.
    has_inbound_grown: bool,
}

impl WindowGrowth {
    pub(super) const fn new(available: usize) -> Self {
        Self { available, pinged: None, round_trip: None, has_inbound_grown: false }
    }

    /// Returns whether a ping must be sent now. That is the case once, while the windows and so the queues are still small.
    pub(super) fn start_ping(&mut self, now: Instant) -> bool {
        let is_due = self.available > 0 && self.pinged.is_none();
        if is_due {
            self.pinged = Some(now);
        }
        is_due
    }

    /// Records the response to the ping.
    pub(super) fn on_pong(&mut self, now: Instant) {
        self.round_trip =
            self.round_trip.or(self.pinged.map(|sent| now.duration_since(sent).max(MIN_ROUND_TRIP)));
    }
}

/// The receive window of a stream. It doubles if half of it is read within two round trips, and the reader keeps up.
#[derive(Debug)]
pub(super) struct ReceiveWindow {
    size: usize,
    /// The number of bytes that the peer may still send.
    credit: usize,
    /// The number of bytes that were read since the last update.
    read: usize,
    /// Whether the reader has waited for data since the last update.
    has_waited: bool,
    updated: Option<Instant>,
    /// Whether the peer has opened the stream.
    is_inbound: bool,
}

impl ReceiveWindow {
    pub(super) const fn new() -> Self {
        Self {
            size: INITIAL_WINDOW,
            credit: INITIAL_WINDOW,
            read: 0,
            has_waited: false,
            updated: None,
            is_inbound: false,
        }
    }

    /// Creates the window of a stream that the peer has opened.
    pub(super) const fn inbound() -> Self {
        Self { is_inbound: true, ..Self::new() }
    }

    /// Returns the number of bytes by which the window has grown.
    pub(super) const fn growth(&self) -> usize {
        self.size - INITIAL_WINDOW
    }

    /// Records that the peer sends `count` bytes. Returns false if it may not.
    pub(super) fn try_receive(&mut self, count: usize) -> bool {
        self.credit.checked_sub(count).map(|left| self.credit = left).is_some()
    }

    /// Records that the reader has read all data, and waits for more.
    pub(super) const fn on_wait(&mut self) {
        self.has_waited = true;
    }

    /// Records that the reader has taken `count` bytes. If an update is due, returns how many more bytes the peer may send.
    pub(super) fn on_read(&mut self, count: usize, shared: &mut WindowGrowth, now: Instant) -> Option<usize> {
        self.read += count;
        if self.read < self.size / 2 {
            return None;
        }
        let inherits = self.is_inbound && self.updated.is_none() && shared.has_inbound_grown;
        let times = self.updated.replace(now).zip(shared.round_trip);
        let is_quick = times.is_some_and(|(last, round_trip)| now.duration_since(last) < round_trip * 2);
        let has_waited = std::mem::take(&mut self.has_waited);
        let growth = if inherits {
            (INHERITED_WINDOW - self.size).min(shared.available)
        } else if is_quick && has_waited {
            self.size.min(MAX_WINDOW - self.size).min(shared.available)
        } else {
            0
        };
        shared.available -= growth;
        shared.has_inbound_grown |= self.is_inbound && growth > 0;
        self.size += growth;
        let update = std::mem::take(&mut self.read) + growth;
        self.credit += update;
        Some(update)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_inbound_streams_inherit_the_growth_of_earlier_ones() {
        let (mut shared, now) = (WindowGrowth::new(32 << 20), Instant::now());
        shared.start_ping(now);
        shared.on_pong(now + Duration::from_millis(50));
        let mut size_after = |mut window: ReceiveWindow, updates| {
            for _ in 0..updates {
                window.on_wait();
                window.on_read(window.size / 2, &mut shared, now);
            }
            window.size
        };
        let (inbound, outbound) = (ReceiveWindow::inbound, ReceiveWindow::new);
        assert_eq!(
            [size_after(outbound(), 2), size_after(inbound(), 1)],
            [2 * INITIAL_WINDOW, INITIAL_WINDOW]
        );
        assert_eq!(size_after(inbound(), 2), 2 * INITIAL_WINDOW);
        assert_eq!([size_after(outbound(), 1), size_after(inbound(), 1)], [INITIAL_WINDOW, INHERITED_WINDOW]);
    }

    #[test]
    fn windows_grow_only_for_quick_streams_whose_reader_waits() {
        // The round-trip time is 50 ms. The time between updates in milliseconds, whether the reader waits, the available growth, and the last size.
        let table = [
            (50, true, 32 << 20, MAX_WINDOW),
            (50, true, 1 << 20, INITIAL_WINDOW + (1 << 20)),
            (50, true, 0, INITIAL_WINDOW),
            (50, false, 32 << 20, INITIAL_WINDOW),
            (100, true, 32 << 20, INITIAL_WINDOW),
        ];
        for (millis, waits, growth, expected) in table {
            let (mut window, mut shared, mut now) =
                (ReceiveWindow::new(), WindowGrowth::new(growth), Instant::now());
            assert_eq!([shared.start_ping(now), shared.start_ping(now)], [growth > 0, false]);
            shared.on_pong(now + Duration::from_millis(50));
            for _ in 0..20 {
                let half = window.size / 2;
                now += Duration::from_millis(millis);
                window.has_waited = waits;
                assert!(window.try_receive(half));
                assert_eq!(window.on_read(half - 1, &mut shared, now), None);
                assert!(window.on_read(1, &mut shared, now).is_some());
            }
            assert_eq!(
                (window.size, shared.available + window.growth()),
                (expected, growth),
                "{millis} {waits}"
            );
            assert!(!window.try_receive(expected + 1) && window.try_receive(expected));
        }
    }
}
