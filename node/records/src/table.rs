//! The records of one node and the rules that merge them, without I/O.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::SystemTime;

use crate::record::{Record, Stamp, to_micros};

/// All records that no other known record replaces, including deletions.
#[derive(Debug, Default)]
pub(crate) struct Table {
    /// Each record with the number of the change that brought it.
    by_key: BTreeMap<String, (u64, Arc<Record>)>,
    by_change: BTreeMap<u64, Arc<Record>>,
    /// The number of the last change. It starts again with each process.
    last_change: u64,
    /// The greatest time in any stamp.
    clock: u64,
}

impl Table {
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(crate) fn last_change(&self) -> u64 {
        self.last_change
    }

    /// Returns a stamp that is greater than those of all records.
    pub(crate) fn next_stamp(&self, writer: u32, now: SystemTime) -> Stamp {
        Stamp { time: to_micros(now).max(self.clock.saturating_add(1)), writer }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Arc<Record>> {
        self.by_key.get(key).map(|(_, record)| record)
    }

    /// Returns the records whose keys start with `prefix`, in the order of the keys.
    pub(crate) fn list(&self, prefix: &str) -> impl DoubleEndedIterator<Item = &Arc<Record>> + use<'_> {
        // The end is the prefix with its last character incremented.
        let mut start = prefix.trim_end_matches(char::MAX).chars();
        let next = start.next_back().and_then(|last| (last..=char::MAX).nth(1));
        let end = next.map(|next| format!("{}{next}", start.as_str()));
        let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        self.by_key.range::<str, _>((Bound::Included(prefix), end)).map(|(_, (_, record))| record)
    }

    /// Returns the records that came after a change, with the numbers of their changes.
    pub(crate) fn changes_after(&self, change: u64) -> impl Iterator<Item = (&u64, &Arc<Record>)> {
        self.by_change.range((Bound::Excluded(change), Bound::Unbounded))
    }

    /// Returns whether [`Self::merge`] would keep a record.
    pub(crate) fn is_new(&self, record: &Record) -> bool {
        let key = record.key.as_str();
        let folders = key.match_indices('/').filter_map(|(at, _)| key.get(..=at));
        let mut above = folders.filter(|folder| *folder != key).filter_map(|folder| self.get(folder));
        above.all(|folder| folder.stamp < record.stamp)
            && self.get(key).is_none_or(|known| rank(known) < rank(record))
    }

    /// Adds a record unless a known one replaces it. Returns the keys that no longer have a record.
    pub(crate) fn merge(&mut self, record: Record) -> Vec<String> {
        if !self.is_new(&record) {
            return if self.get(&record.key).is_some() { Vec::new() } else { vec![record.key] };
        }
        let mut replaced = Vec::new();
        if record.key.ends_with('/') {
            let older =
                self.list(&record.key).filter(|old| old.stamp <= record.stamp && old.key != record.key);
            replaced.extend(older.map(|old| old.key.clone()));
        }
        for key in replaced.iter().chain([&record.key]) {
            if let Some((change, _)) = self.by_key.remove(key) {
                self.by_change.remove(&change);
            }
        }
        self.clock = self.clock.max(record.stamp.time);
        self.last_change += 1;
        let record = Arc::new(record);
        self.by_change.insert(self.last_change, Arc::clone(&record));
        self.by_key.insert(record.key.clone(), (self.last_change, record));
        replaced
    }
}

/// Orders the records of one key. The value decides only if two writers have drawn the same number.
fn rank(record: &Record) -> (Stamp, bool, &[u8]) {
    (record.stamp, record.is_deleted, &record.value)
}
