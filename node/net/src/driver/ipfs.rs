//! The table of IPFS peers, and their budget of connections and dials.
//!
//! They are not in the table of the other peers, so discovery, relays and the peers file do not know them. A peer that is
//! dialled for IPFS begins in this table, and all others in that one. Its identify message then decides where it belongs.

use std::collections::{HashMap, HashSet, VecDeque};
use std::num::NonZeroU8;
use std::time::{Duration, Instant};

use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::{Multiaddr, PeerId};
use tokio::sync::oneshot;

use super::{DialPurpose, Driver};
use crate::error::{DialError, OpenError};
use crate::event::NetEvent;
use crate::ipfs::IpfsConfig;
use crate::peers::{ConnectedPeer, PeerRole, Peers};
use crate::reachability::Reachability;
use crate::relay_limits::ExcludedPeers;
use crate::streams::OpenReply;

/// Maximum number of dials in any second.
const DIALS_PER_SECOND: usize = 10;
/// The number of addresses of a peer that are dialled at the same time. Each one needs an entry in the table of a NAT.
const DIAL_CONCURRENCY: NonZeroU8 = NonZeroU8::new(2).expect("not zero");
/// How long a peer keeps its place after its last use even if another one waits, so that the next stream can be opened.
const GRACE: Duration = Duration::from_secs(1);

/// The connected IPFS peers.
#[derive(Default)]
pub(super) struct IpfsPeers {
    /// `None` if this node does not use IPFS.
    pub(super) config: Option<IpfsConfig>,
    pub(super) peers: Peers,
    /// The identified ones, which the relay refuses.
    pub(super) identified: ExcludedPeers,
    /// When this node last had a stream open to each peer. Streams of the peer do not count, because IPFS nodes keep one open
    /// to all their neighbours.
    last_used: HashMap<PeerId, Instant>,
    /// The peers whose connections are being closed.
    closing: HashSet<PeerId>,
    /// The times of the latest dials, the oldest first.
    dials: VecDeque<Instant>,
}

impl IpfsPeers {
    pub(super) fn new(config: Option<IpfsConfig>) -> Self {
        Self { config, ..Self::default() }
    }

    /// Adds a connected peer.
    pub(super) fn insert(&mut self, id: PeerId, peer: ConnectedPeer, now: Instant) {
        self.peers.insert(id, peer);
        self.last_used.insert(id, now);
    }

    /// Removes a peer and returns it.
    pub(super) fn remove(&mut self, id: &PeerId) -> Option<ConnectedPeer> {
        self.identified.lock().remove(id);
        self.last_used.remove(id);
        self.closing.remove(id);
        self.peers.remove(id)
    }

    /// Counts a dial. Returns false if the rate does not allow one.
    fn try_dial(&mut self, now: Instant) -> bool {
        self.dials.retain(|at| now.saturating_duration_since(*at) < Duration::from_secs(1));
        let is_allowed = self.dials.len() < DIALS_PER_SECOND;
        self.dials.extend(is_allowed.then_some(now));
        is_allowed
    }
}

impl Driver {
    /// Returns a connected peer of any role.
    pub(super) fn any_peer(&mut self, id: &PeerId) -> Option<&mut ConnectedPeer> {
        self.peers.get_mut(id).or_else(|| self.ipfs.peers.get_mut(id))
    }

    /// Opens a stream to a connected peer. Never dials, because libp2p would use all addresses that the peer has announced.
    pub(super) fn open_ipfs(&mut self, peer: PeerId, protocol: &str, reply: OpenReply, now: Instant) {
        if !self.is_usable(peer) {
            let _ = reply.send(Err(OpenError::Disconnected { peer }));
            return;
        }
        self.ipfs.last_used.entry(peer).and_modify(|last| *last = now);
        self.swarm.behaviour_mut().streams.start_open(peer, protocol, reply, now);
    }

    /// Dials an IPFS peer at only these addresses. Replies with [`DialError::Refused`] if the caller must try again.
    pub(super) fn dial_ipfs(
        &mut self,
        peer: PeerId,
        addresses: Vec<Multiaddr>,
        reply: oneshot::Sender<Result<PeerId, DialError>>,
        now: Instant,
    ) {
        let refused = |reason: &str| Err(DialError::Refused { reason: reason.to_owned() });
        let answer = if self.is_usable(peer) {
            Ok(peer)
        } else if peer == *self.swarm.local_peer_id() {
            Err(DialError::Itself)
        } else if addresses.is_empty() {
            Err(DialError::NoAddress)
        } else if self.ipfs.closing.contains(&peer) || self.ipfs_dials().any(|dialled| dialled == peer) {
            refused("another connection to the peer is being opened or closed")
        } else if !self.make_room(1, now) {
            refused("all connections for IPFS peers are in use")
        } else if !self.ipfs.try_dial(now) {
            refused("too many IPFS peers are being dialled")
        } else {
            let needs_listen_port = self.needs_listen_port(&addresses);
            let options = DialOpts::peer_id(peer).condition(PeerCondition::Always).addresses(addresses);
            let options = options.override_dial_concurrency_factor(DIAL_CONCURRENCY);
            let options = if needs_listen_port { options } else { options.allocate_new_port() };
            return self.start_dial(options.build(), DialPurpose::Ipfs { peer, reply });
        };
        let _ = reply.send(answer);
    }

