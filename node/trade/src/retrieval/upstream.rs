//! Retrievals of the gateway from the backing store, from upstream gateways, and from the providers in HTTP indexes.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use pop_backing_store::FetchError as BackingStoreError;
use pop_backup::backing_store::BackedContent;
use pop_gateway::RetrievalError;
use pop_retrieval::staged_fetch::Watchers;
use pop_retrieval::upstream::{UpstreamFetchError, UpstreamRetriever};
use pop_retrieval::{FetchObserver, FetchRequest};
use pop_rpc::Reporter;
use pop_task::error_chain;
use pop_units::{AttoFil, ByteCount};
use pop_upstream::{GatewayError, UpstreamError};

use super::{RetrievalKey, RetrievalManager, RetrievalTask};
use crate::fetch_policy::FetchPolicy;
use crate::{ContentNotFound, FetchError};

impl RetrievalTask {
    /// Records that a source has failed, unless it only does not have the content.
    fn record_failure(&self, error: &UpstreamFetchError) {
        if !matches!(retrieval_error(error), RetrievalError::NotFound { .. }) {
            self.has_failed_source.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the error with which the retrieval ends. If a source failed, another member of the cluster must not
    /// conclude that its own search would be useless.
    pub(super) fn final_error(&self, error: RetrievalError) -> RetrievalError {
        let is_uncertain = self.key.member_terms.is_some() && self.has_failed_source.load(Ordering::Relaxed);
        match error {
            RetrievalError::NotFound { tried } if is_uncertain => RetrievalError::TimedOut { tried },
            error => error,
        }
    }
}

impl RetrievalManager {
    /// Sets the client for the upstream gateways, which are asked before other nodes, and for the indexes, which are asked
    /// after them.
    pub fn with_upstreams(mut self, upstreams: UpstreamRetriever) -> Self {
        self.upstreams = Some(upstreams);
        self
    }

    /// Sets the backing store, which is asked first.
    pub fn with_backing_store(mut self, backed: Option<BackedContent>) -> Self {
        self.backed = backed;
        self
    }

    /// Fetches content from other members of the cluster, or from the backing store. Returns `None` if other sources
    /// should be tried.
    pub(super) async fn fetch_for_free(
        &self,
        task: &RetrievalTask,
        request: &FetchRequest,
        (key, policy): (&RetrievalKey, &FetchPolicy),
        observer: Arc<dyn FetchObserver>,
    ) -> Option<Result<(), RetrievalError>> {
        match self.fetch_from_members(request, (key, policy), Arc::clone(&observer)).await {
            None => self.fetch_from_backing_store(task, request, observer).await,
            fetched => fetched,
        }
    }

    /// Fetches content from the backing store. Returns `None` if other sources should be tried: if there is no backing
    /// store, or if it does not provide the content, unless the task uses only the backing store.
    async fn fetch_from_backing_store(
        &self,
        task: &RetrievalTask,
        request: &FetchRequest,
        observer: Arc<dyn FetchObserver>,
    ) -> Option<Result<(), RetrievalError>> {
        let only_backing_store = task.key.only_backing_store;
        let Some(backed) = &self.backed else {
            return only_backing_store.then_some(Err(RetrievalError::NotAllowed));
        };
        let watchers = Watchers { progress: &Reporter::mute(), observer: Some(observer) };
        match backed.fetch(request, watchers).await {
            Ok(_) => Some(Ok(())),
            Err(error) if !only_backing_store && error.may_peers_help() => {
                tracing::debug!(error = %error_chain(&error), "the backing store failed; asking others");
                task.record_failure(&error);
                None
            }
            Err(error) => Some(Err(retrieval_error(&error))),
        }
    }

    /// Fetches content from other members of the cluster. Returns `None` if other sources should be tried: if there are
    /// no members, or if none of them sends the content.
    async fn fetch_from_members(
        &self,
        request: &FetchRequest,
        (key, policy): (&RetrievalKey, &FetchPolicy),
        observer: Arc<dyn FetchObserver>,
    ) -> Option<Result<(), RetrievalError>> {
        if key.only_backing_store {
            return None;
        }
        let terms = key.member_terms.is_none().then(|| policy.terms_for_member(request));
        match self.trade.fetch_from_members(request, terms, &Reporter::mute(), Some(observer)).await {
            Ok(Some(_)) => Some(Ok(())),
            Ok(None) => None,
            Err(ContentNotFound(tried)) => Some(Err(RetrievalError::NotFound { tried })),
        }
    }

    /// Fetches content from the upstream gateways, and returns its size. Returns `None` if other nodes should be asked: if
    /// no gateways are configured, or if they do not provide the content and the policy allows it.
    pub(super) async fn fetch_from_upstreams(
        &self,
        task: &RetrievalTask,
        request: &FetchRequest,
        policy: &FetchPolicy,
        observer: Arc<dyn FetchObserver>,
    ) -> Option<Result<ByteCount, RetrievalError>> {
        let upstreams = self.upstreams.as_ref().filter(|upstreams| upstreams.is_configured())?;
        let has_peers = policy.allows_peers();
        match upstreams.fetch(request, has_peers, &Reporter::mute(), Some(observer)).await {
            Ok(fetched) => Some(Ok(fetched.size)),
            Err(error) if has_peers && error.may_peers_help() => {
                tracing::debug!(error = %error_chain(&error), "upstream gateways failed; asking other nodes");
                task.record_failure(&error);
                None
            }
            Err(error) => Some(Err(retrieval_error(&error))),
        }
    }

    /// Fetches content from the providers that the configured HTTP indexes name, after no other node has offered it.
    /// Returns the amount paid, or `None` if none of them provides it.
    pub(super) async fn fetch_from_indexed_providers(
        &self,
        task: &RetrievalTask,
        mut request: FetchRequest,
        observer: Arc<dyn FetchObserver>,
    ) -> Option<AttoFil> {
        let upstreams = self.upstreams.as_ref().filter(|upstreams| upstreams.has_indexes())?;
        let progress = Reporter::mute();
        let found = upstreams.find_providers(&request.root, request.timeout, &progress).await;
        if !found.gateways.is_empty() {
            let observer = Some(Arc::clone(&observer));
            match upstreams.fetch_from(&found.gateways, &request, &progress, observer).await {
                Ok(fetched) => {
                    self.trade.record_outside_fetch(fetched.size);
                    return Some(AttoFil::ZERO);
                }
                Err(error) => {
                    tracing::debug!(error = %error_chain(&error), "gateways of an index failed");
                    task.record_failure(&error);
                }
            }
        }
        if found.peers.is_empty() {
            return None;
        }
        request.peers = found.peers;
        let fetched = self.trade.fetch_observed(request, observer).await;
        let log = |error: &FetchError| {
            tracing::debug!(error = %error_chain(error), "nodes of an index failed");
        };
        let fetched = fetched.inspect_err(log).ok()?;
        self.trade.record_outside_fetch(fetched.size);
        Some(fetched.spent)
    }
}

/// Converts the error of a failed fetch to the error that the waiting HTTP requests receive.
fn retrieval_error(error: &UpstreamFetchError) -> RetrievalError {
    let why = error_chain(error);
    match error {
        UpstreamFetchError::Upstream(UpstreamError::Gateways { errors, .. }) => {
            let is_missing = |(_, error): &_| matches!(error, GatewayError::NotFound { .. });
            match errors.iter().all(is_missing) {
                true => RetrievalError::NotFound { tried: why },
                false => RetrievalError::TimedOut { tried: why },
            }
        }
        UpstreamFetchError::BackingStore(BackingStoreError::NotFound(_)) => {
            RetrievalError::NotFound { tried: why }
        }
        UpstreamFetchError::BackingStore(_) => RetrievalError::TimedOut { tried: why },
        UpstreamFetchError::Upstream(UpstreamError::Walk(_)) => RetrievalError::PathNotFound { why },
        UpstreamFetchError::Upstream(UpstreamError::Stopped) => RetrievalError::Stopped,
        UpstreamFetchError::Upstream(UpstreamError::TooLarge { .. } | UpstreamError::Write(_))
        | UpstreamFetchError::Store(_) => RetrievalError::StoreFull { why },
        UpstreamFetchError::Upstream(_) => RetrievalError::Rejected { why },
    }
}
