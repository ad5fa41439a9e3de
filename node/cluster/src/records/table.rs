//! A set of records and the rules that merge them, without I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::SystemTime;

use crate::records::record::{CACHE_FOLDER, MEMBER_FOLDER, Record, Stamp, to_micros};

/// All records that no other known record replaces, including deletions.
#[derive(Debug, Default)]
pub(crate) struct Table {
    /// The records of each key, with the greatest stamp last. Only a purge can have several, of different writers.
    by_key: BTreeMap<String, Vec<Slot>>,
    by_change: BTreeMap<u64, Arc<Record>>,
    /// The folders like `site/a.example.org/` that have had a record, by their parents like `site/example.org`. Purges are left out.
    by_parent: BTreeMap<String, BTreeSet<String>>,
    /// The number of the last change. It starts again with each process.
    last_change: u64,
    /// The greatest time in the stamps of the records that only members with all rights can write.
    clock: u64,
    /// The same for profiles and purges. It is kept apart, so that a member that only serves cannot move the other one.
    open_clock: u64,
    purges: usize,
    /// When the last purge has arrived.
    pub(crate) last_purge: Option<SystemTime>,
}

/// A record in the table.
#[derive(Clone, Debug)]
pub(crate) struct Slot {
    /// The number of the change that brought it.
    pub(crate) change: u64,
    pub(crate) record: Arc<Record>,
    /// Whether the key of its row on disk ends with the stamp.
    has_stamped_row: bool,
}

/// The effect of [`Table::merge`].
#[derive(Debug)]
pub(crate) struct Merged {
    pub(crate) added: Slot,
    pub(crate) replaced: Vec<Slot>,
}

/// Where a record comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Provenance {
    /// A row on disk.
    Row { is_stamped: bool },
    /// A write of this node or of another one.
    Write,
    /// A write of a node without members. Nobody sends it older purges again, so it need not remember them.
    LoneWrite,
}

impl Slot {
    /// Returns the key of the row that stores the record.
    pub(crate) fn row_key(&self) -> String {
        self.record.row_key(self.has_stamped_row)
    }
}

impl Table {
    /// Returns the number of records in [`CACHE_FOLDER`], or of the others.
    pub(crate) fn count(&self, is_purge: bool) -> usize {
        if is_purge { self.purges } else { self.by_change.len() - self.purges }
    }

    pub(crate) fn last_change(&self) -> u64 {
        self.last_change
    }

    /// Returns a stamp that is greater than those of all records that one with this key can replace.
    pub(crate) fn next_stamp(&self, key: &str, writer: u32, now: SystemTime) -> Stamp {
        let clock = if is_open_to_all(key) { self.clock.max(self.open_clock) } else { self.clock };
        Stamp { time: to_micros(now).max(clock.saturating_add(1)), writer }
    }

    /// Returns the slot of [`Self::get`].
    pub(crate) fn slot(&self, key: &str) -> Option<&Slot> {
        self.by_key.get(key)?.last()
    }

    /// Returns the record of a key with the greatest stamp.
    pub(crate) fn get(&self, key: &str) -> Option<&Arc<Record>> {
        self.get_all(key).next_back()
    }

