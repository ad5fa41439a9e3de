//! The task that keeps the backing store up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::private::PrivateContent;
use crate::retrieval::{FailureKind, FetchRequest, RetrievalJob, Retriever, SourceChoice, SourceFailure};
use futures::{FutureExt, StreamExt, stream};
use pop_api_error::ApiError;
use pop_backing_store::{Error, Listing, SizedBlocks, UploadError};
use pop_dag::{BlockSource, Buf, Cid, SourceError};
use pop_rpc::ErrorCode;
use pop_store::Store;
use pop_task::{PoolClosed, error_chain, unix_seconds};
use pop_units::ByteCount;
use tokio_util::sync::CancellationToken;

use super::advice::BackingFacts;
use super::plain_copies::{FindProtected, PlainCopies};
use super::sync_plan::{PinnedRoot, SyncInput, SyncStep, plan, to_v1};
use super::{BackedContent, LostObjects, encrypted, is_wrong_region, read_only, records};

/// How long the restore of a root goes on without a new block.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(300);
/// How often to look for roots that were pinned or unpinned here.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How much longer than the search for changes the pause after it is, so that it takes little time of large nodes.
const PAUSE_FACTOR: u32 = 50;
/// How often to list the roots in the backing store, which other nodes change too.
const LIST_INTERVAL: Duration = Duration::from_secs(300);
/// The number of roots for each of which the interval is added once more, because providers charge long lists.
const ROOTS_PER_INTERVAL: usize = 5000;
/// When a step is repeated that failed because of its root.
const POSTPONED: Duration = Duration::from_secs(600);
/// How long a root stays in the backing store after the last node has unpinned it.
const GRACE: Duration = Duration::from_secs(7 * 24 * 3600);
/// The pauses after the first and the last of several errors.
const RETRY: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(300)];
/// The size up to which many roots are uploaded at the same time. Each takes at most this much memory.
const SMALL: ByteCount = ByteCount::MIB.saturating_mul(4);
/// The numbers of concurrent steps for small roots and for others.
const CONCURRENT: [usize; 2] = [16, 2];

