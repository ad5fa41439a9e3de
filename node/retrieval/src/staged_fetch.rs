//! Retrieval of content over HTTP or from the backing store: prepares a staging area for it, and commits the result.

use std::sync::Arc;

use futures::future::BoxFuture;
use pop_dag::Cid;
use pop_rpc::Reporter;
use pop_store::{Staging, Store};
use pop_task::{NameLocks, Pool, error_chain};
use pop_units::ByteCount;
use pop_upstream::DagStore;

use crate::staging::{StagedOrStoredBlocks, commit, discard_parts, stage, staging_name};
use crate::upstream::UpstreamFetchError;
use crate::{FetchObserver, FetchRequest};

/// Retrieves content into staging areas, and commits it to the store. Clones share their locks.
#[derive(Clone)]
pub struct StagedFetcher {
    store: Store,
    pool: Pool,
    /// Locks on staging areas by name, so that the same content is not fetched twice at the same time.
    names: NameLocks,
}

/// The receivers of progress reports about a retrieval.
pub struct Watchers<'a> {
    /// The caller of the control API.
    pub progress: &'a Reporter,
    /// The reader of arriving blocks.
    pub observer: Option<Arc<dyn FetchObserver>>,
}

/// A function that is called with the total size of the received blocks.
pub(crate) type OnReceived = Box<dyn Fn(ByteCount) + Send + Sync>;

impl StagedFetcher {
    /// Creates a fetcher for a store.
    pub fn new(store: &Store, pool: &Pool) -> Self {
        Self { store: store.clone(), pool: pool.clone(), names: NameLocks::default() }
    }

    /// Runs `fetch`, which retrieves the missing blocks, and commits the content. `fetch` returns the block that the path
    /// resolves to, and a value for the caller. Returns the total size of the blocks in scope, and this value. The name of the
    /// staging area ends with `suffix`.
    ///
    /// If the future is dropped, verified blocks stay staged, and later retrievals use them.
    ///
    /// # Errors
    /// `fetch` or the store fails.
    pub async fn run<'f, T>(
        &self,
        request: &FetchRequest,
        suffix: &str,
        Watchers { progress, observer }: Watchers<'_>,
        fetch: impl FnOnce(
            Box<dyn DagStore>,
            OnReceived,
        ) -> BoxFuture<'f, Result<(Option<Cid>, T), UpstreamFetchError>>,
    ) -> Result<(ByteCount, T), UpstreamFetchError> {
        let name = format!("{}{suffix}", staging_name(request));
        let _lock = self.names.lock(&name).await;
        let (store, root) = (self.store.clone(), request.root);
        let staging = self.pool.run(move || stage(&store, &name, root)).await??;
        if let Some(observer) = &observer {
            observer.on_staging(&staging);
        }
        progress.report("transfer", 0, None);
        let on_received = {
            let (progress, observer, staging) = (progress.clone(), observer.clone(), staging.clone());
            move |received: ByteCount| {
                progress.report("transfer", received.get(), None);
                if let Some(observer) = &observer {
                    observer.on_progress(staging.bytes(), None);
                }
            }
        };
        let blocks = Box::new(StagedOrStoredBlocks(staging.clone()));
        let (target, value) = match fetch(blocks, Box::new(on_received)).await {
            Ok(fetched) => fetched,
            Err(error) => {
                self.discard_if_empty(staging).await;
                return Err(error);
            }
        };
        let size = staging.bytes();
        if let Some(observer) = &observer {
            observer.on_progress(size, Some(size));
        }
        let (store, request) = (self.store.clone(), request.clone());
        let committed = self.pool.run(move || {
            commit(staging, &request, target)?;
            if request.is_for_whole_root() {
                discard_parts(&store, &request.root);
            }
            Ok::<_, pop_store::Error>(())
        });
        committed.await??;
        Ok((size, value))
    }

    /// Discards the staging area of a retrieval that has failed before it received any block.
    async fn discard_if_empty(&self, staging: Staging) {
        if !staging.bytes().is_zero() {
            return;
        }
        if let Ok(Err(error)) = self.pool.run(move || staging.discard()).await {
            tracing::warn!(error = %error_chain(&error), "cannot discard an empty staging");
        }
    }
}
