//! Creates `config.toml` with a description of every setting, and edits it without losing comments.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use pop_os::text::Limited;
use pop_os::write_edited_file;
use toml_edit::{Array, DocumentMut, Item};

use super::document::{set_keeping_comment, value_text};
use super::file_lock::FileLock;
use super::host_tables::write::{self, HostEditor};
use super::layer::find_setting;
use super::spelling::{canonical_value, split_elements};
use super::units::add_missing_unit;
use super::{
    ConfigError, HOST_SETTINGS, HostSettings, SETTINGS, SettingInfo, ZonePolicyError, document, host_tables,
    source_file,
};

/// How long a change waits for other changes: enough for hundreds of them on a slow disk.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);

/// An error from changing the configuration file.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The key, the value or the file is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node reads the file of `pop start --config`, which is never written.
    #[error("the settings of this node are in {}, which pop never changes; edit that file, then run `pop reload`", path.display())]
    ExternalFile {
        /// That file.
        path: PathBuf,
    },
    /// The file cannot be read or written.
    #[error("{}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
}

/// The configuration file while no other process can change it, for a change that depends on what the file contains. The
/// other functions that change the file wait until this is dropped.
#[derive(Debug)]
pub struct LockedConfigFile {
    path: PathBuf,
    _lock: FileLock,
}

/// The bytes of the configuration file at one moment, if it existed.
#[derive(Debug)]
pub struct FileSnapshot(Option<Vec<u8>>);

impl LockedConfigFile {
    /// Waits until other changes of the file have ended. Blocks the thread.
    ///
    /// # Errors
    /// Another file replaces this one, the directory cannot be written, or another process holds the lock for a minute.
    pub fn lock(path: &Path) -> Result<Self, WriteError> {
        if let Some(repo) = path.parent().filter(|_| path.ends_with(source_file::OWN_FILE))
            && let Some(external) = source_file::read_record(repo)?
        {
            return Err(WriteError::ExternalFile { path: external });
        }
        let lock = FileLock::acquire(path, LOCK_TIMEOUT);
        let lock = lock.map_err(|source| WriteError::Io { path: path.to_owned(), source })?;
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    /// Sets one key, like [`set_in_file`], and returns the value as it is saved.
    ///
    /// # Errors
    /// The key or the value is invalid, or the file cannot be read or written.
    pub fn set(&self, key: &str, text: &str) -> Result<String, WriteError> {
        edit_value(self, find_file_setting(key)?, |_| Ok(text.to_owned()))
    }

    /// Removes one key, and returns its default.
    ///
    /// # Errors
    /// The key is neither known nor in the file, or the file cannot be read or written.
    pub fn unset(&self, key: &str) -> Result<&'static str, WriteError> {
        self.edit(|document| {
            let row = find_file_setting(key);
            if row.is_err() && document.contains_value(key) {
                remove_key(document, key);
                return Ok("");
            }
            let row = row?;
            if HOST_SETTINGS.contains(&row.key) {
                set_value(document, row, |_| Ok(String::new()))?;
            }
            remove_key(document, row.key);
            Ok(row.default)
        })
    }

    /// Adds elements to a list, like [`add_in_file`].
    ///
    /// # Errors
    /// The key is unknown or not a list, the value is invalid, or the file cannot be read or written.
    pub fn add(&self, key: &str, text: &str) -> Result<String, WriteError> {
        edit_value(self, find_list(key)?, |old| Ok(format!("{old} {text}")))
    }

    /// Removes elements from a list, like [`remove_in_file`].
    ///
    /// # Errors
    /// The key is unknown or not a list, an element is not in the list, or the file cannot be read or written.
    pub fn remove(&self, key: &str, text: &str) -> Result<String, WriteError> {
        let row = find_list(key)?;
        let elements = |text: &str| -> Vec<String> {
            split_elements(&canonical_value(row.key, text))
                .map(|part| write::normalize_element(row.key, part))
                .collect()
        };
        let removed = elements(text);
        edit_value(self, row, |old| {
            let (listed, kept): (Vec<String>, Vec<String>) =
                elements(old).into_iter().partition(|part| removed.contains(part));
            match removed.iter().find(|part| !listed.contains(part)) {
                Some(missing) => Err(ConfigError::NotInList { key: row.key, value: missing.clone() }),
                None => Ok(kept.join(" ")),
            }
        })
    }

