//! Limits on the work that peers can cause. Each kind of work has limits of its own, so that one kind cannot block
//! another, and one peer can use only a part of each.

use std::hash::Hash;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pop_limiter::{KeyedLimiter, Permit, RateLimiter};
use pop_net::{PeerId, TransportKind};
use pop_task::KeyedSemaphore;
use pop_wire::{CLUSTER, DISPATCH, INTERLEDGER, OFFER, SUMMARY, TRANSFER};

/// Maximum number of concurrent substreams for deals.
const TRANSFERS: StreamLimits = StreamLimits { total: 1024, per_network: 512, per_peer: 32 };
/// Maximum number of concurrent substreams for queries and offers.
const OFFERS: StreamLimits = StreamLimits { total: 1024, per_network: 512, per_peer: 32 };
/// Maximum number of concurrent substreams for copies.
const DISPATCHES: StreamLimits = StreamLimits { total: 256, per_network: 128, per_peer: 8 };
/// Maximum number of concurrent substreams for summaries.
const SUMMARIES: StreamLimits = StreamLimits { total: 128, per_network: 64, per_peer: 2 };
/// Maximum number of concurrent Interledger packets.
const PACKETS: StreamLimits = StreamLimits { total: 4096, per_network: 2048, per_peer: 1024 };
/// Maximum number of concurrent substreams of other members of the cluster, for all protocols. Strangers do not use them up.
const MEMBERS: StreamLimits = StreamLimits { total: 1024, per_network: 1024, per_peer: 256 };
/// Maximum number of gossip messages handled concurrently, in total and for each [`GossipSource`].
const GOSSIP: (usize, usize) = (4096, 128);
/// Maximum number of substreams of one peer per second on average. Further ones wait.
const STREAM_RATE: NonZeroU32 = NonZeroU32::new(64).expect("not zero");
/// Maximum number of gossip messages that one neighbour forwards per second on average. Further ones are ignored.
const GOSSIP_RATE: NonZeroU32 = NonZeroU32::new(256).expect("not zero");
/// The same for the messages that the neighbour has written itself. This node forwards each of them to several peers.
const QUERY_RATE: NonZeroU32 = NonZeroU32::new(64).expect("not zero");
/// A neighbour that writes more messages per second on average is disconnected, because checking their signatures alone
/// would use a processor.
const FLOOD_RATE: NonZeroU32 = NonZeroU32::new(512).expect("not zero");
/// Maximum number of neighbours that are disconnected at the same time.
const DISCONNECTS: usize = 64;
/// Maximum number of queries per second from peers that have not paid, while this node serves clients that pay. Further
/// ones wait.
const FREE_ANSWER_RATE: NonZeroU32 = NonZeroU32::new(256).expect("not zero");
/// Maximum number of payment channels of unknown payers from one network that are looked up per second on average.
/// Further ones wait. Public endpoints of a chain allow few requests.
const CHANNEL_RATE: NonZeroU32 = NonZeroU32::new(2).expect("not zero");
/// Each rate allows bursts of as many events as in this time: enough for a web page with a few hundred files.
const BURST: Duration = Duration::from_secs(10);

/// The limits on substreams that peers can open for one protocol.
struct StreamLimits {
    total: usize,
    per_network: usize,
    per_peer: usize,
}

/// The peer from which a request comes, and its network.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RemotePeer {
    pub(crate) id: PeerId,
    /// The network of its IP address, if it is known.
    pub(crate) network: Option<IpAddr>,
    /// The transport of its connection, if it is known.
    pub(crate) transport: Option<TransportKind>,
}

impl RemotePeer {
    /// Returns whether both are the same peer, or in the same network.
    pub(crate) fn is_same_peer_or_network(&self, other: &Self) -> bool {
        self.id == other.id || (self.network.is_some() && self.network == other.network)
    }
}

/// The source of a gossip message for limits: the neighbour from which it was received, and whether the neighbour is
/// its author. A neighbour's own messages and those that it forwards have separate limits, so that a flood that it
/// forwards does not block its own messages. The limits do not depend on the author, because any peer can repeat old
/// messages of an author.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct GossipSource {
    neighbour: PeerId,
    is_author: bool,
}

