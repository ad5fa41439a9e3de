//! The sender of the event channel, which never blocks the swarm.
//!
//! When the channel is full, connect and disconnect events wait in a bounded backlog. Everything else is dropped and
//! counted. Events that peers can trigger without limit (gossip, subscriptions, identify) must leave a quarter of the
//! channel free.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;

use super::counters::Counters;
use super::event::NetEvent;

/// Capacity of the backlog: a few events for each of 500 peers. When it is full, the oldest event is dropped.
const BACKLOG: usize = 4096;

/// The sender of the bounded channel for [`NetEvent`]s, with a backlog for connect and disconnect events.
pub(super) struct EventSender {
    sender: mpsc::Sender<NetEvent>,
    backlog: VecDeque<NetEvent>,
    counters: Arc<Counters>,
}

impl EventSender {
    pub(super) fn new(sender: mpsc::Sender<NetEvent>, counters: Arc<Counters>) -> Self {
        Self { sender, backlog: VecDeque::new(), counters }
    }

    /// Sends a connect or disconnect event, or adds it to the backlog if the channel is full.
    pub(super) fn send_connection(&mut self, event: NetEvent) {
        let event = if self.backlog.is_empty() {
            match self.sender.try_send(event) {
                Ok(()) | Err(TrySendError::Closed(_)) => return,
                Err(TrySendError::Full(event)) => event,
            }
        } else {
            event
        };
        if self.backlog.len() >= BACKLOG {
            self.backlog.pop_front();
            self.counters.count_event_dropped();
        }
        self.backlog.push_back(event);
    }

    /// Returns whether connect or disconnect events wait for space in the channel.
    pub(super) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Waits until the channel has capacity, and sends the oldest event of the backlog. Cancel safe.
    pub(super) async fn send_backlog(&mut self) {
        match self.sender.reserve().await {
            Ok(permit) => {
                if let Some(event) = self.backlog.pop_front() {
                    permit.send(event);
                }
            }
            // The receiver was dropped.
            Err(_) => self.backlog.clear(),
        }
    }

    /// Sends a gossip message. If the channel is nearly full, counts it as dropped and returns false.
    pub(super) fn send_gossip(&mut self, event: NetEvent) -> bool {
        let sent = self.try_send_with_reserve(event);
        if !sent {
            self.counters.count_gossip_dropped();
        }
        sent
    }

    /// Sends an event that may be lost. If the channel is nearly full, counts the event as dropped.
    pub(super) fn send_optional(&mut self, event: NetEvent) {
        if !self.try_send_with_reserve(event) {
            self.counters.count_event_dropped();
        }
    }

    /// Sends an event if more than a quarter of the channel is free, which leaves capacity for inbound streams. Returns
    /// false if it was dropped.
    fn try_send_with_reserve(&mut self, event: NetEvent) -> bool {
        let is_nearly_full = self.sender.capacity() <= self.sender.max_capacity() / 4;
        !is_nearly_full && self.backlog.is_empty() && self.sender.try_send(event).is_ok()
    }

    /// Sends an event with an inbound stream. If the channel is full, resets the stream and counts it.
    pub(super) fn send_stream(&mut self, event: NetEvent) {
        if !self.backlog.is_empty() || self.sender.try_send(event).is_err() {
            self.counters.count_stream_refused();
        }
    }
}

#[cfg(test)]
mod tests {
    use libp2p::PeerId;

    use super::*;

    fn sender(size: usize) -> (EventSender, mpsc::Receiver<NetEvent>, Arc<Counters>) {
        let (sender, events) = mpsc::channel(size);
        let counters = Arc::new(Counters::default());
        (EventSender::new(sender, Arc::clone(&counters)), events, counters)
    }

    fn subscribed() -> NetEvent {
        NetEvent::Subscribed { peer: PeerId::random(), topic: "t".to_owned() }
    }

    #[test]
    fn optional_events_leave_a_quarter_of_the_channel_free() {
        let (mut sender, events, counters) = sender(8);
        for _ in 0..8 {
            sender.send_optional(subscribed());
        }
        assert_eq!((events.len(), counters.events_dropped()), (6, 2));
        assert!(!sender.send_gossip(subscribed()));
        assert_eq!(counters.gossip_dropped(), 1);
    }

    #[tokio::test]
    async fn connection_events_are_buffered_in_order_for_a_slow_consumer() {
        let (mut sender, mut events, counters) = sender(4);
        let peers: Vec<PeerId> = (0..BACKLOG + 5).map(|_| PeerId::random()).collect();
        for peer in &peers {
            sender.send_connection(NetEvent::Connected { peer: *peer });
        }
        assert!(sender.has_backlog());
        assert_eq!(counters.events_dropped(), 1, "four in the channel, the oldest of the backlog lost");
        let mut received = Vec::new();
        while let Ok(NetEvent::Connected { peer }) = events.try_recv() {
            received.push(peer);
            if sender.has_backlog() {
                sender.send_backlog().await;
            }
        }
        assert_eq!(received[..4], peers[..4]);
        assert_eq!(received[4..], peers[5..]);
    }
}
