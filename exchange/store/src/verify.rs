//! Verification of all records, concurrent with reads and writes.
//!
//! The checksum of every record is verified. Blocks in use are also hashed, which detects data that was corrupted
//! before it was written, for example by faulty memory.
//!
//! A damaged block in use is durably dropped, and its refs become incomplete, so that it is fetched again. Damage to
//! other records is only counted, and left to compaction. Because the links of a damaged block are unknown, all ref
//! counts are recomputed after damage to blocks in use. Only this step blocks other operations.

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes as Buf;
use parking_lot::Mutex;
use pop_dag::hash::Hasher;
use pop_dag::{Block, BlockError, Cid, Codec};
use pop_units::ByteCount;

use crate::error::Error;
use crate::index::BlockLocation;
use crate::names;
use crate::reachable::{BlockKey, BlockLookup, ReachableBlocks};
use crate::record::{self, PUT};
use crate::refs::{self, RefMeta};
use crate::scan::{self, ScannedRecord};
use crate::segment::Segment;
use crate::state::Batch;
use crate::store::{Store, StoreInner};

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
    /// The damaged blocks in use, which were dropped.
    pub damaged: Vec<DamagedBlock>,
    /// False if the verification was cancelled.
    pub finished: bool,
}

/// A block that was lost because its data is damaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedBlock {
    /// The CID of the block with the raw codec, because the store knows only multihashes.
    pub cid: Cid,
    /// The ID of the segment.
    pub segment: u32,
    /// The offset of its record in the segment.
    pub offset: u64,
    /// The refs that contained it and are now incomplete.
    pub refs: Vec<Cid>,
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
    /// The store is closed, or an I/O error other than damage occurs.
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
        verified.damaged = inner.drop_damaged_blocks(suspects)?;
        Ok(verified)
    }
}