/// The reason why the backing store could not be brought up to date.
#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error(transparent)]
    BackingStore(#[from] Error),
    #[error(transparent)]
    Upload(UploadError),
    #[error("cannot restore {root}")]
    Restore { root: Cid, source: Box<SourceFailure> },
    #[error(transparent)]
    Store(#[from] pop_store::Error),
    #[error(transparent)]
    State(#[from] pop_store::KeyValueError),
    #[error(transparent)]
    Stopped(#[from] PoolClosed),
    #[error(transparent)]
    Lost(LostObjects),
}

impl From<UploadError> for SyncError {
    fn from(error: UploadError) -> Self {
        match error {
            UploadError::BackingStore(error) => Self::BackingStore(error),
            error => Self::Upload(error),
        }
    }
}

/// What the task for the backing store remembers between two comparisons.
#[derive(Default)]
struct SyncState {
    /// When the roots in the backing store are listed again.
    list_at: Option<Instant>,
    /// The first error when roots were last removed. It does not prevent other steps.
    removal_error: Option<Error>,
    /// The steps that have failed, and when to try again.
    postponed: BTreeMap<(Cid, SyncStep), Instant>,
}

/// The pinned and the private roots of this node, and those that it has recorded as uploaded.
struct LocalRoots {
    pinned: BTreeMap<Cid, PinnedRoot>,
    recorded: BTreeSet<Cid>,
    /// CIDs of version 1.
    private: BTreeSet<Cid>,
}

impl BackedContent {
    /// Uploads pinned roots to the backing store, restores lost ones and removes released and private ones until
    /// `stop` is cancelled.
    pub async fn run(
        self,
        private: PrivateContent,
        retriever: Retriever,
        protected: FindProtected,
        stop: CancellationToken,
    ) -> &'static str {
        let sync = async {
            let (mut state, mut failures) = (SyncState::default(), 0_u32);
            loop {
                let least_pause = match self.sync(&private, &retriever, &protected, &mut state).await {
                    Ok(search) => {
                        failures = 0;
                        search * PAUSE_FACTOR
                    }
                    // Looking for the folder costs nothing.
                    Err(
                        error
                        @ SyncError::BackingStore(Error::MissingFolder { .. } | Error::Unmounted { .. }),
                    ) => {
                        (*self.listing(), state.list_at) = (Listing::default(), None);
                        self.status_mut().uploaded = 0;
                        self.report(&error);
                        Duration::ZERO
                    }
                    Err(error) => {
                        failures = failures.saturating_add(1);
                        self.report(&error);
                        let [first, last] = RETRY;
                        first.saturating_mul(1 << failures.min(10)).min(last)
                    }
                };
                tokio::time::sleep(least_pause).await;
                let rest = CHECK_INTERVAL.saturating_sub(least_pause);
                let _ = tokio::time::timeout(rest, self.0.outdated.notified()).await;
            }
        };
        let _: Option<()> = stop.run_until_cancelled(sync).await;
        "backing store"
    }

    /// Uploads a pinned root now, unless the backing store has it. If the future is dropped, [`Self::run`] continues.
    ///
    /// # Errors
    /// A block is missing, or the backing store fails.
    pub async fn upload(&self, root: Cid, retriever: &Retriever) -> Result<(), ApiError> {
        let upload = async {
            if self.is_read_only() {
                let url = self.0.backing_store.url().clone();
                return Err(Error::Denied { url, reason: "it is a backup".to_owned() }.into());
            }
            self.0.backing_store.check_folder().await?;
            // Without a pin of this node, the root can be deleted at any time.
            let is_pinned =
                self.listing().0.get(&root).is_some_and(|listed| listed.pinned_by.contains(&self.0.node));
            if !is_pinned || !self.has(&root) {
                self.take(root, SyncStep::Upload, retriever).await?;
                self.on_success(&root, SyncStep::Upload);
            }
            Ok(())
        };
        upload.await.map_err(|error: SyncError| ApiError::of(ErrorCode::Storage, &error))
    }

    /// Compares this node with the backing store once, and takes the necessary steps. Returns how long the search for changes
    /// took. Fails if the backing store does not work.
    async fn sync(
        &self,
        private: &PrivateContent,
        retriever: &Retriever,
        protected: &FindProtected,
        state: &mut SyncState,
    ) -> Result<Duration, SyncError> {
        let begun = Instant::now();
        let local = self.local_roots(private.clone()).await?;
        let search = begun.elapsed();
        // Also before the list, so that the numbers are right while the backing store does not work.
        self.count(&local, &self.plan(&local), state);
        self.0.backing_store.check_folder().await?;
        if self.0.is_listing_stale.swap(false, Ordering::Relaxed) {
            state.list_at = None;
        }
        if state.list_at.is_none_or(|at| at <= Instant::now()) {
            let roots;
            (roots, state.removal_error) = self.list().await?;
            if !self.is_read_only() {
                self.find_damage(&local).await?;
            }
            let intervals = u32::try_from(1 + roots / ROOTS_PER_INTERVAL).unwrap_or(u32::MAX);
            state.list_at = Some(Instant::now() + LIST_INTERVAL.saturating_mul(intervals));
        }
        let mut steps = self.plan(&local);
        self.count(&local, &steps, state);
        if self.is_read_only() {
            steps.retain(|(_, step)| matches!(step, SyncStep::Restore | SyncStep::Pin));
        } else {
            steps.extend(self.plan_encryption(&local, protected).await?);
        }
        let planned: BTreeSet<_> = steps.iter().collect();
        state.postponed.retain(|step, until| *until > begun && planned.contains(step));
        steps.retain(|step| !state.postponed.contains_key(step));
        if !steps.is_empty() {
            self.0.backing_store.check_format().await?;
        }
        let is_small = |root: &Cid| local.pinned.get(root).is_some_and(|local| local.size <= SMALL);
        let (small, large): (Vec<_>, Vec<_>) = steps.into_iter().partition(|(root, _)| is_small(root));
        for (steps, concurrent) in [small, large].into_iter().zip(CONCURRENT) {
            let steps = steps.into_iter().map(|(root, step)| {
                async move { (root, step, self.take(root, step, retriever).await) }.boxed()
            });
            let mut steps = stream::iter(steps).buffer_unordered(concurrent);
            while let Some((root, step, taken)) = steps.next().await {
                match taken {
                    Ok(()) => self.on_success(&root, step),
                    // Other steps would fail too, unless the node only lacks the right to delete a plain copy.
                    Err(error @ (SyncError::BackingStore(_) | SyncError::Stopped(_)))
                        if step != SyncStep::Encrypt =>
                    {
                        return Err(error);
                    }
                    Err(error) => {
                        self.report(&error);
                        state.postponed.insert((root, step), Instant::now() + POSTPONED);
                    }
                }
            }
        }
        if !self.listing().0.is_empty() {
            let (state, backing_store) = (self.0.store.state(), self.0.backing_store.clone());
            self.0.pool.run(move || records::add_folder(&state, &backing_store)).await??;
        }
        match &state.removal_error {
            Some(error) => self.report(&error.clone().into()),
            None if state.postponed.is_empty() => self.status_mut().error = None,
            None => {}
        }
        Ok(search)
    }

    /// Returns the steps that bring the backing store up to date: for each root, whether to upload, restore or release
    /// it.
    fn plan(&self, local: &LocalRoots) -> Vec<(Cid, SyncStep)> {
        let key_ids = self.0.backing_store.key_ids();
        let listing = self.listing();
        let is_lost = |root: &&Cid| {
            !local.pinned.contains_key(root) && listing.0[root].pinned_by.contains(&self.0.node)
        };
        let withheld = listing.0.keys().filter(is_lost).filter(|root| self.0.store.is_withheld(root));
        // A denied root is removed at once, like a private one.
        let denied = listing.0.keys().filter(|root| self.0.store.check_not_denied(root).is_err());
        let mut steps = plan(&SyncInput {
            pinned: &local.pinned,
            recorded: &local.recorded,
            private: &denied.map(to_v1).chain(local.private.iter().copied()).collect(),
            withheld: &withheld.copied().collect(),
            listing: &listing,
            key_ids: &key_ids,
            node: &self.0.node,
            removable_before: unix_seconds().saturating_sub(GRACE.as_secs()),
        });
        let is_as_whole_as_allowed = |root: &Cid| {
            (self.0.store.lacks_denied(root) || (self.is_read_only() && self.0.store.has_lost_denied(root)))
                && local.pinned.contains_key(root)
                && local.recorded.contains(root)
        };
        steps.retain(|(root, step)| *step != SyncStep::Restore || !is_as_whole_as_allowed(root));
        steps
    }

    /// Returns the steps that replace the plain copies of protected versions. Cancel safe.
    async fn plan_encryption(
        &self,
        local: &LocalRoots,
        protected: &FindProtected,
    ) -> Result<Vec<(Cid, SyncStep)>, SyncError> {
        let copies = PlainCopies::find(&local.pinned, &self.listing(), &self.0.node);
        if copies.is_empty() {
            return Ok(Vec::new());
        }
        let protected = Arc::clone(protected);
        let is_for_sale = |root: &Cid| self.0.store.root_price(root).is_for_sale();
        let for_sale: Vec<Cid> = local.pinned.keys().copied().filter(is_for_sale).collect();
        let replaced = move || {
            let mut protected = protected();
            protected.bundles.extend(for_sale);
            copies.into_replaced(&protected)
        };
        let roots = self.0.pool.run(replaced).await?;
        Ok(roots.into_iter().map(|root| (root, SyncStep::Encrypt)).collect())
    }

    /// Lists the roots in the backing store, and removes those whose grace period has ended. Returns the number of listed
    /// roots, and the first error of a removal.
    async fn list(&self) -> Result<(usize, Option<Error>), SyncError> {
        let listing = self.0.backing_store.list().await?;
        let roots = listing.0.len();
        self.bundles().retain(|root, _| listing.0.contains_key(root));
        if self.is_read_only() {
            let shared = Arc::clone(&self.0);
            let select = move || {
                read_only::select_restored(
                    &shared.store.state(),
                    &shared.backing_store,
                    listing,
                    &shared.node,
                )
            };
            let listing = self.0.pool.run(select).await??;
            *self.listing() = listing;
            return Ok((roots, None));
        }
        // First, because nodes with read-only credentials cannot remove anything, but serve the content.
        *self.listing() = listing.clone();
        let (removed, error) = self.0.backing_store.remove_released(&listing, GRACE, unix_seconds()).await;
        for root in removed {
            tracing::info!(%root, "removed an unpinned root from the backing store");
            self.listing().0.remove(&root);
        }
        Ok((roots, error))
    }

    /// Marks the roots as incomplete of which the backing store has lost objects that this node can upload again.
    async fn find_damage(&self, local: &LocalRoots) -> Result<(), SyncError> {
        let complete = local.pinned.iter().filter(|(root, local)| local.is_complete && self.has(root));
        let roots = complete.map(|(root, _)| *root).collect();
        let damaged = self.0.backing_store.damaged_roots(&roots).await?;
        for root in &damaged {
            let mut listing = self.listing();
            let listed = listing.0.entry(*root).or_default();
            listed.is_complete = false;
            listed.encrypted_with.clear();
        }
        if !damaged.is_empty() {
            self.report(&SyncError::Lost(LostObjects(self.0.backing_store.url().clone(), damaged.len())));
        }
        Ok(())
    }

    /// Returns the pinned and the private roots, and those that are recorded as uploaded.
    async fn local_roots(&self, private: PrivateContent) -> Result<LocalRoots, SyncError> {
        let store = self.0.store.clone();
        let read = move || {
            let pinned = store.pinned_ref_metas()?.into_iter().map(|found| {
                let is_published = has_plain_copy(&store, &found.root);
                (found.root, PinnedRoot { size: found.size, is_complete: found.complete, is_published })
            });
            let private = private.store().map(Store::ref_metas).transpose()?.unwrap_or_default();
            Ok::<_, SyncError>(LocalRoots {
                private: private.iter().map(|found| to_v1(&found.root)).collect(),
                pinned: pinned.collect(),
                recorded: records::load(&store.state())?,
            })
        };
        self.0.pool.run(read).await?
    }

    /// Takes a step that brings the backing store up to date: uploads, restores or releases a root.
    async fn take(&self, root: Cid, step: SyncStep, retriever: &Retriever) -> Result<(), SyncError> {
        let (backing_store, node) = (&self.0.backing_store, self.0.node.as_str());
        match step {
            SyncStep::Pin if self.is_read_only() => self.record(root, true).await?,
            SyncStep::Upload => {
                self.record(root, true).await?;
                self.upload_copy(root).await?;
            }
            SyncStep::Pin => {
                self.record(root, true).await?;
                backing_store.pin(root, node).await?;
            }
            SyncStep::Release => {
                backing_store.release(root, node).await?;
                self.record(root, false).await?;
            }
            SyncStep::Withdraw => {
                if backing_store.withdraw(root, node).await? {
                    tracing::info!(%root, "removed a private root from the backing store");
                }
                self.record(root, false).await?;
            }
            SyncStep::Encrypt => self.encrypt_copy(root).await?,
            SyncStep::Restore => {
                // The owner has fetched a part of a withheld root again, and pinned it.
                let store = self.0.store.clone();
                let permit = move || {
                    let is_wanted =
                        store.is_withheld(&root) && store.ref_meta(&root)?.is_some_and(|found| found.pinned);
                    Ok::<_, SyncError>(is_wanted.then(|| store.permit_retrieval(&root)))
                };
                let _permit = self.0.pool.run(permit).await??;
                let job = RetrievalJob::new(
                    FetchRequest::whole_root(root, RESTORE_TIMEOUT),
                    SourceChoice::BackingStore,
                );
                let failed = |source: SourceFailure| SyncError::Restore { root, source: Box::new(source) };
                let lacks_denied = self.0.store.has_lost_denied(&root);
                let retrieved = if lacks_denied {
                    self.restore_partial(root, retriever).await
                } else {
                    retriever.retrieve(job).await.map(drop)
                };
                // With its pin, a root that lacks denied content would count as restored.
                if retrieved.is_err() && self.is_read_only() && !lacks_denied {
                    let store = self.0.store.clone();
                    self.0.pool.run(move || read_only::keep_pin(&store, root)).await??;
                }
                retrieved.map_err(failed)?;
                let store = self.0.store.clone();
                // A root that was uploaded only with encryption was not published.
                let may_publish = self.listing().0.get(&root).is_some_and(|listed| listed.is_complete);
                let pin = move || {
                    if may_publish {
                        crate::site::publish_pin(&store, &root)?;
                    }
                    store.set_pinned(&root, true)
                };
                self.0.pool.run(pin).await??;
                // Last, because a root with a record that is not pinned counts as unpinned.
                self.record(root, true).await?;
                tracing::info!(%root, "restored from the backing store");
            }
        }
        Ok(())
    }

    /// Restores a root that has lost denied content: from its own copy in a restored backup, or else from a complete one.
    async fn restore_partial(&self, root: Cid, retriever: &Retriever) -> Result<(), SourceFailure> {
        let state = self.0.store.state();
        let partial = self.0.pool.run(move || encrypted::restored_partial(&state, root)).await?;
        if let Some(partial) = partial.filter(|_| self.is_read_only()) {
            let restored = partial.restore(&self.0.backing_store, &self.0.store, &self.0.pool).await;
            if restored.map_err(|error| SourceFailure::new(FailureKind::Final, error))? {
                return Ok(());
            }
        }
        retriever.retrieve_undenied(root, &SourceChoice::BackingStore, RESTORE_TIMEOUT).await.map(drop)
    }

    /// Uploads a root, encrypted unless it [may be plain](has_plain_copy), and adds that copy to the list.
    async fn upload_copy(&self, root: Cid) -> Result<(), SyncError> {
        let store = self.0.store.clone();
        let source = Arc::new(StoredBlocks(store.clone()));
        if self.0.pool.run(move || has_plain_copy(&store, &root)).await? {
            let size = self.0.backing_store.upload(root, &self.0.node, source).await?;
            tracing::info!(%root, %size, "uploaded to the backing store");
            self.listing().0.entry(root).or_default().is_complete = true;
        } else {
            let key = self.0.backing_store.upload_encrypted(root, &self.0.node, source).await?;
            tracing::info!(%root, "uploaded an encrypted copy to the backing store");
            self.listing().0.entry(root).or_default().encrypted_with.insert(key);
        }
        Ok(())
    }

    /// Uploads an encrypted copy of a root, and removes its plain one unless a node has pinned it since it was listed.
    async fn encrypt_copy(&self, root: Cid) -> Result<(), SyncError> {
        let nodes = self.listing().0.get(&root).map(|listed| listed.pinned_by.clone()).unwrap_or_default();
        let source = Arc::new(StoredBlocks(self.0.store.clone()));
        self.0.backing_store.upload_encrypted(root, &self.0.node, source).await?;
        let listed = self.0.backing_store.remove_plain_copy(root, &nodes).await?;
        if !listed.is_complete {
            tracing::info!(%root, "replaced the plain copy of a protected version in the backing store");
        }
        self.listing().0.insert(root, listed);
        Ok(())
    }

    /// Records whether a root was uploaded to the backing store.
    async fn record(&self, root: Cid, is_uploaded: bool) -> Result<(), SyncError> {
        let state = self.0.store.state();
        let change = if is_uploaded { records::add } else { records::remove };
        Ok(self.0.pool.run(move || change(&state, &root)).await??)
    }

    /// Updates the list of roots in the backing store after a step has succeeded.
    fn on_success(&self, root: &Cid, step: SyncStep) {
        let mut listing = self.listing();
        let listed = listing.0.entry(*root).or_default();
        match step {
            SyncStep::Release => _ = listed.pinned_by.remove(&self.0.node),
            SyncStep::Withdraw => _ = listing.0.remove(root),
            SyncStep::Upload | SyncStep::Pin | SyncStep::Restore | SyncStep::Encrypt => {
                listed.pinned_by.insert(self.0.node.clone());
            }
        }
        drop(listing);
        let mut status = self.status_mut();
        match step {
            SyncStep::Upload | SyncStep::Pin => status.uploaded = status.uploaded.saturating_add(1),
            SyncStep::Restore => status.restoring = status.restoring.saturating_sub(1),
            SyncStep::Release | SyncStep::Withdraw | SyncStep::Encrypt => {}
        }
    }

    /// Updates the numbers in the status of the backing store before the steps are taken.
    fn count(&self, local: &LocalRoots, steps: &[(Cid, SyncStep)], state: &SyncState) {
        let number = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        let of = |wanted: &[SyncStep]| steps.iter().filter(|(_, step)| wanted.contains(step)).count();
        let restored =
            steps.iter().filter(|(root, step)| *step == SyncStep::Restore && local.pinned.contains_key(root));
        let incomplete = local.pinned.values().filter(|root| !root.is_complete).count();
        let incomplete = incomplete.saturating_sub(restored.clone().count());
        let pending = of(&[SyncStep::Upload, SyncStep::Pin]).saturating_add(restored.count());
        let mut status = self.status_mut();
        status.pinned = number(local.pinned.len());
        status.incomplete = number(incomplete);
        status.uploaded = number(local.pinned.len().saturating_sub(incomplete).saturating_sub(pending));
        let running =
            steps.iter().filter(|step| step.1 == SyncStep::Restore && !state.postponed.contains_key(*step));
        status.restoring = number(running.count());
    }

    /// Logs an error of the backing store and stores it in the status, unless the node is stopping.
    fn report(&self, error: &SyncError) {
        if matches!(error, SyncError::Stopped(_)) {
            return;
        }
        let is_region_wrong = matches!(error, SyncError::BackingStore(cause) if is_wrong_region(cause));
        self.0.is_region_wrong.store(is_region_wrong, Ordering::Relaxed);
        self.0.has_failed_restore.store(matches!(error, SyncError::Restore { .. }), Ordering::Relaxed);
        let next = BackingFacts::of(self).next_step();
        let text = error_chain(error).to_string();
        let mut status = self.status_mut();
        if status.error.as_ref() != Some(&text) {
            tracing::warn!(error = text, next, "the backing store is not up to date; trying again");
            status.error = Some(text);
        }
    }
}

/// The blocks of the local store with their sizes, as the source of uploads.
pub(super) struct StoredBlocks(pub(super) Store);

impl BlockSource for StoredBlocks {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        self.0.block(cid)
    }

    fn has(&self, cid: &Cid) -> Result<bool, SourceError> {
        BlockSource::has(&self.0, cid)
    }
}

impl SizedBlocks for StoredBlocks {
    fn size(&self, cid: &Cid) -> Result<Option<ByteCount>, SourceError> {
        self.0.size(cid).map_err(SourceError::new)
    }
}

/// Returns whether a root is uploaded without encryption: if it is published and has no price of its own. Other nodes of the backing
/// store, and this one after a loss of its state, would give it away. Blocks the thread.
fn has_plain_copy(store: &Store, root: &Cid) -> bool {
    store.is_published(root) && !store.root_price(root).is_for_sale()
}
