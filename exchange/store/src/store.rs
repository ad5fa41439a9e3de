//! The main interface of the store: reading blocks, managing refs, opening staging areas.
//!
//! The child modules are the operations that take the locks of [`StoreInner`]. The data structures that these locks
//! protect are in the other modules of the crate, and do not know the store.

mod annotations;
pub(crate) mod audience;
mod changes;
mod close;
mod commit;
pub(crate) mod compact;
mod containing;
pub(crate) mod damage;
mod denied_forms;
pub(crate) mod deny;
pub(crate) mod deny_plan;
pub(crate) mod disk_space;
mod download;
pub(crate) mod evict;
pub(crate) mod eviction_guard;
mod format;
pub(crate) mod health;
pub(crate) mod idle;
pub(crate) mod in_place;
mod lend;
mod migrate;
pub(crate) mod objects;
pub(crate) mod open;
pub(crate) mod prices;
mod read_part;
mod recount;
mod removal;
pub(crate) mod repair;
pub(crate) mod reservation;
pub(crate) mod staging;
pub(crate) mod stats;
pub(crate) mod usage;
pub(crate) mod verify;
pub(crate) mod withhold;

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use crate::block_set::BlockSet;
use crate::evict::RefId;
use bytes::Bytes as Buf;
use parking_lot::{Mutex, RwLock};
use pop_dag::{Audience, BlockSource, Cid, SourceError};
use pop_units::ByteCount;

use self::compact::CompactionStats;
use self::damage::DamagedBlock;
use self::open::OpenReport;
use self::staging::Staging;
use crate::buffers::BufferPool;
use crate::cache::{self, CacheState, RefSummary};
use crate::chunk_checksums::ChunkChecksums;
use crate::denials::Denials;
use crate::error::{Error, OpenError};
use crate::index::{BlockLocation, Index};
use crate::log::SegmentLog;
use crate::objects::ObjectLog;
use crate::open_blocks::OpenBlocks;
use crate::options::{Options, SizeLimits};
use crate::reachable::{self, BlockLookup};
use crate::refs::names::{self, Names};
use crate::refs::{self, PreviousRef, Ref, RefMeta};
use crate::staging_state::StagingState;
use crate::state::{Batch, KeyValueStore};
use crate::withheld::WithheldBlocks;

/// The state shared by all handles of a store. Locks must be acquired in the order of the fields. The last ones are
/// held only briefly, and never while waiting for another lock.
pub(crate) struct StoreInner {
    /// Held while open roots are walked, so that a second request waits for the result.
    indexing: Mutex<()>,
    /// Held while blocks of refs are dropped or space is freed, so that only one such operation runs at a time.
    pub(crate) eviction: Mutex<()>,
    /// Held while refs change, so that walks see a consistent set of blocks.
    pub(crate) ops: Mutex<()>,
    /// Held while a ref's row is read, changed and written, and while refs are chosen for eviction.
    pub(crate) rows: Mutex<()>,
    /// Held during a compaction, so that only one runs at a time.
    pub(crate) compaction: Mutex<()>,
    /// Contains the lock of its own writer, which has this position in the lock order.
    pub(crate) objects: ObjectLog,
    /// Contains the writer lock, which has this position in the lock order.
    pub(crate) log: SegmentLog,
    pub(crate) stagings: Mutex<BTreeMap<String, Arc<StagingState>>>,
    /// Refs that are being committed, with their previous state. Their rows may be written before their blocks are
    /// visible.
    pub(crate) committing: Mutex<BTreeMap<Vec<u8>, PreviousRef>>,
    pub(crate) eviction_guards: GuardCounts,
    /// The total expected size of content whose space is reserved in steps.
    pub(crate) expected_size: AtomicU64,
    pub(crate) cache: Mutex<CacheState>,
    /// Changed only while `ops` is held, except for its permits.
    pub(crate) withheld: Mutex<WithheldBlocks>,
    /// Grows after each addition to `withheld` or `own_denials`, and is zero while these have always been empty.
    pub(crate) withheld_version: std::sync::atomic::AtomicU64,
    own_denials: Arc<Denials>,
    /// The deny list of the main store, which replaces that of a second store.
    main_denials: OnceLock<Arc<Denials>>,
    open_blocks: RwLock<OpenBlocks>,
    prices: prices::Prices,
    /// Whether every client counts as a named node.
    shares_cache: AtomicBool,
    pub(crate) index: Index,
    /// The blocks that were dropped as damaged since the last verification.
    pub(crate) unreported_damage: Mutex<Vec<DamagedBlock>>,
    pub(crate) buffers: BufferPool,
    pub(crate) chunk_checksums: ChunkChecksums,
    /// The files that get the leaves of a download instead of the segments.
    download: OnceLock<download::Download>,
    /// The store that evicts for this one when their common disk is full.
    main_store: OnceLock<Weak<StoreInner>>,
    /// The error of the last read of a file in place that has failed.
    last_change: Mutex<Option<String>>,
    checked_pages: lend::CheckedPages,
    pub(crate) state: KeyValueStore,
    pub(crate) report: OpenReport,
    pub(crate) closed: AtomicBool,
    pub(crate) blocks_dir: PathBuf,
    /// The lock file. Dropping it releases the lock.
    pub(crate) _lock: File,
}

