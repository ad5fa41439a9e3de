//! The times at which certificates are renewed and failed renewals are retried.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

/// The delay after the first failure, which doubles after each further one.
const FIRST_RETRY: Duration = Duration::from_secs(120);
/// The maximum delay, which allows several retries in the last third of any certificate's validity.
const MAX_RETRY: Duration = Duration::from_secs(6 * 3600);
/// The minimum time between two renewals. If the clock is wrong, a new certificate can appear to be expired, and
/// renewing it immediately would use up the authority's weekly limit. Tests use an authority without limits.
const MIN_INTERVAL: Duration = Duration::from_secs(if cfg!(test) { 5 } else { 3600 });
/// Let's Encrypt allows five failed validations of a name in an hour, and forgets one after each fifth of the hour.
const MAX_FAILURES: u32 = 5;
const FAILURE_COST: Duration = Duration::from_secs(3600 / 5);
/// The number of those failures that are kept for a retry on request, which tries both challenges.
const RESERVED_FAILURES: u32 = 2;
/// The longest pause for all orders of the account, which is the period of Let's Encrypt's limit on orders. A longer one may
/// come from a limit on one name that the authority has not named, and must not keep other names from being renewed.
pub(super) const MAX_ACCOUNT_PAUSE: Duration = Duration::from_secs(3 * 3600);
/// The longest pause that an authority can ask for. Those of Let's Encrypt's weekly limits are shorter.
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(7 * 24 * 3600);

/// The time before which no certificate is ordered, and the failures that have led to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Backoff {
    /// The order to which it applies.
    pub(super) request: String,
    /// The number of consecutive failures.
    pub(super) failures: u32,
    pub(super) until: SystemTime,
    /// The last failure.
    pub(super) reason: String,
    /// The time at which the authority has forgotten all failed orders; `None` if none has reached it.
    #[serde(default)]
    forgotten_at: Option<SystemTime>,
    /// The end of the pause for which the authority has asked.
    #[serde(default)]
    paused_until: Option<SystemTime>,
    /// Whether the next order uses HTTP-01 rather than TLS-ALPN-01.
    #[serde(default)]
    pub(super) prefers_http: bool,
}

impl Backoff {
    /// Returns the state without failures, in which a certificate can be ordered at once.
    pub(super) const fn none(request: String) -> Self {
        Self {
            request,
            failures: 0,
            until: SystemTime::UNIX_EPOCH,
            reason: String::new(),
            forgotten_at: None,
            paused_until: None,
            prefers_http: false,
        }
    }

    /// Returns the state after a certificate has been issued.
    pub(super) fn after_success(&self, now: SystemTime) -> Self {
        Self {
            until: now + MIN_INTERVAL,
            prefers_http: self.prefers_http,
            ..Self::none(self.request.clone())
        }
    }

    /// Returns the state while the authority works on a finalized order, which is polled again after `pause`.
    pub(super) fn while_processing(&self, pause: Duration, now: SystemTime) -> Self {
        Self { failures: 0, until: now + pause.min(MAX_RETRY), paused_until: None, ..self.clone() }
    }

    /// Returns the state after one more failure. `pause` is the time for which the authority has asked.
    pub(super) fn after_failure(&self, reason: String, pause: Option<Duration>, now: SystemTime) -> Self {
        let pause = pause.map(|pause| pause.min(MAX_PAUSE));
        let delay = retry_delay(self.failures).max(pause.unwrap_or_default());
        Self {
            failures: self.failures.saturating_add(1),
            until: (now + delay).max(self.limit_allows(1 + RESERVED_FAILURES)),
            paused_until: pause.map(|pause| now + pause),
            reason,
            ..self.clone()
        }
    }

    /// Counts an order against the authority's limit on failures, until [`Self::after_success`].
    pub(super) fn count_order(&mut self, now: SystemTime) {
        self.forgotten_at = Some(self.forgotten_at.map_or(now, |time| time.max(now)) + FAILURE_COST);
    }

    /// Counts the failed orders for other names that include this one.
    pub(super) fn count_orders_of(&mut self, other: &Self) {
        self.forgotten_at = self.forgotten_at.max(other.forgotten_at);
    }

    /// Returns whether an order has reached the authority and failed.
    pub(super) const fn has_failed_order(&self) -> bool {
        self.failures > 0 && self.forgotten_at.is_some()
    }

    /// Returns the time from which the authority's limit allows this number of further failures.
    pub(super) fn limit_allows(&self, failures: u32) -> SystemTime {
        let time =
            self.forgotten_at.and_then(|time| time.checked_sub(FAILURE_COST * (MAX_FAILURES - failures)));
        time.unwrap_or(SystemTime::UNIX_EPOCH)
    }

    /// Returns the time of the next order. After a failure, a requested one waits only for the limits of the authority.
    pub(super) fn next_order(&self, is_requested: bool) -> SystemTime {
        if !is_requested || self.failures == 0 {
            return self.until;
        }
        self.limit_allows(1).max(self.paused_until.unwrap_or(SystemTime::UNIX_EPOCH)).min(self.until)
    }

    /// Adopts a stored state if it ends later. Ignores that of another order, and one from a clock that was far ahead.
    pub(super) fn merge(&mut self, stored: Self, now: SystemTime) -> bool {
        let is_adopted =
            stored.request == self.request && stored.until > self.until && stored.until <= now + MAX_PAUSE;
        if is_adopted {
            let forgotten_at = stored.forgotten_at.min(Some(now + FAILURE_COST * MAX_FAILURES));
            *self = Self { forgotten_at: forgotten_at.max(self.forgotten_at), ..stored };
        }
        is_adopted
    }
}

