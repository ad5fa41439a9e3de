//! The way of a `GET` or `HEAD` through the cache: use an entry, wait for another request's fetch, or fetch.

mod passing;
mod replacement;

use std::sync::Arc;
use std::time::SystemTime;

use http::{Response, StatusCode};
use pop_server::hosts::Body;
use pop_server::{ForwardReason, Sender};
use tokio::time::{sleep, timeout, timeout_at};

use crate::cache::fetch::{Fetch, FetchOutcome, FetchPurpose, Fetched};
use crate::cache::fill::fill_gaps;
use crate::cache::flights::{Flight, FlightKey};
use crate::cache::response::Planned;
use crate::cache::trace::{Staleness, Storage, Supplier, Trace};
use crate::cache::{Cache, response};
use crate::failure::Failure;
use crate::limits::fair_limiter::PermitGuard;
use crate::protection::{BudgetPermit, BudgetShare};
use crate::request::ZoneRequest;
use crate::rules::freshness::Reuse;
use crate::storage::entry::Entry;

/// The number of fetches that a request waits for: one that shows the `Vary`, one that fails, and one for its variant.
const MAX_WAITS: u8 = 3;
/// The number of times that a request looks for an entry, which can vanish before its body is read.
const MAX_ROUNDS: u8 = 8;
/// How many times longer a validation may hang before others get the stale response, if that lacks `stale-if-error`. The
/// origin may only be slow. It is also the time for the missing parts of a body to show that they belong to it.
pub(crate) const SLOW_FACTOR: u32 = 5;

/// A request on its way through the cache.
pub(crate) struct Lookup<'a> {
    cache: &'a Arc<Cache>,
    request: &'a Arc<ZoneRequest>,
    pub(crate) trace: Trace,
    waits: u8,
    /// Whether the last fetch that this request waited for has failed.
    has_seen_failure: bool,
    /// The stale entry at the time of that wait.
    waited_with: Option<Arc<Entry>>,
    /// The request's place in the share of its zone, until the response begins.
    permit: Option<PermitGuard>,
    /// Its turn in its budget, until a fetch takes that over.
    budget: Option<BudgetPermit>,
}

/// What the cache has for a request.
struct Found {
    /// The entry for the request.
    entry: Option<Arc<Entry>>,
    /// The reason for a fetch.
    reason: ForwardReason,
    /// Whether a stored variant shows that the response for the request can be stored.
    is_storable: bool,
    /// Whether the stored variant is only for requests without these credentials.
    is_for_others: bool,
    flight: FlightKey,
    /// A time before the entry was looked up.
    at: SystemTime,
    /// The same by the clock that orders requests and purges.
    requested: SystemTime,
}

impl<'a> Lookup<'a> {
    pub(crate) fn new(cache: &'a Arc<Cache>, request: &'a Arc<ZoneRequest>) -> Self {
        Self {
            cache,
            request,
            trace: Trace::default(),
            waits: 0,
            has_seen_failure: false,
            waited_with: None,
            permit: None,
            budget: None,
        }
    }

    /// Returns the response. If the future is dropped, fetches go on, except for the client's own.
    pub(crate) async fn respond(&mut self) -> Result<Response<Body>, Failure> {
        for _ in 0..MAX_ROUNDS {
            let _loaded = self.cache.load(self.request.key).await;
            let found = self.find();
            let reuse = found.entry.as_ref().map(|entry| (entry, self.reuse(entry, found.at)));
            let result = match reuse {
                Some((entry, Reuse::Fresh)) => Box::pin(self.hit(entry)).await.map(Some),
                Some((entry, Reuse::WhileRevalidating)) => {
                    self.fetch_in_background(&found);
                    self.trace.staleness = Staleness::Stale;
                    Box::pin(self.hit(entry)).await.map(Some)
                }
                Some((_, Reuse::Demanded)) => {
                    Box::pin(self.miss(&Found { reason: ForwardReason::Request, ..found }, false)).await
                }
                None if self.is_own(&found) => self.miss_alone(&found).await,
                Some((_, Reuse::Stale)) | None => Box::pin(self.miss(&found, true)).await,
            };
            let failure = match result {
                Ok(Some(response)) => return Ok(response),
                Ok(None) | Err(Failure::Gone) => continue,
                Err(failure) => failure,
            };
            return Box::pin(self.replace(&failure)).await.ok_or(failure);
        }
        Err(Failure::Gone)
    }

