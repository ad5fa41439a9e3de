//! The blocks of a running retrieval, for a thread that waits for each of them.

use std::cell::Cell;
use std::collections::VecDeque;
use std::path::Path;
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use pop_dag::{Block, BlockSource, Buf, Cid, SourceError};
use pop_store::Staging;
use pop_units::ByteCount;
use tokio::sync::Notify;

/// The stored size at which writing begins. Less is written within milliseconds after the retrieval.
const MIN_SIZE: ByteCount = ByteCount::new(4 << 20);
/// The timeout for the next block, and for the commit. It frees the thread if the retrieval stalls.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The amount of output after which the free space is checked again.
const CHECK_EVERY: ByteCount = ByteCount::new(16 << 20);
/// The disk space that even the smallest file needs.
const MIN_FILE: ByteCount = ByteCount::new(4 << 10);
/// The size of the blocks that wait in memory for the writer. A writer that is further behind reads them from the store.
const MAX_RECENT: ByteCount = ByteCount::new(12 << 20);
/// The smallest block that waits in memory. It limits the length of the queue, and smaller ones cost little to read again.
const MIN_RECENT: ByteCount = ByteCount::new(64 << 10);

/// The staging area of a retrieval, and the signal that blocks were added to it.
#[derive(Debug, Default)]
pub struct ArrivingBlocks {
    staging: OnceLock<Staging>,
    status: Mutex<RetrievalStatus>,
    changed: Condvar,
    /// The last verified blocks, the oldest first. `None` while there is no writer.
    recent: Mutex<Option<VecDeque<Block>>>,
    /// Notified when [`MIN_SIZE`] is stored, or the retrieval has ended.
    is_decided: Notify,
}

/// How far a retrieval has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct RetrievalStatus {
    phase: RetrievalPhase,
    /// The number of progress reports.
    reports: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum RetrievalPhase {
    #[default]
    Running,
    Committed,
    /// The retrieval has failed, or the caller no longer wants the output.
    Abandoned,
}

impl ArrivingBlocks {
    /// Sets the staging area of the retrieval. Further calls have no effect.
    pub fn set_staging(&self, staging: &Staging) {
        self.staging.get_or_init(|| staging.clone());
    }

    /// Wakes the writer after blocks were staged. `stored` is the size of all of them.
    pub fn on_progress(&self, stored: ByteCount) {
        self.update(|status| status.reports = status.reports.wrapping_add(1));
        if stored >= MIN_SIZE {
            self.is_decided.notify_one();
        }
    }

    /// Keeps verified blocks for the writer, which then does not have to read them from the store.
    pub fn on_blocks(&self, blocks: &[Block]) {
        let mut recent = self.recent();
        let Some(recent) = recent.as_mut() else { return };
        recent.extend(blocks.iter().filter(|block| block.size() >= MIN_RECENT).cloned());
        let mut size = recent.iter().map(Block::size).fold(ByteCount::ZERO, ByteCount::saturating_add);
        while let Some(oldest) = recent.pop_front_if(|_| size > MAX_RECENT) {
            size = size.saturating_sub(oldest.size());
        }
    }

    /// Removes a block and all older ones from memory, and returns its data.
    fn take_recent(&self, cid: &Cid) -> Option<Buf> {
        let mut recent = self.recent();
        let recent = recent.as_mut()?;
        let at = recent.iter().position(|block| block.cid() == cid)?;
        recent.drain(..=at).next_back().map(|block| block.into_parts().1)
    }

    /// Records the end of the retrieval.
    pub(super) fn end(&self, is_committed: bool) {
        let phase = if is_committed { RetrievalPhase::Committed } else { RetrievalPhase::Abandoned };
        self.update(|status| status.phase = phase);
        self.is_decided.notify_one();
    }

    /// Waits until [`MIN_SIZE`] is stored. Returns `None` if the retrieval ends first. Cancel safe.
    pub(super) async fn wait_until_large(&self) -> Option<()> {
        self.is_decided.notified().await;
        (self.status().phase == RetrievalPhase::Running).then_some(())
    }

    /// Returns whether the content is committed, and still wanted.
    pub(super) fn is_committed(&self) -> bool {
        self.status().phase == RetrievalPhase::Committed
    }

