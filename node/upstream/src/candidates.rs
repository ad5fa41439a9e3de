//! The order in which the gateways of a fetch are asked.
//!
//! Each gateway is asked until it fails. Then the next one continues. A gateway is asked again if blocks have arrived
//! since, so that several incomplete gateways can deliver the content together. A busy gateway is asked again after the
//! time that it states, but with growing pauses, and only until the timeout.

use std::time::Duration;

use tokio::time::Instant;

use crate::{BaseUrl, GatewayError};

/// How long to wait for a busy gateway that does not state a time.
const DEFAULT_WAIT: Duration = Duration::from_secs(5);
/// The shortest pause before a busy gateway is asked again, whatever it states. It doubles up to [`DEFAULT_WAIT`] while no
/// blocks arrive.
const MIN_WAIT: Duration = Duration::from_millis(250);

/// What a fetch must do next: ask a gateway, wait, or give up.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NextStep {
    /// Ask the gateway with this index.
    Ask(usize),
    /// Wait for a busy gateway.
    Wait(Duration),
    /// No gateway can help.
    GiveUp,
}

/// Whether a fetch can still use a gateway, and when.
#[derive(Clone, Copy, Debug)]
enum CandidateState {
    Ready,
    /// It has failed, and no blocks have arrived since.
    Failed,
    Busy {
        until: Instant,
    },
    /// It is not asked again.
    Excluded,
}

/// One of the gateways of a fetch, with its state and its last error.
#[derive(Debug)]
struct GatewayCandidate {
    gateway: BaseUrl,
    state: CandidateState,
    error: Option<GatewayError>,
    /// The shortest pause after its next busy answer.
    backoff: Duration,
}

/// The gateways from which a fetch can request blocks.
#[derive(Debug)]
pub(crate) struct GatewayCandidates {
    list: Vec<GatewayCandidate>,
    /// The index of the gateway that is preferred next.
    next: usize,
    /// The maximum time to wait for busy gateways without receiving blocks.
    timeout: Duration,
    /// The time of the first error, or of the last one before which blocks had arrived.
    stalled_since: Option<Instant>,
}

impl GatewayCandidates {
    /// Creates the list in order of preference.
    pub(crate) fn new(gateways: &[BaseUrl], timeout: Duration) -> Self {
        let candidate = |gateway: &BaseUrl| GatewayCandidate {
            gateway: gateway.clone(),
            state: CandidateState::Ready,
            error: None,
            backoff: MIN_WAIT,
        };
        Self { list: gateways.iter().map(candidate).collect(), next: 0, timeout, stalled_since: None }
    }

    /// Returns the gateway with this index.
    pub(crate) fn gateway(&self, index: usize) -> Option<&BaseUrl> {
        self.list.get(index).map(|candidate| &candidate.gateway)
    }

    /// Returns what the fetch must do next: ask a gateway, wait, or give up.
    pub(crate) fn next_step(&mut self, now: Instant) -> NextStep {
        let stalled_since = self.stalled_since.unwrap_or(now);
        let is_in_time = |until: Instant| until.saturating_duration_since(stalled_since) <= self.timeout;
        let is_ready = |candidate: &GatewayCandidate| match candidate.state {
            CandidateState::Ready => true,
            CandidateState::Busy { until } => until <= now && is_in_time(until),
            CandidateState::Failed | CandidateState::Excluded => false,
        };
        let count = self.list.len();
        let mut order = (self.next..count).chain(0..self.next.min(count));
        if let Some(index) = order.find(|index| self.list.get(*index).is_some_and(is_ready)) {
            return NextStep::Ask(index);
        }
        let busy = self.list.iter().filter_map(|candidate| match candidate.state {
            CandidateState::Busy { until } => is_in_time(until).then(|| until.saturating_duration_since(now)),
            CandidateState::Ready | CandidateState::Failed | CandidateState::Excluded => None,
        });
        busy.min().map_or(NextStep::GiveUp, NextStep::Wait)
    }

    /// Records that the gateway with this index has failed. `has_delivered` is true if it has sent needed blocks
    /// before.
    pub(crate) fn record_error(
        &mut self,
        index: usize,
        error: GatewayError,
        has_delivered: bool,
        now: Instant,
    ) {
        self.stalled_since = self.stalled_since.filter(|_| !has_delivered).or(Some(now));
        if has_delivered {
            for candidate in &mut self.list {
                candidate.backoff = MIN_WAIT;
                if matches!(candidate.state, CandidateState::Failed) {
                    candidate.state = CandidateState::Ready;
                }
            }
        }
        if let Some(candidate) = self.list.get_mut(index) {
            candidate.state = match &error {
                GatewayError::Busy { retry_after, .. } => {
                    let wait = retry_after.unwrap_or(DEFAULT_WAIT).max(candidate.backoff);
                    candidate.backoff = candidate.backoff.saturating_mul(2).min(DEFAULT_WAIT);
                    // A date in the far future would overflow.
                    now.checked_add(wait)
                        .map_or(CandidateState::Excluded, |until| CandidateState::Busy { until })
                }
                error if error.is_permanent() => CandidateState::Excluded,
                _ if has_delivered => CandidateState::Ready,
                _ => CandidateState::Failed,
            };
            candidate.error = Some(error);
        }
        self.next = index.saturating_add(1);
    }

