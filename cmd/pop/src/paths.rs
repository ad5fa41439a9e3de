//! The path of the repo, and paths in arguments and output.
//!
//! Relative paths in arguments are relative to the caller's current directory.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use pop_rpc::{Error, ErrorCode};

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
