//! Concurrent retrievals of the same content: one of them buys the blocks, and the others reuse them.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pop_dag::{Cid, Walk};
use pop_exchange::deal::{LocalBlockScan, MissingBlocks};
use pop_store::BlockHolders;
use pop_units::ByteCount;
use pop_wire::offer::Offer;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::RunningRetrieval;
use crate::client::local_blocks;
use crate::client::scope_lock::EarlierRetrievals;
use crate::shared::TradeState;
use crate::shared::error::FetchError;

/// How long a retrieval waits for one with a wider scope before it asks that one to yield. A web page should not have
/// to wait for a disk image.
#[cfg(not(test))]
pub(super) const PATIENCE: Duration = Duration::from_secs(1);
/// Zero, so that tests with little content also cover this case.
#[cfg(test)]
pub(super) const PATIENCE: Duration = Duration::ZERO;
/// The interval at which blocks received by other retrievals are checked.
const LOOK: Duration = Duration::from_millis(100);
/// How long a retrieval waits for others that receive no blocks. They time out if a provider is silent, but an
/// on-chain deposit can take minutes.
const STALLED: Duration = Duration::from_secs(300);
/// How long an offer may wait for a lock. After that, the retrieval searches for a new offer.
const FRESH: Duration = Duration::from_secs(10);

/// Maximum number of DAG levels to buy separately, because each takes a round trip. A file of 1 TiB has four levels,
/// and a sharded directory eight.
pub(super) const LEVELS: u32 = 16;

/// If a level has fewer missing blocks than this, the next level is also bought separately. On the path to one changed
/// file, all directories of a new website version may have changed.
const SMALL_LEVEL: usize = 16;
/// Free content below this size is fetched in one deal, because an additional round trip would take longer than it
/// saves.
const FREE: ByteCount = ByteCount::MIB.saturating_mul(4);

/// A lock on the scope of a retrieval that buys blocks. Dropping it releases the lock.
pub(super) struct ScopeLock {
    shared: Arc<TradeState>,
    lock_id: u64,
    yields: CancellationToken,
}

impl ScopeLock {
    fn new(job: &RunningRetrieval<'_>) -> Self {
        let (shared, yields) = (Arc::clone(job.shared), CancellationToken::new());
        let lock_id = shared.tables().scopes.lock(job.request.root, job.scope.clone(), yields.clone());
        Self { shared, lock_id, yields }
    }

    /// Returns the token that is cancelled when another retrieval asks this one to yield.
    pub(super) fn yields(&self) -> CancellationToken {
        self.yields.clone()
    }

    /// Records how many path segments have been resolved and how many bytes have been received.
    pub(super) fn on_progress(&self, crossed: usize, received: ByteCount) {
        let has_moved = self.shared.tables().scopes.record_progress(self.lock_id, crossed, received);
        if has_moved {
            self.shared.freed.notify_waiters();
        }
    }
}

impl ScopeLock {
    /// Returns the number of bytes that the current deal has received.
    pub(super) fn received(&self) -> ByteCount {
        self.shared.tables().scopes.received(self.lock_id)
    }

    /// Marks the missing blocks as being bought, unless another retrieval is already buying one of them.
    fn begin_buying(&self, missing: &Arc<HashSet<Cid>>) -> bool {
        self.shared.tables().scopes.start_buying(self.lock_id, missing)
    }

    /// Returns whether another retrieval has asked this one to yield.
    pub(super) fn is_yielding(&self) -> bool {
        self.yields.is_cancelled()
    }
}

impl Drop for ScopeLock {
    fn drop(&mut self) {
        self.shared.tables().scopes.unlock(self.lock_id);
        self.shared.freed.notify_waiters();
    }
}

