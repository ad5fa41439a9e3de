//! The clock of the system.

use std::time::{Instant, SystemTime};

use pop_connector::Clock;
use pop_ilp::Timestamp;

/// The clock of the operating system, for the services of a connector.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        SystemTime::now().into()
    }

    fn instant(&self) -> Instant {
        Instant::now()
    }

    async fn sleep_until(&self, time: Timestamp) {
        if let Some(duration) = time.duration_since(self.now()) {
            tokio::time::sleep(duration).await;
        }
    }
}
