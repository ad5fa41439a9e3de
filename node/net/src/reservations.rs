//! Reservations on relays, through which peers can reach a node behind a NAT.
//!
//! A state machine without I/O: the caller passes in events and the time, and starts and closes the listeners.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use libp2p::PeerId;
use libp2p::core::transport::ListenerId;

/// The number of relays that are used at the same time. The node stays reachable if one fails.
const MAX_RELAYS: usize = 2;

/// The time after which a relay that has refused a reservation is asked again.
const RETRY: Duration = Duration::from_secs(60);

/// A reservation that ends earlier than this counts as a rejection, unless its connection was closed.
const MIN_DURATION: Duration = Duration::from_secs(60);

/// The time after which a reservation ends if the node does not need it. Relays usually grant an hour, and libp2p renews a
/// reservation after three quarters of its time.
const UNNEEDED_AFTER: Duration = Duration::from_secs(30 * 60);

/// Maximum number of relays that are remembered because they have refused a reservation.
const MAX_REFUSALS: usize = 64;

/// The reservations of this node at relays, and the relays that have rejected one.
#[derive(Default)]
pub(super) struct RelayReservations {
    active: Vec<RelayReservation>,
    refused_until: HashMap<PeerId, Instant>,
    /// Whether a reservation has ended.
    has_ended_one: bool,
}

/// A requested or granted reservation at a relay. It ends with the connection to the relay.
struct RelayReservation {
    relay: PeerId,
    listener: ListenerId,
    /// When it was requested.
    since: Instant,
    /// Whether libp2p may renew it too late.
    is_outdated: bool,
    /// Whether its connection closes or has closed.
    is_ending: bool,
}

impl RelayReservations {
    /// Returns the relay to ask for the next reservation, or `None` if there are enough.
    pub(super) fn next_relay(
        &mut self,
        relays: impl IntoIterator<Item = PeerId>,
        now: Instant,
    ) -> Option<PeerId> {
        if self.active.len() >= MAX_RELAYS {
            return None;
        }
        self.refused_until.retain(|_, until| *until > now);
        relays.into_iter().find(|relay| {
            !self.refused_until.contains_key(relay)
                && !self.active.iter().any(|active| active.relay == *relay)
        })
    }

    /// Records that this node has asked a relay for a reservation.
    pub(super) fn add_requested(&mut self, relay: PeerId, listener: ListenerId, now: Instant) {
        let requested =
            RelayReservation { relay, listener, since: now, is_outdated: false, is_ending: false };
        self.active.push(requested);
    }

    /// Records that a relay has rejected a reservation, so that this node does not ask it again for some time.
    pub(super) fn record_rejection(&mut self, relay: PeerId, now: Instant) {
        if self.refused_until.len() < MAX_REFUSALS {
            self.refused_until.insert(relay, now + RETRY);
        }
    }

    /// Handles the end of a libp2p listener, and removes its reservation. Returns false if it does not belong to a
    /// reservation.
    pub(super) fn remove_listener(&mut self, listener: ListenerId, is_refused: bool, now: Instant) -> bool {
        let Some(index) = self.active.iter().position(|active| active.listener == listener) else {
            return false;
        };
        let ended = self.active.swap_remove(index);
        self.has_ended_one = true;
        let is_short = now.saturating_duration_since(ended.since) < MIN_DURATION;
        if !ended.is_ending && (is_refused || is_short) {
            self.record_rejection(ended.relay, now);
        }
        true
    }

    /// Records that the connection to a relay closes or has closed. That ends the reservation, and is no rejection.
    pub(super) fn on_connection_closing(&mut self, relay: PeerId) {
        self.refused_until.remove(&relay);
        for reservation in self.active.iter_mut().filter(|active| active.relay == relay) {
            reservation.is_ending = true;
        }
    }

    /// Records that the clock of this machine was set. Until then, libp2p may have calculated a wrong time for renewals.
    pub(super) fn on_clock_changed(&mut self) {
        for reservation in &mut self.active {
            reservation.is_outdated = true;
        }
    }

    /// Returns the relays whose reservations must end, because they may be renewed too late, or are not needed.
    pub(super) fn due_relays(&self, is_needed: bool, now: Instant) -> Vec<PeerId> {
        let is_due = |active: &&RelayReservation| {
            let is_old = now.saturating_duration_since(active.since) >= UNNEEDED_AFTER;
            !active.is_ending && (active.is_outdated || (!is_needed && is_old))
        };
        self.active.iter().filter(is_due).map(|active| active.relay).collect()
    }

