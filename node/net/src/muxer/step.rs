//! A deadline for one step of a task that reads streams. Without it, one step of a connection would check the signatures of
//! all gossip messages that have arrived.

use std::task::{Context, Poll};
use std::time::Instant;

tokio::task_local! {
    /// When the current step must end, if its task has a limit.
    pub(crate) static STEP_END: Option<Instant>;
}

/// Yields if the time of the current step is over.
pub(crate) fn poll_proceed(context: &Context<'_>) -> Poll<()> {
    if STEP_END.try_with(|end| end.is_some_and(|end| Instant::now() >= end)).unwrap_or(false) {
        context.waker().wake_by_ref();
        return Poll::Pending;
    }
    Poll::Ready(())
}
