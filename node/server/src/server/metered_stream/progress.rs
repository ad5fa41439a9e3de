//! The progress of a connection, derived from its counters.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Instant;

use super::ConnectionStats;
use crate::eviction::rule::{Activity, History, Observation, Progress};
use crate::eviction::{Evictable, SharedLimit};
use crate::metrics::{AbortReason, EvictReason};
use crate::server::request_permits::StreamLimits;

/// A connection as the registry of open connections sees it.
pub(in crate::server) struct WatchedConnection {
    pub(in crate::server) stats: Arc<ConnectionStats>,
    pub(in crate::server) limits: StreamLimits,
}

impl ConnectionStats {
    /// Adds the current state to the history of the connection, and returns its progress.
    pub(in crate::server) fn observe_progress(&self, now: Instant) -> Progress {
        let stats = self.snapshot();
        let streams = self.open_streams.get();
        let waiting = self.waiting_for_client.get();
        let needs_client = waiting > 0 || self.buffered_frames.get() > 0;
        let activity = if !self.is_started.load(Ordering::Relaxed) {
            Activity::Queued
        } else if stats.is_write_blocked || (needs_client && waiting + streams >= stats.requests_open) {
            Activity::Transfer
        } else if stats.requests_open > streams {
            Activity::Working
        } else if streams > 0 {
            Activity::Stream
        } else if stats.is_reading_head() {
            Activity::Head
        } else {
            Activity::Idle
        };
        let bytes = stats.read.saturating_add(stats.written);
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        let history = history.get_or_insert_with(|| History::new(now));
        history.observe(Observation { activity, requests: stats.requests_begun, bytes }, now)
    }
}

impl Evictable for WatchedConnection {
    fn progress(&self, now: Instant) -> Progress {
        self.stats.observe_progress(now)
    }

    fn holds(&self, limit: SharedLimit) -> bool {
        match limit {
            SharedLimit::Connections | SharedLimit::Memory => true,
            SharedLimit::Archives => self.stats.archives.get() > 0,
            SharedLimit::Uploads => self.stats.stored_uploads.get() > 0,
        }
    }

    fn release_slow_downloads(&self) {
        self.stats.count_slow_downloads(&self.limits);
    }

    fn set_evicted(&self, reason: EvictReason) {
        self.stats.set_abort_reason(AbortReason::Evicted);
        // An upgraded connection has no open request, which would cause the reset.
        if !matches!(reason, EvictReason::Idle | EvictReason::Head) {
            self.stats.set_truncated();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::AsyncReadExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::eviction::rule::GRACE;
    use crate::server::metered_stream::MeteredStream;

    #[tokio::test]
    async fn a_connection_lacks_a_head_only_once_its_core_has_looked_for_one() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let stats = Arc::<ConnectionStats>::default();
        let mut stream = MeteredStream::new(client, Arc::clone(&stats));
        let verdict = |graces: u32| stats.observe_progress(Instant::now() + GRACE * graces).verdict(false);
        assert_eq!([verdict(0), verdict(9)], [None; 2]);
        assert!(stream.read(&mut [0]).now_or_never().is_none());
        assert_eq!(verdict(2), Some(EvictReason::Head));
    }
}
