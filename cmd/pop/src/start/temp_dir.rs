//! Temporary directories for the repos of `start --temp-repo`, `demo` and temporary nodes.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use pop_rpc::{Error, ErrorCode};

use crate::{errors, output};

/// The name prefix of the directories.
const PREFIX: &str = "pop-";
/// The file that is locked while a directory is in use. It gets this name once it is locked.
const LOCK: &str = "temporary.lock";

/// A directory that only this user can enter. It is deleted on drop, or by the next one if this process is killed.
pub(crate) struct TempDir {
    path: PathBuf,
    _lock: File,
}

impl TempDir {
    pub(crate) fn new() -> Result<Self, Error> {
        Self::create_in(&std::env::temp_dir())
    }

    /// Creates a directory for large files. Unless `TMPDIR` is set, it is in `/var/tmp`, because `/tmp` is often in memory.
    pub(crate) fn on_disk() -> Result<Self, Error> {
        if std::env::var_os("TMPDIR").is_some() {
            return Self::new();
        }
        Self::create_in(Path::new("/var/tmp")).or_else(|_| Self::new())
    }

    /// Creates a directory in `parent`, and deletes those of killed processes.
    fn create_in(parent: &Path) -> Result<Self, Error> {
        let entries = fs::read_dir(parent).into_iter().flatten().flatten();
        for entry in entries.filter(is_abandoned) {
            // The next process tries again.
            let _ = fs::remove_dir_all(entry.path());
        }
        let random = getrandom::u64().map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?;
        let path = parent.join(format!("{PREFIX}{random:016x}"));
        let create = || {
            DirBuilder::new().mode(0o700).create(&path)?;
            let lock = File::create_new(path.join("new.lock"))?;
            lock.lock()?;
            fs::rename(path.join("new.lock"), path.join(LOCK))?;
            Ok(lock)
        };
        let fail =
            |error: io::Error| Error::new(ErrorCode::Storage, errors::file_error(&path, &error).message);
        Ok(Self { _lock: create().map_err(fail)?, path })
    }

    /// Returns the path of the directory.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            output::print_note(&format!("cannot delete {}: {error}", self.path.display()));
        }
    }
}

/// Returns whether an entry is a [`TempDir`] of this user that no process uses.
fn is_abandoned(entry: &fs::DirEntry) -> bool {
    entry.file_name().to_string_lossy().starts_with(PREFIX)
        && entry
            .metadata()
            .is_ok_and(|found| found.is_dir() && found.uid() == rustix::process::geteuid().as_raw())
        && File::open(entry.path().join(LOCK)).is_ok_and(|lock| lock.try_lock().is_ok())
        && !pop_rpc::socket::is_locked(&entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_directories_of_killed_processes_are_deleted() {
        let parent = tempfile::tempdir().unwrap();
        let used = TempDir::create_in(parent.path()).unwrap();
        let [left, other] = ["pop-0123", "pop-photos"].map(|name| parent.path().join(name));
        [&left, &other].iter().for_each(|path| fs::create_dir(path).unwrap());
        fs::write(left.join(LOCK), "").unwrap();
        let _next = TempDir::create_in(parent.path()).unwrap();
        assert_eq!([used.path(), &left, &other].map(Path::exists), [true, false, true]);
    }
}
