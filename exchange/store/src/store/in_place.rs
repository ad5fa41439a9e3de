//! Blocks in place: leaves whose bytes stay in the files of the owner, which the store only reads.
//!
//! A file that has changed is no damage. Its blocks keep their refs, because a disk can be plugged in again.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes as Buf;
use pop_dag::{Block, Cid};
use pop_units::ByteCount;

use super::download::Download;
use super::staging::Staging;
use super::{Store, StoreInner};
use crate::error::Error;
use crate::file_places::{self, FilePlace, TABLE};
use crate::index::BlockLocation;
use crate::reachable::{BlockKey, ReachableBlocks, block_key, raw_cid};
use crate::staging_state::StagingState;

/// A handle to the blocks in place of a store. All calls block the thread.
pub struct InPlace<'a>(&'a Store);

/// The files on which a store depends.
#[derive(Debug, Default)]
pub struct FilesInPlace {
    /// Each file, and whether it has changed or moved.
    pub files: BTreeMap<PathBuf, bool>,
    /// The pinned roots that have blocks in them.
    pub roots: Vec<Cid>,
    /// Those of them that need a file that has changed or moved.
    pub changed_roots: Vec<Cid>,
}

impl Staging {
    /// Adds a block to a staging area: without a copy if it has a place.
    ///
    /// # Errors
    /// As [`Staging::put`].
    pub fn put_in_place(&self, block: &Block, place: Option<&FilePlace>) -> Result<(), Error> {
        let Some(place) = place else { return self.put(block) };
        self.inner.check_chunk_not_denied(block)?;
        if self.inner.put_place(&self.staged, &block_key(block.cid()), place)? {
            Ok(())
        } else {
            self.put(block)
        }
    }
}

impl Store {
    /// Returns the handle to the blocks in place.
    pub const fn in_place(&self) -> InPlace<'_> {
        InPlace(self)
    }
}

impl InPlace<'_> {
    /// Returns the size of all blocks in place.
    pub fn size(&self) -> ByteCount {
        self.0.inner.cache.lock().in_place
    }

    /// Returns a place of a block whose file looks unchanged, unless the store has a copy.
    pub fn find(&self, cid: &Cid) -> Option<FilePlace> {
        self.0.inner.places(&block_key(cid)).find(FilePlace::looks_unchanged)
    }

    /// Returns whether the bytes of a block are only in files outside of the store.
    pub fn contains(&self, cid: &Cid) -> bool {
        self.0.inner.index.get(&block_key(cid)).is_some_and(|entry| entry.is_in_place())
    }

    /// Checks a block in place, which is read only if its files look changed.
    ///
    /// # Errors
    /// No file has its bytes any more.
    pub fn check(&self, cid: &Cid) -> Result<(), Error> {
        self.0.inner.check_places(&block_key(cid))
    }

    /// Returns the path of the last file that could not be read, with the reason, and forgets it.
    pub fn take_change(&self) -> Option<String> {
        self.0.inner.last_change.lock().take()
    }

    /// Returns the files and the roots that depend on them. Without `on_read`, it compares only the times of the files.
    /// Otherwise it reads them while that returns true.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn survey(
        &self,
        mut on_read: Option<&mut dyn FnMut(ByteCount) -> bool>,
    ) -> Result<FilesInPlace, Error> {
        let (inner, mut found) = (&*self.0.inner, FilesInPlace::default());
        let is_in_place = |key: &[u8]| inner.index.get(key).is_some_and(|entry| entry.is_in_place());
        let mut changed = HashSet::new();
        for row in inner.state.rows(TABLE, &[]) {
            let (key, row) = row?;
            let (places, cid) = (file_places::decode(&row), raw_cid(&key)?);
            let Some(newest) = places.first().filter(|_| is_in_place(&key)) else { continue };
            let usable = match on_read.as_mut().map(|on_read| on_read(ByteCount::new(newest.size))) {
                None => inner.places(&key).find(FilePlace::looks_unchanged),
                Some(true) => {
                    inner.places(&key).find(|place| matches!(place.read(&cid, &(0..u64::MAX)), Ok(Some(_))))
                }
                Some(false) => break,
            };
            for place in usable.as_ref().map_or(&places[..], std::slice::from_ref) {
                *found.files.entry(place.path().to_owned()).or_default() |= usable.is_none();
            }
            changed.extend(usable.is_none().then_some(key));
        }
        for meta in if found.files.is_empty() { Vec::new() } else { self.0.pinned_ref_metas()? } {
            let reachable = ReachableBlocks::find(&[meta.root], inner)?;
            found.roots.extend(reachable.blocks.keys().any(is_in_place).then_some(meta.root));
            found
                .changed_roots
                .extend(reachable.blocks.keys().any(|key| changed.contains(key)).then_some(meta.root));
        }
        Ok(found)
    }

    /// Returns the size of the blocks below `roots` that are not below `written`. Of those in place, only the ones in `folder` count.
    pub fn unwritten_size(&self, folder: &Path, roots: Vec<Cid>, written: Vec<Cid>) -> ByteCount {
        let inner = &*self.0.inner;
        let mut seen = HashSet::new();
        let mut visit = |mut waiting: Vec<Cid>| {
            let mut size = ByteCount::ZERO;
            while let Some(cid) = waiting.pop() {
                let key = block_key(&cid);
                let Some(entry) = inner.index.get(&key).filter(|_| seen.insert(key.clone())) else {
                    continue;
                };
                if entry.is_in_place() {
                    let place = inner.places(&key).find(|place| place.path().starts_with(folder));
                    size = size.saturating_add(ByteCount::new(place.map_or(0, |place| place.size)));
                } else if let Ok(Some(data)) = inner.read_cid(&cid, |_, _| true) {
                    size = size.saturating_add(ByteCount::of(&data));
                    waiting.extend(pop_dag::links(&cid, &data).unwrap_or_default());
                }
            }
            size
        };
        visit(written);
        visit(roots)
    }

    /// Makes the store write the leaves of all files that it gets to files in `folder`, which an export can take. What an earlier
    /// process has written for `root` is checked, while `on_read` returns true. It is for a store that is deleted after the export.
    ///
    /// # Errors
    /// The folder or the store cannot be read.
    pub fn download_into(
        &self,
        folder: &Path,
        root: &Cid,
        on_read: &mut dyn FnMut(ByteCount) -> bool,
    ) -> Result<(), Error> {
        let download = Download::open(folder).map_err(Error::io_error("opening the download"))?;
        self.0.inner.download.get_or_init(|| download).resume(&self.0.inner, root, on_read)
    }
}

