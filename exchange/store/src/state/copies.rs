//! The two copies of the rows while the state is open, and the replacement of a database that has failed.
//!
//! A commit goes to the database, and is confirmed by its sync. Only then is it appended to the journal, which is synced
//! later, so a commit costs one sync. A database is not written again after an error, because the kernel may have dropped
//! its pages. A new one is built from the journal and from the unconfirmed commits, which are still in memory.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use sled::IVec;

use super::database::Database;
use super::files::{damaged, duplicate};
use super::journal::{self, EncodedChanges, Journal};
use super::rebuild::Rebuild;
use super::tally::Tally;
use super::witness::Witnesses;
use crate::error::KeyValueError;
use crate::reserve_file::{ReserveFile, Urgency};

/// The size of unconfirmed commits from which the next one first waits for a sync.
const MAX_UNCONFIRMED: usize = 4 << 20;
/// The size of frames that the journal could not write, from which it is given up until a checkpoint succeeds.
const MAX_UNWRITTEN: usize = 8 << 20;
/// The size of a journal that is never compacted.
const SMALL_JOURNAL: u64 = 1 << 20;

/// The parts of a state that has proved to be complete.
pub(super) struct Opened {
    pub(super) dir: PathBuf,
    pub(super) database: Database,
    pub(super) journal: Option<Journal>,
    pub(super) witnesses: Witnesses,
    pub(super) reserve_file: ReserveFile,
    /// The fault for which the database was rebuilt.
    pub(super) fault: Option<KeyValueError>,
}

/// What has happened to the files of a state since the program began to open it.
#[derive(Debug, Default)]
pub struct StateReport {
    /// How often the database was rebuilt from the journal.
    pub rebuilds: u64,
    /// The reason for the last rebuild.
    pub last_fault: Option<KeyValueError>,
    /// True if the journal lacks commits, so that the database is the only copy.
    pub lacks_journal: bool,
}

/// The database and the journal of a state. `files` is locked before `commits`.
pub(super) struct Copies {
    pub(super) dir: PathBuf,
    /// Replaced only while both locks are held.
    pub(super) database: ArcSwap<Database>,
    pub(super) commits: Mutex<Commits>,
    pub(super) files: Mutex<ConfirmedFiles>,
    pub(super) reserve_file: ReserveFile,
    /// True if all rows should be read and checked.
    pub(super) is_scrub_due: AtomicBool,
    /// True if the journal is overwritten or so large that a checkpoint cannot wait for the maintenance.
    pub(super) is_checkpoint_overdue: AtomicBool,
}

/// The commits that the database has, but that are not confirmed.
#[derive(Default)]
pub(super) struct Commits {
    /// The tally after the last commit.
    pub(super) tally: Tally,
    unconfirmed: VecDeque<Commit>,
    unconfirmed_size: usize,
    last_id: CommitId,
    failure: Option<Failure>,
    /// While a scrub runs, the value that each changed row had when it began.
    pub(super) originals: Option<BTreeMap<Vec<u8>, Option<IVec>>>,
    rebuilds: u64,
    last_fault: Option<KeyValueError>,
}

/// The number of a commit in this process. Unlike that in its tally, it stays the same if an earlier commit is withdrawn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CommitId(u64);

struct Commit {
    id: CommitId,
    changes: EncodedChanges,
    tally: Tally,
}

/// The reason for which the database cannot be written.
struct Failure {
    fault: KeyValueError,
    /// The error of the last attempt to replace the database.
    obstacle: Option<KeyValueError>,
    /// True if the journal has lost commits too, so that no further attempt can succeed.
    is_final: bool,
}

/// The files that get a commit once it is confirmed.
pub(super) struct ConfirmedFiles {
    pub(super) journal: Option<Journal>,
    pub(super) witnesses: Witnesses,
    /// True if a write has failed, or was not synced yet.
    pub(super) is_dirty: bool,
    /// True if the journal may have lost frames.
    pub(super) is_journal_doubtful: bool,
}

impl Copies {
    pub(super) fn new(opened: Opened) -> Self {
        let Opened { dir, database, journal, witnesses, reserve_file, fault } = opened;
        let commits = Commits {
            tally: witnesses.current.tally,
            rebuilds: fault.is_some().into(),
            last_fault: fault,
            ..Commits::default()
        };
        Self {
            dir,
            database: ArcSwap::from_pointee(database),
            commits: Mutex::new(commits),
            files: Mutex::new(ConfirmedFiles {
                journal,
                witnesses,
                is_dirty: false,
                is_journal_doubtful: false,
            }),
            reserve_file,
            is_scrub_due: AtomicBool::new(false),
            is_checkpoint_overdue: AtomicBool::new(false),
        }
    }

    /// Reads from the database. If it is damaged, it is replaced, and the read is repeated.
    pub(super) fn read<T>(
        &self,
        read: impl Fn(&Database) -> Result<T, KeyValueError>,
    ) -> Result<T, KeyValueError> {
        let database = self.database.load();
        read(&database).or_else(|error| {
            self.handle_read_error(&database, error)?;
            read(&self.database.load())
        })
    }

