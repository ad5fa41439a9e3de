//! The checks that keep the log from filling its disk.

use pop_units::ByteCount;

use super::SegmentLog;
use crate::error::{Error, SpaceLimit};
use crate::record::NewRecord;
use crate::segment::Segment;

/// The disk space that is left for the databases, because sled does not recover from a full disk.
const RESERVE: u64 = 16 << 20;

impl SegmentLog {
    /// Returns an error if the disk has no space for a new segment and the one after it. Tombstones are always allowed.
    pub(super) fn check_disk_for(&self, record: &NewRecord<'_>) -> Result<(), Error> {
        if record.is_block() { self.check_disk(self.sizes().segment.saturating_mul(2)) } else { Ok(()) }
    }

    /// Returns whether the disk has the space that a new segment for blocks needs.
    pub(crate) fn has_disk_space(&self) -> bool {
        !self.check_disk(self.sizes().segment.saturating_mul(2)).is_err_and(|error| error.is_full())
    }

    /// Returns an error if the disk has less than `required` bytes free.
    pub(super) fn check_disk(&self, required: u64) -> Result<(), Error> {
        let required = required.max(RESERVE);
        let free =
            Segment::free_disk_space(&self.dir).map_err(Error::io_error("reading the free disk space"))?;
        if free < required {
            let (required, free) = (ByteCount::new(required), ByteCount::new(free));
            return Err(Error::Full { required, free, limit: SpaceLimit::Disk });
        }
        Ok(())
    }
}