/// Returns the time to renew a certificate: in the `window` of the authority, or else after two thirds of its validity.
/// `position` selects the time in the window. At least a sixth of the validity remains for retries.
pub(super) fn renewal_time(
    validity: &Range<SystemTime>,
    window: Option<&Range<SystemTime>>,
    position: u16,
) -> SystemTime {
    let length = |range: &Range<SystemTime>| range.end.duration_since(range.start).unwrap_or_default();
    let Some(window) = window else { return validity.end - length(validity) / 3 };
    let chosen = window.start + length(window) / (1 << u16::BITS) * u32::from(position);
    chosen.min(validity.end - length(validity) / 6)
}

/// Returns how long to wait before the next attempt to renew a certificate, given the number of consecutive failures.
fn retry_delay(failures: u32) -> Duration {
    FIRST_RETRY.saturating_mul(2_u32.saturating_pow(failures)).min(MAX_RETRY)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn certificate_is_renewed_in_the_last_third_of_its_validity() {
        assert_eq!(renewal_time(&(at(0)..at(90)), None, 7), at(60));
    }

    #[test]
    fn certificate_is_renewed_in_the_window_of_the_authority_but_before_it_expires() {
        let time =
            |start, end, position| renewal_time(&(at(0)..at(9000)), Some(&(at(start)..at(end))), position);
        assert_eq!(time(100, 228, 0), at(100));
        assert_eq!(time(100, 228, 1 << 15), at(164));
        assert!(time(7000, 7128, u16::MAX) < at(7128));
        assert_eq!(time(9500, 9600, 0), at(7500));
    }

    #[test]
    fn a_new_certificate_is_not_renewed_at_once() {
        let failed = Backoff::none("a".to_owned()).after_failure(String::new(), None, at(0));
        assert_eq!((failed.after_success(at(10)).until, failed.after_success(at(10)).failures), (at(15), 0));
    }

    #[test]
    fn the_pause_of_the_authority_only_lengthens_the_delay() {
        let until =
            |pause| Backoff::none(String::new()).after_failure(String::new(), Some(pause), at(0)).until;
        assert_eq!(until(Duration::ZERO), at(120));
        assert_eq!(until(Duration::from_secs(90_000)), at(90_000));
        assert_eq!(until(Duration::MAX), at(0) + MAX_PAUSE);
    }

    #[test]
    fn only_a_plausible_backoff_of_the_same_order_is_adopted() {
        let failed =
            |request: &str, now| Backoff::none(request.to_owned()).after_failure(String::new(), None, now);
        let mut own = Backoff::none("a".to_owned());
        assert!(!own.merge(failed("b", at(0)), at(0)));
        assert!(!own.merge(failed("a", at(0) + MAX_PAUSE), at(0)));
        assert!(own.merge(failed("a", at(50)), at(0)) && !own.merge(failed("a", at(0)), at(0)));
        assert_eq!(own, failed("a", at(50)));
    }

    #[test]
    fn retry_delay_doubles_up_to_a_limit() {
        let minutes: Vec<u64> = [0, 1, 2, 5, 8, u32::MAX].map(|n| retry_delay(n).as_secs() / 60).to_vec();
        assert_eq!(minutes, [2, 4, 8, 64, 360, 360]);
    }

    /// Returns the minutes at which orders are made that all fail. Those from the index `first_request` on are requested.
    fn order_minutes(first_request: usize) -> Vec<u64> {
        let mut backoff = Backoff::none(String::new());
        let mut now = at(0);
        let order = |index| {
            now = now.max(backoff.next_order(index >= first_request));
            backoff.count_order(now);
            backoff = backoff.after_failure(String::new(), None, now);
            now.duration_since(at(0)).unwrap().as_secs() / 60
        };
        (0..8).map(order).collect()
    }

    #[test]
    fn retries_stay_below_the_limit_of_authorities_and_leave_room_for_requested_ones() {
        assert_eq!(order_minutes(usize::MAX), [0, 2, 6, 14, 30, 62, 126, 254]);
        assert_eq!(order_minutes(0), [0, 0, 0, 0, 0, 12, 24, 36]);
        assert_eq!(order_minutes(5), [0, 2, 6, 14, 30, 30, 30, 36]);
    }

    #[test]
    fn a_request_shortens_neither_the_pause_of_the_authority_nor_that_after_a_success() {
        let none = Backoff::none(String::new());
        assert_eq!(
            none.after_failure(String::new(), Some(Duration::from_secs(900)), at(0)).next_order(true),
            at(900)
        );
        assert_eq!(none.after_success(at(0)).next_order(true), at(0) + MIN_INTERVAL);
    }

    #[test]
    fn the_backoff_of_a_release_is_read() {
        let json = r#"{"request":"a","failures":3,"until":{"secs_since_epoch":500,"nanos_since_epoch":0},"reason":"x"}"#;
        let mut own = Backoff::none("a".to_owned());
        assert!(own.merge(serde_json::from_str(json).unwrap(), at(0)));
        assert_eq!((own.next_order(false), own.next_order(true)), (at(500), at(0)));
    }
}
