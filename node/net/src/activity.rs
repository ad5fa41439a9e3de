//! The time at which the streams of a connection last made progress.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The time at which a connection was established, or its streams last made progress. Clones share it.
///
/// On a slow link, a ping waits behind the data of other streams, so this data must count as an answer.
#[derive(Debug, Clone)]
pub(super) struct Activity(Arc<Mutex<Instant>>);

impl Activity {
    pub(super) fn new() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    /// Records that a stream has made progress.
    pub(super) fn record(&self) {
        *self.0.lock() = Instant::now();
    }

    /// Returns the time since the last progress.
    pub(super) fn idle_time(&self) -> Duration {
        self.0.lock().elapsed()
    }

    /// Waits for at least `duration`, and until there was no progress for that long. Cancel safe.
    pub(super) async fn wait_until_idle(&self, duration: Duration) {
        let mut left = duration;
        while !left.is_zero() {
            tokio::time::sleep(left).await;
            left = duration.saturating_sub(self.idle_time());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn progress_extends_the_wait() {
        let (activity, second) = (Activity::new(), Duration::from_secs(1));
        tokio::time::advance(60 * second).await;
        let start = Instant::now();
        let progress = async {
            for _ in 0..5 {
                tokio::time::sleep(3 * second).await;
                activity.record();
            }
        };
        tokio::join!(activity.wait_until_idle(4 * second), progress);
        assert_eq!(start.elapsed(), 19 * second);
    }
}
