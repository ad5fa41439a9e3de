//! Reading the content that a request needs from stored blocks and, if the policy allows it, from retrieved ones.
//!
//! A read job is a closure that reads blocks on the read pool and fails at the first missing one. It runs again when
//! more blocks have arrived, so it must be idempotent or continue where it stopped.

pub(crate) mod denials;
mod head_deadline;
mod repeat;
pub(crate) mod request_blocks;
pub(crate) mod resolve;
mod retrieval_error;

use std::any::Any;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::StatusCode;
use pop_dag::{Audience, BlockSource, Cid, DagScope, SourceError};
use pop_server::{ContentGuard, FetchOutcome, HttpError, RETRY_SOON};
use pop_units::ByteCount;
use pop_web_rules::{Denied, Retrieval, RetrievalError, RetrievalProgress, RetrievalRequest, SharedBlocks};
use tokio::sync::{OnceCell, watch};
use tokio::time::timeout;

use crate::reader::head_deadline::HeadDeadline;
use crate::reader::repeat::{MAX_REPEATS, RepeatState};
use crate::reader::request_blocks::{AccessError, RequestBlocks};
use crate::state::GatewayState;

/// The time limit for the response head, as a multiple of the time for one step of progress. It leaves time for a
/// provider search, a provider that stops sending, another search, and the blocks of the path.
const HEAD_STEPS: u32 = 4;

/// A reader for the blocks that one HTTP request needs, which also retrieves missing ones. Clones share the retrieval,
/// which runs until the last of them is dropped.
#[derive(Clone)]
pub(crate) struct ContentReader(Arc<ReaderState>);

/// The state that all clones of a [`ContentReader`] share.
struct ReaderState {
    gateway: Arc<GatewayState>,
    request: RetrievalRequest,
    policy: RetrievalPolicy,
    /// Stored blocks of narrower audiences count as missing.
    audience: Audience,
    head_deadline: HeadDeadline,
    is_head_complete: AtomicBool,
    /// Whether nothing is retrieved until the head is complete.
    needs_stored_head: AtomicBool,
    /// The retrieval for the first missing block, and a second one if the first fetched more than was needed and
    /// failed, or only a part of a file that was not enough.
    retrievals: [OnceCell<Result<Arc<Retrieval>, RetrievalError>>; 2],
    repeats: RepeatState,
    /// Whether the result of the retrieval has been counted in the metrics.
    is_counted: AtomicBool,
    /// Protects the content from eviction; acquired once.
    guard: OnceLock<Option<ContentGuard>>,
}

/// Whether missing blocks are retrieved, and under which rules of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RetrievalPolicy {
    Never,
    Content,
    Site,
}

/// A read job with a type-erased result, so that the code that runs jobs is compiled only once.
type AnyJob = Box<dyn FnMut(&RequestBlocks<'_>) -> AnyResult + Send>;
type AnyResult = Result<Box<dyn Any + Send>, ReadError>;

/// The reason why a job that reads blocks has failed.
#[derive(Debug)]
pub(crate) enum ReadError {
    /// A block is missing. The job runs again once it has arrived.
    Missing(Cid),
    /// The request fails with this error.
    Failed(HttpError),
}

impl From<HttpError> for ReadError {
    fn from(error: HttpError) -> Self {
        Self::Failed(error)
    }
}

impl From<Denied> for ReadError {
    fn from(denied: Denied) -> Self {
        Self::Failed(denied.into())
    }
}

impl From<SourceError> for ReadError {
    fn from(error: SourceError) -> Self {
        Self::Failed(match error.0.downcast_ref() {
            Some(AccessError::Denied(error)) => error.clone(),
            // Never sent: the request was cancelled.
            Some(cancelled @ AccessError::Cancelled) => {
                HttpError::new(StatusCode::SERVICE_UNAVAILABLE, cancelled.to_string())
            }
            None => {
                tracing::error!(%error, "cannot read blocks");
                HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, "this node could not read its blocks")
            }
        })
    }
}

