//! Events that the network layer sends to the rest of the node.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

pub use libp2p::gossipsub::MessageId;
use libp2p::{Multiaddr, PeerId, gossipsub};

use super::Stream;

/// An event that the network layer reports to the node, such as a new peer or an inbound stream.
#[derive(Debug)]
pub enum NetEvent {
    /// A signed gossip message. It is forwarded only after it is accepted with [`super::NetHandle::report_validation`].
    Gossip {
        /// The peer that signed it.
        author: PeerId,
        /// The peer that forwarded it.
        source: PeerId,
        /// Its topic.
        topic: String,
        /// The payload, at most [`super::MAX_GOSSIP`] bytes.
        data: Vec<u8>,
        /// The message ID to pass to [`super::NetHandle::report_validation`].
        id: MessageId,
    },
    /// A peer has opened a stream.
    Inbound {
        /// The peer.
        peer: PeerId,
        /// The IP address of the peer, unless it is connected only through a relay.
        address: Option<IpAddr>,
        /// The negotiated protocol.
        protocol: String,
        /// The stream. Dropping it before it is closed resets it.
        stream: Stream,
    },
    /// The first connection to a peer was established.
    Connected {
        /// The peer.
        peer: PeerId,
    },
    /// A connected peer has identified itself, or has updated its information. Dropped while the event channel is
    /// nearly full.
    Identified {
        /// The peer.
        peer: PeerId,
        /// Its agent string.
        agent: String,
        /// Its listen addresses, without those that cannot be dialled.
        addresses: Vec<Multiaddr>,
        /// The protocols it supports.
        protocols: Vec<String>,
    },
    /// The last connection to a peer was closed.
    Disconnected {
        /// The peer.
        peer: PeerId,
    },
    /// A connected peer has subscribed to a topic. Dropped while the event channel is nearly full.
    Subscribed {
        /// The peer.
        peer: PeerId,
        /// The topic.
        topic: String,
    },
}

/// Whether a gossip message is valid and should be forwarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValidationResult {
    /// Forward the message.
    Accept,
    /// Do not forward the message, and lower the score of the peer that forwarded it.
    Reject,
    /// Do not forward the message.
    Ignore,
}

impl From<ValidationResult> for gossipsub::MessageAcceptance {
    fn from(acceptance: ValidationResult) -> Self {
        match acceptance {
            ValidationResult::Accept => Self::Accept,
            ValidationResult::Reject => Self::Reject,
            ValidationResult::Ignore => Self::Ignore,
        }
    }
}

/// The addresses, protocols and latency of a connected peer.
#[derive(Debug, Clone)]
pub struct PeerSummary {
    /// Its peer ID.
    pub peer: PeerId,
    /// The address of its first connection, followed by its listen addresses.
    pub addresses: Vec<Multiaddr>,
    /// Its agent string; `None` until it is identified.
    pub agent: Option<String>,
    /// Whether it is connected only through a relay.
    pub is_relayed: bool,
    /// The last measured round-trip time.
    pub latency: Option<Duration>,
    /// The topics it subscribes to.
    pub topics: Vec<String>,
    /// When its first connection was established.
    pub since: SystemTime,
}

/// What a peer has reported about itself.
#[derive(Debug, Clone)]
pub struct PeerIdentity {
    pub(super) agent: String,
    pub(super) protocols: Arc<[String]>,
}

impl PeerIdentity {
    /// Returns the peer's agent string.
    pub fn agent(&self) -> &str {
        &self.agent
    }

    /// Returns whether the peer accepts streams of a protocol.
    pub fn supports(&self, protocol: &str) -> bool {
        self.protocols.iter().any(|own| own == protocol)
    }
}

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
