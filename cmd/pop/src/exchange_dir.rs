//! The directories through which a command and the daemon exchange files.

use std::fs::{DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use pop_rpc::{Error, ErrorCode};
use rustix::fs::{Gid, Uid};

use crate::errors;

/// A directory in `<repo>/tmp`, through which a command and the daemon exchange files. It is deleted on drop.
#[derive(Debug)]
pub(crate) struct ExchangeDir {
    /// The path for this process.
    pub(crate) path: PathBuf,
    /// The path for the daemon, relative to its repo, which may be mounted elsewhere.
    pub(crate) for_daemon: PathBuf,
    /// Locked to show the daemon that the directory is in use. Once the lock is released, the daemon deletes the files of a
    /// killed command, and those that it created as another user.
    _lock: File,
}

impl ExchangeDir {
    /// Creates a directory that only this user and the daemon can enter.
    pub(crate) fn new(repo: &Path) -> Result<Self, Error> {
        let random = getrandom::u64().map_err(|error| Error::new(ErrorCode::Internal, error.to_string()))?;
        let for_daemon = Path::new("tmp").join(format!("pipe-{random:016x}"));
        let path = repo.join(&for_daemon);
        let create = || {
            DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
            let lock = File::open(&path)?;
            lock.lock_shared()?;
            grant_daemon_access(repo, &path)?;
            Ok(lock)
        };
        let lock = create().map_err(|error: io::Error| errors::file_error(&path, &error))?;
        Ok(Self { path, for_daemon, _lock: lock })
    }
}

impl Drop for ExchangeDir {
    fn drop(&mut self) {
        // If this fails, the daemon deletes the rest.
        let _ = std::fs::remove_dir_all(&self.path);
    }
}

/// Makes a file in `<repo>/tmp` accessible to a daemon that runs as another user. Root changes the owner; a member of
/// the daemon's group grants access to the group.
pub(crate) fn grant_daemon_access(repo: &Path, path: &Path) -> io::Result<()> {
    let (owner, me) = (std::fs::metadata(repo.join("tmp"))?, rustix::process::geteuid());
    if owner.uid() == me.as_raw() {
        return Ok(());
    }
    if me.is_root() {
        let (uid, gid) = (Uid::from_raw(owner.uid()), Gid::from_raw(owner.gid()));
        return Ok(rustix::fs::chown(path, Some(uid), Some(gid))?);
    }
    let mode = std::fs::metadata(path)?.mode();
    let group = if mode & 0o100 == 0 { 0o060 } else { 0o070 };
    std::fs::set_permissions(path, Permissions::from_mode(mode | group))
}