impl GossipSource {
    pub(crate) fn new(neighbour: PeerId, author: PeerId) -> Self {
        Self { neighbour, is_author: neighbour == author }
    }
}

/// The limits on substreams, gossip messages and lookups of payment channels.
pub(crate) struct PeerLimits {
    transfers: StreamLimiter,
    offers: StreamLimiter,
    dispatches: StreamLimiter,
    summaries: StreamLimiter,
    packets: StreamLimiter,
    members: StreamLimiter,
    gossip: Arc<KeyedLimiter<GossipSource>>,
    stream_rate: RateLimiter<PeerId>,
    /// Only one substream of each peer waits for `stream_rate`. Otherwise, all of them would wake up for each that may
    /// start.
    stream_turns: Arc<KeyedSemaphore<PeerId>>,
    gossip_rate: RateLimiter<PeerId>,
    query_rate: RateLimiter<PeerId>,
    flood_rate: RateLimiter<PeerId>,
    disconnects: Arc<KeyedLimiter<PeerId>>,
    free_answer_rate: RateLimiter<()>,
    channel_rate: RateLimiter<Option<IpAddr>>,
}

/// A limiter for the substreams that peers open for one protocol.
struct StreamLimiter {
    peers: Arc<KeyedLimiter<PeerId>>,
    networks: Arc<KeyedLimiter<IpAddr>>,
}

/// A permit for one substream of a peer. Dropping it releases it.
pub(crate) struct StreamPermit {
    _of_peer: Permit<PeerId>,
    _of_network: Option<Permit<IpAddr>>,
}

impl StreamLimiter {
    fn new(limits: &StreamLimits) -> Self {
        Self {
            peers: KeyedLimiter::new(limits.total, limits.per_peer),
            networks: KeyedLimiter::new(limits.total, limits.per_network),
        }
    }

    /// Acquires a permit for a substream. Returns `None` if a limit is reached.
    fn try_acquire(&self, peer: &RemotePeer) -> Option<StreamPermit> {
        let of_peer = self.peers.try_acquire(peer.id).ok()?;
        let of_network = match peer.network {
            Some(network) => Some(self.networks.try_acquire(network).ok()?),
            None => None,
        };
        Some(StreamPermit { _of_peer: of_peer, _of_network: of_network })
    }
}

impl PeerLimits {
    pub(crate) fn new() -> Self {
        Self {
            transfers: StreamLimiter::new(&TRANSFERS),
            offers: StreamLimiter::new(&OFFERS),
            dispatches: StreamLimiter::new(&DISPATCHES),
            summaries: StreamLimiter::new(&SUMMARIES),
            packets: StreamLimiter::new(&PACKETS),
            members: StreamLimiter::new(&MEMBERS),
            gossip: KeyedLimiter::new(GOSSIP.0, GOSSIP.1),
            stream_rate: RateLimiter::new(STREAM_RATE, BURST),
            stream_turns: KeyedSemaphore::new(1),
            gossip_rate: RateLimiter::new(GOSSIP_RATE, BURST),
            query_rate: RateLimiter::new(QUERY_RATE, BURST),
            flood_rate: RateLimiter::new(FLOOD_RATE, BURST),
            disconnects: KeyedLimiter::new(DISCONNECTS, 1),
            // Without a burst, no more than a part of the processor is used at any time.
            free_answer_rate: RateLimiter::new(FREE_ANSWER_RATE, Duration::ZERO),
            channel_rate: RateLimiter::new(CHANNEL_RATE, BURST),
        }
    }

    /// Returns a permit for a substream that a peer has opened. Returns `None` if a limit is reached or the protocol is
    /// unknown. `is_member` means that the peer belongs to the cluster of this node.
    pub(crate) fn admit_stream(
        &self,
        peer: &RemotePeer,
        protocol: &str,
        is_member: bool,
    ) -> Option<StreamPermit> {
        let limiter = match protocol {
            TRANSFER | CLUSTER if is_member => &self.members,
            TRANSFER => &self.transfers,
            OFFER => &self.offers,
            DISPATCH => &self.dispatches,
            SUMMARY => &self.summaries,
            INTERLEDGER => &self.packets,
            _ => return None,
        };
        limiter.try_acquire(peer)
    }