    /// Returns the last error of each gateway that has failed.
    pub(crate) fn into_errors(self) -> Vec<(BaseUrl, GatewayError)> {
        self.list.into_iter().filter_map(|candidate| Some((candidate.gateway, candidate.error?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);

    fn candidates(count: usize) -> GatewayCandidates {
        let urls: Vec<_> = (0..count).map(|n| format!("https://{n}.example").parse().unwrap()).collect();
        GatewayCandidates::new(&urls, PATIENCE)
    }

    fn not_found() -> GatewayError {
        GatewayError::NotFound { status: 404 }
    }

    fn busy(seconds: u64) -> GatewayError {
        GatewayError::Busy { status: 429, retry_after: Some(Duration::from_secs(seconds)) }
    }

    #[test]
    fn each_gateway_is_asked_once_if_none_delivers_blocks() {
        let (mut candidates, now) = (candidates(3), Instant::now());
        for index in 0..3 {
            assert_eq!(candidates.next_step(now), NextStep::Ask(index));
            candidates.record_error(index, not_found(), false, now);
        }
        assert_eq!(candidates.next_step(now), NextStep::GiveUp);
        assert_eq!(candidates.into_errors().len(), 3);
    }

    #[test]
    fn gateways_are_asked_again_after_blocks_have_arrived() {
        let (mut candidates, now) = (candidates(2), Instant::now());
        candidates.record_error(0, not_found(), false, now);
        assert_eq!(candidates.next_step(now), NextStep::Ask(1));
        candidates.record_error(1, not_found(), true, now);
        assert_eq!(candidates.next_step(now), NextStep::Ask(0));
        candidates.record_error(0, not_found(), false, now);
        assert_eq!(candidates.next_step(now), NextStep::Ask(1));
        candidates.record_error(1, not_found(), false, now);
        assert_eq!(candidates.next_step(now), NextStep::GiveUp);
    }

    #[test]
    fn a_gateway_that_sends_wrong_data_is_not_asked_again() {
        let (mut candidates, now) = (candidates(1), Instant::now());
        candidates.record_error(0, GatewayError::WrongBlock { cid: pop_dag::Cid::default() }, true, now);
        assert_eq!(candidates.next_step(now), NextStep::GiveUp);
    }

    #[test]
    fn gateways_that_ask_for_no_pause_are_asked_a_few_times_until_the_timeout() {
        // The number of gateways, the time that an answer takes, and the expected number of requests.
        for (count, latency, expected) in [(1, 0, 16), (2, 0, 32), (2, 10, 8)] {
            let (mut candidates, mut now, mut requests) = (candidates(count), Instant::now(), 0);
            loop {
                match candidates.next_step(now) {
                    NextStep::Ask(index) => {
                        (now, requests) = (now + Duration::from_secs(latency), requests + 1);
                        candidates.record_error(index, busy(0), false, now);
                    }
                    NextStep::Wait(wait) => now += wait,
                    NextStep::GiveUp => break,
                }
            }
            assert_eq!(requests, expected, "{count} gateways, {latency} s");
        }
    }

    #[test]
    fn busy_gateways_are_asked_last_and_only_within_the_timeout() {
        let (mut candidates, now) = (candidates(2), Instant::now());
        candidates.record_error(0, busy(40), false, now);
        assert_eq!(candidates.next_step(now), NextStep::Ask(1));
        candidates.record_error(1, not_found(), false, now);
        let wait = Duration::from_secs(40);
        assert_eq!(candidates.next_step(now), NextStep::Wait(wait));
        assert_eq!(candidates.next_step(now + wait), NextStep::Ask(0));
        candidates.record_error(0, busy(40), false, now + wait);
        assert_eq!(candidates.next_step(now + wait), NextStep::GiveUp, "80 s would exceed the timeout");
        candidates.record_error(0, busy(40), true, now + wait);
        assert_eq!(candidates.next_step(now + wait), NextStep::Ask(1));
        candidates.record_error(1, busy(u64::MAX), false, now);
        assert_eq!(candidates.next_step(now + wait), NextStep::Wait(wait));
    }
}
