//! The bootstrap list: peers that the node stays connected to, with exponential backoff between attempts.
//!
//! A state machine without I/O: the caller passes in events and the current time, and receives the addresses to dial.

use std::time::{Duration, Instant};

use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};

/// The delay after the first failure: long enough for a daemon to restart.
const MIN_BACKOFF: Duration = Duration::from_secs(2);

/// The maximum delay, and so the maximum time until the node reconnects to a peer that is back online.
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// The maximum delay while the node has no peers, or has lost all of its relays.
const MAX_BACKOFF_ALONE: Duration = Duration::from_secs(5);

/// The index of an entry in the bootstrap list.
pub(super) type Index = usize;

/// The configured bootstrap peers, with their connection states.
pub(super) struct BootstrapList {
    entries: Vec<BootstrapPeer>,
}

/// A configured bootstrap peer, with its address and connection state.
struct BootstrapPeer {
    address: Multiaddr,
    peer: Option<PeerId>,
    state: DialState,
    /// The number of failures and disconnects since a pop node was last identified at this address.
    attempts: u32,
}

/// The connection state of a bootstrap peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DialState {
    Waiting {
        since: Instant,
        until: Instant,
    },
    Dialling,
    Connected,
    /// The address is this node's own and is never dialled.
    OwnAddress,
}

impl BootstrapList {
    /// Creates the list, without duplicates and addresses with this node's own peer ID.
    pub(super) fn new(addresses: &[Multiaddr], local: PeerId, now: Instant) -> Self {
        let mut entries: Vec<BootstrapPeer> = Vec::new();
        for address in addresses {
            let peer = peer_id_of(address);
            if peer == Some(local) || entries.iter().any(|entry| entry.address == *address) {
                continue;
            }
            let state = DialState::Waiting { since: now, until: now };
            entries.push(BootstrapPeer { address: address.clone(), peer, state, attempts: 0 });
        }
        Self { entries }
    }

    /// Replaces the addresses, which changes their indexes. Those that stay keep the IDs that their peers had.
    pub(super) fn replace(&mut self, addresses: &[Multiaddr], local: PeerId, now: Instant) {
        let before = std::mem::replace(self, Self::new(addresses, local, now));
        for entry in &mut self.entries {
            let known = before.entries.iter().find(|known| known.address == entry.address);
            entry.peer = entry.peer.or(known.and_then(|known| known.peer));
        }
    }

    /// Returns the addresses that are due to be dialled, and marks them as being dialled. Delays are short if
    /// `is_isolated` is true.
    pub(super) fn take_due_dials(&mut self, now: Instant, is_isolated: bool) -> Vec<(Index, Multiaddr)> {
        let ends = |since: Instant, until: Instant| {
            if is_isolated { until.min(since + MAX_BACKOFF_ALONE) } else { until }
        };
        self.start_dialling(|since, until| ends(since, until) <= now)
    }

    /// Returns the IDs of the bootstrap peers, as far as they are known.
    pub(super) fn known_peers(&self) -> impl Iterator<Item = PeerId> {
        self.entries.iter().filter_map(|entry| entry.peer)
    }

    /// Returns whether any bootstrap peer is being dialled or waits for its first attempt.
    pub(super) fn is_starting(&self) -> bool {
        self.entries.iter().any(|entry| match entry.state {
            DialState::Waiting { .. } => entry.attempts == 0,
            DialState::Dialling => true,
            DialState::Connected | DialState::OwnAddress => false,
        })
    }

    /// Returns all bootstrap peers that are neither connected nor being dialled, even if their delay has not passed,
    /// and marks them as being dialled.
    pub(super) fn take_all_dials(&mut self) -> Vec<(Index, Multiaddr)> {
        self.start_dialling(|_, _| true)
    }

