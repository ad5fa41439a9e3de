//! Recovery after this node or a peer has changed its network, or the machine was asleep.

use std::time::{Duration, Instant};

use futures::FutureExt;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::ConnectionId;
use libp2p::{Multiaddr, PeerId};
use tokio::sync::oneshot;

use super::Driver;
use crate::peers::ConnectedPeer;
use crate::ping::{EARLIER_CHECK_TIMEOUT, is_answered};
use crate::protocols::PING;

/// The time in which a peer must answer a ping after this node has changed its network. Longer than a retransmission over a
/// slow connection.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a connection counts as working after progress, so that the steps of one exchange need no pings.
const RECENT: Duration = Duration::from_secs(2);

/// Maximum number of concurrent checks: more than the default limit on connections. Without a check, dead connections are
/// closed after a minute.
const MAX_CHECKS: usize = 1024;

/// The result of a ping on a connection that may be dead.
pub(super) struct ConnectionCheck {
    peer: PeerId,
    connection: ConnectionId,
    has_answered: bool,
}

impl Driver {
    /// Checks all connections. Without this, dead ones would be detected only after a minute.
    pub(super) fn check_connections(&mut self, now: Instant) {
        tracing::info!("the network has changed; checking connections");
        self.bootstrap.retry_now(now);
        self.discovery.reset();
        // Also ends checks that were started before the change.
        self.checks.abort_all();
        let peers = self.peers.iter();
        let all = peers.flat_map(|(id, peer)| peer.connections.iter().map(|connection| (*id, connection.id)));
        for (peer, connection) in all.collect::<Vec<_>>() {
            self.check_connection(peer, connection, CHECK_TIMEOUT, now);
        }
    }

    /// Checks the connections to a peer that has just opened another one. It may have changed its network, and then streams on
    /// the earlier ones would fail. Until the peer answers, new streams use the new connection. A direct connection after a
    /// relayed one is the usual result of hole punching, so the relayed one is not checked then.
    pub(super) fn check_earlier_connections(&mut self, peer: PeerId, is_relayed: bool, now: Instant) {
        let Some(known) = self.peers.get(&peer) else { return };
        let earlier = known.connections.iter().filter(|connection| is_relayed || !connection.is_relayed);
        for connection in earlier.map(|connection| connection.id).collect::<Vec<_>>() {
            self.check_connection(peer, connection, EARLIER_CHECK_TIMEOUT, now);
        }
    }

    /// Sends `reply` as soon as a connection to a peer is known to work. Drops it if the peer is not connected, or disconnects.
    pub(super) fn check_peer(&mut self, peer: PeerId, reply: oneshot::Sender<()>, now: Instant) {
        // First, because a ping through a relay would count as its traffic.
        self.check_relays(&self.peers.get(&peer).map(ConnectedPeer::addresses).unwrap_or_default(), now);
        self.check_idle_connections(peer, now);
        if self.is_responsive(peer) {
            let _ = reply.send(());
        } else if let Some(known) = self.peers.get_mut(&peer) {
            known.waiting.retain(|reply| !reply.is_closed());
            known.waiting.push(reply);
        }
    }

    /// Checks the connections to the relays in these addresses, because libp2p dials no relay that counts as connected.
    pub(super) fn check_relays(&mut self, addresses: &[Multiaddr], now: Instant) {
        // The data of relayed connections delays the ping, and does not count as progress of the connection to the relay.
        if self.has_relayed_streams() {
            return;
        }
        for address in addresses {
            for pair in address.iter().zip(address.iter().skip(1)) {
                if let (Protocol::P2p(relay), Protocol::P2pCircuit) = pair {
                    self.check_idle_connections(relay, now);
                }
            }
        }
    }

    /// Returns whether a peer has a connection on which no ping is waiting for its answer.
    pub(super) fn is_responsive(&self, peer: PeerId) -> bool {
        self.swarm.behaviour().streams.unchecked_connections(peer).next().is_some()
    }

    /// Checks the connections to a peer that have made no recent progress, unless the peer cannot answer pings.
    fn check_idle_connections(&mut self, peer: PeerId, now: Instant) {
        let identity = self.peers.get(&peer).and_then(|known| known.identity.borrow().clone());
        if self.ipfs.peers.contains_key(&peer)
            || identity.is_some_and(|identity| !identity.supports(PING.as_ref()))
        {
            return;
        }
        let streams = &self.swarm.behaviour().streams;
        let is_idle =
            |id: &ConnectionId| streams.activity(*id).is_some_and(|last| last.idle_time() >= RECENT);
        for connection in streams.unchecked_connections(peer).filter(is_idle).collect::<Vec<_>>() {
            self.check_connection(peer, connection, EARLIER_CHECK_TIMEOUT, now);
        }
    }

    /// Pings a peer over one of its connections. The timeout begins again whenever a stream makes progress.
    fn check_connection(&mut self, peer: PeerId, connection: ConnectionId, timeout: Duration, now: Instant) {
        let streams = &mut self.swarm.behaviour_mut().streams;
        let Some(activity) = streams.activity(connection).filter(|_| self.checks.len() < MAX_CHECKS).cloned()
        else {
            return;
        };
        let (reply, stream) = oneshot::channel();
        streams.open_ping(peer, connection, reply, now);
        let check = async move {
            let has_answered = tokio::select! {
                biased;
                answer = async { Some(is_answered(stream.await.ok()?.ok()?).await) } => answer == Some(true),
                () = activity.wait_until_idle(timeout) => false,
            };
            ConnectionCheck { peer, connection, has_answered }
        };
        self.checks.spawn(check.boxed());
    }

    /// Handles the result of a check: closes a connection without an answer, and dials the peer if it was the only one.
    pub(super) fn on_connection_checked(&mut self, check: &ConnectionCheck) {
        let &ConnectionCheck { peer, connection, has_answered } = check;
        let Some(known) = self.peers.get_mut(&peer) else { return };
        if has_answered {
            known.on_answered();
            self.swarm.behaviour_mut().streams.on_ping_answered(peer, connection);
            return;
        }
        if known.connections.iter().all(|known| known.id != connection) {
            return;
        }
        tracing::debug!(%peer, %connection, "closing a connection without an answer to a ping");
        self.replace_connection(peer, connection);
    }

    /// Closes a connection, and dials the peer if it was the only one.
    pub(super) fn replace_connection(&mut self, peer: PeerId, connection: ConnectionId) {
        let Some(known) = self.peers.get(&peer) else { return };
        let is_only = known.connections.len() == 1;
        let addresses = known.addresses();
        self.swarm.close_connection(connection);
        if is_only {
            let options = self.peer_dial_options(peer, addresses);
            if let Err(error) = self.swarm.dial(options) {
                tracing::debug!(%peer, %error, "cannot dial a peer again");
            }
        }
    }
}