/// The number of [`EvictionGuard`](crate::EvictionGuard)s for each protected root.
#[derive(Default)]
pub(crate) struct GuardCounts {
    counts: Mutex<BTreeMap<Vec<u8>, u32>>,
    /// Held by an eviction from the choice of its refs until they are deleted. It comes after the lock `rows`.
    /// Contains the IDs of the refs that the latest eviction has chosen.
    choosing: Mutex<HashSet<Vec<u8>>>,
    /// Held by an eviction until the blocks of these refs are dropped too. It comes before the lock `ops`.
    dropping: Mutex<()>,
}

/// A handle to an open store. All calls block the thread.
#[derive(Clone)]
pub struct Store {
    pub(crate) inner: Arc<StoreInner>,
}

pop_os::thread_safe!(Store { inner });

impl Store {
    /// Opens the store of a repository, creating it if there is none and repairing it after a crash.
    ///
    /// # Errors
    /// Another process has the store open, a newer program has written it, the durable state is damaged, or an I/O
    /// error occurs.
    pub fn open(repo: &Path, options: Options) -> Result<Self, OpenError> {
        let store = Self { inner: Arc::new(open::open(repo, &options)?) };
        store.finish_denials()?;
        Ok(store)
    }

    /// Returns what was repaired and deleted when the store was opened.
    pub fn open_report(&self) -> OpenReport {
        self.inner.report.clone()
    }

    /// Returns a block if a ref contains it, after verifying its checksum. The data of identity CIDs is always available.
    ///
    /// # Errors
    /// The block is damaged, or an I/O error occurs. A damaged block is missing from then on, until it is put again.
    /// After an I/O error, the next call reads the block again.
    pub fn get(&self, cid: &Cid) -> Result<Option<Buf>, Error> {
        if let Some(inline) = pop_dag::identity_data(cid) {
            return Ok(Some(Buf::copy_from_slice(inline)));
        }
        self.inner.read_cid(cid, |_, entry| entry.refs > 0)
    }

    /// The same as [`Self::get`].
    ///
    /// # Errors
    /// As [`Self::get`].
    pub fn get_checked(&self, cid: &Cid) -> Result<Option<Buf>, Error> {
        self.get(cid)
    }

    /// Returns true if [`Self::get`] would return the block. Does not access the disk.
    ///
    /// # Errors
    /// None, as the index is in memory.
    pub fn has(&self, cid: &Cid) -> Result<bool, Error> {
        Ok(self.size(cid)?.is_some())
    }

