//! The count of the running calls of the control API, for which a restart waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::dispatch::{JsonApi, RunningMethod};
use crate::{Reporter, Result};

/// The methods that are not counted: the restart itself, and those with which a client watches the node without an end.
const UNCOUNTED: &[&str] = &[
    "pop_off",
    "pop_events",
    "pop_logs",
    "pop_requests",
    "pop_shareForward",
    "pop_shareWatch",
    "pop_transfers",
];

/// The counters of the calls that a restart would interrupt. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct RunningCalls(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    running: AtomicU64,
    ended: AtomicU64,
}

/// A guard that counts one call as running.
#[derive(Debug)]
pub struct RunningCall<'a>(&'a Counts);

/// An API whose calls are counted.
pub(crate) struct CountedApi<A> {
    pub(crate) api: A,
    pub(crate) calls: RunningCalls,
}

impl RunningCalls {
    /// Counts a call until the guard is dropped.
    pub fn enter(&self) -> RunningCall<'_> {
        self.0.running.fetch_add(1, Ordering::SeqCst);
        RunningCall(&self.0)
    }

    /// Returns whether no call is running.
    pub fn is_idle(&self) -> bool {
        self.0.running.load(Ordering::SeqCst) == 0
    }

    /// Returns the number of calls that have ended, which reveals a call between two checks.
    pub fn ended(&self) -> u64 {
        self.0.ended.load(Ordering::SeqCst)
    }
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Ordering::SeqCst);
        self.0.running.fetch_sub(1, Ordering::SeqCst);
    }
}

impl<A: JsonApi> JsonApi for CountedApi<A> {
    fn call(&self, method: &str, params: Option<&str>, progress: Reporter) -> Result<RunningMethod<'_>> {
        let running = self.api.call(method, params, progress)?;
        let call = (!UNCOUNTED.contains(&method)).then(|| self.calls.enter());
        Ok(Box::pin(async move {
            let _call = call;
            running.await
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract::METHODS;

    /// An API whose calls never end.
    struct EndlessApi;

    impl JsonApi for EndlessApi {
        fn call(&self, _: &str, _: Option<&str>, _: Reporter) -> Result<RunningMethod<'_>> {
            Ok(Box::pin(std::future::pending()))
        }
    }

    #[test]
    fn only_calls_with_an_end_are_counted_while_they_run() {
        for (method, is_counted) in
            [("pop_siteDeploy", true), ("pop_reload", true), ("pop_shareWatch", false)]
        {
            let counted = CountedApi { api: EndlessApi, calls: RunningCalls::default() };
            let running = counted.call(method, None, Reporter::mute()).unwrap();
            assert_eq!(counted.calls.is_idle(), !is_counted, "{method}");
            drop(running);
            assert!(counted.calls.is_idle(), "{method}");
            assert_eq!(counted.calls.ended(), u64::from(is_counted), "{method}");
        }
    }

    #[test]
    fn all_uncounted_methods_exist() {
        for method in UNCOUNTED {
            assert!(METHODS.contains(method), "{method}");
        }
    }
}
