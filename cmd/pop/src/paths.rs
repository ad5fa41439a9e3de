//! Paths of the repo, of files shared with the daemon, and in arguments and output.
//!
//! Relative paths in arguments are relative to the caller's current directory.

use std::fs::{DirBuilder, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use pop_rpc::{Error, ErrorCode};
use rustix::fs::{Gid, Uid};

use crate::errors;
use crate::output::{is_unprintable, printable};

/// Returns the absolute path of the repo: `chosen`, or `~/.pop` if it is `None` or empty.
pub(crate) fn repo_dir(chosen: Option<PathBuf>) -> Result<PathBuf, Error> {
    if let Some(repo) = chosen.filter(|repo| !repo.as_os_str().is_empty()) {
        return to_absolute(&repo);
    }
    let home = std::env::home_dir().ok_or_else(|| {
        Error::new(ErrorCode::Usage, "this user has no home directory for the repo")
            .with_hint("choose a directory with --repo DIR or POP_REPO")
    })?;
    to_absolute(&home.join(".pop"))
}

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

/// Returns the prefix of commands for `repo` in hints: `pop`, with `--repo` if `repo` is not the default.
pub(crate) fn command_for(repo: &Path) -> String {
    let default = repo_dir(std::env::var_os("POP_REPO").map(PathBuf::from));
    if default.is_ok_and(|default| default == repo) {
        "pop".to_owned()
    } else {
        format!("pop --repo {}", shell_quote(repo))
    }
}

/// Returns a path quoted for a shell, if it needs quotes.
pub(crate) fn shell_quote(path: &Path) -> String {
    let Some(text) = path.to_str().filter(|text| !text.contains(is_unprintable)) else {
        // These quotes are for names that a terminal cannot show, such as those that are not UTF-8.
        return format!("$'{}'", path.as_os_str().as_bytes().escape_ascii());
    };
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@%,=".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Makes a path absolute without accessing the file system.
pub(crate) fn to_absolute(path: &Path) -> Result<PathBuf, Error> {
    std::path::absolute(path).map_err(|error| {
        Error::new(ErrorCode::Usage, format!("invalid path {:?}: {error}", path.display().to_string()))
    })
}

/// Formats a path for the user, relative to the current directory if it is inside it.
pub(crate) fn to_display(path: &Path) -> String {
    let current = std::env::current_dir();
    let below = current.ok().and_then(|current| path.strip_prefix(current).ok().map(Path::to_owned));
    match below {
        Some(below) => printable(&format!("./{}", below.display())),
        None => printable(&path.display().to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use super::*;

    #[test]
    fn shell_quoted_paths_are_one_argument() {
        let table = [
            ("/srv/pop-1", "/srv/pop-1"),
            ("/my files/pop", "'/my files/pop'"),
            ("/it's", r"'/it'\''s'"),
            ("$HOME", "'$HOME'"),
            ("", "''"),
            ("/caf\u{e9} \u{1b}[1m'", r"$'/caf\xc3\xa9 \x1b[1m\''"),
        ];
        for (path, text) in table {
            assert_eq!(shell_quote(Path::new(path)), text);
        }
        assert_eq!(shell_quote(Path::new(OsStr::from_bytes(b"/caf\xe9"))), r"$'/caf\xe9'");
    }
}