    /// Succeeds if a database whose read has failed is replaced.
    pub(super) fn handle_read_error(
        &self,
        database: &Arc<Database>,
        error: KeyValueError,
    ) -> Result<(), KeyValueError> {
        if matches!(error, KeyValueError::Damaged { .. }) {
            self.distrust(database, error);
            return self.heal();
        }
        // The error may pass. If it does not, the scrub meets it too.
        self.request_scrub();
        Err(error)
    }

    pub(super) fn request_scrub(&self) {
        self.is_scrub_due.store(true, Ordering::Relaxed);
    }

    /// Stops all writes to a database, unless it has been replaced already.
    pub(super) fn distrust(&self, database: &Arc<Database>, fault: KeyValueError) {
        let mut commits = self.commits.lock();
        if Arc::ptr_eq(database, &self.database.load()) {
            commits.fail(fault);
        }
    }

    /// Writes a commit atomically, but not durably. After an error, it does not exist once the state works again.
    pub(super) fn write(&self, changes: EncodedChanges) -> Result<CommitId, KeyValueError> {
        let mut commits = self.commits.lock();
        if commits.unconfirmed_size > MAX_UNCONFIRMED
            || commits.apply(&self.database.load(), &changes).is_err()
        {
            drop(commits);
            self.sync()?;
            commits = self.commits.lock();
            commits.apply(&self.database.load(), &changes)?;
        }
        Ok(commits.push(changes))
    }

    /// Confirms all commits so far. If the database fails, they are made durable in a new one.
    pub(super) fn sync(&self) -> Result<(), KeyValueError> {
        let mut files = self.files.lock();
        let (last, has_unconfirmed) = {
            let commits = self.commits.lock();
            (commits.last_id, commits.failure.is_none() && !commits.unconfirmed.is_empty())
        };
        if has_unconfirmed {
            let synced = self.sync_database(&files);
            let mut commits = self.commits.lock();
            match synced {
                Ok(()) => {
                    let confirmed = commits.take_until(last);
                    drop(commits);
                    self.record(&mut files, confirmed);
                    return Ok(());
                }
                Err(fault) => commits.fail(fault),
            }
        }
        self.replace_if_failed(&mut files, &mut self.commits.lock())
    }

    /// Confirms all commits, for a caller that holds both locks.
    pub(super) fn confirm_all(
        &self,
        files: &mut ConfirmedFiles,
        commits: &mut Commits,
    ) -> Result<(), KeyValueError> {
        commits.check()?;
        if !commits.unconfirmed.is_empty() {
            self.sync_database(files).inspect_err(|fault| commits.fail(duplicate(fault)))?;
            self.record(files, commits.take_until(commits.last_id));
        }
        Ok(())
    }

    /// Takes back a commit whose sync has failed. Returns false if it has become durable in the meantime.
    pub(super) fn withdraw(&self, id: CommitId) -> bool {
        let mut commits = self.commits.lock();
        let index = commits.unconfirmed.iter().position(|commit| commit.id == id);
        let commit = index.and_then(|index| commits.unconfirmed.remove(index));
        commit.inspect(|commit| commits.unconfirmed_size -= commit.changes.len()).is_some()
    }

    /// Replaces the database if it has failed.
    pub(super) fn heal(&self) -> Result<(), KeyValueError> {
        if self.check().is_ok() { Ok(()) } else { self.sync() }
    }

    /// Returns the error for which the state cannot be written at present.
    pub(super) fn check(&self) -> Result<(), KeyValueError> {
        self.commits.lock().check()
    }

    pub(super) fn report(&self) -> StateReport {
        let lacks_journal = self.files.lock().witnesses.current.journal_len == 0;
        let commits = self.commits.lock();
        StateReport {
            rebuilds: commits.rebuilds,
            last_fault: commits.last_fault.as_ref().map(duplicate),
            lacks_journal,
        }
    }

    /// Syncs the database. That confirms nothing if its file has become that of another state.
    fn sync_database(&self, files: &ConfirmedFiles) -> Result<(), KeyValueError> {
        self.database.load().sync()?;
        files.witnesses.check_not_overwritten()
    }

    /// Adds confirmed commits to the journal and the witness.
    fn record(&self, files: &mut ConfirmedFiles, confirmed: Vec<Commit>) {
        // The database may be overwritten too, so the caller waits for a new journal.
        let is_overwritten = files.doubt_overwritten_journal();
        for commit in confirmed {
            files.journal.iter_mut().for_each(|journal| journal.push(&commit.changes, &commit.tally));
            files.witnesses.current.tally = commit.tally;
        }
        files.write();
        self.is_checkpoint_overdue.store(is_overwritten || files.has_journal_grown(8), Ordering::Relaxed);
    }

