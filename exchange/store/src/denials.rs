//! The deny list: content that the owner forbids, with the fingerprints of its blocks. It has no limit, and forgets nothing.
//!
//! The key of each row starts with the fingerprint of the denied content. The names of the tables have no prefix `store/`, so
//! backups include them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, RwLock};
use pop_dag::Cid;

use crate::error::KeyValueError;
use crate::reachable::block_key;
use crate::state::{Batch, KeyValueStore, VALUE_LIMIT};
use crate::withheld::{Fingerprint, fingerprint};

/// The table with a row for each denial. Its value is the time as 8 bytes, and the CID.
const DENIALS: &str = "withheld-denials";
/// The table with the fingerprints of the denied blocks.
const BLOCKS: &str = "withheld-denied-blocks";
/// The table with the fingerprints of the roots that have lost blocks. Its rows outlast their denial, as the gaps do.
const ROOTS: &str = "withheld-denied-in";

/// An entry of the deny list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Denial {
    /// The CID that the owner has named.
    pub cid: Cid,
    /// When it was denied, in seconds since 1970.
    pub since: u64,
}

/// The deny list of a node. Its second store uses that of the main store.
pub(crate) struct Denials {
    /// Held during a change, and before `entries`.
    changes: Mutex<()>,
    entries: RwLock<Entries>,
    /// Saves the lock and the hash while the list is empty.
    has_entries: AtomicBool,
}

/// The denials by their fingerprints, and what belongs to them.
struct Entries {
    denials: BTreeMap<Fingerprint, Denial>,
    blocks: Members,
    roots: Members,
}

/// Pairs of the fingerprint of a block and that of a denial. A block can belong to several denials.
struct Members {
    table: &'static str,
    pairs: BTreeSet<(Fingerprint, Fingerprint)>,
}

impl Denials {
    /// Reads the list. A row that cannot be decoded is an error, because its content would be served again.
    pub(crate) fn load(state: &KeyValueStore) -> Result<Self, KeyValueError> {
        let mut denials = BTreeMap::new();
        for (_, value) in state.scan(DENIALS, &[])? {
            let denial = value.split_first_chunk().and_then(|(since, cid)| {
                Some(Denial { cid: Cid::try_from(cid).ok()?, since: u64::from_be_bytes(*since) })
            });
            let denial = denial.ok_or_else(|| invalid_row(DENIALS))?;
            denials.insert(id_of(&denial.cid), denial);
        }
        let blocks = Members::load(state, BLOCKS)?;
        let roots = Members::load(state, ROOTS)?;
        Ok(Self {
            changes: Mutex::new(()),
            has_entries: AtomicBool::new(!denials.is_empty()),
            entries: RwLock::new(Entries { denials, blocks, roots }),
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.has_entries.load(Ordering::Acquire)
    }

    /// Returns the denied content to which a block belongs.
    pub(crate) fn find(&self, key: &[u8]) -> Option<Cid> {
        if self.is_empty() {
            return None;
        }
        let entries = self.entries.read();
        Some(entries.denials.get(&entries.blocks.denials_of(fingerprint(key)).next()?)?.cid)
    }

    /// Returns whether a root has lost blocks to a denial that is on the list.
    pub(crate) fn affects(&self, root: &Cid) -> bool {
        !self.is_empty() && {
            let entries = self.entries.read();
            entries.roots.denials_of(id_of(root)).any(|id| entries.denials.contains_key(&id))
        }
    }

    /// Returns whether a root has lost blocks to any denial, also to one that has ended.
    pub(crate) fn has_affected(&self, root: &Cid) -> bool {
        self.entries.read().roots.denials_of(id_of(root)).next().is_some()
    }

    /// Returns all denials, the oldest first.
    pub(crate) fn list(&self) -> Vec<Denial> {
        let mut denials: Vec<Denial> = self.entries.read().denials.values().copied().collect();
        denials.sort_by_key(|denial| denial.since);
        denials
    }

    /// Durably adds a denial, or adds blocks and roots to one that exists.
    pub(crate) fn add(
        &self,
        state: &KeyValueStore,
        denial: Denial,
        blocks: &[Fingerprint],
        roots: &[Fingerprint],
    ) -> Result<(), KeyValueError> {
        let _changes = self.changes.lock();
        let id = id_of(&denial.cid);
        let mut batch = Batch::new().use_reserve();
        let denial = {
            let entries = self.entries.read();
            entries.blocks.put_new(&mut batch, id, blocks);
            entries.roots.put_new(&mut batch, id, roots);
            entries.denials.get(&id).copied().unwrap_or(denial)
        };
        batch.set_row(DENIALS, &id, [denial.since.to_be_bytes().to_vec(), denial.cid.to_bytes()].concat());
        state.apply(batch)?;
        let mut entries = self.entries.write();
        entries.denials.insert(id, denial);
        entries.blocks.pairs.extend(blocks.iter().map(|block| (*block, id)));
        entries.roots.pairs.extend(roots.iter().map(|root| (*root, id)));
        self.has_entries.store(true, Ordering::Release);
        Ok(())
    }

    /// Durably ends the denial of some content, and returns it.
    pub(crate) fn remove(&self, state: &KeyValueStore, cid: &Cid) -> Result<Option<Denial>, KeyValueError> {
        let _changes = self.changes.lock();
        let id = id_of(cid);
        let mut batch = Batch::new();
        for table in [DENIALS, BLOCKS] {
            state.scan(table, &id)?.iter().for_each(|(key, _)| batch.delete_row(table, key));
        }
        if batch.is_empty() {
            return Ok(None);
        }
        state.apply(batch)?;
        let mut entries = self.entries.write();
        entries.blocks.pairs.retain(|(_, denial)| *denial != id);
        let removed = entries.denials.remove(&id);
        self.has_entries.store(!entries.denials.is_empty(), Ordering::Release);
        Ok(removed)
    }
}

impl Members {
    fn load(state: &KeyValueStore, table: &'static str) -> Result<Self, KeyValueError> {
        let mut pairs = BTreeSet::new();
        for row in state.rows(table, &[]) {
            let (key, value) = row?;
            let id: Fingerprint = *key.first_chunk().ok_or_else(|| invalid_row(table))?;
            let members: &[Fingerprint] = value.as_chunks().0;
            pairs.extend(members.iter().map(|member| (*member, id)));
        }
        Ok(Self { table, pairs })
    }

    fn denials_of(&self, member: Fingerprint) -> impl Iterator<Item = Fingerprint> {
        self.pairs.range((member, [0; 8])..=(member, [u8::MAX; 8])).map(|(_, denial)| *denial)
    }

    /// Adds rows for the members that a denial does not have yet. The key of a row ends with its first member.
    fn put_new(&self, batch: &mut Batch, id: Fingerprint, members: &[Fingerprint]) {
        let new: Vec<Fingerprint> =
            members.iter().copied().filter(|member| !self.pairs.contains(&(*member, id))).collect();
        for row in new.chunks(VALUE_LIMIT / size_of::<Fingerprint>()) {
            batch.set_row(self.table, [id, row[0]].as_flattened(), row.as_flattened().to_vec());
        }
    }
}

fn id_of(cid: &Cid) -> Fingerprint {
    fingerprint(&block_key(cid))
}

fn invalid_row(table: &'static str) -> KeyValueError {
    KeyValueError::Row { table, what: "it is not an entry of the deny list".to_owned() }
}
