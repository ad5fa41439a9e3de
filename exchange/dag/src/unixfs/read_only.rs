//! Changes to directories whose stored mode forbids them.

use std::path::Path;
use std::rc::Rc;
use std::{fs, io};

use rustix::fd::OwnedFd;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags};

/// The flags that open a directory.
pub(super) const DIRECTORY: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);

/// A guard that lets the owner write to a read-only directory. Dropping it restores the mode.
pub(super) struct WritableGuard {
    directory: Rc<OwnedFd>,
    mode: Mode,
}

impl WritableGuard {
    /// Returns `None` if the directory is not read-only, or belongs to another user.
    pub(super) fn new(directory: &Rc<OwnedFd>) -> Option<Self> {
        let mode = Mode::from_raw_mode(rustix::fs::fstat(directory).ok()?.st_mode);
        let is_changed =
            !mode.contains(Mode::WUSR) && rustix::fs::fchmod(directory, mode | Mode::WUSR).is_ok();
        is_changed.then(|| Self { directory: Rc::clone(directory), mode })
    }
}

impl Drop for WritableGuard {
    fn drop(&mut self) {
        let _ = rustix::fs::fchmod(&self.directory, self.mode);
    }
}

/// Deletes a directory that an export has written, whatever the modes in it. Blocks the thread.
///
/// # Errors
/// The file system returns an error.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    fs::remove_dir_all(path).or_else(|_| {
        let directory = rustix::fs::open(path, DIRECTORY | OFlags::NOFOLLOW, Mode::empty())?;
        let _ = rustix::fs::fchmod(&directory, Mode::RWXU);
        make_writable(&directory);
        fs::remove_dir_all(path)
    })
}

/// Makes all directories below `directory` writable by the owner. Errors are ignored.
fn make_writable(directory: &OwnedFd) {
    let Ok(entries) = Dir::read_from(directory) else { return };
    for entry in entries.flatten() {
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        // Opening the directory first could fail because of its mode, and no portable system call changes a mode
        // without following symlinks. So the type is checked right before the change.
        let found = rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW);
        if !found.is_ok_and(|found| FileType::from_raw_mode(found.st_mode) == FileType::Directory) {
            continue;
        }
        let _ = rustix::fs::chmodat(directory, name, Mode::RWXU, AtFlags::empty());
        if let Ok(below) = rustix::fs::openat(directory, name, DIRECTORY | OFlags::NOFOLLOW, Mode::empty()) {
            make_writable(&below);
        }
    }
}
