//! Probes of the disk below the log.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::Ordering;

use rustix::fs::StatVfsMountFlags;
use rustix::io::Errno;

use super::{LogWriter, SegmentLog};
use crate::error::Error;

/// The number of segments that a probe reads from.
const SAMPLED_SEGMENTS: usize = 3;

impl SegmentLog {
    /// Like [`Error::io_error`], and notes that writing needs a probe.
    pub(crate) fn write_error(&self, doing: &'static str) -> impl FnOnce(io::Error) -> Error {
        move |source| {
            self.has_write_error.store(true, Ordering::SeqCst);
            Error::io_error(doing)(source)
        }
    }

    /// Returns whether a write or a sync has failed since the last call.
    pub(crate) fn take_write_error(&self) -> bool {
        self.has_write_error.swap(false, Ordering::SeqCst)
    }

    /// Writes to the active segment without changing it, and creates one if there is none. The caller then syncs the log.
    pub(crate) fn probe_write(&self, writer: &mut LogWriter) -> Result<(), Error> {
        let segment = self.active.load_full().map_or_else(|| self.create(writer), Ok)?;
        self.active.store(Some(segment.clone()));
        segment.probe_write().map_err(self.write_error("writing to a segment"))
    }

    /// Reads some bytes at different places, and returns an error if none can be read.
    pub(crate) fn probe_read(&self) -> Result<(), Error> {
        let outcome = self.read_samples();
        self.has_read_error.store(outcome.is_err(), Ordering::SeqCst);
        outcome
    }

    /// Returns whether the last call of [`Self::probe_read`] has failed.
    pub(crate) fn has_read_error(&self) -> bool {
        self.has_read_error.load(Ordering::SeqCst)
    }

    fn read_samples(&self) -> Result<(), Error> {
        let table = self.table();
        let mut outcome = Ok(());
        let step = table.len().div_ceil(SAMPLED_SEGMENTS).max(1);
        for segment in table.values().filter(|segment| segment.len() > 0).step_by(step) {
            for offset in [0, segment.len() / 2, segment.len().saturating_sub(1)] {
                match segment.read_stable(offset, 1) {
                    Ok(_) => return Ok(()),
                    Err(error) => outcome = Err(Error::io_error("reading the segments")(error)),
                }
            }
        }
        outcome
    }

    /// Returns an error if another program has deleted or replaced the segment that gets new records.
    pub(crate) fn check_active_exists(&self) -> io::Result<()> {
        // The log ends the use of a segment before it deletes one itself.
        match self.active.load_full() {
            Some(segment) if segment.is_deleted(&self.dir) && self.active() == Some(segment.id) => {
                Err(io::Error::other("a segment was deleted or replaced while it was in use"))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns an error if the folder was deleted, or its file system is read-only or gone. Does not access the disk.
    pub(crate) fn probe_folder(&self) -> io::Result<()> {
        if self.folder.metadata()?.nlink() == 0 {
            return Err(Errno::NOENT.into());
        }
        let flags = rustix::fs::fstatvfs(&self.folder)?.f_flag;
        if flags.contains(StatVfsMountFlags::RDONLY) { Err(Errno::ROFS.into()) } else { Ok(()) }
    }
}
