//! Changes of the settings while the network runs.

use std::time::Instant;

use libp2p::PeerId;

use super::Driver;
use super::dial::DialPurpose;
use crate::access::direct_ip;
use crate::config::PeerSettings;

impl Driver {
    /// Applies new settings, and disconnects the peers that they do not permit.
    pub(super) fn apply_settings(&mut self, settings: PeerSettings, now: Instant) {
        self.dials.retain(|_, purpose| !matches!(purpose, DialPurpose::Bootstrap(_)));
        self.bootstrap.replace(&settings.bootstrap, *self.swarm.local_peer_id(), now);
        let access = self.swarm.behaviour().access.list().clone();
        access.set_rules(settings.allow, settings.block);
        access.set_open(settings.is_open);
        access.set_bootstrap_peers(self.bootstrap.known_peers().collect());
        let mut refused: Vec<PeerId> = Vec::new();
        for (id, peer) in self.peers.iter().chain(&self.ipfs.peers) {
            self.bootstrap.on_connected(*id);
            if access.check_peer(id, peer.addresses().first().and_then(direct_ip)).is_err() {
                refused.push(*id);
            }
        }
        for peer in refused {
            let _ = self.swarm.disconnect_peer_id(peer);
        }
        self.set_relay_mode(settings.relay);
        self.set_upnp_mode(settings.upnp);
        self.set_mdns_mode(settings.mdns);
    }
}
