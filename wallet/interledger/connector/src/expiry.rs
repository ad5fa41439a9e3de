//! Limits the time in which packets can be fulfilled.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{Either, select};
use pop_ilp::{Fulfill, IlpErrorCode, Reject};

use crate::service::{Clock, NodeStore, Routed, Service};

/// The usual longest time for which the money of a packet is reserved.
pub(crate) const MAX_HOLD: Duration = Duration::from_secs(30);
/// The longest time until the expiry of a received packet. Fulfilled packets are kept until they have expired.
const MAX_LIFETIME: Duration = Duration::from_secs(60 * 60);

/// A service that forwards packets with an earlier expiry, and rejects those that expire in more than an hour.
///
/// The next node must fulfill the packet earlier than this node, so that this node has time to pass the
/// fulfillment on. Otherwise it could pay without being paid.
#[derive(Debug)]
pub struct Expiry<C, N, S> {
    clock: Arc<C>,
    node: Arc<N>,
    /// The time that this node needs to pass a fulfillment on.
    margin: Duration,
    /// The longest time for which the money of a packet is reserved.
    max_hold: Duration,
    next: S,
}

impl<C, N, S> Expiry<C, N, S> {
    /// The usual time to pass a fulfillment on.
    pub const MARGIN: Duration = Duration::from_secs(1);
    /// The usual longest time for which money is reserved.
    pub const MAX_HOLD: Duration = MAX_HOLD;

    /// Creates the service in front of `next`, with the usual durations.
    pub const fn new(clock: Arc<C>, node: Arc<N>, next: S) -> Self {
        Self { clock, node, margin: Self::MARGIN, max_hold: Self::MAX_HOLD, next }
    }
}

impl<C: Clock, N: NodeStore, S: Service<Routed>> Service<Routed> for Expiry<C, N, S> {
    fn poll_ready(&self, context: &mut Context<'_>) -> Poll<()> {
        self.next.poll_ready(context)
    }

    async fn call(&self, mut request: Routed) -> Result<Fulfill, Reject> {
        let now = self.clock.now();
        if request.prepare.expires_at() > now.saturating_add(MAX_LIFETIME) {
            return Err(self
                .node
                .reject(IlpErrorCode::BAD_REQUEST, "the packet expires in more than an hour"));
        }
        let latest = now.saturating_add(self.max_hold);
        let expires_at = request.prepare.expires_at().saturating_sub(self.margin).min(latest);
        if expires_at <= now {
            let code = IlpErrorCode::INSUFFICIENT_TIMEOUT;
            return Err(self.node.reject(code, "the packet expires too soon to be forwarded"));
        }
        request.prepare.set_expires_at(expires_at);
        self.next.call(request).await
    }
}

/// A service that answers packets at the latest when they expire, and checks fulfillments. It is the last service
/// before the client, so that [`Balances`](crate::Balances) learns how each packet has ended.
#[derive(Debug)]
pub struct Timeout<C, N, S> {
    clock: Arc<C>,
    node: Arc<N>,
    next: S,
}

impl<C, N, S> Timeout<C, N, S> {
    /// Creates the service in front of `next`.
    pub const fn new(clock: Arc<C>, node: Arc<N>, next: S) -> Self {
        Self { clock, node, next }
    }
}

impl<C: Clock, N: NodeStore, S: Service<Routed>> Service<Routed> for Timeout<C, N, S> {
    fn poll_ready(&self, context: &mut Context<'_>) -> Poll<()> {
        self.next.poll_ready(context)
    }

    async fn call(&self, request: Routed) -> Result<Fulfill, Reject> {
        let (condition, expires_at) = (request.prepare.condition(), request.prepare.expires_at());
        let response = pin!(self.next.call(request));
        let expired = pin!(self.clock.sleep_until(expires_at));
        match select(response, expired).await {
            Either::Left((Ok(fulfill), _)) if fulfill.fulfillment().condition() != condition => Err(self
                .node
                .reject(IlpErrorCode::WRONG_CONDITION, "the next node returned a wrong fulfillment")),
            Either::Left((response, _)) => response,
            Either::Right(_) => Err(self
                .node
                .reject(IlpErrorCode::TRANSFER_TIMED_OUT, "the next node did not respond in time")),
        }
    }
}
