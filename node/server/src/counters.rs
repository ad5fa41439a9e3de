//! The counters of a site or a zone. The server counts each response once, here and in the metrics, with the same result.

mod batch;
mod comparisons;
mod failures;
mod frequent;
mod miss_cause;
mod served_clients;
mod small_map;
mod text_counter;
mod wait;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use http::StatusCode;
use pop_rpc::RequestCounts;
use pop_task::limiter::client_network;
use pop_units::ByteCount;

use self::batch::{CountBatch, PathEvent};
use self::comparisons::Comparisons;
pub use self::comparisons::{Comparison, Visit};
pub use self::failures::{FailedResponse, FailureKind, Outcomes, RefusedAtLimit};
pub use self::frequent::{Frequent, FrequentText};
pub use self::miss_cause::MissCause;
use self::served_clients::{ServedClients, is_isolated};
use self::text_counter::TextCounter;
pub use self::wait::{Wait, watch_head};
use crate::per_thread::PerThread;

/// How the figures count a response. The server finds it as an extension, which `CacheStatus::apply` sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CacheResult {
    /// The request needed no fetch of its own.
    Hit,
    /// It needed one.
    Miss,
    /// Another member has answered it.
    MemberMiss,
    /// Another member has answered it without a fetch.
    MemberHit,
    /// The gateway has answered without content.
    #[default]
    None,
}

/// An extension of a refusal that the owner has asked for. It is no failure of the site or zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Declined {
    /// By an access entry, or after too many wrong passwords.
    Access,
    /// By the protection from crawlers.
    Budget,
}

/// The most frequent texts of a site or a zone.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct TopLists<List = Frequent> {
    /// The paths of all requests.
    pub requests: List,
    /// The paths of misses that were no hits at another member either.
    pub misses: List,
    /// The statuses from 400, each with its path.
    pub errors: List,
    /// The causes of misses.
    pub causes: List,
    /// The same, each with the path for a rule.
    pub rules: List,
}

/// The counters of a site or a zone since the start.
#[derive(Debug, Default)]
pub struct HostCounters {
    tally: Mutex<Tally>,
    /// Locked before the tally. A reader empties them, so that a quiet host has none.
    batches: PerThread<Mutex<Option<Box<CountBatch>>>>,
}

#[derive(Debug, Default)]
struct Tally {
    total: RequestCounts,
    /// The total at the last call of [`HostCounters::take_change`].
    taken: RequestCounts,
    /// The failures since the last call of [`HostCounters::take_outcomes`].
    outcomes: Outcomes,
    /// The number of requests at that call.
    judged: u64,
    /// The number of [`Declined`] ones since then.
    declined: u64,
    last_failure: Option<Instant>,
    served: ServedClients,
    top: TopLists<TextCounter>,
    comparisons: Comparisons,
}

impl CacheResult {
    /// Returns the result for this node: `hit`, `miss` or `none`.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Hit => "hit",
            Self::Miss | Self::MemberMiss | Self::MemberHit => "miss",
            Self::None => "none",
        }
    }

    pub(crate) const fn is_miss(self) -> bool {
        !matches!(self, Self::Hit | Self::None)
    }
}

impl TopLists {
    /// Returns the lists in the order in which they are stored.
    pub const fn all(&mut self) -> [&mut Frequent; 5] {
        [&mut self.requests, &mut self.misses, &mut self.errors, &mut self.causes, &mut self.rules]
    }

    /// Adds the counts of other lists.
    pub fn merge(&mut self, mut other: Self) {
        self.all().into_iter().zip(other.all()).for_each(|(own, other)| own.merge(std::mem::take(other)));
    }

    /// Shortens and sorts each list.
    pub fn truncate(&mut self, length: usize) {
        self.all().into_iter().for_each(|list| list.truncate(length));
    }
}

/// Returns the texts of the counters.
fn to_lists(counters: &TopLists<TextCounter>) -> TopLists {
    TopLists {
        requests: counters.requests.to_list(),
        misses: counters.misses.to_list(),
        errors: counters.errors.to_list(),
        causes: counters.causes.to_list(),
        rules: counters.rules.to_list(),
    }
}

impl Tally {
    fn count_response(
        &mut self,
        client: Option<IpAddr>,
        status: StatusCode,
        result: CacheResult,
        path: &str,
    ) {
        let Tally { total, top, served, outcomes, .. } = self;
        total.requests += 1;
        if let Some(client) = client.filter(|_| status.as_u16() < 400) {
            served.add(client_network(client), total.requests);
        }
        total.hits += u64::from(result == CacheResult::Hit);
        total.from_members += u64::from(matches!(result, CacheResult::MemberMiss | CacheResult::MemberHit));
        total.member_hits += u64::from(result == CacheResult::MemberHit);
        *match status.as_u16() {
            ..300 => &mut total.status_2xx,
            300..400 => &mut total.status_3xx,
            400..500 => &mut total.status_4xx,
            500.. => &mut total.status_5xx,
        } += 1;
        top.requests.add(path);
        total.misses += u64::from(result.is_miss());
        if matches!(result, CacheResult::Miss | CacheResult::MemberMiss) {
            top.misses.add(path);
            if status.as_u16() < 400 {
                outcomes.add_fetched(path);
            }
        }
        if status.as_u16() >= 400 {
            top.errors.add(&format!("{} {path}", status.as_str()));
        }
    }
}

impl HostCounters {
    /// Counts the head of a response.
    pub fn count_response(&self, status: StatusCode, result: CacheResult, path: &str) {
        self.count_response_to(None, status, result, path);
    }

