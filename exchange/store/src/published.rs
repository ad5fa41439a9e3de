//! The index of the blocks that published roots contain. It is in memory, and is filled when a block is asked for.
//!
//! A request can name any block, and the store does not know the roots of a block. The annotations of the refs are
//! authoritative.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use pop_dag::Cid;

use crate::reachable::{BlockKey, block_key};
use crate::refs::ref_id;

/// The blocks of published roots, in about 30 bytes each.
#[derive(Default)]
pub(crate) struct PublishedBlocks {
    /// Makes fingerprints. Its key is random, so a client cannot construct a block that passes for another one.
    hasher: RandomState,
    /// The fingerprints of each block and of its root. A pair counts only while its root is in `roots`.
    blocks: BTreeSet<(u64, u64)>,
    /// The number of pairs that were added for each root.
    roots: HashMap<u64, usize>,
    /// The number of pairs of removed roots.
    stale: usize,
    /// The roots whose blocks are not all in the index. `None` until the annotations have been read.
    pub(crate) pending: Option<HashSet<Cid>>,
}

impl PublishedBlocks {
    /// Returns whether a published root is known to contain a block.
    pub(crate) fn contains(&self, cid: &Cid) -> bool {
        let block = self.hasher.hash_one(block_key(cid));
        self.blocks.range((block, 0)..=(block, u64::MAX)).any(|(_, root)| self.roots.contains_key(root))
    }

    /// Adds blocks of a published root.
    pub(crate) fn insert(&mut self, root: &Cid, keys: impl IntoIterator<Item = BlockKey>) {
        let root = self.hasher.hash_one(ref_id(root));
        let count = self.roots.entry(root).or_default();
        for key in keys {
            let is_new = self.blocks.insert((self.hasher.hash_one(key), root));
            *count = count.saturating_add(usize::from(is_new));
        }
    }

    /// Notes that a root was published, or that a published root has got more blocks.
    pub(crate) fn mark_pending(&mut self, root: Cid) {
        if let Some(pending) = &mut self.pending {
            pending.insert(root);
        }
    }

    /// Removes a root. Its pairs are deleted when half of all pairs are stale, because that reads the whole index.
    pub(crate) fn remove(&mut self, root: &Cid) {
        if let Some(pending) = &mut self.pending {
            pending.remove(root);
        }
        let Some(count) = self.roots.remove(&self.hasher.hash_one(ref_id(root))) else { return };
        self.stale = self.stale.saturating_add(count);
        if self.stale > self.blocks.len() / 2 {
            self.blocks.retain(|(_, root)| self.roots.contains_key(root));
            self.stale = 0;
        }
    }
}