    /// Waits for the end of the retrieval, and returns [`Self::is_committed`]. Blocks the thread.
    pub(super) fn wait_for_commit(&self) -> bool {
        self.wait_while(TIMEOUT, |status| status.phase == RetrievalPhase::Running);
        self.is_committed()
    }

    /// Returns a block as soon as it is staged, or `None` if it does not arrive. Blocks the thread.
    fn wait_for_block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        let Some(staging) = self.staging.get() else { return Ok(None) };
        let deadline = Instant::now() + TIMEOUT;
        loop {
            // Read before the block, so that no report in between is missed.
            let before = *self.status();
            if before.phase == RetrievalPhase::Abandoned {
                return Ok(None);
            }
            if let Some(block) = self.take_recent(cid) {
                return Ok(Some(block));
            }
            // With its checksum, because the block may have been on the disk for long.
            let block = staging.get_checked(cid).map_err(SourceError::new)?;
            let left = deadline.saturating_duration_since(Instant::now());
            if block.is_some() || before.phase == RetrievalPhase::Committed || left.is_zero() {
                return Ok(block);
            }
            self.wait_while(left, |status| *status == before);
        }
    }

    fn wait_while(&self, timeout: Duration, condition: impl FnMut(&mut RetrievalStatus) -> bool) {
        drop(self.changed.wait_timeout_while(self.status(), timeout, condition));
    }

    fn update(&self, change: impl FnOnce(&mut RetrievalStatus)) {
        change(&mut self.status());
        self.changed.notify_all();
    }

    fn recent(&self) -> MutexGuard<'_, Option<VecDeque<Block>>> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn status(&self) -> MutexGuard<'_, RetrievalStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A guard that stops the writer when it is dropped.
pub(super) struct AbandonOnDrop<'a>(pub(super) &'a ArrivingBlocks);

impl Drop for AbandonOnDrop<'_> {
    fn drop(&mut self) {
        self.0.end(false);
    }
}

/// A block source that waits for each block of a retrieval, and fails before the output fills its disk.
pub(super) struct WaitingSource<'a> {
    blocks: &'a ArrivingBlocks,
    /// The directory that contains the output.
    directory: &'a Path,
    /// The space that must stay free there.
    min_free: ByteCount,
    /// The size of the blocks that were read since the free space was checked.
    unchecked: Cell<ByteCount>,
}

impl<'a> WaitingSource<'a> {
    pub(super) fn new(blocks: &'a ArrivingBlocks, directory: &'a Path, min_free: ByteCount) -> Self {
        *blocks.recent() = Some(VecDeque::new());
        Self { blocks, directory, min_free, unchecked: Cell::new(CHECK_EVERY) }
    }
}

impl Drop for WaitingSource<'_> {
    fn drop(&mut self) {
        *self.blocks.recent() = None;
    }
}

impl BlockSource for WaitingSource<'_> {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        if self.unchecked.get() >= CHECK_EVERY {
            let disk = rustix::fs::statvfs(self.directory).map_err(SourceError::new)?;
            if disk.f_bavail.saturating_mul(disk.f_frsize) < self.min_free.get() {
                return Err(SourceError::new("the disk is nearly full"));
            }
            self.unchecked.set(ByteCount::ZERO);
        }
        let block = self.blocks.wait_for_block(cid)?;
        let size = ByteCount::of(block.as_deref().unwrap_or_default()).max(MIN_FILE);
        self.unchecked.set(self.unchecked.get().saturating_add(size));
        Ok(block)
    }
}

#[cfg(test)]
mod tests {
    use pop_dag::Codec;

    use super::*;

    #[test]
    fn only_the_last_blocks_wait_in_memory_and_only_for_a_writer() {
        let blocks: Vec<Block> =
            (0..14).map(|seed| Block::of(Codec::Raw, vec![seed; 1 << 20].into())).collect();
        let arriving = ArrivingBlocks::default();
        let is_kept =
            |at: usize| arriving.take_recent(blocks[at].cid()).is_some_and(|data| data == blocks[at].data());
        arriving.on_blocks(&blocks);
        assert!(!is_kept(13));
        let source = WaitingSource::new(&arriving, Path::new("."), ByteCount::ZERO);
        arriving.on_blocks(&blocks);
        assert_eq!([1, 2, 2, 5, 4, 6].map(is_kept), [false, true, false, true, false, true]);
        drop(source);
        assert!(!is_kept(13));
    }
}