impl StoreInner {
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
        let records = ignore_damage(scan::list_records(segment))?.unwrap_or_default();
        for found in &records {
            let record = ignore_damage(scan::read_unchanged(segment, found))?.flatten();
            let entry = self.index.get(&found.multihash);
            let entry = entry.filter(|entry| found.kind == PUT && entry.is_at(segment.id, found.offset));
            match (entry, record) {
                (Some(entry), Some(record)) => batch_to_hash.push_block(found, entry, record)?,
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

    /// Drops those `suspects` that are confirmed to be damaged, and updates their refs.
    fn drop_damaged_blocks(&self, suspects: Vec<Suspect>) -> Result<Vec<DamagedBlock>, Error> {
        if suspects.is_empty() {
            return Ok(Vec::new());
        }
        let _eviction = self.eviction.lock();
        let _ops = self.ops.lock();
        self.check_open()?;
        // After the first block was dropped, an error leaves wrong counts that only a rebuild can correct.
        let lost = self.drop_and_recount(suspects);
        if lost.is_err() {
            self.index.mark_stale();
        }
        let mut damaged: Vec<DamagedBlock> = lost?.into_values().collect();
        damaged.sort_by_key(|damage| (damage.segment, damage.offset));
        Ok(damaged)
    }

    /// Drops those `suspects` that are damaged, and recomputes the ref counts if there were any.
    fn drop_and_recount(&self, suspects: Vec<Suspect>) -> Result<HashMap<BlockKey, DamagedBlock>, Error> {
        let mut lost: HashMap<BlockKey, DamagedBlock> = HashMap::new();
        for (key, entry) in suspects {
            if self.drop_if_damaged(&key, &entry)? {
                let BlockLocation { segment, offset, .. } = entry;
                lost.insert(
                    key.clone(),
                    DamagedBlock { cid: raw_cid(&key)?, segment, offset, refs: Vec::new() },
                );
            }
        }
        if lost.is_empty() {
            return Ok(lost);
        }
        for staged in self.stagings.lock().values() {
            staged.remove_blocks(lost.keys());
        }
        // The tombstones must be durable first. Otherwise a rebuild could find the block in a hint and mark the ref as
        // complete again.
        self.log.sync()?;
        self.recount_refs(&mut lost)?;
        Ok(lost)
    }

    /// Checks a block again while no block can move, and removes it from the index if it is damaged.
    fn drop_if_damaged(&self, key: &BlockKey, entry: &BlockLocation) -> Result<bool, Error> {
        let mut writer = self.log.lock();
        let now = self.index.get(key);
        if !now.is_some_and(|now| now.is_at(entry.segment, entry.offset)) {
            return Ok(false);
        }
        match self.log.read(entry, key, true) {
            Ok(Some(data)) => match Block::verify(raw_cid(key)?, data) {
                Err(BlockError::Mismatch { .. }) => {}
                Ok(_) | Err(_) => return Ok(false),
            },
            Ok(None) | Err(Error::Damaged { .. }) => {}
            Err(Error::Io { source, .. }) if is_damage(&source) => {}
            Err(error) => return Err(error),
        }
        self.index.remove(key);
        self.log.mark_dead(&mut writer, entry, record::record_len(key.len(), entry.len));
        self.log.append_tombstone(&mut writer, key, entry)?;
        if let Some(segment) = self.log.table().get(&entry.segment) {
            segment.include_in_compaction();
        }
        Ok(true)
    }

    /// Recomputes the ref counts of all blocks, and updates the refs of lost blocks.
    fn recount_refs(&self, lost: &mut HashMap<BlockKey, DamagedBlock>) -> Result<(), Error> {
        let _rows = self.rows.lock();
        let (mut batch, mut pairs) = (Batch::new(), Vec::new());
        let mut counts: HashMap<BlockKey, u32> = HashMap::new();
        for old in refs::metas(&self.state) {
            let old = old?;
            let watched = LostBlockTracker { inner: self, lost, met: Mutex::default() };
            let reachable = ReachableBlocks::find(&[old.root], &watched)?;
            let met = watched.met.into_inner();
            for key in reachable.blocks.keys() {
                let count = counts.entry(key.clone()).or_default();
                *count = count.saturating_add(1);
            }
            if met.is_empty() {
                continue;
            }
            let new = RefMeta {
                complete: reachable.missing.is_none() && old.complete,
                size: reachable.size(),
                ..old.clone()
            };
            self.update_ref_blocks(&old, &new, &reachable)?;
            if !new.complete {
                names::update_completeness(&self.state, &mut batch, &new.root, &reachable, self)?;
            }
            refs::put_meta(&mut batch, &new)?;
            for key in met {
                if let Some(damage) = lost.get_mut(&key) {
                    damage.refs.push(new.root);
                }
            }
            pairs.push((old, new));
        }
        let pairs: Vec<_> = pairs.iter().map(|(old, new)| (Some(old), Some(new))).collect();
        self.apply_with_cache(batch, &pairs)?;
        self.write_ref_counts(&counts)
    }

    /// Updates the list of blocks that an incomplete ref contains.
    fn update_ref_blocks(
        &self,
        old: &RefMeta,
        new: &RefMeta,
        reachable: &ReachableBlocks,
    ) -> Result<(), Error> {
        if new.complete {
            return Ok(());
        }
        let id = refs::ref_id(&new.root);
        if !old.complete {
            let members = self.already_counted_blocks(old)?;
            self.remove_ref_blocks(&id, members.keys().filter(|key| !reachable.blocks.contains_key(*key)));
        }
        reachable.blocks.iter().for_each(|(key, len)| self.index.add_ref_block(&id, key, *len));
        Ok(())
    }

    /// Writes the ref counts of all blocks, and drops blocks without refs.
    fn write_ref_counts(&self, counts: &HashMap<BlockKey, u32>) -> Result<(), Error> {
        let mut unheld = Vec::new();
        for (key, entry) in self.index.blocks() {
            let refs = counts.get(&key[..]).copied().unwrap_or(0);
            if refs != entry.refs {
                self.update_ref_count(&key, |_| refs);
            }
            if refs == 0 {
                unheld.push(key.into());
            }
        }
        self.drop_unused(unheld.into_iter()).map(drop)
    }
}

/// Access to stored blocks that also records which of the lost blocks are needed.
struct LostBlockTracker<'a> {
    inner: &'a StoreInner,
    lost: &'a HashMap<BlockKey, DamagedBlock>,
    met: Mutex<HashSet<BlockKey>>,
}

impl BlockLookup for LostBlockTracker<'_> {
    fn block_len(&self, key: &[u8]) -> Result<Option<u32>, Error> {
        if let Some((key, _)) = self.lost.get_key_value(key) {
            self.met.lock().insert(key.clone());
        }
        self.inner.block_len(key)
    }

    fn block_data(&self, key: &[u8]) -> Result<Option<Buf>, Error> {
        self.inner.block_data(key)
    }
}

/// Returns a CID with the raw codec for the key of a block, which is its multihash.
fn raw_cid(key: &[u8]) -> Result<Cid, Error> {
    let hash = pop_dag::Multihash::from_bytes(key);
    let hash = hash.map_err(|error| Error::Damaged { what: format!("a name in the index: {error}") })?;
    Ok(Cid::new_v1(Codec::Raw.code(), hash))
}

/// Returns true if an I/O error indicates lost data.
fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::UnexpectedEof
        || error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}

/// Returns the result of a read, or `None` if the read error means that data is damaged.
fn ignore_damage<T>(outcome: io::Result<T>) -> Result<Option<T>, Error> {
    match outcome {
        Ok(value) => Ok(Some(value)),
        Err(error) if is_damage(&error) => Ok(None),
        Err(error) => Err(Error::io_error("reading a segment")(error)),
    }
}
