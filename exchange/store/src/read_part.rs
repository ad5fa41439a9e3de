//! Reading parts of blocks, also without waiting for the disk.

mod buffers;

use std::io;
use std::ops::Range;

use bytes::Bytes as Buf;
use pop_dag::Cid;
use quick_cache::sync::Cache;

use self::buffers::BufferPool;
use crate::bytes_at::to_usize;
use crate::error::Error;
use crate::index::BlockLocation;
use crate::log::SegmentLog;
use crate::reachable::{BlockKey, block_key};
use crate::record::{self, HEADER_LEN, RecordHeader};
use crate::segment::Segment;
use crate::store::StoreInner;

/// The number of remembered locations, at about 130 bytes each: enough for 32 GiB in blocks of 1 MiB.
const MAX_LOCATIONS: usize = 1 << 15;

/// The locations of visible blocks of which a part was recently read. A lookup in the index can wait for the disk.
///
/// Each is stored with the number of removals before its lookup, and is valid until the block is removed. If it was moved, the
/// read finds out.
pub(crate) struct RecentLocations {
    known: Cache<BlockKey, (BlockLocation, u64)>,
    buffers: BufferPool,
}

impl Default for RecentLocations {
    fn default() -> Self {
        Self { known: Cache::new(MAX_LOCATIONS), buffers: BufferPool::default() }
    }
}

impl StoreInner {
    /// Reads the bytes of a block that are in `range`, without verifying its checksum, if `admit` accepts the block.
    pub(crate) fn read_part(
        &self,
        cid: &Cid,
        range: &Range<u64>,
        admit: impl Fn(&[u8], &BlockLocation) -> bool,
    ) -> Result<Option<Buf>, Error> {
        let (key, removals) = (block_key(cid), self.index.removal_count());
        let read = |entry: &BlockLocation| {
            if entry.refs > 0 {
                self.recent_locations.known.insert(key.clone(), (*entry, removals));
            }
            self.log.read_part(entry, &key, range, |segment, at, len| segment.read(at, len).map(Buf::from))
        };
        self.read_located(&key, admit, read)
    }

    /// Reads like [`Self::read_part`] if the block is visible, its location is known, and the bytes are in the page cache.
    pub(crate) fn try_read_part(&self, cid: &Cid, range: &Range<u64>) -> Option<Buf> {
        let (key, RecentLocations { known, buffers }) = (block_key(cid), &self.recent_locations);
        let (entry, _) =
            known.get(&key).filter(|(_, at)| !self.index.removals.is_removed_since(&key, *at))?;
        let read = |segment: &Segment, at, len| buffers.fill(to_usize(len), |to| segment.read_cached(at, to));
        self.log.read_part(&entry, &key, range, read).ok()?
    }
}

impl SegmentLog {
    /// Reads the bytes of a block that are in `range`. Checks the header of the record, but not its checksum. `read` gets
    /// an offset and a length in the segment.
    fn read_part(
        &self,
        entry: &BlockLocation,
        multihash: &[u8],
        range: &Range<u64>,
        read: impl Fn(&Segment, u64, u64) -> io::Result<Buf>,
    ) -> Result<Option<Buf>, Error> {
        let Some(segment) = self.table().get(&entry.segment).cloned() else { return Ok(None) };
        let head = u64::try_from(record::payload_offset(multihash.len())).unwrap_or(u64::MAX);
        let [start, end] = [range.start, range.end].map(|at| head.saturating_add(at.min(entry.len.into())));
        let len = record::record_len(multihash.len(), entry.len);
        let read = segment.read_consistent(entry.offset, len, || {
            let head = read(&segment, entry.offset, head)?;
            Ok((head, read(&segment, entry.offset.saturating_add(start), end.saturating_sub(start))?))
        });
        let Some((head, part)) = read.map_err(Error::io_error("reading a block"))? else { return Ok(None) };
        let rest = head.get(HEADER_LEN..).unwrap_or_default();
        let header =
            RecordHeader::parse(&head).filter(|header| header.is_block_record(multihash, entry.len, rest));
        Ok(header.map(|_| part))
    }
}