    /// Writes the file with the defaults, like [`write_template`], unless it exists.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn create_if_missing(&self) -> Result<(), WriteError> {
        let exists =
            self.path.try_exists().map_err(|source| WriteError::Io { path: self.path.clone(), source })?;
        if exists { Ok(()) } else { self.write(template(&[])?.as_bytes()) }
    }

    /// Writes the table of one host in one step. `before` is what the running settings have for it, and `after` what they get.
    /// Its site and the aliases of its site change only if they differ in these two, because a variable may have set them.
    ///
    /// # Errors
    /// The hosts in the file are invalid, or it cannot be read or written.
    pub fn set_host(
        &self,
        host: &str,
        before: &HostSettings,
        after: &HostSettings,
    ) -> Result<(), WriteError> {
        self.rename_host(host, host, before, after)
    }

    /// Like [`Self::set_host`], and moves the table with its comments to a new name, which the zones in `after` have. The host has no folder.
    ///
    /// # Errors
    /// As [`Self::set_host`].
    pub fn rename_host(
        &self,
        old: &str,
        new: &str,
        before: &HostSettings,
        after: &HostSettings,
    ) -> Result<(), WriteError> {
        self.edit(|document| {
            let mut editor = HostEditor::read_some(document, |name| name == old || name == new)?;
            editor.check()?;
            let written = editor.config.host_settings(old);
            let mut after = after.clone();
            if after.site == before.site {
                after.site = written.site;
            }
            if after.site_aliases == before.site_aliases {
                after.site_aliases = written.site_aliases;
            }
            let invalid = |error: ZonePolicyError| ConfigError::BadValue {
                key: host_tables::KEY,
                origin: super::Origin::File,
                why: error.to_string(),
            };
            if old != new {
                editor.config.set_host_settings(old, &HostSettings::default()).map_err(invalid)?;
                write::rename(document, old, new);
            }
            editor.config.set_host_settings(new, &after).map_err(invalid)?;
            editor.write(document);
            Ok(())
        })
    }

    /// Returns the content of the file, for [`Self::restore`].
    ///
    /// # Errors
    /// The file exists, but cannot be read.
    pub fn snapshot(&self) -> Result<FileSnapshot, WriteError> {
        match std::fs::read(&self.path) {
            Ok(content) => Ok(FileSnapshot(Some(content))),
            Err(source) if source.kind() == std::io::ErrorKind::NotFound => Ok(FileSnapshot(None)),
            Err(source) => Err(WriteError::Io { path: self.path.clone(), source }),
        }
    }

    /// Undoes all changes since a snapshot.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn restore(&self, snapshot: &FileSnapshot) -> Result<(), WriteError> {
        match &snapshot.0 {
            Some(content) => self.write(content),
            None if !self.path.exists() => Ok(()),
            None => std::fs::remove_file(&self.path)
                .map_err(|source| WriteError::Io { path: self.path.clone(), source }),
        }
    }

    fn edit<T>(
        &self,
        change: impl FnOnce(&mut DocumentMut) -> Result<T, ConfigError>,
    ) -> Result<T, WriteError> {
        let mut document = document::parse(&document::read(&self.path)?.unwrap_or_default())?.into_mut();
        let result = change(&mut document)?;
        // The node could not read a larger file.
        let content = Limited::new(document.to_string().as_bytes(), document::MAX_FILE).into_bytes();
        self.write(&content.map_err(|source| WriteError::Io { path: self.path.clone(), source })?)?;
        Ok(result)
    }

    fn write(&self, content: &[u8]) -> Result<(), WriteError> {
        write_edited_file(&self.path, content)
            .map_err(|source| WriteError::Io { path: self.path.clone(), source })
    }
}

/// Writes a configuration file that sets the `chosen` keys. All other settings are commented out and show their
/// defaults.
///
/// # Errors
/// A chosen key or value is invalid, or the file cannot be written.
pub fn write_template(path: &Path, chosen: &[(&str, String)]) -> Result<(), WriteError> {
    let text = template(chosen)?;
    LockedConfigFile::lock(path)?.write(text.as_bytes())
}

