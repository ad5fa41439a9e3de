//! Collapsing: simultaneous requests for a variant wait for one fetch.
//!
//! A waiting request learns only that the fetch has ended. Then it looks for an entry like any other request, so it can
//! never get a response that was not stored.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use pop_dag::hash::Digest;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::failure::Failure;
use crate::rules::freshness::Refusal;
use crate::zone::Key;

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

type RunningFlights = Mutex<HashMap<FlightKey, watch::Sender<Option<Failure>>>>;

/// The fetches that wait for a head, and the keys whose last response was not stored.
pub(crate) struct Flights {
    running: Arc<RunningFlights>,
    refusals: quick_cache::sync::Cache<Key, (Instant, Refusal)>,
}

/// A fetch that other requests wait for, until it is dropped.
pub(crate) struct Flight {
    key: FlightKey,
    running: Arc<RunningFlights>,
    failure: watch::Sender<Option<Failure>>,
}

/// A request that waits for a fetch.
pub(crate) struct Waiter(watch::Receiver<Option<Failure>>);

impl Flights {
    pub(crate) fn new() -> Self {
        Self { running: Arc::default(), refusals: quick_cache::sync::Cache::new(MAX_REFUSALS) }
    }

    /// Begins a flight, or returns a waiter for the one that is running.
    pub(crate) fn begin(&self, key: FlightKey) -> Result<Flight, Waiter> {
        let mut running = self.running.lock();
        if let Some(failure) = running.get(&key) {
            return Err(Waiter(failure.subscribe()));
        }
        let failure = watch::Sender::new(None);
        running.insert(key, failure.clone());
        Ok(Flight { key, running: Arc::clone(&self.running), failure })
    }

    /// Returns why a recent response for a key was not stored.
    pub(crate) fn refusal(&self, key: &Key) -> Option<Refusal> {
        self.refusals.get(key).filter(|(since, _)| since.elapsed() < REFUSAL_TIME).map(|(_, refusal)| refusal)
    }

    /// Notes whether the last response for a key was stored.
    pub(crate) fn set_refusal(&self, key: &Key, refusal: Option<Refusal>) {
        match refusal {
            // These refusals cause the next ones, so they must expire.
            Some(Refusal::TooLarge | Refusal::Withheld) if self.refusal(key) == refusal => {}
            Some(refusal) => self.refusals.insert(*key, (Instant::now(), refusal)),
            None => drop(self.refusals.remove(key)),
        }
    }

    /// Returns the number of requests that wait for a fetch.
    #[cfg(test)]
    pub(crate) fn count_waiters(&self) -> usize {
        self.running.lock().values().map(watch::Sender::receiver_count).sum()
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
        while self.0.changed().await.is_ok() {}
        self.0.borrow().clone()
    }
}
