//! The index between a clean shutdown and the next open, in the folder `blocks/index`.
//!
//! The file `table` is a stamped [entry file](crate::entry_file). An entry for a block has a zero byte, whether the block
//! is the raw root of an incomplete ref u8, its location (segment u32, offset u64, length u32, refs u32) and its multihash.
//! An entry for another block of an incomplete ref has the byte one, the length of the block u32 and its key.
//!
//! Earlier releases have the same data in a sled database in this folder, and rebuild it if it lacks their stamp.

use std::fs::File;
use std::io;
use std::path::Path;

use super::{BlockLocation, Index, IndexedBlock, LOCATION, RAW_ID, member_key};
use crate::bytes_at::{array_at, u32_at};
use crate::entry_file;
use crate::error::KeyValueError;
use crate::state::call_sled;

const TABLE: &str = "table";
const BLOCK: u8 = 0;
const MEMBER: u8 = 1;
/// The key of the stamp in the database of earlier releases.
const STAMP: &[u8] = b"stamp";
/// The size of the cache of that database, which is read and written in the order of its keys.
const CACHE: u64 = 4 << 20;

impl Index {
    /// Reads the index that was saved with this stamp and this number of blocks. Returns `None` if there is none.
    pub(crate) fn load(dir: &Path, stamp: u64, count: u64) -> Option<Self> {
        let index = Self::read_table(dir, stamp).or_else(|| Self::read_database(dir, stamp, count))?;
        (index.block_count() == count).then_some(index)
    }

    /// Durably writes the index to an empty folder.
    pub(crate) fn save(&self, dir: &Path, stamp: u64) -> io::Result<()> {
        let tables = self.tables.read();
        entry_file::write_stamped(&dir.join(TABLE), stamp, |file| {
            for (key, block) in (0..tables.positions()).flat_map(|position| tables.at(position)) {
                file.push(&[&[BLOCK, block.is_own_member.into()], &block.location, key])?;
            }
            tables.members.iter().try_for_each(|(key, len)| file.push(&[&[MEMBER], &len.to_le_bytes(), key]))
        })
    }

    /// Durably writes the database that earlier releases need to open the store without a rebuild.
    pub(crate) fn save_for_earlier_releases(&self, dir: &Path, stamp: u64) -> io::Result<()> {
        let stamp = stamp_row(stamp, self.block_count());
        let tables = self.tables.read();
        let mut sorted: Vec<_> = (0..tables.positions()).flat_map(|position| tables.at(position)).collect();
        sorted.sort_unstable_by_key(|(key, _)| *key);
        let path = dir.join("db");
        call_sled(&path, || {
            let db = open_database(dir)?;
            let (blocks, members) = (db.open_tree("blocks")?, db.open_tree("members")?);
            for (key, block) in sorted {
                blocks.insert(key, &block.location[..])?;
                if block.is_own_member {
                    let len = BlockLocation::from_bytes(&block.location).len;
                    members.insert(member_key(&[&RAW_ID, key].concat(), key), &len.to_le_bytes())?;
                }
            }
            for (key, len) in &tables.members {
                members.insert(key, &len.to_le_bytes())?;
            }
            db.insert(STAMP, stamp)?;
            db.flush()
        })
        .map_err(into_io_error)?;
        File::open(path)?.sync_all()
    }

    fn read_table(dir: &Path, stamp: u64) -> Option<Self> {
        let mut index = Self::new();
        let tables = index.tables.get_mut();
        entry_file::read_stamped(&dir.join(TABLE), stamp, |entry| {
            match entry {
                [BLOCK, is_own_member, rest @ ..] => {
                    let (location, key) = rest.split_first_chunk::<LOCATION>()?;
                    tables.insert(
                        key,
                        IndexedBlock { location: *location, is_own_member: *is_own_member == 1 },
                    );
                }
                [MEMBER, rest @ ..] => drop(tables.members.insert(rest.get(4..)?.into(), u32_at(rest, 0))),
                _ => return None,
            }
            Some(())
        })?;
        Some(index)
    }

    /// Reads the database of an earlier release.
    fn read_database(dir: &Path, stamp: u64, count: u64) -> Option<Self> {
        let read = || {
            let db = open_database(dir)?;
            if db.get(STAMP)?.is_none_or(|row| row != stamp_row(stamp, count)) {
                return Ok(None);
            }
            let index = Self::new();
            for row in &db.open_tree("blocks")? {
                let (key, value) = row?;
                index.insert(&key, BlockLocation::from_bytes(&value));
            }
            for row in &db.open_tree("members")? {
                let (key, value) = row?;
                let [root_len] = array_at(&key, 0);
                let parts = key.get(1..).and_then(|rest| rest.split_at_checked(root_len.into()));
                let Some((root, multihash)) = parts else { return Ok(None) };
                index.add_ref_block(root, multihash, u32_at(&value, 0));
            }
            Ok(Some(index))
        };
        let path = dir.join("db");
        if path.exists() { call_sled(&path, read).ok()? } else { None }
    }
}

/// Converts an error, and keeps the kind of an I/O error, which shows a full disk.
fn into_io_error(error: KeyValueError) -> io::Error {
    if let KeyValueError::Io { source, .. } = error { source } else { io::Error::other(error) }
}

fn open_database(dir: &Path) -> sled::Result<sled::Db> {
    sled::Config::new().path(dir).cache_capacity(CACHE).use_compression(false).flush_every_ms(None).open()
}

fn stamp_row(stamp: u64, count: u64) -> Vec<u8> {
    [stamp.to_le_bytes(), count.to_le_bytes()].concat()
}
