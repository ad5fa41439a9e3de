//! The table of IPFS peers, and their budget of connections and dials.
//!
//! They are not in the table of the other peers, so discovery, relays and the peers file do not know them. A peer that is
//! dialled for IPFS begins in this table, and all others in that one. Its identify message then decides where it belongs.

use std::collections::{HashMap, HashSet, VecDeque};
use std::num::NonZeroU8;
use std::time::{Duration, Instant};

use libp2p::PeerId;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};

use super::Driver;
use super::dial::{DialPurpose, IpfsDial};
use crate::address::{ip_address, is_public};
use crate::bootstrap::peer_id_of;
use crate::error::{DialError, OpenError};
use crate::event::NetEvent;
use crate::fallback_transport::DialStagger;
use crate::handle::IpfsDialRequest;
use crate::ipfs::IpfsConfig;
use crate::ipfs::addresses::relay_of;
use crate::peers::{ConnectedPeer, PeerRole, Peers};
use crate::reachability::Reachability;
use crate::relay_limits::ExcludedPeers;
use crate::reservations::RelayReservations;
use crate::streams::OpenReply;

/// In the long run, each connection of the budget allows one dial of a server in this time. A router remembers closed ones.
const DIAL_INTERVAL: Duration = Duration::from_secs(3);
/// The dials of this time can be used at once.
const DIAL_BURST: Duration = Duration::from_secs(60);
/// The number of addresses of a server that are dialled at the same time. Each one needs an entry in the table of a NAT.
const DIAL_CONCURRENCY: NonZeroU8 = NonZeroU8::new(2).expect("not zero");
/// The time after which a dial gives its place to one that waits, unless all are slow. Its handshakes take three round trips.
const SILENT_DIAL: Duration = Duration::from_secs(3);
/// How long a relayed connection may take to become a direct one. Kubo first tries to dial back for five seconds.
const PUNCH_TIMEOUT: Duration = Duration::from_secs(12);
/// How long a peer keeps its place after its last use even if another one waits, so that the next stream can be opened.
const GRACE: Duration = Duration::from_millis(500);
/// How long a peer that has got a block stays connected.
const READER_LIFETIME: Duration = Duration::from_secs(3600);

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
    /// When each peer last got a block.
    readers: HashMap<PeerId, Instant>,
    /// The peers whose connections are being closed.
    closing: HashSet<PeerId>,
    /// The requests that wait, those for providers first. Each has a caller with a timeout.
    pub(super) waiting: VecDeque<IpfsDialRequest>,
    /// The time until which the allowed dials are used up.
    dialled_until: Option<Instant>,
    /// The moving average of the time of successful dials.
    pub(super) dial_time: Duration,
    pub(super) reservations: RelayReservations,
    pub(super) stagger: DialStagger,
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
        self.readers.remove(id);
        self.closing.remove(id);
        self.peers.remove(id)
    }

    /// Records that a peer has got a block.
    pub(super) fn keep_reader(&mut self, peer: PeerId, now: Instant) {
        if self.peers.contains_key(&peer) {
            self.readers.insert(peer, now);
        }
    }

    /// Passes the error of a dial to the requests that wait for the same one, each of which would repeat it in turn.
    /// If a server `is_rejecting` connections, a request for it as a provider gets its own dial, which tries for longer.
    pub(super) fn fail_waiting(&mut self, failed: &IpfsDialRequest, error: &DialError, is_rejecting: bool) {
        for request in std::mem::take(&mut self.waiting) {
            let needs_own_dial = is_rejecting && request.is_provider && !failed.is_provider;
            if request.peer == failed.peer && request.addresses == failed.addresses && !needs_own_dial {
                let _ = request.reply.send(Err(error.clone()));
            } else {
                self.waiting.push_back(request);
            }
        }
    }

    /// Returns whether the rate allows another dial.
    fn may_dial(&self, now: Instant) -> bool {
        self.dialled_until.is_none_or(|until| until < now + DIAL_BURST)
    }

    fn count_dial(&mut self, budget: usize, now: Instant) {
        let cost = DIAL_INTERVAL / u32::try_from(budget.max(1)).unwrap_or(u32::MAX);
        self.dialled_until =
            Some((self.dialled_until.unwrap_or(now).max(now) + cost).min(now + 2 * DIAL_BURST));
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

    /// Queues the dial of an IPFS peer.
    pub(super) fn dial_ipfs(&mut self, request: IpfsDialRequest, now: Instant) {
        let waiting = &mut self.ipfs.waiting;
        waiting.insert(waiting.partition_point(|other| other.is_provider >= request.is_provider), request);
        // Otherwise the next tick does it for all of them.
        if waiting.len() == 1 {
            self.balance_ipfs_peers(now);
        }
    }

    /// Answers and starts the dials that wait, as far as the budget allows it, and makes room for the others.
    pub(super) fn balance_ipfs_peers(&mut self, now: Instant) {
        let budget = self.ipfs_budget();
        self.listening.send_if_modified(|known| std::mem::replace(&mut known.ipfs_budget, budget) != budget);
        let mut free =
            budget.saturating_sub(connections(self.ipfs.peers.values()) + self.ipfs_dials().count());
        let mut wanted = 0;
        let mut dialled: HashSet<_> = self.ipfs_dials().map(|dial| dial.request.peer).collect();
        for request in std::mem::take(&mut self.ipfs.waiting).into_iter().filter(|one| !one.reply.is_closed())
        {
            if let Some(answer) = self.answer_without_dial(&request, now) {
                let _ = request.reply.send(answer);
            } else if self.must_wait(&request, &dialled, now) {
                self.ipfs.waiting.push_back(request);
            } else if free == 0 {
                wanted += 1;
                self.ipfs.waiting.push_back(request);
            } else {
                free -= 1;
                dialled.insert(request.peer);
                self.ipfs.count_dial(budget, now);
                self.start_ipfs_dial(request, now);
            }
        }
        self.make_room(wanted, budget, now);
    }

    fn answer_without_dial(
        &mut self,
        request: &IpfsDialRequest,
        now: Instant,
    ) -> Option<Result<PeerId, DialError>> {
        let peer = request.peer;
        if self.is_usable(peer) {
            self.ipfs.last_used.entry(peer).and_modify(|last| *last = now);
            Some(Ok(peer))
        } else if peer == *self.swarm.local_peer_id() {
            Some(Err(DialError::Itself))
        } else if let Some(known) = self.ipfs.peers.get(&peer) {
            let has_failed = !self.ipfs.closing.contains(&peer) && !is_punching(known, now);
            has_failed.then_some(Err(DialError::OnlyRelayed))
        } else {
            request.addresses.is_empty().then_some(Err(DialError::NoAddress))
        }
    }

    /// Returns whether a request waits for the rate, or for a connection that is being opened, closed or made direct.
    fn must_wait(&self, request: &IpfsDialRequest, dialled: &HashSet<PeerId>, now: Instant) -> bool {
        let is_same = |dial: &IpfsDial| {
            dial.request.peer == request.peer && dial.request.addresses == request.addresses
        };
        !(request.is_provider || self.ipfs.may_dial(now))
            || self.ipfs.peers.contains_key(&request.peer)
            || (dialled.contains(&request.peer) && (!request.is_provider || self.ipfs_dials().any(is_same)))
    }

    fn start_ipfs_dial(&mut self, request: IpfsDialRequest, since: Instant) {
        let mut options = DialOpts::peer_id(request.peer)
            .condition(PeerCondition::Always)
            .addresses(request.addresses.clone());
        if !request.is_provider {
            options = options.override_dial_concurrency_factor(DIAL_CONCURRENCY);
        }
        if !self.needs_listen_port(&request.addresses) {
            options = options.allocate_new_port();
        }
        // Other servers can replace one that rejects the connection, unless all of them do.
        let mut entry_points = self.ipfs.config.iter().flat_map(|config| &config.bootstrap);
        let may_redial = request.is_provider
            || self.ipfs.peers.is_empty()
            || entry_points.any(|at| peer_id_of(at) == Some(request.peer));
        let purpose = DialPurpose::Ipfs(IpfsDial { request, since, is_aborted: false });
        // Kubo limits the new connections of an address, and counts those that lose the race.
        self.ipfs.stagger.clone().apply(may_redial, || self.start_dial(options.build(), purpose));
    }

    /// Moves an identified peer into the table for its role.
    pub(super) fn assign_role(&mut self, id: PeerId, role: PeerRole, now: Instant) {
        match role {
            PeerRole::Ipfs => {
                if let Some(peer) = self.peers.remove(&id) {
                    self.ipfs.insert(id, peer, now);
                    self.events.send_connection(NetEvent::Disconnected { peer: id });
                    self.balance_ipfs_peers(now);
                }
                if self.ipfs.peers.contains_key(&id) {
                    self.ipfs.identified.lock().insert(id);
                }
                self.keep_out_of_gossip(id);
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
        self.ipfs.readers.retain(|_, last| now < *last + READER_LIFETIME);
        self.unused_peers(idle, now).into_iter().for_each(|peer| self.close_ipfs_peer(peer));
        self.balance_ipfs_peers(now);
    }

    /// Ends silent and abandoned dials, and then unused connections, until `wanted` more fit into the budget. Above the budget,
    /// also disconnects peers that are in use, the newest first.
    fn make_room(&mut self, wanted: usize, budget: usize, now: Instant) {
        let staying = self.ipfs.peers.iter().filter(|(id, _)| !self.ipfs.closing.contains(id));
        let mut used = connections(staying.map(|(_, peer)| peer))
            + self.ipfs_dials().filter(|dial| !dial.is_aborted).count();
        if used + wanted <= budget {
            return;
        }
        for purpose in self.dials.values_mut() {
            if let DialPurpose::Ipfs(IpfsDial { request, since, is_aborted: is_aborted @ false }) = purpose
                && used + wanted > budget
                && (request.reply.is_closed() || now >= *since + SILENT_DIAL.max(2 * self.ipfs.dial_time))
                && !self.swarm.is_connected(&request.peer)
            {
                let _ = self.swarm.disconnect_peer_id(request.peer);
                *is_aborted = true;
                used -= 1;
            }
        }
        let mut unused = self.unused_peers(GRACE, now).into_iter();
        while used + wanted > budget {
            let staying =
                self.ipfs.peers.iter().filter(|(id, _)| used > budget && !self.ipfs.closing.contains(id));
            let newest = || staying.max_by_key(|(_, peer)| peer.since).map(|(id, _)| *id);
            let Some(peer) = unused.next().or_else(newest) else { break };
            used = used.saturating_sub(connections(self.ipfs.peers.get(&peer).into_iter()));
            self.close_ipfs_peer(peer);
        }
    }

    /// Returns whether this node listens on a public IPv4 address.
    pub(super) fn is_without_nat(&self) -> bool {
        let own = &self.listening.borrow().addresses;
        own.iter().any(|address| is_public(address) && ip_address(address).is_some_and(|ip| ip.is_ipv4()))
    }

    /// Returns the number of connections that IPFS peers may have. It shrinks so that another node can always connect.
    fn ipfs_budget(&self) -> usize {
        let Some(config) = &self.ipfs.config else { return 0 };
        let inbound = self.limits.established.saturating_sub(self.limits.reserved_outgoing);
        let free = usize::try_from(inbound)
            .unwrap_or(usize::MAX)
            .saturating_sub(connections(self.peers.values()) + 1);
        free.min(if self.is_without_nat() {
            config.connections_without_nat
        } else if self.listening.borrow().reachability == Reachability::Public {
            config.connections
        } else {
            config.connections_behind_nat
        })
    }

    /// Returns the peers that have been unused for at least `idle`, the longest first. Relays that are needed count as used,
    /// and so do the latest readers, up to half of the budget.
    fn unused_peers(&mut self, idle: Duration, now: Instant) -> Vec<PeerId> {
        let mut readers: Vec<_> = self.ipfs.readers.iter().map(|(id, last)| (*last, *id)).collect();
        readers.sort_unstable();
        let mut used: Vec<_> =
            readers.into_iter().rev().take(self.ipfs_budget() / 2).map(|(_, id)| id).collect();
        used.extend(self.ipfs.reservations.relays().filter(|_| self.needs_ipfs_relay()));
        used.extend(self.ipfs_dials().flat_map(|dial| &dial.request.addresses).filter_map(relay_of));
        let streams = &self.swarm.behaviour().streams;
        for (id, peer) in &self.ipfs.peers {
            if is_punching(peer, now) {
                used.extend(peer.connections.iter().filter_map(|known| relay_of(&known.remote)).chain([*id]));
            } else if peer.connections.iter().any(|connection| streams.has_outbound_streams(connection.id)) {
                used.push(*id);
            }
        }
        for id in used {
            self.ipfs.last_used.entry(id).and_modify(|last| *last = now);
        }
        let all = self.ipfs.last_used.iter().map(|(id, last)| (*last, *id));
        let mut unused: Vec<_> = all
            .filter(|(last, id)| {
                now.saturating_duration_since(*last) >= idle && !self.ipfs.closing.contains(id)
            })
            .collect();
        unused.sort_unstable_by_key(|(last, _)| *last);
        unused.into_iter().map(|(_, id)| id).collect()
    }

    /// Starts closing the connections to an IPFS peer.
    fn close_ipfs_peer(&mut self, peer: PeerId) {
        self.ipfs.closing.insert(peer);
        let _ = self.swarm.disconnect_peer_id(peer);
    }

    /// Returns whether a peer has a connection that is not being closed. IPFS peers accept no streams through relays.
    fn is_usable(&self, peer: PeerId) -> bool {
        let is_direct = self.ipfs.peers.get(&peer).is_some_and(|known| known.direct_connection().is_some());
        self.peers.contains_key(&peer) || (is_direct && !self.ipfs.closing.contains(&peer))
    }

    /// Returns the running dials of IPFS peers.
    fn ipfs_dials(&self) -> impl Iterator<Item = &IpfsDial> {
        self.dials
            .values()
            .filter_map(|purpose| if let DialPurpose::Ipfs(dial) = purpose { Some(dial) } else { None })
    }
}

/// Returns whether a peer is connected only through a relay, and may still get a direct connection.
fn is_punching(peer: &ConnectedPeer, now: Instant) -> bool {
    peer.direct_connection().is_none()
        && peer.connections.iter().any(|known| now < known.since + PUNCH_TIMEOUT)
}

/// Returns the number of connections to these peers.
fn connections<'a>(peers: impl Iterator<Item = &'a ConnectedPeer>) -> usize {
    peers.map(|peer| peer.connections.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_burst_the_rate_of_dials_follows_the_budget() {
        let (mut ipfs, start) = (IpfsPeers::default(), Instant::now());
        let allowed = [0, 1, 3600].map(|seconds| {
            let now = start + Duration::from_secs(seconds);
            std::iter::from_fn(|| ipfs.may_dial(now).then(|| ipfs.count_dial(60, now))).count()
        });
        assert_eq!(allowed, [1200, 20, 1200]);
    }
}
