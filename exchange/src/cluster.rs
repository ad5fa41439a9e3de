//! The nodes of a cluster that share one cache, and which of them keep a root.
//!
//! Rendezvous hashing ranks the members for each root, and the first one owns it: it retrieves missing content for all
//! members, and keeps it like content of its own. The others keep only copies, which are evicted first. When a member joins
//! or leaves, the owner changes only for the roots that the member owns. All members compute the same ranks without asking
//! each other. If they see different members for a while, some content is retrieved twice, and nothing else happens.
//!
//! Owners are chosen among the members of one place. Other places are asked only for what they have stored.
//!
//! A member that does not answer is not asked again for a while, so a node that hangs delays few requests.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, Instant};

use libp2p_identity::PeerId;
use pop_dag::Cid;

/// The maximum number of members that are asked for content before it is retrieved from elsewhere.
const MAX_SOURCES: usize = 3;
/// The maximum number of other places that are asked after them.
const MAX_PLACES: usize = 8;
/// How long a member is not asked after it did not answer. The time doubles with each further failure.
const MIN_PAUSE: Duration = Duration::from_secs(2);
/// The maximum of this time.
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// The number of uses after which the second-ranked member keeps its copy like the owner. Each further one needs this many
/// times as many.
const POPULAR: u32 = 16;
/// The maximum number of members that keep a root in this way. Copies that are evicted first are not limited.
const MAX_OWNERS: u32 = 3;

/// The node for which content is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester {
    /// This node, for itself or for its clients.
    Local,
    /// Another member, which has asked this node as the owner.
    Member,
}

/// A member to ask for content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Source {
    /// The member.
    pub peer: PeerId,
    /// Whether it may retrieve missing content. Otherwise, it sends only what it has stored.
    pub may_retrieve: bool,
}

/// What this node does with content that it has received from another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// Keep it like other content, because this node owns it.
    Owned,
    /// Evict it first, unless it has been used this many times. Without a number, however often it is used.
    Copy(Option<u32>),
}

/// A connected member.
#[derive(Clone, Copy, Debug, Default)]
struct Member {
    /// The number of consecutive requests without an answer.
    failures: u32,
    /// Until when the member is not asked.
    paused_until: Option<Instant>,
}

/// The members of a cluster as this node sees them.
#[derive(Clone, Debug)]
pub struct Cluster {
    local: PeerId,
    /// The IDs of all nodes that can belong to the cluster.
    allowed: HashSet<PeerId>,
    connected: BTreeMap<PeerId, Member>,
    /// The places of the members and of this node. Those without one share the place with the empty name.
    places: HashMap<PeerId, String>,
}

impl Cluster {
    /// Creates a cluster without other members. `allowed` are the IDs of all nodes that can belong to it.
    pub fn new(local: PeerId, allowed: impl IntoIterator<Item = PeerId>) -> Self {
        let allowed = allowed.into_iter().filter(|peer| *peer != local).collect();
        Self { local, allowed, connected: BTreeMap::new(), places: HashMap::new() }
    }

    /// Adds a member, or moves a member or this node to another place.
    pub fn set_member(&mut self, peer: PeerId, place: String) {
        self.allowed.extend(Some(peer).filter(|peer| *peer != self.local));
        self.places.insert(peer, place);
    }

    /// Removes a member.
    pub fn remove_member(&mut self, peer: &PeerId) {
        self.allowed.remove(peer);
        self.connected.remove(peer);
        self.places.remove(peer);
    }

    /// Returns whether any other node can belong to the cluster.
    pub fn has_members(&self) -> bool {
        !self.allowed.is_empty()
    }

    /// Returns whether a member is in the place of this node.
    pub fn is_near(&self, peer: &PeerId) -> bool {
        self.place(peer) == self.place(&self.local)
    }

    /// Returns whether a peer belongs to the cluster.
    pub fn is_member(&self, peer: &PeerId) -> bool {
        self.allowed.contains(peer)
    }

    /// Returns the connected members, without this node.
    pub fn connected(&self) -> impl Iterator<Item = PeerId> {
        self.connected.keys().copied()
    }

