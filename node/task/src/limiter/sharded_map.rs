//! A sharded hash map.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The number of shards.
pub(crate) const SHARDS: usize = 16;

/// A hash map that is split into [`SHARDS`] shards, each with its own lock.
#[derive(Debug)]
pub(crate) struct ShardedMap<K, V, S = RandomState> {
    shards: [Mutex<HashMap<K, V, S>>; SHARDS],
    hasher: S,
}

impl<K: Eq + Hash, V, S: BuildHasher + Default> ShardedMap<K, V, S> {
    pub(crate) fn new() -> Self {
        Self { shards: std::array::from_fn(|_| Mutex::default()), hasher: S::default() }
    }

    /// Locks the shard for a key.
    pub(crate) fn shard(&self, key: &K) -> MutexGuard<'_, HashMap<K, V, S>> {
        let [first, ..] = &self.shards;
        let hash = usize::try_from(self.hasher.hash_one(key) & 0xffff).unwrap_or_default();
        // No update under a lock can panic halfway, so a poisoned map is intact.
        self.shards.get(hash % SHARDS).unwrap_or(first).lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of keys.
    pub(crate) fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().unwrap_or_else(PoisonError::into_inner).len()).sum()
    }
}
