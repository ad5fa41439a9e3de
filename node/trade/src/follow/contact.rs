//! The exchange of announcements and addresses between a publisher and its followers.

use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use pop_exchange::follow::Schedule;
use pop_exchange::wire::FOLLOW;
use pop_exchange::wire::follow::{Contact, FollowMessage, GatewayOffer, MAX_CONTACTS};
use pop_net::{PeerId, Stream, dialable_addresses};
use tokio::time::{sleep_until, timeout};

use super::{FeedStatus, Follows, LiveFeed};
use crate::shared::{ANSWER_TIMEOUT, RemotePeer, Shared, request, send_last, split_stream};

/// The time for connecting to a peer and getting its reply.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(20);
/// The same for the last message of a follower, for which its owner waits.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Handles a substream of a node that may have the invitation. Without a valid proof, it learns nothing.
pub(super) async fn on_stream(follows: Follows, peer: RemotePeer, stream: Stream) {
    let (mut reader, writer) = split_stream(stream);
    let Ok(message) = reader.read_message::<FollowMessage>(ANSWER_TIMEOUT).await else { return };
    let Some(live) = follows.get(&message.name) else { return };
    if on_message(&follows, &live, peer.id, message) {
        let reply = to_message(&follows, &live, peer.id).await;
        send_last(reader, writer, &reply).await;
    }
}

/// Exchanges news with each contact at once, and repeats that at intervals. Never returns.
pub(super) async fn keep_in_touch(follows: &Follows, live: &LiveFeed) {
    let mut status = live.status.subscribe();
    let mut running = FuturesUnordered::new();
    let mut schedule = Schedule::new(live.feed().publisher);
    loop {
        let news = {
            let status = status.borrow_and_update();
            (status.feed.sequence(), status.changes)
        };
        let peers = candidates(&follows.0.shared, live).await;
        for peer in schedule.start_due(&peers, news, Instant::now()) {
            running.push(async move { (peer, exchange(follows, live, peer).await) });
        }
        tokio::select! {
            Some((peer, is_answered)) = running.next() => schedule.on_finished(&peer, is_answered, Instant::now()),
            _ = status.changed() => {}
            () = sleep_until(schedule.next_due(Instant::now()).into()) => {}
        }
    }
}

/// Asks the publisher for the latest version, or all others if it does not answer. Returns whether the publisher has answered.
pub(super) async fn refresh(follows: &Follows, live: &LiveFeed) -> bool {
    let publisher = live.feed().publisher;
    if exchange(follows, live, publisher).await {
        return true;
    }
    let others = candidates(&follows.0.shared, live).await.into_iter().filter(|peer| *peer != publisher);
    join_all(others.map(|peer| exchange(follows, live, peer))).await;
    false
}

/// Tells the publisher of a removed name that this node has left, if it can be reached. Cancel safe.
pub(super) async fn take_leave(follows: &Follows, live: &LiveFeed) {
    let _ = timeout(LEAVE_TIMEOUT, exchange(follows, live, live.feed().publisher)).await;
}

/// Tells the other sides of the node who follows an own name.
pub(super) fn note_followers(shared: &Shared, status: &FeedStatus) {
    if status.feed.space.is_none() {
        let followers = status.contacts.list().iter().map(|known| known.peer).collect();
        shared.followers.lock().insert(status.feed.name, followers);
    }
}

/// Returns the contacts. A follower that has heard of no version yet also asks the connected nodes that its owner has named.
async fn candidates(shared: &Shared, live: &LiveFeed) -> Vec<PeerId> {
    let FeedStatus { feed, contacts, .. } = live.status.borrow().clone();
    let mut peers: Vec<_> = contacts.list().iter().map(|known| known.peer).collect();
    if feed.space.is_some() && feed.latest().is_none() {
        let connected = shared.net.peers().await.unwrap_or_default().into_iter().map(|known| known.peer);
        peers.extend(connected.filter(|peer| shared.is_named(peer) && contacts.get(peer).is_none()));
    }
    peers
}

