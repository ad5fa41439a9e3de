//! Limits on concurrent work.

use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::limiter::sharded_map::ShardedMap;

/// A limit on the number of concurrent permits, in total and for each key.
#[derive(Debug)]
pub struct KeyedLimiter<K> {
    max_total: usize,
    max_per_key: usize,
    total: AtomicUsize,
    /// The number of permits for each key that has any. There are at most `max_total`, and those that have left the total,
    /// which bounds the harm of keys that collide in the fast hash.
    keys: ShardedMap<K, usize, foldhash::quality::RandomState>,
}

/// A permit from a [`KeyedLimiter`]. Dropping it releases it.
#[derive(Debug)]
#[must_use = "dropping a permit releases it"]
pub struct Permit<K: Eq + Hash> {
    limiter: Arc<KeyedLimiter<K>>,
    /// `None` if the permit counts only toward the total.
    key: Option<K>,
    is_in_total: bool,
}

/// The limit that another permit would exceed: the total limit, or that of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitReached {
    /// All permits are in use.
    #[error("the total limit is reached")]
    Total,
    /// The key has the maximum number of permits.
    #[error("the limit for one key is reached")]
    Key,
}

impl<K: Eq + Hash + Clone> KeyedLimiter<K> {
    /// Creates a limiter. If `max_per_key` is less than `max_total`, no key can block all others.
    pub fn new(max_total: usize, max_per_key: usize) -> Arc<Self> {
        Arc::new(Self { max_total, max_per_key, total: AtomicUsize::new(0), keys: ShardedMap::new() })
    }

    /// Acquires a permit for a key without waiting.
    ///
    /// # Errors
    /// A limit is reached.
    pub fn try_acquire(self: &Arc<Self>, key: K) -> Result<Permit<K>, LimitReached> {
        // Dropped if an error occurs below, which releases it from the total.
        let mut permit = self.try_acquire_unkeyed()?;
        let mut keys = self.keys.shard(&key);
        let held = keys.get(&key).copied().unwrap_or_default();
        if held >= self.max_per_key {
            return Err(LimitReached::Key);
        }
        keys.insert(key.clone(), held.saturating_add(1));
        permit.key = Some(key);
        Ok(permit)
    }

    /// Like [`Self::try_acquire`], but the last eighth of the permits is only for keys that hold less than half of the average. So many
    /// busy keys together cannot block the others either.
    ///
    /// # Errors
    /// A limit is reached.
    pub fn try_acquire_fairly(self: &Arc<Self>, key: K) -> Result<Permit<K>, LimitReached> {
        let permit = self.try_acquire(key)?;
        let total = self.total.load(Ordering::Relaxed);
        if let Some(key) = permit.key.as_ref().filter(|_| total > self.max_total - self.max_total / 8) {
            let earlier = self.keys.shard(key).get(key).map_or(0, |held| held.saturating_sub(1));
            if earlier.saturating_mul(2 * self.keys.len()) >= total {
                return Err(LimitReached::Total);
            }
        }
        Ok(permit)
    }

    /// Returns whether the total limit is reached. That is only for the crates of this workspace.
    #[doc(hidden)]
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.total.load(Ordering::Relaxed) >= self.max_total
    }

    /// Acquires a permit without a key, without waiting. Only the total limit applies to it.
    ///
    /// # Errors
    /// The total limit is reached.
    pub fn try_acquire_unkeyed(self: &Arc<Self>) -> Result<Permit<K>, LimitReached> {
        let one_more = |held: usize| held.checked_add(1).filter(|held| *held <= self.max_total);
        match self.total.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more) {
            Ok(_) => Ok(Permit { limiter: Arc::clone(self), key: None, is_in_total: true }),
            Err(_) => Err(LimitReached::Total),
        }
    }
}

impl<K: Eq + Hash> Permit<K> {
    /// Makes the permit count only for its key. The caller must bound the number of such permits.
    pub fn release_total(&mut self) {
        if std::mem::take(&mut self.is_in_total) {
            let one_less = |held: usize| held.checked_sub(1);
            let _ = self.limiter.total.try_update(Ordering::Relaxed, Ordering::Relaxed, one_less);
        }
    }
}

impl<K: Eq + Hash> Drop for Permit<K> {
    fn drop(&mut self) {
        self.release_total();
        let Some(key) = &self.key else { return };
        let mut keys = self.limiter.keys.shard(key);
        let Some(held) = keys.get_mut(key) else { return };
        *held = held.saturating_sub(1);
        if *held == 0 {
            keys.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_busy_keys_leave_an_eighth_to_the_others() {
        for busy in [4, 50, 250] {
            let limiter = KeyedLimiter::new(2048, 512);
            let acquire = |key| limiter.try_acquire_fairly(key).ok();
            let held = Vec::from_iter((0..10_000).filter_map(|turn| acquire(turn % busy)));
            let others = Vec::from_iter((0..300).filter_map(|turn| acquire(1000 + turn / 2)));
            assert_eq!([held.len(), others.len()], [1792, 256], "{busy}");
        }
    }

    #[test]
    fn one_key_cannot_take_every_permit() {
        let limiter = KeyedLimiter::new(4, 3);
        let mut permits: Vec<_> = (0..3).map(|_| limiter.try_acquire("a").unwrap()).collect();
        assert_eq!(limiter.try_acquire("a").err(), Some(LimitReached::Key));
        permits.push(limiter.try_acquire("b").unwrap());
        assert_eq!(limiter.try_acquire("c").err(), Some(LimitReached::Total));
        drop(permits.remove(0));
        assert!(limiter.try_acquire("c").is_ok());
    }

    #[test]
    fn dropped_permits_leave_nothing_behind() {
        let limiter = KeyedLimiter::new(100, 10);
        let permits: Vec<_> = (0..100).map(|number| limiter.try_acquire(number % 10).unwrap()).collect();
        assert!(limiter.try_acquire_unkeyed().is_err());
        drop(permits);
        assert_eq!((limiter.total.load(Ordering::Relaxed), limiter.keys.len()), (0, 0));
    }

    #[test]
    fn a_permit_that_has_left_the_total_still_counts_for_its_key() {
        let limiter = KeyedLimiter::new(1, 1);
        let mut permit = limiter.try_acquire("a").unwrap();
        permit.release_total();
        assert_eq!(limiter.try_acquire("a").err(), Some(LimitReached::Key));
        let _other = limiter.try_acquire("b").unwrap();
        drop(permit);
        assert_eq!(limiter.try_acquire("a").err(), Some(LimitReached::Total));
    }

    #[test]
    fn a_failed_acquire_takes_nothing() {
        let limiter = KeyedLimiter::new(2, 1);
        let _permit = limiter.try_acquire("a").unwrap();
        for _ in 0..10 {
            assert_eq!(limiter.try_acquire("a").err(), Some(LimitReached::Key));
        }
        assert!(limiter.try_acquire("b").is_ok());
    }

    #[test]
    fn an_unkeyed_permit_counts_only_toward_the_total() {
        let limiter = KeyedLimiter::new(3, 1);
        let _unkeyed = [limiter.try_acquire_unkeyed().unwrap(), limiter.try_acquire_unkeyed().unwrap()];
        let _keyed = limiter.try_acquire("a").unwrap();
        assert_eq!(limiter.try_acquire_unkeyed().err(), Some(LimitReached::Total));
    }
}
