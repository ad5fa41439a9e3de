//! Opens the files and directories that an import reads. Errors name the path.

use std::fs::{File, Metadata, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

use super::ImportError;

/// Opens a regular file; `None` if it is another type of file. Does not follow symlinks or block on pipes.
pub(super) fn open_regular(path: &Path) -> Result<Option<File>, ImportError> {
    let file = open(path, OFlags::NOFOLLOW | OFlags::NONBLOCK)?;
    let is_file = stat(&file, path)?.is_file();
    Ok(is_file.then_some(file))
}

/// Opens a file for reading with additional flags.
pub(super) fn open(path: &Path, flags: OFlags) -> Result<File, ImportError> {
    let flags = i32::try_from(flags.bits()).unwrap_or_default();
    OpenOptions::new().read(true).custom_flags(flags).open(path).map_err(|error| read_error(path, error))
}

/// Returns the metadata of an open file.
pub(super) fn stat(file: &File, path: &Path) -> Result<Metadata, ImportError> {
    file.metadata().map_err(|error| read_error(path, error))
}

/// Returns the error for a path that cannot be read.
pub(super) fn read_error(path: &Path, source: std::io::Error) -> ImportError {
    ImportError::Io { path: PathBuf::from(path), source }
}