impl StoreInner {
    /// Adds a block at a place to a staging area. Returns false if it needs an ordinary put instead.
    pub(super) fn put_place(
        &self,
        staged: &StagingState,
        key: &BlockKey,
        place: &FilePlace,
    ) -> Result<bool, Error> {
        let _writer = self.log.lock();
        self.check_open()?;
        staged.check_open()?;
        self.check_not_denied(key)?;
        let (known, new) = (self.index.get(key), BlockLocation::in_place(place.block_len()));
        if known.is_some_and(|entry| !entry.is_in_place()) {
            return Ok(false);
        }
        let Some(batch) = file_places::add(&self.state, key, place, staged.place_owner())? else {
            return Ok(false);
        };
        self.state.apply_unsynced(batch)?;
        if known.is_none() {
            self.index.insert(key, new);
            let size = &mut self.cache.lock().in_place;
            *size = size.saturating_add(ByteCount::new(new.len.into()));
        }
        self.index.set_damaged(key, &new, false);
        staged.add_block(key, new.len);
        Ok(true)
    }

    /// Returns the places of a block, or none if the store has a copy.
    pub(super) fn places<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = FilePlace> + 'a {
        let entry = self.index.get(key).filter(BlockLocation::is_in_place);
        entry.into_iter().flat_map(move |_| file_places::load(&self.state, key)).map_while(Result::ok)
    }

    pub(super) fn check_places(&self, key: &[u8]) -> Result<(), Error> {
        let is_in_place = self.index.get(key).is_some_and(|entry| entry.is_in_place());
        if !is_in_place || self.places(key).any(|place| place.looks_unchanged()) {
            return Ok(());
        }
        self.read_in_place(key, &(0..u64::MAX)).map(drop)
    }

    /// Reads the bytes of a block in place that are in `range`. Returns `None` if it has no place any more.
    pub(super) fn read_in_place(&self, key: &[u8], range: &Range<u64>) -> Result<Option<Buf>, Error> {
        let (cid, mut first) = (raw_cid(key)?, None);
        for place in file_places::load(&self.state, key) {
            let place = place?;
            let what = match place.read(&cid, range) {
                Ok(Some(data)) => return Ok(Some(data)),
                Ok(None) => "has changed".to_owned(),
                Err(error) if error.kind() == io::ErrorKind::NotFound => "was moved or deleted".to_owned(),
                Err(error) => format!("cannot be read: {}", error.kind()),
            };
            first.get_or_insert((place.path().to_owned(), what));
        }
        let Some((path, what)) = first else { return Ok(None) };
        *self.last_change.lock() = Some(format!("{} {what}", path.display()));
        Err(Error::FileChanged { path, what })
    }

    /// Deletes the places of a block that was dropped. After an error, the next start does.
    pub(super) fn forget_place(&self, key: &[u8], entry: &BlockLocation) {
        self.subtract_in_place(entry);
        let _ = file_places::delete(&self.state, key).and_then(|batch| self.state.apply_unsynced(batch));
    }

    /// Counts that a block has left its location.
    pub(super) fn subtract_in_place(&self, entry: &BlockLocation) {
        if entry.is_in_place() {
            let size = &mut self.cache.lock().in_place;
            *size = size.saturating_sub(ByteCount::new(entry.len.into()));
        }
    }
}
