//! Checks for the files that settings name.

use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use pop_os::text::{check_text, metadata};

use super::ConfigCheckError;
use crate::{Config, ConfigError, Mark, SETTINGS, has_mark};

impl Config {
    /// Checks that the files that the settings name can be opened.
    pub(super) fn check_files(&self) -> Result<(), ConfigCheckError> {
        for (key, path) in self.input_files().filter(|(key, _)| !has_mark(key, Mark::Optional)) {
            // Closing a pipe would end its writer, whose secret the start still needs.
            if metadata(path).is_ok_and(|found| found.file_type().is_fifo()) {
                continue;
            }
            let unreadable = |source| ConfigCheckError::Unreadable { key, path: path.to_owned(), source };
            pop_os::text::open(path, u64::MAX).map_err(unreadable)?;
        }
        self.check_secrets_are_text()
    }

    /// Checks that the files with tokens and signing keys are text, if they exist. Without their content, the gateway would
    /// start, and refuse all that need them. Blocks the thread.
    ///
    /// # Errors
    /// One is not text.
    pub fn check_secrets_are_text(&self) -> Result<(), ConfigCheckError> {
        for (key, path) in self.input_files().filter(|(key, _)| has_mark(key, Mark::Admits)) {
            check_text(path).map_err(|source| ConfigCheckError::Unreadable {
                key,
                path: path.to_owned(),
                source,
            })?;
        }
        Ok(())
    }

    /// Returns the settings that name one file which the node reads, each with its path.
    fn input_files(&self) -> impl Iterator<Item = (&'static str, &Path)> {
        let rows = SETTINGS.iter().filter(|row| row.is_input_file());
        rows.filter_map(|row| Some((row.key, self.path(row.key)?)))
    }
}

/// Checks that a running node gets no pipe, device or folder in place of a file that it reads. The check of its settings would
/// wait for a pipe, and leave nothing in it for the start.
///
/// # Errors
/// A setting that differs from `running` names such a thing, other than `/dev/null`.
pub fn check_new_files(running: &Config, next: &Config) -> Result<(), ConfigCheckError> {
    check_new_host_files(running, next).map_err(|error| ConfigCheckError::Wrong {
        key: if running.sites == next.sites { "zone_policy" } else { "sites" },
        why: pop_os::text::error_chain(&error).to_string(),
    })?;
    for (key, path) in next.input_files() {
        if !running.has_same_value(next, key)
            && metadata(path).is_ok_and(|found| !found.is_file())
            && !path.canonicalize().is_ok_and(|target| target.as_os_str() == "/dev/null")
        {
            return Err(ConfigCheckError::Wrong {
                key,
                why: format!("{} is not a regular file", path.display()),
            });
        }
    }
    Ok(())
}

/// Checks that no zone gets a missing file with secrets in place of one that exists. It would stop asking its origin. Also checks
/// that the file gives no site a new directory without files. A directory that has run can come back, as with its disk.
///
/// # Errors
/// The new file cannot be found, or the new directory is missing or empty.
pub fn check_new_host_files(running: &Config, next: &Config) -> Result<(), ConfigError> {
    let is_content = |entry: &std::io::Result<std::fs::DirEntry>| {
        let name = entry.as_ref().map(|entry| entry.file_name().to_string_lossy().into_owned());
        !name.is_ok_and(|name| name == "lost+found" || (name.starts_with('.') && name != ".well-known"))
    };
    let known: std::collections::BTreeSet<_> =
        running.sites.iter().map(crate::SiteFolder::directory).collect();
    for path in next.sites.iter().map(crate::SiteFolder::directory).filter(|path| !known.contains(path)) {
        let first = || metadata(path).and_then(|_| path.read_dir()?.find(is_content).transpose());
        if next.origin("sites") == crate::Origin::File {
            let found = first()
                .and_then(|entry| entry.ok_or_else(|| std::io::Error::other("the directory is empty")));
            found.map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
        }
    }
    for (zone, policy) in next.zone_policy.iter() {
        let earlier = running.zone_policy.get(zone).and_then(|policy| policy.secret_file());
        if let Some(path) = policy.secret_file().filter(|new| {
            earlier.is_some_and(|path| path != *new && metadata(path).is_ok_and(|old| old.is_file()))
        }) {
            metadata(path).map_err(|source| ConfigError::Unreadable { path: path.clone(), source })?;
        }
    }
    Ok(())
}
