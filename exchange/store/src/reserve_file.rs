//! A file that reserves disk space for deletions, important rows and the start of a node.
//!
//! Even a deletion has to write, and sled does not recover from a failed write on a full disk. Therefore, the file is
//! shortened before such a write on a full disk, and grows again when there is space. It is released in steps, because
//! the program that has filled the disk takes whatever becomes free.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::segment::Segment;

/// The free disk space that a small write needs: two of the 512 KiB steps in which sled's log grows.
const STEP: u64 = 1 << 20;
/// The full size of the file.
const SIZE: u64 = 8 * STEP;
/// The free disk space below which only important rows are added.
const MIN_FREE: u64 = 8 * STEP;

/// A file that occupies disk space until it is needed. Other processes may shorten it too.
pub(crate) struct ReserveFile {
    path: PathBuf,
    /// Locked while the size changes. Has the size that this process has last seen.
    size: Mutex<u64>,
}

/// The permission of a write to use the reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Urgency {
    Ordinary,
    /// It leaves enough for a start and for deletions.
    Important,
    Start,
    Deletion,
}

impl ReserveFile {
    /// Returns the reserve file of a folder, which may not exist yet.
    pub(crate) fn new(dir: &Path) -> Self {
        Self { path: dir.join("BALLAST"), size: Mutex::new(0) }
    }

    /// Makes room for a write of about `bytes`, or returns an error if the disk is too full for its urgency.
    pub(crate) fn prepare(&self, urgency: Urgency, bytes: u64) -> io::Result<()> {
        let mut size = self.size.lock();
        let free = Segment::free_disk_space(self.path.parent().unwrap_or(&self.path))?;
        if *size != SIZE || free < MIN_FREE {
            *size = fs::metadata(&self.path).map_or(0, |found| found.len());
        }
        let wanted = next_size(urgency, bytes, free, *size).ok_or(io::ErrorKind::StorageFull)?;
        if wanted != *size {
            let resized = self.resize(*size, wanted);
            // A reserve that cannot grow is no reason to refuse a write.
            if wanted < *size {
                resized?;
            }
        }
        Ok(())
    }

    /// Returns true if the disk has room for rows without any urgency.
    pub(crate) fn has_room(&self) -> bool {
        Segment::free_disk_space(self.path.parent().unwrap_or(&self.path)).is_ok_and(|free| free >= MIN_FREE)
    }

    fn resize(&self, size: u64, wanted: u64) -> io::Result<()> {
        let file = File::options().create(true).truncate(false).write(true).open(&self.path)?;
        if wanted < size {
            file.set_len(wanted)?;
            // Some file systems free the blocks only with their next commit.
            file.sync_all()
        } else {
            Ok(rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, wanted)?)
        }
    }
}

/// Returns the size that the file should have before a write, or `None` if the write is refused.
fn next_size(urgency: Urgency, bytes: u64, free: u64, size: u64) -> Option<u64> {
    let (total, needed) = (free.saturating_add(size), STEP.saturating_add(bytes));
    let shortened = size.min(total.saturating_sub(needed));
    // On a small disk, the file leaves two thirds for rows.
    let grown = size.max(SIZE.min(total / 3).min(total.saturating_sub(MIN_FREE.max(needed))));
    match urgency {
        Urgency::Ordinary => (free >= MIN_FREE).then_some(grown),
        Urgency::Important | Urgency::Start if free >= MIN_FREE.max(needed) => Some(grown),
        Urgency::Important => (total >= needed.saturating_add(STEP)).then_some(shortened),
        Urgency::Start => (total >= STEP / 2).then_some(shortened),
        Urgency::Deletion => Some(shortened),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_released_in_steps_and_grows_again() {
        // Bytes, free space and sizes in steps.
        for (urgency, bytes, free, size, expected) in [
            (Urgency::Ordinary, 0, 1000, 0, Some(8)),
            (Urgency::Ordinary, 0, 12, 0, Some(4)),
            (Urgency::Ordinary, 0, 8, 8, Some(8)),
            (Urgency::Ordinary, 0, 7, 8, None),
            (Urgency::Important, 0, 0, 8, Some(7)),
            (Urgency::Important, 0, 1, 7, Some(7)),
            (Urgency::Important, 2, 0, 8, Some(5)),
            (Urgency::Important, 0, 0, 2, Some(1)),
            (Urgency::Important, 0, 0, 1, None),
            (Urgency::Start, 0, 1000, 0, Some(8)),
            (Urgency::Start, 0, 0, 1, Some(0)),
            (Urgency::Start, 0, 0, 0, None),
            (Urgency::Deletion, 0, 0, 8, Some(7)),
            (Urgency::Deletion, 20, 0, 8, Some(0)),
        ] {
            let next = next_size(urgency, bytes * STEP, free * STEP, size * STEP);
            assert_eq!(next, expected.map(|size| size * STEP), "{urgency:?} {bytes} {free} {size}");
        }
    }
}