    /// Returns the records of a key, with the greatest stamp last.
    pub(crate) fn get_all(&self, key: &str) -> impl DoubleEndedIterator<Item = &Arc<Record>> + use<'_> {
        self.by_key.get(key).into_iter().flatten().map(|slot| &slot.record)
    }

    /// Returns what [`Self::get`] does for the keys that start with `prefix`, in their order.
    pub(crate) fn list(&self, prefix: &str) -> impl DoubleEndedIterator<Item = &Arc<Record>> + use<'_> {
        self.range(prefix, end_of(prefix).as_deref()).filter_map(|slots| Some(&slots.last()?.record))
    }

    /// Returns the records whose keys are `folder` and a beginning of `name`. Each step skips all keys that cannot be one.
    pub(crate) fn prefixes_of(&self, folder: &str, name: &str) -> Vec<&Arc<Record>> {
        let whole = format!("{folder}{name}");
        let mut found = Vec::new();
        let mut rest = whole.as_str();
        while rest.len() > folder.len() {
            let bounds = (Bound::Excluded(folder), Bound::Included(rest));
            let Some((key, slots)) = self.by_key.range::<str, _>(bounds).next_back() else { break };
            let mut common = key.bytes().zip(rest.bytes()).take_while(|(one, other)| one == other).count();
            if common == key.len() {
                found.extend(slots.iter().map(|slot| &slot.record));
                common -= 1;
            }
            rest = rest.split_at(rest.floor_char_boundary(common)).0;
        }
        found
    }

    /// Returns the last record that is not a deletion of each folder directly below `folder`, the last folder first.
    pub(crate) fn last_of_each(&self, folder: &str) -> Vec<Arc<Record>> {
        let (mut found, mut end) = (Vec::new(), end_of(folder));
        loop {
            let mut records = self.range(folder, end.as_deref()).filter_map(|slots| slots.last());
            let Some(Slot { record, .. }) = records.rfind(|slot| !slot.record.is_deleted) else {
                return found;
            };
            end = Some(subfolder(folder, &record.key).unwrap_or(&record.key).to_owned());
            found.push(Arc::clone(record));
        }
    }

    /// Like [`Self::last_of_each`], only for the folders whose names are one label and `domain`.
    pub(crate) fn last_of_subdomains(&self, folder: &str, domain: &str) -> Vec<Arc<Record>> {
        let folders = self.by_parent.get(&format!("{folder}{domain}")).into_iter().flatten().rev();
        folders.filter_map(|own| self.list(own).rfind(|record| !record.is_deleted)).cloned().collect()
    }

    /// Returns the folder directly below [`CACHE_FOLDER`] with the most records, if a fold of it makes room.
    pub(crate) fn fullest_purge_folder(&self) -> Option<String> {
        let mut counts = BTreeMap::<&str, usize>::new();
        for slot in self.range(CACHE_FOLDER, end_of(CACHE_FOLDER).as_deref()).flatten() {
            if let Some(folder) =
                subfolder(CACHE_FOLDER, &slot.record.key).filter(|at| *at != slot.record.key)
            {
                *counts.entry(folder).or_default() += 1;
            }
        }
        let fullest = counts.into_iter().max_by_key(|(_, count)| *count).filter(|(_, count)| *count > 1);
        fullest.map(|(folder, _)| folder.to_owned())
    }

    /// Returns the records that came after a change, with the numbers of their changes.
    pub(crate) fn changes_after(&self, change: u64) -> impl Iterator<Item = (&u64, &Arc<Record>)> {
        self.by_change.range((Bound::Excluded(change), Bound::Unbounded))
    }

    /// Returns whether [`Self::merge`] would keep a record.
    pub(crate) fn is_new(&self, record: &Record) -> bool {
        let key = record.key.as_str();
        let folders = key.match_indices('/').filter_map(|(at, _)| key.get(..=at)).filter(|at| *at != key);
        !folders.chain([key]).flat_map(|key| self.get_all(key)).any(|known| replaces(known, record))
    }

    /// Adds a record, unless a known one replaces it. The number of the change must be greater than all earlier ones.
    pub(crate) fn merge(
        &mut self,
        change: u64,
        record: Arc<Record>,
        provenance: Provenance,
    ) -> Option<Merged> {
        if !self.is_new(&record) {
            return None;
        }
        let is_replaced = |old: &Record| {
            replaces(&record, old) || (provenance == Provenance::LoneWrite && outranks(&record, old))
        };
        let keys = if record.key.ends_with('/') {
            self.list(&record.key).map(|old| old.key.clone()).collect()
        } else {
            vec![record.key.clone()]
        };
        let mut replaced = Vec::new();
        for key in keys {
            let Some(slots) = self.by_key.get_mut(&key) else { continue };
            replaced.extend(slots.extract_if(.., |old| is_replaced(&old.record)));
            if slots.is_empty() {
                self.by_key.remove(&key);
            }
        }
        replaced.iter().for_each(|old| self.uncount(old));
        let clock = if is_open_to_all(&record.key) { &mut self.open_clock } else { &mut self.clock };
        *clock = record.stamp.time.max(*clock);
        self.last_change = change;
        self.purges += usize::from(record.is_purge());
        self.last_purge = self.last_purge.max(record.is_purge().then_some(record.received));
        let has_stamped_row = match provenance {
            Provenance::Row { is_stamped } => is_stamped,
            // The other records of the key keep their rows.
            Provenance::Write | Provenance::LoneWrite => self.by_key.contains_key(&record.key),
        };
        if !record.is_purge() {
            self.add_to_parent(&record.key);
        }
        let added = Slot { change, record, has_stamped_row };
        self.by_change.insert(added.change, Arc::clone(&added.record));
        let slots = self.by_key.entry(added.record.key.clone()).or_default();
        slots.reserve_exact(1);
        slots.insert(slots.partition_point(|old| rank(&old.record) < rank(&added.record)), added.clone());
        Some(Merged { added, replaced })
    }

    /// Removes the records of a key without a trace, and returns them.
    pub(crate) fn discard(&mut self, key: &str) -> Vec<Slot> {
        let slots = self.by_key.remove(key).unwrap_or_default();
        slots.iter().for_each(|old| self.uncount(old));
        slots
    }

    /// Removes all other records, and forgets their stamps.
    pub(crate) fn keep_only_purges(&mut self) {
        self.by_key.retain(|key, _| key.starts_with(CACHE_FOLDER));
        self.by_change.retain(|_, record| record.is_purge());
        self.by_parent.clear();
        self.clock = 0;
    }

    fn add_to_parent(&mut self, key: &str) {
        if let Some((kind, rest)) = key.split_once('/')
            && let Some((name, _)) = rest.split_once('/')
            && let Some((_, domain)) = name.split_once('.')
        {
            self.by_parent.entry(format!("{kind}/{domain}")).or_default().insert(format!("{kind}/{name}/"));
        }
    }

    fn uncount(&mut self, old: &Slot) {
        self.by_change.remove(&old.change);
        self.purges -= usize::from(old.record.is_purge());
    }

    fn range(&self, start: &str, end: Option<&str>) -> impl DoubleEndedIterator<Item = &Vec<Slot>> + use<'_> {
        let end = end.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_key.range::<str, _>((Bound::Included(start), end)).map(|(_, slots)| slots)
    }
}

