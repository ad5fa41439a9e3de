//! Staging areas: named sets of blocks that are not visible in the store until they are committed.
//!
//! A staging area protects all its blocks from deletion, including those that were already stored. A staging area with
//! roots survives a restart, with the blocks that are reachable from the roots.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes as Buf;
use pop_dag::{Audience, Block, BlockSink, BlockSource, Cid, SinkError, SourceError};
use pop_units::ByteCount;

use super::StoreInner;
use super::reservation::{MAX_TRIES, Reservation};
use crate::error::{Error, SpaceLimit};
use crate::index::BlockLocation;
use crate::log::{LogWriter, RESERVE};
use crate::reachable::{BlockKey, BlockLookup, block_key};
use crate::record::{self, NewRecord};
use crate::refs::Ref;
use crate::refs::unlisted::Visibility;
use crate::staging_state::{ROOTS, StagingState, delete_rows, load_roots, root_key};
use crate::state::Batch;

/// Which stored blocks [`Staging::adopt`] may add to a staging area.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockHolders {
    /// Blocks of refs and of discardable staging areas: content that was retrieved or committed.
    Retrieved,
    /// All blocks, including those that the owner has not committed yet.
    Any,
}

/// A handle to a staging area. The staging area stays open under its name when the handle is dropped.
#[derive(Clone)]
pub struct Staging {
    pub(super) inner: Arc<StoreInner>,
    pub(super) staged: Arc<StagingState>,
}

impl Staging {
    pub(crate) fn new(inner: Arc<StoreInner>, staged: Arc<StagingState>) -> Self {
        Self { inner, staged }
    }

    /// Adds a block to the staging area. A block that is already stored is not written again, unless it is damaged,
    /// unreadable or only in a file outside of the store.
    ///
    /// # Errors
    /// The block is too large or denied, the store is full, or an I/O error occurs.
    pub fn put(&self, block: &Block) -> Result<(), Error> {
        if pop_dag::identity_data(block.cid()).is_some() {
            return Ok(());
        }
        if ByteCount::of(block.data()) > pop_dag::MAX_BLOCK {
            return Err(Error::LargeBlock { cid: *block.cid(), size: ByteCount::of(block.data()) });
        }
        self.inner.check_chunk_not_denied(block)?;
        let key = block_key(block.cid());
        if let Some(download) = self.inner.download.get()
            && let Some(place) = download.write(block).map_err(Error::io_error("writing the download"))?
            && self.inner.put_place(&self.staged, &key, &place)?
        {
            return Ok(());
        }
        // This marks a stored copy that is damaged or unreadable.
        let _ = self.inner.block_data(&key);
        let record = NewRecord::new_block(&key, block.data());
        let span = record.record_len();
        let mut outcome = self.put_record(&key, &record);
        for _ in 0..MAX_TRIES {
            let Err(error) = &outcome else { break };
            if !self.make_room(error, span)? {
                break;
            }
            outcome = self.put_record(&key, &record);
        }
        if let Err(Error::Full { limit, .. }) = &outcome {
            self.set_refusal(Some(*limit));
        }
        outcome
    }

    /// Frees the space for a record of `span` bytes that was refused with `error`. Returns whether to try again.
    fn make_room(&self, error: &Error, span: u64) -> Result<bool, Error> {
        let inner = &self.inner;
        let Error::Full { limit, required, .. } = error else { return Ok(false) };
        match limit {
            SpaceLimit::Capacity => {
                let remaining =
                    || self.staged.balance.lock().as_ref().map_or(0, |balance| balance.remaining());
                let fits = || inner.log.available().saturating_add(remaining()) >= span;
                inner.free_space(span.saturating_sub(remaining()), &fits)
            }
            // The log's own check requires the reserve. If the write itself has failed on a disk with space, as for a quota, it is
            // unknown how much is missing.
            SpaceLimit::Disk if required.get() < RESERVE && inner.log.has_disk_space() => Ok(false),
            SpaceLimit::Disk => inner.free_disk_space(span),
        }
    }

