//! Content that the owner has removed on purpose, and that retrievals must not bring back.
//!
//! The store remembers fingerprints of the root and of its blocks.
//!
//! A row has a number as its key, and up to 512 fingerprints of 8 bytes as its value.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::error::KeyValueError;
use crate::state::{Batch, KeyValueStore, VALUE_LIMIT};

/// The table for roots, and how many it keeps. The names have no prefix `store/`, because the rows do not depend on the
/// stored blocks.
const ROOTS: (&str, usize) = ("withheld-roots", 100_000);
/// The table for the blocks below them, and how many it keeps: 400 GiB in blocks of 1 MiB, in 10 MiB of memory.
pub(crate) const BLOCKS: (&str, usize) = ("withheld-blocks", 400_000);
/// The number of fingerprints in a row.
const ROW: usize = VALUE_LIMIT / size_of::<Fingerprint>();

/// The start of the SHA-256 digest of a multihash.
pub type Fingerprint = [u8; 8];

/// The withheld roots and blocks of a store.
pub(crate) struct WithheldBlocks {
    /// The roots, and the blocks below them. They are apart, so that one large DAG does not push out other roots.
    pub(crate) queues: [FingerprintQueue; 2],
    /// The root of each [`RetrievalPermit`](crate::RetrievalPermit).
    pub(crate) permits: Vec<Fingerprint>,
}

/// A set of fingerprints with a limit, at which it forgets the oldest ones.
pub(crate) struct FingerprintQueue {
    table: &'static str,
    limit: usize,
    pub(crate) rows: BTreeMap<u64, Vec<Fingerprint>>,
    row_of: HashMap<Fingerprint, u64>,
    /// The rows that differ from those on disk.
    pub(crate) unsaved: BTreeSet<u64>,
}

impl WithheldBlocks {
    /// Reads the withheld roots and blocks.
    pub(crate) fn load(state: &KeyValueStore) -> Result<Self, KeyValueError> {
        let load = |(table, limit)| FingerprintQueue::load(state, table, limit);
        Ok(Self { queues: [load(ROOTS)?, load(BLOCKS)?], permits: Vec::new() })
    }

    pub(crate) fn contains(&self, fingerprint: &Fingerprint) -> bool {
        self.queues.iter().any(|queue| queue.row_of.contains_key(fingerprint))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queues.iter().all(|queue| queue.rows.is_empty())
    }
}

impl FingerprintQueue {
    fn load(state: &KeyValueStore, table: &'static str, limit: usize) -> Result<Self, KeyValueError> {
        let (mut rows, mut row_of) = (BTreeMap::new(), HashMap::new());
        for (key, value) in state.scan(table, &[])? {
            let invalid = |_| KeyValueError::Row { table, what: "its key is not a number".to_owned() };
            let number = u64::from_be_bytes(key.try_into().map_err(invalid)?);
            let row: Vec<Fingerprint> = value.as_chunks().0.to_vec();
            row_of.extend(row.iter().map(|fingerprint| (*fingerprint, number)));
            rows.insert(number, row);
        }
        Ok(Self { table, limit, rows, row_of, unsaved: BTreeSet::new() })
    }

    /// Adds fingerprints as the newest ones.
    pub(crate) fn add(&mut self, fingerprints: &[Fingerprint]) {
        for fingerprint in fingerprints {
            self.remove(std::slice::from_ref(fingerprint));
            let last = self.rows.last_key_value();
            let number = last.map_or(0, |(number, row)| number.saturating_add(u64::from(row.len() >= ROW)));
            self.rows.entry(number).or_default().push(*fingerprint);
            self.row_of.insert(*fingerprint, number);
            self.unsaved.insert(number);
            if self.row_of.len() > self.limit {
                let oldest = self.rows.values().next().and_then(|row| row.first()).copied();
                self.remove(oldest.as_slice());
            }
        }
    }

    pub(crate) fn remove(&mut self, fingerprints: &[Fingerprint]) {
        for fingerprint in fingerprints {
            let Some(number) = self.row_of.remove(fingerprint) else { continue };
            let row = self.rows.entry(number).or_default();
            row.retain(|other| other != fingerprint);
            if row.is_empty() {
                self.rows.remove(&number);
            }
            self.unsaved.insert(number);
        }
    }

    /// Adds the changed rows to a batch.
    pub(crate) fn put_unsaved(&self, batch: &mut Batch) {
        for number in &self.unsaved {
            match self.rows.get(number) {
                Some(row) => batch.set_row(self.table, &number.to_be_bytes(), row.as_flattened().to_vec()),
                None => batch.delete_row(self.table, &number.to_be_bytes()),
            }
        }
    }
}

/// Returns the fingerprint of a block. The multihash is hashed again, because an identity hash is not random.
pub(crate) fn fingerprint(key: &[u8]) -> Fingerprint {
    crate::bytes_at::array_at(&pop_dag::hash::sha256(key), 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_fingerprints_are_forgotten_at_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        let state = KeyValueStore::open(dir.path()).unwrap();
        let mut queue = FingerprintQueue::load(&state, "test", 1000).unwrap();
        let all: Vec<Fingerprint> = (0..2000).map(u64::to_be_bytes).collect();
        for part in [&all[..1500], &all[500..501], &all[1500..]] {
            queue.add(part);
            let mut batch = Batch::new();
            queue.put_unsaved(&mut batch);
            state.apply(batch).unwrap();
        }
        let loaded = FingerprintQueue::load(&state, "test", 1000).unwrap();
        let kept: Vec<Fingerprint> = loaded.rows.into_values().flatten().collect();
        assert_eq!(kept, [&all[1001..1500], &all[500..501], &all[1500..]].concat());
    }
}