    /// Returns whether there were reservations, and all have ended.
    pub(super) fn has_lost_all(&self) -> bool {
        self.has_ended_one && self.active.is_empty()
    }

    /// Returns the relays at which a reservation was requested or granted.
    pub(super) fn relays(&self) -> impl Iterator<Item = PeerId> {
        self.active.iter().map(|active| active.relay)
    }

    /// Returns whether a reservation was requested or granted.
    pub(super) fn has_reservation(&self) -> bool {
        !self.active.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_relays_are_used_and_refusals_are_retried_later() {
        let mut reservations = RelayReservations::default();
        let relays: Vec<PeerId> = (0..4).map(|_| PeerId::random()).collect();
        let listeners: Vec<ListenerId> = relays.iter().map(|_| ListenerId::next()).collect();
        let now = Instant::now();
        let next = |reservations: &mut RelayReservations, now| reservations.next_relay(relays.clone(), now);
        assert_eq!(next(&mut reservations, now), Some(relays[0]));
        reservations.add_requested(relays[0], listeners[0], now);
        assert!(reservations.remove_listener(listeners[0], true, now));
        assert_eq!(next(&mut reservations, now), Some(relays[1]));
        reservations.add_requested(relays[1], listeners[1], now);
        reservations.add_requested(relays[2], listeners[2], now);
        assert_eq!(next(&mut reservations, now), None, "two are enough");
        reservations.on_connection_closing(relays[1]);
        assert!(reservations.remove_listener(listeners[1], false, now));
        assert_eq!(next(&mut reservations, now), Some(relays[1]), "the connection was lost");
        assert_eq!(next(&mut reservations, now + RETRY), Some(relays[0]));
        assert!(!reservations.remove_listener(listeners[3], false, now));
        assert!(reservations.has_reservation());
    }

    #[test]
    fn a_relay_that_ends_reservations_early_is_not_asked_again_immediately() {
        let mut reservations = RelayReservations::default();
        let (relay, now) = (PeerId::random(), Instant::now());
        for (duration, expected) in [(Duration::ZERO, None), (MIN_DURATION, Some(relay))] {
            let (listener, start) = (ListenerId::next(), now + 2 * RETRY);
            reservations.add_requested(relay, listener, start);
            assert!(reservations.remove_listener(listener, false, start + duration));
            assert_eq!(reservations.next_relay([relay], start + duration), expected);
            // The order in which libp2p reports the end of the connection and of the reservation is not defined.
            reservations.on_connection_closing(relay);
            assert_eq!(reservations.next_relay([relay], start + duration), Some(relay));
        }
    }

    #[test]
    fn reservations_end_if_they_are_not_needed_or_the_clock_was_set() {
        let mut reservations = RelayReservations::default();
        let (relay, now) = (PeerId::random(), Instant::now());
        reservations.add_requested(relay, ListenerId::next(), now);
        assert_eq!(reservations.due_relays(false, now), [], "the node may need it again soon");
        assert_eq!(reservations.due_relays(true, now + UNNEEDED_AFTER), []);
        assert_eq!(reservations.due_relays(false, now + UNNEEDED_AFTER), [relay]);
        reservations.on_clock_changed();
        assert_eq!(reservations.due_relays(true, now), [relay]);
        reservations.on_connection_closing(relay);
        assert_eq!(reservations.due_relays(true, now), []);
    }

    #[test]
    fn all_reservations_are_lost_from_the_end_of_the_last_one_until_the_next_request() {
        let mut reservations = RelayReservations::default();
        let (listeners, now) = ([ListenerId::next(), ListenerId::next()], Instant::now());
        assert!(!reservations.has_lost_all(), "there has never been a relay");
        for listener in listeners {
            reservations.add_requested(PeerId::random(), listener, now);
        }
        for (listener, expected) in listeners.into_iter().zip([false, true]) {
            reservations.remove_listener(listener, false, now);
            assert_eq!(reservations.has_lost_all(), expected);
        }
        reservations.add_requested(PeerId::random(), ListenerId::next(), now);
        assert!(!reservations.has_lost_all());
    }

    #[test]
    fn refusals_are_bounded() {
        let mut reservations = RelayReservations::default();
        for _ in 0..1000 {
            reservations.record_rejection(PeerId::random(), Instant::now());
        }
        assert_eq!(reservations.refused_until.len(), MAX_REFUSALS);
    }
}
