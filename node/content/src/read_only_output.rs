//! Outputs that an earlier `get` has made read-only.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use pop_api_error::Result;

use crate::output::check_writable;

/// Like [`check_writable`] for the output of a `get`. A share with stored modes can update a read-only folder that it has filled.
///
/// # Errors
/// As [`check_writable`].
pub fn check_receivable(output: &Path, ticket: Option<&pop_rpc::Ticket>) -> Result<()> {
    check_writable(output).or_else(|error| {
        if ticket.is_some() && is_own_read_only_folder(output) { Ok(()) } else { Err(error) }
    })
}

/// Returns whether a path is a folder of the user that has entries, and whose mode forbids changes. Blocks the thread.
pub fn is_own_read_only_folder(path: &Path) -> bool {
    let is_locked = |found: fs::Metadata| {
        found.uid() == rustix::process::geteuid().as_raw() && found.permissions().readonly()
    };
    // For root, the mode is never the obstacle.
    rustix::fs::access(path, rustix::fs::Access::WRITE_OK) == Err(rustix::io::Errno::ACCESS)
        && path.metadata().is_ok_and(is_locked)
        && fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some())
}