impl RunningRetrieval<'_> {
    /// Starts a survey of the blocks in scope.
    pub(super) fn survey(&self) -> Result<LocalBlockScan, FetchError> {
        Ok(LocalBlockScan::new(Walk::new(self.request.root, &self.scope)?))
    }

    /// Returns whether other retrievals are buying blocks that this one needs.
    pub(super) fn is_joined(&self) -> bool {
        self.ahead(self.lock_id()).is_some()
    }

    /// Returns the ID of this retrieval's lock. Without a lock, the retrieval comes after all others.
    pub(super) fn lock_id(&self) -> u64 {
        self.lock.as_ref().map_or(u64::MAX, |lock| lock.lock_id)
    }

    /// Returns the state of the retrievals that this one must wait for, if any.
    fn ahead(&self, lock_id: u64) -> Option<EarlierRetrievals> {
        self.shared.tables().scopes.earlier_retrievals(
            &self.request.root,
            &self.scope,
            lock_id,
            &self.missing,
        )
    }

    /// Adopts local blocks, and those that retrievals with earlier locks receive, until no more of them are needed or
    /// expected. Waits for retrievals with a wider scope for at most `patience`.
    pub(super) async fn join(
        &mut self,
        mut survey: LocalBlockScan,
        lock_id: u64,
        patience: Option<Duration>,
    ) -> Result<LocalBlockScan, FetchError> {
        let begun = Instant::now();
        let (mut received, mut moved) = (None, begun);
        loop {
            let freed = self.shared.freed.notified();
            tokio::pin!(freed);
            freed.as_mut().enable();
            // This must come first, so that `take_over` sees the blocks of a retrieval that has just ended.
            let ahead = self.ahead(lock_id);
            survey = self.take_over(survey).await?;
            let Some(ahead) = ahead.filter(|_| survey.want().is_some()) else { return Ok(survey) };
            self.progress.report("transfer", self.stored.get(), None);
            if received.replace(ahead.received) != Some(ahead.received) {
                moved = Instant::now();
            }
            if moved.elapsed() >= STALLED {
                let why = "another retrieval of the same content receives nothing";
                return Err(FetchError::TimedOut(why.to_owned()));
            }
            if ahead.are_wider && patience.is_some_and(|patience| begun.elapsed() >= patience) {
                return Ok(survey);
            }
            tokio::select! {
                () = freed => {}
                () = sleep(LOOK) => {}
            }
        }
    }

    /// Adds local blocks to the staging area, up to the first missing one.
    async fn take_over(&mut self, mut survey: LocalBlockScan) -> Result<LocalBlockScan, FetchError> {
        let staging = self.staging.clone();
        let taken = self.shared.pool.run(move || {
            local_blocks::adopt_local_blocks(&staging, &mut survey, BlockHolders::Retrieved)?;
            Ok::<_, FetchError>(survey)
        });
        let survey = taken.await??;
        self.stored = survey.found_bytes();
        self.report_progress(self.stored, None);
        Ok(survey)
    }

    /// Locks the scope, waits until no other retrieval is buying blocks in it, and returns the survey of the missing blocks.
    /// Returns `None` if this took so long that a new offer is needed.
    pub(super) async fn lock(
        &mut self,
        mut survey: LocalBlockScan,
    ) -> Result<Option<(ScopeLock, LocalBlockScan)>, FetchError> {
        let lock = self.lock.take().unwrap_or_else(|| ScopeLock::new(self));
        let begun = Instant::now();
        self.shared.tables().scopes.ask_to_yield(&self.request.root, &self.scope, lock.lock_id);
        self.end_open_ended(lock.lock_id).await;
        let survey = loop {
            survey = self.join(survey, lock.lock_id, None).await?;
            if begun.elapsed() >= FRESH {
                return Ok(None);
            }
            survey = self.complete(survey).await?;
            self.missing = Arc::new(survey.missing_blocks().copied().collect());
            if lock.begin_buying(&self.missing) {
                break survey;
            }
            // Another deal is buying some of these blocks. A new survey finds those that it has already received.
            survey = self.survey()?;
        };
        self.stored = survey.found_bytes();
        self.report_progress(self.stored, None);
        lock.on_progress(
            survey.walk().root_path_lengths().last().copied().unwrap_or_default(),
            ByteCount::ZERO,
        );
        Ok(Some((lock, survey)))
    }

    /// Returns the blocks to buy in the next deal: the known missing ones, or everything that is missing.
    pub(super) fn select_missing(
        &mut self,
        survey: LocalBlockScan,
        offer: &Offer,
        lock: &ScopeLock,
    ) -> Result<MissingBlocks, FetchError> {
        match self.should_buy_level(&survey, offer, lock.lock_id) {
            true => Ok(survey.finish_without_descendants()?),
            false => Ok(survey.finish()?),
        }
    }

    /// Ends open-ended deals for the same root, because their unknown blocks may also be in this scope. Those
    /// retrievals then buy level by level, because no deal is open-ended while there is another retrieval of the root.
    async fn end_open_ended(&self, lock_id: u64) {
        loop {
            let freed = self.shared.freed.notified();
            tokio::pin!(freed);
            freed.as_mut().enable();
            if !self.shared.tables().scopes.interrupt_open_ended(&self.request.root, lock_id) {
                return;
            }
            freed.await;
        }
    }

    /// Continues the survey to the end of its scope, and adds all local blocks to the staging area.
    async fn complete(&self, mut survey: LocalBlockScan) -> Result<LocalBlockScan, FetchError> {
        // A peer is offering the content, so having its blocks reveals nothing. Uncommitted blocks of the operator can
        // be used too.
        let staging = self.staging.clone();
        let surveyed = self.shared.pool.run(move || {
            local_blocks::complete_scan(&staging, &mut survey, BlockHolders::Any)?;
            Ok::<_, FetchError>(survey)
        });
        surveyed.await?
    }

    /// Decides whether to buy only the known missing blocks now. Their links then show which of the blocks below them
    /// are already stored, as in a new version of a website, or are being bought by another retrieval.
    fn should_buy_level(&mut self, survey: &LocalBlockScan, offer: &Offer, lock_id: u64) -> bool {
        let (stored_blocks, stored_bytes) = (survey.found_blocks(), survey.found_bytes());
        let is_worthwhile = !offer.price.is_free() || offer.size.saturating_sub(stored_bytes) >= FREE;
        if !is_worthwhile || !survey.has_missing_branches() || self.levels >= LEVELS {
            return false;
        }
        // All blocks of the last level are stored now. If there are more, they were found through the links of that
        // level.
        let is_related = self.expected.is_none_or(|expected| stored_blocks > expected);
        let is_small = survey.missing_blocks().len() < SMALL_LEVEL;
        // Check and update under one lock, so that a retrieval that starts later sees that this one is open-ended.
        let mut tables = self.shared.tables();
        if !is_related && !is_small && !self.shared.stagings.has_concurrent_retrievals(&self.request.root) {
            tables.scopes.set_open_ended(lock_id);
            return false;
        }
        drop(tables);
        let missing = u64::try_from(survey.missing_blocks().len()).unwrap_or(u64::MAX);
        self.expected = Some(stored_blocks.saturating_add(missing));
        self.levels = self.levels.saturating_add(1);
        true
    }
}
