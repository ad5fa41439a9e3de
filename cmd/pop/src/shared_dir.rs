//! Shares files with a daemon that cannot access the caller's files.
//!
//! A daemon that runs as another user or in a container shares only the repo with its callers. So input is copied to
//! `<repo>/tmp` first, and output is written from there.

use std::fs::{self, DirBuilder, File, FileTimes, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use pop_rpc::{Client, Error, ErrorCode};

use crate::client::daemon_sees_files;
use crate::exchange_dir::{ExchangeDir, grant_daemon_access};
use crate::{blocking, errors, output};

/// A directory in `<repo>/tmp` for the input and output of one command. It is deleted on drop.
pub(crate) struct SharedDir {
    repo: PathBuf,
    dir: ExchangeDir,
}

impl SharedDir {
    /// Creates the directory, unless the daemon can access the caller's files. Returns `None` in that case.
    pub(crate) fn create_if_needed(client: &Client, repo: &Path) -> Result<Option<Self>, Error> {
        let create = || Ok(Self { repo: repo.to_owned(), dir: ExchangeDir::new(repo)? });
        (!daemon_sees_files(client)).then(create).transpose()
    }

    /// Copies files and directories into the shared directory, and returns their paths for the daemon.
    pub(crate) async fn copy_in(&self, paths: Vec<PathBuf>) -> Result<Vec<PathBuf>, Error> {
        let mut for_daemon = Vec::with_capacity(paths.len());
        for (index, path) in paths.into_iter().enumerate() {
            let Some(name) = path.file_name() else {
                let message = format!("{} has no file name", path.display());
                return Err(Error::new(ErrorCode::BadInput, message).with_hint("name a file or directory"));
            };
            // The daemon could not tell where a copy comes from.
            if pop_rpc::belongs_to_repo(&path) {
                let message = format!(
                    "{} belongs to the repo of a node, and is never added as content",
                    path.display()
                );
                return Err(Error::new(ErrorCode::Refused, message).with_hint("nothing was added"));
            }
            // Each path gets its own directory, so that duplicate names do not collide here but are reported by the
            // daemon.
            let index = index.to_string();
            let dir = self.dir.path.join(&index);
            for_daemon.push(self.dir.for_daemon.join(&index).join(name));
            let (repo, from, to) = (self.repo.clone(), path.clone(), dir.join(name));
            let copied = blocking::run_blocking(move || {
                fs::create_dir(&dir)?;
                grant_daemon_access(&repo, &dir)?;
                copy_tree(&from, &to, &repo)
            });
            copied.await.map_err(|error| errors::file_error(&path, &error))?;
        }
        Ok(for_daemon)
    }

    /// Returns the path of an entry for this process.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path.join(name)
    }

    /// Returns the path of an entry for the daemon.
    pub(crate) fn path_for_daemon(&self, name: &str) -> PathBuf {
        self.dir.for_daemon.join(name)
    }
}

/// Copies a file, symlink or directory with its mode to an unused path, for the daemon of `repo`.
fn copy_tree(from: &Path, to: &Path, repo: &Path) -> io::Result<()> {
    let found = from.symlink_metadata()?;
    let kind = found.file_type();
    let mode = found.mode() & 0o777 | if kind.is_dir() { 0o700 } else { 0 };
    let skip =
        |why: &str| output::print_note(&output::printable(&format!("left out {}, {why}", from.display())));
    let copy = if kind.is_symlink() {
        return std::os::unix::fs::symlink(fs::read_link(from)?, to);
    } else if kind.is_dir() && pop_rpc::is_repo(from) {
        skip("which is the repo of a node");
        return Ok(());
    } else if kind.is_dir() {
        DirBuilder::new().mode(mode).create(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy_tree(&from.join(&name), &to.join(&name), repo)?;
        }
        File::open(to)?
    } else if kind.is_file() {
        // Fails for a name that the file system does not tell apart from an earlier one.
        let mut copy = OpenOptions::new().write(true).create_new(true).mode(mode).open(to)?;
        io::copy(&mut File::open(from)?, &mut copy)?;
        copy
    } else {
        // Opening a pipe could block forever.
        skip("which is not a file, directory or symlink");
        return Ok(());
    };
    copy.set_times(times_of(&found)?)?;
    copy.set_permissions(Permissions::from_mode(mode))?;
    grant_daemon_access(repo, to)
}

/// Returns both times of a file, because exfat-fuse ignores a change of only one.
fn times_of(file: &Metadata) -> io::Result<FileTimes> {
    Ok(FileTimes::new().set_accessed(file.accessed()?).set_modified(file.modified()?))
}
