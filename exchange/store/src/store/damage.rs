//! What happens to a damaged block, wherever it is noticed.
//!
//! 1. The read that notices it fails, and marks it in the index. That needs neither a lock nor the disk. From then on,
//!    the block is invisible, and a put replaces its record and keeps its refs.
//! 2. If no put comes first, [`Store::drop_damaged`] deletes it durably, and its refs become incomplete. Because the
//!    links of a damaged block are unknown, all ref counts are recomputed. Only this step blocks other operations.
//!
//! A mark that a crash loses is set again by the next read.

use std::collections::{HashMap, HashSet};

use bytes::Bytes as Buf;
use parking_lot::Mutex;
use pop_dag::Cid;

use super::{Store, StoreInner};
use crate::error::Error;
use crate::index::BlockLocation;
use crate::reachable::{BlockKey, BlockLookup, ReachableBlocks, block_key, raw_cid};
use crate::record;
use crate::refs::{self, RefMeta, names};
use crate::state::Batch;

/// The table with the IDs of the pinned refs that damage has made incomplete. Outdated rows are deleted when it is read.
const DAMAGED_REFS: &str = "store/damaged-ref";
/// The number of dropped blocks that are remembered for the next verification. Further ones are only counted.
const MAX_UNREPORTED: usize = 1024;

/// A block that was lost because its data is damaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedBlock {
    /// The CID of the block with the raw codec, because the store knows only multihashes.
    pub cid: Cid,
    /// The ID of the segment.
    pub segment: u32,
    /// The offset of its record in the segment.
    pub offset: u64,
    /// The refs that contained it and are now incomplete.
    pub refs: Vec<Cid>,
}

impl Store {
    /// Returns the number of damaged blocks that were found since the store was opened. Does not block.
    pub fn damage_count(&self) -> u64 {
        self.inner.index.damage_count().saturating_add(self.inner.objects.damage_count())
    }

    /// Durably deletes the damaged blocks that reads have found and no put has replaced, and makes their refs
    /// incomplete. If there are any, this traverses all refs. [`Self::verify`] and [`Self::close`] do it too.
    ///
    /// # Errors
    /// The store is closed, the disk lacks even the reserved space, or an I/O error occurs. The blocks stay invisible.
    pub fn drop_damaged(&self) -> Result<Vec<DamagedBlock>, Error> {
        let dropped = self.inner.drop_damaged()?;
        let mut unreported = self.inner.unreported_damage.lock();
        let room = MAX_UNREPORTED.saturating_sub(unreported.len());
        unreported.extend(dropped.iter().take(room).cloned());
        Ok(dropped)
    }

    /// Returns the pinned roots that are incomplete because damaged blocks were dropped, also before a restart.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn damaged_roots(&self) -> Result<Vec<Cid>, Error> {
        let (state, _rows) = (&self.inner.state, self.inner.rows.lock());
        let (mut roots, mut outdated) = (Vec::new(), Batch::new());
        for (id, _) in state.scan(DAMAGED_REFS, &[])? {
            let meta = Cid::try_from(id.as_slice()).map_or(Ok(None), |root| refs::load_meta(state, &root))?;
            match meta.filter(|meta| meta.pinned && !meta.complete) {
                Some(meta) => roots.push(meta.root),
                None => outdated.delete_row(DAMAGED_REFS, &id),
            }
        }
        if !outdated.is_empty() {
            state.apply_unsynced(outdated)?;
        }
        Ok(roots)
    }

    /// Reads all blocks below a root, and returns whether they are stored and have valid checksums.
    pub fn is_intact(&self, root: &Cid) -> bool {
        let is_readable = |key: &BlockKey| {
            matches!(raw_cid(key).and_then(|cid| self.inner.read_cid(&cid, |_, _| true)), Ok(Some(_)))
        };
        ReachableBlocks::find(&[*root], &*self.inner)
            .is_ok_and(|reachable| reachable.is_complete() && reachable.blocks.keys().all(is_readable))
    }
}

impl StoreInner {
    /// Drops the blocks that are marked as damaged, and updates their refs.
    pub(crate) fn drop_damaged(&self) -> Result<Vec<DamagedBlock>, Error> {
        if self.index.damaged().is_empty() {
            return Ok(Vec::new());
        }
        let _eviction = self.eviction.lock();
        let _ops = self.ops.lock();
        self.check_open()?;
        self.state.check_reserve()?;
        // A read can fail once, for example because of a loose cable.
        self.index.damaged().iter().try_for_each(|(key, entry)| self.confirm_damage(key, entry))?;
        // After the first block was dropped, an error leaves wrong counts that only a rebuild can correct.
        let lost = self.drop_and_recount();
        if lost.is_err() {
            self.index.mark_stale();
        }
        let mut damaged: Vec<DamagedBlock> = lost?.into_values().collect();
        damaged.sort_by_key(|damage| (damage.segment, damage.offset));
        Ok(damaged)
    }

    /// Returns the blocks that [`Store::drop_damaged`] has dropped since the last call, and that a ref still lacks.
    pub(crate) fn take_unreported_damage(&self) -> Vec<DamagedBlock> {
        let mut blocks = std::mem::take(&mut *self.unreported_damage.lock());
        blocks.retain_mut(|block| {
            block.refs.retain(
                |root| matches!(refs::load_meta(&self.state, root), Ok(Some(meta)) if !meta.complete),
            );
            !block.refs.is_empty() && self.index.get(&block_key(&block.cid)).is_none()
        });
        blocks
    }

