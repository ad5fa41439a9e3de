//! Collapsing: simultaneous requests for a variant wait for one fetch.
//!
//! A waiting request learns only that the fetch has ended. Then it looks for an entry like any other request, so it can
//! never get a response that was not stored.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderName, StatusCode};
use parking_lot::Mutex;
use pop_dag::hash::Digest;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::failure::Failure;
use crate::key::{FastMap, Key};
use crate::request::ZoneRequest;
use crate::rules::credentials;
use crate::rules::freshness::Refusal;

/// How long the requests for a key do not wait for each other after a response that was not stored.
const REFUSAL_TIME: Duration = Duration::from_secs(120);
/// The number of keys with such a response. Beyond it, rarely used ones are forgotten.
const MAX_REFUSALS: usize = 16_384;

/// The requests that can share a fetch.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct FlightKey {
    pub(crate) key: Key,
    pub(crate) is_https: bool,
    /// The hash of the request's fields by which the last response varied.
    pub(crate) variant: Digest,
}

/// The later requests for a key whose responses will probably not be stored either.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum RefusalScope {
    All,
    /// Those with a credential.
    Credentialed,
    /// None, as after an error.
    Single,
}

/// The reason why a response was not stored, with the header that may have been a credential.
#[derive(Clone)]
struct NotedRefusal {
    since: Instant,
    refusal: Refusal,
    header: Option<HeaderName>,
}

const SCOPES: [RefusalScope; 3] = [RefusalScope::All, RefusalScope::Credentialed, RefusalScope::Single];

type RunningFlights = Mutex<FastMap<FlightKey, (Instant, watch::Sender<Option<Failure>>)>>;

/// The fetches that wait for a head, and the keys whose last response was not stored.
pub(crate) struct Flights {
    running: Arc<RunningFlights>,
    refusals: quick_cache::sync::Cache<(Key, RefusalScope), NotedRefusal>,
}

/// A fetch that other requests wait for, until it is dropped.
pub(crate) struct Flight {
    key: FlightKey,
    running: Arc<RunningFlights>,
    failure: watch::Sender<Option<Failure>>,
}

/// A request that waits for a fetch.
pub(crate) struct Waiter {
    /// When the fetch began.
    pub(crate) began: Instant,
    failure: watch::Receiver<Option<Failure>>,
}

impl Flights {
    pub(crate) fn new() -> Self {
        Self { running: Arc::default(), refusals: quick_cache::sync::Cache::new(MAX_REFUSALS) }
    }

    /// Begins a flight, or returns a waiter for the one that is running.
    pub(crate) fn begin(&self, key: FlightKey) -> Result<Flight, Waiter> {
        let mut running = self.running.lock();
        if let Some((began, failure)) = running.get(&key) {
            return Err(Waiter { began: *began, failure: failure.subscribe() });
        }
        let failure = watch::Sender::new(None);
        running.insert(key, (Instant::now(), failure.clone()));
        Ok(Flight { key, running: Arc::clone(&self.running), failure })
    }

    pub(crate) fn is_running(&self, key: &FlightKey) -> bool {
        self.running.lock().contains_key(key)
    }

    /// Returns why the responses for a key are not stored, whoever requests them.
    pub(crate) fn refusal(&self, key: &Key) -> Option<Refusal> {
        self.noted(key, RefusalScope::All).map(|noted| noted.refusal)
    }

    /// Returns whether the response to a request will probably not be stored.
    pub(crate) fn expects_refusal(&self, request: &ZoneRequest) -> bool {
        self.refusal(&request.key).is_some()
            || (request.traits.has_credential
                && self.noted(&request.key, RefusalScope::Credentialed).is_some())
    }

    /// Returns whether the responses for a key are not stored because of this node's store, so that a member may have them.
    pub(crate) fn lacks_space(&self, key: &Key) -> bool {
        matches!(self.refusal(key), Some(Refusal::TooLarge | Refusal::NoSpace))
    }

    /// Returns whether the last fetch for a key has timed out.
    pub(crate) fn has_timed_out(&self, key: &Key) -> bool {
        self.noted(key, RefusalScope::Single).is_some_and(|noted| noted.refusal == Refusal::TimedOut)
    }

