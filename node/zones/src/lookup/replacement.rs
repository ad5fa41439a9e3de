//! The stored response that a client gets instead of a failure.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use http::Response;
use pop_gateway::hosts::Body;

use super::Lookup;
use crate::entry::Entry;
use crate::failure::Failure;
use crate::response::Planned;
use crate::rules::freshness::Reuse;
use crate::trace::{Staleness, Storage, Trace};

impl Lookup<'_> {
    /// Returns the stale response that is served after a failure, if there is one.
    pub(super) async fn replace(&mut self, failure: &Failure) -> Option<Response<Body>> {
        let entry = self.replacement(failure)?;
        let response = Planned::new(self.request, &entry, SystemTime::now())
            .open(self.cache, self.request, &entry, true)
            .await
            .ok()?;
        let staleness = if matches!(failure, Failure::Busy | Failure::OverBudget { .. }) {
            Staleness::Stale
        } else {
            Staleness::OriginFailed
        };
        self.trace = Trace { storage: Storage::Stored, staleness, ..Trace::default() };
        Some(response)
    }

    /// Returns the entry that may be served after a failure, and needs nothing from the origin.
    pub(super) fn replacement(&self, failure: &Failure) -> Option<Arc<Entry>> {
        let status = match failure {
            Failure::Status(status) => Some(*status),
            Failure::Unreachable
            | Failure::TimedOut
            | Failure::WrongLength
            | Failure::WrongDigest
            | Failure::WrongRange
            | Failure::Busy
            | Failure::OverBudget { .. }
            | Failure::Silent
            | Failure::TrafficCap => None,
            Failure::Gone | Failure::Loop | Failure::Path | Failure::Denied { .. } => return None,
        };
        let request = self.request;
        let now = SystemTime::now();
        // A suspect entry is served only while no origin has answered since the upgrade, so that one during an outage does not
        // take the zone down. Strangers can make an origin slow, so a timeout does not count. A member would store its copy
        // as confirmed.
        let allows_suspect = *failure == Failure::Unreachable
            && !self.cache.upstream.has_answered.load(Ordering::Relaxed)
            && !request.is_from_member();
        // A stale one could reach strangers for as long as the outage lasts. Protected files usually have only a `Last-Modified`,
        // or the `public` that frameworks write by themselves.
        let may_bridge_outage = |entry: &Entry| {
            !entry.freshness.is_heuristic
                && !entry.freshness.is_public
                && entry.freshness.reuse(request.traits, now) == Reuse::Fresh
        };
        self.cache.variants(&request.zone, &request.key).into_iter().find(|entry| {
            let is_allowed = entry.matches(request)
                && self.may_use(entry)
                && (!self.is_suspect(entry) || (allows_suspect && may_bridge_outage(entry)))
                && entry.freshness.replaces(request.traits, status, now);
            let range = Planned::new(request, entry, now).range;
            is_allowed && entry.parts.state.lock().has(&range)
        })
    }
}
