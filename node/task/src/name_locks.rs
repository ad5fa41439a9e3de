//! Exclusive locks on names, such as those of staging areas.

use std::sync::Arc;

use crate::{KeyedPermit, KeyedSemaphore};

/// A set of names that can be locked by one task each. Clones share the set.
#[derive(Clone, Debug)]
pub struct NameLocks {
    names: Arc<KeyedSemaphore<String>>,
}

/// An exclusive lock on a name. Dropping it releases the lock.
#[derive(Debug)]
pub struct NameLock(KeyedPermit<String>);

impl Default for NameLocks {
    fn default() -> Self {
        Self { names: KeyedSemaphore::new(1) }
    }
}

impl NameLocks {
    /// Locks a name, or returns `None` if it is already locked.
    pub fn try_lock(&self, name: &str) -> Option<NameLock> {
        self.names.try_acquire(name.to_owned()).map(NameLock)
    }

    /// Waits for the lock on a name. Cancel safe.
    pub async fn lock(&self, name: &str) -> NameLock {
        NameLock(self.names.acquire(name.to_owned()).await)
    }

    /// Returns the number of locked names that start with `prefix`.
    pub fn count_locked(&self, prefix: &str) -> usize {
        self.names.count_exhausted(|name| name.starts_with(prefix))
    }
}

impl NameLock {
    /// Returns the name that this lock belongs to.
    pub fn name(&self) -> &str {
        self.0.key()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_name_is_locked_by_one_task_at_a_time() {
        let locks = NameLocks::default();
        let first = locks.lock("a/1").await;
        let _other = locks.try_lock("a/2").unwrap();
        assert!(locks.try_lock("a/1").is_none());
        assert_eq!((locks.count_locked("a/"), locks.count_locked("b")), (2, 0));
        let mut second = locks.lock("a/1").boxed();
        assert!((&mut second).now_or_never().is_none());
        drop(first);
        assert_eq!(second.now_or_never().unwrap().name(), "a/1");
        assert_eq!(locks.count_locked("a/1"), 0);
    }
}
