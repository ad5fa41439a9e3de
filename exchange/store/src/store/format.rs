//! The check for records of a newer version, which a rebuild would take for incomplete writes.

use std::io;
use std::path::Path;

use super::Store;
use crate::error::OpenError;
use crate::segment::{Segment, list_segment_ids};
use crate::{hint, scan};

impl Store {
    /// Checks that no newer program has written to the segments of the store in a repository, if there is one. Changes
    /// nothing, and can run while another process has the store open. [`Store::open`] calls it first.
    ///
    /// Reads the first record header of each segment with a hint file, and all headers of the others.
    ///
    /// # Errors
    /// A record has a newer version, or an I/O error occurs.
    pub fn check_format(repo: &Path) -> Result<(), OpenError> {
        let segs = repo.join("blocks/segs");
        let ids = match list_segment_ids(&segs) {
            Ok(ids) => ids,
            Err(error) if is_absent(&error) => return Ok(()),
            Err(source) => return Err(OpenError::Io { path: segs, source }),
        };
        for id in ids {
            let found = Segment::open_to_read(&segs, id).and_then(|segment| {
                let is_sealed = hint::has_hint(&segs, id, segment.len());
                if !is_sealed {
                    return scan::find_newer_record(&segment, segment.len());
                }
                // A rebuild does not cut a segment with a hint, so a bad sector in it must not prevent the start.
                Ok(scan::find_newer_record(&segment, 1).unwrap_or(None))
            });
            let path = Segment::segment_path(&segs, id);
            match found {
                Ok(None) => {}
                Ok(Some(version)) => return Err(OpenError::NewerRecord { path, version }),
                Err(error) if is_absent(&error) => {}
                Err(source) => return Err(OpenError::Io { path, source }),
            }
        }
        Ok(())
    }
}

/// Returns whether an error means that data does not exist, or that another process has just deleted it.
fn is_absent(error: &io::Error) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound, UnexpectedEof};
    matches!(error.kind(), NotFound | NotADirectory | UnexpectedEof)
}
