//! The reads that a lookup forwards without storing their responses.

use std::pin::pin;

use http::Response;
use pop_gateway::hosts::Body;
use pop_gateway::internal::ForwardReason;

use super::Lookup;
use crate::failure::Failure;
use crate::reply::Reply;
use crate::trace::{Storage, Supplier, Trace};

impl Lookup<'_> {
    /// Forwards the request with its own range and conditions, and stores nothing. Unless it is the client's own, a member's
    /// cache can answer it.
    pub(super) async fn pass(&mut self, is_own: bool) -> Result<Response<Body>, Failure> {
        let request = self.request;
        self.spend_budget().await?;
        let upstream = &self.cache.upstream;
        let reply = Reply::paid_with(
            self.budget.take(),
            pin!(async {
                if is_own {
                    upstream.read_own(request).await
                } else {
                    upstream.read(request, request.method.clone(), request.conditions.clone()).await
                }
            }),
        )
        .await?;
        self.trace.forward_status = Some(reply.status);
        self.trace.supplier = Supplier::OwnFetch(reply.sender);
        // A refusal of the fetch before this request stays the cause of the miss.
        if self.trace.is_stored() {
            self.trace.storage = Storage::Passed;
        }
        Ok(reply.into_response())
    }

    /// Forwards the request past the caches of all members.
    pub(super) async fn pass_members(&mut self) -> Result<Response<Body>, Failure> {
        self.trace = Trace::forwarded(ForwardReason::Request);
        Ok(self.cache.upstream.pass(self.request, Body::empty()).await?.into_response())
    }
}