    /// Returns the size of a block if a ref contains it, without accessing the disk.
    ///
    /// # Errors
    /// None, as the index is in memory.
    pub fn size(&self, cid: &Cid) -> Result<Option<ByteCount>, Error> {
        if let Some(inline) = pop_dag::identity_data(cid) {
            return Ok(Some(ByteCount::of(inline)));
        }
        let found = self.inner.find_block(cid, |_, entry| entry.refs > 0);
        Ok(found.map(|entry| ByteCount::new(entry.len.into())))
    }

    /// Returns a counter that changes whenever a block is removed. If it has changed since a block was cached, the block
    /// may no longer be stored.
    pub fn removals(&self) -> u64 {
        self.inner.index.removal_count()
    }

    /// Returns whether a block may have been removed since [`Self::removals`] returned `count`. The removals of nearly all
    /// other blocks do not change the result. Does not block.
    pub fn is_removed_since(&self, cid: &Cid, count: u64) -> bool {
        self.inner.index.removals.is_removed_since(cid.hash().digest(), count)
    }

    /// Opens the staging area with this name, creating it if it does not exist. The blocks of a new one are only for
    /// [members](Audience::Members), unless they are published.
    ///
    /// # Errors
    /// The name is too long or the store is closed.
    pub fn stage(&self, name: &str) -> Result<Staging, Error> {
        self.open_staging(name, Audience::Members)
    }

    /// Like [`Self::stage`], for blocks that come from a source which every client of `audience` could ask too. The staging area
    /// [adopts](Staging::adopt) only what that audience gets anyway, and its commit opens its blocks to them. It publishes nothing,
    /// and one that exists keeps its audience.
    ///
    /// # Errors
    /// As [`Self::stage`], or a staging area with this name exists for a wider audience.
    pub fn stage_for(&self, name: &str, audience: Audience) -> Result<Staging, Error> {
        let audience = audience.max(Audience::GatewayClients);
        let staging = self.open_staging(name, audience)?;
        if staging.audience() < audience {
            Err(Error::NoStaging { name: name.to_owned() })
        } else {
            Ok(staging)
        }
    }

    fn open_staging(&self, name: &str, audience: Audience) -> Result<Staging, Error> {
        let mut stagings = self.inner.stagings.lock();
        self.inner.check_open()?;
        let staged = match stagings.get(name) {
            Some(staged) => staged.clone(),
            None => {
                let staged = Arc::new(StagingState::new(name, audience, BlockSet::default())?);
                stagings.insert(name.to_owned(), staged.clone());
                staged
            }
        };
        Ok(Staging::new(self.inner.clone(), staged))
    }

    /// Returns the names of the open staging areas.
    pub fn staging_names(&self) -> Vec<String> {
        self.inner.stagings.lock().keys().cloned().collect()
    }

