//! Peer discovery: while an open node has few peers, it dials peers from its routing table, which keeps the gossip meshes
//! connected. The table is filled by connected peers, and at the start with those of the last run. In a private network,
//! the node also connects to its neighbours.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use libp2p::core::transport::ListenerId;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::behaviour::toggle::Toggle;
use libp2p::swarm::dial_opts::DialOpts;
use libp2p::swarm::{FromSwarm, NetworkBehaviour, NewListenAddr};
use libp2p::{Multiaddr, PeerId, mdns};

use super::Driver;
use crate::address::{is_loopback, is_public};
use crate::config::FeatureMode;
use crate::filtered::Filtered;
use crate::own_runtime::OwnRuntime;
use crate::remembered;

/// The interval between discovery rounds.
const PAUSE: Duration = Duration::from_secs(30);

/// Maximum number of peers to dial in one round. This avoids bursts of failing attempts if the table is outdated.
const DIALS_PER_ROUND: usize = 4;

/// Maximum number of peers up to which the node connects to all that it finds in the local network.
const MAX_WITH_LOCAL: usize = 64;

/// Returns whether to search the local network for nodes. In automatic mode, a node does this in a private network, but
/// not on a public server, whose neighbours belong to other operators.
fn uses_mdns(mode: FeatureMode, listening: &[Multiaddr]) -> bool {
    let is_public_ipv4 = |address: &Multiaddr| {
        is_public(address) && address.iter().any(|part| matches!(part, Protocol::Ip4(_)))
    };
    match mode {
        FeatureMode::Auto => !listening.iter().all(is_loopback) && !listening.iter().any(is_public_ipv4),
        FeatureMode::On => true,
        FeatureMode::Off => false,
    }
}

/// The time of the next search for new peers in the routing table.
#[derive(Default)]
pub(super) struct DiscoveryTimer {
    next: Option<Instant>,
}

impl DiscoveryTimer {
    /// Makes the next search for new peers due immediately.
    pub(super) fn reset(&mut self) {
        self.next = None;
    }
}

impl Driver {
    /// Starts to search the local network, if the configuration and the listen addresses allow it. Called once all
    /// listeners are ready.
    pub(super) fn start_local_discovery(&mut self) {
        let listening = self.listening.borrow().addresses.clone();
        if self.swarm.behaviour().mdns.is_enabled() || !uses_mdns(self.mdns, &listening) {
            return;
        }
        let search = mdns::tokio::Behaviour::new(mdns::Config::default(), *self.swarm.local_peer_id());
        match search
            .and_then(|search| Ok(Filtered::new(search, OwnRuntime(pop_task::RuntimeThread::start("mdns")?))))
        {
            Ok(mut search) => {
                // The behaviour answers with the addresses that it learns from these events.
                for addr in &listening {
                    let listener_id = ListenerId::next();
                    search.on_swarm_event(FromSwarm::NewListenAddr(NewListenAddr { listener_id, addr }));
                }
                self.swarm.behaviour_mut().mdns = Toggle::from(Some(search));
            }
            Err(error) => tracing::warn!(%error, "cannot search the local network for nodes"),
        }
    }

    /// Connects to nodes that were found in the local network.
    pub(super) fn on_mdns_event(&mut self, event: mdns::Event) {
        let mdns::Event::Discovered(found) = event else { return };
        for (peer, address) in found {
            tracing::debug!(%peer, %address, "found in the local network");
            self.dial_local(peer);
        }
    }

    /// Dials a node of the local network if it is not connected.
    fn dial_local(&mut self, peer: PeerId) {
        let is_wanted = self.mdns == FeatureMode::On || self.may_contact(&peer);
        if !is_wanted || self.peers.len() >= MAX_WITH_LOCAL || self.peers.contains_key(&peer) {
            return;
        }
        // Two nodes find each other at the same moment: see `needs_listen_port`.
        let options = DialOpts::peer_id(peer).allocate_new_port().build();
        // Fails if the peer is already being dialled, at all addresses that were found.
        let _ = self.swarm.dial(options);
    }

    /// Dials the nodes of the local network that are not connected. They are announced only once, so without this a failed
    /// attempt would be the last one.
    fn dial_local_peers(&mut self) {
        let Some(search) = self.swarm.behaviour().mdns.as_ref() else { return };
        let found: HashSet<PeerId> = search.discovered_nodes().copied().collect();
        for peer in found {
            self.dial_local(peer);
        }
    }

    /// Starts or ends the search of the local network after a change of the settings.
    pub(super) fn set_mdns_mode(&mut self, mode: FeatureMode) {
        self.mdns = mode;
        let listening = self.listening.borrow().addresses.clone();
        if !uses_mdns(mode, &listening) {
            self.swarm.behaviour_mut().mdns = Toggle::from(None);
        } else if self.pending_listeners.is_empty() {
            self.start_local_discovery();
        }
    }

