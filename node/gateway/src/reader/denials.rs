//! The content that the store refuses. It knows a file in other chunks only at the end of its retrieval.

use std::sync::atomic::Ordering;

use http::StatusCode;
use pop_dag::walk::ByteRange;
use pop_dag::{Cid, DagScope, is_leaf};
use pop_server::{DenialScreen, DeniedFile, HttpError};
use pop_units::ByteCount;
use pop_web_rules::RetrievalProgress;
use tokio::sync::watch;

use super::{ContentReader, RetrievalPolicy, head_timeout};

impl ContentReader {
    /// Fails for a denied block of a site, whose visitors would take any other status for an outage. Elsewhere, that would reveal
    /// the list to strangers.
    pub(crate) fn check_not_denied(&self, block: &Cid) -> Result<(), HttpError> {
        if self.is_for_site() && self.0.gateway.content.is_denied(block) {
            return Err(HttpError::new(StatusCode::GONE, DeniedFile.to_string()));
        }
        Ok(())
    }

    /// Returns whether a file may have to be retrieved, and may then turn out to be a denied one in other chunks.
    pub(crate) fn needs_screen(&self, file: &Cid) -> bool {
        self.0.policy != RetrievalPolicy::Never
            && (!self.0.audience.is_members() || self.has_started_retrieval())
            && !is_leaf(file)
            && self.0.gateway.content.has_denials()
    }

    /// Returns whether the response is an archive that must not use retrieved blocks until the store has accepted all.
    pub(super) fn awaits_whole_archive(&self) -> bool {
        (self.0.request.what == DagScope::All || self.0.repeats.must_fit.load(Ordering::Relaxed))
            && self.0.gateway.content.has_denials()
    }

    /// Waits for further progress of such a retrieval, which has received `known` bytes so far.
    pub(super) async fn wait_for_archive(
        &self,
        progress: watch::Receiver<RetrievalProgress>,
        known: ByteCount,
    ) -> Result<(), HttpError> {
        let gateway = &self.0.gateway;
        self.0.head_deadline.restart(head_timeout(gateway), gateway.settings.limits.response_timeout);
        self.wait_for_progress(&self.0.request.root, progress, known).await
    }
}

/// Returns a range with the chunks that the screen needs for this one. Negative offsets count from the end of the file.
pub(crate) fn to_whole_chunks(ByteRange { from, to }: ByteRange) -> ByteRange {
    let chunk = DenialScreen::CHUNK.cast_signed();
    ByteRange {
        from: if from < 0 { from.saturating_sub(chunk) } else { from - from % chunk },
        to: to.filter(|last| *last >= 0).map(|last| (last - last % chunk).saturating_add(chunk - 1)),
    }
}
