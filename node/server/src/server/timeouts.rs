//! Timeouts of connections and HTTP/2 streams.
//!
//! State machines that check counters at an interval, so that hot paths do not read a clock or set a timer. A timeout
//! is detected at most two intervals late.

use std::time::{Duration, Instant};

use crate::metrics::AbortReason;
use crate::settings::Limits;

/// The time limit for closing a connection: enough for the client to read the last response before unread input causes
/// the connection to be reset.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// An HTTP/2 client reports what it has read only when half of its window is used, which can be megabytes. So a stream may
/// wait one stall timeout for each this many bytes that its client has accepted.
const BYTES_PER_STALL: u64 = 256 * 1024;

/// The maximum number of these timeouts: by default, enough to read 5 MB at 16 kB/s.
const MAX_STALLS: u32 = 12;

/// The number of stall timeouts that a download from a site or a zone may pause, once it has taken [`BURST`]. A client that limits
/// its rate, like curl, reads that much at once and then sleeps.
const STALLS_AFTER_BURST: u32 = 3;
const BURST: u64 = 512 * 1024;

/// The values of a connection's counters at one time, for timeout checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StatsSnapshot {
    /// Bytes read from the client.
    pub(super) read: u64,
    /// Bytes written to the socket.
    pub(super) written: u64,
    /// Whether a write is waiting for the client.
    pub(super) is_write_blocked: bool,
    /// The number of requests since the connection was opened.
    pub(super) requests_begun: u64,
    /// The number of requests in progress.
    pub(super) requests_open: usize,
    /// Whether the body of a request is being read.
    pub(super) is_uploading: bool,
    /// The value of `read` when the last request started, or its body ended.
    pub(super) read_at_request: u64,
    /// Whether the connection is HTTP/2, where frames may arrive at any time.
    pub(super) is_http2: bool,
    /// Whether the connection is shut down and only remaining input is read.
    pub(super) is_closing: bool,
    /// Whether the current response may take any time.
    pub(super) is_unlimited: bool,
}

impl StatsSnapshot {
    /// Returns whether the client has yet to complete its handshake or the head of a request.
    pub(super) fn is_reading_head(self) -> bool {
        matches!(ConnectionPhase::from_stats(self), ConnectionPhase::ReadingHead(_))
    }
}

/// The phase of a connection, such as reading a request or sending a response. It includes the number of requests so
/// far, so that the timeout starts again with each request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectionPhase {
    /// Idle between two requests.
    Idle(u64),
    /// Reading the head of a request. For the first request, this phase starts when the connection is opened.
    ReadingHead(u64),
    /// Responding to a request.
    Responding(u64),
    /// Reading the rest of an upload after its response. Each new number of bytes starts the timeout again.
    Uploading(u64),
    /// Waiting for the client to close the connection.
    Closing,
}

/// The state of the timeout checks for one connection.
#[derive(Debug)]
pub(super) struct ConnectionTimeouts {
    durations: TimeoutDurations,
    phase: ConnectionPhase,
    phase_began: Instant,
    last_progress: WriteProgress,
}

/// The number of bytes written when the client last read data or had nothing to read, and the corresponding time.
type WriteProgress = (u64, Instant);

/// The timeouts for each phase of a connection.
#[derive(Clone, Copy, Debug)]
struct TimeoutDurations {
    idle: Duration,
    head: Duration,
    stall: Duration,
    whole: Duration,
}

/// Returns the interval of timeout checks: short enough for the shortest timeout, and long enough that thousands of
/// idle connections cause hardly any load.
pub(super) fn check_interval(limits: &Limits) -> Duration {
    let shortest = limits
        .head_timeout
        .min(limits.idle_timeout)
        .min(limits.stall_timeout)
        .min(limits.response_timeout)
        .min(CLOSE_TIMEOUT);
    (shortest / 4).clamp(Duration::from_millis(5), Duration::from_secs(3))
}

impl ConnectionTimeouts {
    /// Starts the timeouts of a new connection.
    pub(super) fn new(limits: &Limits, now: Instant) -> Self {
        let durations = TimeoutDurations {
            idle: limits.idle_timeout,
            head: limits.head_timeout,
            stall: limits.stall_timeout,
            whole: limits.response_timeout,
        };
        Self { durations, phase: ConnectionPhase::ReadingHead(0), phase_began: now, last_progress: (0, now) }
    }