    /// Returns a ref with all its names. [`Self::ref_meta`] is cheaper.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn get_ref(&self, root: &Cid) -> Result<Option<Ref>, Error> {
        let Some(meta) = refs::load_meta(&self.inner.state, root)? else { return Ok(None) };
        let names = names::all(&self.inner.state, root)?;
        Ok(self.inner.last_readable_ref(meta, names).map(|(meta, names)| Ref::from_parts(meta, names)))
    }

    /// Returns a ref with at most `limit` of its names, without reading the others.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn get_ref_with_first_names(&self, root: &Cid, limit: usize) -> Result<Option<Ref>, Error> {
        let Some(meta) = self.ref_meta(root)? else { return Ok(None) };
        Ok(Some(Ref::from_parts(meta, names::first(&self.inner.state, root, limit)?)))
    }

    /// Returns the metadata of a ref, without its names.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn ref_meta(&self, root: &Cid) -> Result<Option<RefMeta>, Error> {
        let meta = refs::load_meta(&self.inner.state, root)?;
        let last_readable = meta.and_then(|meta| self.inner.last_readable_ref(meta, Names::new()));
        Ok(last_readable.map(|(meta, _)| meta))
    }

    /// Returns all refs with their names, the least recently used first.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn refs(&self) -> Result<Vec<Ref>, Error> {
        let mut refs = Vec::new();
        for meta in self.ref_metas()? {
            refs.extend(self.get_ref(&meta.root)?);
        }
        Ok(refs)
    }

    /// Returns the metadata of all refs, the least recently used first.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn ref_metas(&self) -> Result<Vec<RefMeta>, Error> {
        let mut metas = self.scan_ref_metas().collect::<Result<Vec<_>, _>>()?;
        metas.sort_by_key(|found| (found.frequency, found.last_used));
        Ok(metas)
    }

    /// Returns the metadata of all refs in the order of their roots, and reads each when it is needed. It holds no lock, so
    /// refs that change in the meantime may be missing. The caller must stop at the first error.
    pub fn scan_ref_metas(&self) -> impl Iterator<Item = Result<RefMeta, Error>> {
        let readable = |meta| self.inner.last_readable_ref(meta, Names::new()).map(|(meta, _)| meta);
        refs::metas(&self.inner.state)
            .filter_map(move |meta| meta.map(readable).map_err(Error::from).transpose())
    }

    /// Returns the metadata of the pinned refs, in the order of [`Self::ref_metas`], without reading other refs. It leaves out
    /// [unlisted](Self::is_unlisted) ones, which the node keeps only for itself.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn pinned_ref_metas(&self) -> Result<Vec<RefMeta>, Error> {
        let mut metas = self.listed_metas(|summary| summary.pinned_ids.iter().cloned().collect())?;
        let is_unlisted = |meta: &RefMeta| {
            !meta.complete && refs::unlisted::is_kept(&self.inner.state, &meta.root).unwrap_or(true)
        };
        metas.retain(|meta| meta.pinned && !is_unlisted(meta));
        metas.sort_by_key(|meta| (meta.frequency, meta.last_used));
        Ok(metas)
    }

    /// Returns those of [`Self::pinned_ref_metas`] of which every client may get all blocks, and that the node may announce.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn public_pinned_ref_metas(&self) -> Result<Vec<RefMeta>, Error> {
        let mut metas = self.pinned_ref_metas()?;
        metas.retain(|meta| self.view(Audience::Everyone, meta.root).is_whole());
        Ok(metas)
    }

    /// Returns the metadata of up to `limit` complete refs that are not pinned, the last used first, without reading other
    /// refs. Only the last 4,096 are remembered, and those that are deleted are not replaced by earlier ones.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn recent_ref_metas(&self, limit: usize) -> Result<Vec<RefMeta>, Error> {
        let mut metas = self.listed_metas(|summary| {
            summary.recent.iter().rev().take(limit).map(|(_, id)| id.clone()).collect()
        })?;
        // A use that could not be written leaves a second entry.
        let mut seen = HashSet::new();
        metas.retain(|meta| meta.complete && !meta.pinned && seen.insert(cache::ref_id(meta)));
        Ok(metas)
    }

    /// Returns the metadata of the refs that `list` selects.
    fn listed_metas(&self, list: impl FnOnce(&RefSummary) -> Vec<RefId>) -> Result<Vec<RefMeta>, Error> {
        let ids = list(&self.inner.cache.lock().totals);
        let roots = ids.iter().filter_map(|id| Cid::try_from(id.as_bytes()).ok());
        roots.filter_map(|root| self.ref_meta(&root).transpose()).collect()
    }

    /// Durably pins or unpins a ref. Pinned refs are never evicted.
    ///
    /// # Errors
    /// There is no such ref, the store is closed, or an I/O error occurs.
    pub fn set_pinned(&self, root: &Cid, pinned: bool) -> Result<(), Error> {
        let _rows = self.inner.rows.lock();
        self.inner.check_open()?;
        let old = refs::load_meta(&self.inner.state, root)?.ok_or(Error::NoRef { root: *root })?;
        let new = RefMeta { pinned, ..old.clone() };
        let mut batch = Batch::new();
        refs::put_meta(&mut batch, &new)?;
        self.inner.apply_with_cache(batch, &[(Some(&old), Some(&new))])
    }

    /// Durably deletes a ref, and the blocks that no other ref or staging area contains. Returns the total size of
    /// these blocks, or zero if there is no such ref. A response of a zone with this body is deleted too.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn remove(&self, root: &Cid) -> Result<ByteCount, Error> {
        let freed = self.inner.remove(root)?;
        Ok(freed.saturating_add(self.inner.remove_body(root)?))
    }

    /// Compacts one segment, if there is a suitable one: moves its live blocks to another segment and frees the rest.
    /// Unless `force` is set, more than half of the segment must be dead. Other calls can run concurrently. The moved
    /// blocks exist twice for a moment, which may exceed the capacity. If the result is the default, there is nothing
    /// left to compact.
    ///
    /// # Errors
    /// The disk is full, a block is damaged, or an I/O error occurs. No data is lost.
    pub fn compact(&self, force: bool) -> Result<CompactionStats, Error> {
        let share = if force { compact::ANY } else { compact::HALF };
        let stats = self.inner.compact_segment(share, u64::MAX)?;
        Ok(if stats == CompactionStats::default() { self.inner.compact_objects(share, force) } else { stats })
    }

    /// Returns the size of all files with blocks or responses of zones, including dead records.
    pub fn used(&self) -> ByteCount {
        self.inner.log.used()
    }

    /// Returns the maximum total size of the segment files.
    pub fn capacity(&self) -> ByteCount {
        ByteCount::new(self.inner.log.sizes().capacity)
    }

    /// Applies the capacity, segment size and low watermark of `options`. A smaller capacity causes evictions at the next
    /// write.
    pub fn resize(&self, options: &Options) {
        let sizes = SizeLimits::new(options);
        self.inner.log.set_sizes(sizes);
        self.inner.cache.lock().set_block_capacity(ByteCount::new(sizes.block_capacity));
    }

    /// Returns the durable key-value store of the node.
    pub fn state(&self) -> KeyValueStore {
        self.inner.state.clone()
    }

    /// Closes the store: drops staging areas without roots and syncs everything, so that the next open can trust the
    /// index. After that, all handles return [`Error::Closed`] for every change.
    ///
    /// # Errors
    /// An I/O error occurs. The next open then rebuilds the index.
    pub fn close(&self) -> Result<(), Error> {
        // If this fails, the next read of such a block notices it again.
        let _ = self.inner.drop_damaged();
        self.inner.close()
    }
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("blocks", &self.inner.blocks_dir).finish_non_exhaustive()
    }
}

