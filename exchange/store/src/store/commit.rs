//! Committing, absorbing, trimming and discarding staging areas.
//!
//! A commit takes effect when one durable batch is written to the state. Blocks are synced before that, and the index
//! is updated afterwards. After a crash in between, there is no CLEAN marker, so the next open rebuilds the index.

use std::collections::{BTreeMap, BTreeSet};

use super::StoreInner;
use crate::block_set::BlockSet;
use crate::completeness::CompletenessCheck;
use crate::error::Error;
use crate::file_places::owners;
use crate::index::BlockLocation;
use crate::reachable::{BlockKey, BlockLookup, ReachableBlocks, block_key, raw_cid};
use crate::refs::marks;
use crate::refs::names::{self, NameRow};
use crate::refs::unlisted::{self, Visibility};
use crate::refs::{self, NamedEntry, PreviousRef, Ref, RefMeta};
use crate::staging_state::{self, StagingState};
use crate::state::Batch;

/// A ref that is being committed, with its previous state and its stored blocks.
struct PendingRef {
    meta: RefMeta,
    names: BTreeMap<String, NamedEntry>,
    reached: ReachableBlocks,
    /// The blocks whose ref counts in the index already include this ref.
    counted: AlreadyCounted,
    before: PreviousRef,
}

/// The blocks of a ref that is being committed whose ref counts in the index already include this ref.
enum AlreadyCounted {
    All,
    These(BlockSet),
}

impl AlreadyCounted {
    /// Returns true if the ref count of the block already includes the ref that is being committed.
    fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::These(keys) => keys.contains_key(key),
        }
    }
}

impl StoreInner {
    /// Records refs to blocks of a staging area and ends the staging area, in one durable step.
    pub(crate) fn commit(
        &self,
        staged: &StagingState,
        refs: Vec<Ref>,
        visibility: Visibility,
    ) -> Result<(), Error> {
        self.limit_refs()?;
        let _ops = self.ops.lock();
        self.check_open()?;
        staged.check_open()?;
        let is_retrieval = staged.last_used().is_some();
        if let Some(refused) = refs.iter().find(|found| is_retrieval && self.is_refused(&found.root)) {
            self.end_staging(staged)?;
            return Err(Error::Withheld { root: refused.root });
        }
        let mut united: BTreeMap<Vec<u8>, (RefMeta, BTreeMap<String, NamedEntry>)> = BTreeMap::new();
        for (meta, names) in refs.into_iter().map(Ref::into_parts) {
            match united.get_mut(&refs::ref_id(&meta.root)) {
                Some((known, all)) => {
                    known.merge_with(&meta);
                    all.extend(names);
                }
                None => drop(united.insert(refs::ref_id(&meta.root), (meta, names))),
            }
        }
        let unavailable = self.index.unavailable();
        let pending =
            united.into_values().map(|(meta, names)| self.prepare_ref(meta, names, visibility, &unavailable));
        let mut pending = pending.collect::<Result<Vec<_>, _>>()?;
        self.sync_blocks()?;
        // An earlier sync may have failed and lost blocks.
        let is_needed = |key: &&BlockKey| pending.iter().any(|found| found.reached.blocks.contains_key(key));
        self.index
            .unavailable()
            .difference(&unavailable)
            .filter(is_needed)
            .try_for_each(|key| self.check_readable(key))?;
        let before = |found: &PendingRef| (refs::ref_id(&found.meta.root), found.before.clone());
        *self.committing.lock() = pending.iter().map(before).collect();
        let recorded = self.write_refs(staged, &mut pending, visibility);
        let outcome = recorded.map(|()| pending.iter().for_each(|found| self.increment_counts(found)));
        self.committing.lock().clear();
        outcome?;
        for found in &pending {
            self.note_for_audiences(&found.meta.root, &found.reached);
            let is_whole = found.meta.complete || self.denials().has_affected(&found.meta.root);
            if is_whole && (!is_retrieval || self.is_permitted(&found.meta.root)) {
                self.forget_withheld(found.reached.blocks.keys());
            }
        }
        // The commit is final, and the next one tries again.
        let _ = self.save_withheld();
        self.stagings.lock().remove(&staged.name);
        self.drop_unused(staged.close().into_keys()).map(drop)
    }

