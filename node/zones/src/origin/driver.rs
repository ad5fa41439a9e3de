//! The I/O of an HTTP/1.1 connection, which the task of a request runs itself. Each change of tasks can wake a thread.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use http_body_util::{BodyStream, StreamBody};
use hyper::body::{Body as _, Incoming};
use pop_gateway::hosts::Body;

/// The size in bytes up to which a body usually arrives with its head.
pub(super) const SHORT_BODY: u64 = 16 << 10;

/// hyper's future for a connection, until that has ended or has a task of its own. Dropping it gives it one, which ends with
/// the response.
pub(super) struct ConnectionDriver(Option<BoxFuture<'static, ()>>);

impl ConnectionDriver {
    pub(super) fn new(connection: impl Future + Send + 'static) -> Self {
        Self(Some(connection.map(drop).boxed()))
    }

    /// Runs the connection until an event that only it can cause. Cancel safe.
    pub(super) async fn until<T>(&mut self, event: impl Future<Output = T>) -> T {
        // The event has no waker, so tokio must not put it off.
        let mut event = pin!(tokio::task::unconstrained(event));
        poll_fn(|context| {
            self.poll(context);
            if self.0.is_some() {
                event.as_mut().poll(&mut without_waker())
            } else {
                event.as_mut().poll(context)
            }
        })
        .await
    }

    /// Does what is possible without waiting, such as noticing that the origin has closed the connection.
    pub(super) fn advance(&mut self) {
        // tokio would put off the I/O of a busy task.
        tokio::task::unconstrained(async { self.poll(&mut without_waker()) }).now_or_never();
    }

    /// Returns a body. If it is short and has arrived, it is read at once, and the connection is free without a task.
    pub(super) fn read_if_arrived(&mut self, mut body: Incoming) -> Body {
        if self.0.is_none() || !matches!(body.size_hint().exact(), Some(1..=SHORT_BODY)) {
            return Body::new(body);
        }
        let Poll::Ready(first) = Pin::new(&mut body).poll_frame(&mut without_waker()) else {
            return Body::new(body);
        };
        self.advance();
        match first {
            Some(Ok(frame)) if body.is_end_stream() => frame.into_data().unwrap_or_default().into(),
            first => Body::new(StreamBody::new(stream::iter(first).chain(BodyStream::new(body)))),
        }
    }

    /// Gives the connection a task for the rest of its life.
    pub(super) fn detach(&mut self) {
        if let Some(connection) = self.0.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(connection);
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) {
        // Dropping it fails a request that the connection has not taken.
        self.0.take_if(|connection| connection.poll_unpin(context).is_ready());
    }
}

impl Drop for ConnectionDriver {
    fn drop(&mut self) {
        self.detach();
    }
}

const fn without_waker() -> Context<'static> {
    Context::from_waker(Waker::noop())
}
