//! Reading fixed-size fields from buffers, and crash-safe file operations.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Returns the `N` bytes that start at index `at`, or zeros if the buffer is too short.
pub(crate) fn array_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let end = at.saturating_add(N);
    bytes.get(at..end).and_then(|part| part.try_into().ok()).unwrap_or([0; N])
}

/// Returns the little-endian `u32` at `at`, or zero if the buffer is too short.
pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(array_at(bytes, at))
}

/// Returns the little-endian `u64` at `at`, or zero if the buffer is too short.
pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(array_at(bytes, at))
}

/// Converts a file offset or length to an index into memory. A value that is too large becomes `usize::MAX`.
pub(crate) fn to_usize(value: u64) -> usize {
    usize::try_from(value).unwrap_or(usize::MAX)
}

/// Returns the length of a buffer as `u64`.
pub(crate) fn len_u64(bytes: &[u8]) -> u64 {
    u64::try_from(bytes.len()).unwrap_or(u64::MAX)
}

/// Syncs a directory, so that created, renamed or removed files in it survive a power failure.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Creates a folder unless it exists. The error for a link that leads nowhere says so, instead of "File exists".
pub(crate) fn create_folder(dir: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(dir).map_err(|error| match dir.read_link() {
        Ok(target) if matches!(dir.try_exists(), Ok(false)) => std::io::Error::other(format!(
            "it is a link to {target:?}, which does not exist; mount that disk"
        )),
        Ok(_) | Err(_) => error,
    })
}

/// Returns true if an open file was deleted or replaced, so that whatever is written to it is lost when it is closed.
pub(crate) fn is_deleted(file: &File, path: &Path) -> bool {
    // Some file systems count no links.
    let has_other_inode = |inode| !path.metadata().is_ok_and(|named| named.ino() == inode);
    file.metadata().is_ok_and(|open| open.nlink() == 0 && has_other_inode(open.ino()))
}

/// Returns a random number that identifies a new generation of files, to detect that files do not belong together.
pub(crate) fn random_generation_id() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    std::collections::hash_map::RandomState::new().build_hasher().finish()
}

/// Reads into an existing buffer, replacing its content. The memory is not zeroed first, which would slow down
/// reads from the page cache by a third.
pub(crate) fn read_into(
    file: &std::fs::File,
    bytes: &mut Vec<u8>,
    offset: u64,
    len: u64,
) -> std::io::Result<()> {
    let len = to_usize(len);
    bytes.clear();
    bytes.reserve_exact(len);
    while bytes.len() < len {
        let at = offset.saturating_add(len_u64(bytes));
        match rustix::io::pread(file, rustix::buffer::spare_capacity(bytes), at) {
            Ok(0) => return Err(std::io::ErrorKind::UnexpectedEof.into()),
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    bytes.truncate(len);
    Ok(())
}
