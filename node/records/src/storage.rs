//! The rows of the records. A change that the disk does not take applies in memory, and waits here for space.

use std::collections::BTreeMap;
use std::sync::Arc;

use pop_store::{Batch, KeyValueError, KeyValueStore};

use crate::record::{Record, RecordError};
use crate::table::{Merged, Provenance, Slot, Table};

/// The table of the records. The key of a row is that of its record, and has the stamp too if that one is taken.
const RECORDS: &str = "records";

/// The changes that are not on disk: by the key of each row, its record, or `None` if it is to be deleted.
///
/// A replaced record leaves it, so the limits of the table bound it.
#[derive(Debug, Default)]
pub(crate) struct UnsavedRows(BTreeMap<String, Option<Arc<Record>>>);

impl UnsavedRows {
    /// Reads the table. The rows of replaced records are deleted with the next write. Blocks the thread.
    pub(crate) fn load(state: &KeyValueStore) -> Result<(Table, Self), RecordError> {
        let (mut table, mut unsaved) = (Table::default(), Self::default());
        for (key, row) in state.scan(RECORDS, &[])? {
            let key = String::from_utf8_lossy(&key).into_owned();
            let record = Record::from_row(&row).ok_or_else(|| RecordError::Unreadable(key.clone()))?;
            let provenance = Provenance::Row { is_stamped: key != record.key };
            match table.merge(record, provenance) {
                Some(merged) => unsaved.0.extend(merged.replaced.iter().map(|old| (old.row_key(), None))),
                None => unsaved.0.extend([(key, None)]),
            }
        }
        Ok((table, unsaved))
    }

    /// Notes the rows that a merge has changed.
    pub(crate) fn push(&mut self, merged: &Merged) {
        self.remove(&merged.replaced);
        self.0.insert(merged.added.row_key(), Some(Arc::clone(&merged.added.record)));
    }

    /// Notes the rows of records that have left the table. They are deleted with the next write.
    pub(crate) fn remove(&mut self, slots: &[Slot]) {
        for key in slots.iter().map(Slot::row_key) {
            if self.0.remove(&key).is_none() {
                self.0.insert(key, None);
            }
        }
    }

    /// Writes the rows without a sync. Blocks the thread.
    pub(crate) fn save(&mut self, state: &KeyValueStore) -> Result<(), KeyValueError> {
        let added = || self.0.iter().filter_map(|(key, record)| Some((key, record.as_ref()?)));
        if added().next().is_none() {
            return Ok(());
        }
        let put =
            |rows| added().fold(rows, |rows: Batch, (key, record)| rows.put(RECORDS, key, record.to_row()));
        let deleted = self.0.iter().filter(|(_, record)| record.is_none());
        let deleted = deleted.fold(Batch::new(), |rows, (key, _)| rows.delete(RECORDS, key));
        match state.apply_unsynced(put(deleted)) {
            // Deletions take space too. The rows that stay are replaced again when they are loaded.
            Err(error) if error.is_full() => state.apply_unsynced(put(Batch::new().use_reserve())),
            outcome => outcome,
        }?;
        self.0.clear();
        Ok(())
    }
}