/// Returns the text of [`write_template`].
fn template(chosen: &[(&str, String)]) -> Result<String, ConfigError> {
    let mut text = String::from(
        "# Settings of this node. Lines that start with # show the defaults.\n\
         # POP_* environment variables and flags of `pop start` override this file.\n\
         # Tables of hosts, like [host.\"example.org\"], go below all settings.\n",
    );
    for (key, _) in chosen {
        find_setting(key, "choices")?;
    }
    for row in SETTINGS {
        text.push('\n');
        row.doc.lines().for_each(|line| text.push_str(&format!("#{line}\n")));
        match chosen.iter().find(|(key, _)| *key == row.key) {
            Some((_, value)) => text.push_str(&format!("{} = {}\n", row.key, parse_value(row, value)?)),
            None => text.push_str(&format!("# {} = {}\n", row.key, to_toml(row, row.default))),
        }
    }
    Ok(text)
}

/// Sets one key in the configuration file atomically. The rest of the file does not change.
///
/// # Errors
/// The key or the value is invalid, or the file cannot be read or written.
pub fn set_in_file(path: &Path, key: &str, text: &str) -> Result<(), WriteError> {
    LockedConfigFile::lock(path)?.set(key, text).map(drop)
}

/// Adds elements to a list in the configuration file and returns the new list. If the file does not set the list, the
/// elements are added to its default.
///
/// # Errors
/// The key is unknown or not a list, the value is invalid, or the file cannot be read or written.
pub fn add_in_file(path: &Path, key: &str, text: &str) -> Result<String, WriteError> {
    LockedConfigFile::lock(path)?.add(key, text)
}

/// Removes elements from a list in the configuration file and returns the new list.
///
/// # Errors
/// The key is unknown or not a list, an element is not in the list, or the file cannot be read or written.
pub fn remove_in_file(path: &Path, key: &str, text: &str) -> Result<String, WriteError> {
    LockedConfigFile::lock(path)?.remove(key, text)
}

/// Returns the setting for a key in the configuration file. The key may contain dashes instead of underscores.
fn find_file_setting(key: &str) -> Result<&'static SettingInfo, ConfigError> {
    find_setting(&key.replace('-', "_"), "config.toml")
}

/// Like [`find_file_setting`], for a setting that must be a list.
fn find_list(key: &str) -> Result<&'static SettingInfo, ConfigError> {
    let row = find_file_setting(key)?;
    if row.is_list { Ok(row) } else { Err(ConfigError::NotAList(row.key)) }
}

/// Replaces the value of one key in the configuration file by the result of `new`, which receives the old value.
/// Returns the new value as a string.
fn edit_value(
    file: &LockedConfigFile,
    row: &SettingInfo,
    new: impl FnOnce(&str) -> Result<String, ConfigError>,
) -> Result<String, WriteError> {
    file.edit(|document| set_value(document, row, new))
}

/// Changes the value of a setting in a document, and returns the new one.
fn set_value(
    document: &mut DocumentMut,
    row: &SettingInfo,
    new: impl FnOnce(&str) -> Result<String, ConfigError>,
) -> Result<String, ConfigError> {
    if HOST_SETTINGS.contains(&row.key) {
        let mut editor = HostEditor::read(document)?;
        let text = value_text(&parse_value(row, &new(&editor.text(document, row.key))?)?);
        editor.set(row.key, &text)?;
        editor.write(document);
        return Ok(text);
    }
    let old_text = document.get(row.key).and_then(Item::as_value).map_or(row.default.to_owned(), value_text);
    let chosen = parse_value(row, &new(&old_text)?)?;
    let text = value_text(&chosen);
    set_keeping_comment(document, row.key, chosen);
    Ok(text)
}

/// Removes a key. The comments above it, which may describe many other settings, move to the end of the file.
fn remove_key(document: &mut DocumentMut, key: &str) {
    let above = document.key(key).and_then(|key| key.leaf_decor().prefix()?.as_str()).unwrap_or_default();
    let trailing = format!("{above}{}", document.trailing().as_str().unwrap_or_default());
    document.remove(key);
    document.set_trailing(trailing);
}

/// Checks that `text` is a valid value of a setting, and converts it to TOML.
fn parse_value(row: &SettingInfo, text: &str) -> Result<toml_edit::Value, ConfigError> {
    row.check(text).map_err(|why| ConfigError::BadValue {
        key: row.key,
        origin: super::Origin::File,
        why,
    })?;
    Ok(to_toml(row, &add_missing_unit(row.key, &canonical_value(row.key, text)).0))
}

/// Converts the value of a setting to TOML: a string, or an array of strings for a list.
pub(super) fn to_toml(row: &SettingInfo, text: &str) -> toml_edit::Value {
    if !row.is_list {
        return text.into();
    }
    let mut known = HashSet::new();
    split_elements(text).filter(|part| known.insert(*part)).collect::<Array>().into()
}
