//! The running requests of members, and the switch that keeps new ones at their senders during a restart.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

/// The requests that members have sent to this node.
#[derive(Default)]
pub struct MemberRequests {
    times: Mutex<RequestTimes>,
    is_paused: watch::Sender<bool>,
}

#[derive(Default)]
struct RequestTimes {
    /// The beginnings of the running requests, in their order. The connections limit their number.
    running: BTreeMap<u64, Instant>,
    next_number: u64,
    /// The duration below which requests are measured.
    limit: Duration,
    longest: Duration,
}

/// A guard for a request that a restart waits for.
pub(crate) struct RunningMemberRequest {
    requests: Arc<MemberRequests>,
    number: u64,
}

impl MemberRequests {
    /// Sets whether connections take no further request, and new connections wait. So members keep their requests, and
    /// can send them to the next process.
    pub fn set_paused(&self, is_paused: bool) {
        self.is_paused.send_if_modified(|known| std::mem::replace(known, is_paused) != is_paused);
    }

    /// Forgets the requests that have ended, and from now on measures those that take less than `limit`.
    pub fn measure(&self, limit: Duration) {
        let mut times = self.times.lock();
        times.limit = limit;
        times.longest = Duration::ZERO;
    }

    /// Returns the longest measured duration.
    pub fn longest(&self) -> Duration {
        self.times.lock().longest
    }

    /// Returns the age of the youngest running request.
    pub fn youngest(&self) -> Option<Duration> {
        self.times.lock().running.last_key_value().map(|(_, began)| began.elapsed())
    }

    /// Waits until the switch has this position. Cancel safe.
    pub(crate) async fn wait_for_pause(&self, is_paused: bool) {
        // Cannot fail, because this value owns the sender.
        let _ = self.is_paused.subscribe().wait_for(|known| *known == is_paused).await;
    }

    pub(crate) fn begin(self: &Arc<Self>) -> RunningMemberRequest {
        let mut times = self.times.lock();
        let number = times.next_number;
        times.next_number += 1;
        times.running.insert(number, Instant::now());
        RunningMemberRequest { requests: Arc::clone(self), number }
    }
}

impl Drop for RunningMemberRequest {
    fn drop(&mut self) {
        let mut times = self.requests.times.lock();
        let Some(began) = times.running.remove(&self.number) else { return };
        let taken = began.elapsed();
        if taken < times.limit {
            times.longest = times.longest.max(taken);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ages_and_durations_below_the_limit_are_reported() {
        let seconds = Duration::from_secs;
        let requests = Arc::<MemberRequests>::default();
        requests.measure(seconds(10));
        let poll = requests.begin();
        tokio::time::advance(seconds(20)).await;
        let page = requests.begin();
        tokio::time::advance(seconds(3)).await;
        assert_eq!(requests.youngest(), Some(seconds(3)));
        drop(page);
        assert_eq!(requests.youngest(), Some(seconds(23)));
        drop(poll);
        assert_eq!(requests.youngest(), None);
        assert_eq!(requests.longest(), seconds(3));
    }
}
