//! The rule that decides which connections give way at the limit, and in which order.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::metrics::EvictReason;

/// The time for which a connection is safe after it has begun to do something else, so that a flood cannot displace a
/// visitor who has just connected or is between two requests.
pub(crate) const GRACE: Duration = Duration::from_secs(1);

/// The bytes per second from which a transfer makes progress.
const MIN_RATE: u64 = 8 * 1024;

/// The rate covers between one and two of these periods. They are short, so that the bytes that only fill the buffers of a
/// stalled client soon stop counting.
const RATE_PERIOD: Duration = Duration::from_secs(2);

/// The same for the average that orders slow transfers. It spans the pauses of a video player between its bursts.
const AVERAGE_PERIOD: Duration = Duration::from_secs(15);

/// The time in which a head gives way only after slow transfers. A lost packet or a slow handshake takes seconds.
const LATE_HEAD: Duration = Duration::from_secs(5);

/// What a connection is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Activity {
    /// Its core has not read from it yet, so its request may be waiting in the socket.
    Queued,
    /// It is between two requests.
    Idle,
    /// It has not completed its handshake or the head of a request.
    #[default]
    Head,
    /// An upload or a download waits for the client.
    Transfer,
    /// It carries only event streams, or is upgraded.
    Stream,
    /// A request waits for the node or an origin.
    Working,
}

/// The state of a connection at one time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Observation {
    pub(crate) activity: Activity,
    pub(crate) requests: u64,
    /// The bytes in both directions.
    pub(crate) bytes: u64,
}

/// The recent history of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct History {
    last: Observation,
    since: Instant,
    /// When the rate was last at least [`MIN_RATE`], or began anew.
    slow_since: Instant,
    /// It begins anew with each activity and request.
    rate: RateWindow,
    average: RateWindow,
}

/// Two byte counts with their times. A rate is measured from the older one.
#[derive(Clone, Copy, Debug)]
struct RateWindow {
    older: (u64, Instant),
    newer: (u64, Instant),
}

/// What a connection is doing, for how long, and at how many bytes per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    activity: Activity,
    duration: Duration,
    rate: u64,
    /// The rate over a longer time, whatever the connection did in it.
    average: u64,
    /// The time for which the rate has been below [`MIN_RATE`].
    slow_time: Duration,
}

/// A connection as the rule sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub(super) id: u64,
    /// `None` for a trusted proxy, which serves many clients.
    pub(super) network: Option<IpAddr>,
    pub(super) age: Duration,
    pub(super) progress: Progress,
}

impl History {
    pub(crate) fn new(now: Instant) -> Self {
        let window = RateWindow::new(0, now);
        Self { last: Observation::default(), since: now, slow_since: now, rate: window, average: window }
    }

    /// Adds an observation and returns the progress up to it.
    pub(crate) fn observe(&mut self, seen: Observation, now: Instant) -> Progress {
        if seen.activity != self.last.activity || seen.requests != self.last.requests {
            self.last = seen;
            self.since = now;
            self.slow_since = now;
            self.rate = RateWindow::new(seen.bytes, now);
        }
        let rate = self.rate.measure(seen.bytes, RATE_PERIOD, now);
        if rate >= MIN_RATE {
            self.slow_since = now;
        }
        Progress {
            activity: seen.activity,
            duration: now.saturating_duration_since(self.since),
            rate,
            average: self.average.measure(seen.bytes, AVERAGE_PERIOD, now),
            slow_time: now.saturating_duration_since(self.slow_since),
        }
    }
}

impl RateWindow {
    const fn new(bytes: u64, now: Instant) -> Self {
        Self { older: (bytes, now), newer: (bytes, now) }
    }

    /// Adds a byte count, and returns the bytes per second of the last one or two periods.
    fn measure(&mut self, bytes: u64, period: Duration, now: Instant) -> u64 {
        if now.saturating_duration_since(self.newer.1) >= period {
            self.older = std::mem::replace(&mut self.newer, (bytes, now));
        }
        let millis = now.saturating_duration_since(self.older.1).as_millis().max(1);
        let rate = u128::from(bytes.saturating_sub(self.older.0)) * 1000 / millis;
        u64::try_from(rate).unwrap_or(u64::MAX)
    }
}

impl Progress {
    /// Returns whether it is too early to judge the connection.
    pub(super) fn is_in_grace(self) -> bool {
        self.duration < GRACE || self.activity == Activity::Queued
    }

    /// Returns whether the connection holds buffers for a client that it waits for.
    pub(super) fn is_transfer(self) -> bool {
        self.activity == Activity::Transfer
    }

    /// Returns whether the connection is a transfer that is fast apart from short pauses. The average alone would count the
    /// bytes that have only filled the buffers of a stalled client for as long as the node tries to free memory.
    fn is_fast_transfer(self) -> bool {
        self.is_transfer() && self.average >= MIN_RATE && self.slow_time < AVERAGE_PERIOD
    }