impl BlockSource for Store {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        self.get(cid).map_err(SourceError::new)
    }

    /// Verifies checksums too. Only the first call for a block reads all of it.
    fn read_range(&self, cid: &Cid, range: Range<u64>) -> Result<Option<Buf>, SourceError> {
        if let Some(inline) = pop_dag::identity_data(cid) {
            let [start, end] =
                [range.start, range.end].map(|at| ByteCount::new(at).as_usize().min(inline.len()));
            return Ok(Some(Buf::copy_from_slice(inline.get(start..end).unwrap_or_default())));
        }
        self.inner.read_part(cid, &range, |_, entry| entry.refs > 0).map_err(SourceError::new)
    }

    fn finished_file(&self, root: &Cid) -> Option<PathBuf> {
        self.inner.download.get()?.finish_file(self, root)
    }

    /// Returns a part of a block from the page cache.
    fn try_read_range(&self, cid: &Cid, range: Range<u64>) -> Option<Buf> {
        self.inner.try_read_part(cid, &range)
    }

    fn has(&self, cid: &Cid) -> Result<bool, SourceError> {
        Self::has(self, cid).map_err(SourceError::new)
    }
}

impl StoreInner {
    /// Returns an error if the store was closed.
    pub(crate) fn check_open(&self) -> Result<(), Error> {
        if self.closed.load(Ordering::Acquire) { Err(Error::Closed) } else { Ok(()) }
    }

