//! The sign that a daemon is starting or restarting, for which commands wait: a lock on the directory of its repo.

use std::fs::{File, TryLockError};
use std::path::Path;

/// A guard that marks the daemon of a repo as starting, until it is dropped or the process ends.
#[derive(Debug)]
pub struct Starting {
    _lock: Option<File>,
}

impl Starting {
    /// Marks the daemon as starting. On a file system without such locks, commands do not wait for it.
    pub fn mark(repo: &Path) -> Self {
        Self { _lock: File::open(repo.join(".")).ok().filter(|dir| dir.lock_shared().is_ok()) }
    }
}

/// Returns whether a daemon is starting in `repo`.
pub fn is_starting(repo: &Path) -> bool {
    // The dot makes this fail for a path that is no directory. Opening a named pipe would block.
    File::open(repo.join(".")).is_ok_and(|dir| matches!(dir.try_lock(), Err(TryLockError::WouldBlock)))
}