    /// Writes a block unless a good copy is stored already, and adds it to the staging area.
    fn put_record(&self, key: &BlockKey, record: &NewRecord<'_>) -> Result<(), Error> {
        let mut writer = self.inner.log.lock();
        self.inner.check_open()?;
        self.staged.check_open()?;
        self.inner.check_not_denied(key)?;
        let is_unreadable = self.inner.index.unreadable.contains(key);
        if is_unreadable || self.inner.index.get_undamaged(key).is_none_or(|entry| entry.is_in_place()) {
            let balance = self.staged.balance.lock().clone();
            let append = |writer: &mut LogWriter| self.inner.log.append(writer, record);
            let entry = match balance {
                Some(balance) => {
                    balance.append_with(&self.inner.log, &mut writer, record.record_len(), append)?
                }
                None => append(&mut writer)?,
            };
            if is_unreadable {
                self.prove_replacement(key, &entry)
                    .inspect_err(|_| self.inner.log.mark_dead(&mut writer, &entry, record.record_len()))?;
            }
            if let Some(damaged) = self.inner.index.get(key) {
                self.inner.index.update(key, |old| BlockLocation { refs: old.refs, ..entry });
                self.inner.index.set_damaged(key, &entry, false);
                // Its row stays until the next start, because the record is not durable yet.
                self.inner.subtract_in_place(&damaged);
                self.inner.log.mark_damaged_dead(
                    &mut writer,
                    &damaged,
                    record::record_len(key.len(), damaged.len),
                );
            } else {
                self.inner.index.insert(key, entry);
            }
        }
        self.staged.add_block(key, record.payload_len());
        Ok(())
    }

    /// Syncs and reads the new record of an unreadable block, because the old one may be intact.
    fn prove_replacement(&self, key: &[u8], entry: &BlockLocation) -> Result<(), Error> {
        self.inner.log.sync()?;
        let lost = || Error::Damaged { what: "a record is lost after a failed sync".to_owned() };
        self.inner.log.read(entry, key)?.map(drop).ok_or_else(lost)
    }

    /// Adds a block that is already stored, without reading it, and returns its size. Returns `None` if it is not
    /// stored, unreadable, not selected by `holders`, or not for the [audience](Self::audience).
    ///
    /// # Errors
    /// The staging area is closed, or an I/O error occurs.
    pub fn adopt(&self, cid: &Cid, holders: BlockHolders) -> Result<Option<ByteCount>, Error> {
        let key = block_key(cid);
        if self.inner.check_places(&key).is_err() || self.inner.index.unreadable.contains(&key) {
            return Ok(None);
        }
        // In this order, because a commit opens its blocks before it ends its staging area.
        let audience = self.inner.rights_of(self.staged.audience);
        let is_allowed = audience.is_members()
            || self.staged.contains(&key)
            || self.inner.is_staged_for(&key, audience)
            || self.inner.is_open(audience, cid, cid);
        if !is_allowed {
            return Ok(None);
        }
        // No block is dropped while this lock is held.
        let _writer = self.inner.log.lock();
        self.inner.check_open()?;
        self.staged.check_open()?;
        let Some(entry) = self.inner.index.get_undamaged(&key) else { return Ok(None) };
        let is_held = entry.refs > 0
            || self.staged.contains(&key)
            || self.inner.is_staged_in(&key, holders)
            || self.inner.index.doubts.lock().held.contains(&key);
        if !is_held {
            return Ok(None);
        }
        self.staged.add_block(&key, entry.len);
        Ok(Some(ByteCount::new(entry.len.into())))
    }

    /// Allows the store to discard this staging area when it has no handles. `now` is the time of the last use, in
    /// seconds since 1970: the least recently used staging area is discarded first. The setting survives a restart if
    /// the staging area has roots.
    ///
    /// # Errors
    /// The staging area is closed, or an I/O error occurs.
    pub fn set_discardable(&self, now: u64) -> Result<(), Error> {
        let (inner, staged) = (&self.inner, &self.staged);
        // Without roots there is no row, so a retrieval does not have to wait for the commits of others.
        let ops = (!staged.roots().is_empty()).then(|| inner.ops.lock());
        inner.check_open()?;
        staged.check_open()?;
        staged.set_last_used(now);
        if ops.is_none() || staged.roots().is_empty() {
            return Ok(());
        }
        let mut batch = Batch::new();
        staged.put_name_row(&mut batch);
        // After a crash, the previous time is as good.
        Ok(inner.state.apply_unsynced(batch).map(drop)?)
    }

    /// Uses the space of a reservation for blocks that are added later.
    pub fn use_reservation(&self, reservation: &Reservation) {
        *self.staged.balance.lock() = Some(reservation.balance.clone());
    }

    /// Returns a block that this staging area or a ref contains, after verifying its checksum.
    ///
    /// # Errors
    /// The block is damaged, or an I/O error occurs. A damaged block is missing from then on, until it is put again.
    pub fn get(&self, cid: &Cid) -> Result<Option<Buf>, Error> {
        self.inner.read_cid(cid, |key, entry| entry.refs > 0 || self.staged.contains(key))
    }

