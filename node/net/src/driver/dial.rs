//! Connection attempts: on request, to bootstrap peers, and to providers.

use std::time::Instant;

use libp2p::multiaddr::Protocol;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::{Multiaddr, PeerId, swarm};
use tokio::sync::{mpsc, oneshot};

use super::Driver;
use crate::address::needs_listen_port;
use crate::bootstrap::{Index, peer_id_of};
use crate::error::DialError;
use crate::fallback_transport::is_rejection;
use crate::handle::IpfsDialRequest;

/// The reason for a connection attempt, and the receiver of its result.
pub(super) enum DialPurpose {
    Command(oneshot::Sender<Result<PeerId, DialError>>),
    /// A command with several addresses. If another peer answers first, libp2p ends the attempt, so it is repeated with those
    /// of `addresses` that remain.
    Connect {
        peer: PeerId,
        addresses: Vec<Multiaddr>,
        reply: oneshot::Sender<Result<PeerId, DialError>>,
    },
    Bootstrap(Index),
    /// A connection within the budget of IPFS peers.
    Ipfs(IpfsDial),
    /// A search for providers, which receives the peer if it is connected.
    Provider(mpsc::Sender<PeerId>),
}

/// A running dial of an IPFS peer.
pub(super) struct IpfsDial {
    pub(super) request: IpfsDialRequest,
    pub(super) since: Instant,
    /// Whether it is being ended to make room for another one.
    pub(super) is_aborted: bool,
}

impl Driver {
    /// Dials peers of the bootstrap list.
    pub(super) fn dial_bootstrap(&mut self, due: Vec<(Index, Multiaddr)>) {
        for (index, address) in due {
            if self.is_own(&address) {
                self.bootstrap.on_own_address(index);
                continue;
            }
            let options = self.dial_options(address);
            self.swarm.behaviour_mut().access.allow_bootstrap_dial(options.connection_id());
            self.start_dial(options, DialPurpose::Bootstrap(index));
        }
    }

    /// If the node has no peers, dials all bootstrap peers without waiting for their backoff.
    pub(super) fn dial_bootstrap_if_alone(&mut self) {
        if self.peers.is_empty() {
            let waiting = self.bootstrap.take_all_dials();
            self.dial_bootstrap(waiting);
        }
    }

    /// Dials an address, unless its peer is connected and responsive. The result is sent to `reply`.
    pub(super) fn dial(&mut self, address: Multiaddr, reply: oneshot::Sender<Result<PeerId, DialError>>) {
        if self.is_own(&address) {
            let _ = reply.send(Err(DialError::Itself));
            return;
        }
        match peer_id_of(&address) {
            Some(peer) if self.is_responsive(peer) => {
                let _ = reply.send(Ok(peer));
            }
            Some(_) | None => {
                self.check_relays(std::slice::from_ref(&address), Instant::now());
                self.start_dial(self.dial_options(address), DialPurpose::Command(reply));
            }
        }
    }

    /// Returns whether an address is this node's own. libp2p would filter it out and then report that there is no
    /// address.
    fn is_own(&self, address: &Multiaddr) -> bool {
        match peer_id_of(address) {
            Some(peer) => peer == *self.swarm.local_peer_id(),
            None => self.listening.borrow().addresses.contains(address),
        }
    }

    /// Dials a peer at the given and all other known addresses, unless it is connected and responsive. The result
    /// is sent to `reply`.
    pub(super) fn connect(
        &mut self,
        peer: PeerId,
        addresses: Vec<Multiaddr>,
        reply: oneshot::Sender<Result<PeerId, DialError>>,
    ) {
        if self.is_responsive(peer) {
            let _ = reply.send(Ok(peer));
            return;
        }
        if peer == *self.swarm.local_peer_id() {
            let _ = reply.send(Err(DialError::Itself));
            return;
        }
        self.check_relays(&addresses, Instant::now());
        let addresses = self.without_own(addresses);
        let options = self.peer_dial_options(peer, addresses.clone());
        self.start_dial(options, DialPurpose::Connect { peer, addresses, reply });
    }

    /// Dials a connected peer over TCP as well, if that is faster for a large transfer. The result is sent to `reply`.
    pub(super) fn dial_tcp(
        &mut self,
        peer: PeerId,
        is_lasting: bool,
        reply: oneshot::Sender<Result<PeerId, DialError>>,
    ) {
        let Some(address) = self.peers.get_mut(&peer).and_then(|known| known.take_tcp_address(is_lasting))
        else {
            let _ = reply.send(Ok(peer));
            return;
        };
        let options = DialOpts::peer_id(peer).condition(PeerCondition::Always).addresses(vec![address]);
        self.start_dial(options.allocate_new_port().build(), DialPurpose::Command(reply));
    }