/// A guard that sets a flag when it is dropped.
#[derive(Default)]
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl ContentReader {
    /// Creates a reader that gets all stored blocks.
    #[cfg(test)]
    pub(crate) fn new(gateway: Arc<GatewayState>, request: RetrievalRequest, may_retrieve: bool) -> Self {
        Self::for_content(gateway, request, Audience::Members, may_retrieve)
    }

    /// Creates a reader for a client. Unless it `may_fetch`, missing blocks come only from the backing store or from members. These
    /// send what named nodes get, so the client must get that too.
    pub(crate) fn for_client(
        gateway: Arc<GatewayState>,
        request: RetrievalRequest,
        audience: Audience,
        may_fetch: bool,
    ) -> Self {
        let content = &gateway.content;
        let has_source = || content.serves_from_members() || content.is_in_backing_store(&request.root);
        let may_retrieve = may_fetch || (audience >= Audience::NamedNodes && has_source());
        let request = RetrievalRequest { only_backing_store: !may_fetch, ..request };
        Self::for_content(gateway, request, audience, may_retrieve)
    }

    /// Creates a reader for a request by CID. The time limit for the response head starts now.
    fn for_content(
        gateway: Arc<GatewayState>,
        request: RetrievalRequest,
        audience: Audience,
        may_retrieve: bool,
    ) -> Self {
        let deadline = HeadDeadline::after(head_timeout(&gateway));
        let policy = if may_retrieve { RetrievalPolicy::Content } else { RetrievalPolicy::Never };
        Self::with_deadline(gateway, request, policy, audience, deadline)
    }

    /// Creates a reader for a stored file that is its own root. Nothing is retrieved.
    pub(crate) fn for_stored(gateway: Arc<GatewayState>, root: Cid) -> Self {
        let request = RetrievalRequest {
            root,
            path: Vec::new(),
            what: DagScope::Entity,
            bytes: None,
            cdn_loop: String::new(),
            only_backing_store: true,
        };
        Self::with_deadline(
            gateway,
            request,
            RetrievalPolicy::Never,
            Audience::Members,
            HeadDeadline::after(Duration::MAX),
        )
    }

    /// Creates a reader for a file of a site, whose missing blocks are retrieved for every client.
    pub(crate) fn for_site(gateway: Arc<GatewayState>, request: RetrievalRequest) -> Self {
        let deadline = HeadDeadline::after(head_timeout(&gateway));
        Self::with_deadline(gateway, request, RetrievalPolicy::Site, Audience::Members, deadline)
    }

    /// Creates a reader whose response head must be ready by `head_deadline`.
    fn with_deadline(
        gateway: Arc<GatewayState>,
        request: RetrievalRequest,
        policy: RetrievalPolicy,
        audience: Audience,
        head_deadline: HeadDeadline,
    ) -> Self {
        Self(Arc::new(ReaderState {
            repeats: RepeatState::new(gateway.content.removal_count()),
            gateway,
            request,
            policy,
            audience,
            head_deadline,
            is_head_complete: AtomicBool::new(false),
            needs_stored_head: AtomicBool::new(false),
            retrievals: Default::default(),
            is_counted: AtomicBool::new(false),
            guard: OnceLock::new(),
        }))
    }

    /// Returns a reader for another path below the same root, with the same deadline for the response head. `what`
    /// selects the part of the DAG at the path.
    pub(crate) fn for_path(&self, path: Vec<String>, what: DagScope) -> Self {
        let ReaderState { gateway, request, policy, head_deadline, .. } = &*self.0;
        let request = RetrievalRequest { path, what, bytes: None, ..request.clone() };
        Self::with_deadline(Arc::clone(gateway), request, *policy, self.0.audience, head_deadline.clone())
    }

    /// Returns a reader that reads only stored blocks. A missing block causes a 404 error.
    pub(crate) fn stored_only(&self) -> Self {
        let ReaderState { gateway, request, head_deadline, .. } = &*self.0;
        Self::with_deadline(
            Arc::clone(gateway),
            request.clone(),
            RetrievalPolicy::Never,
            self.0.audience,
            head_deadline.clone(),
        )
    }

    /// Removes the deadline for the response head, because it is complete. From now on, only the time until the next
    /// block is limited.
    pub(crate) fn set_head_complete(&self) {
        self.0.is_head_complete.store(true, Ordering::Relaxed);
    }

    /// Makes a missing block an error until the response head is complete.
    pub(crate) fn require_stored_head(&self) {
        self.0.needs_stored_head.store(true, Ordering::Relaxed);
    }

    /// Returns what is retrieved if a block is missing.
    pub(crate) fn request(&self) -> &RetrievalRequest {
        &self.0.request
    }

    /// Returns whether the reader is from [`Self::for_site`].
    pub(crate) fn is_for_site(&self) -> bool {
        self.0.policy == RetrievalPolicy::Site
    }

    /// Returns the gateway's shared state.
    pub(crate) fn state(&self) -> &Arc<GatewayState> {
        &self.0.gateway
    }

    /// Returns the stored blocks that the client gets.
    fn stored_blocks(&self) -> SharedBlocks {
        let ReaderState { gateway, request, audience, .. } = &*self.0;
        if audience.is_members() {
            gateway.content.blocks()
        } else {
            gateway.content.blocks_for(*audience, &request.root)
        }
    }

    /// Returns whether the client may get a block from the caches, which all routes share. Does not block.
    pub(crate) fn may_use_cached(&self, cid: &Cid) -> bool {
        let ReaderState { gateway, request, audience, .. } = &*self.0;
        !self.checks_block_prices()
            && (audience.is_members() || gateway.content.is_known_open(*audience, &request.root, cid))
    }

    /// Returns whether each block needs a check of its price. That of the request covers only the blocks that were reachable before
    /// a retrieval, and the retrieved ones can link to content that this node sells. Does not block.
    pub(crate) fn checks_block_prices(&self) -> bool {
        self.0.policy == RetrievalPolicy::Content
            && self.has_started_retrieval()
            && self.0.gateway.content.has_root_prices()
    }

    /// Returns whether a block was missing and its retrieval has started.
    pub(crate) fn has_started_retrieval(&self) -> bool {
        self.retrieval().is_some()
    }

    /// Protects the content from eviction until the last clone is dropped. Blocks the thread.
    fn protect(&self) {
        // A retrieval already protects its content.
        if !self.has_started_retrieval() {
            let root = self.0.request.root;
            self.0.guard.get_or_init(|| {
                let guard = self.0.gateway.content.protect(&root)?;
                Some(match self.repeat_policy() {
                    Some(policy) => policy.revocable_guard(root, guard),
                    None => guard,
                })
            });
        }
    }

    /// Runs a job (a function that reads blocks) that needs only a few small ones. If all of them are cached, it runs
    /// on the current thread.
    ///
    /// Cancel safe, like [`Self::read`].
    ///
    /// # Errors
    /// Same as [`Self::read`].
    pub(crate) async fn read_cached<T: Send + 'static>(
        &self,
        mut job: impl FnMut(&RequestBlocks<'_>) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, HttpError> {
        let cached = job(&RequestBlocks::from_cache(self));
        match cached {
            Ok(value) => Ok(value),
            Err(ReadError::Failed(error)) => Err(error),
            Err(ReadError::Missing(_)) => self.run_typed(job, true).await,
        }
    }

    /// Runs a job (a function that reads blocks) on the pool of blocking threads. If a block is missing and the policy
    /// allows it, retrieves the content and runs the job again whenever blocks have arrived.
    ///
    /// Cancel safe: a running job fails at its next block, and its result is discarded.
    ///
    /// # Errors
    /// The job fails, or a missing block cannot be retrieved.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        job: impl FnMut(&RequestBlocks<'_>) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, HttpError> {
        self.run_typed(job, false).await
    }

    /// Runs a job like [`Self::run`], and converts its result to the job's result type.
    async fn run_typed<T: Send + 'static>(
        &self,
        mut job: impl FnMut(&RequestBlocks<'_>) -> Result<T, ReadError> + Send + 'static,
        uses_cache: bool,
    ) -> Result<T, HttpError> {
        let job = move |blocks: &RequestBlocks<'_>| -> AnyResult { Ok(Box::new(job(blocks)?)) };
        let value = self.run(Box::new(job), uses_cache).await?;
        Ok(*value.downcast().expect("the job returns a value of this type"))
    }

    /// Runs a job again each time that missing blocks have arrived, until it succeeds or fails. See [`Self::read`].
    async fn run(&self, mut job: AnyJob, uses_cache: bool) -> Result<Box<dyn Any + Send>, HttpError> {
        let mut missing = None;
        let mut repeats = 0;
        let [first, second] = &self.0.retrievals;
        loop {
            // Read before the job runs, so that progress during the job is not missed.
            let retrieval = self.retrieval();
            let mut progress = retrieval.as_ref().map(|retrieval| retrieval.progress.clone());
            let RetrievalProgress { bytes, result } =
                progress.as_mut().map(|progress| progress.borrow_and_update().clone()).unwrap_or_default();
            let is_wider = retrieval.as_ref().is_some_and(|retrieval| retrieval.is_wider);
            if let Some(progress) = progress.as_ref().filter(|_| self.awaits_whole_archive()) {
                match &result {
                    None => {
                        self.wait_for_archive(progress.clone(), bytes).await?;
                        continue;
                    }
                    Some(Err(error)) if !is_wider => return Err(self.count_failed_retrieval(error.clone())),
                    Some(_) => {}
                }
            }
            let source = match retrieval {
                Some(retrieval) => Arc::clone(&retrieval.blocks),
                None => self.stored_blocks(),
            };
            let (returned_job, outcome) = self.run_once(job, source, uses_cache, missing).await?;
            job = returned_job;
            let cid = match outcome {
                Ok(value) => {
                    if progress.is_some() {
                        self.count_outcome(FetchOutcome::Found);
                    }
                    return Ok(value);
                }
                Err(ReadError::Failed(error)) => return Err(error),
                Err(ReadError::Missing(cid)) => cid,
            };
            self.check_not_denied(&cid)?;
            missing = Some(cid);
            let is_running = progress.is_some() && result.is_none();
            let has_failed_wider = is_wider && matches!(result, Some(Err(_)));
            if !is_running
                && !has_failed_wider
                && repeats < MAX_REPEATS
                && self.repeat_retrieval(&cid, result.as_ref()).await?
            {
                repeats += 1;
                continue;
            }
            match (progress, result) {
                (None, _) => self.start_retrieval(&cid, first).await?,
                // For example, the whole file is sent if `If-Range` has the entity tag of another one.
                (Some(_), Some(Ok(()))) if self.may_need_whole_file() => {
                    self.start_retrieval(&cid, second).await?;
                }
                (Some(_), Some(Ok(()))) => return Err(self.missing_block_error(&cid)),
                (Some(_), Some(Err(error))) if is_wider && retrieval_error::may_depend_on_size(&error) => {
                    self.start_retrieval(&cid, second).await?;
                }
                (Some(_), Some(Err(error))) => return Err(self.count_failed_retrieval(error)),
                (Some(progress), None) => self.wait_for_progress(&cid, progress, bytes).await?,
            }
        }
    }

    /// Runs a job once on the pool of blocking threads, unless the block `missing` is still not in the source. Returns
    /// the job together with its result.
    async fn run_once(
        &self,
        mut job: AnyJob,
        source: SharedBlocks,
        uses_cache: bool,
        missing: Option<Cid>,
    ) -> Result<(AnyJob, AnyResult), HttpError> {
        let reader = self.clone();
        let cancel = CancelOnDrop::default();
        let is_cancelled = Arc::clone(&cancel.0);
        let run = move || {
            let blocks = RequestBlocks::new(&reader, &*source);
            let blocks = blocks.with_cache(uses_cache).with_cancellation(&is_cancelled);
            let outcome = match missing.map(|cid| (cid, blocks.has(&cid))) {
                None | Some((_, Ok(true))) => job(&blocks),
                Some((cid, Ok(false))) => Err(ReadError::Missing(cid)),
                Some((_, Err(error))) => Err(error.into()),
            };
            (job, outcome)
        };
        let outcome = self.0.gateway.read_pool.run(run).await;
        drop(cancel);
        outcome.map_err(|_| HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, "a read job panicked"))
    }

    /// Returns the latest retrieval that the request has started or joined, if any.
    fn retrieval(&self) -> Option<Arc<Retrieval>> {
        let initial = || self.0.retrievals.iter().rev().find_map(|retrieval| retrieval.get()?.as_ref().ok());
        self.0.repeats.latest().or_else(|| initial().cloned())
    }

    /// Returns whether only the requested range of a file has been retrieved so far.
    fn may_need_whole_file(&self) -> bool {
        self.0.request.bytes.is_some()
            && self.0.retrievals[1].get().is_none()
            && self.0.repeats.latest().is_none()
    }

    /// Returns whether nothing may be retrieved yet. See [`Self::require_stored_head`].
    fn is_too_early(&self) -> bool {
        self.0.needs_stored_head.load(Ordering::Relaxed) && !self.0.is_head_complete.load(Ordering::Relaxed)
    }

    /// Starts the retrieval in `slot` for the missing block `cid`, unless a clone of the reader has already done so.
    async fn start_retrieval(
        &self,
        cid: &Cid,
        slot: &OnceCell<Result<Arc<Retrieval>, RetrievalError>>,
    ) -> Result<(), HttpError> {
        if self.0.policy == RetrievalPolicy::Never || self.is_too_early() {
            return Err(self.not_stored_error(cid));
        }
        let content = &self.0.gateway.content;
        let is_first = std::ptr::eq(slot, &self.0.retrievals[0]);
        let bytes = self.0.request.bytes.filter(|_| is_first);
        let start = slot.get_or_init(async || {
            let request = RetrievalRequest { bytes, ..self.0.request.clone() };
            let retrieval =
                if self.is_for_site() { content.retrieve_site(request) } else { content.retrieve(request) }
                    .await?;
            // There is no third retrieval, even if the second one also fetches more than is needed.
            Ok(Arc::new(Retrieval { is_wider: retrieval.is_wider && is_first, ..retrieval }))
        });
        self.wait_for_start(cid, async { start.await.clone() }).await.map(drop)
    }

    /// Waits until the retrieval for the missing block `cid` has started.
    async fn wait_for_start<T>(
        &self,
        cid: &Cid,
        start: impl Future<Output = Result<T, RetrievalError>>,
    ) -> Result<T, HttpError> {
        let limit = self.progress_timeout().min(self.time_left());
        match timeout(limit, start).await {
            Ok(Ok(retrieval)) => Ok(retrieval),
            Ok(Err(RetrievalError::NotAllowed)) => Err(self.not_stored_error(cid)),
            Ok(Err(error)) => Err(self.count_failed_retrieval(error)),
            Err(_) => Err(self.count_timed_out_retrieval("no provider was found", limit)),
        }
    }

    /// Waits until the retrieval of the missing block `cid` has made progress. It has received `known` bytes so far.
    async fn wait_for_progress(
        &self,
        cid: &Cid,
        mut progress: watch::Receiver<RetrievalProgress>,
        known: ByteCount,
    ) -> Result<(), HttpError> {
        let (step, left) = (self.progress_timeout(), self.time_left());
        // Checked first, because with frequent progress, `changed` would always be ready before the timeout.
        if !left.is_zero() {
            match timeout(step.min(left), progress.changed()).await {
                Ok(Ok(())) => {
                    // Without new bytes, the retrieval reports that it waits behind others that make progress.
                    if progress.borrow().bytes == known {
                        let gateway = &self.0.gateway;
                        self.0
                            .head_deadline
                            .restart(head_timeout(gateway), gateway.settings.limits.response_timeout);
                    }
                    return Ok(());
                }
                // The retrieval's task has ended without a result.
                Ok(Err(_)) => return Err(self.missing_block_error(cid)),
                Err(_) => {}
            }
        }
        if left < step {
            let bytes = progress.borrow().bytes.get();
            let tried =
                format!("{bytes} bytes arrived, but block {cid}, which the response starts with, did not");
            return Err(self.count_timed_out_retrieval(&tried, self.0.head_deadline.allowed()));
        }
        Err(self.count_timed_out_retrieval(&format!("block {cid} did not arrive"), step))
    }

    /// Returns how long to wait for the next block to arrive.
    fn progress_timeout(&self) -> Duration {
        self.0.gateway.settings.fetch_timeout
    }

    /// Returns the time until the deadline for the response head; unlimited once the head is complete.
    fn time_left(&self) -> Duration {
        if self.0.is_head_complete.load(Ordering::Relaxed) {
            Duration::MAX
        } else {
            self.0.head_deadline.time_left()
        }
    }

    /// Returns the error for a missing block that may not be retrieved.
    pub(crate) fn not_stored_error(&self, cid: &Cid) -> HttpError {
        let root = &self.0.request.root;
        let message = if cid == root {
            format!("{root} is not stored on this node")
        } else {
            format!("block {cid} of {root} is not stored on this node")
        };
        let hint = if self.0.gateway.settings.fetch_for.is_empty() {
            "This node serves only published content. To retrieve the rest from peers, set gateway_fetch_for and gateway_fetch."
        } else {
            "This node retrieves missing content only for the networks in gateway_fetch_for, and not for requests that \
             come from another website. What it stores for other reasons needs `pop pin`."
        };
        HttpError::new(StatusCode::NOT_FOUND, message).with_hint(hint)
    }

    /// Counts the result of this request's retrieval in the metrics, at most once. A later failure is counted as an
    /// aborted response.
    fn count_outcome(&self, result: FetchOutcome) {
        if !self.0.is_counted.swap(true, Ordering::Relaxed) {
            self.0.gateway.metrics.count_fetch(result);
        }
    }

    /// Counts a failed retrieval, and returns its HTTP error.
    fn count_failed_retrieval(&self, error: RetrievalError) -> HttpError {
        self.count_outcome(retrieval_error::fetch_outcome(&error));
        error.into()
    }

    /// Returns the error for a retrieval that has ended without a block that it should have received.
    fn missing_block_error(&self, cid: &Cid) -> HttpError {
        self.count_outcome(FetchOutcome::Failed);
        let message = format!("the retrieval of {} did not deliver block {cid}", self.0.request.root);
        HttpError::new(StatusCode::BAD_GATEWAY, message).with_retry_after(RETRY_SOON)
    }

    /// Counts a retrieval that timed out, and returns its HTTP error. `tried` describes what the gateway tried to
    /// get.
    fn count_timed_out_retrieval(&self, tried: &str, limit: Duration) -> HttpError {
        let tried = format!("{tried} within {} s", limit.as_secs_f32());
        self.count_failed_retrieval(RetrievalError::TimedOut { tried })
    }
}

/// Returns the time limit for the response head.
fn head_timeout(gateway: &GatewayState) -> Duration {
    gateway.settings.fetch_timeout.saturating_mul(HEAD_STEPS)
}

#[cfg(test)]
mod tests;
