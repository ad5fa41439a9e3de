//! The index: the location of each block and the number of refs that contain it. It is only a cache of data in the
//! segments.
//!
//! Any call to sled may fail or panic if its files are damaged. Both are converted to errors, after which no CLEAN
//! marker is written and the next open rebuilds the index.

mod removals;

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use self::removals::Removals;
use crate::bytes_at::{len_u64, u32_at, u64_at};
use crate::error::Error;

/// The location of a block, and the number of refs whose DAG contains it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BlockLocation {
    pub(crate) segment: u32,
    pub(crate) offset: u64,
    pub(crate) len: u32,
    pub(crate) refs: u32,
}

impl BlockLocation {
    /// Encodes the location as a row of the index.
    fn to_bytes(self) -> Vec<u8> {
        let mut out = self.segment.to_le_bytes().to_vec();
        out.extend_from_slice(&self.offset.to_le_bytes());
        out.extend_from_slice(&self.len.to_le_bytes());
        out.extend_from_slice(&self.refs.to_le_bytes());
        out
    }

    /// Returns true if the block is at this offset of this segment.
    pub(crate) fn is_at(&self, segment: u32, offset: u64) -> bool {
        self.segment == segment && self.offset == offset
    }

    /// Decodes a row of the index.
    fn from_bytes(bytes: &[u8]) -> Self {
        let (segment, offset) = (u32_at(bytes, 0), u64_at(bytes, 4));
        Self { segment, offset, len: u32_at(bytes, 12), refs: u32_at(bytes, 16) }
    }
}

/// The index of the stored blocks: the sled database under `blocks/index`.
pub(crate) struct Index {
    db: sled::Db,
    blocks: sled::Tree,
    /// The blocks that each incomplete ref contains. The key consists of the length and the ID of the ref, and the
    /// multihash of the block.
    members: sled::Tree,
    file: File,
    count: AtomicU64,
    pub(crate) removals: Removals,
    stale: AtomicBool,
}

/// The size of sled's cache in bytes.
const CACHE: u64 = 64 << 20;
const STAMP: &[u8] = b"stamp";

/// Calls a function of sled and converts its panics to errors.
pub(crate) fn catch_panics<T>(call: impl FnOnce() -> sled::Result<T>) -> io::Result<T> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(sled::Error::Io(error))) => Err(error),
        Ok(Err(error)) => Err(io::Error::other(error.to_string())),
        Err(_) => Err(io::Error::other("the database panicked")),
    }
}