    /// Determines which blocks of a ref are stored, and loads its previous state.
    fn prepare_ref(
        &self,
        mut meta: RefMeta,
        mut names: BTreeMap<String, NamedEntry>,
        visibility: Visibility,
        unavailable: &BTreeSet<BlockKey>,
    ) -> Result<PendingRef, Error> {
        let reachable = ReachableBlocks::find(&[meta.root], self)?;
        if let (true, Some(missing)) = (meta.complete, reachable.missing) {
            self.check_not_denied(&block_key(&missing))?;
            return Err(Error::Incomplete { missing });
        }
        let mut marked = unavailable.iter().filter(|key| reachable.blocks.contains_key(key));
        let is_readable = match marked.try_for_each(|key| self.check_readable(key)) {
            Err(Error::Incomplete { .. }) if !meta.complete => false,
            checked => checked.map(|()| true)?,
        };
        meta.complete =
            visibility != Visibility::Unlisted && (meta.complete || (is_readable && reachable.is_complete()));
        meta.size = reachable.size();
        let old = refs::load_meta(&self.state, &meta.root)?;
        let counted = match &old {
            None => AlreadyCounted::These(BlockSet::default()),
            // A complete ref reaches the same blocks as before, because no block is dropped before its ref.
            Some(old) if old.complete && reachable.missing.is_none() => AlreadyCounted::All,
            Some(old) => AlreadyCounted::These(self.already_counted_blocks(old)?),
        };
        let is_complete = meta.complete || old.as_ref().is_some_and(|old| old.complete);
        let mut before = PreviousRef { meta: old, names: BTreeMap::new() };
        let mut completeness = CompletenessCheck::new(self);
        for (name, key) in &mut names {
            let old = names::get_name(&self.state, &meta.root, name)?;
            let was_complete = old.is_some_and(|old| old.complete && old.cid == key.cid);
            key.complete = is_complete
                || was_complete
                || reachable.contains(&key.cid) && completeness.is_complete(&key.cid)?;
            before.names.insert(name.clone(), old);
        }
        Ok(PendingRef { meta, names, reached: reachable, counted, before })
    }

    /// Reads a block that was marked, and returns [`Error::Incomplete`] if it is damaged or stays unreadable.
    fn check_readable(&self, key: &[u8]) -> Result<(), Error> {
        match self.block_data(key) {
            Ok(Some(_)) => Ok(()),
            Err(error) if !error.is_damage() => Err(error),
            Ok(None) | Err(_) => Err(Error::Incomplete { missing: raw_cid(key)? }),
        }
    }

    /// Writes refs to the database, merged with their existing rows, and deletes the rows of the staging area. After
    /// this, the commit is final.
    fn write_refs(
        &self,
        staged: &StagingState,
        pending: &mut [PendingRef],
        visibility: Visibility,
    ) -> Result<(), Error> {
        let (mut batch, mut rows) = (Batch::new(), Vec::with_capacity(pending.len()));
        if visibility == Visibility::Listed && !staged.audience.is_members() {
            // A group of retrievals commits through an empty staging area.
            let may_open = |key: &[u8]| staged.contains(key) || self.is_staged_for(key, staged.audience);
            for PendingRef { meta, reached, .. } in &*pending {
                marks::open(&self.state, &mut batch, &meta.root, staged.audience, reached, &may_open)?;
            }
        }
        let _rows = self.rows.lock();
        for found in &mut *pending {
            // The ref may have been used or pinned since the commit began; other changes need the lock `ops`.
            let is_known = found.before.meta.is_some();
            let old = if is_known { refs::load_meta(&self.state, &found.meta.root)? } else { None };
            if let Some(old) = &old {
                found.meta.merge_with(old);
                found.meta.names = old.names;
            }
            unlisted::update_mark(&mut batch, &found.meta.root, old.is_none(), visibility);
            rows.push(old);
            staged
                .place_owners()
                .iter()
                .for_each(|owner| owners::add_root(&mut batch, *owner, &found.meta.root));
            let added = found.before.names.values().filter(|old| old.is_none()).count();
            found.meta.names = found.meta.names.saturating_add(u64::try_from(added).unwrap_or(0));
            refs::put_meta(&mut batch, &found.meta)?;
            for (name, key) in &found.names {
                names::put_name(&mut batch, &found.meta.root, name, &NameRow::new(key))?;
            }
        }
        staging_state::delete_rows(&self.state, &mut batch, &staged.name)?;
        let pairs = rows.iter().zip(&*pending).map(|(old, found)| (old.as_ref(), Some(&found.meta)));
        self.apply_with_cache(batch, &pairs.collect::<Vec<_>>())
    }

