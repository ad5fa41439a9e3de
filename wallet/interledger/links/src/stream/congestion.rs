//! Congestion control: how many packets a sender has in flight, how large they are, and how long it pauses.

use std::time::{Duration, Instant};

use pop_ilp::Amount;

/// The largest number of packets in flight.
const MAX_WINDOW: u32 = 256;
/// The first pause after a connector was overloaded. It doubles until a packet is fulfilled.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// The longest pause.
const MAX_PAUSE: Duration = Duration::from_secs(4);

/// The limits on the size and number of packets that a STREAM sender sends at the same time. They grow with each
/// fulfilled packet, and shrink when a connector has no capacity.
#[derive(Debug)]
pub(super) struct Congestion {
    /// The number of packets that can be in flight.
    window: u32,
    /// Up to this window, each fulfilled packet adds one; above it, a whole window of packets adds one.
    threshold: u32,
    /// The packets that were fulfilled since the window has grown.
    fulfilled: u32,
    /// The largest packet that connectors forward.
    max_packet: Amount,
    /// The largest packet for which they have had the liquidity. At most `max_packet`.
    packet: Amount,
    pause: Duration,
    paused_until: Option<Instant>,
    /// Packets up to this number were sent before the last pause. Their failures are the same event.
    last_of_window: u64,
}

impl Congestion {
    pub(super) const fn new() -> Self {
        Self {
            window: 1,
            threshold: MAX_WINDOW,
            fulfilled: 0,
            max_packet: Amount::MAX,
            packet: Amount::MAX,
            pause: FIRST_PAUSE,
            paused_until: None,
            last_of_window: 0,
        }
    }

    /// Returns the largest amount of the next packet.
    pub(super) fn packet_amount(&self) -> Amount {
        self.packet.min(self.max_packet)
    }

    /// Returns whether another packet can be sent, if `in_flight` packets have no response yet.
    pub(super) fn has_capacity(&self, in_flight: usize) -> bool {
        usize::try_from(self.window).is_ok_and(|window| in_flight < window)
    }

    /// Returns until when no packets may be sent, or `None` if the sender is not paused.
    pub(super) fn paused_until(&self, now: Instant) -> Option<Instant> {
        self.paused_until.filter(|end| now < *end)
    }

    /// Sets the largest packet that a connector forwards. Returns false if it is zero.
    pub(super) fn limit_packet(&mut self, maximum: Amount) -> bool {
        self.max_packet = self.max_packet.min(maximum);
        self.max_packet > Amount::ZERO
    }

    /// Grows the limits after a packet of `amount` was fulfilled.
    pub(super) fn on_fulfill(&mut self, amount: Amount) {
        self.pause = FIRST_PAUSE;
        self.fulfilled += 1;
        if self.window < self.threshold || self.fulfilled >= self.window {
            self.window = self.window.saturating_add(1).min(MAX_WINDOW);
            self.fulfilled = 0;
        }
        if amount >= self.packet {
            self.packet = Amount::new(amount.get().saturating_mul(2));
        }
    }

    /// Shrinks the limits after a temporary error. `last_sent` is the number of the last packet that was
    /// sent.
    pub(super) fn on_overload(&mut self, sequence: u64, last_sent: u64, now: Instant) {
        if sequence <= self.last_of_window {
            return;
        }
        self.last_of_window = last_sent;
        self.window = (self.window / 2).max(1);
        self.threshold = self.window;
        self.fulfilled = 0;
        self.pause(now);
    }

    /// Makes the packets smaller after a connector had not enough liquidity for one of `amount`.
    pub(super) fn on_insufficient_liquidity(&mut self, amount: Amount) {
        self.packet = self.packet.min(Amount::new(amount.get().div_ceil(2).max(1)));
    }

    /// Pauses the sender for a moment, because a connector is busy.
    pub(super) fn pause(&mut self, now: Instant) {
        self.paused_until = now.checked_add(self.pause);
        self.pause = self.pause.saturating_mul(2).min(MAX_PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_doubles_until_a_connector_is_overloaded() {
        let mut congestion = Congestion::new();
        let now = Instant::now();
        let amount = Amount::new(1000);
        (0..7).for_each(|_| congestion.on_fulfill(amount));
        assert!(congestion.has_capacity(7) && !congestion.has_capacity(8));
        // Packets 8 to 15 are in flight, and two of them fail.
        congestion.on_overload(9, 15, now);
        congestion.on_overload(10, 15, now);
        assert!(congestion.has_capacity(3) && !congestion.has_capacity(4));
        assert_eq!(congestion.paused_until(now), Some(now + FIRST_PAUSE));
        assert_eq!(congestion.paused_until(now + FIRST_PAUSE), None);
        congestion.on_fulfill(amount);
        assert!(!congestion.has_capacity(4), "the window now grows slowly");
        (0..3).for_each(|_| congestion.on_fulfill(amount));
        assert!(congestion.has_capacity(4) && !congestion.has_capacity(5));
    }

    #[test]
    fn packets_shrink_and_grow_with_the_liquidity() {
        let mut congestion = Congestion::new();
        assert!(congestion.limit_packet(Amount::new(900)));
        assert_eq!(congestion.packet_amount().get(), 900);
        congestion.on_insufficient_liquidity(Amount::new(900));
        congestion.on_insufficient_liquidity(Amount::new(450));
        assert_eq!(congestion.packet_amount().get(), 225);
        congestion.on_fulfill(Amount::new(225));
        congestion.on_fulfill(Amount::new(450));
        congestion.on_fulfill(Amount::new(900));
        assert_eq!(congestion.packet_amount().get(), 900);
        congestion.on_insufficient_liquidity(Amount::new(1));
        assert_eq!(congestion.packet_amount().get(), 1);
        assert!(!congestion.limit_packet(Amount::ZERO));
    }
}