impl Index {
    /// Opens the database, creating an empty one if there is none.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let (db, blocks, members) = catch_panics(|| {
            let config = sled::Config::new().path(dir).cache_capacity(CACHE).use_compression(false);
            // Nothing has to be durable before the store is closed, and a failed background flush on a full disk would
            // make the database unusable.
            let db = config.flush_every_ms(None).open()?;
            let (blocks, members) = (db.open_tree("blocks")?, db.open_tree("members")?);
            Ok((db, blocks, members))
        })?;
        let file = File::open(dir.join("db"))?;
        let (count, removals) = (AtomicU64::new(0), Removals::new());
        Ok(Self { db, blocks, members, file, count, removals, stale: AtomicBool::new(false) })
    }

    /// Returns true if the database is unchanged since it was closed with this stamp and this number of blocks.
    ///
    /// The stamp was the last row written before the final sync, and sled restores rows in the order in which they were
    /// written. Counting the rows instead would require reading all of them, at a microsecond each.
    pub(crate) fn matches_marker(&self, stamp: u64, count: u64) -> bool {
        let holds = catch_panics(|| {
            let row = self.db.get(STAMP)?;
            let is_stamped = row.is_some_and(|row| u64_at(&row, 0) == stamp && u64_at(&row, 8) == count);
            Ok(is_stamped && self.blocks.is_empty() == (count == 0))
        });
        self.count.store(count, Ordering::Relaxed);
        matches!(holds, Ok(true))
    }

    /// Writes a stamp and flushes everything to disk.
    pub(crate) fn close(&self, stamp: u64) -> Result<(), Error> {
        self.call_sled(|| {
            let row = [stamp.to_le_bytes(), self.block_count().to_le_bytes()].concat();
            self.db.insert(STAMP, row)?;
            self.db.flush()?;
            Ok(self.file.sync_all()?)
        })
    }

    /// Returns the number of blocks in the index.
    pub(crate) fn block_count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns a counter that changes whenever a block becomes invisible to readers.
    pub(crate) fn removal_count(&self) -> u64 {
        self.removals.count()
    }

    /// Returns true if the index may not match the segments.
    pub(crate) fn is_stale(&self) -> bool {
        self.stale.load(Ordering::Relaxed)
    }

    /// Records that the index may not match the segments, so that it is rebuilt when the store is opened again.
    pub(crate) fn mark_stale(&self) {
        self.stale.store(true, Ordering::Relaxed);
    }

    /// Calls sled and marks the index as stale after an error.
    fn call_sled<T>(&self, call: impl FnOnce() -> sled::Result<T>) -> Result<T, Error> {
        catch_panics(call).map_err(|what| {
            self.mark_stale();
            Error::Damaged { what: format!("the block index, rebuilt by a restart: {what}") }
        })
    }

    /// Returns the location of a block; `None` if it is not stored.
    pub(crate) fn get(&self, multihash: &[u8]) -> Result<Option<BlockLocation>, Error> {
        self.call_sled(|| Ok(self.blocks.get(multihash)?.map(|value| BlockLocation::from_bytes(&value))))
    }

    /// Adds a block to the index, or replaces its location.
    pub(crate) fn insert(&self, multihash: &[u8], entry: BlockLocation) -> Result<(), Error> {
        let old = self.call_sled(|| self.blocks.insert(multihash, entry.to_bytes()))?;
        if old.is_none() {
            self.count.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Atomically changes the location or the ref count of a block. Returns false if the block is not in the index.
    pub(crate) fn update(
        &self,
        multihash: &[u8],
        change: impl Fn(BlockLocation) -> BlockLocation,
    ) -> Result<bool, Error> {
        let hides = Cell::new(false);
        let changed = |old: Option<&[u8]>| {
            let old_location = old.map(BlockLocation::from_bytes)?;
            let new_location = change(old_location);
            if old_location.refs > 0 && new_location.refs == 0 {
                self.removals.record(multihash);
                hides.set(true);
            }
            Some(new_location.to_bytes())
        };
        let found = self.call_sled(|| self.blocks.fetch_and_update(multihash, changed));
        if hides.get() {
            self.removals.record(multihash);
        }
        Ok(found?.is_some())
    }

    /// Removes a block from the index.
    pub(crate) fn remove(&self, multihash: &[u8]) -> Result<(), Error> {
        self.removals.record(multihash);
        let removed = self.call_sled(|| self.blocks.remove(multihash));
        self.removals.record(multihash);
        if removed?.is_some() {
            self.count.fetch_sub(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns the blocks that an incomplete ref contains, with their lengths.
    pub(crate) fn ref_blocks(&self, root: &[u8]) -> Result<Vec<(Vec<u8>, u32)>, Error> {
        let prefix = member_key(root, &[]);
        self.call_sled(|| {
            let rows = self.members.scan_prefix(&prefix);
            rows.map(|row| {
                let (key, value) = row?;
                Ok((key.get(prefix.len()..).unwrap_or(&[]).to_vec(), u32_at(&value, 0)))
            })
            .collect()
        })
    }

    /// Records that an incomplete ref contains a block.
    pub(crate) fn add_ref_block(&self, root: &[u8], multihash: &[u8], len: u32) -> Result<(), Error> {
        self.call_sled(|| self.members.insert(member_key(root, multihash), &len.to_le_bytes())).map(drop)
    }

    /// Records that an incomplete ref no longer contains a block.
    pub(crate) fn remove_ref_block(&self, root: &[u8], multihash: &[u8]) -> Result<(), Error> {
        self.call_sled(|| self.members.remove(member_key(root, multihash))).map(drop)
    }

    /// Returns up to `max` blocks whose keys follow `after`, in the order of their keys.
    pub(crate) fn list_after(
        &self,
        after: &[u8],
        max: usize,
    ) -> Result<Vec<(Vec<u8>, BlockLocation)>, Error> {
        let from = (std::ops::Bound::Excluded(after.to_vec()), std::ops::Bound::Unbounded);
        self.call_sled(|| {
            let rows = self.blocks.range::<Vec<u8>, _>(from.clone()).take(max);
            rows.map(|row| row.map(|(key, value)| (key.to_vec(), BlockLocation::from_bytes(&value))))
                .collect()
        })
    }

    /// Returns every block, for comparison with a model in tests.
    #[cfg(test)]
    pub(crate) fn all(&self) -> Vec<(Vec<u8>, BlockLocation)> {
        let rows = self.blocks.iter().map(|row| row.unwrap());
        rows.map(|(key, value)| (key.to_vec(), BlockLocation::from_bytes(&value))).collect()
    }
}

/// Returns the key of the row for a block that an incomplete ref contains.
fn member_key(root: &[u8], multihash: &[u8]) -> Vec<u8> {
    let root_len = u8::try_from(len_u64(root)).unwrap_or(u8::MAX);
    [&[root_len], root, multihash].concat()
}
