//! The peers to which this node keeps its queues short, because visitors wait for small messages on the same connection.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use libp2p::PeerId;
use parking_lot::RwLock;

/// A set of peers. Only the node itself adds to it. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct PacedPeers(Arc<RwLock<HashMap<PeerId, LineCapacity>>>);

/// The bytes that may be on their way to a peer, as its last measurement has shown. Clones share it.
#[derive(Clone, Debug)]
pub struct LineCapacity(Arc<AtomicUsize>);

/// The answer to whether one connection is paced. By default, it never is.
#[derive(Clone, Debug, Default)]
pub(super) struct Pacing(Option<(PacedPeers, PeerId)>);

impl PacedPeers {
    /// Adds a peer, also for its open connections.
    pub(super) fn insert(&self, peer: PeerId) -> LineCapacity {
        if let Some(known) = self.0.read().get(&peer) {
            return known.clone();
        }
        self.0.write().entry(peer).or_insert_with(|| LineCapacity(Arc::new(usize::MAX.into()))).clone()
    }

    /// Returns the setting for a connection to a peer.
    pub(super) fn of(&self, peer: PeerId) -> Pacing {
        Pacing(Some((self.clone(), peer)))
    }
}

impl LineCapacity {
    /// Returns the number of bytes. Without a measurement, there is no limit.
    pub fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, bytes: u64) {
        self.0.store(usize::try_from(bytes).unwrap_or(usize::MAX), Ordering::Relaxed);
    }
}

impl Pacing {
    /// Returns the place for the measurements of the connection, if it must be paced.
    pub(super) fn wanted(&self) -> Option<LineCapacity> {
        let (peers, peer) = self.0.as_ref()?;
        peers.0.read().get(peer).cloned()
    }
}
