//! Notices that two nodes run with the key of one member, such as a machine and its clone. Only one of them gets the records.
//!
//! A member sends its records on one stream at a time, and waits for the confirmation of each update.

use std::time::{Duration, Instant};

/// The number of times that an older stream must follow a newer one. The last update of an abandoned stream can arrive late.
const MIN_RETURNS: u32 = 3;
/// How long the last of these counts: longer than two heartbeats.
const MEMORY: Duration = Duration::from_secs(30);

/// The order in which the streams of one member bring updates.
#[derive(Default)]
pub(super) struct StreamOrder {
    /// When the stream of the last update was opened.
    last_stream: Option<Instant>,
    returns: u32,
    last_return: Option<Instant>,
}

impl StreamOrder {
    /// Notes an update on the stream that was opened at `stream`.
    pub(super) fn on_update(&mut self, stream: Instant, now: Instant) {
        if self.last_stream.replace(stream) > Some(stream) {
            self.returns = self.recent_returns(now).saturating_add(1);
            self.last_return = Some(now);
        }
    }

    pub(super) fn has_two_senders(&self, now: Instant) -> bool {
        self.recent_returns(now) >= MIN_RETURNS
    }

    fn recent_returns(&self, now: Instant) -> u32 {
        if self.last_return.is_some_and(|last| now < last + MEMORY) { self.returns } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_streams_that_keep_taking_turns_are_two_senders() {
        let start = Instant::now();
        // The stream of each update. They are five seconds apart.
        for (streams, expected) in
            [("0011223344", false), ("0101121222", false), ("0101010", true), ("01010101111111", false)]
        {
            let mut order = StreamOrder::default();
            let mut now = start;
            for stream in streams.bytes() {
                now += Duration::from_secs(5);
                order.on_update(start + Duration::from_millis(stream.into()), now);
            }
            assert_eq!(order.has_two_senders(now), expected, "{streams}");
        }
    }
}
