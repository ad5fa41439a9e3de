//! The end of a request body whose response is dropped.
//!
//! hyper sends a body in a task of its own, which keeps the stream open after the response is dropped. An error of the body
//! cannot end that task, because it does not poll the body while the window is full. So the task itself is dropped.

use std::cell::Cell;

use futures::future::{self, BoxFuture};
use futures::{FutureExt, StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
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

/// Returns a response body that drops `guard` unless it is read to its end. A complete response leaves the request body open,
/// because an origin may close only its own half of a WebSocket.
pub(super) fn cancel_unless_complete(body: MemberBody, guard: DropGuard) -> MemberBody {
    let next = |(mut body, guard): (MemberBody, DropGuard)| async move {
        let Some(frame) = body.frame().await.transpose()? else {
            guard.disarm();
            return Ok(None);
        };
        std::io::Result::Ok(Some((frame, (body, guard))))
    };
    StreamBody::new(stream::try_unfold((body, guard), next)).boxed_unsync()
}
