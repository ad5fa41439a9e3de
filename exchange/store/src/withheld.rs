//! Content that the owner has removed on purpose, and that retrievals must not bring back.
//!
//! The store remembers fingerprints of the root and of its blocks. A discardable staging area, which holds retrieved
//! content, cannot commit a ref with such a root. The store forgets the fingerprints when the content is complete again
//! after another commit, or after a retrieval with a [`RetrievalPermit`].
//!
//! A row has a number as its key, and up to 512 fingerprints of 8 bytes as its value.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use pop_dag::Cid;

use crate::error::{Error, KeyValueError};
use crate::reachable::{BlockKey, ReachableBlocks, block_key};
use crate::refs;
use crate::state::{Batch, KeyValueStore, VALUE_LIMIT};
use crate::store::{Store, StoreInner};

/// The table for roots, and how many it keeps. The names have no prefix `store/`, because the rows do not depend on the
/// stored blocks.
const ROOTS: (&str, usize) = ("withheld-roots", 100_000);
/// The table for the blocks below them, and how many it keeps: 400 GiB in blocks of 1 MiB, in 10 MiB of memory.
const BLOCKS: (&str, usize) = ("withheld-blocks", 400_000);
/// The number of fingerprints in a row.
const ROW: usize = VALUE_LIMIT / size_of::<Fingerprint>();

/// The start of the SHA-256 digest of a multihash.
type Fingerprint = [u8; 8];

/// A permit to retrieve a withheld root, until it is dropped.
#[must_use]
pub struct RetrievalPermit {
    inner: Arc<StoreInner>,
    root: Fingerprint,
}

/// The withheld roots and blocks of a store.
pub(crate) struct WithheldBlocks {
    /// The roots, and the blocks below them. They are apart, so that one large DAG does not push out other roots.
    queues: [FingerprintQueue; 2],
    /// The root of each [`RetrievalPermit`].
    permits: Vec<Fingerprint>,
}

/// A set of fingerprints with a limit, at which it forgets the oldest ones.
struct FingerprintQueue {
    table: &'static str,
    limit: usize,
    rows: BTreeMap<u64, Vec<Fingerprint>>,
    row_of: HashMap<Fingerprint, u64>,
    /// The rows that differ from those on disk.
    unsaved: BTreeSet<u64>,
}

impl Store {
    /// Durably withholds a root and those of its blocks that no other ref contains: retrievals cannot commit them as
    /// refs any more. The blocks are read from `stored_in`, which can be this store. Call it before [`Store::remove`].
    ///
    /// The store remembers the last 100,000 roots and the last 400,000 blocks. On a full disk, it writes them later.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn withhold(&self, root: &Cid, stored_in: &Self) -> Result<(), Error> {
        // The entries come last, so that they are forgotten last: the URLs of websites contain them.
        let entries = stored_in.get_ref(root)?.map(|found| found.keys).unwrap_or_default();
        let reachable = ReachableBlocks::find(&[*root], &*stored_in.inner)?.blocks;
        let keys = reachable.into_keys().take(BLOCKS.1).chain(entries.iter().map(|key| block_key(&key.cid)));
        let own = u32::from(refs::load_meta(&self.inner.state, root)?.is_some());
        let mut below = Vec::new();
        for key in keys {
            if self.inner.index.get(&key).is_none_or(|entry| entry.refs <= own) {
                below.push(fingerprint(&key));
            }
        }
        let _ops = self.inner.ops.lock();
        self.inner.check_open()?;
        {
            let [roots, blocks] = &mut self.inner.withheld.lock().queues;
            roots.add(&[fingerprint(&block_key(root))]);
            blocks.add(&below);
        }
        self.inner.save_withheld()
    }

    /// Returns whether a root or block is withheld. Does not access the disk.
    pub fn is_withheld(&self, cid: &Cid) -> bool {
        self.inner.withheld.lock().contains(&fingerprint(&block_key(cid)))
    }

    /// Lets retrievals commit a withheld root until the permit is dropped, because the owner has asked for it. Does not
    /// access the disk.
    pub fn permit_retrieval(&self, root: &Cid) -> RetrievalPermit {
        let root = fingerprint(&block_key(root));
        self.inner.withheld.lock().permits.push(root);
        RetrievalPermit { inner: self.inner.clone(), root }
    }
}

impl StoreInner {
    /// Returns whether a root has a [`RetrievalPermit`].
    pub(crate) fn is_permitted(&self, root: &Cid) -> bool {
        self.withheld.lock().permits.contains(&fingerprint(&block_key(root)))
    }

    /// Returns whether a retrieval must not commit a root.
    pub(crate) fn is_refused(&self, root: &Cid) -> bool {
        let is_withheld = self.withheld.lock().contains(&fingerprint(&block_key(root)));
        is_withheld && !self.is_permitted(root)
    }

    /// Stops withholding blocks. [`Self::save_withheld`] makes this durable.
    pub(crate) fn forget_withheld<'a>(&self, keys: impl Iterator<Item = &'a BlockKey>) {
        if self.withheld.lock().queues.iter().all(|queue| queue.rows.is_empty()) {
            return;
        }
        let fingerprints: Vec<Fingerprint> = keys.map(|key| fingerprint(key)).collect();
        self.withheld.lock().queues.iter_mut().for_each(|queue| queue.remove(&fingerprints));
    }

    /// Writes the changed rows, unless the disk is full. The caller must hold the lock `ops`.
    pub(crate) fn save_withheld(&self) -> Result<(), Error> {
        let mut batch = Batch::new();
        self.withheld.lock().queues.iter().for_each(|queue| queue.put_unsaved(&mut batch));
        if batch.is_empty() {
            return Ok(());
        }
        match self.state.apply(batch) {
            Ok(()) => self.withheld.lock().queues.iter_mut().for_each(|queue| queue.unsaved.clear()),
            // Removing content is the way out of a full disk.
            Err(error) if error.is_full() => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

impl WithheldBlocks {
    /// Reads the withheld roots and blocks.
    pub(crate) fn load(state: &KeyValueStore) -> Result<Self, KeyValueError> {
        let load = |(table, limit)| FingerprintQueue::load(state, table, limit);
        Ok(Self { queues: [load(ROOTS)?, load(BLOCKS)?], permits: Vec::new() })
    }

    fn contains(&self, fingerprint: &Fingerprint) -> bool {
        self.queues.iter().any(|queue| queue.row_of.contains_key(fingerprint))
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
    fn add(&mut self, fingerprints: &[Fingerprint]) {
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

    fn remove(&mut self, fingerprints: &[Fingerprint]) {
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
    fn put_unsaved(&self, batch: &mut Batch) {
        for number in &self.unsaved {
            match self.rows.get(number) {
                Some(row) => batch.set_row(self.table, &number.to_be_bytes(), row.as_flattened().to_vec()),
                None => batch.delete_row(self.table, &number.to_be_bytes()),
            }
        }
    }
}

impl Drop for RetrievalPermit {
    fn drop(&mut self) {
        let permits = &mut self.inner.withheld.lock().permits;
        if let Some(at) = permits.iter().position(|root| *root == self.root) {
            permits.swap_remove(at);
        }
    }
}

impl std::fmt::Debug for RetrievalPermit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RetrievalPermit").finish_non_exhaustive()
    }
}

/// Returns the fingerprint of a block. The multihash is hashed again, because an identity hash is not random.
fn fingerprint(key: &[u8]) -> Fingerprint {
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