    /// Drops the marked blocks, and recomputes the ref counts if there were any.
    fn drop_and_recount(&self) -> Result<HashMap<BlockKey, DamagedBlock>, Error> {
        let mut lost = HashMap::new();
        // No put replaces a block while this lock is held.
        let mut writer = self.log.lock();
        for (key, entry) in self.index.damaged() {
            self.index.remove(&key);
            if entry.is_in_place() {
                self.forget_place(&key, &entry);
            }
            self.log.mark_damaged_dead(&mut writer, &entry, record::record_len(key.len(), entry.len));
            self.stagings.lock().values().for_each(|staged| staged.remove_blocks([&key].into_iter()));
            match self.log.append_tombstone(&mut writer, &key, &entry) {
                // Without the tombstone, a rebuild may find the block again, until the next read of it.
                Err(error) if error.is_full() => {}
                other => other?,
            }
            let (cid, BlockLocation { segment, offset, .. }) = (raw_cid(&key)?, entry);
            lost.insert(key, DamagedBlock { cid, segment, offset, refs: Vec::new() });
        }
        drop(writer);
        if lost.is_empty() {
            return Ok(lost);
        }
        // The tombstones must be durable first. Otherwise a rebuild could find the block in a hint and mark the ref as
        // complete again.
        self.log.sync()?;
        self.recount_refs(&mut lost)?;
        Ok(lost)
    }

    /// Recomputes the ref counts of all blocks, and updates the refs of lost blocks.
    fn recount_refs(&self, lost: &mut HashMap<BlockKey, DamagedBlock>) -> Result<(), Error> {
        let _rows = self.rows.lock();
        let (mut batch, mut pairs) = (Batch::new().use_reserve(), Vec::new());
        let mut counts: HashMap<BlockKey, u32> = HashMap::new();
        for old in refs::metas(&self.state) {
            let old = old?;
            let watched = LostBlockTracker { inner: self, lost, met: Mutex::default() };
            let reachable = ReachableBlocks::find(&[old.root], &watched)?;
            let met = watched.met.into_inner();
            for key in reachable.blocks.keys() {
                let count = counts.entry(key.clone()).or_default();
                *count = count.saturating_add(1);
            }
            // The traversal may have found further damage, which makes the ref incomplete too.
            if met.is_empty() && (!old.complete || reachable.missing.is_none()) {
                self.update_ref_blocks(&old, &old, &reachable)?;
                continue;
            }
            let new = RefMeta {
                complete: reachable.missing.is_none() && old.complete,
                size: reachable.size(),
                ..old.clone()
            };
            self.update_ref_blocks(&old, &new, &reachable)?;
            if !new.complete {
                names::update_completeness(&self.state, &mut batch, &new.root, &reachable, self)?;
            }
            if old.complete && !new.complete {
                note_damaged_ref(&mut batch, &new);
            }
            refs::put_meta(&mut batch, &new)?;
            for key in met {
                if let Some(damage) = lost.get_mut(&key) {
                    damage.refs.push(new.root);
                }
            }
            pairs.push((old, new));
        }
        let pairs: Vec<_> = pairs.iter().map(|(old, new)| (Some(old), Some(new))).collect();
        self.apply_with_cache(batch, &pairs)?;
        self.write_ref_counts(&counts)
    }

    /// Updates the list of blocks that an incomplete ref contains.
    fn update_ref_blocks(
        &self,
        old: &RefMeta,
        new: &RefMeta,
        reachable: &ReachableBlocks,
    ) -> Result<(), Error> {
        if new.complete {
            return Ok(());
        }
        let id = refs::ref_id(&new.root);
        if !old.complete {
            let members = self.already_counted_blocks(old)?;
            self.remove_ref_blocks(&id, members.keys().filter(|key| !reachable.blocks.contains_key(*key)));
        }
        reachable.blocks.iter().for_each(|(key, len)| self.index.add_ref_block(&id, key, *len));
        Ok(())
    }

    /// Writes the ref counts of all blocks, and drops blocks without refs.
    fn write_ref_counts(&self, counts: &HashMap<BlockKey, u32>) -> Result<(), Error> {
        let mut unheld = Vec::new();
        for (key, entry) in self.index.blocks() {
            let refs = counts.get(&key[..]).copied().unwrap_or(0);
            if refs != entry.refs {
                self.update_ref_count(&key, |_| refs);
            }
            if refs == 0 {
                unheld.push(key.into());
            }
        }
        self.drop_unused(unheld.into_iter()).map(drop)
    }
}

/// Access to stored blocks that also records which of the lost blocks are needed.
struct LostBlockTracker<'a> {
    inner: &'a StoreInner,
    lost: &'a HashMap<BlockKey, DamagedBlock>,
    met: Mutex<HashSet<BlockKey>>,
}

impl BlockLookup for LostBlockTracker<'_> {
    fn block_len(&self, key: &[u8]) -> Result<Option<u32>, Error> {
        if let Some((key, _)) = self.lost.get_key_value(key) {
            self.met.lock().insert(key.clone());
        }
        self.inner.block_len(key)
    }

    fn block_data(&self, key: &[u8]) -> Result<Option<Buf>, Error> {
        self.inner.block_data(key)
    }
}

/// Adds to a batch that damage has made a ref incomplete, if it is pinned.
pub(crate) fn note_damaged_ref(batch: &mut Batch, meta: &RefMeta) {
    if meta.pinned {
        batch.set_row(DAMAGED_REFS, &refs::ref_id(&meta.root), Vec::new());
    }
}