    fn admit(&mut self) -> Result<(), Failure> {
        if self.permit.is_none() {
            self.permit = Some(self.cache.upstream.admit(self.request)?);
        }
        Ok(())
    }

    /// Waits for the turn of the request in its budget, if it has one. Returns whether the cache may have changed meanwhile.
    async fn spend_budget(&mut self) -> Result<bool, Failure> {
        let Some(share) = self.request.budget.as_ref().filter(|_| self.budget.is_none()) else {
            return Ok(false);
        };
        self.budget = Some(Box::pin(share.acquire()).await?);
        Ok(true)
    }

    fn find(&self) -> Found {
        let (request, at) = (self.request, SystemTime::now());
        let requested = self.cache.records.now();
        let variants = self.cache.variants(&request.zone, &request.key);
        let newest = variants.iter().find(|entry| entry.is_https == request.is_https);
        let matching = variants.iter().find(|entry| entry.matches(request));
        let entry =
            matching.filter(|entry| self.may_use(entry) && !entry.parts.state.lock().is_stalled).cloned();
        let reason = match (&entry, matching, newest) {
            (Some(_), ..) => ForwardReason::Stale,
            (None, Some(_), _) => ForwardReason::Request,
            (None, None, Some(_)) => ForwardReason::VaryMiss,
            (None, None, None) => ForwardReason::UriMiss,
        };
        let variant = match (matching, newest) {
            (Some(entry), _) => entry.selector.digest,
            (None, newest) => {
                newest.map(|entry| entry.selector.digest_of(&request.headers)).unwrap_or_default()
            }
        };
        let is_storable = match (matching, newest) {
            (Some(_), _) => entry.is_some(),
            (None, newest) => newest.is_some_and(|entry| !entry.selector.is_personal()),
        };
        Found {
            entry,
            is_storable,
            is_for_others: matching.is_some_and(|entry| !entry.applies_to(request)),
            reason,
            flight: FlightKey { key: request.key, is_https: request.is_https, variant },
            at,
            requested,
        }
    }

    /// Decides how an entry can answer the request. One that may be the page of a user is fetched again.
    fn reuse(&self, entry: &Entry, now: SystemTime) -> Reuse {
        match entry.freshness.reuse(self.request.traits, now) {
            Reuse::Fresh if self.may_have_moved(entry) => Reuse::Stale,
            Reuse::Fresh | Reuse::WhileRevalidating if self.is_suspect(entry) => Reuse::Stale,
            // The signature would not hold for a validation in the background.
            Reuse::WhileRevalidating if self.request.is_signed() => Reuse::Stale,
            reuse => reuse,
        }
    }

    fn is_suspect(&self, entry: &Entry) -> bool {
        entry.is_suspect(self.request.zone.behaviour)
    }

    /// Returns whether the credentials and the preconditions of the request allow an entry.
    fn may_use(&self, entry: &Entry) -> bool {
        entry.applies_to(self.request) && self.request.accepts(|| entry.headers())
    }

    /// Returns whether a name of a mirror may have moved between the fetch of its entry and the request.
    fn may_have_moved(&self, entry: &Entry) -> bool {
        self.request.validated_after.is_some_and(|time| entry.freshness.times.requested < time)
            && entry.freshness.lifetime <= crate::mirror::NAME_LIFETIME
    }

