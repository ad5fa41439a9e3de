//! The places of blocks whose bytes stay in files outside of the store.
//!
//! A row of the table `store/in-place` maps a multihash to a list of [`FilePlace`] in dag-cbor, the newest first. Each read
//! compares checksums, and also the hash once the file has been touched, because a checksum can be forged.
//!
//! A place that does not fit into that row moves to a row of its own, as long as its [`owners`] need it.

pub(crate) mod owners;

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
use crate::state::{Batch, KeyValueStore};

pub(crate) const TABLE: &str = "store/in-place";
/// The table of further places. A key is the multihash and the SHA-256 of the path, and a value is a list of one place.
const OLDER: &str = "store/in-place-older";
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
    /// The IDs of the staging areas that have added it. If there are none, any root may need it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    owners: Vec<u64>,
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
            owners: Vec::new(),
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

/// Returns the places of a block, the newest first. The older ones are read only when they are needed.
pub(crate) fn load<'a>(
    state: &'a KeyValueStore,
    key: &'a [u8],
) -> impl Iterator<Item = Result<FilePlace, KeyValueError>> + 'a {
    let newest = state.get(TABLE, key).transpose();
    let older =
        std::iter::once_with(move || state.rows(OLDER, key)).flatten().map(|row| row.map(|(_, row)| row));
    newest.into_iter().chain(older).flat_map(|row| match row {
        Ok(row) => decode(&row).into_iter().map(Ok).collect(),
        Err(error) => vec![Err(error)],
    })
}

/// Returns data with the links of a block. A leaf has none, so the ref counts do not depend on its file.
pub(crate) fn read_links(state: &KeyValueStore, key: &[u8]) -> Result<Option<Buf>, Error> {
    let cid = raw_cid(key)?;
    for place in load(state, key) {
        let place = place?;
        if place.has_frame() {
            return Ok(Some(Buf::new()));
        }
        if let Ok(Some(data)) = place.read(&cid, &(0..u64::MAX)) {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// Returns the places in a row; none if it is damaged.
pub(crate) fn decode(row: &[u8]) -> Vec<FilePlace> {
    serde_ipld_dagcbor::from_slice(row).unwrap_or_default()
}

/// Returns the batch that adds a place of a block for an owner, or `None` if its path is too long.
pub(crate) fn add(
    state: &KeyValueStore,
    key: &[u8],
    new: &FilePlace,
    owner: u64,
) -> Result<Option<Batch>, KeyValueError> {
    let mut places = decode(&state.get(TABLE, key)?.unwrap_or_default());
    let mut new = FilePlace { owners: vec![owner], ..new.clone() };
    places
        .extract_if(.., |place| place.path == new.path)
        .for_each(|old| owners::unite(&mut new.owners, &old.owners));
    places.insert(0, new);
    let mut batch = Batch::new();
    loop {
        if let Some(row) = encode(&places) {
            return Ok(Some(batch.put(TABLE, key, row)));
        }
        let Some(mut oldest) = places.pop().filter(|_| !places.is_empty()) else { return Ok(None) };
        if places.iter().any(|place| owners::includes(&place.owners, &oldest.owners)) {
            continue;
        }
        let older_key = [key, &pop_dag::hash::sha256(&oldest.path)].concat();
        for known in decode(&state.get(OLDER, &older_key)?.unwrap_or_default()) {
            owners::unite(&mut oldest.owners, &known.owners);
        }
        let Ok(row) = serde_ipld_dagcbor::to_vec(&[oldest][..]) else { return Ok(None) };
        batch.set_row(OLDER, &older_key, row);
    }
}

/// Returns the batch that deletes all places of a block.
pub(crate) fn delete(state: &KeyValueStore, key: &[u8]) -> Result<Batch, KeyValueError> {
    let older = state.scan(OLDER, key)?;
    Ok(older.iter().fold(Batch::new().delete(TABLE, key), |batch, (key, _)| batch.delete(OLDER, key)))
}

/// Returns the row for places, or `None` if they do not fit.
fn encode(places: &[FilePlace]) -> Option<Vec<u8>> {
    serde_ipld_dagcbor::to_vec(places).ok().filter(|row| row.len() <= MAX_ROW)
}

fn checksums(data: &[u8]) -> impl Iterator<Item = u32> {
    data.chunks(to_usize(CHUNK)).map(crc_fast::crc32_iscsi)
}

fn times(file: &Metadata) -> [i64; 2] {
    let both = [(file.mtime(), file.mtime_nsec()), (file.ctime(), file.ctime_nsec())];
    both.map(|(seconds, nanos)| seconds.wrapping_mul(1_000_000_000).wrapping_add(nanos))
}