    /// Returns the last state of a ref in which all its blocks can be read, with its unsaved counters, or `None` if its first
    /// commit has not finished.
    ///
    /// The rows must be read before this call: if their commit has finished in the meantime, its blocks are visible
    /// now.
    fn last_readable_ref(&self, meta: RefMeta, names: Names) -> Option<(RefMeta, Names)> {
        let meta = self.cache.lock().unsaved.add_to(meta);
        match self.committing.lock().get(&refs::ref_id(&meta.root)) {
            Some(before) => before.restore(names),
            None => Some((meta, names)),
        }
    }

    /// Returns the location of a block, or `None` if it does not exist, is damaged or `admit` returns false for it.
    pub(crate) fn find_block(
        &self,
        cid: &Cid,
        admit: impl Fn(&[u8], &BlockLocation) -> bool,
    ) -> Option<BlockLocation> {
        let key = reachable::block_key(cid);
        self.index.get_undamaged(&key).filter(|entry| admit(&key, entry))
    }

    /// Reads a block if `admit` returns true for its location.
    pub(crate) fn read_cid(
        &self,
        cid: &Cid,
        admit: impl Fn(&[u8], &BlockLocation) -> bool,
    ) -> Result<Option<Buf>, Error> {
        let key = reachable::block_key(cid);
        self.read_located(&key, admit, |entry| self.read_block(entry, &key))
    }

    /// Reads a block like [`SegmentLog::read`], from a segment or from a file in place.
    fn read_block(&self, entry: &BlockLocation, key: &[u8]) -> Result<Option<Buf>, Error> {
        if entry.is_in_place() {
            return self.read_in_place(key, &(0..u64::MAX));
        }
        Ok(self.log.read(entry, key)?.inspect(|_| self.index.unreadable.remove(key)))
    }

    /// Looks up the location of a block and calls `read` with it, if `admit` returns true for it. Retries if the block
    /// was moved in the meantime, and marks it if it is damaged or unreadable.
    pub(crate) fn read_located(
        &self,
        key: &[u8],
        admit: impl Fn(&[u8], &BlockLocation) -> bool,
        read: impl Fn(&BlockLocation) -> Result<Option<Buf>, Error>,
    ) -> Result<Option<Buf>, Error> {
        let locate = || self.index.get_undamaged(key).filter(|entry| admit(key, entry));
        let read = |entry: &BlockLocation| {
            let data = read(entry);
            match &data {
                Err(error) if error.is_damage() => self.index.set_damaged(key, entry, true),
                Err(_) if !entry.is_in_place() => self.index.set_unreadable(key, entry),
                Ok(_) | Err(_) => {}
            }
            data
        };
        let Some(entry) = locate() else { return Ok(None) };
        if let Some(data) = read(&entry)? {
            return Ok(Some(data));
        }
        // The block was dropped or moved between the lookup and the read. No block is moved while this lock is held, so
        // a block that is not found now is lost.
        let _writer = self.log.lock();
        let Some(entry) = locate() else { return Ok(None) };
        let data = read(&entry)?;
        if data.is_none() {
            self.index.set_damaged(key, &entry, true);
            let BlockLocation { segment, offset, .. } = entry;
            let what = format!("segment {segment:08x} at {offset}: the record is not that of the block");
            return Err(Error::Damaged { what });
        }
        Ok(data)
    }
}

impl BlockLookup for StoreInner {
    fn block_len(&self, key: &[u8]) -> Result<Option<u32>, Error> {
        Ok(self.index.get(key).map(|entry| entry.len))
    }

    fn block_data(&self, key: &[u8]) -> Result<Option<Buf>, Error> {
        if self.index.get(key).is_some_and(|entry| entry.is_in_place()) {
            return crate::file_places::read_links(&self.state, key);
        }
        match self.read_located(key, |_, _| true, |entry| self.read_block(entry, key)) {
            // A bad sector must not keep a ref from being removed or repaired.
            Err(_) if self.index.unreadable.is_lasting(key) => Ok(None),
            read => read,
        }
    }
}
