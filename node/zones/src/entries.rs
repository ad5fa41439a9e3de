//! The table of all entries: in memory, with a copy on disk that a crash may leave a second behind.
//!
//! The entries of a key are saved together, in as many rows as they need. The key of a row ends with its number.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use parking_lot::Mutex;
use pop_store::{Batch, KeyValueError, KeyValueStore};

use crate::entry::{Entry, SavedEntry};
use crate::key::Key;

/// The table on disk. Backups leave out those with this prefix, which depend on the stored blocks.
const TABLE: &str = "store/zone-entry";
/// The size of a row.
const ROW: usize = 4 << 10;
/// The number of variants for each URL. A further one replaces the oldest.
const MAX_VARIANTS: usize = 8;
/// The number of times of invalidation. Keys share them, which at worst keeps a response from being stored.
const INVALIDATION_SLOTS: usize = 4096;

/// The entries of all zones.
pub(crate) struct Entries {
    table: Mutex<EntryTable>,
    max_memory: usize,
}

struct EntryTable {
    by_key: HashMap<Key, Variants>,
    /// The keys that differ from the disk, with the number of rows that they had.
    changed: HashMap<Key, u32>,
    memory: usize,
    /// The number of uses and changes so far.
    clock: u64,
    invalidated: Vec<SystemTime>,
}

#[derive(Default)]
struct Variants {
    /// The most recently requested first.
    entries: Vec<Arc<Entry>>,
    last_use: u64,
    rows: u32,
}

impl Entries {
    /// Loads the entries, and drops those that cannot be read. Blocks the thread.
    pub(crate) fn load(state: &KeyValueStore, max_memory: usize) -> Result<Self, KeyValueError> {
        let invalidated = vec![SystemTime::UNIX_EPOCH; INVALIDATION_SLOTS];
        let mut table =
            EntryTable { by_key: HashMap::new(), changed: HashMap::new(), memory: 0, clock: 0, invalidated };
        for rows in
            state.scan(TABLE, &[])?.chunk_by(|one, other| one.0.first_chunk::<32>() == other.0.first_chunk())
        {
            let Some(key) = rows.first().and_then(|(key, _)| key.first_chunk().copied()) else { continue };
            let bytes: Vec<u8> = rows.iter().flat_map(|(_, row)| row).copied().collect();
            let saved: Vec<SavedEntry> = serde_ipld_dagcbor::from_slice(&bytes).unwrap_or_default();
            let entries: Vec<_> = saved.into_iter().filter_map(|saved| Entry::restore(key, saved)).collect();
            let rows = rows.len().try_into().unwrap_or(u32::MAX);
            if entries.is_empty() {
                table.changed.insert(key, rows);
            } else {
                table.memory += memory(&entries);
                table.by_key.insert(key, Variants { entries, last_use: 0, rows });
            }
        }
        Ok(Self { table: Mutex::new(table), max_memory })
    }

    /// Returns the entries of a key, the newest first, and counts that as a use.
    pub(crate) fn get(&self, key: &Key) -> Vec<Arc<Entry>> {
        let table = &mut *self.table.lock();
        table.clock += 1;
        let Some(variants) = table.by_key.get_mut(key) else { return Vec::new() };
        variants.last_use = table.clock;
        variants.entries.clone()
    }

    /// Returns a number that is less than [`Entry::changed_at`] after the next change of an entry.
    pub(crate) fn clock(&self) -> u64 {
        self.table.lock().clock
    }

    pub(crate) fn all(&self) -> Vec<Arc<Entry>> {
        self.table.lock().by_key.values().flat_map(|variants| variants.entries.iter().cloned()).collect()
    }

    /// Adds an entry, unless its key was invalidated since it was requested. Older ones stay until [`Self::settle`].
    pub(crate) fn insert(&self, entry: &Arc<Entry>) {
        let (mut table, requested) = (self.table.lock(), entry.freshness.times.requested);
        if table.invalidated[slot(&entry.key)] >= requested {
            return;
        }
        table.change(&entry.key, |entries| {
            entries.insert(
                entries.partition_point(|other| other.freshness.times.requested > requested),
                Arc::clone(entry),
            );
        });
        table.trim(entry, MAX_VARIANTS + 1);
        if table.memory > self.max_memory {
            table.shrink();
        }
    }

    /// Removes the older entries that `is_replaced` selects, because the body of `entry` has arrived.
    pub(crate) fn settle(&self, entry: &Entry, is_replaced: impl Fn(&Entry) -> bool) {
        let mut table = self.table.lock();
        let is_older = |other: &Entry| other.freshness.times.requested <= entry.freshness.times.requested;
        table.change(&entry.key, |entries| {
            entries.retain(|other| std::ptr::eq(&**other, entry) || !(is_older(other) && is_replaced(other)));
        });
        table.trim(entry, MAX_VARIANTS);
    }

