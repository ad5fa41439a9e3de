//! The reads that a lookup relays. The cache joins only if a response can be stored.

use std::pin::pin;

use http::{Method, Response, StatusCode};
use pop_server::hosts::Body;

use super::{Found, Lookup};
use crate::cache::fetch::FetchPurpose;
use crate::cache::trace::{Storage, Supplier};
use crate::failure::Failure;
use crate::rules::freshness::StatedRules;
use crate::rules::terms::is_media;
use crate::storage::entry::Entry;
use crate::upstream::reply::Reply;

impl Lookup<'_> {
    /// Sends a client's own read as it is. If the future is dropped, the request ends.
    pub(super) async fn relay(&mut self, found: &Found) -> Result<Response<Body>, Failure> {
        if self.is_passed(found) {
            return Box::pin(self.pass_unless_replaced(true)).await;
        }
        let Self { cache, request, .. } = *self;
        self.spend_budget().await?;
        let relayed = pin!(cache.upstream.relay(request, Body::empty()));
        let reply = Reply::paid_with(self.budget.take(), relayed).await;
        let reply = cache.flights.on_result(request, reply)?;
        let is_plain = found.entry.is_none()
            && request.zone.behaviour.is_proxy
            && reply.status != StatusCode::PARTIAL_CONTENT
            && reply.stale_from.is_none();
        let Some(Err(refusal)) = is_plain.then(|| StatedRules::of(reply.status, &reply.headers)) else {
            return Box::pin(self.try_to_store(reply, found)).await;
        };
        cache.flights.on_refusal(request, refusal, reply.status);
        self.trace.forward_status = Some(reply.status);
        self.trace.supplier = Supplier::OwnFetch(reply.sender);
        self.trace.storage = Storage::Refused(refusal);
        Ok(reply.into_response())
    }

    async fn try_to_store(&mut self, reply: Reply, found: &Found) -> Result<Response<Body>, Failure> {
        let fetch = self.new_fetch(found, FetchPurpose::Own);
        let mut fetched = fetch.adopt(reply).await?;
        fetch.confirm(&mut fetched, None);
        self.respond_with(fetched, found).await
    }

    /// Returns whether a miss needs no fetch. A mirror validates for `HEAD` too, because it keeps files that its origin has lost.
    pub(super) fn is_passed(&self, found: &Found) -> bool {
        let is_validated = found.entry.is_some() && self.request.zone.source.as_mirror().is_some();
        (self.request.method == Method::HEAD && !is_validated) || self.request.has_signed_range()
    }

    /// Like [`Self::pass`], but fails with an error for `HEAD` that a stale response replaces.
    pub(super) async fn pass_unless_replaced(&mut self, is_own: bool) -> Result<Response<Body>, Failure> {
        let response = self.pass(is_own).await?;
        let failure = Failure::Status(response.status());
        if self.request.method == Method::HEAD && self.replacement(&failure).is_some() {
            return Err(failure);
        }
        Ok(response)
    }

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
                    upstream.relay(request, Body::empty()).await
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

    /// Returns whether an entry may be a live stream, which a further client must not get from its start. Only its end would show
    /// that it is a file, unless the origin has stated a length or a lifetime.
    pub(super) fn may_be_live(&self, entry: &Entry) -> bool {
        let limit = self.cache.limits.live;
        self.request.zone.behaviour.is_proxy
            && !entry.freshness.is_explicit
            && entry.parts.state.lock().size.is_none()
            && entry.freshness.times.received.elapsed().is_ok_and(|time| time >= limit)
            && is_media(&entry.headers())
    }
}