    /// Answers from an entry that another request has caused.
    async fn hit(&mut self, entry: &Arc<Entry>) -> Result<Response<Body>, Failure> {
        if self.may_be_live(entry) {
            self.trace = Trace::forwarded(ForwardReason::Partial);
            self.admit()?;
            return Box::pin(self.pass(true)).await;
        }
        let planned = Planned::new(self.request, entry, SystemTime::now());
        let range = &planned.range;
        let (is_covered, is_far, ignores_ranges, has_any) = {
            let state = entry.parts.state.lock();
            if !state.has(range) {
                self.admit()?;
            }
            (state.covers(range), state.is_far(range.start), state.ignores_ranges, state.has_any(range))
        };
        let is_partial = !is_covered || (is_far && !ignores_ranges);
        self.trace.storage = Storage::Stored;
        if self.waits > 0 {
            self.trace.forward.get_or_insert(ForwardReason::UriMiss);
            self.trace.supplier = if is_partial { Supplier::default() } else { Supplier::OtherFetch };
        }
        // A fill without a reader ends with its slice, and those for the gaps begin before the body is opened.
        let _reader = is_partial.then(|| entry.parts.add_reader());
        if is_partial {
            self.trace.forward = Some(ForwardReason::Partial);
            if entry.parts.needs_relay(range.start) || self.request.has_signed_range() {
                return Box::pin(self.pass(self.request.is_signed())).await;
            }
            if !is_covered && has_any && !self.request.zone.state.has_origin_timed_out() {
                let fills = Box::pin(fill_gaps(self.cache, self.request, entry, range.clone()));
                timeout(self.cache.limits.hang * SLOW_FACTOR, fills).await.unwrap_or(Ok(()))?;
            }
        }
        let is_saving = self.trace.forward != Some(ForwardReason::Partial);
        planned.open(self.cache, self.request, entry, is_saving).await
    }

    /// Answers a request that needs the origin, but does not wait long for one that is known to be silent. Returns
    /// `None` if the request must look again.
    async fn miss(&mut self, found: &Found, may_wait: bool) -> Result<Option<Response<Body>>, Failure> {
        let cache = self.cache;
        let zone = &self.request.zone;
        let is_silent = zone.state.is_origin_silent();
        if self.wait_for_turn(found, is_silent).await? {
            return Ok(None);
        }
        let stale = found
            .entry
            .as_ref()
            .filter(|_| !self.request.awaits_origin)
            .and_then(|_| self.replacement(&Failure::TimedOut));
        if stale.is_some()
            && (zone.state.has_origin_timed_out() || cache.flights.has_timed_out(&self.request.key))
        {
            self.fetch_in_background(found);
            return Err(Failure::Silent);
        }
        self.admit()?;
        // The fetch goes on as a probe. A client's own would end, and never show that the origin works.
        let gives_up = is_silent && !self.is_own(found);
        let stays_silent = async {
            sleep(cache.limits.hang).await;
            zone.state.is_origin_silent()
        };
        let is_urgent = zone.behaviour.has_fixed_stale_wait && stale.is_some();
        tokio::select! {
            biased;
            result = self.collapse(found, may_wait, stale) => result,
            true = stays_silent, if gives_up => Err(Failure::Silent),
            () = wait_for_slow_origin(cache, zone), if is_urgent => Err(Failure::Silent),
        }
    }

    /// Like [`Self::miss`] for a client's own read without an entry, which waits for no other request.
    async fn miss_alone(&mut self, found: &Found) -> Result<Option<Response<Body>>, Failure> {
        if self.wait_for_turn(found, self.request.zone.state.is_origin_silent()).await? {
            return Ok(None);
        }
        self.relay(found).await.map(Some)
    }

    /// Passes the budget and the queue for misses. Returns whether the cache may have changed meanwhile.
    async fn wait_for_turn(&mut self, found: &Found, is_silent: bool) -> Result<bool, Failure> {
        let Self { cache, request, .. } = *self;
        // Before the other queues, which waiting crawlers would fill.
        let has_waited = (request.budget.is_some()
            && !cache.flights.is_running(&found.flight)
            && self.spend_budget().await?)
            || (!is_silent && cache.upstream.queue(request).await?);
        if !has_waited {
            self.trace = Trace::forwarded(found.reason);
        }
        Ok(has_waited)
    }

