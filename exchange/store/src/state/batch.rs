//! Batches of changes, and the keys of rows.

use std::collections::BTreeMap;

use super::journal::EncodedChanges;
use super::row_key::row_key;
use crate::error::KeyValueError;

/// The maximum size of a value. Sixteen values share a page, which stays below 128 KiB including the keys. Sled writes
/// larger pages to separate files.
pub(crate) const VALUE_LIMIT: usize = 4 << 10;
/// The maximum size of a key, for the same reason as [`VALUE_LIMIT`].
const KEY_LIMIT: usize = 2 << 10;
const TABLE_LIMIT: usize = 64;
/// The bytes that sled writes for a changed row besides its content, when it also writes the rest of some pages again.
const ROW_OVERHEAD: usize = 512;

/// Changes to database rows of one or more tables that are written atomically.
#[derive(Debug, Default)]
pub struct Batch {
    /// The new value for each key of the database, or `None` to delete the row.
    rows: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    refused: Option<KeyValueError>,
    /// Whether the batch can be written on a nearly full disk.
    uses_reserve: bool,
}

impl Batch {
    /// Returns an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Makes the batch set a row. If the row exceeds the limits, [`KeyValueStore::apply`] rejects the whole
    /// batch.
    #[must_use]
    pub fn put(mut self, table: &str, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.set_row(table, key.as_ref(), value.as_ref().to_vec());
        self
    }

    /// Makes the batch delete a row, if it exists.
    #[must_use]
    pub fn delete(mut self, table: &str, key: impl AsRef<[u8]>) -> Self {
        self.delete_row(table, key.as_ref());
        self
    }

    /// Lets the batch be written on a nearly full disk, in the space that is reserved for deletions. This is only for a few small
    /// rows without which money would be lost, or wrong content be served.
    #[must_use]
    pub fn use_reserve(mut self) -> Self {
        self.uses_reserve = true;
        self
    }

    /// Returns true if the batch changes nothing.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Makes the batch set a row.
    pub(crate) fn set_row(&mut self, table: &str, key: &[u8], value: Vec<u8>) {
        self.check_length("value", value.len(), VALUE_LIMIT);
        self.push_change(table, key, Some(value));
    }

    /// Makes the batch delete a row.
    pub(crate) fn delete_row(&mut self, table: &str, key: &[u8]) {
        self.push_change(table, key, None);
    }

    /// Makes the batch set a row to `value`, or delete it if `value` is `None`.
    fn push_change(&mut self, table: &str, key: &[u8], value: Option<Vec<u8>>) {
        self.check_length("table name", table.len(), TABLE_LIMIT);
        self.check_length("key", key.len(), KEY_LIMIT);
        self.rows.insert(row_key(table, key), value);
    }

    /// Records an error if a length exceeds its limit.
    fn check_length(&mut self, what: &'static str, length: usize, limit: usize) {
        if length > limit && self.refused.is_none() {
            self.refused = Some(KeyValueError::TooLarge { what, length, limit });
        }
    }

    /// Returns true if the batch only deletes rows.
    pub(super) fn is_deletion(&self) -> bool {
        self.rows.values().all(Option::is_none)
    }

    /// Returns true if the batch can be written on a nearly full disk.
    pub(super) const fn is_important(&self) -> bool {
        self.uses_reserve
    }

    /// Returns an estimate of the bytes that the database and the journal write for the batch.
    pub(super) fn disk_size(&self) -> u64 {
        let sizes = self.rows.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len));
        sizes.map(|size| 2 * size + ROW_OVERHEAD).sum::<usize>().try_into().unwrap_or(u64::MAX)
    }

    /// Returns the changes, or the recorded error if a row is too large.
    pub(super) fn into_changes(self) -> Result<EncodedChanges, KeyValueError> {
        if let Some(error) = self.refused {
            return Err(error);
        }
        let mut changes = EncodedChanges::default();
        self.rows.iter().for_each(|(key, value)| changes.push(key, value.as_deref()));
        Ok(changes)
    }
}
