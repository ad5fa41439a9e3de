//! Opening a state: it is used once it has proved to be complete, and is rebuilt from its journal otherwise.

use std::path::Path;

use super::copies::{Copies, Opened};
use super::database::{Database, GENERATION};
use super::files::damaged;
use super::inspection::{DatabaseAction, Inspection, StateFiles};
use super::journal::{Checkpoint, EncodedChanges, Journal};
use super::marker::Marker;
use super::merge::merge;
use super::tally::Tally;
use crate::bytes_at::random_generation_id;
use crate::error::KeyValueError;

/// Opens the state in `dir`. A missing one is created if `may_create` is set, and is an error otherwise.
pub(super) fn open(dir: &Path, outside: Option<&Path>, may_create: bool) -> Result<Copies, KeyValueError> {
    let mut files = StateFiles::open(dir, outside)?;
    if let Some(tally) = files.check_recent_changes() {
        let journal_len = files.witnesses.current.journal_len;
        let copies = finish(files, tally, Some(journal_len), None)?;
        copies.request_scrub();
        return Ok(copies);
    }
    let inspection = files.inspect()?;
    let mut fault = None;
    let tally = match inspection.action() {
        _ if files.generation.is_none() => create(&mut files, &inspection, may_create)?,
        DatabaseAction::Complete(tally) => tally,
        DatabaseAction::Adopt(tally) => {
            database(&files)?.apply(&EncodedChanges::default(), &tally)?;
            tally
        }
        DatabaseAction::Rebuild => {
            fault = Some(inspection.fault(dir));
            rebuild(&mut files, &inspection)?
        }
        DatabaseAction::Refuse => return Err(inspection.fault(dir)),
    };
    let journal_len = inspection.journal.intact_len.filter(|_| inspection.journal.last == Some(tally));
    if journal_len.is_none() {
        // The journal must not get rows that the database could still lose.
        database(&files)?.sync()?;
    }
    finish(files, tally, journal_len, fault)
}

fn database(files: &StateFiles) -> Result<&Database, KeyValueError> {
    files.database.as_ref().map_err(super::files::duplicate)
}

/// Writes the first row of a new state.
fn create(files: &mut StateFiles, inspection: &Inspection, may_create: bool) -> Result<Tally, KeyValueError> {
    let is_empty = inspection.counted.as_ref().map_err(super::files::duplicate)?.size == 0;
    if !is_empty || files.marker != Marker::Missing || inspection.confirmed.is_some() {
        return Err(damaged(&files.dir, "its first row is missing"));
    }
    if !may_create {
        return Err(damaged(&files.dir, "it is missing, although there are blocks"));
    }
    let generation = random_generation_id();
    let mut changes = EncodedChanges::default();
    changes.push(GENERATION, Some(&generation.to_le_bytes()));
    let mut tally = Tally::default().after(0);
    tally.replace(GENERATION, None, Some(&generation.to_le_bytes()));
    database(files)?.apply(&changes, &tally)?;
    files.generation = Some(generation);
    Ok(tally)
}

/// Replaces the database, if the new one proves to have exactly the confirmed rows.
fn rebuild(files: &mut StateFiles, inspection: &Inspection) -> Result<Tally, KeyValueError> {
    let mut rebuild = merge(files, files.database.as_ref().ok(), inspection)?;
    let is_same_state = rebuild.database.generation()? == files.generation;
    match inspection.confirmed.filter(|confirmed| is_same_state && confirmed.has_same_rows(&rebuild.tally)) {
        Some(confirmed) => {
            rebuild.tally = confirmed;
            files.database = Err(inspection.fault(&files.dir));
            files.database = Ok(rebuild.install(&mut files.witnesses)?);
            Ok(confirmed)
        }
        None => Err(rebuild.read_error.take().unwrap_or_else(|| match inspection.fault(&files.dir) {
            KeyValueError::Damaged { path, what } => {
                damaged(&path, &format!("{what}, and the journal beside it cannot replace it"))
            }
            error => error,
        })),
    }
}

/// Brings the other files up to date with a complete database. `journal_len` is the length of a journal that is up to date.
fn finish(
    files: StateFiles,
    tally: Tally,
    journal_len: Option<u64>,
    fault: Option<KeyValueError>,
) -> Result<Copies, KeyValueError> {
    let StateFiles { dir, marker, database, mut witnesses, reserve_file, generation } = files;
    let database = database?;
    let generation = generation.ok_or_else(|| damaged(&dir, "its first row is missing"))?;
    // A full disk must not prevent the start. The journal is then written as soon as there is space.
    let journal = match journal_len {
        Some(len) => Journal::open(&dir, len).ok(),
        None => write_checkpoint(&dir, &database, &tally).ok(),
    };
    witnesses.begin(generation, tally, journal.as_ref().map_or(0, Journal::written_len))?;
    if marker != Marker::Generation(generation) {
        Marker::write(&dir, generation)?;
    }
    Ok(Copies::new(Opened { dir, database, journal, witnesses, reserve_file, fault }))
}

fn write_checkpoint(dir: &Path, database: &Database, tally: &Tally) -> Result<Journal, KeyValueError> {
    let mut checkpoint = Checkpoint::create(dir, tally.size)?;
    for row in database.rows(..) {
        let (key, value) = row?;
        checkpoint.push(&key, Some(&value))?;
    }
    checkpoint.finish(tally)
}