    /// Returns why the last response for a key was not stored.
    pub(crate) fn explain(&self, key: &Key) -> Option<String> {
        let NotedRefusal { refusal, header, .. } =
            SCOPES.into_iter().filter_map(|scope| self.noted(key, scope)).max_by_key(|noted| noted.since)?;
        Some(header.map_or_else(|| refusal.to_string(), |header| format!("{refusal}: `{header}`")))
    }

    /// Notes that the last response for a key was stored, or why none can be.
    pub(crate) fn set_refusal(&self, key: &Key, refusal: Option<Refusal>) {
        match refusal {
            // These refusals cause the next ones, so they must expire.
            Some(Refusal::TooLarge | Refusal::Withheld) if self.refusal(key) == refusal => {}
            Some(refusal) => {
                let noted = NotedRefusal { since: Instant::now(), refusal, header: None };
                self.refusals.insert((*key, RefusalScope::All), noted);
            }
            None => SCOPES.into_iter().for_each(|scope| self.forget(key, scope)),
        }
    }

    /// Lets the cache try again to store all responses that it has refused as denied.
    pub(crate) fn forget_withheld(&self) {
        self.refusals.retain(|_, noted| noted.refusal != Refusal::Withheld);
    }

    /// Notes whether a request has got the head of a response, and returns the result.
    pub(crate) fn on_result<T>(
        &self,
        request: &ZoneRequest,
        result: Result<T, Failure>,
    ) -> Result<T, Failure> {
        match &result {
            Ok(_) => self.forget(&request.key, RefusalScope::Single),
            Err(failure) => self.on_failure(request, failure),
        }
        result
    }

    pub(crate) fn on_failure(&self, request: &ZoneRequest, failure: &Failure) {
        if *failure == Failure::TimedOut {
            self.note(request, RefusalScope::Single, Refusal::TimedOut);
        }
    }

    /// Releases the requests that would be refused like this one. Returns whether the refusal says anything about others.
    pub(crate) fn on_refusal(&self, request: &ZoneRequest, refusal: Refusal, status: StatusCode) -> bool {
        let scope = match refusal {
            // These statuses say nothing about the stored response, or about the next one.
            _ if matches!(status.as_u16(), 304 | 412 | 416) => return false,
            // Other requests wait for the confirmation, which notes its own result.
            Refusal::Unconfirmed => return false,
            Refusal::TooLarge | Refusal::NoSpace | Refusal::Withheld => RefusalScope::All,
            // An origin that recovers from errors needs collapsed requests most.
            _ if status.as_u16() >= 400 || refusal == Refusal::Request => RefusalScope::Single,
            _ if request.traits.has_credential => RefusalScope::Credentialed,
            _ => RefusalScope::All,
        };
        self.note(request, scope, refusal);
        true
    }

    /// Notes why the response to a request was not stored.
    pub(crate) fn note(&self, request: &ZoneRequest, scope: RefusalScope, refusal: Refusal) {
        if scope == RefusalScope::All {
            return self.set_refusal(&request.key, Some(refusal));
        }
        let is_for_credential = matches!(refusal, Refusal::Credential | Refusal::Unconfirmed);
        let header = credentials::find(&request.headers).filter(|_| is_for_credential).cloned();
        self.refusals.insert((request.key, scope), NotedRefusal { since: Instant::now(), refusal, header });
    }

    fn forget(&self, key: &Key, scope: RefusalScope) {
        self.refusals.remove(&(*key, scope));
    }

    fn noted(&self, key: &Key, scope: RefusalScope) -> Option<NotedRefusal> {
        self.refusals.get(&(*key, scope)).filter(|noted| noted.since.elapsed() < REFUSAL_TIME)
    }

    /// Returns the number of requests that wait for a fetch.
    #[cfg(test)]
    pub(crate) fn count_waiters(&self) -> usize {
        self.running.lock().values().map(|(_, failure)| failure.receiver_count()).sum()
    }
}

impl Flight {
    /// Ends the flight, with the reason if it got no response.
    pub(crate) fn end(self, failure: Option<Failure>) {
        self.failure.send_replace(failure);
    }
}

impl Drop for Flight {
    fn drop(&mut self) {
        self.running.lock().remove(&self.key);
    }
}

impl Waiter {
    /// Waits until the flight has ended, and returns the reason if it got no response. The fetch has deadlines.
    pub(crate) async fn wait(mut self) -> Option<Failure> {
        while self.failure.changed().await.is_ok() {}
        self.failure.borrow().clone()
    }
}
