//! The memory of the object log: tables by fingerprint, and the ghosts of evicted objects.

use foldhash::fast::RandomState;
use parking_lot::{Mutex, MutexGuard};
use pop_dag::hash::Digest;

use crate::bytes_at::{to_usize, u64_at};

/// The number of parts of a table. They grow one by one, so that a lookup never waits long.
const SHARDS: usize = 256;
/// The number of ghosts for each object.
const GHOSTS: usize = 2;
/// The smallest number of objects for which there are ghosts.
const MIN_OBJECTS: usize = 256;

/// The first 64 bits of a key or a digest. A record has the whole one, which each read compares.
pub(super) type Fingerprint = u64;

/// Fingerprints are hashes already, so a fast hash with a secret seed is enough.
type Shard<V> = std::collections::HashMap<Fingerprint, V, RandomState>;

/// A table for millions of small values.
pub(super) struct Table<V>(Box<[Mutex<Shard<V>>]>);

/// Sixteen bits of the keys of evicted objects. A new ghost replaces the one at its position.
#[derive(Default)]
pub(super) struct Ghosts(Vec<u16>);

impl<V: Copy> Table<V> {
    pub(super) fn new() -> Self {
        Self((0..SHARDS).map(|_| Mutex::default()).collect())
    }

    pub(super) fn get(&self, key: Fingerprint) -> Option<V> {
        self.shard(key).get(&key).copied()
    }

    /// Changes a value if it exists, and returns whether it does.
    pub(super) fn update(&self, key: Fingerprint, change: impl FnOnce(&mut V)) -> bool {
        self.shard(key).get_mut(&key).map(change).is_some()
    }

    /// Sets a value, and returns the previous one.
    pub(super) fn insert(&self, key: Fingerprint, value: V) -> Option<V> {
        let mut shard = self.shard(key);
        // A map that removals have used up would double, even if it is half empty.
        if shard.len() == shard.capacity() {
            let mut new =
                Shard::with_capacity_and_hasher(shard.len() + shard.len() / 8 + 1, RandomState::default());
            new.extend(shard.drain());
            *shard = new;
        }
        shard.insert(key, value)
    }

    /// Removes and returns a value if `is_wanted` accepts it.
    pub(super) fn remove_if(&self, key: Fingerprint, is_wanted: impl FnOnce(&V) -> bool) -> Option<V> {
        let mut shard = self.shard(key);
        shard.get(&key).filter(|value| is_wanted(value))?;
        let len = shard.len();
        if shard.capacity() / 4 > len {
            shard.shrink_to(2 * len);
        }
        shard.remove(&key)
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().map(|shard| shard.lock().len()).sum()
    }

    /// Returns copies of all rows. It holds no lock, so those that change in the meantime may be missing.
    pub(super) fn rows(&self) -> impl Iterator<Item = (Fingerprint, V)> {
        self.0
            .iter()
            .flat_map(|shard| shard.lock().iter().map(|(key, value)| (*key, *value)).collect::<Vec<_>>())
    }

    fn shard(&self, key: Fingerprint) -> MutexGuard<'_, Shard<V>> {
        self.0[to_usize(key) % SHARDS].lock()
    }
}

impl Ghosts {
    /// Adapts the size to the number of objects. A large change forgets all ghosts.
    pub(super) fn resize(&mut self, objects: usize) {
        let wanted = objects.max(MIN_OBJECTS) * GHOSTS;
        if !(wanted / 2..wanted * 2).contains(&self.0.len()) {
            self.0 = vec![0; wanted];
        }
    }

    pub(super) fn insert(&mut self, key: Fingerprint) {
        if let Some((ghost, tag)) = self.position(key) {
            *ghost = tag;
        }
    }

    /// Removes a ghost, and returns whether there was one.
    pub(super) fn take(&mut self, key: Fingerprint) -> bool {
        self.position(key).filter(|(ghost, tag)| **ghost == *tag).map(|(ghost, _)| *ghost = 0).is_some()
    }

    /// Returns the place for the ghost of a key, and its value, which is never zero.
    fn position(&mut self, key: Fingerprint) -> Option<(&mut u16, u16)> {
        let (at, [low, high, ..]) = (to_usize(key >> 16).checked_rem(self.0.len())?, key.to_le_bytes());
        Some((&mut self.0[at], u16::from_le_bytes([low, high]).max(1)))
    }
}

pub(super) fn fingerprint(digest: &Digest) -> Fingerprint {
    u64_at(digest, 0)
}