    /// Returns the blocks whose ref counts in the index already include this ref.
    pub(crate) fn already_counted_blocks(&self, meta: &RefMeta) -> Result<BlockSet, Error> {
        if !meta.complete {
            return Ok(self.index.ref_blocks(&refs::ref_id(&meta.root)).into_iter().collect());
        }
        let reachable = ReachableBlocks::find(&[meta.root], self)?;
        if reachable.missing.is_some() {
            // The children of a damaged node keep a count that is one too high until a recount.
            self.index.doubts.lock().is_overcounted = true;
        }
        Ok(reachable.blocks)
    }

    /// Increments the ref count of each block that the ref did not contain before.
    fn increment_counts(&self, pending: &PendingRef) {
        let id = refs::ref_id(&pending.meta.root);
        for (key, len) in pending.reached.blocks.iter() {
            if !pending.counted.contains(key) {
                self.update_ref_count(key, |refs| refs.saturating_add(1));
                if !pending.meta.complete {
                    self.index.add_ref_block(&id, key, len);
                }
            }
        }
        match &pending.counted {
            AlreadyCounted::These(counted) if pending.meta.complete => {
                self.remove_ref_blocks(&id, counted.keys());
            }
            AlreadyCounted::These(_) | AlreadyCounted::All => {}
        }
    }

    /// Removes blocks from the index's list of blocks in an incomplete ref.
    pub(crate) fn remove_ref_blocks<'a>(&self, id: &[u8], keys: impl Iterator<Item = &'a [u8]>) {
        keys.for_each(|key| self.index.remove_ref_block(id, key));
    }

    /// Changes the number of refs that contain a block.
    pub(crate) fn update_ref_count(&self, key: &[u8], change: impl Fn(u32) -> u32) {
        // A compaction may move the block concurrently, so the entry is updated in place.
        if !self.index.update(key, |entry| BlockLocation { refs: change(entry.refs), ..entry }) {
            self.index.mark_stale();
        }
    }

    /// Moves all blocks of `other` to `into` and ends `other`.
    pub(crate) fn merge_stagings(&self, into: &StagingState, other: &StagingState) -> Result<(), Error> {
        let _ops = self.ops.lock();
        self.check_open()?;
        into.check_open()?;
        other.check_open()?;
        let mut batch = Batch::new();
        staging_state::delete_rows(&self.state, &mut batch, &other.name)?;
        self.state.apply(batch)?;
        // A concurrent put either finishes first, so that its block is moved, or fails because the staging area has
        // ended.
        let _writer = self.log.lock();
        into.extend(&other.blocks());
        into.adopt_place_owners(other);
        self.stagings.lock().remove(&other.name);
        other.close();
        Ok(())
    }

    /// Drops the blocks of a staging area that are not reachable from its roots, unless a ref or another staging area
    /// contains them. Does nothing if a block below the roots is missing or unreadable.
    pub(crate) fn drop_unreachable(&self, staged: &StagingState) -> Result<(), Error> {
        let _ops = self.ops.lock();
        self.check_open()?;
        staged.check_open()?;
        let reachable = ReachableBlocks::find(&staged.roots(), self)?;
        if !reachable.is_complete() {
            // An unreadable block may link to any of the other blocks.
            return Ok(());
        }
        let unreached: Vec<BlockKey> =
            staged.blocks().into_keys().filter(|key| !reachable.blocks.contains_key(key)).collect();
        staged.remove_blocks(unreached.iter().map(|key| &key[..]));
        self.drop_unused(unreached.into_iter()).map(drop)
    }

    /// Ends a staging area, and drops the blocks that no ref or other staging area contains.
    pub(crate) fn discard_staging(&self, staged: &StagingState) -> Result<(), Error> {
        let _ops = self.ops.lock();
        self.check_open()?;
        staged.check_open()?;
        self.end_staging(staged)
    }

    /// Like [`Self::discard_staging`], for a caller that holds the lock `ops`.
    fn end_staging(&self, staged: &StagingState) -> Result<(), Error> {
        let mut batch = Batch::new();
        staging_state::delete_rows(&self.state, &mut batch, &staged.name)?;
        self.state.apply(batch)?;
        self.stagings.lock().remove(&staged.name);
        self.drop_unused(staged.close().into_keys()).map(drop)
    }
}
