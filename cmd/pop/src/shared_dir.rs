//! Shares files with a daemon that cannot access the caller's files.
//!
//! A daemon that runs as another user or in a container shares only the repo with its callers. So input is copied to
//! `<repo>/tmp` first, and output is copied from there.

mod entries;

use std::fs::{self, DirBuilder, File, FileTimes, Metadata, OpenOptions, Permissions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use pop_node::internal::{Deviations, portable_name};
use pop_rpc::{Client, Error, ErrorCode};

use self::entries::copy_entries;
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
                copy_tree(&from, &to, Direction::In(&repo))
            });
            copied.await.map_err(|error| errors::file_error(&path, &error))?;
        }
        Ok(for_daemon)
    }

    /// Returns the path to which the daemon writes the output for `target`. Fails if this process cannot write there.
    pub(crate) fn output_path(&self, target: &Path) -> Result<PathBuf, Error> {
        let probe = if target.is_dir() {
            unused_partial_path(&target.join("entry"))
        } else {
            unused_partial_path(target)
        };
        let probed = File::create_new(&probe).and_then(|_| fs::remove_file(&probe));
        probed
            .map_err(|error| errors::file_error(target, &error).with_hint("choose another path with -o"))?;
        Ok(self.dir.for_daemon.join(target.file_name().unwrap_or_default()))
    }

    /// Returns the daemon's path of its output for `target`, if it has written a directory.
    pub(crate) fn written_directory(&self, target: &Path) -> Option<PathBuf> {
        let name = target.file_name()?;
        self.dir.path.join(name).is_dir().then(|| self.dir.for_daemon.join(name))
    }

    /// Copies the daemon's output to `target`. A file replaces an existing file; directories are merged.
    /// Returns the files in a directory that it has replaced, and the entries that it has renamed or skipped.
    pub(crate) async fn copy_out(&self, target: &Path) -> Result<(Vec<PathBuf>, Deviations), Error> {
        let from = self.dir.path.join(target.file_name().unwrap_or_default());
        let to = target.to_owned();
        let merge = move || {
            let mut replaced = common_files(&from, &to);
            let deviations = Deviations::default();
            merge_tree(&from, &to, &deviations)?;
            for deviation in &mut deviations.list().first {
                deviation.path = to.join(deviation.path.strip_prefix(&from).unwrap_or(&deviation.path));
                replaced.retain(|path| deviation.new_name.is_some() || *path != deviation.path);
            }
            Ok((replaced, deviations))
        };
        blocking::run_blocking(merge).await.map_err(|error| errors::file_error(target, &error))
    }
}

