//! The search for a moment at which the gateway can stop without failing a request, for a restart.
//!
//! The listening sockets stay open, so a client that connects during a pause only waits. If a request outlasts the pause,
//! the gateway accepts again for a while, and tries anew. The last pause, after the drain time, also waits for the requests
//! that have not had that time themselves.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::accept_gate::{AcceptGate, OpenConnection};
use crate::metrics::GatewayMetrics;
use crate::server::metered_stream::ConnectionStats;

/// The time in which active clients learn that their connections close.
const NOTICE: Duration = Duration::from_millis(300);
/// The longest time without accepting, except in the last pause. Its clients also wait for the start of the next process.
const MAX_PAUSE: Duration = Duration::from_millis(600);
/// The longest time for the last pause. Most clients wait longer than this and the next start before they give up.
const MAX_LAST_PAUSE: Duration = Duration::from_secs(10);
/// The time without a request that ends a pause. A client may send another request right after a long response.
const QUIET: Duration = Duration::from_millis(30);
/// The time between two attempts.
const RETRY: Duration = Duration::from_millis(1500);
/// How long a new connection counts as busy without a request. Browsers open some that they never use.
const FIRST_REQUEST: Duration = Duration::from_secs(3);
/// The interval at which the connections are checked.
const TICK: Duration = Duration::from_millis(10);
/// The time for endless responses and idle connections to close after a hand-over.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_millis(400);

/// The phase of a hand-over. Times count from its beginning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Connections are accepted, and responses close them.
    Notice { since: Duration },
    /// No connection is accepted.
    Paused { since: Duration, last_busy: Duration },
    /// The gateway serves as usual.
    Serving { since: Duration },
    /// No connection is accepted, and the gateway may stop.
    Done,
}

impl Phase {
    /// Returns the phase at the time `now`. The first pause that ends after `drain` is the last. `youngest` is the age of
    /// the youngest request in progress.
    fn next(self, now: Duration, drain: Duration, youngest: Option<Duration>) -> Self {
        let is_busy = youngest.is_some();
        let are_all_old = youngest.is_some_and(|age| age >= drain);
        match self {
            Self::Notice { since } if now >= since + NOTICE => Self::Paused { since: now, last_busy: now },
            Self::Paused { last_busy, .. } if !is_busy && now >= last_busy + QUIET => Self::Done,
            Self::Paused { since, .. } if now >= since + MAX_PAUSE && now < drain => {
                Self::Serving { since: now }
            }
            Self::Paused { since, .. } if now >= since + MAX_PAUSE && are_all_old => Self::Done,
            Self::Paused { since, .. } if now >= since + MAX_LAST_PAUSE => Self::Done,
            Self::Paused { since, .. } if is_busy => Self::Paused { since, last_busy: now },
            Self::Serving { since } if !is_busy || now >= drain.min(since + RETRY) => {
                Self::Notice { since: now }
            }
            Self::Notice { .. } | Self::Paused { .. } | Self::Serving { .. } | Self::Done => self,
        }
    }

    fn apply(self, gate: &AcceptGate) {
        gate.set_closing(!matches!(self, Self::Serving { .. }));
        gate.set_paused(matches!(self, Self::Paused { .. } | Self::Done));
    }
}

/// A guard that lets the gateway serve as usual if a hand-over is cancelled.
struct ResumeOnDrop<'a>(Option<&'a AcceptGate>);

impl Drop for ResumeOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(gate) = self.0 {
            Phase::Serving { since: Duration::ZERO }.apply(gate);
        }
    }
}

/// Serves until `other_work` has ended, and then until no request with an end is in progress. Once `drain` has passed since
/// `began`, waits only for younger requests. The gateway with these metrics then accepts no connection, and stops without its
/// delay. Dropping the future lets it serve as usual.
pub fn hand_over<'a>(
    metrics: &'a GatewayMetrics,
    began: Instant,
    drain: Duration,
    other_work: BoxFuture<'a, ()>,
) -> BoxFuture<'a, ()> {
    let gate = metrics.gate();
    let search = async move {
        let mut resume = ResumeOnDrop(Some(gate));
        // The age of the running requests must count from here, or they would seem young after a long `other_work`.
        gate.check_requests(Instant::now().into_std());
        other_work.await;
        let since = began.elapsed();
        let mut phase = if gate.has_connections() {
            Phase::Notice { since }
        } else {
            Phase::Paused { since, last_busy: since }
        };
        while phase != Phase::Done {
            phase.apply(gate);
            tokio::time::sleep(TICK).await;
            phase = phase.next(began.elapsed(), drain, gate.check_requests(Instant::now().into_std()));
        }
        resume.0.take();
    };
    search.boxed()
}

/// Lets the gateway with these metrics serve as usual after [`hand_over`].
pub fn cancel_hand_over(metrics: &GatewayMetrics) {
    Phase::Serving { since: Duration::ZERO }.apply(metrics.gate());
}

