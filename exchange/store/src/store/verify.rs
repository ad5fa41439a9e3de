//! Verification of all records, concurrent with reads and writes.
//!
//! The checksum of every record is verified. Blocks in use are also hashed, which detects data that was corrupted
//! before it was written, for example by faulty memory.
//!
//! A damaged block in use is [dropped](super::damage). Damage to other records is only counted, and left to compaction.
//! A block that cannot be read is kept.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes as Buf;
use pop_dag::hash::Hasher;
use pop_dag::{Block, BlockError, Cid};
use pop_units::ByteCount;

use super::damage::DamagedBlock;
use super::{Store, StoreInner};
use crate::error::Error;
use crate::index::BlockLocation;
use crate::reachable::{BlockKey, raw_cid};
use crate::record::{self, PUT, ScannedRecord};
use crate::scan;
use crate::segment::Segment;

/// The number of verified blocks, and the damaged blocks that were found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerifyReport {
    /// The number of bytes that were read.
    pub read: ByteCount,
    /// The number of intact blocks in use.
    pub intact: u64,
    /// The number of intact records that are no longer needed.
    pub dead: u64,
    /// The number of damaged records that are no longer needed, as far as they can be identified.
    pub dead_damaged: u64,
    /// The damaged blocks in use, which were dropped. This includes those that reads have found since the last
    /// verification, if they are still missing.
    pub damaged: Vec<DamagedBlock>,
    /// False if the verification was cancelled.
    pub finished: bool,
}

/// A block in use that may be damaged, and its location.
type Suspect = (BlockKey, BlockLocation);

/// Blocks with valid checksums, collected to be hashed together.
#[derive(Default)]
struct HashBatch {
    found: Vec<Suspect>,
    claims: Vec<(Cid, Buf)>,
    size: ByteCount,
}

impl HashBatch {
    /// Adds a block whose hash must be verified. `record` has the bytes of its record.
    fn push_block(
        &mut self,
        scanned: &ScannedRecord,
        entry: BlockLocation,
        record: Vec<u8>,
    ) -> Result<(), Error> {
        let start = record::payload_offset(scanned.multihash.len());
        let end = start.saturating_add(ByteCount::new(scanned.len.into()).as_usize());
        self.size = self.size.saturating_add(ByteCount::new(scanned.len.into()));
        self.claims.push((raw_cid(&scanned.multihash)?, Buf::from(record).slice(start..end)));
        self.found.push((scanned.multihash.clone().into(), entry));
        Ok(())
    }

    /// Hashes the collected blocks and adds those that do not match their multihash to `suspects`, which are then
    /// checked again.
    fn verify_hashes(&mut self, hasher: Hasher, verified: &mut VerifyReport, suspects: &mut Vec<Suspect>) {
        let Self { found, claims, .. } = std::mem::take(self);
        for (block, suspect) in Block::verified_many(claims, hasher).zip(found) {
            match block {
                Err(BlockError::Mismatch { .. }) => suspects.push(suspect),
                // A block with an unsupported hash function cannot be verified, and counts as intact.
                Ok(_) | Err(_) => verified.intact = verified.intact.saturating_add(1),
            }
        }
    }
}

/// The number of bytes after which `progress` is called.
const PROGRESS_STEP: u64 = 4 << 20;

impl Store {
    /// Verifies the checksum of every record and the hash of every block in use. Other calls can run concurrently.
    ///
    /// `progress` is called with the number of bytes read so far and cancels the verification by returning false.
    /// Damage found until then is still repaired.
    ///
    /// # Errors
    /// The store is closed, or an I/O error occurs. [`Error::Unreadable`] if no block is damaged, but some cannot be read.
    pub fn verify(&self, progress: &mut dyn FnMut(ByteCount) -> bool) -> Result<VerifyReport, Error> {
        let inner = &self.inner;
        let mut verified = VerifyReport { finished: true, ..VerifyReport::default() };
        let mut suspects = Vec::new();
        for segment in inner.log.table().values() {
            inner.check_open()?;
            let goes_on = inner.verify_segment(segment, &mut verified, &mut suspects, progress)?;
            if !goes_on {
                verified.finished = false;
                break;
            }
        }
        let objects =
            if verified.finished { inner.verify_objects(&mut verified, progress) } else { Ok(false) };
        suspects.iter().try_for_each(|(key, entry)| inner.confirm_damage(key, entry))?;
        let dropped = inner.drop_damaged()?;
        verified.damaged = [inner.take_unreported_damage(), dropped].concat();
        let count = inner.index.unreadable.count();
        verified.finished = matches!(objects, Ok(true));
        if verified.damaged.is_empty() {
            objects?;
            if verified.finished && count > 0 {
                return Err(Error::Unreadable { count });
            }
        }
        Ok(verified)
    }
}

