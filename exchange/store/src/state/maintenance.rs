//! The work on a state besides its commits: syncs of the journal, scrubs, and checkpoints.
//!
//! A scrub reads the rows as they were when it began, while commits go on, and compares them with the tally of that moment.
//! A checkpoint is a scrub that also writes the rows to a new journal.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::copies::Copies;
use super::database::{Database, FILE};
use super::files::damaged;
use super::journal::{Checkpoint, Journal, JournalSummary};
use super::tally::Tally;
use crate::error::KeyValueError;

/// The number of runs between two scrubs: a day, at one run a second.
const SCRUB_INTERVAL: u32 = 86_400;
/// The number of runs before a failed checkpoint is tried again.
const CHECKPOINT_PAUSE: u32 = 10;
/// The number of rows that a scrub reads at once.
const STEP: usize = 512;

/// The schedule of the maintenance.
#[derive(Default)]
pub(super) struct Maintenance {
    /// Locked during a run.
    schedule: Mutex<Schedule>,
    is_stopped: AtomicBool,
}

#[derive(Default)]
struct Schedule {
    runs_since_scrub: u32,
    checkpoint_pause: u32,
}

/// The reason for which a scrub has not succeeded.
enum ScrubError {
    /// The database is damaged, or cannot be read.
    Database(KeyValueError),
    /// The checkpoint cannot be written, the database was replaced, or the state is being closed.
    Abandoned,
}

impl Maintenance {
    /// Does what is due, and returns the error for which the state cannot be written.
    pub(super) fn run(&self, copies: &Copies) -> Result<(), KeyValueError> {
        let Some(mut schedule) = self.schedule.try_lock() else { return copies.check() };
        if self.is_stopped.load(Ordering::Relaxed) {
            return Ok(());
        }
        copies.heal()?;
        sync_journal(copies);
        schedule.runs_since_scrub = schedule.runs_since_scrub.saturating_add(1);
        schedule.checkpoint_pause = schedule.checkpoint_pause.saturating_sub(1);
        if copies.is_scrub_due.swap(false, Ordering::Relaxed) || schedule.runs_since_scrub >= SCRUB_INTERVAL {
            schedule.runs_since_scrub = 0;
            self.scrub(copies, None);
            self.scrub_journal(copies);
        }
        if schedule.checkpoint_pause == 0 && needs_checkpoint(copies) {
            let size = copies.commits.lock().tally.size;
            let checked = copies.files.lock().witnesses.check_folder();
            let checkpoint = checked.and_then(|()| Checkpoint::create(&copies.dir, size)).ok();
            if !checkpoint.is_some_and(|checkpoint| self.scrub(copies, Some(checkpoint))) {
                schedule.checkpoint_pause = CHECKPOINT_PAUSE;
            }
        }
        // After the checkpoint, which can still read such a database.
        let database = copies.database.load_full();
        let checked = copies.files.lock().witnesses.check_not_overwritten();
        if let Err(fault) = checked.and_then(|()| database.check_exists()) {
            copies.distrust(&database, fault);
        }
        copies.heal()
    }

    /// Ends a running scrub, and begins no other.
    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Checks all rows of the database, and returns true if they are intact and the checkpoint is written.
    fn scrub(&self, copies: &Copies, checkpoint: Option<Checkpoint>) -> bool {
        let mut commits = copies.commits.lock();
        commits.originals = Some(Default::default());
        let expected = commits.tally;
        let database = copies.database.load_full();
        drop(commits);
        let outcome = self.check_rows(copies, &database, &expected, checkpoint);
        copies.commits.lock().originals = None;
        match outcome {
            Ok(()) => return true,
            Err(ScrubError::Database(fault)) => copies.distrust(&database, fault),
            Err(ScrubError::Abandoned) => {}
        }
        false
    }

