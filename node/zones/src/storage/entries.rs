//! The entries that are in memory: those that are in use or not saved yet, and some that were used recently.
//!
//! The entries of a key are one object of the store. A key stays in memory while anything holds one of its entries, so all
//! requests for it share the same ones.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

use parking_lot::Mutex;
use pop_store::{Objects, StoredObject};
use tokio::sync::Notify;

use crate::key::{FastMap, Key};
use crate::storage::disk_access::DiskAccess;
use crate::storage::entry::Entry;
use crate::storage::key_versions::KeyVersions;
use crate::storage::parts::Parts;
use crate::storage::saved;
use crate::storage::saved::ObjectBatch;

/// The number of variants for each URL. A further one replaces the oldest.
const MAX_VARIANTS: usize = 8;
/// The number of times of invalidation. Keys share them, which at worst keeps a response from being stored.
const INVALIDATION_SLOTS: usize = 4096;
/// The memory of a key without its entries.
const KEY_MEMORY: usize = 256;
/// The number of keys that one request examines to free memory.
const MAX_EXAMINED: usize = 64;
/// The number of keys that are saved at once.
const SAVED_AT_ONCE: usize = 256;

/// The entries of all zones.
pub(crate) struct Entries {
    table: Mutex<EntryTable>,
    pub(crate) objects: Objects,
    pub(crate) versions: KeyVersions,
    max_memory: AtomicUsize,
    /// Notified when there is something to save.
    pub(crate) changed: Notify,
    /// Notified after each save.
    saved: Notify,
    saving: Mutex<()>,
}

#[derive(Default)]
struct EntryTable {
    by_key: FastMap<Key, Variants>,
    /// All keys, in the order in which they leave memory.
    queue: VecDeque<Key>,
    /// The keys that differ from their objects.
    unsaved: Vec<Key>,
    /// The bodies that no entry has any more, until nothing reads or fills them.
    dropped: Vec<Arc<Parts>>,
    memory: usize,
    /// The number of changes so far.
    clock: u64,
    invalidated: Vec<SystemTime>,
}

#[derive(Default)]
struct Variants {
    /// The most recently requested first.
    entries: Vec<Arc<Entry>>,
    /// The clock at the last change, until that is saved.
    unsaved_at: Option<u64>,
    /// Whether the key stays for another turn in the queue.
    is_used: bool,
}

impl Entries {
    pub(crate) fn new(objects: Objects, max_memory: usize) -> Self {
        let invalidated = vec![SystemTime::UNIX_EPOCH; INVALIDATION_SLOTS];
        let table = Mutex::new(EntryTable { invalidated, ..EntryTable::default() });
        Self {
            table,
            objects,
            versions: KeyVersions::new(),
            max_memory: max_memory.into(),
            changed: Notify::new(),
            saved: Notify::new(),
            saving: Mutex::new(()),
        }
    }

    /// Changes the limit on memory, and takes saved entries out of memory if there are too many.
    pub(crate) fn set_max_memory(&self, max_memory: usize) {
        self.max_memory.store(max_memory, Ordering::Relaxed);
        // The first turn through the queue may only take the marks from the keys that were used.
        let steps = 2 * self.table.lock().queue.len().div_ceil(MAX_EXAMINED);
        for _ in 0..steps {
            let unloaded = self.table.lock().unload(max_memory);
            drop(unloaded);
        }
    }

    fn max_memory(&self) -> usize {
        self.max_memory.load(Ordering::Relaxed)
    }

    /// Returns the entries of a key that are in memory, the newest first.
    pub(crate) fn get(&self, key: &Key) -> Vec<Arc<Entry>> {
        self.table.lock().by_key.get(key).map(|variants| variants.entries.clone()).unwrap_or_default()
    }

    /// Returns the entries of a key, which stay in memory while they are held. Returns `None` instead of waiting for the disk.
    pub(crate) fn try_load(&self, key: &Key) -> Option<Vec<Arc<Entry>>> {
        if let Some(variants) = self.table.lock().by_key.get_mut(key) {
            variants.is_used = true;
            return Some(variants.entries.clone());
        }
        match DiskAccess::PageCache.read(&self.objects, key).ok()? {
            Some(found) => self.adopt(&found, DiskAccess::PageCache),
            None => Some(Vec::new()),
        }
    }

    /// Like [`Self::try_load`], but blocks the thread.
    pub(crate) fn load(&self, key: &Key) -> Vec<Arc<Entry>> {
        std::iter::from_fn(|| self.objects.get(key))
            .find_map(|found| self.adopt(&found, DiskAccess::Blocking))
            .unwrap_or_else(|| self.get(key))
    }

