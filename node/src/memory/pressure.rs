//! The state machine that answers a lack of memory: first with smaller caches, then by ending a burst of misses, and last by rejecting connections.

use std::time::{Duration, Instant};

use pop_units::ByteCount;

/// The number of times that the caches can be halved.
const MAX_HALVINGS: u32 = 4;
/// The time with enough memory after which the caches double.
const GROW_AFTER: Duration = Duration::from_secs(10);
/// The longest time for which connections are rejected. Memory that is still in use then is not that of passing clients.
const MAX_REJECTION: Duration = Duration::from_secs(30);
/// The time above the limit in which a burst of misses may pass by itself.
const BURST_TIME: Duration = Duration::from_secs(5);
/// The time after which the memory of a miss that has waited is free again.
const BURST_LAG: Duration = Duration::from_secs(2);

/// How a node treats new connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Serve,
    /// It serves them, but no miss may wait in a burst.
    EndBurst,
    /// It rejects them, and no miss may wait.
    Reject,
    /// It serves although it is above `max_memory`, because rejecting would not end.
    LimitTooLow,
}

/// The state of the answer to a lack of memory.
#[derive(Debug, Default)]
pub(crate) struct Pressure {
    halvings: u32,
    calm_since: Option<Instant>,
    rejecting_since: Option<Instant>,
    /// When misses were last seen to wait in a burst.
    burst_at: Option<Instant>,
    /// The value of `max_memory` that the node was well below, so that rejecting can bring it back there.
    reachable: Option<ByteCount>,
}

impl Pressure {
    /// Returns how many times the caches are halved.
    pub(crate) const fn halvings(&self) -> u32 {
        self.halvings
    }

    /// Notes that misses wait in a burst. They give way before any visitor of another host does.
    pub(crate) const fn on_burst(&mut self, now: Instant) {
        self.burst_at = Some(now);
    }

    /// Takes a measurement of the resident memory.
    pub(crate) fn update(
        &mut self,
        resident: ByteCount,
        budget: ByteCount,
        max_memory: Option<ByteCount>,
        now: Instant,
    ) -> Verdict {
        // The measurement shows the effect of earlier steps only.
        let has_shrunk = self.halvings == MAX_HALVINGS;
        self.resize(resident, budget, now);
        if max_memory.is_none_or(|limit| !is_tight(resident, limit)) {
            self.reachable = max_memory;
        }
        if !has_shrunk || max_memory.is_none_or(|limit| resident <= limit) {
            self.rejecting_since = None;
            return Verdict::Serve;
        }
        let since = *self.rejecting_since.get_or_insert(now);
        if self.reachable == max_memory && now.duration_since(since) < MAX_REJECTION {
            let is_burst = self.burst_at.is_some_and(|at| now.duration_since(at) < BURST_LAG);
            return match is_burst {
                true if now.duration_since(since) < BURST_TIME => Verdict::Serve,
                true => Verdict::EndBurst,
                false => Verdict::Reject,
            };
        }
        self.reachable = None;
        Verdict::LimitTooLow
    }

    fn resize(&mut self, resident: ByteCount, budget: ByteCount, now: Instant) {
        if is_tight(resident, budget) {
            self.halvings = (self.halvings + 1).min(MAX_HALVINGS);
        }
        if resident.get() > budget.get() / 4 * 3 {
            self.calm_since = None;
        } else if now.duration_since(*self.calm_since.get_or_insert(now)) >= GROW_AFTER {
            self.halvings = self.halvings.saturating_sub(1);
            self.calm_since = Some(now);
        }
    }
}

/// Returns whether more than seven eighths of a limit are in use.
pub(crate) const fn is_tight(resident: ByteCount, limit: ByteCount) -> bool {
    resident.get() > limit.get() / 8 * 7
}

#[cfg(test)]
mod tests {
    use super::Verdict::{EndBurst, LimitTooLow, Reject, Serve};
    use super::*;

    /// The second, the resident memory and `max_memory`, with the expected halvings and verdict.
    type Step = (u64, u64, Option<u64>, u32, Verdict);

    /// Runs steps from a state. The budget is `max_memory`, or else 800.
    fn check(mut pressure: Pressure, steps: &[Step]) {
        let start = Instant::now();
        for &(second, resident, limit, halvings, verdict) in steps {
            let budget = ByteCount::new(limit.unwrap_or(800));
            let now = start + Duration::from_secs(second);
            let found = pressure.update(ByteCount::new(resident), budget, limit.map(ByteCount::new), now);
            assert_eq!((pressure.halvings(), found), (halvings, verdict), "second {second}");
        }
    }

    /// Returns the state of a node that was below a limit of 800, and has its smallest caches.
    fn shrunk() -> Pressure {
        Pressure { halvings: MAX_HALVINGS, reachable: Some(ByteCount::new(800)), ..Pressure::default() }
    }

    #[test]
    fn a_burst_has_time_to_pass_and_is_ended_before_connections_are_rejected() {
        let mut pressure = shrunk();
        let start = Instant::now();
        let limit = ByteCount::new(800);
        for (second, has_burst, verdict) in [
            (0, true, Serve),
            (4, true, Serve),
            (5, true, EndBurst),
            (6, false, EndBurst),
            (7, false, Reject),
        ] {
            let now = start + Duration::from_secs(second);
            if has_burst {
                pressure.on_burst(now);
            }
            assert_eq!(pressure.update(ByteCount::new(900), limit, Some(limit), now), verdict, "{second}");
        }
    }

    #[test]
    fn caches_shrink_before_connections_are_rejected_and_grow_again() {
        let limit = Some(800);
        let steps = [
            (0, 700, limit, 0, Serve),
            (1, 701, limit, 1, Serve),
            (2, 900, limit, 2, Serve),
            (3, 900, limit, 3, Serve),
            (4, 900, limit, 4, Serve),
            (5, 900, limit, 4, Reject),
            (6, 800, limit, 4, Serve),
            (20, 650, limit, 4, Serve),
            (40, 600, limit, 4, Serve),
            (50, 600, limit, 3, Serve),
            (59, 600, limit, 3, Serve),
            (60, 600, limit, 2, Serve),
        ];
        check(Pressure::default(), &steps);
    }

    #[test]
    fn a_rejection_ends_by_itself_and_returns_only_after_a_recovery() {
        let limit = Some(800);
        let steps = [
            (0, 900, limit, 4, Reject),
            (29, 900, limit, 4, Reject),
            (30, 900, limit, 4, LimitTooLow),
            (31, 790, limit, 4, Serve),
            (32, 900, limit, 4, LimitTooLow),
            (33, 700, limit, 4, Serve),
            (34, 900, limit, 4, Reject),
        ];
        check(shrunk(), &steps);
    }

    #[test]
    fn a_limit_that_was_never_met_rejects_nobody() {
        check(shrunk(), &[(0, 500, Some(100), 4, LimitTooLow), (99, 500, Some(100), 4, LimitTooLow)]);
    }

    #[test]
    fn without_the_setting_nobody_is_rejected() {
        check(shrunk(), &[(0, 900, None, 4, Serve), (1, 9000, None, 4, Serve)]);
    }
}