    /// The same as [`Self::get`].
    ///
    /// # Errors
    /// As [`Self::get`].
    pub fn get_checked(&self, cid: &Cid) -> Result<Option<Buf>, Error> {
        self.get(cid)
    }

    /// Like [`Self::get`], but returns `None` for a block that is damaged or stays unreadable, for callers that fetch what is missing.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn get_undamaged(&self, cid: &Cid) -> Result<Option<Buf>, Error> {
        self.get(cid).or_else(|error| {
            if error.is_damage()
                || matches!(error, Error::FileChanged { .. })
                || self.inner.index.unreadable.is_lasting(&block_key(cid))
            {
                Ok(None)
            } else {
                Err(error)
            }
        })
    }

    /// Returns true if the block belongs to a ref or is staged here, so that [`Self::get`] would return it.
    ///
    /// # Errors
    /// None, as the index is in memory.
    pub fn has(&self, cid: &Cid) -> Result<bool, Error> {
        let found = self.inner.find_block(cid, |key, entry| {
            (entry.refs > 0 || self.staged.contains(key)) && !self.inner.index.unreadable.contains(key)
        });
        Ok(found
            .is_some_and(|entry| !entry.is_in_place() || self.inner.check_places(&block_key(cid)).is_ok()))
    }

    /// Durably sets the roots of the staging area. The blocks below them survive a restart. Syncs the blocks first.
    ///
    /// # Errors
    /// The staging area is closed, or an I/O error occurs.
    pub fn set_roots(&self, roots: &[Cid]) -> Result<(), Error> {
        self.inner.check_open()?;
        self.inner.sync_blocks()?;
        self.set_roots_unsynced(roots)?;
        self.sync_roots()
    }

    /// Sets the roots like [`Self::set_roots`], but they are durable only after the next [`Self::sync`]. This saves the
    /// time of a sync before the first block is put.
    ///
    /// # Errors
    /// The staging area is closed, or an I/O error occurs.
    pub fn set_roots_unsynced(&self, roots: &[Cid]) -> Result<(), Error> {
        let _ops = self.inner.ops.lock();
        self.inner.check_open()?;
        self.staged.check_open()?;
        let (state, name) = (&self.inner.state, self.staged.name.as_str());
        let mut batch = Batch::new();
        delete_rows(state, &mut batch, name)?;
        if !roots.is_empty() {
            self.staged.put_name_row(&mut batch);
        }
        for root in roots {
            batch.set_row(ROOTS, &root_key(name, root), Vec::new());
        }
        state.apply_unsynced(batch)?;
        *self.staged.unsynced_roots.lock() = Some(state.last_sync());
        *self.staged.roots.lock() = roots.to_vec();
        Ok(())
    }

    /// Makes the roots of the staging area durable, unless they already are.
    fn sync_roots(&self) -> Result<(), Error> {
        let unsynced = *self.staged.unsynced_roots.lock();
        if let Some(last) = unsynced {
            self.inner.state.sync_after(last)?;
            // The roots may have been set again in the meantime.
            self.staged.unsynced_roots.lock().take_if(|now| *now == last);
        }
        Ok(())
    }

    /// Returns the saved roots of the staging area.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn roots(&self) -> Result<Vec<Cid>, Error> {
        Ok(load_roots(&self.inner.state, &self.staged.name)?)
    }

    /// Makes the roots and all blocks put so far durable. Concurrent callers share one sync.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn sync(&self) -> Result<(), Error> {
        self.inner.check_open()?;
        self.inner.sync_blocks()?;
        self.sync_roots()
    }

    /// Returns the clients that may get the blocks of this staging area.
    pub fn audience(&self) -> Audience {
        self.staged.audience
    }

    /// Returns whether a block was put or adopted. Unlike [`Self::has`], this does not count the blocks of refs. Does not block.
    pub fn contains(&self, cid: &Cid) -> bool {
        self.staged.contains(&block_key(cid))
    }

    /// Returns the name of the staging area.
    pub fn name(&self) -> &str {
        &self.staged.name
    }

    /// Returns the total size of the blocks in the staging area, each counted once.
    pub fn bytes(&self) -> ByteCount {
        ByteCount::new(self.staged.total_size())
    }

    /// Commits the staging area: makes the blocks that are reachable from the root visible, records the ref and ends
    /// the staging area, in one durable step. Other blocks of the staging area are dropped. After an error, nothing has
    /// changed and the staging area is still open.
    ///
    /// An existing ref of the same root is merged: the names of both are combined, and the result is complete if either
    /// ref was. The commit determines which names are complete. It opens the staged blocks to the [audience](Self::audience), but no
    /// others that they link to.
    ///
    /// # Errors
    /// The ref is marked as complete but a block is missing, the staging area is closed, or an I/O error occurs.
    pub fn commit(self, new_ref: Ref) -> Result<(), Error> {
        self.commit_as(vec![new_ref], Visibility::Listed)
    }

    /// Like [`Self::commit`], but commits several refs in one durable step. Refs of the same root are merged.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub fn commit_all(self, refs: Vec<Ref>) -> Result<(), Error> {
        self.commit_as(refs, Visibility::Listed)
    }

    /// Like [`Self::commit_all`], and [publishes](super::Store::publish) the roots in the same step.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub fn commit_published(self, refs: Vec<Ref>) -> Result<(), Error> {
        self.commit_as(refs, Visibility::Published)
    }

    /// Like [`Self::commit_all`], but refs that do not exist yet are [unlisted](super::Store::is_unlisted), until another kind of
    /// commit has the same root.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub fn commit_unlisted(self, refs: Vec<Ref>) -> Result<(), Error> {
        self.commit_as(refs, Visibility::Unlisted)
    }

    fn commit_as(&self, refs: Vec<Ref>, visibility: Visibility) -> Result<(), Error> {
        self.inner.check_files_not_denied(refs.iter().map(|found| found.root).collect())?;
        self.inner.commit(&self.staged, refs, visibility)
    }

    /// Moves all blocks of `other` into this staging area and ends `other`, including its roots. Every block stays
    /// protected throughout. Does nothing if both are handles to the same staging area. The blocks survive a restart
    /// only if they are reachable from the roots of this staging area, which must be set afterwards.
    ///
    /// # Errors
    /// One of the staging areas is closed or belongs to another store or audience, or an I/O error occurs. In this case, no block
    /// was moved.
    pub fn merge(&self, other: Self) -> Result<(), Error> {
        if !Arc::ptr_eq(&self.inner, &other.inner) || self.audience() != other.audience() {
            return Err(Error::NoStaging { name: other.staged.name.clone() });
        }
        if Arc::ptr_eq(&self.staged, &other.staged) {
            return self.staged.check_open();
        }
        self.inner.merge_stagings(&self.staged, &other.staged)
    }

    /// Drops blocks that are not reachable from the saved roots, unless refs or other staging areas contain them. Does
    /// nothing if a block below the roots is missing or unreadable. The caller must not add blocks concurrently.
    ///
    /// # Errors
    /// The staging area is closed, or an I/O error occurs.
    pub fn drop_unreachable(&self) -> Result<(), Error> {
        self.inner.drop_unreachable(&self.staged)
    }

    /// Ends the staging area and drops its blocks, unless refs or other staging areas contain them.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn discard(self) -> Result<(), Error> {
        self.inner.discard_staging(&self.staged)
    }

    /// Returns the limit for which content was last refused. It tells the cause of an error that has lost its type on its way
    /// through sinks.
    pub fn refusal(&self) -> Option<SpaceLimit> {
        *self.staged.refusal.lock()
    }

    /// Sets what [`Self::refusal`] returns: `None` before an attempt, or a limit for content that was refused before its first block.
    pub fn set_refusal(&self, limit: Option<SpaceLimit>) {
        *self.staged.refusal.lock() = limit;
    }
}

impl std::fmt::Debug for Staging {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Staging").field("name", &self.staged.name).finish_non_exhaustive()
    }
}

impl BlockSource for Staging {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        self.get(cid).map_err(SourceError::new)
    }

    /// Verifies checksums too. Only the first call for a block reads all of it.
    fn read_range(&self, cid: &Cid, range: Range<u64>) -> Result<Option<Buf>, SourceError> {
        let read =
            self.inner.read_part(cid, &range, |key, entry| entry.refs > 0 || self.staged.contains(key));
        read.map_err(SourceError::new)
    }

    fn has(&self, cid: &Cid) -> Result<bool, SourceError> {
        Self::has(self, cid).map_err(SourceError::new)
    }
}

impl BlockSink for Staging {
    fn accept(&mut self, block: Block) -> Result<(), SinkError> {
        self.put(&block).map_err(SinkError::new)
    }
}
