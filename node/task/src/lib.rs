//! What the tasks of a node share: the pool for blocking work, locks by key, the time, and errors as text.

mod keyed_semaphore;
mod name_locks;
mod pool;
mod task_lock;

pub use self::keyed_semaphore::{KeyedPermit, KeyedSemaphore};
pub use self::name_locks::{NameLock, NameLocks};
pub use self::pool::{Cancel, CancelGuard, Pool, PoolClosed};

/// Items for the other crates of this workspace. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use pop_text::internal::{awaited_path, check_answers, find_hanging};

    pub use crate::task_lock::TaskLock;
}

/// Returns the system time as a Unix timestamp in seconds.
pub fn unix_seconds() -> u64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Returns the messages of an error and of all its sources in one line, for logs and peers.
pub fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(next) = source {
        text = format!("{text}: {next}");
        source = next.source();
    }
    text
}