    /// Makes the next attempt for all waiting bootstrap peers due at `now`, because the network has changed.
    pub(super) fn retry_now(&mut self, now: Instant) {
        for entry in &mut self.entries {
            if let DialState::Waiting { .. } = entry.state {
                entry.state = DialState::Waiting { since: now, until: now };
                entry.attempts = 0;
            }
        }
    }

    /// Marks the waiting bootstrap peers for which `is_due` returns true as being dialled, and returns them.
    fn start_dialling(&mut self, is_due: impl Fn(Instant, Instant) -> bool) -> Vec<(Index, Multiaddr)> {
        let mut due = Vec::new();
        for (index, entry) in self.entries.iter_mut().enumerate() {
            if matches!(entry.state, DialState::Waiting { since, until } if is_due(since, until)) {
                entry.state = DialState::Dialling;
                due.push((index, entry.address.clone()));
            }
        }
        due
    }

    /// Records that dialling a bootstrap address has reached this peer.
    pub(super) fn on_dialled(&mut self, index: Index, peer: PeerId) {
        if let Some(entry) = self.entries.get_mut(index) {
            entry.peer = Some(peer);
            entry.state = DialState::Connected;
        }
    }

    /// Records that dialling a bootstrap peer failed. `jitter` in `0.0..1.0` changes the delay by up to 20 %.
    pub(super) fn on_failed(&mut self, index: Index, now: Instant, jitter: f64) {
        if let Some(entry) = self.entries.get_mut(index) {
            entry.schedule_retry(now, jitter);
        }
    }

    /// Records that a bootstrap address is this node's own, so that it is never dialled again.
    pub(super) fn on_own_address(&mut self, index: Index) {
        if let Some(entry) = self.entries.get_mut(index) {
            entry.state = DialState::OwnAddress;
        }
    }

    /// Records that a peer is connected, regardless of which side dialled.
    pub(super) fn on_connected(&mut self, peer: PeerId) {
        for entry in self.entries_mut(peer) {
            if matches!(entry.state, DialState::Waiting { .. }) {
                entry.state = DialState::Connected;
            }
        }
    }

    /// Resets the backoff of a bootstrap peer that has been identified as a pop node.
    pub(super) fn on_identified(&mut self, peer: PeerId) {
        for entry in self.entries_mut(peer) {
            entry.attempts = 0;
        }
    }

    /// Records that the last connection to a bootstrap peer was closed, and schedules the next attempt.
    pub(super) fn on_disconnected(&mut self, peer: PeerId, now: Instant, jitter: f64) {
        for entry in self.entries_mut(peer).filter(|entry| entry.state == DialState::Connected) {
            entry.schedule_retry(now, jitter);
        }
    }

    /// Returns the entries of the bootstrap list for a peer.
    fn entries_mut(&mut self, peer: PeerId) -> impl Iterator<Item = &mut BootstrapPeer> {
        self.entries.iter_mut().filter(move |entry| entry.peer == Some(peer))
    }
}

impl BootstrapPeer {
    /// Schedules the next attempt to dial the bootstrap peer, with exponential backoff.
    fn schedule_retry(&mut self, now: Instant, jitter: f64) {
        let doubled = MIN_BACKOFF.saturating_mul(2_u32.saturating_pow(self.attempts.min(16)));
        let pause = doubled.min(MAX_BACKOFF).mul_f64(0.8 + 0.4 * jitter.clamp(0.0, 1.0));
        self.attempts = self.attempts.saturating_add(1);
        self.state = DialState::Waiting { since: now, until: now + pause };
    }
}

