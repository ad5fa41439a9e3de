//! The places of blocks whose bytes stay in files outside of the store.
//!
//! A row of the table `store/in-place` maps a multihash to a list of [`FilePlace`] in dag-cbor, the newest first. Each read
//! compares checksums, and also the hash once the file has been touched, because a checksum can be forged.

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use bytes::Bytes as Buf;
use pop_dag::{Block, Cid};
use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};

use crate::bytes_at::{len_u64, read_into, to_usize};
use crate::error::{Error, KeyValueError};
use crate::reachable::raw_cid;
use crate::state::KeyValueStore;

pub(crate) const TABLE: &str = "store/in-place";
/// The size below which a leaf is copied into the store, because its place would save little.
pub const MIN_IN_PLACE: u64 = 4 << 10;
/// The number of bytes that share a checksum.
const CHUNK: u64 = 64 << 10;
/// The size of a row. It holds the place in one file with a very long path, or those in several files with the same bytes.
const MAX_ROW: usize = 2 << 10;

/// The bytes of a file that make up a block.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FilePlace {
    path: Buf,
    pub(crate) offset: u64,
    pub(crate) size: u64,
    /// The bytes of the block before and after those of the file. A raw block has none.
    frame: [Buf; 2],
    checksums: Vec<u32>,
    /// The times of modification and of change that the file had, unless the store writes it.
    times: Option<[i64; 2]>,
}

impl FilePlace {
    /// Returns the place of a leaf whose `content`, a slice of its data, lies at an offset of a file.
    pub fn new(
        leaf: &Block,
        content: &[u8],
        path: &Path,
        offset: u64,
        metadata: Option<&Metadata>,
    ) -> Option<Self> {
        let start = content.as_ptr().addr().checked_sub(leaf.data().as_ptr().addr())?;
        let frame = [leaf.data().get(..start)?, leaf.data().get(start + content.len()..)?];
        Some(Self {
            path: Buf::copy_from_slice(path.as_os_str().as_bytes()),
            offset,
            size: len_u64(content),
            frame: frame.map(Buf::copy_from_slice),
            checksums: checksums(content).collect(),
            times: metadata.map(times),
        })
    }

    pub(crate) fn path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.path))
    }

    pub(crate) fn block_len(&self) -> u32 {
        (self.size + len_u64(&self.frame[0]) + len_u64(&self.frame[1])).try_into().unwrap_or(u32::MAX)
    }

    /// Returns whether the block is a UnixFS node without links.
    pub(crate) fn has_frame(&self) -> bool {
        !self.frame[0].is_empty()
    }

    /// Returns whether the file exists with its time of modification.
    pub(crate) fn looks_unchanged(&self) -> bool {
        let is_same = |now: Metadata| self.times.is_none_or(|[modified, _]| modified == times(&now)[0]);
        self.path().metadata().is_ok_and(is_same)
    }

    /// Returns the bytes of the block that are in `range`, or `None` if the file has others now.
    pub(crate) fn read(&self, cid: &Cid, range: &Range<u64>) -> io::Result<Option<Buf>> {
        // A pipe may have taken the place of the file.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(self.path(), flags, Mode::empty())?);
        let is_untouched =
            || file.metadata().is_ok_and(|now| self.times.is_none_or(|then| then == times(&now)));
        let end = range.end.min(self.block_len().into());
        let start = range.start.min(end);
        let is_whole = self.has_frame() || !is_untouched();
        let wanted = if is_whole {
            0..self.size
        } else {
            start - start % CHUNK..end.next_multiple_of(CHUNK).min(self.size)
        };
        let mut bytes = Vec::new();
        match read_into(
            &file,
            &mut bytes,
            self.offset.saturating_add(wanted.start),
            wanted.end - wanted.start,
        ) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        let known = self.checksums.get(to_usize(wanted.start / CHUNK)..to_usize(wanted.end.div_ceil(CHUNK)));
        let has_checksums = known.is_some_and(|known| checksums(&bytes).eq(known.iter().copied()));
        let data = Buf::from(if self.has_frame() {
            [&self.frame[0], &bytes[..], &self.frame[1]].concat()
        } else {
            bytes
        });
        let is_valid = has_checksums && (is_untouched() || Block::verify(*cid, data.clone()).is_ok());
        Ok(is_valid.then(|| data.slice(to_usize(start - wanted.start)..to_usize(end - wanted.start))))
    }
}

/// Returns the places of a block.
pub(crate) fn load(state: &KeyValueStore, key: &[u8]) -> Result<Vec<FilePlace>, KeyValueError> {
    Ok(decode(&state.get(TABLE, key)?.unwrap_or_default()))
}

/// Returns data with the links of a block. A leaf has none, so the ref counts do not depend on its file.
pub(crate) fn read_links(state: &KeyValueStore, key: &[u8]) -> Result<Option<Buf>, Error> {
    let (places, cid) = (load(state, key)?, raw_cid(key)?);
    let read = |place: &FilePlace| {
        if place.has_frame() { Some(Buf::new()) } else { place.read(&cid, &(0..u64::MAX)).ok()? }
    };
    Ok(places.iter().find_map(read))
}

/// Returns the places in a row; none if it is damaged.
pub(crate) fn decode(row: &[u8]) -> Vec<FilePlace> {
    serde_ipld_dagcbor::from_slice(row).unwrap_or_default()
}

/// Returns the row for a new place and as many known ones as fit, or `None` if its path is too long.
pub(crate) fn encode(new: &FilePlace, known: &[FilePlace]) -> Option<Vec<u8>> {
    let places: Vec<_> =
        [new].into_iter().chain(known.iter().filter(|place| place.path != new.path)).collect();
    let rows = (1..=places.len()).rev().filter_map(|count| serde_ipld_dagcbor::to_vec(&places[..count]).ok());
    rows.into_iter().find(|row| row.len() <= MAX_ROW)
}

fn checksums(data: &[u8]) -> impl Iterator<Item = u32> {
    data.chunks(to_usize(CHUNK)).map(crc_fast::crc32_iscsi)
}

fn times(file: &Metadata) -> [i64; 2] {
    let both = [(file.mtime(), file.mtime_nsec()), (file.ctime(), file.ctime_nsec())];
    both.map(|(seconds, nanos)| seconds.wrapping_mul(1_000_000_000).wrapping_add(nanos))
}
