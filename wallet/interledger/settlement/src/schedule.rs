//! When the requests of each queue are sent again. A state machine without I/O.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The longest delay after the first failure. It doubles with each further one.
const FIRST_DELAY: Duration = Duration::from_secs(1);
/// Maximum delay between two attempts, which IL-RFC-38 limits to one hour.
const MAX_DELAY: Duration = Duration::from_secs(3600);
/// Maximum number of requests that are sent at the same time.
const MAX_RUNNING: usize = 32;

/// The schedule for sending requests: the queues of an outbox, and when the next attempt for each is due.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    queues: BTreeMap<String, QueueStatus>,
}

/// Whether the first request of a queue is being sent, or when the next attempt is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QueueStatus {
    /// The first request is sent at this time. `is_paused` is whether the receiver has asked for the delay.
    Waiting { next_at: Instant, failures: u32, is_paused: bool },
    /// The first request is being sent. `has_new` is whether others were added in the meantime.
    Running { failures: u32, has_new: bool },
}

/// The result of trying to send a request.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum SendResult {
    /// The receiver has confirmed the request. There may be others in the queue.
    Confirmed,
    /// The queue was empty.
    Empty,
    /// The request must be sent again. `jitter` in `0.0..1.0` varies the delay.
    Failed { jitter: f64 },
    /// Nothing was sent, because the receiver wants no requests for some time.
    Paused { duration: Duration },
}

impl Schedule {
    /// Adds a queue with new requests. If an earlier request is waiting for its next attempt, they wait as well. A
    /// paused queue is due at once, because its pause can have ended early.
    pub(crate) fn add(&mut self, queue: String, now: Instant) {
        let due = QueueStatus::Waiting { next_at: now, failures: 0, is_paused: false };
        match self.queues.entry(queue).or_insert(due) {
            QueueStatus::Running { has_new, .. } => *has_new = true,
            QueueStatus::Waiting { next_at, is_paused: true, .. } => *next_at = now,
            QueueStatus::Waiting { .. } => {}
        }
    }

    /// Returns the queues whose first request must be sent now. For each, the caller must call [`Self::finish`].
    pub(crate) fn start(&mut self, now: Instant) -> Vec<String> {
        let is_running = |state: &&QueueStatus| matches!(state, QueueStatus::Running { .. });
        let free = MAX_RUNNING.saturating_sub(self.queues.values().filter(is_running).count());
        let due = self.queues.iter_mut().filter_map(|(queue, state)| match *state {
            QueueStatus::Waiting { next_at, failures, .. } if next_at <= now => {
                Some((queue, state, next_at, failures))
            }
            QueueStatus::Waiting { .. } | QueueStatus::Running { .. } => None,
        });
        let mut due: Vec<_> = due.collect();
        due.sort_by_key(|(_, _, next_at, _)| *next_at);
        let started = due.into_iter().take(free).map(|(queue, state, _, failures)| {
            *state = QueueStatus::Running { failures, has_new: false };
            queue.clone()
        });
        started.collect()
    }

    /// Records the result of trying to send a queue's first request.
    pub(crate) fn finish(&mut self, queue: String, attempt: SendResult, now: Instant) {
        let Some(QueueStatus::Running { failures, has_new }) = self.queues.remove(&queue) else { return };
        let next = match attempt {
            SendResult::Empty if !has_new => return,
            SendResult::Empty | SendResult::Confirmed => {
                QueueStatus::Waiting { next_at: now, failures: 0, is_paused: false }
            }
            SendResult::Failed { jitter } => QueueStatus::Waiting {
                next_at: now + delay(failures, jitter),
                failures: failures.saturating_add(1),
                is_paused: false,
            },
            SendResult::Paused { duration } => {
                let next_at = if has_new { now } else { now + duration.min(MAX_DELAY) };
                QueueStatus::Waiting { next_at, failures, is_paused: true }
            }
        };
        self.queues.insert(queue, next);
    }

