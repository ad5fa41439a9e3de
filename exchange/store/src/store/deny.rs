//! Denying content: its blocks are deleted, and no put stores them again.
//!
//! The index has no denied block, so reads need no check. The list is written before the blocks are deleted, and opening a
//! store finishes a deletion that a crash has interrupted.

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use pop_dag::Cid;
use pop_units::ByteCount;

use super::compact::{ANY, CompactionStats};
use super::deny_plan::DenialPlan;
use super::recount::Loss;
use super::withhold::fingerprint_of;
use super::{Store, StoreInner};
use crate::denials::{Denial, Denials};
use crate::error::Error;
use crate::reachable::{BlockKey, block_key, raw_cid};
use crate::record;
use crate::refs;
use crate::withheld::fingerprint;

/// What [`Store::drop_denied`] has deleted.
#[derive(Debug, Default)]
pub struct DroppedDenied {
    /// The refs that were deleted, because their root is denied.
    pub removed: Vec<Cid>,
    /// The refs that have lost blocks, and are incomplete now.
    pub partial: Vec<Cid>,
    /// The total size of the blocks.
    pub size: ByteCount,
    /// The segments that may still have their bytes.
    segments: HashSet<u32>,
}

impl Store {
    /// Durably puts the blocks of a plan on the deny list, which holds for a [second store](crate::SharedDisk::add_store) too.
    /// From then on they cannot be put. Call [`Self::drop_denied`] for each store next. `now` is in seconds since 1970.
    ///
    /// # Errors
    /// The store is closed, or an I/O error occurs.
    pub fn deny(&self, plan: &DenialPlan, now: u64) -> Result<(), Error> {
        let inner = &*self.inner;
        inner.check_open()?;
        let blocks = Vec::from_iter(plan.blocks.iter().map(|key| fingerprint(key)));
        let roots = Vec::from_iter(plan.roots.iter().map(fingerprint_of));
        inner.own_denials.add(&inner.state, Denial { cid: plan.cid(), since: now }, &blocks, &roots)?;
        inner.withheld_version.fetch_add(1, Ordering::Release);
        let mut has_bodies = false;
        for key in &plan.blocks {
            has_bodies |= !inner.remove_body(&raw_cid(key)?)?.is_zero();
        }
        while has_bodies && !inner.compact_objects(ANY, true).freed.is_zero() {}
        Ok(())
    }

    /// Durably deletes the stored blocks that are denied, and the refs whose root is one. Other refs keep all other blocks. If
    /// there are denied blocks, this traverses all refs.
    ///
    /// # Errors
    /// The store is closed, the disk lacks even the reserved space, or an I/O error occurs.
    pub fn drop_denied(&self) -> Result<DroppedDenied, Error> {
        let inner = &*self.inner;
        let mut dropped = DroppedDenied::default();
        if inner.denials().is_empty() {
            return Ok(dropped);
        }
        // A put that has read the earlier list holds this lock until its block is in the index.
        drop(inner.log.lock());
        let mut keys: HashSet<BlockKey> = HashSet::new();
        for (key, entry) in inner.index.blocks().filter(|(key, _)| inner.denials().find(key).is_some()) {
            dropped.size = dropped.size.saturating_add(ByteCount::new(entry.len.into()));
            dropped.segments.insert(entry.segment);
            keys.insert(key.into());
        }
        if keys.is_empty() {
            return Ok(dropped);
        }
        for meta in refs::metas(&inner.state) {
            let root = meta?.root;
            dropped.removed.extend(keys.contains(&block_key(&root)).then_some(root));
        }
        dropped.removed.iter().try_for_each(|root| inner.remove(root).map(drop))?;
        keys.retain(|key| inner.index.get(key).is_some());
        if !keys.is_empty() {
            // The recount below would take the damage for deliberate.
            self.drop_damaged()?;
            inner.drop_from_refs(&keys, &mut dropped)?;
        }
        Ok(dropped)
    }

