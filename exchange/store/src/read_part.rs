//! Reading parts of blocks, also without waiting for the disk.

mod buffers;

use std::io;
use std::ops::Range;

use bytes::Bytes as Buf;
use pop_dag::Cid;

pub(crate) use self::buffers::BufferPool;
use crate::bytes_at::to_usize;
use crate::error::Error;
use crate::index::BlockLocation;
use crate::log::SegmentLog;
use crate::reachable::block_key;
use crate::record::{self, HEADER_LEN, RecordHeader};
use crate::segment::Segment;
use crate::store::StoreInner;

impl StoreInner {
    /// Reads the bytes of a block that are in `range`, without verifying its checksum, if `admit` accepts the block.
    pub(crate) fn read_part(
        &self,
        cid: &Cid,
        range: &Range<u64>,
        admit: impl Fn(&[u8], &BlockLocation) -> bool,
    ) -> Result<Option<Buf>, Error> {
        let key = block_key(cid);
        let read = |entry: &BlockLocation| {
            self.log.read_part(entry, &key, range, |segment, at, len| segment.read(at, len).map(Buf::from))
        };
        self.read_located(&key, admit, read)
    }

    /// Reads like [`Self::read_part`] if the block is visible and the bytes are in the page cache.
    pub(crate) fn try_read_part(&self, cid: &Cid, range: &Range<u64>) -> Option<Buf> {
        let key = block_key(cid);
        let entry = self.index.get(&key).filter(|entry| entry.refs > 0)?;
        let read =
            |segment: &Segment, at, len| self.buffers.fill(to_usize(len), |to| segment.read_cached(at, to));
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
