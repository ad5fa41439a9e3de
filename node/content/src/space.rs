//! The check that new content fits into the store, before cached content is evicted for it.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

use pop_api_error::{ApiError, Cancelled, Result};
use pop_dag::hash::Hasher;
use pop_dag::{Block, BlockSink, SinkError};
use pop_rpc::ErrorCode;
use pop_store::internal::InPlace;
use pop_store::{Staging, Store};
use pop_task::Cancel;
use pop_units::ByteCount;

use crate::hash::RunningImport;

/// The space that a block needs in addition to its bytes: a header and padding.
const BLOCK_OVERHEAD: ByteCount = ByteCount::new(72);
/// An upper estimate of the space that an entry needs in addition to its bytes: its blocks' headers, and its link.
const ENTRY_OVERHEAD: u64 = 512;

/// The space in the store for new content.
pub(super) struct FreeSpace<'a> {
    pub(super) store: &'a Store,
    /// The blocks of the open transaction, if the content is added to it.
    pub(super) transaction: Option<Staging>,
    pub(super) cancel: &'a Cancel,
}

impl FreeSpace<'_> {
    /// Fails if files of this total `size`, with this number of `entries`, cannot fit even if all cached content is evicted.
    /// Blocks the thread.
    ///
    /// Blocks that are stored already, or that occur twice, need no space. So if the size alone is too large, `produce` is
    /// called with a sink that counts the new blocks without storing them.
    pub(super) fn check(
        self,
        size: ByteCount,
        entries: u64,
        produce: impl FnOnce(&mut dyn BlockSink) -> Result<()>,
    ) -> Result<()> {
        self.find_shortage(size, entries, produce)?.map_or(Ok(()), Err)
    }

    /// Like [`Self::check`], but returns the error for a lack of capacity apart from those of `produce`.
    pub(super) fn find_shortage(
        self,
        size: ByteCount,
        entries: u64,
        produce: impl FnOnce(&mut dyn BlockSink) -> Result<()>,
    ) -> Result<Option<ApiError>> {
        let staged = self.transaction.as_ref().map_or(ByteCount::ZERO, Staging::bytes);
        let (free, capacity) = (self.store.max_ref_size().saturating_sub(staged), self.store.capacity());
        let overhead = entries.saturating_mul(ENTRY_OVERHEAD).saturating_add(size.get() / 256);
        if size.saturating_add(ByteCount::new(overhead)) <= free {
            return Ok(None);
        }
        let (import, seen) = (RunningImport::start(), HashSet::new());
        let mut counter =
            BlockCounter { space: self, left: Some(free), import, keys: RandomState::new(), seen };
        let counted = produce(&mut counter);
        if counter.left.is_some() {
            return counted.map(|()| None);
        }
        let message = format!(
            "the store would be full: the content has {size}, and there is space for {free} of its capacity of {capacity}"
        );
        let hint = "nothing was added or evicted; raise --capacity, or unpin or remove roots";
        Ok(Some(ApiError::new(ErrorCode::Storage, message).with_hint(hint)))
    }
}

/// A sink that subtracts the size of new blocks from the free space, and fails when that is used up.
struct BlockCounter<'a> {
    space: FreeSpace<'a>,
    /// `None` once the blocks do not fit.
    left: Option<ByteCount>,
    import: RunningImport,
    keys: RandomState,
    /// Short hashes of the counted blocks, which need less memory than the index of the store would.
    seen: HashSet<u64>,
}

impl BlockSink for BlockCounter<'_> {
    fn accept(&mut self, block: Block) -> Result<(), SinkError> {
        let FreeSpace { store, transaction, cancel } = &self.space;
        let is_stored =
            transaction.as_ref().map_or_else(|| store.has(block.cid()), |staged| staged.has(block.cid()));
        let is_stored = is_stored.map_err(SinkError::new)? && !InPlace(store).contains(block.cid());
        if !is_stored && self.seen.insert(self.keys.hash_one(block.cid())) {
            let needed = block.size().saturating_add(BLOCK_OVERHEAD);
            self.left = self.left.filter(|left| *left >= needed).map(|left| left.saturating_sub(needed));
        }
        if cancel.is_cancelled() || self.left.is_none() { Err(SinkError::new(Cancelled)) } else { Ok(()) }
    }

    fn hasher(&self) -> Hasher {
        self.import.hasher()
    }
}
