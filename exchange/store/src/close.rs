//! Closing a store, so that the next open can skip the rebuild.

use std::sync::atomic::Ordering;

use crate::bytes_at::random_generation_id;
use crate::clean::CleanMarker;
use crate::error::Error;
use crate::staging::{self, StagingState};
use crate::state::Batch;
use crate::store::StoreInner;

impl StoreInner {
    /// Closes the store and writes the CLEAN file, so that the next start does not have to check everything.
    pub(crate) fn close(&self) -> Result<(), Error> {
        let _eviction = self.eviction.lock();
        let _ops = self.ops.lock();
        self.check_open()?;
        {
            // Earlier puts have finished when this lock is acquired, and later ones see the flag.
            let _writer = self.log.lock();
            self.closed.store(true, Ordering::Release);
        }
        // A running compaction stops at its next record.
        drop(self.compaction.lock());
        self.drop_unsaved_blocks()?;
        self.log.sync()?;
        {
            let _rows = self.rows.lock();
            self.apply_with_cache(Batch::new(), &[])?;
        }
        self.save_withheld()?;
        self.state.sync()?;
        let stamp = random_generation_id();
        self.index.close(stamp)?;
        if self.index.is_stale() {
            return Ok(());
        }
        let (next_id, next_seq) = {
            let writer = self.log.lock();
            (writer.next_id, writer.next_seq)
        };
        let mut clean = CleanMarker::new(self.state.generation(), stamp, next_id, next_seq);
        clean.blocks = self.index.block_count();
        clean.active = self.log.active();
        let table = self.log.table();
        clean.segments =
            table.values().map(|segment| (segment.id, segment.len(), segment.live_bytes())).collect();
        clean.write(&self.blocks_dir).map_err(Error::io_error("writing the CLEAN marker"))
    }

    /// Drops the staged blocks that would not survive a restart, because they are not reachable from a saved root.
    fn drop_unsaved_blocks(&self) -> Result<(), Error> {
        let open = std::mem::take(&mut *self.stagings.lock());
        for name in staging::load_names(&self.state)? {
            let staged = StagingState::restore(&self.state, &name, self)?;
            self.stagings.lock().insert(name, staged.into());
        }
        for staged in open.into_values() {
            self.drop_unused(staged.close().into_keys())?;
        }
        Ok(())
    }
}
