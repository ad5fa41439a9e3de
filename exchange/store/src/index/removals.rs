//! The counter of removed blocks, by which caches find out whether their content is still stored.

use std::sync::atomic::{AtomicU64, Ordering};

/// The number of groups of blocks. The removal of a block looks like that of all blocks in its group.
const GROUPS: usize = 1 << 16;

/// The number of removals, in total and at the last removal in each group of blocks.
pub(crate) struct Removals {
    count: AtomicU64,
    last: Box<[AtomicU64]>,
}

impl Removals {
    pub(crate) fn new() -> Self {
        Self { count: AtomicU64::new(0), last: (0..GROUPS).map(|_| AtomicU64::new(0)).collect() }
    }

    /// Returns a counter that changes whenever a block becomes invisible to readers.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    /// Counts the removal of a block. The index must be locked for it, so that no concurrent reader caches the block.
    pub(crate) fn record(&self, multihash: &[u8]) {
        let count = self.count.fetch_add(1, Ordering::SeqCst).saturating_add(1);
        self.group(multihash).fetch_max(count, Ordering::SeqCst);
    }

    /// Returns whether a block may have been removed since [`Self::count`] returned `count`.
    pub(crate) fn is_removed_since(&self, multihash: &[u8], count: u64) -> bool {
        self.group(multihash).load(Ordering::SeqCst) > count
    }

    /// Returns the group for a multihash or for its digest, which end alike. Shorter digests are never stored.
    fn group(&self, multihash: &[u8]) -> &AtomicU64 {
        &self.last[usize::from(multihash.last_chunk().copied().map_or(0, u16::from_le_bytes))]
    }
}