impl StoreInner {
    /// Reads all objects. A damaged one is dropped, and counts as no longer needed. Returns false if `progress` cancels.
    fn verify_objects(
        &self,
        verified: &mut VerifyReport,
        progress: &mut dyn FnMut(ByteCount) -> bool,
    ) -> Result<bool, Error> {
        let (damaged, mut asked) = (self.objects.damage_count(), verified.read);
        let finished = self.objects.for_each(&mut |found| {
            let bodies = found.object.bodies.iter().map(|body| &body.data);
            let size = bodies.chain([&found.object.head]).map(|data| ByteCount::of(data));
            (verified.read, verified.intact) =
                (size.fold(verified.read, ByteCount::saturating_add), verified.intact + 1);
            let is_due = verified.read.saturating_sub(asked).get() >= PROGRESS_STEP;
            asked = if is_due { verified.read } else { asked };
            !is_due || progress(verified.read)
        });
        verified.dead_damaged += self.objects.damage_count().saturating_sub(damaged);
        finished.map_err(Error::io_error("reading the objects"))
    }

    /// Verifies one segment, and adds the blocks that may be damaged to `suspects`. Returns false if `progress` cancels
    /// the verification.
    fn verify_segment(
        &self,
        segment: &Arc<Segment>,
        verified: &mut VerifyReport,
        suspects: &mut Vec<Suspect>,
        progress: &mut dyn FnMut(ByteCount) -> bool,
    ) -> Result<bool, Error> {
        let live = segment.live_bytes();
        let (mut met, mut strays, mut asked) = (HashSet::new(), HashSet::new(), verified.read);
        let (mut met_bytes, mut goes_on) = (0u64, true);
        let (hasher, mut batch_to_hash) = (Hasher::default(), HashBatch::default());
        // After a read error, the blocks are suspects, and are read again one by one.
        let records = scan::list_records(segment).unwrap_or_default();
        for found in &records {
            let record = scan::read_unchanged(segment, found).ok().flatten();
            let entry = self.index.get(&found.multihash);
            let entry = entry.filter(|entry| found.kind == PUT && entry.is_at(segment.id, found.offset));
            match (entry, record) {
                (Some(entry), Some(record)) => {
                    self.index.unreadable.remove(&found.multihash);
                    batch_to_hash.push_block(found, entry, record)?;
                }
                (Some(entry), None) => suspects.push((found.multihash.clone().into(), entry)),
                (None, Some(_)) => verified.dead = verified.dead.saturating_add(1),
                // Records that were truncated in the meantime are not damaged.
                (None, None) if found.offset < segment.len() => strays.extend([found.offset]),
                (None, None) => {}
            }
            if !hasher.has_capacity(batch_to_hash.claims.len(), batch_to_hash.size) {
                batch_to_hash.verify_hashes(hasher, verified, suspects);
            }
            if entry.is_some() {
                met.insert(found.offset);
                met_bytes = met_bytes.saturating_add(found.span());
            }
            verified.read = verified.read.saturating_add(ByteCount::new(found.span()));
            if verified.read.saturating_sub(asked).get() >= PROGRESS_STEP {
                asked = verified.read;
                goes_on = progress(asked);
                if !goes_on {
                    break;
                }
            }
        }
        batch_to_hash.verify_hashes(hasher, verified, suspects);
        if !goes_on {
            return Ok(false);
        }
        // Records with damaged headers are not found by the scan, so the index is searched for blocks that should be
        // there.
        if met_bytes < live || !strays.is_empty() {
            for (key, entry) in self.index.blocks() {
                if entry.segment == segment.id && !met.contains(&entry.offset) {
                    strays.remove(&entry.offset);
                    suspects.push((key.into(), entry));
                }
            }
        }
        let strays = u64::try_from(strays.len()).unwrap_or(u64::MAX);
        verified.dead_damaged = verified.dead_damaged.saturating_add(strays);
        Ok(progress(verified.read))
    }

    /// Checks a block again while no block can move, and marks it as damaged, unreadable or intact.
    pub(crate) fn confirm_damage(&self, key: &[u8], entry: &BlockLocation) -> Result<(), Error> {
        let _writer = self.log.lock();
        let is_damaged = match self.log.read(entry, key) {
            Ok(Some(data)) => matches!(Block::verify(raw_cid(key)?, data), Err(BlockError::Mismatch { .. })),
            Ok(None) => true,
            Err(error) if error.is_damage() => true,
            Err(_) => {
                if self.index.get_undamaged(key).is_none() {
                    self.index.set_damaged(key, entry, false);
                }
                self.index.set_unreadable(key, entry);
                return Ok(());
            }
        };
        self.index.set_damaged(key, entry, is_damaged);
        Ok(())
    }
}