    /// Returns when the next request must be sent, or `None` if that depends on running attempts.
    pub(crate) fn next_at(&self) -> Option<Instant> {
        let mut running = 0;
        let waiting = self.queues.values().filter_map(|state| match state {
            QueueStatus::Waiting { next_at, .. } => Some(*next_at),
            QueueStatus::Running { .. } => {
                running += 1;
                None
            }
        });
        let next_at = waiting.min();
        next_at.filter(|_| running < MAX_RUNNING)
    }
}

/// Returns how long to wait after a failed attempt to send a request, between half of the maximum and the maximum for
/// this number of failures.
pub fn delay(earlier_failures: u32, jitter: f64) -> Duration {
    let longest = FIRST_DELAY.saturating_mul(1 << earlier_failures.min(16)).min(MAX_DELAY);
    longest.mul_f64(0.5 + jitter.clamp(0.0, 1.0) / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAILED: SendResult = SendResult::Failed { jitter: 1.0 };

    #[test]
    fn delays_double_up_to_one_hour_and_vary() {
        let seconds = |failures, jitter| delay(failures, jitter).as_secs_f64();
        assert_eq!(
            [0, 1, 5, 11, 12, 99].map(|failures| seconds(failures, 1.0)),
            [1.0, 2.0, 32.0, 2048.0, 3600.0, 3600.0]
        );
        assert_eq!(seconds(99, 0.0), 1800.0);
    }

    #[test]
    fn one_request_of_a_queue_is_sent_at_a_time() {
        let (now, mut schedule) = (Instant::now(), Schedule::default());
        let after = |seconds| now + Duration::from_secs(seconds);
        schedule.add("bob".to_owned(), now);
        assert_eq!(schedule.start(now), ["bob"]);
        schedule.add("bob".to_owned(), now);
        assert!(schedule.start(now).is_empty() && schedule.next_at().is_none());
        schedule.finish("bob".to_owned(), FAILED, now);
        // New requests do not shorten the delay.
        schedule.add("bob".to_owned(), now);
        assert!(schedule.start(now).is_empty());
        assert_eq!(schedule.next_at(), Some(after(1)));
        assert_eq!(schedule.start(after(1)), ["bob"]);
        schedule.finish("bob".to_owned(), FAILED, after(1));
        assert_eq!(schedule.next_at(), Some(after(3)));
        assert_eq!(schedule.start(after(3)), ["bob"]);
        schedule.finish("bob".to_owned(), SendResult::Confirmed, after(3));
        assert_eq!(schedule.start(after(3)), ["bob"]);
        // A request was added after the queue was found empty.
        schedule.add("bob".to_owned(), after(3));
        schedule.finish("bob".to_owned(), SendResult::Empty, after(3));
        assert_eq!(schedule.start(after(3)), ["bob"]);
        schedule.finish("bob".to_owned(), SendResult::Empty, after(3));
        assert_eq!(schedule.next_at(), None);
    }

    #[test]
    fn paused_queue_is_due_at_the_end_of_the_pause_or_when_it_is_added_again() {
        let (now, mut schedule) = (Instant::now(), Schedule::default());
        for (duration, wait) in
            [(Duration::from_secs(90), Duration::from_secs(90)), (Duration::MAX, MAX_DELAY)]
        {
            schedule.add("bob".to_owned(), now);
            assert_eq!(schedule.start(now), ["bob"]);
            schedule.finish("bob".to_owned(), SendResult::Paused { duration }, now);
            assert_eq!(schedule.next_at(), Some(now + wait));
        }
    }

    #[test]
    fn number_of_concurrent_requests_is_limited() {
        let (now, mut schedule) = (Instant::now(), Schedule::default());
        (0..=MAX_RUNNING).for_each(|number| schedule.add(number.to_string(), now));
        let started = schedule.start(now);
        assert_eq!((started.len(), schedule.next_at()), (MAX_RUNNING, None));
        schedule.finish(started[0].clone(), SendResult::Empty, now);
        assert_eq!((schedule.next_at(), schedule.start(now).len()), (Some(now), 1));
    }
}