    /// Returns whether the node contacts peers that are not named.
    fn is_open(&self) -> bool {
        self.swarm.behaviour().access.list().is_open()
    }

    /// Returns whether the node may contact a peer by itself.
    fn may_contact(&self, peer: &PeerId) -> bool {
        self.swarm.behaviour().access.list().may_contact(peer)
    }

    /// Adds the peers that were saved by the last run to the routing table, from which the node dials peers.
    pub(super) fn load_saved_peers(&mut self) {
        let Some(path) = self.peers_file.as_ref().filter(|_| self.is_open()) else { return };
        let remembered = match remembered::read_peers(path) {
            Ok(remembered) => remembered,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read the remembered peers");
                return;
            }
        };
        if let Some(kad) = self.swarm.behaviour_mut().kad.as_mut() {
            for (peer, address) in remembered {
                kad.add_address(&peer, address);
            }
        }
    }

    /// Saves the addresses of the connected peers for the next start. Keeps the saved ones if no peer is connected.
    pub(super) fn save_peers(&mut self) {
        let Some(path) = self.peers_file.clone().filter(|_| self.is_open()) else { return };
        let addresses = remembered::addresses_to_save(&self.peers);
        if addresses.is_empty() {
            return;
        }
        self.side_tasks.spawn_blocking(move || {
            if let Err(error) = remembered::write_peers(&path, &addresses) {
                tracing::warn!(path = %path.display(), %error, "cannot remember the connected peers");
            }
        });
    }

    /// Dials peers from the routing table if a round is due and the node has fewer peers than its target.
    pub(super) fn discover_peers(&mut self, now: Instant) {
        if self.peers.len() >= self.limits.target_peers || self.discovery.next.is_some_and(|next| next > now)
        {
            return;
        }
        self.discovery.next = Some(now + PAUSE);
        self.dial_local_peers();
        let known = self.unconnected_peers();
        if known.is_empty() || !self.is_open() {
            return;
        }
        for peer in known {
            self.dial_if_needed(peer);
        }
        if let Some(kad) = self.swarm.behaviour_mut().kad.as_mut() {
            // Fails only if the table is empty, and then there is no peer to query.
            let _ = kad.bootstrap();
        }
    }

    /// Dials a peer from the routing table if it is not connected and the node has fewer peers than its target.
    pub(super) fn dial_if_needed(&mut self, peer: PeerId) {
        if !self.is_open() || self.peers.len() >= self.limits.target_peers || self.peers.contains_key(&peer) {
            return;
        }
        let options = DialOpts::peer_id(peer);
        let addresses = self.known_addresses(peer);
        let options = if self.needs_listen_port(&addresses) { options } else { options.allocate_new_port() };
        if let Err(error) = self.swarm.dial(options.build()) {
            tracing::debug!(%peer, %error, "cannot dial a discovered peer");
        }
    }

    /// Returns the addresses of a peer in the routing table.
    fn known_addresses(&mut self, peer: PeerId) -> Vec<Multiaddr> {
        let Some(kad) = self.swarm.behaviour_mut().kad.as_mut() else { return Vec::new() };
        let Some(bucket) = kad.kbucket(peer) else { return Vec::new() };
        let entry = bucket.iter().find(|entry| *entry.node.key.preimage() == peer);
        entry.map(|entry| entry.node.value.iter().cloned().collect()).unwrap_or_default()
    }

    /// Returns up to [`DIALS_PER_ROUND`] peers from the routing table that are not connected.
    fn unconnected_peers(&mut self) -> Vec<PeerId> {
        let connected = &self.peers;
        let Some(kad) = self.swarm.behaviour_mut().kad.as_mut() else { return Vec::new() };
        let mut known = Vec::new();
        for bucket in kad.kbuckets() {
            known.extend(bucket.iter().map(|entry| *entry.node.key.preimage()));
        }
        known.retain(|peer| !connected.contains_key(peer));
        known.truncate(DIALS_PER_ROUND);
        known
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_private_networks_are_searched_automatically() {
        let cases: [(&[&str], bool); 5] = [
            (&["/ip4/127.0.0.1/tcp/1", "/ip4/192.168.1.7/tcp/1"], true),
            (&["/ip4/192.168.1.7/tcp/1", "/ip6/2606:4700::1/tcp/1"], true),
            (&["/ip4/127.0.0.1/tcp/1"], false),
            (&["/ip4/10.0.0.1/tcp/1", "/ip4/1.2.3.4/tcp/1"], false),
            (&[], false),
        ];
        for (listening, expected) in cases {
            let listening: Vec<Multiaddr> = listening.iter().map(|text| text.parse().unwrap()).collect();
            assert_eq!(uses_mdns(FeatureMode::Auto, &listening), expected, "{listening:?}");
            assert!(uses_mdns(FeatureMode::On, &listening) && !uses_mdns(FeatureMode::Off, &listening));
        }
    }
}
