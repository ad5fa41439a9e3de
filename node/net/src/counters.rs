//! Counters of what the network layer has dropped, refused and relayed.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counters of messages, streams and events that were dropped since startup, and of disconnected foreign peers.
#[derive(Debug, Default)]
pub struct Counters {
    gossip_dropped: AtomicU64,
    streams_refused: AtomicU64,
    events_dropped: AtomicU64,
    foreign_peers: AtomicU64,
    relayed: AtomicU64,
}

impl Counters {
    /// Returns the number of gossip messages dropped because the event channel was full.
    pub fn gossip_dropped(&self) -> u64 {
        self.gossip_dropped.load(Ordering::Relaxed)
    }

    /// Returns the number of inbound streams that were reset because of a limit.
    pub fn streams_refused(&self) -> u64 {
        self.streams_refused.load(Ordering::Relaxed)
    }

    /// Returns the number of other events that were dropped because the consumer was too slow.
    pub fn events_dropped(&self) -> u64 {
        self.events_dropped.load(Ordering::Relaxed)
    }

    /// Returns the number of peers that were disconnected because they are not pop nodes.
    pub fn foreign_peers(&self) -> u64 {
        self.foreign_peers.load(Ordering::Relaxed)
    }

    /// Returns the number of connections that this node has relayed for others.
    pub fn relayed(&self) -> u64 {
        self.relayed.load(Ordering::Relaxed)
    }

    /// Counts a connection that this node relays.
    pub(super) fn count_relayed(&self) {
        self.relayed.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a gossip message that was dropped because the event channel was full.
    pub(super) fn count_gossip_dropped(&self) {
        self.gossip_dropped.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts an inbound stream that was reset because of a limit.
    pub(super) fn count_stream_refused(&self) {
        self.streams_refused.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts another event that was dropped because its receiver was too slow.
    pub(super) fn count_event_dropped(&self) {
        self.events_dropped.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a peer that is not a pop node.
    pub(super) fn count_foreign_peer(&self) {
        self.foreign_peers.fetch_add(1, Ordering::Relaxed);
    }
}