    /// Rewrites the segments that still have the bytes of dropped blocks, so that no file of the store has them.
    ///
    /// # Errors
    /// As [`Self::compact`].
    pub fn erase(&self, dropped: &DroppedDenied) -> Result<(), Error> {
        for &segment in &dropped.segments {
            let is_there = || self.inner.log.table().contains_key(&segment);
            while is_there()
                && self.inner.compact_among(&|id| id == segment, ANY, u64::MAX)? != CompactionStats::default()
            {
            }
        }
        Ok(())
    }

    /// Deletes the denied blocks that a crash has left, or that a rebuild has found again.
    ///
    /// # Errors
    /// As [`Self::drop_denied`].
    pub fn finish_denials(&self) -> Result<(), Error> {
        let dropped = self.drop_denied()?;
        // A full disk must not prevent the start. The blocks are gone, and any later compaction frees their bytes.
        let _ = self.erase(&dropped);
        Ok(())
    }

    /// Durably takes content off the deny list, and returns its entry. The deleted blocks do not come back by that.
    ///
    /// # Errors
    /// The store is closed, or an I/O error occurs.
    pub fn end_denial(&self, cid: &Cid) -> Result<Option<Denial>, Error> {
        self.inner.check_open()?;
        let ended = self.inner.own_denials.remove(&self.inner.state, cid)?;
        self.inner.withheld_version.fetch_add(1, Ordering::Release);
        Ok(ended)
    }

    /// Returns the deny list, the oldest entry first. Does not access the disk.
    pub fn denials(&self) -> Vec<Denial> {
        self.inner.denials().list()
    }

    /// Returns whether the deny list has any entry. Does not access the disk.
    pub fn has_denials(&self) -> bool {
        !self.inner.denials().is_empty()
    }

    /// Checks that a block is not denied. Does not access the disk.
    ///
    /// # Errors
    /// [`Error::Denied`], with the content to which the block belongs.
    pub fn check_not_denied(&self, cid: &Cid) -> Result<(), Error> {
        self.inner.check_not_denied(&block_key(cid))
    }

    /// Returns whether a root had content when that was denied, so that it cannot become complete. Does not access the disk.
    pub fn lacks_denied(&self, root: &Cid) -> bool {
        self.inner.denials().affects(root)
    }

    /// Like [`Self::lacks_denied`], but also after the denial has ended, unless the root was complete again and is damaged now.
    pub fn has_lost_denied(&self, root: &Cid) -> bool {
        let is_damaged = || refs::damaged::is_noted_as_damaged(&self.inner.state, root).unwrap_or(true);
        self.lacks_denied(root) || (self.inner.denials().has_affected(root) && !is_damaged())
    }
}

impl StoreInner {
    /// Returns the deny list that applies to this store.
    pub(super) fn denials(&self) -> &Denials {
        self.main_denials.get().unwrap_or(&self.own_denials)
    }

    /// Fails if a block is denied. A put must hold the writer lock from this call until the block is in the index.
    pub(super) fn check_not_denied(&self, key: &[u8]) -> Result<(), Error> {
        self.denials().find(key).map_or(Ok(()), |cid| Err(Error::Denied { cid }))
    }

    /// Drops blocks that refs or staging areas contain, and makes these refs incomplete.
    fn drop_from_refs(&self, keys: &HashSet<BlockKey>, dropped: &mut DroppedDenied) -> Result<(), Error> {
        let _eviction = self.eviction.lock();
        let _ops = self.ops.lock();
        self.check_open()?;
        let mut recount = self.recount_refs(keys.clone(), Loss::Denial)?;
        let mut roots = HashSet::new();
        let mut removed = Vec::new();
        for key in keys {
            roots.extend(recount.take_refs_of(key));
            let mut writer = self.log.lock();
            let Some(entry) = self.index.get(key) else { continue };
            self.index.remove(key);
            self.stagings.lock().values().for_each(|staged| staged.remove_blocks([&key[..]].into_iter()));
            if entry.is_in_place() {
                self.forget_place(key, &entry);
            } else {
                self.log.mark_damaged_dead(&mut writer, &entry, record::record_len(key.len(), entry.len));
                dropped.segments.insert(entry.segment);
                removed.push((key.clone(), entry));
            }
        }
        self.write_tombstones(&removed);
        dropped.partial.extend(roots);
        dropped.partial.sort();
        self.apply_recount(recount)
    }
}