    /// Returns the entries for the key of an object, which are its own unless there are some in memory. Returns `None` if the
    /// object has changed since it was read, or a body is not in reach.
    pub(crate) fn adopt(&self, found: &StoredObject, access: DiskAccess) -> Option<Vec<Arc<Entry>>> {
        let (key, entries) =
            (found.object.key, saved::from_object(&self.objects, &found.object, access).ok()?);
        let mut table = self.table.lock();
        if let Some(variants) = table.by_key.get(&key) {
            return Some(variants.entries.clone());
        }
        if !self.objects.is_current(found) {
            return None;
        }
        table.memory += memory(&entries);
        table.add_key(key).entries.clone_from(&entries);
        if entries.is_empty() {
            self.change(&mut table, &key, |_| {});
        }
        let unloaded = table.unload(self.max_memory());
        // Freeing them takes long enough to make others wait.
        drop((table, unloaded));
        Some(entries)
    }

    pub(crate) fn in_memory(&self) -> Vec<Arc<Entry>> {
        self.table.lock().by_key.values().flat_map(|variants| variants.entries.iter().cloned()).collect()
    }

    /// Adds an entry, unless its key was invalidated since it was requested. Older ones stay until [`Self::settle`].
    pub(crate) fn insert(&self, entry: &Arc<Entry>) {
        let (mut table, requested) = (self.table.lock(), entry.freshness.times.requested);
        if table.invalidated[slot(&entry.key)] >= requested {
            return;
        }
        table.add_key(entry.key);
        self.change(&mut table, &entry.key, |entries| {
            let position = entries.partition_point(|other| other.freshness.times.requested > requested);
            entries.insert(position, Arc::clone(entry));
            keep_newest(entries, entry, MAX_VARIANTS + 1);
        });
        let unloaded = table.unload(self.max_memory());
        drop((table, unloaded));
    }

    /// Removes the older entries that `is_replaced` selects, because the body of `entry` has arrived.
    pub(crate) fn settle(&self, entry: &Entry, is_replaced: impl Fn(&Entry) -> bool) {
        let is_older = |other: &Entry| other.freshness.times.requested <= entry.freshness.times.requested;
        self.change(&mut self.table.lock(), &entry.key, |entries| {
            entries.retain(|other| std::ptr::eq(&**other, entry) || !(is_older(other) && is_replaced(other)));
            keep_newest(entries, entry, MAX_VARIANTS);
        });
    }

    /// Removes an entry.
    pub(crate) fn remove(&self, entry: &Entry) {
        let is_kept = |other: &Arc<Entry>| !std::ptr::eq(&**other, entry);
        self.change(&mut self.table.lock(), &entry.key, |entries| entries.retain(is_kept));
    }

    /// Removes all entries with the body of `entry`.
    pub(crate) fn remove_body(&self, entry: &Entry) {
        let is_kept = |other: &Arc<Entry>| !Arc::ptr_eq(&other.parts, &entry.parts);
        self.change(&mut self.table.lock(), &entry.key, |entries| entries.retain(is_kept));
    }

    /// Removes the entries of a key, and refuses those that were requested before `now`. Returns whether there were any.
    pub(crate) fn invalidate(&self, key: &Key, now: SystemTime) -> bool {
        let mut table = self.table.lock();
        table.invalidated[slot(key)] = now.max(table.invalidated[slot(key)]);
        let is_known = self.is_known(&table, key);
        if is_known {
            table.add_key(*key);
            self.change(&mut table, key, Vec::clear);
        }
        is_known
    }

