//! The backing store of this node: keeps the pinned roots outside of it, and provides content that is missing here.
//!
//! Private content is not uploaded, and a root that becomes private is removed. Pinned roots of which blocks are missing
//! are not uploaded either.

pub mod content_backup;
mod records;
mod sync;
mod sync_plan;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt;
use pop_backing_store::{
    BackingStore, BackingStoreUrl, Error, FetchError, FetchedPart, ListedRoot, Listing, RequestCounts,
    StoredPart,
};
use pop_config::Config;
use pop_dag::{Cid, DagScope};
use pop_exchange::offer::OfferStrategy;
use pop_limiter::Shaper;
use pop_net::PeerId;
use pop_retrieval::FetchRequest;
use pop_retrieval::staged_fetch::{StagedFetcher, Watchers};
use pop_retrieval::upstream::UpstreamFetchError;
use pop_rpc::BackingStoreStatus;
use pop_store::Store;
use pop_task::Pool;
use pop_units::{ByteCount, PricePerByte};

pub(crate) use self::records::TABLE;

/// The end of the names of staging areas for content from the backing store.
const SUFFIX: &str = "@backing-store";

/// How long to wait for the answer whether the backing store has a root. Then others are asked.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a command waits for a check of the backing store. Then it shows what the last comparison has found.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The part of the node that uploads pinned roots to the backing store, and retrieves content from it. Clones share its
/// state.
#[derive(Clone)]
pub struct BackedContent(Arc<BackedState>);

/// The state that all clones of [`BackedContent`] share.
struct BackedState {
    backing_store: BackingStore,
    /// The name of this node in the backing store.
    node: String,
    store: Store,
    pool: Pool,
    staged: StagedFetcher,
    max_size: ByteCount,
    /// The roots in the backing store, as far as this node knows.
    listing: Mutex<Listing>,
    /// Whether the next comparison must list the roots, because a check has found a problem.
    is_listing_stale: AtomicBool,
    status: Mutex<BackingStoreStatus>,
}

/// The result of a retrieval from the backing store.
#[derive(Clone, Copy, Debug)]
pub struct FetchedFromBackingStore {
    /// The total size of the blocks in scope.
    pub size: ByteCount,
    /// The time of the transfer.
    pub duration: Duration,
}

/// The error for a backing store that has lost objects of this number of roots.
#[derive(Debug, thiserror::Error)]
#[error("the backing store {0} has lost data of {1} roots; the node uploads what it has again")]
struct LostObjects(BackingStoreUrl, usize);

/// Checks the settings for the backing store, without sending requests.
///
/// # Errors
/// The settings or credentials are incomplete, or the folder does not exist.
pub fn check(config: &Config) -> Result<(), Error> {
    config.backing_store.as_ref().map_or(Ok(()), |url| BackingStore::new(url, &Shaper::default()).map(drop))
}

impl BackedContent {
    /// Connects to the backing store, if one is configured.
    ///
    /// # Errors
    /// As [`check`].
    pub fn new(
        config: &Config,
        peer_id: PeerId,
        store: &Store,
        pool: &Pool,
        shaper: &Shaper,
    ) -> Result<Option<Self>, Error> {
        let Some(url) = &config.backing_store else { return Ok(None) };
        Ok(Some(Self(Arc::new(BackedState {
            backing_store: records::connect(url, shaper, &store.state())?,
            node: peer_id.to_string(),
            store: store.clone(),
            pool: pool.clone(),
            staged: StagedFetcher::new(store, pool),
            max_size: config.capacity,
            listing: Mutex::default(),
            is_listing_stale: AtomicBool::new(false),
            status: Mutex::new(empty_status(url)),
        }))))
    }

    /// Returns whether the backing store had this root when its content was last listed, unless the root is withheld.
    pub fn has(&self, root: &Cid) -> bool {
        !self.0.store.is_withheld(root) && self.listing().0.get(root).is_some_and(|listed| listed.is_complete)
    }

    /// Returns which pinned roots are in the backing store, and the last error.
    pub fn status(&self) -> BackingStoreStatus {
        self.status_mut().clone()
    }

    /// Like [`Self::status`], but checks first that a folder is mounted. Cancel safe.
    pub async fn current_status(&self) -> BackingStoreStatus {
        let checked = tokio::time::timeout(CHECK_TIMEOUT, self.0.backing_store.check_folder()).await;
        let limit = CHECK_TIMEOUT;
        match checked
            .unwrap_or_else(|_| Err(Error::TimedOut { url: self.0.backing_store.url().clone(), limit }))
        {
            Ok(()) => self.status(),
            Err(error) => {
                let (store, status) = (self.0.store.clone(), self.status());
                let pinned =
                    self.0.pool.run(move || store.stats().pinned_refs).await.unwrap_or(status.pinned);
                BackingStoreStatus { pinned, uploaded: 0, error: Some(error.to_string()), ..status }
            }
        }
    }

