//! The limits for the connections that this node relays.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use libp2p::{Multiaddr, PeerId, relay};
use parking_lot::Mutex;

use super::config::FeatureMode;

/// The number of requests for a relayed connection that each connected peer may repeat for free. Clones share it.
///
/// libp2p allows a peer 30 requests, and then one every two minutes. It also counts those for a node that is offline, so a
/// client that waits for this node would be rejected when the node is back.
#[derive(Clone, Default)]
pub(super) struct CircuitRefunds(Arc<Mutex<HashMap<PeerId, u8>>>);

impl CircuitRefunds {
    /// Refunds a request of `peer` for a node that has no reservation.
    pub(super) fn add(&self, peer: PeerId) {
        let mut refunds = self.0.lock();
        let count = refunds.entry(peer).or_default();
        *count = count.saturating_add(1);
    }

    /// Removes the refunds of a peer that has disconnected.
    pub(super) fn remove_peer(&self, peer: &PeerId) {
        self.0.lock().remove(peer);
    }

    /// Uses a refund of `peer`. Returns false if it has none.
    fn try_use(&self, peer: &PeerId) -> bool {
        self.0.lock().get_mut(peer).filter(|count| **count > 0).map(|count| *count -= 1).is_some()
    }
}

/// Returns the limits for the connections that this node relays.
///
/// A node that relays automatically mainly helps others to connect directly. One that was configured as a relay has
/// more capacity, and also serves nodes that cannot connect directly.
pub(super) fn relay_limits(mode: FeatureMode, refunds: CircuitRefunds) -> relay::Config {
    let is_dedicated = mode == FeatureMode::On;
    let mut rates = relay::Config::default().circuit_src_rate_limiters;
    let is_allowed = move |peer: PeerId, address: &Multiaddr, now| {
        refunds.try_use(&peer) || rates.iter_mut().all(|rate| rate.try_next(peer, address, now))
    };
    relay::Config {
        max_reservations: if is_dedicated { 4096 } else { 128 },
        max_circuits: if is_dedicated { 512 } else { 32 },
        max_circuits_per_peer: 8,
        max_circuit_duration: Duration::from_secs(if is_dedicated { 6 * 3600 } else { 600 }),
        max_circuit_bytes: if is_dedicated { 4 << 30 } else { 64 << 20 },
        circuit_src_rate_limiters: vec![Box::new(is_allowed)],
        ..relay::Config::default()
    }
}

/// The connected peers that may not use this node as a relay. Clones share the set.
pub(super) type ExcludedPeers = Arc<Mutex<HashSet<PeerId>>>;

/// Makes a relay refuse reservations and connections of the excluded peers.
pub(super) fn exclude_peers(mut config: relay::Config, excluded: &ExcludedPeers) -> relay::Config {
    for limiters in [&mut config.reservation_rate_limiters, &mut config.circuit_src_rate_limiters] {
        let excluded = Arc::clone(excluded);
        limiters.insert(0, Box::new(move |peer: PeerId, _: &Multiaddr, _| !excluded.lock().contains(&peer)));
    }
    config
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn each_refund_allows_one_request_above_the_rate() {
        let (refunds, peer, now) = (CircuitRefunds::default(), PeerId::random(), Instant::now());
        let mut limiter =
            relay_limits(FeatureMode::Auto, refunds.clone()).circuit_src_rate_limiters.remove(0);
        let mut allowed = || (0..100).filter(|_| limiter.try_next(peer, &Multiaddr::empty(), now)).count();
        assert_eq!(allowed(), 30);
        refunds.add(peer);
        refunds.add(peer);
        refunds.add(PeerId::random());
        assert_eq!(allowed(), 2);
    }
}
