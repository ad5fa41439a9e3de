//! The sync of a segment, and its repetition after a failure.
//!
//! After a failed sync, the kernel takes the pages for clean although the disk may lack them, and the next sync succeeds.
//! So all bytes since the last good sync are first written again. Pages that have left the memory meanwhile are lost, which
//! the store finds out by checking the rewritten records.

use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::{PAGE, Segment};
use crate::bytes_at::to_usize;

/// The number of bytes that are written again at once.
const REWRITE_STEP: u64 = 64 * PAGE;
/// The number of failed syncs in a row after which unreadable bytes are overwritten, so that one bad sector does not stop
/// all commits. No sync has confirmed these bytes.
const MAX_FAILURES: u32 = 30;
/// The offset that stands for none.
const NOWHERE: u64 = u64::MAX;

/// How much of a segment is durable.
pub(super) struct SyncProgress {
    /// The number of failed syncs since the last good one. Held during a sync, because the kernel reports an error to only one
    /// of several concurrent syncs.
    failures: Mutex<u32>,
    has_ever_failed: AtomicBool,
    /// The first offset that neither a good sync nor the running one covers.
    unsynced: AtomicU64,
    /// The first offset that was written again and not checked since.
    rewritten: AtomicU64,
}

impl SyncProgress {
    pub(super) fn new(len: u64) -> Self {
        Self {
            failures: Mutex::new(0),
            has_ever_failed: false.into(),
            unsynced: len.into(),
            rewritten: NOWHERE.into(),
        }
    }

    pub(super) fn on_truncated(&self, len: u64) {
        self.unsynced.fetch_min(len, Ordering::SeqCst);
    }
}

impl Segment {
    /// Makes all data that was appended to the segment so far durable, except what [`Self::take_rewritten`] puts in doubt.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let progress = &self.progress;
        let mut failures = progress.failures.lock();
        let start = {
            let _no_truncation = self.lent.lock();
            progress.unsynced.swap(self.len(), Ordering::SeqCst)
        };
        // These pages become clean, so starting their write-back later would drop them from the cache.
        self.write_back_begun.fetch_max(self.len().next_multiple_of(PAGE), Ordering::Relaxed);
        let rewritten = if *failures > 0 { self.rewrite(start, *failures >= MAX_FAILURES) } else { Ok(()) };
        let outcome = rewritten.and_then(|()| self.sync_file());
        if outcome.is_err() {
            *failures = failures.saturating_add(1);
            progress.has_ever_failed.store(true, Ordering::SeqCst);
            progress.unsynced.fetch_min(start, Ordering::SeqCst);
        } else if std::mem::take(&mut *failures) > 0 {
            progress.rewritten.fetch_min(start, Ordering::SeqCst);
        }
        outcome
    }

    /// Syncs what a killed process may have left in the page cache, and writes all of it again if that fails.
    pub(crate) fn sync_inherited(&self) -> io::Result<()> {
        self.progress.unsynced.store(0, Ordering::SeqCst);
        self.sync().or_else(|_| self.sync())
    }

    /// Returns whether a sync has failed since the segment was opened.
    pub(crate) fn has_failed_sync(&self) -> bool {
        self.progress.has_ever_failed.load(Ordering::SeqCst)
    }

    /// Returns the offset from which the caller must check the records, because they were written again after a failed sync.
    pub(crate) fn take_rewritten(&self) -> Option<u64> {
        let start = self.has_failed_sync().then(|| self.progress.rewritten.swap(NOWHERE, Ordering::SeqCst));
        start.filter(|start| *start != NOWHERE)
    }

    fn sync_file(&self) -> io::Result<()> {
        #[cfg(test)]
        crate::faults::check(&crate::faults::FileCall::Sync(self.id))?;
        self.file.sync_data()
    }

    /// Writes the bytes from `start` again, as they are read. Those that cannot be read become zeros if `may_erase` is set.
    fn rewrite(&self, start: u64, may_erase: bool) -> io::Result<()> {
        for offset in (start..self.len()).step_by(to_usize(REWRITE_STEP)) {
            let _no_truncation = self.lent.lock();
            let len = self.len().saturating_sub(offset).min(REWRITE_STEP);
            let bytes = match self.read(offset, len) {
                Err(_) if may_erase => vec![0; to_usize(len)],
                read => read?,
            };
            self.file.write_all_at(&bytes, offset)?;
        }
        Ok(())
    }
}
