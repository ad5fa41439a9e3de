//! The neighbours that a client asks for small content.

use std::collections::HashSet;
use std::time::Duration;

use libp2p_identity::PeerId;

/// Maximum number of neighbours that are asked at once. All of them may send the content.
pub(super) const MAX_ASKED: usize = 4;
/// A neighbour is no longer asked after this many requests in a row whose content came from elsewhere.
pub(super) const MAX_MISSES: u8 = 16;
/// Maximum number of connected peers that are known to have the protocol. Further ones are not asked.
const MAX_CAPABLE: usize = 16_384;
/// A neighbour that has once answered within this time is so near that waiting for it delays a search very little.
const NEAR: Duration = Duration::from_millis(2);
/// How long a query waits for near neighbours, which may be busy.
pub(super) const HEAD_START: Duration = Duration::from_millis(5);

/// A neighbour that has recently sent small content for free.
#[derive(Clone, Copy, Debug)]
struct RecentProvider {
    peer: PeerId,
    /// The number of requests since its last delivery.
    misses: u8,
    is_near: bool,
}

/// The neighbours that are likely to have small content for free.
///
/// Only a deal adds one, and there is a deal only if none of the others has sent the content. So the list stays short if all
/// neighbours have the same content, and empty if content is large or has a price.
#[derive(Debug, Default)]
pub struct SmallProviders {
    /// The connected peers that have the protocol.
    capable: HashSet<PeerId>,
    /// The latest delivery comes first.
    recent: Vec<RecentProvider>,
}

impl SmallProviders {
    /// Records that a connected peer has the protocol.
    pub fn on_capable(&mut self, peer: PeerId) {
        if self.capable.len() < MAX_CAPABLE {
            self.capable.insert(peer);
        }
    }

    /// Forgets a peer that has disconnected or broken the protocol.
    pub fn remove(&mut self, peer: &PeerId) {
        self.capable.remove(peer);
        self.recent.retain(|known| known.peer != *peer);
    }

    /// Records that a peer has sent small content for free. It replaces the peer whose last delivery is the oldest.
    pub fn on_delivery(&mut self, peer: PeerId) {
        if !self.capable.contains(&peer) {
            return;
        }
        let is_near = self.recent.iter().any(|known| known.peer == peer && known.is_near);
        self.recent.retain(|known| known.peer != peer);
        self.recent.insert(0, RecentProvider { peer, misses: 0, is_near });
        self.recent.truncate(MAX_ASKED);
    }

    /// Records how long a peer has needed to answer a request.
    pub fn on_answer(&mut self, peer: &PeerId, latency: Duration) {
        for known in self.recent.iter_mut().filter(|known| known.peer == *peer) {
            known.is_near |= latency <= NEAR;
        }
    }

    /// Records that a peer was asked, and that the content comes from elsewhere.
    pub fn on_miss(&mut self, peer: &PeerId) {
        self.recent.retain_mut(|known| {
            known.misses = known.misses.saturating_add(u8::from(known.peer == *peer));
            known.misses < MAX_MISSES
        });
    }

    /// Returns the peers to ask.
    pub fn peers(&self) -> Vec<PeerId> {
        self.recent.iter().map(|known| known.peer).collect()
    }

    /// Returns how long a query by gossip waits for the answers of [`Self::peers`].
    pub fn head_start(&self) -> Duration {
        if self.recent.iter().all(|known| known.is_near) { HEAD_START } else { Duration::ZERO }
    }
}