    /// Records that a peer has connected. Does nothing if it does not belong to the cluster.
    pub fn on_connected(&mut self, peer: PeerId) {
        if self.is_member(&peer) {
            self.connected.entry(peer).or_default();
        }
    }

    /// Records that the last connection to a peer was closed.
    pub fn on_disconnected(&mut self, peer: &PeerId) {
        self.connected.remove(peer);
    }

    /// Records that a member has answered.
    pub fn on_answer(&mut self, peer: &PeerId) {
        if let Some(member) = self.connected.get_mut(peer) {
            *member = Member::default();
        }
    }

    /// Records that a member did not answer in time. It is not asked for a while.
    pub fn on_silence(&mut self, peer: &PeerId, now: Instant) {
        if let Some(member) = self.connected.get_mut(peer) {
            let pause = MIN_PAUSE.saturating_mul(2_u32.saturating_pow(member.failures));
            member.failures = member.failures.saturating_add(1);
            member.paused_until = Some(now + pause.min(MAX_PAUSE));
        }
    }

    /// Returns whether a member is not asked, because it did not answer.
    pub fn is_paused(&self, peer: &PeerId, now: Instant) -> bool {
        self.connected.get(peer).and_then(|member| member.paused_until).is_some_and(|until| until > now)
    }

    /// Returns the members to ask for missing content, in this order. This node then retrieves what none of them sends.
    pub fn sources(&self, root: &Cid, requester: Requester, now: Instant) -> Vec<Source> {
        let mut may_retrieve = requester == Requester::Local;
        let mut sources = Vec::new();
        for peer in self.ranked(root, now) {
            if peer == self.local {
                // Those after this node may still have copies, for example from before this node joined.
                may_retrieve = false;
            } else {
                sources.push(Source { peer, may_retrieve });
            }
        }
        sources.truncate(MAX_SOURCES);
        let mut places = HashSet::from([self.place(&self.local)]);
        let owners =
            self.ranked_everywhere(root, now).into_iter().filter(|peer| places.insert(self.place(peer)));
        sources.extend(owners.take(MAX_PLACES).map(|peer| Source { peer, may_retrieve: false }));
        sources
    }

    /// Returns what this node does with the content of another member.
    pub fn retention(&self, root: &Cid, now: Instant) -> Retention {
        let rank = self.ranked(root, now).iter().position(|peer| *peer == self.local);
        match rank.and_then(|rank| u32::try_from(rank).ok()) {
            None | Some(0) => Retention::Owned,
            Some(rank) if rank < MAX_OWNERS => Retention::Copy(Some(POPULAR.saturating_pow(rank))),
            Some(_) => Retention::Copy(None),
        }
    }

    /// Returns this node and the members of its place that can be asked, in the order in which they keep a root.
    pub fn ranked(&self, root: &Cid, now: Instant) -> Vec<PeerId> {
        self.ranked_everywhere(root, now).into_iter().filter(|peer| self.is_near(peer)).collect()
    }

    /// Returns the members of [`Self::ranked`], and then those of the other places.
    pub fn ranked_everywhere(&self, root: &Cid, now: Instant) -> Vec<PeerId> {
        let mut ranked: Vec<_> = self
            .connected()
            .filter(|peer| !self.is_paused(peer, now))
            .chain([self.local])
            .map(|peer| ((!self.is_near(&peer), rank_key(root, &peer)), peer))
            .collect();
        ranked.sort_unstable();
        ranked.into_iter().map(|(_, peer)| peer).collect()
    }

    fn place(&self, peer: &PeerId) -> &str {
        self.places.get(peer).map_or("", String::as_str)
    }
}

/// Returns the position of a member in the order for a root: the lowest one owns it.
///
/// All members must compute the same value, so the function must not change: FNV-1a over multihash and peer ID, then the
/// finalizer of splitmix64.
fn rank_key(root: &Cid, peer: &PeerId) -> u64 {
    // Both versions of a CID have the same multihash.
    let bytes = root.hash().digest().iter().copied().chain(peer.to_bytes());
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}
