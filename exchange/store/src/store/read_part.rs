//! Reading parts of blocks, also without waiting for the disk.
//!
//! The checksum of a record covers the whole block. So the first read of a part of a large block reads all of it, and
//! keeps a checksum for each chunk in memory. Later reads take only the chunks that they need.

use std::io;
use std::ops::Range;

use bytes::Bytes as Buf;
use pop_dag::Cid;

use super::StoreInner;
use crate::bytes_at::to_usize;
use crate::chunk_checksums::{CHUNK, checksums};
use crate::error::Error;
use crate::index::BlockLocation;
use crate::log::checked_payload;
use crate::reachable::block_key;
use crate::record::{self, HEADER_LEN, RecordHeader};
use crate::segment::Segment;

/// The size up to which a block is always read as a whole.
const SMALL_BLOCK: u64 = 64 << 10;
/// The number of bytes that are checked at once, so that they stay in the cache of the processor.
const CHECK_STEP: u64 = 16 * CHUNK;

impl StoreInner {
    /// Reads and verifies the bytes of a block that are in `range`, if `admit` accepts the block.
    pub(crate) fn read_part(
        &self,
        cid: &Cid,
        range: &Range<u64>,
        admit: impl Fn(&[u8], &BlockLocation) -> bool,
    ) -> Result<Option<Buf>, Error> {
        let key = block_key(cid);
        self.read_located(&key, admit, |entry| {
            if entry.is_in_place() {
                return self.read_in_place(&key, range);
            }
            let read = |segment: &Segment, at, len| segment.read(at, len).map(Buf::from);
            if let Some(part) = self.read_chunks(entry, &key, range, read) {
                return Ok(Some(part));
            }
            let Some(data) = self.read_block(entry, &key)? else { return Ok(None) };
            if u64::from(entry.len) > SMALL_BLOCK {
                self.chunk_checksums.0.insert((entry.segment, entry.offset), checksums(&data).collect());
            }
            Ok(self.cut(data, range))
        })
    }

    /// Reads like [`Self::read_part`] if the block is visible, the bytes are in the page cache, and they can be verified
    /// without reading a large block as a whole.
    pub(crate) fn try_read_part(&self, cid: &Cid, range: &Range<u64>) -> Option<Buf> {
        let key = block_key(cid);
        let entry = self.index.get_undamaged(&key).filter(|entry| entry.refs > 0)?;
        let read =
            |segment: &Segment, at, len| self.buffers.fill(to_usize(len), |to| segment.read_cached(at, to));
        if u64::from(entry.len) > SMALL_BLOCK {
            return self.read_chunks(&entry, &key, range, read);
        }
        let segment = self.log.table().get(&entry.segment).cloned()?;
        let span = record::record_len(key.len(), entry.len);
        let bytes =
            segment.read_consistent(entry.offset, span, || read(&segment, entry.offset, span)).ok()??;
        self.cut(checked_payload(&bytes, &entry, &key).ok()??, range)
    }

    /// Verifies a whole block if it is in the page cache. Returns `None` if it is not, or if it is damaged.
    pub(super) fn check_cached(&self, entry: &BlockLocation, key: &[u8]) -> Option<()> {
        let read =
            |segment: &Segment, at, len| self.buffers.fill(to_usize(len), |to| segment.read_cached(at, to));
        let mut starts = (0..u64::from(entry.len)).step_by(to_usize(CHECK_STEP));
        if starts.all(|at| self.read_chunks(entry, key, &(at..at + CHECK_STEP), read).is_some()) {
            return Some(());
        }
        let (segment, span) =
            (self.log.table().get(&entry.segment).cloned()?, record::record_len(key.len(), entry.len));
        let bytes =
            segment.read_consistent(entry.offset, span, || read(&segment, entry.offset, span)).ok()??;
        let data = checked_payload(&bytes, entry, key).ok()??;
        self.chunk_checksums.0.insert((entry.segment, entry.offset), checksums(&data).collect());
        Some(())
    }

    /// Returns the bytes of a block that are in `range`, if the checksums of their chunks are known and hold. `read` gets
    /// an offset and a length in the segment.
    fn read_chunks(
        &self,
        entry: &BlockLocation,
        multihash: &[u8],
        range: &Range<u64>,
        read: impl Fn(&Segment, u64, u64) -> io::Result<Buf>,
    ) -> Option<Buf> {
        let known = self.chunk_checksums.0.get(&(entry.segment, entry.offset))?;
        let segment = self.log.table().get(&entry.segment).cloned()?;
        let end = range.end.min(entry.len.into());
        let start = range.start.min(end);
        let (first, last) = (start - start % CHUNK, end.next_multiple_of(CHUNK).min(entry.len.into()));
        let head = u64::try_from(record::payload_offset(multihash.len())).ok()?;
        let read =
            segment.read_consistent(entry.offset, record::record_len(multihash.len(), entry.len), || {
                Ok((
                    read(&segment, entry.offset, head)?,
                    read(&segment, entry.offset + head + first, last - first)?,
                ))
            });
        let (head, chunks) = read.ok()??;
        let known = known.get(to_usize(first / CHUNK)..to_usize(last.div_ceil(CHUNK)))?;
        let is_valid =
            RecordHeader::parse(&head)?.is_block_record(multihash, entry.len, head.get(HEADER_LEN..)?)
                && checksums(&chunks).eq(known.iter().copied());
        if is_valid { self.cut(chunks, &(start - first..end - first)) } else { None }
    }

    /// Returns the bytes of `data` that are in `range`, without keeping many others in memory.
    fn cut(&self, data: Buf, range: &Range<u64>) -> Option<Buf> {
        let end = to_usize(range.end).min(data.len());
        let part = data.get(to_usize(range.start).min(end)..end)?;
        if part.len() >= data.len() - data.len() / 5 {
            return Some(data.slice_ref(part));
        }
        let copy = |to: &mut [u8]| {
            to.copy_from_slice(part);
            Ok::<_, ()>(())
        };
        self.buffers.fill(part.len(), copy).ok()
    }
}
