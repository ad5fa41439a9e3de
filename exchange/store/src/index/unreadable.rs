//! The blocks for which the disk has returned an error.
//!
//! They stay in the index with their refs, and each read tries the disk again. Time is counted in checks of the store's
//! health, which come about once a second.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::reachable::BlockKey;

/// The number of checks after which an error counts as lasting: longer than the reset of a disk takes.
const LASTING: u64 = 30;

/// The blocks that could not be read at the last attempt. They are all in the index, which limits their number.
#[derive(Default)]
pub(crate) struct UnreadableBlocks {
    marks: Mutex<Marks>,
    /// The number of marks, so that reads need no lock while there are none.
    count: AtomicU64,
}

#[derive(Default)]
struct Marks {
    /// The number of the check at which each block has first failed.
    since: BTreeMap<BlockKey, u64>,
    check: u64,
    /// The last block that was tried again.
    cursor: BlockKey,
}

impl UnreadableBlocks {
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.count() > 0 && self.marks.lock().since.contains_key(key)
    }

    /// Returns whether a block has been unreadable for so long that operations go on without it.
    pub(crate) fn is_lasting(&self, key: &[u8]) -> bool {
        let marks = self.marks.lock();
        marks.since.get(key).is_some_and(|since| marks.check - since >= LASTING)
    }

    /// Returns whether the error of any block is not lasting yet.
    pub(crate) fn has_recent(&self) -> bool {
        let marks = self.marks.lock();
        marks.since.values().any(|since| marks.check - since < LASTING)
    }

    pub(crate) fn keys(&self) -> Vec<BlockKey> {
        self.marks.lock().since.keys().cloned().collect()
    }

    pub(crate) fn insert(&self, key: &[u8]) {
        let marks = &mut *self.marks.lock();
        if !marks.since.contains_key(key) {
            marks.since.insert(key.into(), marks.check);
            self.count.fetch_add(1, Ordering::SeqCst);
        }
    }

    pub(crate) fn remove(&self, key: &[u8]) {
        if self.count() > 0 && self.marks.lock().since.remove(key).is_some() {
            self.count.fetch_sub(1, Ordering::SeqCst);
        }
    }

    /// Counts a check, and returns its number.
    pub(crate) fn begin_check(&self) -> u64 {
        let mut marks = self.marks.lock();
        marks.check += 1;
        marks.check
    }

    /// Returns the block whose turn it is to be tried again.
    pub(crate) fn next_to_retry(&self) -> Option<BlockKey> {
        let marks = &mut *self.marks.lock();
        let later = marks.since.range::<[u8], _>((Bound::Excluded(&marks.cursor[..]), Bound::Unbounded));
        let next = later.chain(&marks.since).next()?.0.clone();
        marks.cursor = next.clone();
        Some(next)
    }
}