/// Returns whether a record makes another one needless, whose key is the same or below it.
///
/// Stamps do not show whether the writer of a purge knew that of another writer, so both stay until a fold.
fn replaces(record: &Record, other: &Record) -> bool {
    let is_final = |record: &Record| !record.is_purge() || record.is_deleted || record.is_fold();
    record.has_content_of(other)
        || (outranks(record, other)
            && (is_final(record) || (record.has_writer_of(other) && !is_final(other))))
}

/// Returns whether each member can write records with this key.
fn is_open_to_all(key: &str) -> bool {
    key.starts_with(CACHE_FOLDER) || key.starts_with(MEMBER_FOLDER)
}

/// Returns whether a record is at least as late as another one, whose key is the same or below it.
fn outranks(record: &Record, other: &Record) -> bool {
    if record.key == other.key { rank(record) >= rank(other) } else { record.stamp >= other.stamp }
}

/// Orders the records of one key. The value decides only if two writers have drawn the same number.
fn rank(record: &Record) -> (Stamp, bool, &[u8]) {
    (record.stamp, record.is_deleted, &record.value)
}

/// Returns the first text after all that start with `prefix`: the prefix with its last character incremented.
fn end_of(prefix: &str) -> Option<String> {
    let mut start = prefix.trim_end_matches(char::MAX).chars();
    let next = start.next_back().and_then(|last| (last..=char::MAX).nth(1))?;
    Some(format!("{}{next}", start.as_str()))
}

/// Returns the folder directly below `folder` to which a key belongs.
fn subfolder<'a>(folder: &str, key: &'a str) -> Option<&'a str> {
    key.get(..=folder.len() + key.strip_prefix(folder)?.find('/')?)
}