    /// Returns the libp2p options for dialling a peer at the given and all other known addresses.
    pub(super) fn peer_dial_options(&self, peer: PeerId, addresses: Vec<Multiaddr>) -> DialOpts {
        let addresses = self.without_own(addresses);
        let needs_listen_port = self.needs_listen_port(&addresses);
        let options = DialOpts::peer_id(peer)
            .condition(PeerCondition::Always)
            .addresses(addresses)
            .extend_addresses_through_behaviour();
        if needs_listen_port { options } else { options.allocate_new_port() }.build()
    }

    /// Removes the listen addresses of this node. Two home networks often use the same private addresses, and this node would
    /// answer first, and so end the whole attempt.
    fn without_own(&self, mut addresses: Vec<Multiaddr>) -> Vec<Multiaddr> {
        addresses.retain(|address| !self.listening.borrow().addresses.contains(&without_peer_ids(address)));
        addresses
    }

    /// Returns the libp2p options for dialling a peer at only these addresses.
    fn exact_dial_options(&self, peer: PeerId, addresses: Vec<Multiaddr>) -> DialOpts {
        let needs_listen_port = self.needs_listen_port(&addresses);
        let options = DialOpts::peer_id(peer).condition(PeerCondition::Always).addresses(addresses);
        if needs_listen_port { options } else { options.allocate_new_port() }.build()
    }

    /// Returns the libp2p options for dialling an address, with or without a peer ID.
    fn dial_options(&self, address: Multiaddr) -> DialOpts {
        if let Some(peer) = peer_id_of(&address) {
            return self.exact_dial_options(peer, vec![address]);
        }
        let needs_listen_port = self.needs_listen_port(std::slice::from_ref(&address));
        let options = DialOpts::unknown_peer_id().address(address);
        if needs_listen_port { options } else { options.allocate_new_port() }.build()
    }

    /// Returns whether to dial any of these addresses from the listen port.
    pub(super) fn needs_listen_port(&self, addresses: &[Multiaddr]) -> bool {
        let listening = &self.listening.borrow().addresses;
        addresses.iter().any(|address| needs_listen_port(address, listening))
    }

    /// Starts a connection attempt.
    pub(super) fn start_dial(&mut self, options: DialOpts, purpose: DialPurpose) {
        let connection = options.connection_id();
        match self.swarm.dial(options) {
            Ok(()) => {
                self.dials.insert(connection, purpose);
            }
            Err(error) => self.on_dial_failed(purpose, &error),
        }
    }

    /// Reports a failed connection attempt to the caller or to the bootstrap list.
    pub(super) fn on_dial_failed(&mut self, purpose: DialPurpose, failure: &swarm::DialError) {
        let error = DialError::from_swarm(failure);
        match purpose {
            DialPurpose::Connect { peer, mut addresses, reply } => {
                if let swarm::DialError::WrongPeerId { address: wrong, .. } = failure {
                    addresses.retain(|address| without_peer_ids(address) != without_peer_ids(wrong));
                    if !addresses.is_empty() {
                        let options = self.exact_dial_options(peer, addresses.clone());
                        return self.start_dial(options, DialPurpose::Connect { peer, addresses, reply });
                    }
                }
                let _ = reply.send(Err(error));
            }
            DialPurpose::Ipfs(IpfsDial { request, is_aborted, .. }) => {
                // Another dial may have reached the peer.
                if !is_aborted && !self.swarm.is_connected(&request.peer) {
                    self.ipfs.fail_waiting(&request, &error, is_rejection(failure));
                }
                let silent = DialError::Unreachable { tried: "no answer".to_owned() };
                let _ = request.reply.send(Err(if is_aborted { silent } else { error }));
            }
            DialPurpose::Command(reply) => {
                let _ = reply.send(Err(error));
            }
            DialPurpose::Provider(_) => tracing::debug!(%error, "cannot connect to a provider"),
            DialPurpose::Bootstrap(index) if error == DialError::Itself => {
                self.bootstrap.on_own_address(index)
            }
            DialPurpose::Bootstrap(index) => {
                tracing::debug!(%error, "cannot connect to a bootstrap peer");
                self.bootstrap.on_failed(index, Instant::now(), rand::random());
            }
        }
    }
}

/// Returns an address without the peer IDs in it.
fn without_peer_ids(address: &Multiaddr) -> Multiaddr {
    address.iter().filter(|part| !matches!(part, Protocol::P2p(_))).collect()
}
