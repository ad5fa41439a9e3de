//! Group commit: one sync serves all callers that were waiting when it began.
//!
//! A sync takes milliseconds and covers everything written before, so callers that arrive during one share the next.
//! A failed sync fails the callers that waited for it, and no later ones. The kernel may have dropped dirty pages and
//! reports that only once, so the owner of the file must write them again before its next sync succeeds.

use std::io;
use std::sync::{Arc, OnceLock};

use parking_lot::{Condvar, Mutex};

/// The result of one sync, which its waiters share.
type RoundResult = Arc<OnceLock<io::Result<()>>>;

/// The numbers of the last started and the last successful sync of a file, and the results that callers wait for.
#[derive(Default)]
struct SyncRounds {
    started: u64,
    done: u64,
    running: Option<RoundResult>,
    next: RoundResult,
}

/// A group commit for one file, which combines concurrent syncs.
#[derive(Default)]
pub(crate) struct GroupSync {
    rounds: Mutex<SyncRounds>,
    changed: Condvar,
}

impl GroupSync {
    /// Returns the number of the last sync that has started. Later syncs include everything that has been written
    /// before this call.
    pub(crate) fn last(&self) -> u64 {
        self.rounds.lock().started
    }

    /// Waits for a sync of the file that starts after this call. Calls `sync` to perform it, unless a concurrent caller
    /// does.
    pub(crate) fn sync(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.sync_after(self.last(), sync)
    }

    /// Waits for a later sync than the one with the number `last`. Calls `sync` if none has succeeded and no other caller
    /// does.
    pub(crate) fn sync_after(&self, last: u64, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut rounds = self.rounds.lock();
        if rounds.done > last {
            return Ok(());
        }
        let mine =
            Arc::clone(rounds.running.as_ref().filter(|_| rounds.started > last).unwrap_or(&rounds.next));
        while mine.get().is_none() && rounds.running.is_some() {
            self.changed.wait(&mut rounds);
        }
        if let Some(outcome) = mine.get() {
            return copy_result(outcome);
        }
        rounds.running = Some(std::mem::take(&mut rounds.next));
        rounds.started = rounds.started.max(last).saturating_add(1);
        drop(rounds);
        let outcome = sync();
        let mut rounds = self.rounds.lock();
        mine.get_or_init(|| copy_result(&outcome));
        rounds.running = None;
        if outcome.is_ok() {
            rounds.done = rounds.started;
        }
        self.changed.notify_all();
        outcome
    }
}

fn copy_result(outcome: &io::Result<()>) -> io::Result<()> {
    outcome.as_ref().copied().map_err(crate::error::copy_io_error)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn each_waiter_returns_after_a_sync_that_covers_its_write() {
        let (group, syncs, written) = (GroupSync::default(), AtomicU32::new(0), AtomicU32::new(0));
        let durable = AtomicU32::new(0);
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    for _ in 0..50 {
                        let mine = written.fetch_add(1, Ordering::SeqCst) + 1;
                        group
                            .sync(|| {
                                let seen = written.load(Ordering::SeqCst);
                                syncs.fetch_add(1, Ordering::SeqCst);
                                std::thread::yield_now();
                                durable.fetch_max(seen, Ordering::SeqCst);
                                Ok(())
                            })
                            .unwrap();
                        assert!(durable.load(Ordering::SeqCst) >= mine);
                    }
                });
            }
        });
        assert!(syncs.load(Ordering::SeqCst) <= 400);
    }

    #[test]
    fn data_that_a_later_sync_has_included_needs_no_other() {
        let group = GroupSync::default();
        let last = group.last();
        group.sync(|| Ok(())).unwrap();
        group.sync_after(last, || panic!("it is durable")).unwrap();
        let (last, mut is_synced) = (group.last(), false);
        group
            .sync_after(last, || {
                is_synced = true;
                Ok(())
            })
            .unwrap();
        assert!(is_synced);
    }

    #[test]
    fn a_failed_sync_is_neither_kept_nor_taken_for_a_success() {
        let group = GroupSync::default();
        let last = group.last();
        assert!(group.sync(|| Err(io::Error::other("first"))).is_err());
        let again = group.sync_after(last, || Err(io::Error::other("second")));
        assert_eq!(again.unwrap_err().to_string(), "second");
        group.sync(|| Ok(())).unwrap();
    }

    #[test]
    fn a_failed_sync_fails_its_waiters() {
        let group = GroupSync::default();
        let waiters = || group.rounds.lock().running.as_ref().map_or(0, Arc::strong_count);
        std::thread::scope(|scope| {
            let failed = group.sync(|| {
                scope.spawn(|| assert!(group.sync_after(0, || Ok(())).is_err()));
                while waiters() < 3 {
                    std::thread::yield_now();
                }
                Err(io::Error::other("no"))
            });
            assert!(failed.is_err());
        });
    }
}
