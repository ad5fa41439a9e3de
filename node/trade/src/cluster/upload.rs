//! The end of a request body whose response is dropped.
//!
//! hyper sends a body in a task of its own, which keeps the stream open after the response is dropped. An error of the body
//! cannot end that task, because it does not poll the body while the window is full. So the task itself is dropped.

use std::cell::Cell;

use futures::future::{self, BoxFuture};
use futures::{FutureExt, StreamExt, stream};
use http::header::CONTENT_LENGTH;
use http::{Response, StatusCode};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Frame;
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::message::MemberBody;

tokio::task_local! {
    /// The receiver of the token that ends the current task, until a body has named one.
    static TASK_END: Cell<Option<oneshot::Sender<CancellationToken>>>;
}

/// Wraps a task of hyper, so that a body from [`cancellable_body`] can end it.
pub(super) fn cancellable_task(task: impl Future + Send + 'static) -> BoxFuture<'static, ()> {
    let (sender, receiver) = oneshot::channel::<CancellationToken>();
    let task = TASK_END.scope(Cell::new(Some(sender)), task.map(drop)).boxed();
    let cancelled = async move {
        match receiver.await {
            Ok(token) => token.cancelled_owned().await,
            Err(_) => future::pending::<()>().await,
        }
    };
    future::select(task, cancelled.boxed()).map(drop).boxed()
}

/// Returns a body of unknown length whose task ends when `token` is cancelled.
pub(super) fn cancellable_body(body: MemberBody, token: CancellationToken) -> MemberBody {
    let frames = async move {
        // The first poll comes from the task of the connection. hyper spawns the task for the body only if that is pending.
        tokio::task::yield_now().await;
        if let Ok(Some(task)) = TASK_END.try_with(Cell::take) {
            // The receiver lives as long as the task that runs this.
            let _ = task.send(token);
        }
        BodyStream::new(body)
    };
    StreamBody::new(stream::once(frames).flatten()).boxed_unsync()
}

/// Returns a response that drops `guard` unless its body is read to its end, or to its declared length. A complete response
/// leaves the request body open: an origin may answer before it reads an upload, or close only its own half of a WebSocket.
pub(super) fn cancel_unless_complete(
    response: Response<MemberBody>,
    guard: DropGuard,
) -> Response<MemberBody> {
    let declared =
        response.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    let is_empty = matches!(response.status(), StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    let mut unread = UnreadResponse { length: if is_empty { Some(0) } else { declared }, guard: Some(guard) };
    unread.subtract(0);
    let next = |(mut body, mut unread): (MemberBody, UnreadResponse)| async move {
        let frame = body.frame().await.transpose()?;
        match frame.as_ref().and_then(Frame::data_ref) {
            Some(data) => unread.subtract(data.len()),
            None => unread.complete(),
        }
        std::io::Result::Ok(frame.map(|frame| (frame, (body, unread))))
    };
    response.map(|body| StreamBody::new(stream::try_unfold((body, unread), next)).boxed_unsync())
}

/// The rest of a response, with the guard of its upload.
struct UnreadResponse {
    length: Option<usize>,
    guard: Option<DropGuard>,
}

impl UnreadResponse {
    fn subtract(&mut self, count: usize) {
        self.length = self.length.and_then(|length| length.checked_sub(count));
        if self.length == Some(0) {
            self.complete();
        }
    }

    fn complete(&mut self) {
        self.guard.take().map(DropGuard::disarm);
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;

    use super::*;

    #[tokio::test]
    async fn an_upload_outlasts_only_a_complete_response() {
        for (status, length, polls, is_cancelled) in [
            (204, None, 0, false),
            (304, Some(9), 0, false),
            (202, Some(0), 0, false),
            (202, Some(2), 0, true),
            (202, Some(2), 1, false),
            (202, Some(3), 1, true),
            (202, None, 1, true),
            (202, None, 2, false),
        ] {
            let body = Full::from("ab").map_err(std::io::Error::other).boxed_unsync();
            let mut response = Response::builder().status(status).body(body).unwrap();
            response.headers_mut().extend(length.map(|length: u16| (CONTENT_LENGTH, length.into())));
            let upload = CancellationToken::new();
            let mut body = cancel_unless_complete(response, upload.clone().drop_guard()).into_body();
            for _ in 0..polls {
                body.frame().await.transpose().unwrap();
            }
            drop(body);
            assert_eq!(upload.is_cancelled(), is_cancelled, "{status} {length:?} {polls}");
        }
    }
}
