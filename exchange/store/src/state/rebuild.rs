//! A new database that is filled in a folder of its own, and then replaces the old one.

use std::fs;
use std::path::{Path, PathBuf};

use super::database::{self, BLOBS, Database, FILE, RawRow, SETTINGS};
use super::files::{self, at, damaged, if_exists};
use super::journal::{EncodedChanges, Frames};
use super::tally::Tally;
use super::witness::Witnesses;
use crate::bytes_at::sync_dir;
use crate::error::KeyValueError;

const FOLDER: &str = "rebuilt";
/// The length up to which a key is varied to get past a damaged page. Each attempt can take sled a second.
const MAX_PROBED_KEY: usize = 32;

/// A folder that is removed when it is dropped.
pub(super) struct TemporaryFolder(pub(super) PathBuf);

impl TemporaryFolder {
    /// Creates an empty folder, in place of one that a crash has left behind.
    pub(super) fn create(path: PathBuf) -> Result<Self, KeyValueError> {
        files::remove_folder(&path)?;
        fs::create_dir(&path).map_err(at(&path))?;
        Ok(Self(path))
    }
}

impl Drop for TemporaryFolder {
    fn drop(&mut self) {
        // The next attempt removes it otherwise.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A database that is being filled. Until [`Self::install`], the files of the state are unchanged.
pub(super) struct Rebuild {
    pub(super) database: Database,
    /// The tally of the rows so far. The caller sets the number of commits.
    pub(super) tally: Tally,
    /// The first error that has kept a part of the journal from being read.
    pub(super) read_error: Option<KeyValueError>,
    dir: PathBuf,
    folder: TemporaryFolder,
}

impl Rebuild {
    /// Begins a database for rows of `size` bytes, for the state in `dir`.
    pub(super) fn begin(dir: &Path, size: u64) -> Result<Self, KeyValueError> {
        let folder = TemporaryFolder::create(dir.join(FOLDER))?;
        files::check_space(dir, Self::disk_size(size))?;
        let database = Database::open(&folder.0)?;
        Ok(Self { database, tally: Tally::default(), read_error: None, dir: dir.to_owned(), folder })
    }

    /// Returns the least disk space for rows of `size` bytes. Sled writes a page again for each few rows that it gets.
    pub(super) const fn disk_size(size: u64) -> u64 {
        size.saturating_mul(3)
    }

    /// Sets or deletes a row.
    pub(super) fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), KeyValueError> {
        let old = self.database.replace(key, value)?;
        self.tally.replace(key, old.as_deref(), value);
        Ok(())
    }

    pub(super) fn apply(&mut self, changes: &EncodedChanges) -> Result<(), KeyValueError> {
        changes.iter().try_for_each(|(key, value)| self.set(key, value))
    }

    /// Applies the readable frames of the journal from the commit with the number `first`. Zero includes the checkpoint.
    pub(super) fn replay_journal(&mut self, first: u64) -> Result<(), KeyValueError> {
        let mut frames = Frames::open(&self.dir, 0)?;
        for frame in frames.by_ref().filter(|frame| frame.tally.commits >= first) {
            self.apply(&frame.changes)?;
        }
        self.read_error = self.read_error.take().or(frames.error);
        Ok(())
    }

    /// Copies the readable rows of a database, and skips its damaged pages.
    pub(super) fn copy_rows(&mut self, source: &Database) -> Result<(), KeyValueError> {
        let mut first = Vec::new();
        while let Some(last) = self.copy_until_error(source.rows(first.clone()..))? {
            let last = last.max(first);
            let Some(behind) = key_behind_damage(source, &last) else { break };
            self.copy_until_error(source.rows(last..behind.clone()).rev())?;
            first = behind;
        }
        Ok(())
    }

    /// Copies rows. If one cannot be read, returns the key of the one before, which is empty if there is none.
    fn copy_until_error(
        &mut self,
        rows: impl Iterator<Item = Result<RawRow, KeyValueError>>,
    ) -> Result<Option<Vec<u8>>, KeyValueError> {
        let mut last = Vec::new();
        for row in rows {
            let Ok((key, value)) = row else { return Ok(Some(last)) };
            self.set(&key, Some(&value))?;
            last = key.to_vec();
        }
        Ok(None)
    }

    /// Replaces the database of the state by this one, and returns it opened and checked.
    ///
    /// A crash on the way leaves the old database without its snapshot, or the new one. The next start checks either.
    pub(super) fn install(self, witnesses: &mut Witnesses) -> Result<Database, KeyValueError> {
        let Self { database, tally, dir, folder, .. } = self;
        database.apply(&EncodedChanges::default(), &tally)?;
        database.sync()?;
        drop(database);
        database::wait_until_closed(&folder.0)?;
        witnesses.check_folder()?;
        database::snapshots(&dir)?.iter().try_for_each(|path| files::remove_file(path))?;
        files::remove_file(&dir.join(SETTINGS))?;
        files::remove_folder(&dir.join(BLOBS))?;
        sync_dir(&dir).map_err(at(&dir))?;
        if_exists(&dir, fs::rename(folder.0.join(BLOBS), dir.join(BLOBS)))?;
        fs::rename(folder.0.join(FILE), dir.join(FILE)).map_err(at(&dir))?;
        sync_dir(&dir).map_err(at(&dir))?;
        let database = witnesses.open_database()?;
        // Sled takes a read error for the end of its log.
        if database.stated_tally()? == Some(tally) && database.count()?.has_same_rows(&tally) {
            Ok(database)
        } else {
            Err(damaged(&dir.join(FILE), "it lacks rows that were just written"))
        }
    }
}

/// Returns a key from which rows can be read again, behind the damaged page that follows `key`. Tries ever larger steps.
fn key_behind_damage(source: &Database, key: &[u8]) -> Option<Vec<u8>> {
    let key = if key.is_empty() { &[0] } else { key };
    let greater_at = |index: usize| {
        let bytes = (0..u8::BITS).filter_map(move |bit| key[index].checked_add(1 << bit));
        bytes.map(move |byte| [&key[..index], &[byte]].concat())
    };
    let mut candidates = (0..key.len().min(MAX_PROBED_KEY)).rev().flat_map(greater_at);
    candidates.find(|candidate| !matches!(source.rows(candidate.clone()..).next(), Some(Err(_))))
}
