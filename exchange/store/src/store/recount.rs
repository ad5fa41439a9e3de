//! Counting the refs of all blocks again while the store is open.
//!
//! First all refs are traversed and their changed rows are written. Only then does memory change, so an error leaves the
//! store as it was.

use std::collections::{HashMap, HashSet};

use bytes::Bytes as Buf;
use parking_lot::Mutex;
use pop_dag::Cid;

use super::StoreInner;
use crate::block_set::BlockSet;
use crate::error::Error;
use crate::index::Doubts;
use crate::reachable::{BlockKey, BlockLookup, ReachableBlocks};
use crate::refs::damaged::{DAMAGED_REFS, note_damaged_ref};
use crate::refs::{self, RefMeta, names, unlisted};
use crate::state::Batch;

/// The reason why blocks are lost.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Loss {
    /// They are damaged, so their refs need a repair.
    #[default]
    Damage,
    /// The owner has denied them.
    Denial,
}

/// The result of a traversal of all refs.
#[derive(Default)]
pub(super) struct Recount {
    /// The blocks that the traversal takes for missing.
    lost: HashSet<BlockKey>,
    loss: Loss,
    /// The roots that contained each of them.
    losers: HashMap<BlockKey, Vec<Cid>>,
    counts: HashMap<BlockKey, u32>,
    /// The new lists of blocks by the IDs of their refs, if they have changed. That of a complete ref is empty.
    members: Vec<(Vec<u8>, BlockSet)>,
    /// The refs whose rows change, before and after.
    changes: Vec<(RefMeta, RefMeta)>,
    doubts: Doubts,
}

impl Recount {
    /// Returns the roots that contained a lost block.
    pub(super) fn take_refs_of(&mut self, key: &[u8]) -> Vec<Cid> {
        self.losers.remove(key).unwrap_or_default()
    }
}

