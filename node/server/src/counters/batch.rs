//! What one thread has counted for a host, and has not added to its tally yet.

use std::net::IpAddr;
use std::ops::Range;

use http::StatusCode;
use pop_rpc::RequestCounts;

use super::text_counter::MAX_LENGTH;
use super::{CacheResult, MissCause, Tally};

/// The number of events for which the tally is locked once.
const MAX_EVENTS: usize = 32;

#[derive(Debug, Default)]
pub(super) struct CountBatch {
    pub(super) counts: RequestCounts,
    /// Each with the place of its path in `paths`.
    events: Vec<(PathEvent, Range<usize>)>,
    paths: String,
}

/// What is counted for a path, unless it is a failure. Those are counted at once.
#[derive(Clone, Copy, Debug)]
pub(super) enum PathEvent {
    Response { client: Option<IpAddr>, status: StatusCode, result: CacheResult },
    Cause(MissCause),
    Personal,
}

impl CountBatch {
    pub(super) fn add(&mut self, event: PathEvent, path: &str) {
        let start = self.paths.len();
        // One more byte shows the comparisons that it is too long for them.
        self.paths.push_str(&path[..path.ceil_char_boundary(MAX_LENGTH + 1)]);
        self.events.push((event, start..self.paths.len()));
    }

    pub(super) const fn is_full(&self) -> bool {
        self.events.len() >= MAX_EVENTS
    }

    pub(super) fn move_to(&mut self, tally: &mut Tally) {
        tally.total.add_counts(&std::mem::take(&mut self.counts));
        let mut rule = String::new();
        for (event, place) in self.events.drain(..) {
            let path = &self.paths[place];
            match event {
                PathEvent::Response { client, status, result } => {
                    tally.count_response(client, status, result, path)
                }
                PathEvent::Cause(cause) => {
                    rule.clear();
                    rule.extend([cause.name(), " ", path]);
                    tally.top.causes.add(cause.name());
                    tally.top.rules.add(&rule);
                }
                PathEvent::Personal => tally.comparisons.mark_personal(path),
            }
        }
        self.paths.clear();
    }
}

#[cfg(test)]
mod tests {
    use pop_units::ByteCount;

    use super::*;
    use crate::counters::HostCounters;

    #[test]
    fn a_reader_sees_all_that_each_thread_has_counted() {
        let counters = HostCounters::default();
        let count = || {
            for _ in 0..101 {
                counters.count_response(StatusCode::OK, CacheResult::Hit, "/ä");
                counters.count_body(CacheResult::Hit, ByteCount::new(2));
            }
        };
        std::thread::scope(|scope| (0..5).for_each(|_| drop(scope.spawn(count))));
        assert_eq!(counters.top().requests.texts[0].count, 505);
        assert_eq!(counters.take_change().saved.get(), 1010);
        assert_eq!(counters.total().hits, 505);
    }
}