    /// Checks the timeouts of the connection, and returns the reason to abort it if one has expired.
    pub(super) fn check(&mut self, stats: StatsSnapshot, now: Instant) -> Option<AbortReason> {
        if !stats.is_write_blocked || self.last_progress.0 != stats.written {
            self.last_progress = (stats.written, now);
        }
        let may_pause = (stats.is_unlimited || stats.is_http2) && stats.written >= BURST;
        let stall = self.durations.stall.saturating_mul(if may_pause { STALLS_AFTER_BURST } else { 1 });
        if now.saturating_duration_since(self.last_progress.1) >= stall {
            return Some(AbortReason::Stalled);
        }
        let phase = ConnectionPhase::from_stats(stats);
        if phase != self.phase {
            self.phase = phase;
            self.phase_began = now;
        }
        let elapsed = now.saturating_duration_since(self.phase_began);
        match phase {
            ConnectionPhase::Idle(_) => (elapsed >= self.durations.idle).then_some(AbortReason::Idle),
            ConnectionPhase::ReadingHead(_) => (elapsed >= self.durations.head).then_some(AbortReason::Head),
            // Each HTTP/2 stream has its own timeouts.
            ConnectionPhase::Responding(_) if stats.is_http2 || stats.is_unlimited => None,
            ConnectionPhase::Responding(_) => {
                (elapsed >= self.durations.whole).then_some(AbortReason::Timeout)
            }
            ConnectionPhase::Uploading(_) => {
                (elapsed >= self.durations.stall).then_some(AbortReason::Stalled)
            }
            ConnectionPhase::Closing => (elapsed >= CLOSE_TIMEOUT).then_some(AbortReason::Idle),
        }
    }
}

impl ConnectionPhase {
    /// Derives the phase from the counters of a connection.
    fn from_stats(stats: StatsSnapshot) -> Self {
        let StatsSnapshot {
            requests_begun, requests_open, read, read_at_request, is_http2, is_closing, ..
        } = stats;
        if is_closing {
            Self::Closing
        } else if requests_open > 0 {
            Self::Responding(requests_begun)
        } else if stats.is_uploading {
            Self::Uploading(read)
        } else if requests_begun == 0 || (!is_http2 && read > read_at_request) {
            Self::ReadingHead(requests_begun)
        } else {
            Self::Idle(requests_begun)
        }
    }
}

/// The state of the timeout checks for one HTTP/2 stream.
#[derive(Debug)]
pub(super) struct StreamTimeouts {
    stall: Duration,
    whole: Duration,
    began: Instant,
    last_progress: WriteProgress,
}

impl StreamTimeouts {
    /// Starts the timeouts of a request.
    pub(super) fn new(limits: &Limits, now: Instant) -> Self {
        Self {
            stall: limits.stall_timeout,
            whole: limits.response_timeout,
            began: now,
            last_progress: (0, now),
        }
    }

    /// Lets the response take any time.
    pub(super) const fn remove_time_limit(&mut self) {
        self.whole = Duration::MAX;
    }

