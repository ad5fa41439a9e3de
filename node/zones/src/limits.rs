//! The sizes and deadlines that tests make smaller.

pub(crate) mod burst_queue;
pub(crate) mod commit_backlog;
pub(crate) mod entry_memory;
pub(crate) mod fair_limiter;
pub(crate) mod waiting_misses;

use std::time::Duration;

/// The sizes and deadlines of a cache.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The size up to which a body is one ref.
    pub(crate) whole: u64,
    /// The size of the refs of a larger body, which are evicted one by one. A multiple of the size of a leaf.
    pub(crate) slice: u64,
    /// The size up to which a body without a declared length is stored, so that an endless one evicts little.
    pub(crate) undeclared: u64,
    /// The memory for entries with their small bodies. Others are read from the store.
    pub(crate) entry_memory: usize,
    /// How long the origin may be silent, before the head and inside of the body, unless its zone has a timeout.
    pub(crate) silence: Duration,
    /// How long a request waits for the disk or for its client, and a body of unknown size for a reader.
    pub(crate) stall: Duration,
    /// How long the head of a small response is held back, so that a broken body can still become an error.
    pub(crate) hold_back: Duration,
    /// How long a client waits for an origin that is probably silent, if it can get a stale response or an error instead.
    pub(crate) hang: Duration,
    /// How long arriving audio and video without a length are shared. A segment of HLS or DASH ends earlier.
    pub(crate) live: Duration,
    /// How long a member may take to show that it is alive, or to confirm an invalidation.
    pub(crate) member: Duration,
    /// The number of purges above which a node without members applies them to all entries, and forgets the older half.
    pub(crate) purges: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            whole: 64 << 20,
            slice: 16 << 20,
            undeclared: 256 << 20,
            entry_memory: 24 << 20,
            silence: Duration::from_secs(60),
            stall: Duration::from_secs(30),
            hold_back: Duration::from_millis(100),
            hang: Duration::from_secs(1),
            live: Duration::from_secs(15),
            member: Duration::from_secs(3),
            purges: 50_000,
        }
    }
}
