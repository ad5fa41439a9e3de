//! The repair of a state whose copies are both damaged. It loses rows, so only the owner can ask for it.

use std::fs;
use std::path::{Path, PathBuf};

use super::Row;
use super::batch::Batch;
use super::database::{self, BLOBS, Database, FILE, GENERATION};
use super::files::{self, at, if_exists};
use super::inspection::StateFiles;
use super::journal;
use super::merge::merge;
use super::rebuild::{Rebuild, TemporaryFolder};
use super::row_key::row_key;
use super::tally::Section;
use crate::bytes_at::random_generation_id;
use crate::error::KeyValueError;

/// The folder in which the damaged files stay.
const KEPT: &str = "damaged";

/// The rows that can be saved, in a new database that has not replaced the old one yet.
pub(crate) struct Salvage {
    rebuild: Rebuild,
    files: StateFiles,
    /// The sections that do not prove to be complete.
    pub(crate) incomplete: Vec<Section>,
    /// True if the dependent data was last used with exactly the confirmed rows, and not with an older or a damaged state.
    pub(crate) is_dependent_current: bool,
}

impl Salvage {
    /// Reads all that is readable of the state in `dir`.
    pub(crate) fn collect(dir: &Path, outside: Option<&Path>) -> Result<Self, KeyValueError> {
        let files = StateFiles::open(dir, outside)?;
        let mut inspection = files.inspect()?;
        let copy = files.database.is_err().then(|| open_without_snapshot(dir, files.generation)).flatten();
        let database = files.database.as_ref().ok().or(copy.as_ref().map(|(database, _)| database));
        inspection.stated = inspection.stated.or_else(|| database?.stated_tally().ok()?);
        let mut rebuild = merge(&files, database, &inspection)?;
        let confirmed = inspection.confirmed.filter(|_| !inspection.may_have_unknown_changes());
        let is_complete =
            |section| confirmed.is_some_and(|tally| tally.has_same_section(&rebuild.tally, section));
        let incomplete = Section::ALL.into_iter().filter(|section| !is_complete(*section)).collect();
        let generation = files.generation.unwrap_or_else(random_generation_id);
        rebuild.set(GENERATION, Some(&generation.to_le_bytes()))?;
        // No witness may know a later commit.
        let commits = inspection.confirmed.map_or(0, |tally| tally.commits).max(inspection.commits());
        rebuild.tally = rebuild.tally.after(commits);
        let is_dependent_current =
            confirmed.is_some() && confirmed == files.witnesses.outside(files.generation);
        Ok(Self { rebuild, files, incomplete, is_dependent_current })
    }

    /// Returns the saved rows of a table. The caller must stop at the first error.
    pub(crate) fn rows(&self, table: &str) -> impl Iterator<Item = Result<Row, KeyValueError>> + use<> {
        let prefix = row_key(table, &[]);
        let rows = self.rebuild.database.rows_with_prefix(&prefix);
        rows.map(move |row| row.map(|(key, value)| (key[prefix.len()..].to_vec(), value.to_vec())))
    }

    /// Changes the saved rows.
    pub(crate) fn apply(&mut self, batch: Batch) -> Result<(), KeyValueError> {
        self.rebuild.apply(&batch.into_changes()?)
    }

    /// Replaces the state by the saved rows, and returns the folder with the damaged files.
    pub(crate) fn install(self) -> Result<PathBuf, KeyValueError> {
        let Self { rebuild, files: StateFiles { dir, database, mut witnesses, .. }, .. } = self;
        drop(database);
        let kept = dir.join(KEPT);
        files::remove_folder(&kept)?;
        fs::create_dir(&kept).map_err(at(&kept))?;
        for path in database::snapshots(&dir)?.into_iter().chain([dir.join(FILE), dir.join(journal::NAME)]) {
            let target = kept.join(path.file_name().unwrap_or_default());
            // A link needs no space, but some file systems have none.
            if_exists(&path, fs::hard_link(&path, &target).or_else(|_| fs::copy(&path, &target).map(drop)))?;
        }
        rebuild.install(&mut witnesses)?;
        Ok(kept)
    }
}

/// Opens a copy of the database without its snapshot, so that sled reads its whole log.
fn open_without_snapshot(dir: &Path, generation: Option<u64>) -> Option<(Database, TemporaryFolder)> {
    let folder = TemporaryFolder::create(dir.join("salvaged")).ok()?;
    fs::copy(dir.join(FILE), folder.0.join(FILE)).ok()?;
    fs::create_dir(folder.0.join(BLOBS)).ok()?;
    for blob in fs::read_dir(dir.join(BLOBS)).into_iter().flatten().flatten() {
        // The rows in a page that is missing are skipped.
        let _ = fs::copy(blob.path(), folder.0.join(BLOBS).join(blob.file_name()));
    }
    let database = Database::open(&folder.0).ok()?;
    let found = database.generation().ok().flatten();
    found.zip(generation).is_none_or(|(found, expected)| found == expected).then_some((database, folder))
}