    fn replace_if_failed(
        &self,
        files: &mut ConfirmedFiles,
        commits: &mut Commits,
    ) -> Result<(), KeyValueError> {
        if commits.failure.as_ref().is_none_or(|failure| failure.is_final) {
            return commits.check();
        }
        // A running scrub reads the old database.
        commits.originals = None;
        let outcome = self.replace(files, &mut commits.unconfirmed);
        match (outcome, &mut commits.failure) {
            (Ok(true), failure) => {
                commits.last_fault = failure.take().map(|failure| failure.fault);
                commits.rebuilds += 1;
                files.witnesses.current.journal_len_at_open = 0;
                self.record(files, commits.take_until(commits.last_id));
                commits.tally = files.witnesses.current.tally;
            }
            (Ok(false), Some(failure)) => {
                let what = "the database has failed, and this copy cannot replace it while the node runs";
                failure.obstacle = Some(damaged(&self.dir.join(journal::NAME), what));
                failure.is_final = true;
            }
            (Err(error), Some(failure)) => failure.obstacle = Some(error),
            (Ok(false) | Err(_), None) => {}
        }
        commits.check()
    }

    /// Builds and installs a database with all commits. Returns false if the journal has lost some of them.
    fn replace(
        &self,
        files: &mut ConfirmedFiles,
        unconfirmed: &mut VecDeque<Commit>,
    ) -> Result<bool, KeyValueError> {
        files.witnesses.check_folder()?;
        let confirmed = files.witnesses.current.tally;
        // If this fails, the rebuild says what it lacks.
        let _ = self.reserve_file.prepare(Urgency::Deletion, Rebuild::disk_size(confirmed.size));
        let Some(journal) = &mut files.journal else { return Ok(false) };
        journal.write()?;
        // It is the only whole copy while the files of the database are replaced.
        journal.syncer()().inspect_err(|_| files.is_journal_doubtful = true)?;
        let mut rebuild = Rebuild::begin(&self.dir, confirmed.size)?;
        rebuild.replay_journal(0)?;
        if !rebuild.tally.has_same_rows(&confirmed) {
            return rebuild.read_error.take().map_or(Ok(false), Err);
        }
        rebuild.tally = confirmed;
        for commit in unconfirmed {
            rebuild.apply(&commit.changes)?;
            rebuild.tally = rebuild.tally.after(rebuild.tally.commits);
            commit.tally = rebuild.tally;
        }
        self.database.store(Arc::new(rebuild.install(&mut files.witnesses)?));
        Ok(true)
    }
}

impl Commits {
    fn check(&self) -> Result<(), KeyValueError> {
        let error = |failure: &Failure| duplicate(failure.obstacle.as_ref().unwrap_or(&failure.fault));
        self.failure.as_ref().map(error).map_or(Ok(()), Err)
    }

    fn fail(&mut self, fault: KeyValueError) {
        self.failure.get_or_insert(Failure { fault, obstacle: None, is_final: false });
    }

    /// Writes changes to the database, and updates the tally.
    fn apply(&mut self, database: &Database, changes: &EncodedChanges) -> Result<(), KeyValueError> {
        self.check()?;
        let mut tally = self.tally.after(self.tally.commits);
        let mut write = || {
            for (key, value) in changes.iter() {
                let old = database.get(key)?;
                tally.replace(key, old.as_deref(), value);
                if let Some(originals) = &mut self.originals {
                    originals.entry(key.to_vec()).or_insert(old);
                }
            }
            database.apply(changes, &tally)
        };
        write().inspect_err(|fault| self.fail(duplicate(fault)))?;
        self.tally = tally;
        Ok(())
    }

    /// Keeps the changes that were just applied until they are confirmed.
    fn push(&mut self, changes: EncodedChanges) -> CommitId {
        self.last_id.0 += 1;
        self.unconfirmed_size += changes.len();
        self.unconfirmed.push_back(Commit { id: self.last_id, changes, tally: self.tally });
        self.last_id
    }

    fn take_until(&mut self, last: CommitId) -> Vec<Commit> {
        let count = self.unconfirmed.partition_point(|commit| commit.id <= last);
        let taken: Vec<Commit> = self.unconfirmed.drain(..count).collect();
        self.unconfirmed_size -= taken.iter().map(|commit| commit.changes.len()).sum::<usize>();
        taken
    }
}

impl ConfirmedFiles {
    /// Writes the new frames of the journal, and then the witness. The commits are durable in the database, so an error
    /// only means that the next call has more to write.
    pub(super) fn write(&mut self) {
        let written =
            self.journal.as_mut().and_then(|journal| journal.write().ok().map(|()| journal.written_len()));
        self.journal.take_if(|journal| journal.unwritten_len() > MAX_UNWRITTEN);
        self.witnesses.current.journal_len = written.unwrap_or(0);
        let _ = self.witnesses.write();
        self.is_dirty = true;
    }

    /// Asks for a checkpoint and returns true if another program has written the journal. The next write hides that.
    pub(super) fn doubt_overwritten_journal(&mut self) -> bool {
        let is_overwritten = self.journal.as_ref().is_some_and(Journal::is_overwritten);
        self.is_journal_doubtful |= is_overwritten;
        is_overwritten
    }

    /// Returns true if the journal is about `factor` times as large as a checkpoint would be.
    pub(super) fn has_journal_grown(&self, factor: u64) -> bool {
        let limit = self.witnesses.current.tally.size.saturating_add(SMALL_JOURNAL).saturating_mul(factor);
        self.journal.as_ref().is_some_and(|journal| journal.written_len() > limit)
    }
}