/// The direction of a copy.
#[derive(Clone, Copy)]
enum Direction<'a> {
    /// To the daemon of this repo. Modes are kept.
    In(&'a Path),
    /// From the daemon. The umask of this process applies.
    Out(&'a Deviations),
}

/// Copies a file, symlink or directory to an unused path.
fn copy_tree(from: &Path, to: &Path, direction: Direction<'_>) -> io::Result<()> {
    let found = from.symlink_metadata()?;
    let kind = found.file_type();
    let mode = found.mode() & 0o777 | if kind.is_dir() { 0o700 } else { 0 };
    let skip =
        |why: &str| output::print_note(&output::printable(&format!("left out {}, {why}", from.display())));
    let copy = if kind.is_symlink() {
        return std::os::unix::fs::symlink(fs::read_link(from)?, to);
    } else if kind.is_dir() && matches!(direction, Direction::In(_)) && pop_rpc::is_repo(from) {
        skip("which is the repo of a node");
        return Ok(());
    } else if kind.is_dir() {
        DirBuilder::new().mode(mode).create(to)?;
        if let Direction::Out(deviations) = direction {
            copy_entries(from, to, deviations, &|from, to| copy_tree(from, to, direction))?;
        } else {
            for entry in fs::read_dir(from)? {
                let name = entry?.file_name();
                copy_tree(&from.join(&name), &to.join(&name), direction)?;
            }
        }
        File::open(to)?
    } else if kind.is_file() {
        // Fails for a name that the file system does not tell apart from an earlier one.
        let mut copy = OpenOptions::new().write(true).create_new(true).mode(mode).open(to)?;
        File::open(from)
            .and_then(|mut file| io::copy(&mut file, &mut copy))
            .inspect_err(|_| remove_entry(to))?;
        copy
    } else {
        // Opening a pipe could block forever.
        skip("which is not a file, directory or symlink");
        return Ok(());
    };
    copy.set_times(times_of(&found)?)?;
    match direction {
        Direction::In(repo) => {
            copy.set_permissions(Permissions::from_mode(mode))?;
            grant_daemon_access(repo, to)
        }
        Direction::Out(_) => Ok(()),
    }
}

/// Returns both times of a file, because exfat-fuse ignores a change of only one.
fn times_of(file: &Metadata) -> io::Result<FileTimes> {
    Ok(FileTimes::new().set_accessed(file.accessed()?).set_modified(file.modified()?))
}

/// Copies to a path that may already exist. New files and directories appear there only when they are complete.
fn merge_tree(from: &Path, to: &Path, deviations: &Deviations) -> io::Result<()> {
    let source = from.symlink_metadata()?;
    match (source.is_dir(), to.symlink_metadata()) {
        (true, Ok(existing)) if existing.is_dir() => {
            copy_entries(from, to, deviations, &|from, to| merge_tree(from, to, deviations))
        }
        (is_dir, Ok(existing)) if is_dir || existing.is_dir() => Err(io::ErrorKind::AlreadyExists.into()),
        (_, existing) => {
            let partial = unused_partial_path(to);
            let copied = match existing {
                Ok(existing) if existing.is_file() && source.is_file() => {
                    replace_file(from, &partial, &existing)
                }
                Ok(_) | Err(_) => copy_tree(from, &partial, Direction::Out(deviations)),
            };
            copied.and_then(|()| fs::rename(&partial, to)).inspect_err(|_| remove_entry(&partial))
        }
    }
}

/// Copies a file to `partial`, with the group and the mode of the file that it will replace.
fn replace_file(from: &Path, partial: &Path, replaced: &Metadata) -> io::Result<()> {
    let mut copy = OpenOptions::new().write(true).create_new(true).mode(0o600).open(partial)?;
    io::copy(&mut File::open(from)?, &mut copy)?;
    copy.set_times(times_of(&from.metadata()?)?)?;
    let chown = |user| std::os::unix::fs::fchown(&copy, user, Some(replaced.gid()));
    let kept = if chown(Some(replaced.uid())).or_else(|_| chown(None)).is_ok() { 0o777 } else { 0o707 };
    // Not every file system has modes.
    let _ = copy.set_permissions(Permissions::from_mode(replaced.mode() & kept));
    Ok(())
}

/// Returns the temporary name for a copy to `path`. It is always the same, so that this deletes what a killed command has left.
fn unused_partial_path(path: &Path) -> PathBuf {
    let mut name = DefaultHasher::new();
    path.file_name().hash(&mut name);
    let partial = path.with_file_name(format!(".pop-{:016x}.partial", name.finish()));
    remove_entry(&partial);
    partial
}

/// Deletes a file or directory, if that is possible.
fn remove_entry(path: &Path) {
    let _ = fs::remove_file(path).or_else(|_| fs::remove_dir_all(path));
}

/// Returns the files and symlinks below the directory `to` that `from` has too.
fn common_files(from: &Path, to: &Path) -> Vec<PathBuf> {
    let below = |entry: fs::DirEntry| {
        let renamed =
            Some(to.join(portable_name(&entry.file_name()))).filter(|path| path.symlink_metadata().is_ok());
        let path = renamed.unwrap_or_else(|| to.join(entry.file_name()));
        match path.symlink_metadata() {
            Ok(found) if found.is_dir() => common_files(&entry.path(), &path),
            found => Vec::from_iter(found.map(|_| path)),
        }
    };
    fs::read_dir(from).into_iter().flatten().flatten().flat_map(below).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_merged_and_never_replaced_by_files() {
        let dir = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| dir.path().join(name));
        fs::create_dir_all(from.join("a/b")).unwrap();
        fs::write(from.join("a/b/new"), "new").unwrap();
        fs::write(from.join("a/old"), "newer").unwrap();
        std::os::unix::fs::symlink("a/old", from.join("link")).unwrap();
        fs::create_dir_all(to.join("a")).unwrap();
        fs::write(to.join("a/old"), "old").unwrap();
        fs::set_permissions(to.join("a/old"), Permissions::from_mode(0o600)).unwrap();
        fs::write(to.join("a/kept"), "kept").unwrap();
        merge_tree(&from, &to, &Deviations::default()).unwrap();
        let read = |name: &str| fs::read_to_string(to.join(name)).unwrap();
        assert_eq!([read("a/b/new"), read("a/old"), read("a/kept")], ["new", "newer", "kept"]);
        assert_eq!(to.join("a/old").metadata().unwrap().mode() & 0o777, 0o600);
        assert_eq!(fs::read_link(to.join("link")).unwrap(), Path::new("a/old"));
        assert_eq!(fs::read_dir(&to).unwrap().count(), 2, "no partial file is left");
        let refused = merge_tree(&from.join("link"), &to.join("a"), &Deviations::default()).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::AlreadyExists);
    }
}