/// Returns the peer ID at the end of an address.
pub(super) fn peer_id_of(address: &Multiaddr) -> Option<PeerId> {
    match address.iter().last() {
        Some(Protocol::P2p(peer)) => Some(peer),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVEN: f64 = 0.5;

    fn address(text: &str) -> Multiaddr {
        text.parse().unwrap()
    }

    #[test]
    fn own_address_and_duplicates_are_dropped() {
        let (local, now) = (PeerId::random(), Instant::now());
        let plain = address("/ip4/192.0.2.1/tcp/1");
        let own = plain.clone().with(Protocol::P2p(local));
        let mut list = BootstrapList::new(&[plain.clone(), plain.clone(), own], local, now);
        assert_eq!(list.take_due_dials(now, false), [(0, plain)]);
        assert_eq!(list.take_due_dials(now, false), [], "an entry being dialled is not due");
        list.on_own_address(0);
        assert_eq!(list.take_due_dials(now + MAX_BACKOFF * 2, false), []);
    }

    #[test]
    fn backoff_doubles_up_to_ten_minutes_with_twenty_percent_jitter() {
        let mut now = Instant::now();
        let mut list = BootstrapList::new(&[address("/ip4/192.0.2.1/tcp/1")], PeerId::random(), now);
        for pause in [2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600] {
            assert_eq!(list.take_due_dials(now, false).len(), 1);
            list.on_failed(0, now, EVEN);
            assert_eq!(
                list.take_due_dials(now + Duration::from_secs(pause) - Duration::from_millis(1), false),
                []
            );
            now += Duration::from_secs(pause) + Duration::from_millis(1);
        }
        assert_eq!(list.take_due_dials(now, false).len(), 1);
        list.on_failed(0, now, 0.0);
        assert_eq!(list.take_due_dials(now + Duration::from_secs(481), false).len(), 1);
    }

    #[test]
    fn only_identifying_a_peer_resets_the_backoff() {
        let (peer, now) = (PeerId::random(), Instant::now());
        let mut list = BootstrapList::new(&[address("/ip4/192.0.2.1/tcp/1")], PeerId::random(), now);
        let second = Duration::from_secs(1);
        list.take_due_dials(now, false);
        list.on_dialled(0, peer);
        list.on_disconnected(peer, now, EVEN);
        assert_eq!(list.take_due_dials(now + 3 * second, false).len(), 1);
        list.on_dialled(0, peer);
        list.on_disconnected(peer, now, EVEN);
        assert_eq!(
            list.take_due_dials(now + 3 * second, false),
            [],
            "the pause after the second disconnect is four seconds"
        );
        assert_eq!(list.take_due_dials(now + 5 * second, false).len(), 1);
        list.on_dialled(0, peer);
        list.on_identified(peer);
        list.on_disconnected(peer, now, EVEN);
        assert_eq!(list.take_due_dials(now + 3 * second, false).len(), 1);
    }

    #[test]
    fn an_already_connected_peer_is_not_dialled() {
        let (peer, now) = (PeerId::random(), Instant::now());
        let entry = address("/ip4/192.0.2.1/tcp/1").with(Protocol::P2p(peer));
        let mut list = BootstrapList::new(&[entry], PeerId::random(), now);
        list.on_connected(peer);
        assert_eq!(list.take_due_dials(now, false), []);
        list.on_disconnected(peer, now, EVEN);
        assert_eq!(list.take_due_dials(now + Duration::from_secs(3), false).len(), 1);
    }

    #[test]
    fn backoff_without_peers_is_at_most_five_seconds_and_skipped_on_demand() {
        let mut now = Instant::now();
        let mut list = BootstrapList::new(&[address("/ip4/192.0.2.1/tcp/1")], PeerId::random(), now);
        for _ in 0..10 {
            assert_eq!(list.take_due_dials(now, true).len(), 1);
            list.on_failed(0, now, EVEN);
            now += MAX_BACKOFF_ALONE;
        }
        list.take_due_dials(now, true);
        list.on_failed(0, now, EVEN);
        assert_eq!(
            list.take_due_dials(now + MAX_BACKOFF_ALONE, false),
            [],
            "the short backoff applies only without peers"
        );
        assert_eq!(list.take_all_dials().len(), 1);
        assert_eq!(list.take_all_dials(), [], "the entry is already being dialled");
    }
}
