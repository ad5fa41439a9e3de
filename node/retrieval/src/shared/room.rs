//! Space for further parts of a root whose cached parts have filled the store.
//!
//! A retrieval protects its root, and the store evicts only whole roots. So a root that is larger than the store must be
//! evicted between two retrievals.

use std::time::Duration;

use pop_dag::Cid;
use pop_serving::RetrievalError;
use pop_store::Store;
use pop_store::internal::evict_incomplete;
use pop_task::{NameLocks, Pool};
use pop_units::ByteCount;

use super::blocks::RetrievalBlocks;
use crate::error::SourceFailure;

/// How long an eviction waits for the other users of a root. It is short, because new retrievals of the root wait too.
const MAX_WAIT: Duration = Duration::from_secs(3);
/// The interval at which an eviction checks whether the other users have ended.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The protection and the eviction of the roots that the gateway retrieves.
pub(super) struct RootSpace {
    store: Store,
    pool: Pool,
    /// The roots that wait for their eviction. Without this, overlapping retrievals would protect a root for ever.
    evictions: NameLocks,
}

impl RootSpace {
    pub(super) fn new(store: Store, pool: Pool) -> Self {
        Self { store, pool, evictions: NameLocks::default() }
    }

    /// Protects the root of a retrieval, after any eviction that waits. Cancel safe.
    pub(super) async fn protect(&self, root: Cid, blocks: &RetrievalBlocks) -> Result<(), RetrievalError> {
        drop(self.evictions.lock(&root.to_string()).await);
        blocks.set_guard(self.with_store(move |store| Ok(store.protect(&root))).await?);
        Ok(())
    }

    /// Evicts the root of a retrieval that has found the store full, unless the root is complete, is pinned or stays in use.
    /// Returns whether it was evicted. The retrieval may lose its protection, also if the future is dropped.
    pub(super) async fn make_room(
        &self,
        root: Cid,
        blocks: &RetrievalBlocks,
    ) -> Result<bool, RetrievalError> {
        let meta = self.with_store(move |store| store.ref_meta(&root)).await?;
        let Some(meta) = meta.filter(|meta| !meta.complete && !meta.pinned) else { return Ok(false) };
        blocks.release();
        let Ok(evicted) = tokio::time::timeout(MAX_WAIT, self.evict(root, meta.size)).await else {
            return Ok(false);
        };
        evicted.map(|()| true)
    }

    /// Waits until the root has been evicted. If it is smaller than `size`, another retrieval has already done that.
    async fn evict(&self, root: Cid, size: ByteCount) -> Result<(), RetrievalError> {
        let _eviction = self.evictions.lock(&root.to_string()).await;
        let try_evict = move |store: &Store| -> Result<bool, pop_store::Error> {
            Ok(store.ref_meta(&root)?.is_none_or(|meta| meta.size < size) || evict_incomplete(store, &root)?)
        };
        while !self.with_store(try_evict).await? {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        Ok(())
    }

    async fn with_store<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Store) -> Result<T, pop_store::Error> + Send + 'static,
    ) -> Result<T, RetrievalError> {
        let store = self.store.clone();
        let result = self.pool.run(move || job(&store)).await.map_err(|_| RetrievalError::Stopped)?;
        Ok(result.map_err(SourceFailure::from)?)
    }
}