    /// Returns a permit for a gossip message. Returns `None` if a limit is reached.
    pub(crate) fn try_acquire_gossip(
        &self,
        source: GossipSource,
        now: Instant,
    ) -> Option<Permit<GossipSource>> {
        let rate = if source.is_author { &self.query_rate } else { &self.gossip_rate };
        rate.check(source.neighbour, now).ok()?;
        self.gossip.try_acquire(source).ok()
    }

    /// Records a gossip message. If the neighbour floods this node with its own messages, returns a permit to
    /// disconnect it.
    pub(crate) fn check_flood(&self, source: GossipSource, now: Instant) -> Option<Permit<PeerId>> {
        let is_flood = source.is_author && self.flood_rate.check(source.neighbour, now).is_err();
        if is_flood { self.disconnects.try_acquire(source.neighbour).ok() } else { None }
    }

    /// Waits until the rate limit of a peer allows another substream. Cancel safe.
    pub(crate) async fn wait_for_stream_rate(&self, peer: PeerId) {
        let _turn = self.stream_turns.acquire(peer).await;
        wait_for_rate(&self.stream_rate, peer).await;
    }

    /// Waits until the rate limit allows another answer to a peer that has not paid. Cancel safe.
    pub(crate) async fn wait_for_free_answer_rate(&self) {
        wait_for_rate(&self.free_answer_rate, ()).await;
    }

    /// Waits until the rate limit of a network allows another lookup of an unknown payment channel. Cancel safe.
    pub(crate) async fn wait_for_lookup_rate(&self, network: Option<IpAddr>) {
        wait_for_rate(&self.channel_rate, network).await;
    }
}

/// Waits until a rate limit allows another event, and records the event.
async fn wait_for_rate<K: Eq + Hash + Copy>(limiter: &RateLimiter<K>, key: K) {
    while let Err(wait) = limiter.check(key, Instant::now()) {
        tokio::time::sleep(wait).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a new peer in a network of its own.
    fn peer(network: u8) -> RemotePeer {
        RemotePeer { id: PeerId::random(), network: Some([192, 0, 2, network].into()), transport: None }
    }

    #[test]
    fn substreams_of_one_protocol_or_network_do_not_block_others() {
        let limits = PeerLimits::new();
        let flood = |protocol| {
            let peers = std::iter::repeat_with(|| peer(1)).take(100);
            let streams = peers.flat_map(|peer| {
                std::iter::repeat_with(move || peer)
                    .take(100)
                    .filter_map(|peer| limits.admit_stream(&peer, protocol, false))
            });
            streams.collect::<Vec<_>>()
        };
        let flood = flood(OFFER);
        assert_eq!(flood.len(), OFFERS.per_network);
        assert!(limits.admit_stream(&peer(1), TRANSFER, false).is_some());
        assert!(limits.admit_stream(&peer(2), OFFER, false).is_some());
        assert!(limits.admit_stream(&peer(2), "/other/1.0.0", true).is_none());
    }

    #[test]
    fn a_gossip_flood_silences_neither_its_neighbour_nor_others() {
        let (limits, now) = (PeerLimits::new(), Instant::now());
        let neighbour = PeerId::random();
        let forwarded = (0..10_000).map(|_| GossipSource::new(neighbour, PeerId::random()));
        let accepted = forwarded.filter(|source| limits.try_acquire_gossip(*source, now).is_some()).count();
        assert!(accepted < 4000, "new authors do not help: {accepted}");
        assert!(limits.try_acquire_gossip(GossipSource::new(neighbour, neighbour), now).is_some());
        let other = PeerId::random();
        assert!(limits.try_acquire_gossip(GossipSource::new(other, neighbour), now).is_some());
    }

    #[test]
    fn only_the_author_of_a_flood_is_disconnected() {
        let (limits, now) = (PeerLimits::new(), Instant::now());
        let [author, neighbour] = [PeerId::random(), PeerId::random()];
        let disconnects = |neighbour| {
            let messages = std::iter::repeat_n(GossipSource::new(neighbour, author), 10_000);
            messages.filter_map(|source| limits.check_flood(source, now)).collect::<Vec<_>>()
        };
        assert_eq!([author, neighbour].map(|neighbour| disconnects(neighbour).len()), [1, 0]);
    }
}
