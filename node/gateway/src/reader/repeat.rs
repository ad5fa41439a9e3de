//! Further retrievals for a response whose content was evicted or did not fit into the store.
//!
//! A file is then retrieved in windows. Each one begins at the first missing byte when the client needs it.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use pop_dag::walk::ByteRange;
use pop_dag::{Cid, DagScope};
use pop_server::HttpError;
use pop_units::ByteCount;
use pop_web_rules::{Retrieval, RetrievalError, RetrievalRequest};

use super::{ContentReader, RetrievalPolicy};
use crate::content::RepeatPolicy;

/// The maximum number of further retrievals for one read job. Other responses can cause an eviction before the job has run.
pub(super) const MAX_REPEATS: usize = 3;

/// The state of the further retrievals of one request.
pub(super) struct RepeatState {
    /// The node's count of removals when the request began.
    removal_count: u64,
    /// The part of the file that the body has not read yet; `None` unless a file is being sent.
    unread: Mutex<Option<Range<u64>>>,
    latest: Mutex<Option<Arc<Retrieval>>>,
    /// Whether the body cannot continue in windows.
    pub(super) must_fit: AtomicBool,
}

impl RepeatState {
    pub(super) fn new(removal_count: u64) -> Self {
        Self {
            removal_count,
            unread: Mutex::default(),
            latest: Mutex::default(),
            must_fit: AtomicBool::new(false),
        }
    }

    /// Returns the latest of the further retrievals, if any.
    pub(super) fn latest(&self) -> Option<Arc<Retrieval>> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn unread(&self) -> Option<ByteRange> {
        let Range { start, end } = self.unread.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        Some(ByteRange { from: start.try_into().ok()?, to: end.saturating_sub(1).try_into().ok() })
    }
}

impl ContentReader {
    /// Records the part of the requested file that the following jobs read.
    pub(crate) fn set_unread(&self, range: Range<u64>) {
        *self.0.repeats.unread.lock().unwrap_or_else(PoisonError::into_inner) = Some(range);
    }

    /// Sets whether the content must fit into the store, because the body cannot continue in windows.
    pub(crate) fn set_must_fit(&self, must_fit: bool) {
        self.0.repeats.must_fit.store(must_fit, Ordering::Relaxed);
    }

    /// Returns the node's terms if this kind of request can repeat its retrieval.
    pub(super) fn repeat_policy(&self) -> Option<&dyn RepeatPolicy> {
        let request = &self.0.request;
        let is_repeatable = self.0.policy == RetrievalPolicy::Content
            && request.what != DagScope::All
            && !request.only_backing_store;
        self.0.gateway.router.repeat_policy().filter(|_| is_repeatable)
    }

    /// Starts a further retrieval if the block `cid` is missing for lack of space, and returns whether it has. `result` is that
    /// of the latest retrieval; `None` if there was none.
    pub(super) async fn repeat_retrieval(
        &self,
        cid: &Cid,
        result: Option<&Result<(), RetrievalError>>,
    ) -> Result<bool, HttpError> {
        let super::ReaderState { gateway, request, repeats, is_head_complete, .. } = &*self.0;
        let Some(policy) = self.repeat_policy().filter(|_| !self.is_too_early()) else { return Ok(false) };
        let is_head_complete = is_head_complete.load(Ordering::Relaxed);
        let is_evicted = gateway.content.is_removed_since(cid, repeats.removal_count);
        let is_full = matches!(result, Some(Err(RetrievalError::StoreFull { .. })));
        let lacks_space = match result {
            None => is_evicted && is_head_complete,
            Some(Ok(())) => (is_evicted && repeats.unread().is_some()) || !self.may_need_whole_file(),
            Some(Err(_)) => is_full && !repeats.must_fit.load(Ordering::Relaxed),
        };
        if !lacks_space {
            return Ok(false);
        }
        let Some(size) = policy.window_size(request.root).await else { return Ok(false) };
        // A provider that names the size of a file is refused before the blocks for the response head arrive.
        let for_head =
            (is_full && !is_head_complete).then(|| request.bytes.unwrap_or(ByteRange { from: 0, to: None }));
        let bytes = repeats.unread().or(for_head).map(|needed| first_window(needed, size)).or(request.bytes);
        let start = gateway.content.retrieve(RetrievalRequest { bytes, ..request.clone() });
        let retrieval = Retrieval { is_wider: false, ..self.wait_for_start(cid, start).await? };
        *repeats.latest.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(retrieval));
        Ok(true)
    }
}

/// Returns the first `size` bytes of a range, and at least one.
fn first_window(range: ByteRange, size: ByteCount) -> ByteRange {
    let last = range.from.saturating_add_unsigned(size.get().saturating_sub(1));
    let window = ByteRange { from: range.from, to: Some(last) };
    // Negative positions count from the end of the file.
    let is_beyond_end = range.from < 0 && last >= 0;
    if !is_beyond_end && range.contains(&window) { window } else { range }
}

#[cfg(test)]
mod tests;