    /// Like [`Self::current_status`], but also looks for lost objects of this node's roots, and has them uploaded again.
    /// Cancel safe.
    pub async fn verified_status(&self) -> BackingStoreStatus {
        let mut status = self.current_status().await;
        if status.error.is_some() {
            return status;
        }
        let is_mine =
            |(_, listed): &(_, &ListedRoot)| listed.is_complete && listed.pinned_by.contains(&self.0.node);
        let roots: BTreeSet<Cid> = self.listing().0.iter().filter(is_mine).map(|(root, _)| *root).collect();
        let backing_store = &self.0.backing_store;
        let verify = async {
            backing_store.check_format().await?;
            backing_store.damaged_roots(&roots).await
        };
        match tokio::time::timeout(CHECK_TIMEOUT, verify).await {
            Ok(Ok(damaged)) if !damaged.is_empty() => {
                let lost = u64::try_from(damaged.len()).unwrap_or(u64::MAX);
                status.uploaded = status.uploaded.saturating_sub(lost);
                status.error = Some(LostObjects(backing_store.url().clone(), damaged.len()).to_string());
            }
            Ok(Err(error)) => status.error = Some(error.to_string()),
            Ok(Ok(_)) | Err(_) => return status,
        }
        self.0.is_listing_stale.store(true, Ordering::Relaxed);
        status
    }

    /// Returns the numbers of requests to the backing store and of transferred bytes since the start.
    pub fn counts(&self) -> RequestCounts {
        self.0.backing_store.counts()
    }

    /// Retrieves content from the backing store, and commits it to the store. If the future is dropped, verified blocks
    /// stay staged.
    ///
    /// # Errors
    /// The backing store does not have the root or fails, the path does not exist, or the store fails.
    pub async fn fetch(
        &self,
        request: &FetchRequest,
        watchers: Watchers<'_>,
    ) -> Result<FetchedFromBackingStore, UpstreamFetchError> {
        let begun = Instant::now();
        if !self.has(&request.root) {
            self.look_up(request.root).await?;
        }
        let part = StoredPart { root: request.root, scope: request.scope(), max_size: self.0.max_size };
        let backing_store = self.0.backing_store.clone();
        let fetch = move |blocks, on_received| {
            async move {
                let FetchedPart { target, .. } = backing_store.fetch(part, blocks, on_received).await?;
                Ok((target, ()))
            }
            .boxed()
        };
        let (size, ()) = self.0.staged.run(request, SUFFIX, watchers, fetch).await?;
        Ok(FetchedFromBackingStore { size, duration: begun.elapsed() })
    }

    /// Asks the backing store for a root that was not there when its content was last listed.
    async fn look_up(&self, root: Cid) -> Result<(), FetchError> {
        match tokio::time::timeout(LOOKUP_TIMEOUT, self.0.backing_store.has(&root)).await {
            Ok(Ok(true)) => Ok(()),
            Ok(Ok(false)) => Err(FetchError::NotFound(root)),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => {
                let url = self.0.backing_store.url().clone();
                Err(Error::TimedOut { url, limit: LOOKUP_TIMEOUT }.into())
            }
        }
    }

    /// Waits until no thread uses the store. The upload task and all retrievals must have ended.
    pub async fn close(&self) {
        self.0.backing_store.close().await;
    }

    /// Locks the list of roots in the backing store.
    fn listing(&self) -> MutexGuard<'_, Listing> {
        self.0.listing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the status of the backing store.
    fn status_mut(&self) -> MutexGuard<'_, BackingStoreStatus> {
        self.0.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the status of the backing store before its content is first listed.
fn empty_status(url: &BackingStoreUrl) -> BackingStoreStatus {
    BackingStoreStatus {
        url: url.to_string(),
        pinned: 0,
        uploaded: 0,
        incomplete: 0,
        restoring: 0,
        error: None,
    }
}

/// Returns the request for a whole root.
fn whole_root(root: Cid) -> FetchRequest {
    FetchRequest {
        root,
        path: Vec::new(),
        what: DagScope::All,
        bytes: None,
        depth: None,
        max_price: PricePerByte::FREE,
        max_spend: None,
        max_size: None,
        peers: Vec::new(),
        private: None,
        strategy: OfferStrategy::First,
        max_providers: 1,
        timeout: Duration::ZERO,
        cdn_loop: String::new(),
    }
}