    /// Moves an identified peer into the table for its role.
    pub(super) fn assign_role(&mut self, id: PeerId, role: PeerRole, now: Instant) {
        match role {
            PeerRole::Ipfs => {
                if let Some(peer) = self.peers.remove(&id) {
                    self.ipfs.insert(id, peer, now);
                    self.events.send_connection(NetEvent::Disconnected { peer: id });
                }
                if self.ipfs.peers.contains_key(&id) {
                    self.ipfs.identified.lock().insert(id);
                }
                self.keep_out_of_gossip(id);
                self.trim_ipfs_peers(now);
            }
            PeerRole::Node | PeerRole::Helper => {
                if let Some(peer) = self.ipfs.remove(&id) {
                    self.add_peer(id, peer);
                }
            }
        }
    }

    /// Disconnects an IPFS peer if it subscribes to a topic of this node, because gossipsub would add it to the mesh.
    pub(super) fn keep_out_of_gossip(&mut self, id: PeerId) {
        if !self.ipfs.identified.lock().contains(&id) {
            return;
        }
        let gossip = &self.swarm.behaviour().gossip;
        let topics = gossip.all_peers().find(|(peer, _)| **peer == id).map(|(_, topics)| topics);
        if topics.is_some_and(|topics| gossip.topics().any(|own| topics.contains(&own))) {
            self.disconnect_foreign(id, "an IPFS peer subscribes to the gossip of pop");
        }
    }

    /// Disconnects the IPFS peers that are idle, and those above the budget.
    pub(super) fn trim_ipfs_peers(&mut self, now: Instant) {
        let Some(idle) = self.ipfs.config.as_ref().map(|config| config.idle) else { return };
        while let Some(peer) = self.least_used(idle, now) {
            self.close_ipfs_peer(peer);
        }
        self.make_room(0, now);
    }

    /// Disconnects unused peers until `wanted` more connections fit into the budget. Above the budget, also disconnects those
    /// in use, the newest first. Returns whether the connections fit already.
    fn make_room(&mut self, wanted: usize, now: Instant) -> bool {
        let budget = self.ipfs_budget();
        loop {
            let staying = self.ipfs.peers.iter().filter(|(id, _)| !self.ipfs.closing.contains(id));
            let used = connections(staying.clone().map(|(_, peer)| peer)) + self.ipfs_dials().count();
            let newest =
                staying.max_by_key(|(_, peer)| peer.since).map(|(id, _)| *id).filter(|_| used > budget);
            let is_full = used + wanted > budget;
            match is_full.then(|| self.least_used(GRACE, now).or(newest)).flatten() {
                Some(peer) => self.close_ipfs_peer(peer),
                None => break,
            }
        }
        connections(self.ipfs.peers.values()) + self.ipfs_dials().count() + wanted <= budget
    }

    /// Returns the number of connections that IPFS peers may have. It shrinks so that another node can always connect.
    fn ipfs_budget(&self) -> usize {
        let Some(config) = &self.ipfs.config else { return 0 };
        let is_public = self.listening.borrow().reachability == Reachability::Public;
        let inbound = self.limits.established.saturating_sub(self.limits.reserved_outgoing);
        let free = usize::try_from(inbound)
            .unwrap_or(usize::MAX)
            .saturating_sub(connections(self.peers.values()) + 1);
        free.min(if is_public { config.connections } else { config.connections_behind_nat })
    }

    /// Returns the peer that has been unused for the longest time, if that is at least `idle`.
    fn least_used(&mut self, idle: Duration, now: Instant) -> Option<PeerId> {
        let (streams, ipfs) = (&self.swarm.behaviour().streams, &mut self.ipfs);
        for (id, peer) in &ipfs.peers {
            if peer.connections.iter().any(|connection| streams.has_outbound_streams(connection.id)) {
                ipfs.last_used.insert(*id, now);
            }
        }
        let staying = ipfs.last_used.iter().filter(|(id, _)| !ipfs.closing.contains(id));
        let (id, last) = staying.min_by_key(|(_, last)| **last)?;
        (now.saturating_duration_since(*last) >= idle).then_some(*id)
    }

    /// Starts closing the connections to an IPFS peer.
    fn close_ipfs_peer(&mut self, peer: PeerId) {
        self.ipfs.closing.insert(peer);
        let _ = self.swarm.disconnect_peer_id(peer);
    }

    /// Returns whether a peer has a connection that is not being closed.
    fn is_usable(&mut self, peer: PeerId) -> bool {
        self.any_peer(&peer).is_some() && !self.ipfs.closing.contains(&peer)
    }

    /// Returns the IPFS peers that are being dialled.
    fn ipfs_dials(&self) -> impl Iterator<Item = PeerId> {
        self.dials.values().filter_map(|purpose| {
            if let DialPurpose::Ipfs { peer, .. } = purpose { Some(*peer) } else { None }
        })
    }
}

/// Returns the number of connections to these peers.
fn connections<'a>(peers: impl Iterator<Item = &'a ConnectedPeer>) -> usize {
    peers.map(|peer| peer.connections.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_second_has_more_than_ten_dials() {
        let (mut ipfs, start) = (IpfsPeers::default(), Instant::now());
        let mut allowed =
            |tries, ms| (0..tries).filter(|_| ipfs.try_dial(start + Duration::from_millis(ms))).count();
        assert_eq!([allowed(4, 0), allowed(99, 900), allowed(99, 1000), allowed(99, 1900)], [4, 6, 4, 6]);
    }
}
