//! Operations on the files of the state, with errors that name the file.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};

use crate::bytes_at::u32_at;
use crate::error::KeyValueError;
use crate::segment::Segment;

/// The number of attempts to lock a file: two seconds in total, because sled may release its lock only some time after
/// the last handle was dropped.
const LOCK_TRIES: u32 = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// Returns a closure for `map_err` that names the file of an I/O error.
pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> KeyValueError {
    |source| KeyValueError::Io { path: path.to_owned(), source }
}

pub(super) fn damaged(path: &Path, what: &str) -> KeyValueError {
    KeyValueError::Damaged { path: path.to_owned(), what: what.to_owned() }
}

/// Returns a copy of an error, for a further caller.
pub(super) fn duplicate(error: &KeyValueError) -> KeyValueError {
    match error {
        KeyValueError::Io { path, source } => at(path)(crate::error::copy_io_error(source)),
        KeyValueError::Damaged { path, what } => damaged(path, what),
        KeyValueError::InUse { path } => KeyValueError::InUse { path: path.clone() },
        KeyValueError::Row { table, what } => KeyValueError::Row { table, what: what.clone() },
        &KeyValueError::TooLarge { what, length, limit } => KeyValueError::TooLarge { what, length, limit },
    }
}

/// Returns the error for a file of a state that another process has locked.
pub(super) fn in_use(path: &Path) -> KeyValueError {
    KeyValueError::InUse { path: path.parent().unwrap_or(path).to_owned() }
}

/// Locks a file against other processes and handles.
pub(super) fn lock(file: &File, path: &Path) -> Result<(), KeyValueError> {
    for _ in 0..LOCK_TRIES {
        match flock(file, FlockOperation::NonBlockingLockExclusive) {
            Err(rustix::io::Errno::WOULDBLOCK) => std::thread::sleep(LOCK_PAUSE),
            locked => return locked.map_err(|errno| at(path)(errno.into())),
        }
    }
    Err(in_use(path))
}

/// Releases a lock at once, also if a child process still has a copy of the descriptor.
pub(super) fn unlock(file: &File) {
    // Closing the file releases it too.
    let _ = flock(file, FlockOperation::Unlock);
}

/// Returns the result of an operation on a file, or `None` if the file does not exist.
pub(super) fn if_exists<T>(path: &Path, result: io::Result<T>) -> Result<Option<T>, KeyValueError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(at(path)(error)),
    }
}

pub(super) fn remove_file(path: &Path) -> Result<(), KeyValueError> {
    if_exists(path, fs::remove_file(path)).map(drop)
}

pub(super) fn remove_folder(path: &Path) -> Result<(), KeyValueError> {
    if_exists(path, fs::remove_dir_all(path)).map(drop)
}

/// Returns an error if the disk of a folder has less than `size` bytes free.
pub(super) fn check_space(dir: &Path, size: u64) -> Result<(), KeyValueError> {
    let free = Segment::free_disk_space(dir).map_err(at(dir))?;
    if free < size { Err(at(dir)(io::ErrorKind::StorageFull.into())) } else { Ok(()) }
}

/// Returns `magic`, `body` and the CRC-32C of both.
pub(super) fn seal(magic: &[u8], body: &[u8]) -> Vec<u8> {
    let mut bytes = [magic, body].concat();
    bytes.extend_from_slice(&crc_fast::crc32_iscsi(&bytes).to_le_bytes());
    bytes
}

/// Returns the body of what [`seal`] has made, or `None` if the bytes are anything else.
pub(super) fn unseal<'a>(magic: &[u8], bytes: &'a [u8]) -> Option<&'a [u8]> {
    let (checked, checksum) = bytes.split_last_chunk::<4>()?;
    checked.strip_prefix(magic).filter(|_| crc_fast::crc32_iscsi(checked) == u32_at(checksum, 0))
}
