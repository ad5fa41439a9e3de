//! What the tasks of a node share: the pool for blocking work, threads with a runtime, locks by key, the time, and errors as text.

mod keyed_semaphore;
pub mod limiter;
mod name_locks;
mod pool;
mod runtime_thread;
mod task_lock;

pub use self::keyed_semaphore::{KeyedPermit, KeyedSemaphore};
pub use self::name_locks::{NameLock, NameLocks};
pub use self::pool::{Cancel, CancelGuard, Pool, PoolClosed};
pub use self::runtime_thread::RuntimeThread;
pub use self::task_lock::TaskLock;
pub use pop_os::text::{awaited_path, check_answers, error_chain, find_hanging};

/// Returns the system time as a Unix timestamp in seconds.
pub fn unix_seconds() -> u64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |since| since.as_secs())
}
