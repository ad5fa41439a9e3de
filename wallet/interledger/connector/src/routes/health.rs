//! How well a route has worked recently.

use std::time::{Duration, Instant};

use pop_ilp::{Fulfill, IlpErrorCode, Reject};

/// The time after which a result counts half as much.
const HALF_LIFE: Duration = Duration::from_secs(60);
/// The weight of a new result. Halves of it remain distinguishable for many half-lives.
const WEIGHT: u64 = 1 << 20;
/// The number of failures in a row after which a route is suspended.
const MAX_FAILURES: u32 = 3;
/// The first suspension. Each further one, without a fulfilled packet in between, is twice as long.
const FIRST_SUSPENSION: Duration = Duration::from_secs(5);
/// The longest suspension.
const MAX_SUSPENSION: Duration = Duration::from_secs(320);

/// The successes and failures of recent packets that used a route.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RouteHealth {
    fulfilled: u64,
    failed: u64,
    /// When the two weights were last reduced.
    decayed_at: Option<Instant>,
    failures_in_a_row: u32,
    suspensions: u32,
    suspended_until: Option<Instant>,
}

/// The proportion of recent packets on a route that were fulfilled, in thousandths. A route without results has 500.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SuccessRate(pub(super) u64);

impl RouteHealth {
    /// Records whether a packet on this route was fulfilled.
    pub(super) fn record(&mut self, response: &Result<Fulfill, Reject>, now: Instant) {
        match response {
            Ok(_) => {
                self.decay(now);
                self.fulfilled = self.fulfilled.saturating_add(WEIGHT);
                (self.failures_in_a_row, self.suspensions, self.suspended_until) = (0, 0, None);
            }
            Err(reject) if is_route_failure(reject.code()) => self.record_failure(now),
            Err(_) => {}
        }
    }

    /// Records a packet that has failed because of the route.
    fn record_failure(&mut self, now: Instant) {
        self.decay(now);
        self.failed = self.failed.saturating_add(WEIGHT);
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        // Packets that were sent before the suspension do not make it longer.
        if self.failures_in_a_row >= MAX_FAILURES && !self.is_suspended(now) {
            let duration = FIRST_SUSPENSION.saturating_mul(1 << self.suspensions.min(6));
            self.suspensions = self.suspensions.saturating_add(1);
            self.suspended_until = Some(now + duration.min(MAX_SUSPENSION));
        }
    }

    /// Returns whether packets should use another route, if there is one.
    pub(super) fn is_suspended(&self, now: Instant) -> bool {
        self.suspended_until.is_some_and(|until| now < until)
    }

    /// Returns the proportion of recent packets that were fulfilled.
    pub(super) fn success_rate(&self, now: Instant) -> SuccessRate {
        let mut decayed = *self;
        decayed.decay(now);
        // One success and one failure are added, so that the first results do not decide everything.
        let fulfilled = decayed.fulfilled.saturating_add(WEIGHT);
        let all = fulfilled.saturating_add(decayed.failed).saturating_add(WEIGHT);
        let share = u128::from(fulfilled) * 1000 / u128::from(all);
        SuccessRate(u64::try_from(share).unwrap_or(1000))
    }

    /// Halves the weight of the recorded results for each half-life that has passed.
    fn decay(&mut self, now: Instant) {
        let since = *self.decayed_at.get_or_insert(now);
        let half_lives = now.saturating_duration_since(since).as_secs() / HALF_LIFE.as_secs();
        let Ok(shift @ 1..) = u32::try_from(half_lives) else { return };
        self.fulfilled = self.fulfilled.checked_shr(shift).unwrap_or(0);
        self.failed = self.failed.checked_shr(shift).unwrap_or(0);
        self.decayed_at = Some(since + HALF_LIFE.saturating_mul(shift));
    }
}

/// Returns whether a packet's error means that its route does not work. Errors of the receiver do not: it could
/// otherwise stop the traffic of a connector by rejecting packets.
fn is_route_failure(code: IlpErrorCode) -> bool {
    [
        IlpErrorCode::UNREACHABLE,
        IlpErrorCode::WRONG_CONDITION,
        IlpErrorCode::INTERNAL_ERROR,
        IlpErrorCode::PEER_UNREACHABLE,
        IlpErrorCode::PEER_BUSY,
        IlpErrorCode::CONNECTOR_BUSY,
        IlpErrorCode::INSUFFICIENT_LIQUIDITY,
        IlpErrorCode::TRANSFER_TIMED_OUT,
    ]
    .contains(&code)
}

#[cfg(test)]
mod tests {
    use pop_ilp::Fulfillment;

    use super::*;

    fn fulfill() -> Result<Fulfill, Reject> {
        Ok(Fulfill::new(&Fulfillment::new([0; 32]), &[]).unwrap())
    }

    fn reject(code: IlpErrorCode) -> Result<Fulfill, Reject> {
        Err(Reject::with_message(code, None, ""))
    }

    #[test]
    fn failures_suspend_a_route_for_longer_each_time() {
        let (mut health, mut now) = (RouteHealth::default(), Instant::now());
        let failure = reject(IlpErrorCode::PEER_UNREACHABLE);
        for seconds in [5, 10, 20] {
            for _ in 0..MAX_FAILURES {
                health.record(&failure, now);
            }
            assert!(health.is_suspended(now));
            now += Duration::from_secs(seconds);
            assert!(!health.is_suspended(now));
        }
        health.record(&failure, now);
        assert!(health.is_suspended(now), "one packet is enough to test a route again");
        health.record(&fulfill(), now);
        assert!(!health.is_suspended(now));
    }

    #[test]
    fn errors_of_the_receiver_do_not_count() {
        let (mut health, now) = (RouteHealth::default(), Instant::now());
        for code in [IlpErrorCode::FINAL_APPLICATION_ERROR, IlpErrorCode::UNEXPECTED_PAYMENT] {
            (0..10).for_each(|_| health.record(&reject(code), now));
        }
        assert_eq!((health.success_rate(now), health.is_suspended(now)), (SuccessRate(500), false));
    }

    #[test]
    fn results_lose_their_weight() {
        let (mut health, now) = (RouteHealth::default(), Instant::now());
        (0..8).for_each(|_| health.record(&fulfill(), now));
        assert_eq!(health.success_rate(now), SuccessRate(900));
        assert_eq!(health.success_rate(now + 3 * HALF_LIFE), SuccessRate(666));
        assert_eq!(health.success_rate(now + 200 * HALF_LIFE), SuccessRate(500));
    }
}
