//! Request bodies, which record whether the handler read them to the end.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Instant;

use axum::BoxError;
use axum::body::Body;
use bytes::Bytes;
use http::request::Parts;
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use pop_task::limiter::{Meter, ShapedBody};

use crate::eviction::CountedRequest;
use crate::extensions::UploadState;
use crate::server::metered_stream::ConnectionStats;
use crate::server::request_lines::OpenBody;
use crate::whole_body::WholeBody;

/// A request body that records whether it was read to the end.
struct RequestBody {
    inner: ShapedBody<WholeBody>,
    stats: Arc<ConnectionStats>,
    state: Arc<UploadState>,
    /// `None` for HTTP/2.
    open_body: Option<OpenBody>,
    /// Set until its end.
    upload: Option<CountedRequest>,
    /// Set while the reader waits for the client.
    waiting: Option<CountedRequest>,
    /// Set once an upload to the store has had to wait.
    stored_upload: Option<CountedRequest>,
}

/// Wraps a request's body, unless it is empty, which is the usual case. `meter` limits its data rate. Adds its
/// [`UploadState`] to the head.
pub(super) fn wrap(
    head: &mut Parts,
    inner: Incoming,
    stats: &Arc<ConnectionStats>,
    meter: Option<Meter>,
) -> Body {
    if inner.is_end_stream() {
        return Body::empty();
    }
    let state = Arc::<UploadState>::default();
    head.extensions.insert(Arc::clone(&state));
    let open_body = head.extensions.remove();
    Body::new(RequestBody {
        inner: ShapedBody::inbound(WholeBody::new(inner, head.version), meter),
        stats: Arc::clone(stats),
        state,
        open_body,
        upload: Some(stats.uploads.enter()),
        waiting: None,
        stored_upload: None,
    })
}

impl RequestBody {
    /// Tells the connection whether the reader waits for the client.
    fn set_waiting(&mut self, is_waiting: bool) {
        if !is_waiting {
            self.waiting = None;
            return;
        }
        self.waiting.get_or_insert_with(|| self.stats.waiting_for_client.enter());
        if !self.state.is_for_handler.load(Ordering::Relaxed) {
            self.stored_upload.get_or_insert_with(|| self.stats.stored_uploads.enter());
        }
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = Pin::new(&mut self.inner).poll_frame(context);
        self.state.is_waiting.store(frame.is_pending(), Ordering::Relaxed);
        let is_waiting = frame.is_pending() && !self.inner.is_throttled();
        self.set_waiting(is_waiting);
        let is_complete = match &frame {
            Poll::Ready(None) => true,
            Poll::Ready(Some(Ok(frame))) => frame.is_trailers() || self.inner.is_end_stream(),
            Poll::Ready(Some(Err(_))) | Poll::Pending => false,
        };
        if is_complete && self.upload.take().is_some() {
            self.stats.end_input();
            self.state.ended.get_or_init(Instant::now);
        }
        if is_complete && let Some(open_body) = self.open_body.take() {
            open_body.end();
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        self.state.is_waiting.store(false, Ordering::Relaxed);
        if !self.inner.is_end_stream() {
            self.stats.set_unread_input();
        }
    }
}