    /// Returns why the connection may be evicted, if it may. `holds_most` is whether its address has more than half of all.
    pub(crate) fn verdict(self, holds_most: bool) -> Option<EvictReason> {
        if self.is_in_grace() {
            return None;
        }
        match self.activity {
            Activity::Idle => Some(EvictReason::Idle),
            Activity::Head => Some(EvictReason::Head),
            Activity::Transfer if self.rate < MIN_RATE => Some(EvictReason::Slow),
            Activity::Stream if self.rate < MIN_RATE => Some(EvictReason::Stream),
            Activity::Transfer | Activity::Stream => holds_most.then_some(EvictReason::Share),
            Activity::Queued | Activity::Working => None,
        }
    }
}

/// Returns the connections that may be evicted, the first victim first.
pub(super) fn rank(candidates: &[Candidate]) -> Vec<(u64, EvictReason)> {
    let mut counts = HashMap::<IpAddr, usize>::new();
    for network in candidates.iter().filter_map(|candidate| candidate.network) {
        *counts.entry(network).or_default() += 1;
    }
    let half = candidates.len().div_ceil(2);
    // The connections of a flood soon lose their grace. Until then, it must not displace the streams.
    let young = candidates.iter().filter(|candidate| candidate.age < GRACE).count();
    let is_flooded = young > candidates.len().div_ceil(8);
    // So many connections without a head are no late visitors, and must not displace the slow transfers.
    let heads = candidates.iter().filter(|candidate| candidate.progress.activity == Activity::Head).count();
    let has_few_heads = heads <= candidates.len().div_ceil(8);
    let mut victims = Vec::new();
    for candidate in candidates {
        let held = candidate.network.and_then(|network| counts.get(&network).copied()).unwrap_or_default();
        let Progress { duration, average, .. } = candidate.progress;
        let Some(reason) = candidate.progress.verdict(held > half) else { continue };
        let (class, measure) = match reason {
            EvictReason::Idle => (0, 0),
            EvictReason::Head if has_few_heads && duration < LATE_HEAD => (3, 0),
            EvictReason::Head => (1, 0),
            EvictReason::Slow => (2, average),
            EvictReason::Share | EvictReason::Stream if is_flooded => continue,
            EvictReason::Share => (4, average),
            EvictReason::Stream => (5, 0),
        };
        let weight = if held > half || reason == EvictReason::Stream { held } else { 0 };
        victims.push(((class, Reverse(weight), measure, Reverse(duration), candidate.id), reason));
    }
    victims.sort_unstable_by_key(|(order, _)| *order);
    // An address gives up working transfers only until it has half.
    let mut excess = counts.values().max().map_or(0, |most| most.saturating_sub(half));
    victims.retain(|(_, reason)| {
        *reason != EvictReason::Share || excess.checked_sub(1).inspect(|less| excess = *less).is_some()
    });
    victims.into_iter().map(|((.., id), reason)| (id, reason)).collect()
}

/// Returns the connections that give way in one step for lack of memory: the first eighth of the slow transfers, which hold
/// the most, or else of the idle connections. The next measurement shows whether that was enough.
pub(super) fn choose_for_memory(candidates: &[Candidate]) -> Vec<(u64, EvictReason)> {
    // A fast client with a large HTTP/2 window lets the node wait for seconds. Unlike at other limits, no visitor waits here.
    let is_fast = |candidate: &&Candidate| candidate.progress.is_fast_transfer();
    let fast: HashSet<u64> = candidates.iter().filter(is_fast).map(|candidate| candidate.id).collect();
    let mut victims = rank(candidates);
    victims.retain(|(id, _)| !fast.contains(id));
    let has_slow = victims.iter().any(|(_, reason)| *reason == EvictReason::Slow);
    let wanted = if has_slow { EvictReason::Slow } else { EvictReason::Idle };
    victims.retain(|(_, reason)| *reason == wanted);
    victims.truncate(victims.len().div_ceil(8));
    victims
}

#[cfg(test)]
mod tests {
    use super::Activity::{Head, Idle, Stream, Transfer, Working};
    use super::*;

    /// The address (0 for a proxy), the activity, its seconds, and the rate.
    type Row = (u8, Activity, u64, u64);

    fn candidates(rows: &[Row]) -> Vec<Candidate> {
        let candidate = |(id, &(address, activity, seconds, rate)): (u64, &Row)| {
            let duration = Duration::from_secs(seconds);
            let network = (address > 0).then(|| IpAddr::from([192, 0, 2, address]));
            let progress = Progress { activity, duration, rate, average: rate, slow_time: Duration::ZERO };
            Candidate { id, network, age: duration, progress }
        };
        (0..).zip(rows).map(candidate).collect()
    }

    fn order(rows: &[Row]) -> Vec<u64> {
        rank(&candidates(rows)).into_iter().map(|(id, _)| id).collect()
    }