    /// Removes an entry.
    pub(crate) fn remove(&self, entry: &Entry) {
        self.table
            .lock()
            .change(&entry.key, |entries| entries.retain(|other| !std::ptr::eq(&**other, entry)));
    }

    /// Removes all entries with the body of `entry`.
    pub(crate) fn remove_body(&self, entry: &Entry) {
        self.table
            .lock()
            .change(&entry.key, |entries| entries.retain(|other| !Arc::ptr_eq(&other.parts, &entry.parts)));
    }

    /// Removes the entries of a key, and refuses those that were requested before `now`. Returns whether there were any.
    pub(crate) fn invalidate(&self, key: &Key, now: SystemTime) -> bool {
        let mut table = self.table.lock();
        table.invalidated[slot(key)] = now.max(table.invalidated[slot(key)]);
        let is_known = table.by_key.contains_key(key);
        table.change(key, Vec::clear);
        is_known
    }

    /// Notes that the parts of an entry have changed.
    pub(crate) fn mark_changed(&self, key: &Key) {
        self.table.lock().change(key, |_| {});
    }

    /// Writes the changes to disk, without a sync. Blocks the thread, and must not run twice at once.
    pub(crate) fn save(&self, state: &KeyValueStore) -> Result<(), KeyValueError> {
        let changed = std::mem::take(&mut self.table.lock().changed);
        // Deletions come first and apart, because only they work on a full disk.
        let (mut deleted, mut written) = (Batch::new(), Batch::new());
        for (key, old_rows) in changed {
            let entries = self
                .table
                .lock()
                .by_key
                .get(&key)
                .map(|variants| variants.entries.clone())
                .unwrap_or_default();
            let saved: Vec<_> = entries.iter().filter_map(|entry| entry.save()).collect();
            let bytes =
                serde_ipld_dagcbor::to_vec(&saved).ok().filter(|_| !saved.is_empty()).unwrap_or_default();
            let row_key = |number: u32| [key.as_slice(), &number.to_be_bytes()].concat();
            deleted = (0..old_rows).fold(deleted, |batch, number| batch.delete(TABLE, row_key(number)));
            let mut rows = 0;
            for row in bytes.chunks(ROW) {
                written = written.put(TABLE, row_key(rows), row);
                rows += 1;
            }
            let table = &mut *self.table.lock();
            table.by_key.entry(key).and_modify(|variants| variants.rows = rows);
            table.changed.entry(key).and_modify(|known| *known = rows);
        }
        state.apply_unsynced(deleted)?;
        state.apply_unsynced(written).map(drop)
    }
}

impl EntryTable {
    /// Changes the entries of a key, and keeps the totals.
    fn change(&mut self, key: &Key, change: impl FnOnce(&mut Vec<Arc<Entry>>)) {
        self.clock += 1;
        let last_use = self.clock;
        let variants =
            self.by_key.entry(*key).or_insert_with(|| Variants { last_use, ..Variants::default() });
        let before = memory(&variants.entries);
        variants.entries.iter().for_each(|entry| entry.changed_at.store(self.clock, Ordering::Release));
        change(&mut variants.entries);
        self.memory = self.memory - before + memory(&variants.entries);
        if before > 0 || !variants.entries.is_empty() {
            self.changed.entry(*key).or_insert(variants.rows);
        }
        if variants.entries.is_empty() {
            self.by_key.remove(key);
        }
    }

    /// Keeps the newest entries for the URL of `entry`.
    fn trim(&mut self, entry: &Entry, limit: usize) {
        let mut count = 0;
        self.change(&entry.key, |entries| {
            entries.retain(|other| {
                count += usize::from(other.is_https == entry.is_https);
                other.is_https != entry.is_https || count <= limit
            });
        });
    }

    /// Removes the sixteenth of the keys that were used least recently.
    fn shrink(&mut self) {
        let mut keys: Vec<_> = self.by_key.iter().map(|(key, variants)| (variants.last_use, *key)).collect();
        let last = keys.len() / 16;
        keys.select_nth_unstable(last);
        keys.iter().take(last + 1).for_each(|(_, key)| self.change(key, Vec::clear));
    }
}

fn memory(entries: &[Arc<Entry>]) -> usize {
    entries.iter().map(|entry| entry.memory).sum()
}

fn slot(key: &Key) -> usize {
    usize::from(u16::from_be_bytes([key[0], key[1]])) % INVALIDATION_SLOTS
}