/// Tells a peer what this node knows, and learns what it knows. Returns whether it has answered with the invitation.
async fn exchange(follows: &Follows, live: &LiveFeed, peer: PeerId) -> bool {
    let shared = &follows.0.shared;
    let addresses = live.status.borrow().contacts.get(&peer).map(|known| known.addresses.clone());
    let ask = async {
        let is_contact = addresses.is_some();
        shared.net.connect(peer, addresses.unwrap_or_default()).await.ok()?;
        let stream = shared.net.open_stream(peer, FOLLOW).await.ok()?;
        let mut message = to_message(follows, live, peer).await;
        if !is_contact {
            message.contacts.clear();
        }
        request::<FollowMessage>(stream, &message, ANSWER_TIMEOUT).await.ok()
    };
    let reply = timeout(EXCHANGE_TIMEOUT, ask).await.ok().flatten();
    reply.is_some_and(|reply| on_message(follows, live, peer, reply))
}

/// Returns what this node tells a peer about a name.
async fn to_message(follows: &Follows, live: &LiveFeed, peer: PeerId) -> FollowMessage {
    let shared = &follows.0.shared;
    let listening = shared.net.listeners().await.unwrap_or_default();
    let own = Contact::new(shared.net.local_peer_id(), dialable_addresses(&[], &listening));
    let FeedStatus { feed, contacts, gateway, .. } = live.status.borrow().clone();
    let gateway = match gateway.filter(|_| peer == feed.publisher) {
        Some(url) => {
            Some(GatewayOffer { url, delivered: follows.delivered().await.remove(&peer).unwrap_or_default() })
        }
        None => None,
    };
    let others = contacts.list().iter().filter(|known| known.peer != peer);
    FollowMessage {
        name: feed.name,
        proof: feed.proof(&own.peer, &peer),
        latest: feed.latest().cloned(),
        addresses: own.addresses,
        contacts: others.take(MAX_CONTACTS).cloned().collect(),
        gateway,
        has_left: live.removed.is_cancelled() && feed.space.is_some(),
    }
}

/// Learns from the message of a peer. Returns false, and changes nothing, if the peer has no invitation.
fn on_message(follows: &Follows, live: &LiveFeed, peer: PeerId, message: FollowMessage) -> bool {
    let shared = &follows.0.shared;
    let feed = live.feed();
    let local = shared.net.local_peer_id();
    if !feed.is_valid_proof(&message.proof, &peer, &local) {
        return false;
    }
    live.status.send_modify(|status| {
        if message.latest.is_some_and(|latest| status.feed.on_announcement(&latest)) {
            follows.0.announced.notify_one();
        }
        status.has_heard = true;
        let known = status.contacts.get(&peer).map(|known| known.addresses.clone());
        let is_new = known.is_none();
        let mut addresses = message.addresses;
        if peer == feed.publisher {
            // The address in the invitation may be one that the publisher does not know as its own.
            let earlier = known.unwrap_or_default().into_iter().filter(|old| !addresses.contains(old));
            let earlier: Vec<_> = earlier.collect();
            addresses.extend(earlier);
        }
        status.contacts.on_heard(Contact::new(peer, addresses), &feed.publisher);
        if local == feed.publisher {
            if message.has_left {
                status.contacts.on_left(&peer);
            }
            status.changes = status.changes.wrapping_add(u64::from(is_new));
            let FeedStatus { offers, contacts, .. } = status;
            offers.retain(|other, _| *other != peer && contacts.get(other).is_some());
            let offer = message.gateway.filter(|offer| offer.is_plain() && !message.has_left);
            offers.extend(offer.map(|offer| (peer, offer)));
            note_followers(shared, status);
        } else {
            let others = message.contacts.into_iter().take(MAX_CONTACTS).filter(|other| other.peer != local);
            others.for_each(|other| status.contacts.on_named(other));
        }
    });
    true
}
