//! The stores that cannot read or write at present, for the probes and `pop doctor`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long a store may fail before the node asks for a restart. A disk that is attached again needs about a minute.
const MAX_FAULT: Duration = Duration::from_secs(300);

/// One of the two stores of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StoreKind {
    Public,
    Private,
}

/// The failure of a store.
#[derive(Clone, Debug)]
pub(crate) struct StoreFault {
    pub(crate) store: StoreKind,
    /// When the fault was noticed.
    since: Instant,
    /// The first of the checks that have failed in a row. `None` while a write only hangs, which a restart would not end.
    failing_since: Option<Instant>,
    /// The last error.
    cause: String,
}

/// The current faults. Clones share them, and no call waits for a disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoreFaults(Arc<Mutex<BTreeMap<StoreKind, StoreFault>>>);

impl StoreKind {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::Private => "private",
        }
    }
}

impl StoreFault {
    pub(crate) fn message(&self) -> String {
        format!("the {} store cannot read or write: {}", self.store.name(), self.cause)
    }
}

impl StoreFaults {
    /// Records that a check has failed.
    pub(crate) fn on_failure(&self, store: StoreKind, cause: &str, now: Instant) {
        self.record(store, cause, now, Some(now));
    }

    /// Records that a write does not return.
    pub(crate) fn on_hang(&self, store: StoreKind, cause: &str, now: Instant) {
        self.record(store, cause, now, None);
    }

    /// Records that such a write has returned. A fault that a check has found stays.
    pub(crate) fn on_hang_ended(&self, store: StoreKind, now: Instant) {
        let is_only_hang = self.lock().get(&store).is_some_and(|fault| fault.failing_since.is_none());
        if is_only_hang {
            self.on_success(store, now);
        }
    }

    /// Begins or updates a fault, and logs its beginning.
    fn record(&self, store: StoreKind, cause: &str, now: Instant, failed_at: Option<Instant>) {
        let mut faults = self.lock();
        let earlier = faults.get(&store).map(|fault| fault.since);
        let failing_since = faults.get(&store).and_then(|fault| fault.failing_since).or(failed_at);
        let since = earlier.unwrap_or(now);
        faults.insert(store, StoreFault { store, since, failing_since, cause: cause.to_owned() });
        drop(faults);
        if earlier.is_none() {
            tracing::error!(
                store = store.name(),
                error = cause,
                "the store cannot read or write; the node is not ready"
            );
        }
    }

    /// Records that a check has succeeded, and logs the end of a fault.
    pub(crate) fn on_success(&self, store: StoreKind, now: Instant) {
        let ended = self.lock().remove(&store);
        if let Some(fault) = ended {
            let failed_s = now.saturating_duration_since(fault.since).as_secs();
            tracing::warn!(store = store.name(), failed_s, "the store works again");
        }
    }

    pub(crate) fn list(&self) -> Vec<StoreFault> {
        self.lock().values().cloned().collect()
    }

    /// Returns a fault that has lasted so long that the node must be restarted.
    pub(crate) fn fatal(&self, now: Instant) -> Option<StoreFault> {
        let is_long_ago = |since: Instant| now.saturating_duration_since(since) >= MAX_FAULT;
        self.list().into_iter().find(|fault| fault.failing_since.is_some_and(is_long_ago))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<StoreKind, StoreFault>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fault_without_a_break_becomes_fatal() {
        let faults = StoreFaults::default();
        let start = Instant::now();
        for (seconds, cause, is_fatal) in [
            (0, Some("first"), false),
            (299, Some("second"), false),
            (300, Some("third"), true),
            (301, None, false),
            (302, Some("fourth"), false),
            (602, Some("fifth"), true),
        ] {
            let now = start + Duration::from_secs(seconds);
            match cause {
                Some(cause) => faults.on_failure(StoreKind::Private, cause, now),
                None => faults.on_success(StoreKind::Private, now),
            }
            faults.on_success(StoreKind::Public, now);
            assert_eq!(faults.list().first().map(|fault| &*fault.cause), cause);
            assert_eq!(faults.fatal(now).is_some(), is_fatal, "{seconds}");
        }
    }

    #[test]
    fn a_hang_is_not_fatal_and_its_end_hides_no_failure() {
        let faults = StoreFaults::default();
        let start = Instant::now();
        let later = start + MAX_FAULT;
        faults.on_hang(StoreKind::Public, "hangs", start);
        assert_eq!(faults.list().len(), 1);
        assert!(faults.fatal(later).is_none());
        faults.on_failure(StoreKind::Public, "fails", later);
        faults.on_hang_ended(StoreKind::Public, later);
        assert!(faults.fatal(later).is_none());
        assert!(faults.fatal(later + MAX_FAULT).is_some());
    }
}