impl StoreInner {
    /// Returns whether a recount would settle some of the [`Doubts`].
    pub(super) fn is_recount_due(&self) -> Result<bool, Error> {
        let unreadable = &self.index.unreadable;
        let doubts = self.index.doubts.lock();
        if doubts.is_overcounted
            || doubts.unread_nodes.iter().any(|key| !unreadable.contains(key))
            || (doubts.holds_all && doubts.unread_nodes.iter().all(|key| unreadable.is_lasting(key)))
        {
            return Ok(true);
        }
        let roots: Vec<Cid> =
            doubts.broken_roots.iter().copied().filter(|_| !doubts.held.is_empty()).collect();
        drop(doubts);
        for root in roots {
            if !refs::load_meta(&self.state, &root)?.is_some_and(|meta| meta.pinned && !meta.complete) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Traverses all refs without the `lost` blocks, and durably writes those that have changed. The caller must hold the
    /// locks `eviction` and `ops` until it has passed the result to [`Self::apply_recount`].
    pub(super) fn recount_refs(&self, lost: HashSet<BlockKey>, loss: Loss) -> Result<Recount, Error> {
        let _rows = self.rows.lock();
        let mut recount = Recount { lost, loss, ..Recount::default() };
        let mut batch = Batch::new().use_reserve();
        for old in refs::metas(&self.state) {
            self.recount_ref(old?, &mut recount, &mut batch)?;
        }
        self.complete_stagings(&mut recount)?;
        let changes: Vec<_> = recount.changes.iter().map(|(old, new)| (Some(old), Some(new))).collect();
        self.apply_with_cache(batch, &changes)?;
        Ok(recount)
    }

    /// Writes the ref counts of all blocks, and drops or holds those without refs.
    pub(super) fn apply_recount(&self, recount: Recount) -> Result<(), Error> {
        let Recount { counts, members, mut doubts, .. } = recount;
        for (id, blocks) in members {
            self.index.ref_blocks(&id).iter().for_each(|(key, _)| self.index.remove_ref_block(&id, key));
            blocks.iter().for_each(|(key, len)| self.index.add_ref_block(&id, key, len));
        }
        let mut unused = Vec::new();
        for (key, entry) in self.index.blocks() {
            let refs = counts.get(&key[..]).copied().unwrap_or(0);
            if doubts.has_gaps() && (refs < entry.refs || self.index.doubts.lock().held.contains(&key[..])) {
                doubts.held.insert(key.clone().into());
            }
            if refs != entry.refs {
                self.update_ref_count(&key, |_| refs);
            }
            if refs == 0 {
                unused.push(key.into());
            }
        }
        *self.index.doubts.lock() = doubts;
        self.drop_unused(unused.into_iter()).map(drop)
    }

    /// Counts the blocks of one ref, and adds the changes of its rows to `batch`.
    fn recount_ref(&self, old: RefMeta, recount: &mut Recount, batch: &mut Batch) -> Result<(), Error> {
        let root = old.root;
        let id = refs::ref_id(&old.root);
        let blocks = RemainingBlocks::new(self, &recount.lost);
        let reachable = ReachableBlocks::find(&[root], &blocks)?;
        let met = std::mem::take(&mut *blocks.met.lock());
        let was_in_doubt = {
            let doubts = self.index.doubts.lock();
            doubts.broken_roots.contains(&root) || doubts.unread_roots.contains(&root)
        };
        let is_restored =
            was_in_doubt && reachable.is_complete() && !unlisted::is_marked(&self.state, &root)?;
        let complete = is_restored || (old.complete && reachable.missing.is_none());
        let is_hit =
            was_in_doubt || !met.is_empty() || !reachable.unread.is_empty() || complete != old.complete;
        let is_damaged = recount.loss == Loss::Damage || was_in_doubt || !reachable.unread.is_empty();
        if is_hit {
            let new = RefMeta { complete, size: reachable.size(), ..old.clone() };
            if !complete {
                names::update_completeness(&self.state, batch, &root, &reachable, &blocks)?;
            }
            if is_damaged && old.complete && !complete {
                note_damaged_ref(batch, &new);
            } else if old.complete {
                // The row of a repaired root stays until it is read.
                batch.delete_row(DAMAGED_REFS, &id);
            }
            refs::put_meta(batch, &new)?;
            recount.changes.push((old.clone(), new));
        }
        if is_hit && is_damaged && old.pinned && reachable.lacks_node {
            recount.doubts.broken_roots.insert(root);
        }
        if self.note_unread_nodes(&reachable, &mut recount.doubts) {
            recount.doubts.unread_roots.insert(root);
        }
        met.into_iter().for_each(|key| recount.losers.entry(key).or_default().push(root));
        for key in reachable.blocks.keys() {
            let count = recount.counts.entry(key.into()).or_default();
            *count = count.saturating_add(1);
        }
        let members = if complete { BlockSet::default() } else { reachable.blocks };
        if (!complete || !old.complete)
            && members != self.index.ref_blocks(&id).into_iter().collect::<BlockSet>()
        {
            recount.members.push((id, members));
        }
        Ok(())
    }

    /// Adds the blocks to the staging areas that were below unreadable nodes when the store was opened.
    fn complete_stagings(&self, recount: &mut Recount) -> Result<(), Error> {
        if self.index.doubts.lock().unread_nodes.is_empty() {
            return Ok(());
        }
        let stagings: Vec<_> = self.stagings.lock().values().cloned().collect();
        for staged in stagings {
            let blocks = RemainingBlocks::new(self, &recount.lost);
            let reachable = ReachableBlocks::find(&staged.roots(), &blocks)?;
            self.note_unread_nodes(&reachable, &mut recount.doubts);
            // Those of other audiences may link to blocks that are only for members.
            if staged.audience.is_members() {
                staged.extend(&reachable.blocks);
            }
        }
        Ok(())
    }

    /// Adds the nodes that a traversal has skipped because of errors of the disk, and returns whether there were any.
    fn note_unread_nodes(&self, reachable: &ReachableBlocks, doubts: &mut Doubts) -> bool {
        let unread: Vec<_> =
            reachable.unread.iter().filter(|key| self.index.unreadable.contains(key)).collect();
        doubts.unread_nodes.extend(unread.iter().copied().cloned());
        !unread.is_empty()
    }
}

/// Access to the stored blocks without the lost ones, which also records which of those are needed.
pub(super) struct RemainingBlocks<'a> {
    inner: &'a StoreInner,
    lost: &'a HashSet<BlockKey>,
    met: Mutex<HashSet<BlockKey>>,
}

impl<'a> RemainingBlocks<'a> {
    pub(super) fn new(inner: &'a StoreInner, lost: &'a HashSet<BlockKey>) -> Self {
        Self { inner, lost, met: Mutex::default() }
    }

    /// Returns whether a traversal has needed a lost block.
    pub(super) fn has_met_any(&self) -> bool {
        !self.met.lock().is_empty()
    }
}

impl BlockLookup for RemainingBlocks<'_> {
    fn block_len(&self, key: &[u8]) -> Result<Option<u32>, Error> {
        let Some(key) = self.lost.get(key) else { return self.inner.block_len(key) };
        self.met.lock().insert(key.clone());
        Ok(None)
    }

    fn block_data(&self, key: &[u8]) -> Result<Option<Buf>, Error> {
        self.inner.block_data(key)
    }
}
