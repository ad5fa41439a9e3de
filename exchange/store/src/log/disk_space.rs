//! The checks that keep the log from filling its disk.

use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use pop_units::ByteCount;

use super::SegmentLog;
use crate::error::{Error, SpaceLimit};
use crate::record::NewRecord;

/// The disk space that is left for the databases, because sled does not recover from a full disk.
pub(crate) const RESERVE: u64 = 16 << 20;
/// A segment has at most this part of the space that the disk has for the store, because space is freed by whole files.
const SEGMENT_SHARE: u64 = 64;
/// The size below which a small disk does not reduce that of segments.
const MIN_SEGMENT: u64 = 1 << 20;

impl SegmentLog {
    /// Returns the size at which a segment or a file of objects is full.
    pub(crate) fn segment_size(&self) -> u64 {
        self.sizes().segment.min(self.disk_segment.load(Ordering::Relaxed))
    }

    /// Returns the free space of the disk, and adapts the size of segments to it.
    pub(crate) fn free_disk(&self) -> Result<u64, Error> {
        let stat = rustix::fs::fstatvfs(&self.folder)
            .map_err(|error| Error::io_error("reading the free disk space")(error.into()))?;
        let free = stat.f_bavail.saturating_mul(stat.f_frsize);
        let used = self.used().get();
        #[cfg(test)]
        let other_used = self.other_used.lock().as_ref().map_or(0, |other_used| other_used());
        #[cfg(test)]
        let free = self.disk_size.lock().map_or(free, |size| size.saturating_sub(used + other_used));
        self.disk_segment
            .store((free.saturating_add(used) / SEGMENT_SHARE).max(MIN_SEGMENT), Ordering::Relaxed);
        Ok(free)
    }

    /// Returns the disk space that new content leaves free: the reserve, and enough to compact any segment.
    pub(crate) fn disk_margin(&self) -> u64 {
        let largest =
            self.table.load().values().map(|segment| segment.len()).fold(self.segment_size(), u64::max);
        let margin = RESERVE.saturating_add(largest);
        self.margin.store(margin, Ordering::Relaxed);
        self.main_margin.get().map_or(margin, |main| margin.max(main.load(Ordering::Relaxed)))
    }

    /// Returns whether both logs are known to be on one file system.
    pub(crate) fn is_on_disk_of(&self, other: &Self) -> bool {
        let device = |log: &Self| log.folder.metadata().ok().map(|found| found.dev());
        device(self).is_some_and(|own| device(other) == Some(own))
    }

    /// Makes new content leave the margin of `main` free too, because `main` frees most space by compactions, which need it.
    pub(crate) fn keep_margin_of(&self, main: &Self) {
        // This check sets the margin of a log that has not written yet. After an error, its next check does.
        let _ = main.disk_shortage(0);
        self.main_margin.get_or_init(|| Arc::clone(&main.margin));
    }

    /// Returns how many bytes must be freed on the disk before `size` bytes of new content are written.
    pub(crate) fn disk_shortage(&self, size: u64) -> Result<u64, Error> {
        let free = self.free_disk()?;
        Ok(self.disk_margin().saturating_add(size).saturating_sub(free))
    }

    /// Returns whether the disk has space for new content without any eviction.
    pub(crate) fn has_disk_space(&self) -> bool {
        !self.disk_shortage(0).is_ok_and(|missing| missing > 0)
    }

    /// Returns an error if the disk has no space for `size` bytes of new content.
    pub(crate) fn check_disk_for_content(&self, size: u64) -> Result<(), Error> {
        let free = self.free_disk()?;
        check_free(self.disk_margin().saturating_add(size), free)
    }

    /// Returns an error if the disk has no space for a block. Tombstones are always allowed.
    pub(super) fn check_disk_for(&self, record: &NewRecord<'_>) -> Result<(), Error> {
        if record.is_block() { self.check_disk_for_content(record.record_len()) } else { Ok(()) }
    }

    /// Returns an error if the disk has less than `required` bytes free.
    pub(super) fn check_disk(&self, required: u64) -> Result<(), Error> {
        check_free(required, self.free_disk()?)
    }
}

fn check_free(required: u64, free: u64) -> Result<(), Error> {
    if free >= required {
        return Ok(());
    }
    Err(Error::Full {
        required: ByteCount::new(required),
        free: ByteCount::new(free),
        limit: SpaceLimit::Disk,
    })
}
