//! A clock that tests control.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use pop_ilp::Timestamp;

use crate::service::Clock;

/// A clock that moves only when a test moves it.
#[derive(Debug)]
pub struct TestClock {
    started: Instant,
    /// Milliseconds since [`TestClock::START`].
    elapsed: AtomicU64,
}

impl TestClock {
    /// The first time.
    pub const START: Timestamp = Timestamp::from_unix_ms(1_800_000_000_000);

    /// Creates a clock that shows [`START`](Self::START).
    pub fn new() -> Self {
        Self { started: Instant::now(), elapsed: AtomicU64::new(0) }
    }

    /// Moves the clock.
    pub fn advance(&self, duration: Duration) {
        let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        self.elapsed.fetch_add(ms, Ordering::Relaxed);
    }

    fn elapsed(&self) -> Duration {
        Duration::from_millis(self.elapsed.load(Ordering::Relaxed))
    }
}

impl Default for TestClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for TestClock {
    fn now(&self) -> Timestamp {
        Self::START.saturating_add(self.elapsed())
    }

    fn instant(&self) -> Instant {
        self.started + self.elapsed()
    }

    /// Never completes.
    async fn sleep_until(&self, _time: Timestamp) {
        std::future::pending().await
    }
}