    #[test]
    fn the_least_progress_gives_way_first() {
        const FAST: u64 = MIN_RATE;
        let table: &[(&[Row], &[u64])] = &[
            (&[(1, Stream, 9, 0), (2, Transfer, 9, 0), (3, Head, 9, 0), (4, Idle, 2, 0)], &[3, 2, 1, 0]),
            (&[(1, Idle, 2, 0), (2, Idle, 60, 0), (3, Idle, 0, 0)], &[1, 0]),
            (&[(1, Transfer, 9, 900), (2, Transfer, 2, 5), (3, Transfer, 9, FAST)], &[1, 0]),
            (&[(1, Working, 60, 0), (2, Head, 0, 0), (3, Stream, 9, FAST)], &[]),
            (&[(1, Stream, 9, 0), (2, Stream, 3, 0), (2, Stream, 2, 0), (3, Working, 9, 0)], &[1, 2, 0]),
            (&[(1, Idle, 9, 0), (2, Idle, 4, 0), (2, Idle, 3, 0), (2, Idle, 2, 0)], &[1, 2, 3, 0]),
            (&[(1, Transfer, 9, FAST); 4], &[0, 1]),
            (&[(0, Transfer, 9, FAST); 4], &[]),
            (&[(1, Stream, 9, 0), (2, Head, 0, 0), (3, Head, 0, 0)], &[]),
            (&[(1, Head, 2, 0), (2, Transfer, 9, 1000), (3, Stream, 9, 0)], &[1, 0, 2]),
            (&[(1, Head, 2, 0), (2, Transfer, 9, 1000), (3, Head, 3, 0)], &[2, 0, 1]),
        ];
        for (rows, expected) in table {
            assert_eq!(order(rows), *expected, "{rows:?}");
        }
    }

    #[test]
    fn for_memory_slow_transfers_give_way_in_steps_and_then_idle_connections() {
        let table: &[(&[Row], &[u64])] = &[
            (&[(1, Idle, 9, 0), (2, Transfer, 9, 900), (3, Transfer, 9, 5)], &[2]),
            (&[(1, Transfer, 9, 0); 9], &[0, 1]),
            (&[(1, Idle, 9, 0), (2, Transfer, 9, MIN_RATE)], &[0]),
            (&[(1, Stream, 9, 0), (2, Head, 2, 0), (3, Working, 9, 0)], &[]),
            (&[(1, Transfer, 9, MIN_RATE); 4], &[]),
        ];
        for (rows, expected) in table {
            let victims = choose_for_memory(&candidates(rows));
            assert_eq!(Vec::from_iter(victims.iter().map(|(id, _)| *id)), *expected, "{rows:?}");
        }
    }

    #[test]
    fn a_pause_of_a_fast_client_does_not_make_it_give_way_for_memory() {
        let mut paused = candidates(&[(1, Transfer, 9, 0)]);
        paused[0].progress.average = 500_000;
        assert_eq!(choose_for_memory(&paused), []);
    }

    #[test]
    fn the_bytes_that_fill_the_buffers_of_a_stalled_client_do_not_keep_its_memory() {
        let start = Instant::now();
        let mut history = History::new(start);
        let mut stalled = candidates(&[(1, Transfer, 9, 0)]);
        let evicted_at = (1..60).find(|&second| {
            let seen = Observation { activity: Transfer, requests: 100, bytes: 6_000_000 + second };
            stalled[0].progress = history.observe(seen, start + Duration::from_secs(second));
            !choose_for_memory(&stalled).is_empty()
        });
        assert_eq!(evicted_at, Some(16));
    }

    #[test]
    fn a_player_that_pauses_gives_way_after_a_steady_slow_client() {
        let start = Instant::now();
        let mut histories = [History::new(start); 2];
        let mut paused = 0;
        for second in 1..60_u64 {
            let now = start + Duration::from_secs(second);
            // The player reads a megabyte every five seconds. Both have filled the buffers of their sockets.
            let read = [(second / 5 + 1) * 1_000_000, second * 1000];
            let mut both = candidates(&[(1, Transfer, 9, 0), (2, Transfer, 9, 0)]);
            for ((candidate, history), read) in both.iter_mut().zip(&mut histories).zip(read) {
                let seen = Observation { activity: Transfer, requests: 1, bytes: 500_000 + read };
                candidate.progress = history.observe(seen, now);
            }
            let victims = rank(&both);
            assert_eq!(victims.first().map(|(id, _)| *id), (second > 1).then_some(1), "{second}");
            paused += usize::from(victims.len() == 2);
        }
        assert!(paused > 0);
    }

    #[test]
    fn the_rate_is_recent_and_each_request_has_a_new_grace() {
        let start = Instant::now();
        let mut history = History::new(start);
        for (second, requests, bytes, verdict) in [
            (1, 1, 500_000, None),
            (6, 1, 900_000, None),
            (11, 1, 900_100, Some(EvictReason::Slow)),
            (12, 2, 900_200, None),
            (13, 2, 900_200, Some(EvictReason::Slow)),
        ] {
            let seen = Observation { activity: Transfer, requests, bytes };
            let progress = history.observe(seen, start + Duration::from_secs(second));
            assert_eq!(progress.verdict(false), verdict, "{second}");
        }
    }
}
