//! Delivers packets for this node.

use std::task::{Context, Poll};

use pop_ilp::{Fulfill, Reject};

use crate::service::{Incoming, Routed, Service};

/// A service that passes packets for this node to a receiver, and forwards all others.
///
/// It is behind the same parts as a client, so payments to this node are recorded like those to neighbours.
#[derive(Debug)]
pub struct LocalReceiver<F, R, S> {
    is_local: F,
    receiver: R,
    next: S,
}

impl<F: Fn(&Routed) -> bool, R, S> LocalReceiver<F, R, S> {
    /// Creates the service in front of `next`. `is_local` decides which packets the receiver gets, for example those for
    /// the account of this node.
    pub const fn new(is_local: F, receiver: R, next: S) -> Self {
        Self { is_local, receiver, next }
    }
}

impl<F, R, S> Service<Routed> for LocalReceiver<F, R, S>
where
    F: Fn(&Routed) -> bool + Send + Sync,
    R: Service<Incoming>,
    S: Service<Routed>,
{
    fn poll_ready(&self, context: &mut Context<'_>) -> Poll<()> {
        self.next.poll_ready(context)
    }

    async fn call(&self, request: Routed) -> Result<Fulfill, Reject> {
        if (self.is_local)(&request) {
            self.receiver.call(Incoming { from: request.from, prepare: request.prepare }).await
        } else {
            self.next.call(request).await
        }
    }
}