impl OpenConnection for ConnectionStats {
    fn is_busy(&self, age: Duration) -> bool {
        let stats = self.snapshot();
        let endless = self.endless_responses.load(Ordering::Relaxed);
        // The last bytes of an HTTP/2 response can wait for the client after its request has ended.
        let has_unsent =
            self.buffered_frames.get() > 0 || (stats.is_http2 && stats.is_write_blocked && endless == 0);
        stats.requests_open > endless || has_unsent || (stats.requests_begun == 0 && age < FIRST_REQUEST)
    }

    fn request_count(&self) -> u64 {
        self.snapshot().requests_begun
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gateway_stops_in_a_quiet_pause_or_after_the_drain_time() {
        let ms = Duration::from_millis;
        let notice = |since| Phase::Notice { since: ms(since) };
        let paused = |since, last_busy| Phase::Paused { since: ms(since), last_busy: ms(last_busy) };
        let serving = |since| Phase::Serving { since: ms(since) };
        for (phase, now, is_busy, expected) in [
            (notice(0), 290, false, notice(0)),
            (notice(0), 300, true, paused(300, 300)),
            (paused(300, 300), 320, false, paused(300, 300)),
            (paused(300, 300), 330, false, Phase::Done),
            (paused(300, 300), 500, true, paused(300, 500)),
            (paused(300, 500), 520, false, paused(300, 500)),
            (paused(300, 890), 900, true, serving(900)),
            (serving(900), 2390, true, serving(900)),
            (serving(900), 2400, true, notice(2400)),
            (serving(900), 1000, false, notice(1000)),
            (serving(9900), 10_000, true, notice(10_000)),
            (paused(10_300, 10_400), 10_410, true, paused(10_300, 10_410)),
            (paused(10_300, 10_890), 10_900, true, Phase::Done),
        ] {
            let youngest = is_busy.then_some(ms(now));
            assert_eq!(phase.next(ms(now), ms(10_000), youngest), expected, "{phase:?} at {now}");
        }
    }

    #[test]
    fn the_last_pause_waits_only_for_requests_that_have_not_had_the_drain_time() {
        let ms = Duration::from_millis;
        let paused = |last_busy| Phase::Paused { since: ms(30_300), last_busy: ms(last_busy) };
        for (now, youngest, expected) in [
            (30_900, Some(1700), paused(30_900)),
            (35_000, Some(5800), paused(35_000)),
            (35_000, None, paused(34_990)),
            (30_900, Some(30_000), Phase::Done),
            (40_300, Some(11_000), Phase::Done),
        ] {
            let next = paused(now - 10).next(ms(now), ms(30_000), youngest.map(ms));
            assert_eq!(next, expected, "{youngest:?} at {now}");
        }
    }

    #[test]
    fn the_age_of_a_request_counts_from_the_check_that_first_sees_it() {
        let gate = AcceptGate::default();
        let stats = std::sync::Arc::new(ConnectionStats::default());
        let _listed = gate.register(stats.clone());
        let began = std::time::Instant::now();
        let age_at =
            |seconds| gate.check_requests(began + Duration::from_secs(seconds)).map(|age| age.as_secs());
        stats.start_request(false);
        assert_eq!(age_at(1), Some(0));
        assert_eq!(age_at(8), Some(7));
        stats.end_request();
        assert_eq!(age_at(9), None);
        stats.start_request(false);
        assert_eq!(age_at(10), Some(0));
    }

    #[test]
    fn a_restart_waits_for_first_requests_and_responses_with_an_end() {
        let stats = ConnectionStats::default();
        assert!(stats.is_busy(Duration::ZERO));
        assert!(!stats.is_busy(FIRST_REQUEST));
        let frame = stats.buffered_frames.enter();
        assert!(stats.is_busy(FIRST_REQUEST));
        drop(frame);
        stats.start_request(true);
        assert!(stats.is_busy(FIRST_REQUEST));
        stats.endless_responses.store(1, Ordering::Relaxed);
        assert!(!stats.is_busy(Duration::ZERO));
        stats.start_request(true);
        assert!(stats.is_busy(Duration::ZERO));
    }

    #[tokio::test]
    async fn only_a_finished_hand_over_leaves_the_listeners_paused() {
        let metrics = GatewayMetrics::new();
        let search = || hand_over(&metrics, Instant::now(), Duration::ZERO, std::future::ready(()).boxed());
        assert!(search().now_or_never().is_none());
        assert!(!metrics.gate().is_paused() && !metrics.gate().is_closing());
        search().await;
        assert!(metrics.gate().is_paused() && metrics.gate().is_closing());
        cancel_hand_over(&metrics);
        assert!(!metrics.gate().is_paused() && !metrics.gate().is_closing());
    }
}