    /// Checks the timeouts of the stream, given the number of bytes sent and whether it is waiting for the client.
    /// Returns the reason to abort it if a timeout has expired.
    pub(super) fn check(&mut self, sent: u64, is_write_blocked: bool, now: Instant) -> Option<AbortReason> {
        if !is_write_blocked || self.last_progress.0 != sent {
            self.last_progress = (sent, now);
        }
        let stalls = u32::try_from(sent / BYTES_PER_STALL).unwrap_or(MAX_STALLS).clamp(1, MAX_STALLS);
        if now.saturating_duration_since(self.last_progress.1) >= self.stall.saturating_mul(stalls) {
            return Some(AbortReason::Stalled);
        }
        (now.saturating_duration_since(self.began) >= self.whole).then_some(AbortReason::Timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits() -> Limits {
        let seconds = Duration::from_secs;
        Limits {
            head_timeout: seconds(10),
            idle_timeout: seconds(75),
            stall_timeout: seconds(30),
            response_timeout: seconds(3600),
            ..Limits::default()
        }
    }

    /// Checks each snapshot at the given second. Returns the result of the last check; all earlier ones must be `None`.
    fn result_of(steps: &[(u64, StatsSnapshot)]) -> Option<AbortReason> {
        let start = Instant::now();
        let mut timeouts = ConnectionTimeouts::new(&limits(), start);
        let mut last = None;
        for (second, stats) in steps {
            assert_eq!(last, None, "aborted before second {second}");
            last = timeouts.check(*stats, start + Duration::from_secs(*second));
        }
        last
    }

    #[test]
    fn a_silent_connection_ends_after_the_head_timeout() {
        let silent = StatsSnapshot::default();
        assert_eq!(result_of(&[(3, silent), (9, silent)]), None);
        assert_eq!(result_of(&[(3, silent), (10, silent)]), Some(AbortReason::Head));
    }

    #[test]
    fn a_head_sent_byte_by_byte_does_not_extend_the_timeout() {
        let drip = |read| StatsSnapshot { read, ..StatsSnapshot::default() };
        assert_eq!(
            result_of(&[(2, drip(1)), (5, drip(2)), (9, drip(3)), (10, drip(4))]),
            Some(AbortReason::Head)
        );
    }

    #[test]
    fn the_idle_timeout_applies_until_the_next_request_begins() {
        let rest =
            StatsSnapshot { read: 100, read_at_request: 100, requests_begun: 1, ..StatsSnapshot::default() };
        let drip = StatsSnapshot { read: 101, ..rest };
        assert_eq!(result_of(&[(2, rest), (76, rest)]), None);
        assert_eq!(result_of(&[(2, rest), (77, rest)]), Some(AbortReason::Idle));
        assert_eq!(result_of(&[(2, rest), (60, drip), (69, drip)]), None);
        assert_eq!(result_of(&[(2, rest), (60, drip), (70, drip)]), Some(AbortReason::Head));
    }

    #[test]
    fn an_upload_goes_on_after_its_response_while_it_moves() {
        let upload =
            |read| StatsSnapshot { read, requests_begun: 1, is_uploading: true, ..StatsSnapshot::default() };
        assert_eq!(result_of(&[(2, upload(1)), (31, upload(2)), (60, upload(2))]), None);
        assert_eq!(
            result_of(&[(2, upload(1)), (31, upload(2)), (61, upload(2))]),
            Some(AbortReason::Stalled)
        );
    }

    #[test]
    fn requests_between_two_checks_restart_the_timeouts() {
        let rest = |requests_begun| StatsSnapshot {
            read: 100 * requests_begun,
            read_at_request: 100 * requests_begun,
            requests_begun,
            ..StatsSnapshot::default()
        };
        assert_eq!(result_of(&[(2, rest(1)), (70, rest(2)), (140, rest(3)), (210, rest(4))]), None);
        let drip = |requests_begun| StatsSnapshot { read: 100 * requests_begun + 1, ..rest(requests_begun) };
        assert_eq!(result_of(&[(2, drip(1)), (11, drip(2)), (20, drip(3)), (29, drip(4))]), None);
    }

    #[test]
    fn http2_frames_do_not_count_as_a_request_head() {
        let rest = StatsSnapshot {
            read: 100,
            read_at_request: 50,
            requests_begun: 1,
            is_http2: true,
            ..StatsSnapshot::default()
        };
        assert_eq!(result_of(&[(2, rest), (60, StatsSnapshot { read: 200, ..rest })]), None);
        assert_eq!(
            result_of(&[(2, rest), (60, StatsSnapshot { read: 200, ..rest }), (80, rest)]),
            Some(AbortReason::Idle)
        );
    }

    #[test]
    fn a_client_that_reads_nothing_is_aborted_and_a_slow_one_is_not() {
        let response = |written, is_write_blocked| StatsSnapshot {
            requests_begun: 1,
            requests_open: 1,
            written,
            is_write_blocked,
            ..StatsSnapshot::default()
        };
        let stuck = response(500, true);
        assert_eq!(result_of(&[(5, stuck), (20, stuck), (34, stuck)]), None);
        assert_eq!(result_of(&[(5, stuck), (20, stuck), (35, stuck)]), Some(AbortReason::Stalled));
        assert_eq!(result_of(&[(5, stuck), (34, response(501, true)), (63, response(501, true))]), None);
        // Waiting for the content is not the client's fault.
        assert_eq!(result_of(&[(5, response(500, false)), (300, response(500, false)), (329, stuck)]), None);
    }

    #[test]
    fn each_response_has_a_total_timeout_of_its_own() {
        let response =
            |requests_begun| StatsSnapshot { requests_begun, requests_open: 1, ..StatsSnapshot::default() };
        assert_eq!(result_of(&[(1, response(1)), (3600, response(1))]), None);
        assert_eq!(result_of(&[(1, response(1)), (3601, response(1))]), Some(AbortReason::Timeout));
        assert_eq!(result_of(&[(1, response(1)), (3000, response(2)), (6599, response(2))]), None);
    }

    #[test]
    fn a_stream_is_aborted_when_its_client_reads_nothing() {
        let start = Instant::now();
        let mut timeouts = StreamTimeouts::new(&limits(), start);
        let mut check = |second, handed, is_write_blocked| {
            timeouts.check(handed, is_write_blocked, start + Duration::from_secs(second))
        };
        assert_eq!(check(29, 0, false), None);
        assert_eq!(check(40, 10, true), None);
        assert_eq!(check(69, 10, true), None);
        assert_eq!(check(70, 10, true), Some(AbortReason::Stalled));
        assert_eq!(check(71, 11, true), None);
        assert_eq!(check(3600, 12, true), Some(AbortReason::Timeout));
    }

    #[test]
    fn a_download_from_a_zone_may_pause_after_a_burst() {
        let paused = StatsSnapshot {
            written: 1 << 20,
            is_write_blocked: true,
            requests_begun: 1,
            requests_open: 1,
            is_unlimited: true,
            ..StatsSnapshot::default()
        };
        assert_eq!(result_of(&[(0, paused), (89, paused), (90, paused)]), Some(AbortReason::Stalled));
    }

    #[test]
    fn a_stream_with_a_large_window_has_time_to_read_it() {
        let start = Instant::now();
        let mut timeouts = StreamTimeouts::new(&limits(), start);
        let mut check = |second| timeouts.check(10 << 20, true, start + Duration::from_secs(second));
        assert_eq!([0, 359, 360].map(&mut check), [None, None, Some(AbortReason::Stalled)]);
    }

    #[test]
    fn checks_are_frequent_only_when_timeouts_are_short() {
        assert_eq!(check_interval(&limits()), Duration::from_millis(1250));
        let short = Limits { head_timeout: Duration::from_millis(40), ..limits() };
        assert_eq!(check_interval(&short), Duration::from_millis(10));
    }
}
