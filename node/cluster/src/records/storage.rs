//! The rows of the records. A change that the disk does not take applies in memory, and waits here for space.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use pop_store::{Batch, KeyValueError, KeyValueStore};

use crate::records::record::{CACHE_FOLDER, Record, RecordError};
use crate::records::table::Slot;

/// The table of the records. The key of a row is that of its record, with the stamp if that one is taken, and with its writers.
pub(crate) const RECORDS: &str = "records";
/// The table of the signed records that have ceased to count. A restore reads only [`RECORDS`] to find the sites of a backup.
pub(crate) const VOID: &str = "records/void";

/// The number of replaced purges whose rows one write deletes, besides two for each row that it adds. Deleting all rows of a
/// fold at once would keep other writers and the members waiting for seconds.
#[cfg(not(test))]
const DELETED_PURGES: usize = 1000;
#[cfg(test)]
pub(crate) const DELETED_PURGES: usize = 100;

/// The changes that are not on disk: by the key of each row, its record, or `None` if it is to be deleted.
///
/// A replaced record leaves it, so the limits of the table bound it.
#[derive(Debug, Default)]
pub(crate) struct UnsavedRows {
    rows: BTreeMap<String, Option<Arc<Record>>>,
    /// The keys of those whose records do not count.
    void: BTreeSet<String>,
}

impl UnsavedRows {
    /// Notes a new row.
    pub(crate) fn put(&mut self, key: String, record: Arc<Record>) {
        self.void.remove(&key);
        self.rows.insert(key, Some(record));
    }

    /// Notes a new row whose record does not count. Its key must contain a NUL.
    pub(crate) fn put_void(&mut self, key: String, record: Arc<Record>) {
        self.rows.insert(key.clone(), Some(record));
        self.void.insert(key);
    }

    /// Notes that a signed record has begun or ceased to count.
    pub(crate) fn recount(&mut self, record: &Arc<Record>, counts: bool) {
        let key = record.row_key(false);
        self.put(key.clone(), Arc::clone(record));
        self.void.extend((!counts).then_some(key));
    }

    /// Notes a row on disk that is not needed. It is deleted with the next write.
    pub(crate) fn delete(&mut self, key: String) {
        self.rows.insert(key, None);
    }

    /// Returns the changes, as if they were written.
    #[cfg(test)]
    pub(crate) fn take(&mut self) -> BTreeMap<String, Option<Arc<Record>>> {
        std::mem::take(&mut self.rows)
    }

    /// Notes the rows of records that have left the table. They are deleted with the next write.
    pub(crate) fn remove(&mut self, slots: &[Slot]) {
        for key in slots.iter().map(Slot::row_key) {
            if self.rows.remove(&key).is_none() {
                self.rows.insert(key, None);
            }
        }
    }

    /// Writes like [`Self::save`], also if rows are only deleted, and fails if the disk has no space for that. Blocks the thread.
    pub(crate) fn save_with_deletions(&mut self, state: &KeyValueStore) -> Result<(), KeyValueError> {
        state.apply_unsynced(self.deletions())?;
        self.rows.retain(|_, record| record.is_some());
        self.save(state)
    }

    /// Writes the rows without a sync, and leaves the deletion of many purges to later writes. Blocks the thread.
    pub(crate) fn save(&mut self, state: &KeyValueStore) -> Result<(), KeyValueError> {
        let allowed = DELETED_PURGES + 2 * self.rows.values().flatten().count();
        let mut count = 0;
        let is_late = |key: &String, record: &mut Option<Arc<Record>>| {
            let is_purge = record.is_none() && key.starts_with(CACHE_FOLDER);
            count += usize::from(is_purge);
            is_purge && count > allowed
        };
        let mut late: BTreeMap<_, _> = self.rows.extract_if(.., is_late).collect();
        let written = self.write(state);
        self.rows.append(&mut late);
        written
    }

    fn write(&mut self, state: &KeyValueStore) -> Result<(), KeyValueError> {
        let added = || self.rows.iter().filter_map(|(key, record)| Some((key, record.as_ref()?)));
        if added().next().is_none() {
            return Ok(());
        }
        let put = |mut rows: Batch| {
            for (key, record) in added() {
                let own = if self.void.contains(key) { VOID } else { RECORDS };
                let others = tables_of(key).iter().filter(|table| **table != own);
                rows =
                    others.fold(rows, |rows, table| rows.delete(table, key)).put(own, key, record.to_row());
            }
            rows
        };
        match state.apply_unsynced(put(self.deletions())) {
            // Deletions take space too. The rows that stay are replaced again when they are loaded.
            Err(error) if error.is_full() => state.apply_unsynced(put(Batch::new().use_reserve())),
            outcome => outcome,
        }?;
        *self = Self::default();
        Ok(())
    }

    fn deletions(&self) -> Batch {
        let mut deleted = Batch::new();
        for (key, _) in self.rows.iter().filter(|(_, record)| record.is_none()) {
            deleted = tables_of(key).iter().fold(deleted, |rows, table| rows.delete(table, key));
        }
        deleted
    }
}

/// Returns the tables that can have the row with a key.
fn tables_of(key: &str) -> &'static [&'static str] {
    if key.contains('\0') && !key.starts_with(CACHE_FOLDER) { &[RECORDS, VOID] } else { &[RECORDS] }
}

/// Returns all records on disk, with the keys of their rows. Blocks the thread.
pub(crate) fn read_rows(state: &KeyValueStore) -> Result<Vec<(String, Record)>, RecordError> {
    let read = |(key, row): (Vec<u8>, Vec<u8>)| {
        let key = String::from_utf8_lossy(&key).into_owned();
        let record = Record::from_row(&row).ok_or_else(|| RecordError::Unreadable(key.clone()))?;
        Ok((key, record))
    };
    let rows: BTreeMap<_, _> = state.scan(VOID, &[])?.into_iter().chain(state.scan(RECORDS, &[])?).collect();
    rows.into_iter().map(read).collect()
}