    /// The same for a client that may be known.
    pub(crate) fn count_response_to(
        &self,
        client: Option<IpAddr>,
        status: StatusCode,
        result: CacheResult,
        path: &str,
    ) {
        if result == CacheResult::Hit || status.as_u16() < 400 {
            self.in_batch(|batch| batch.add(PathEvent::Response { client, status, result }, path));
        } else {
            self.lock().count_response(client, status, result, path);
        }
    }

    /// Counts a refusal. It stays out of the lists and the share of failures, where a flood would hide all else.
    pub(crate) fn count_declined(&self, status: StatusCode, cause: Declined) {
        let Tally { total, declined, .. } = &mut *self.lock();
        total.requests += 1;
        *declined += 1;
        total.status_3xx += u64::from(status.is_redirection());
        total.status_4xx += u64::from(status.is_client_error());
        *match cause {
            Declined::Access => &mut total.access_refused,
            Declined::Budget => &mut total.budget_refused,
        } += 1;
    }

    /// Counts that its head or its body is a failure.
    pub(crate) fn count_failure(&self, failure: FailedResponse) {
        self.lock().outcomes.add(failure);
        if !failure.is_at_limit() {
            self.note_failure();
        }
    }

    /// Returns when a visitor last got an error or had waited too long. Refusals at a limit do not count.
    pub fn last_failure(&self) -> Option<Instant> {
        self.lock().last_failure
    }

    fn note_failure(&self) {
        self.lock().last_failure = Some(Instant::now());
    }

    /// Returns the responses and their failures since the previous call.
    pub fn take_outcomes(&self) -> Outcomes {
        let Tally { total, outcomes, judged, declined, served, .. } = &mut *self.complete_tally();
        outcomes.served.extend(served.since(*judged));
        let requests = total.requests.saturating_sub(std::mem::replace(judged, total.requests));
        outcomes.responses += requests.saturating_sub(std::mem::take(declined));
        std::mem::take(outcomes)
    }

    /// Returns whether other clients were served after this number of responses, so that the errors of one are its own.
    pub fn is_serving_others(&self, client: IpAddr, responses: u64) -> bool {
        is_isolated(client_network(client), false, self.complete_tally().served.since(responses))
    }

    /// Counts the bytes of its body that were sent.
    pub fn count_body(&self, result: CacheResult, size: ByteCount) {
        self.in_batch(|CountBatch { counts: total, .. }| {
            total.served = total.served.saturating_add(size);
            match result {
                CacheResult::Hit => total.saved = total.saved.saturating_add(size),
                CacheResult::MemberHit => total.member_saved = total.member_saved.saturating_add(size),
                CacheResult::Miss | CacheResult::MemberMiss | CacheResult::None => {}
            }
        });
    }

    /// Counts requests whose dictionary was not stored, and the bytes that differences have saved.
    pub fn count_difference(&self, missed: u64, saved: ByteCount) {
        self.in_batch(|CountBatch { counts, .. }| {
            counts.dictionaries_missed += missed;
            counts.difference_saved = counts.difference_saved.saturating_add(saved);
        });
    }

    /// Counts the cause of a miss, and the path of a rule for it.
    pub fn count_cause(&self, cause: MissCause, path: &str) {
        self.in_batch(|batch| batch.add(PathEvent::Cause(cause), path));
    }

    /// Records that a response below the path for a rule is meant for a single visitor.
    pub fn mark_personal(&self, path: &str) {
        self.in_batch(|batch| batch.add(PathEvent::Personal, path));
    }

    /// Records the start of a response that a rule for `path` could cache. Returns whether its digest is of use.
    pub fn begin_comparison(&self, path: &str, visit: Visit) -> bool {
        self.lock().comparisons.begin(path, visit)
    }

    /// Records the digest of that response, once it is complete.
    pub fn finish_comparison(&self, path: &str, visit: Visit, digest: u64) {
        self.lock().comparisons.finish(path, visit, digest);
    }

    /// Returns what the responses since the start have shown, by the path for a rule.
    pub fn comparisons(&self) -> BTreeMap<String, Comparison> {
        self.complete_tally().comparisons.results()
    }

    /// Adds to the counts for the origin.
    pub fn count_origin(&self, change: impl FnOnce(&mut RequestCounts)) {
        self.in_batch(|batch| change(&mut batch.counts));
    }

    /// Returns the counts since the start.
    pub fn total(&self) -> RequestCounts {
        self.complete_tally().total
    }

    /// Returns the counts since the previous call.
    pub fn take_change(&self) -> RequestCounts {
        let Tally { total, taken, .. } = &mut *self.complete_tally();
        total.since(&std::mem::replace(taken, *total))
    }

    /// Returns a copy of the lists.
    pub fn top(&self) -> TopLists {
        to_lists(&self.complete_tally().top)
    }

    /// Returns the lists, and begins new ones.
    pub fn take_top(&self) -> TopLists {
        let taken = std::mem::take(&mut self.complete_tally().top);
        to_lists(&taken)
    }

    fn in_batch(&self, count: impl FnOnce(&mut CountBatch)) {
        let mut own = self.batches.own().lock().unwrap_or_else(PoisonError::into_inner);
        let batch = own.get_or_insert_default();
        count(batch);
        if batch.is_full() {
            batch.move_to(&mut self.lock());
        }
    }

    /// Locks the tally, with all that the threads have counted.
    fn complete_tally(&self) -> MutexGuard<'_, Tally> {
        for batch in self.batches.all() {
            if let Some(mut batch) = batch.lock().unwrap_or_else(PoisonError::into_inner).take() {
                batch.move_to(&mut self.lock());
            }
        }
        self.lock()
    }

    fn lock(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