    /// Waits for the fetch of another request, or fetches. If that other fetch hangs, `stale` is served.
    async fn collapse(
        &mut self,
        found: &Found,
        may_wait: bool,
        stale: Option<Arc<Entry>>,
    ) -> Result<Option<Response<Body>>, Failure> {
        if self.is_own(found) {
            return Box::pin(self.relay(found)).await.map(Some);
        }
        if self.is_passed(found) {
            return Box::pin(self.pass_unless_replaced(false)).await.map(Some);
        }
        let traits = self.request.traits;
        let is_found = |entry: &Option<Arc<Entry>>| {
            entry.as_ref().map(Arc::as_ptr) == found.entry.as_ref().map(Arc::as_ptr)
        };
        // Waiting is useless for a response that is stale on arrival, or is not stored.
        let was_stale_on_arrival = self.waits > 0
            && found.entry.as_ref().is_some_and(|entry| !self.may_have_moved(entry))
            && !is_found(&self.waited_with);
        if !may_wait
            || was_stale_on_arrival
            || self.waits >= MAX_WAITS
            || self.cache.flights.expects_refusal(self.request)
        {
            return self.fetch(found, None).await.map(Some);
        }
        let waiter = match self.cache.flights.begin(found.flight) {
            // Another flight may have ended since the lookup.
            Ok(_) if !is_found(&self.find().entry) => return Ok(None),
            Ok(flight) => return self.fetch(found, Some(flight)).await.map(Some),
            Err(waiter) => waiter,
        };
        // A request that joins a fetch pays nothing.
        self.budget = None;
        let deadline = stale.map(|stale| {
            let is_asked_for = !self.request.zone.behaviour.has_fixed_stale_wait
                && stale.freshness.replaces(traits, Some(StatusCode::GATEWAY_TIMEOUT), found.at);
            waiter.began + self.cache.limits.hang * if is_asked_for { 1 } else { SLOW_FACTOR }
        });
        if found.entry.as_ref().is_some_and(|entry| entry.freshness.is_always_validated(traits))
            && deadline.is_none_or(|deadline| deadline.elapsed().is_zero())
        {
            drop(waiter);
            return self.fetch(found, None).await.map(Some);
        }
        self.request.zone.state.health.lock().on_further_request(std::time::Instant::now());
        let failure = match deadline {
            Some(deadline) => timeout_at(deadline, waiter.wait()).await.map_err(|_| Failure::Busy)?,
            None if found.entry.is_none() && self.request.may_be_long_poll() => {
                match timeout_at(waiter.began + self.cache.limits.hang * SLOW_FACTOR, waiter.wait()).await {
                    Ok(failure) => failure,
                    Err(_) => return self.fetch(found, None).await.map(Some),
                }
            }
            None => waiter.wait().await,
        };
        self.waits += 1;
        self.waited_with.clone_from(&found.entry);
        let is_second = std::mem::replace(&mut self.has_seen_failure, failure.is_some());
        match failure {
            Some(failure) if is_second || self.replacement(&failure).is_some() => Err(failure),
            Some(_) | None => Ok(None),
        }
    }

    /// Returns whether the response will probably be for this client alone, or the request must not be changed.
    fn is_own(&self, found: &Found) -> bool {
        let request = self.request;
        let behaviour = request.zone.behaviour;
        let flights = &self.cache.flights;
        let is_personal = behaviour.is_proxy && request.traits.has_credential;
        let is_refused = || {
            (found.entry.is_none() || is_personal)
                && flights.expects_refusal(request)
                && (request.zone.is_remote() || !flights.lacks_space(&request.key))
        };
        (is_personal && behaviour.expects_personal_pages && !found.is_storable)
            || (is_personal && found.is_for_others)
            || request.is_signed()
            || is_refused()
    }

    async fn fetch(&mut self, found: &Found, flight: Option<Flight>) -> Result<Response<Body>, Failure> {
        self.spend_budget().await?;
        let fetched = self.new_fetch(found, FetchPurpose::Shared).spawn(flight).await?;
        self.respond_with(fetched, found).await
    }

