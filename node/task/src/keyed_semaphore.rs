//! Semaphores by key, which exist only while they are used.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A limit on concurrent work for each key.
///
/// The tasks of a key get permits in the order in which they asked. A released permit wakes only the next one, so that
/// many waiting tasks cost no time.
#[derive(Debug)]
pub struct KeyedSemaphore<K: Eq + Hash + Clone> {
    per_key: usize,
    keys: Mutex<HashMap<K, Arc<Semaphore>>>,
}

/// A permit of a [`KeyedSemaphore`]. Dropping it releases it.
#[derive(Debug)]
pub struct KeyedPermit<K: Eq + Hash + Clone> {
    // Fields are dropped in this order.
    _permit: OwnedSemaphorePermit,
    entry: KeyEntry<K>,
}

/// A reference to the semaphore of a key. The semaphore is removed with its last reference.
#[derive(Debug)]
struct KeyEntry<K: Eq + Hash + Clone> {
    owner: Arc<KeyedSemaphore<K>>,
    key: K,
}

impl<K: Eq + Hash + Clone> KeyedSemaphore<K> {
    /// Creates semaphores of which each has `per_key` permits.
    pub fn new(per_key: usize) -> Arc<Self> {
        Arc::new(Self { per_key, keys: Mutex::default() })
    }

    /// Waits for a permit. Cancel safe. The caller limits the number of waiting tasks.
    pub async fn acquire(self: &Arc<Self>, key: K) -> KeyedPermit<K> {
        let (semaphore, entry) = self.entry(key);
        let permit = semaphore.acquire_owned().await.expect("the semaphore is never closed");
        KeyedPermit { _permit: permit, entry }
    }

    /// Returns a permit, or `None` if there is none at the moment.
    pub(crate) fn try_acquire(self: &Arc<Self>, key: K) -> Option<KeyedPermit<K>> {
        let (semaphore, entry) = self.entry(key);
        let permit = semaphore.try_acquire_owned().ok()?;
        Some(KeyedPermit { _permit: permit, entry })
    }

    /// Returns the number of keys without free permits for which `is_counted` returns true.
    pub(crate) fn count_exhausted(&self, is_counted: impl Fn(&K) -> bool) -> usize {
        let keys = self.lock_keys();
        keys.iter().filter(|(key, semaphore)| semaphore.available_permits() == 0 && is_counted(key)).count()
    }

    /// Returns the semaphore of a key and a reference that keeps it.
    fn entry(self: &Arc<Self>, key: K) -> (Arc<Semaphore>, KeyEntry<K>) {
        let semaphore = {
            let mut keys = self.lock_keys();
            Arc::clone(keys.entry(key.clone()).or_insert_with(|| Arc::new(Semaphore::new(self.per_key))))
        };
        (semaphore, KeyEntry { owner: Arc::clone(self), key })
    }

    /// Locks the semaphores of the keys.
    fn lock_keys(&self) -> MutexGuard<'_, HashMap<K, Arc<Semaphore>>> {
        // Each change is one call, so a panic elsewhere cannot leave the map inconsistent.
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K: Eq + Hash + Clone> KeyedPermit<K> {
    /// Returns the key for which the permit was acquired.
    pub(crate) const fn key(&self) -> &K {
        &self.entry.key
    }
}

impl<K: Eq + Hash + Clone> Drop for KeyEntry<K> {
    fn drop(&mut self) {
        let mut keys = self.owner.lock_keys();
        // Tasks that wait or have a permit hold a reference too.
        if keys.get(&self.key).is_some_and(|semaphore| Arc::strong_count(semaphore) == 1) {
            keys.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Context, Wake, Waker};

    use futures::FutureExt;

    use super::*;

    /// A waker that counts its calls.
    #[derive(Default)]
    struct WakeCounter(AtomicUsize);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[tokio::test]
    async fn unused_keys_are_removed() {
        let semaphore = KeyedSemaphore::new(1);
        let permit = semaphore.acquire(1).await;
        assert!(semaphore.acquire(1).now_or_never().is_none());
        assert!(semaphore.try_acquire(1).is_none());
        assert_eq!(semaphore.count_exhausted(|_| true), 1);
        drop(permit);
        assert!(semaphore.lock_keys().is_empty());
    }

    #[tokio::test]
    async fn a_released_permit_wakes_only_the_next_task_of_its_key() {
        let semaphore = KeyedSemaphore::new(1);
        let [busy, other] = [semaphore.acquire("busy").await, semaphore.acquire("other").await];
        let woken = Arc::<WakeCounter>::default();
        let waker = Waker::from(Arc::clone(&woken));
        let mut waiting: Vec<_> = (0..100).map(|_| semaphore.acquire("busy").boxed()).collect();
        for task in &mut waiting {
            assert!(task.poll_unpin(&mut Context::from_waker(&waker)).is_pending());
        }
        drop(other);
        assert_eq!(woken.0.load(Ordering::Relaxed), 0);
        drop(busy);
        assert_eq!(woken.0.load(Ordering::Relaxed), 1);
        assert!(waiting.remove(0).now_or_never().is_some());
    }
}
