//! The deadline of an upload over HTTP/2 after its response. hyper sends it in a task that has none.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::{Body as HttpBody, Frame};
use pop_server::hosts::Body;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::BoxError;

use super::http1::connection::IDLE_TIMEOUT;

/// A request body that fails if it pauses after its response has ended.
pub(super) struct Http2Upload {
    body: Body,
    answered: CancellationToken,
    /// The deadline of the current pause.
    pause: Option<BoxFuture<'static, ()>>,
}

impl Http2Upload {
    /// Returns the body, and the guard that its response keeps.
    pub(super) fn new(body: Body) -> (Self, DropGuard) {
        let answered = CancellationToken::new();
        (Self { body, answered: answered.clone(), pause: None }, answered.drop_guard())
    }
}

impl HttpBody for Http2Upload {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Self { body, answered, pause } = &mut *self;
        if let Poll::Ready(frame) = Pin::new(body).poll_frame(context) {
            *pause = None;
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        let deadline = || answered.clone().cancelled_owned().then(|()| sleep(IDLE_TIMEOUT)).boxed();
        ready!(pause.get_or_insert_with(deadline).poll_unpin(context));
        *pause = None;
        Poll::Ready(Some(Err("the upload has stalled after its response".into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use http_body_util::BodyExt;
    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_is_limited_only_after_the_response() {
        let stalled = Body::from_stream(futures::stream::pending::<io::Result<Bytes>>());
        let (mut upload, response) = Http2Upload::new(stalled);
        assert!(timeout(IDLE_TIMEOUT * 9, upload.frame()).await.is_err());
        drop(response);
        let answered = Instant::now();
        assert!(upload.frame().await.unwrap().is_err());
        assert_eq!(answered.elapsed(), IDLE_TIMEOUT);
    }
}