    async fn respond_with(&mut self, fetched: Fetched, found: &Found) -> Result<Response<Body>, Failure> {
        let Fetched { outcome, status, sender, is_stale, .. } = fetched;
        // A mirror then looks for a better answer.
        if is_stale && self.request.zone.source.as_mirror().is_some() {
            self.trace.staleness = Staleness::OriginFailed;
        }
        let is_from_member = sender != Sender::Origin;
        self.trace.forward_status = Some(status);
        self.trace.supplier = Supplier::OwnFetch(sender);
        self.trace.storage = match &outcome {
            FetchOutcome::Stored(_) => Storage::Stored,
            FetchOutcome::Passed(reply) => reply.refusal.map_or(Storage::Passed, Storage::Refused),
            FetchOutcome::Personal(..) | FetchOutcome::NeedsRefetch(_) => Storage::Passed,
        };
        let reply = match outcome {
            FetchOutcome::Stored(entry) | FetchOutcome::Personal(entry, _) => {
                let is_saving = status == StatusCode::NOT_MODIFIED && !is_from_member;
                let planned = Planned::new(self.request, &entry, SystemTime::now());
                if status == StatusCode::NOT_MODIFIED && entry.parts.needs_relay(planned.range.start) {
                    return Box::pin(self.pass(false)).await;
                }
                return Box::pin(planned.open(self.cache, self.request, &entry, is_saving)).await;
            }
            FetchOutcome::Passed(reply) => reply,
            FetchOutcome::NeedsRefetch(reply) => {
                if !is_from_member && !self.request.is_signed() {
                    self.fetch_in_background(found);
                }
                reply
            }
        };
        match response::from_reply(self.request, *reply) {
            Some(response) => Ok(response),
            None => Box::pin(self.pass(self.is_own(found))).await,
        }
    }

    /// Starts a fetch of the whole response, unless one is running or the budget is empty.
    fn fetch_in_background(&mut self, found: &Found) {
        let share = self.request.budget.as_ref();
        self.budget = self.budget.take().or_else(|| share.and_then(BudgetShare::try_acquire));
        if share.is_some() && self.budget.is_none() {
            return;
        }
        if let Ok(flight) = self.cache.flights.begin(found.flight) {
            drop(self.new_fetch(found, FetchPurpose::Background).spawn(Some(flight)));
        }
    }

    fn new_fetch(&mut self, found: &Found, purpose: FetchPurpose) -> Fetch {
        // No client waits for it, so it needs only the credentials that select the entry.
        let renewed = found
            .entry
            .as_ref()
            .filter(|_| purpose == FetchPurpose::Background && self.request.traits.has_credential);
        let request = renewed.map(|entry| Arc::new(self.request.anonymous(&entry.selector.names)));
        Fetch {
            cache: Arc::clone(self.cache),
            request: request.unwrap_or_else(|| Arc::clone(self.request)),
            flight: found.flight,
            confirmed: None,
            stale: found.entry.clone(),
            requested: found.requested,
            purpose,
            budget: self.budget.take().into(),
        }
    }
}

/// Waits as long as the client of a mirror does before it gets a stored answer. Later clients then do not wait. Cancel safe.
pub(crate) async fn wait_for_slow_origin(cache: &Cache, zone: &crate::zone::ActiveZone) {
    let started = std::time::Instant::now();
    // A program asks a hub at each start.
    let usual = (zone.policy.kind == Some(pop_config::MirrorKind::HuggingFace)).then_some(cache.limits.hang);
    let least = zone.policy.stale_after.map(pop_units::HumanDuration::as_duration).or(usual);
    let wait = least.map(|least| zone.state.mirror.lock().silence(least));
    sleep(wait.unwrap_or(cache.limits.hang * SLOW_FACTOR)).await;
    zone.state.mirror.lock().on_silence();
    zone.state.health.lock().on_long_wait(started, std::time::Instant::now());
}
