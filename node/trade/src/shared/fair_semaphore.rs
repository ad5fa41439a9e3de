//! A semaphore whose waiting tasks take turns by key.

use std::hash::Hash;
use std::sync::Arc;

use pop_task::{KeyedPermit, KeyedSemaphore};
use tokio::sync::{Semaphore, SemaphorePermit};

/// A limit on concurrent work, in total and for each key.
///
/// Only `per_key` tasks of a key wait for the total limit at the same time. So a key with many tasks delays the tasks of
/// other keys by no more than `per_key` of its own. The caller limits the number of waiting tasks.
pub(crate) struct FairSemaphore<K: Eq + Hash + Clone> {
    total: Semaphore,
    of_keys: Arc<KeyedSemaphore<K>>,
}

/// A permit of a [`FairSemaphore`]. Dropping it releases it.
pub(crate) struct FairPermit<'a, K: Eq + Hash + Clone> {
    // Fields are dropped in this order.
    _total: SemaphorePermit<'a>,
    _of_key: KeyedPermit<K>,
}

impl<K: Eq + Hash + Clone> FairSemaphore<K> {
    /// Creates a semaphore with `total` permits, of which each key can have `per_key`.
    pub(crate) fn new(total: usize, per_key: usize) -> Self {
        Self { total: Semaphore::new(total), of_keys: KeyedSemaphore::new(per_key) }
    }

    /// Waits for a permit. Cancel safe.
    pub(crate) async fn acquire(&self, key: K) -> FairPermit<'_, K> {
        let of_key = self.of_keys.acquire(key).await;
        let total = self.total.acquire().await.expect("the semaphore is never closed");
        FairPermit { _total: total, _of_key: of_key }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_key_with_many_tasks_delays_others_by_one() {
        let semaphore = FairSemaphore::new(1, 1);
        let running = semaphore.acquire("busy").await;
        let mut waiting: Vec<_> = (0..100).map(|_| semaphore.acquire("busy").boxed()).collect();
        assert!(waiting.iter_mut().all(|task| task.now_or_never().is_none()));
        let mut other = semaphore.acquire("other").boxed();
        assert!((&mut other).now_or_never().is_none());
        drop(running);
        assert!(other.now_or_never().is_some());
    }
}
