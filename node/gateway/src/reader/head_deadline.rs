//! The time limit for the head of a response whose blocks are being retrieved.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// A deadline that restarts while a request waits behind other files of its root.
pub(super) struct HeadDeadline {
    start: Instant,
    /// The time from the start to the deadline.
    allowed: Mutex<Duration>,
}

impl HeadDeadline {
    pub(super) fn after(timeout: Duration) -> Self {
        Self { start: Instant::now(), allowed: Mutex::new(timeout) }
    }

    /// Allows `timeout` from now on, but does not extend the whole time beyond `limit`.
    pub(super) fn restart(&self, timeout: Duration, limit: Duration) {
        let allowed = self.start.elapsed().saturating_add(timeout).min(limit).max(timeout);
        *self.allowed.lock().unwrap_or_else(PoisonError::into_inner) = allowed;
    }

    pub(super) fn allowed(&self) -> Duration {
        *self.allowed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn time_left(&self) -> Duration {
        self.allowed().saturating_sub(self.start.elapsed())
    }
}

impl Clone for HeadDeadline {
    fn clone(&self) -> Self {
        Self { start: self.start, allowed: Mutex::new(self.allowed()) }
    }
}