    /// Returns whether a key has entries. Does not access the disk.
    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.is_known(&self.table.lock(), key)
    }

    fn is_known(&self, table: &EntryTable, key: &Key) -> bool {
        table
            .by_key
            .get(key)
            .map_or_else(|| self.objects.contains(key), |variants| !variants.entries.is_empty())
    }

    /// Refuses all further entries that were requested up to a time.
    pub(crate) fn refuse_until(&self, time: SystemTime) {
        self.table.lock().invalidated.iter_mut().for_each(|until| *until = time.max(*until));
    }

    /// Notes that the parts of an entry have changed.
    pub(crate) fn mark_changed(&self, key: &Key) {
        self.change(&mut self.table.lock(), key, |_| {});
    }

    /// Returns whether unsaved entries may take too much memory.
    pub(crate) fn has_backlog(&self) -> bool {
        let table = self.table.lock();
        table.memory > self.max_memory() / 2 * 3 && !table.unsaved.is_empty()
    }

    #[cfg(test)]
    pub(crate) fn is_saved(&self) -> bool {
        self.table.lock().unsaved.is_empty()
    }

    /// Waits until there is no backlog. Cancel safe.
    pub(crate) async fn wait_for_writer(&self) {
        loop {
            let saved = self.saved.notified();
            if !self.has_backlog() {
                return;
            }
            saved.await;
        }
    }

    /// Writes the changes to the store, without a sync. Entries that it does not take last as long as they are in memory.
    /// Calls `on_saved` for each key, and returns the bodies that are no longer needed. Blocks the thread.
    pub(crate) fn save(&self, on_saved: impl Fn(&Key)) -> (Vec<Arc<Parts>>, Result<(), pop_store::Error>) {
        let (_saving, mut result) = (self.saving.lock(), Ok(()));
        // Only the keys that change later can have these bodies again.
        let (keys, unneeded) = {
            let table = &mut *self.table.lock();
            let unneeded = table.dropped.extract_if(.., |parts| Arc::strong_count(parts) == 1).collect();
            (table.unsaved.clone(), unneeded)
        };
        for keys in keys.chunks(SAVED_AT_ONCE) {
            let clock = self.table.lock().clock;
            let mut batch = ObjectBatch::default();
            keys.iter().for_each(|key| batch.add(&self.objects, *key, &self.get(key)));
            result = result.and(batch.write(&self.objects));
            keys.iter().for_each(&on_saved);
            let mut table = self.table.lock();
            table.unsaved.drain(..keys.len());
            for key in keys {
                let Some(variants) = table.by_key.get_mut(key) else { continue };
                if variants.unsaved_at.take_if(|at| *at <= clock).is_none() {
                    table.unsaved.push(*key);
                } else {
                    self.versions.on_saved(key);
                }
            }
            drop(table);
            self.saved.notify_waiters();
        }
        while !self.table.lock().unload(self.max_memory()).is_empty() {}
        (unneeded, result)
    }

    /// Changes the entries of a key that is in memory, and keeps the totals.
    fn change(&self, table: &mut EntryTable, key: &Key, change: impl FnOnce(&mut Vec<Arc<Entry>>)) {
        let Some(variants) = table.by_key.get_mut(key) else { return };
        table.clock += 1;
        let before = variants.entries.clone();
        change(&mut variants.entries);
        table.memory = table.memory - memory(&before) + memory(&variants.entries);
        for Entry { parts, .. } in before.iter().map(Arc::as_ref) {
            if !variants.entries.iter().any(|entry| Arc::ptr_eq(&entry.parts, parts))
                && !parts.is_dropped.swap(true, Ordering::Relaxed)
            {
                table.dropped.push(Arc::clone(parts));
                parts.changed.notify_waiters();
            }
        }
        if variants.unsaved_at.replace(table.clock).is_none() {
            self.versions.on_unsaved(key);
            table.unsaved.push(*key);
        }
        self.changed.notify_one();
    }
}

impl EntryTable {
    fn add_key(&mut self, key: Key) -> &mut Variants {
        self.by_key.entry(key).or_insert_with(|| {
            self.queue.push_back(key);
            self.memory += KEY_MEMORY;
            Variants::default()
        })
    }

    /// Takes saved keys out of memory while there is too much, and returns them.
    fn unload(&mut self, max_memory: usize) -> Vec<Variants> {
        let mut unloaded = Vec::new();
        for _ in 0..MAX_EXAMINED {
            let Some(key) = self.queue.pop_front_if(|_| self.memory > max_memory) else { break };
            let Some(variants) = self.by_key.get_mut(&key) else { continue };
            let is_held = variants.entries.iter().any(|entry| Arc::strong_count(entry) > 1);
            if std::mem::take(&mut variants.is_used) || is_held || variants.unsaved_at.is_some() {
                self.queue.push_back(key);
                continue;
            }
            self.memory -= KEY_MEMORY + memory(&variants.entries);
            unloaded.extend(self.by_key.remove(&key));
        }
        unloaded
    }
}

/// Keeps the newest entries for the URL of `entry`.
fn keep_newest(entries: &mut Vec<Arc<Entry>>, entry: &Entry, limit: usize) {
    let mut count = 0;
    entries.retain(|other| {
        count += usize::from(other.is_https == entry.is_https);
        other.is_https != entry.is_https || count <= limit
    });
}

fn memory(entries: &[Arc<Entry>]) -> usize {
    entries.iter().map(|entry| entry.memory).sum()
}

fn slot(key: &Key) -> usize {
    crate::key::slot(key, INVALIDATION_SLOTS)
}