    fn check_rows(
        &self,
        copies: &Copies,
        database: &Arc<Database>,
        expected: &Tally,
        mut checkpoint: Option<Checkpoint>,
    ) -> Result<(), ScrubError> {
        let mut counted = Tally::default();
        let mut start = Bound::Unbounded;
        loop {
            let found = database.rows((start.clone(), Bound::Unbounded)).take(STEP);
            let found = found.collect::<Result<Vec<_>, _>>().map_err(ScrubError::Database)?;
            let last = found.get(STEP - 1).map(|(key, _)| key.to_vec());
            let range = (start, last.clone().map_or(Bound::Unbounded, Bound::Included));
            let commits = copies.commits.lock();
            let originals = commits.originals.as_ref().filter(|_| !self.is_stopped.load(Ordering::Relaxed));
            let originals = originals.ok_or(ScrubError::Abandoned)?;
            let mut rows = found;
            rows.retain(|(key, _)| !originals.contains_key(key.as_ref()));
            rows.extend(
                originals
                    .range(range)
                    .filter_map(|(key, value)| Some((key.as_slice().into(), value.clone()?))),
            );
            drop(commits);
            for (key, value) in &rows {
                counted.replace(key, None, Some(value));
                let pushed =
                    checkpoint.as_mut().map_or(Ok(()), |checkpoint| checkpoint.push(key, Some(value)));
                pushed.map_err(|_| ScrubError::Abandoned)?;
            }
            let Some(last) = last else { break };
            start = Bound::Excluded(last);
        }
        if !counted.has_same_rows(expected) {
            let fault = damaged(&copies.dir.join(FILE), "its rows do not match their checksum");
            return Err(ScrubError::Database(fault));
        }
        checkpoint
            .map_or(Ok(()), |checkpoint| finish_checkpoint(copies, checkpoint).ok_or(ScrubError::Abandoned))
    }

    /// Reads the journal, and asks for a checkpoint if it has lost frames.
    fn scrub_journal(&self, copies: &Copies) {
        if self.is_stopped.load(Ordering::Relaxed) {
            return;
        }
        let confirmed = copies.files.lock().witnesses.current.tally.commits;
        let is_intact = JournalSummary::read(&copies.dir).is_ok_and(|found| {
            found.intact_len.is_some() && found.last.is_some_and(|last| last.commits >= confirmed)
        });
        copies.files.lock().is_journal_doubtful |= !is_intact;
    }
}

/// Makes the journal durable, without keeping commits waiting.
pub(super) fn sync_journal(copies: &Copies) {
    let mut files = copies.files.lock();
    files.doubt_overwritten_journal();
    if !files.is_dirty || files.witnesses.check_not_overwritten().is_err() {
        return;
    }
    files.write();
    files.is_dirty = files.witnesses.current.journal_len == 0;
    let sync = files.journal.as_ref().map(Journal::syncer);
    drop(files);
    if sync.is_some_and(|sync| sync().is_err()) {
        copies.files.lock().is_journal_doubtful = true;
    }
}

fn needs_checkpoint(copies: &Copies) -> bool {
    let files = copies.files.lock();
    let is_lost =
        files.witnesses.current.journal_len == 0 || files.journal.as_ref().is_some_and(Journal::is_deleted);
    is_lost || files.is_journal_doubtful || files.has_journal_grown(2)
}

/// Adds the rows that have changed since a checkpoint began, and makes it the journal. Commits wait meanwhile.
fn finish_checkpoint(copies: &Copies, mut checkpoint: Checkpoint) -> Option<()> {
    checkpoint.sync().ok()?;
    let mut files = copies.files.lock();
    let mut commits = copies.commits.lock();
    let changed = commits.originals.take()?;
    copies.confirm_all(&mut files, &mut commits).ok()?;
    let database = copies.database.load();
    for key in changed.keys() {
        checkpoint.push(key, database.get(key).ok()?.as_deref()).ok()?;
    }
    files.witnesses.check_folder().ok()?;
    files.journal = Some(checkpoint.finish(&commits.tally).ok()?);
    files.is_journal_doubtful = false;
    files.witnesses.current.journal_len_at_open = 0;
    files.write();
    copies.is_checkpoint_overdue.store(false, Ordering::Relaxed);
    Some(())
}
