//! The rules for following a name: which announcement counts, what a follower does next, and whom it knows.

mod schedule;
#[cfg(test)]
mod tests;

use libp2p_identity::{Keypair, PeerId};
use pop_dag::Cid;
use pop_units::{ByteCount, PricePerByte};
use serde::{Deserialize, Serialize};

pub use self::schedule::{News, Schedule};
use crate::wire::follow::{Announcement, Contact, SignedAnnouncement, Version};
use crate::wire::{AccessKey, AccessProof, SignatureError};

/// A prefix of the hashed bytes, which makes the proofs invalid in other protocols.
const DOMAIN: &[u8] = b"/pop/follow/1.0.0 proof\n";
/// The maximum number of contacts that a node keeps for a name.
const MAX_KNOWN: usize = 128;

/// A name with an invitation, as its publisher or one of its followers stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Feed {
    /// The publisher's word for the name, such as `datasets`.
    pub label: String,
    /// The key of the IPNS name.
    #[serde(with = "crate::wire::peer_bytes")]
    pub name: PeerId,
    /// The node that signs the announcements.
    #[serde(with = "crate::wire::peer_bytes")]
    pub publisher: PeerId,
    /// The secret of the invitation. It is never sent to other nodes.
    pub secret: AccessKey,
    /// The size of the largest version that the follower keeps. `None` at the publisher.
    pub space: Option<ByteCount>,
    /// The roots for which the follower has a lease, oldest first.
    pub held: Vec<Cid>,
    latest: Option<SignedAnnouncement>,
    /// The root and the price that this node has announced last. A restored publisher learns newer ones from its followers.
    #[serde(default)]
    announced: Option<(Cid, PricePerByte)>,
}

/// What a follower does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FollowStep {
    /// Wait for the first announcement.
    Wait,
    /// Complete this version, and take its lease.
    Fetch(Version),
    /// End the lease of this root.
    Release(Cid),
    /// Nothing: the latest version exceeds the space, so the held one stays.
    TooLarge,
    /// Nothing: the publisher has withdrawn the name, and no lease is left.
    Ended,
    /// Nothing: the follower holds the latest version, and no other.
    Complete,
}

impl Feed {
    /// Creates a feed without an announcement, as the publisher has it. A follower also sets `space`.
    pub const fn new(label: String, name: PeerId, publisher: PeerId, secret: AccessKey) -> Self {
        Self { label, name, publisher, secret, space: None, held: Vec::new(), latest: None, announced: None }
    }

    /// Returns the newest announcement.
    pub const fn latest(&self) -> Option<&SignedAnnouncement> {
        self.latest.as_ref()
    }

    /// Returns the version of the newest announcement.
    pub fn version(&self) -> Option<&Version> {
        self.latest.as_ref()?.announcement.version.as_ref()
    }

    /// Returns the number of the newest announcement.
    pub fn sequence(&self) -> Option<u64> {
        self.latest.as_ref().map(|signed| signed.announcement.sequence)
    }

    /// Keeps an announcement from any peer, if it is for this name, newer, and signed by the publisher. Returns whether it is.
    pub fn on_announcement(&mut self, signed: &SignedAnnouncement) -> bool {
        let is_accepted = signed.announcement.name == self.name
            && Some(signed.announcement.sequence) > self.sequence()
            && signed.verify(self.publisher).is_ok();
        if is_accepted {
            self.latest = Some(signed.clone());
        }
        is_accepted
    }

    /// Signs a new announcement at the publisher, unless the newest one says the same.
    ///
    /// The number for another root is at least the time, so that it also grows after a restore from an old backup. The same root
    /// only gets the next number, and none if [`Self::newer_version`] is known. So a restore alone replaces no version.
    ///
    /// # Errors
    /// The key is not the publisher's, or the record is too long.
    pub fn announce(
        &mut self,
        version: Option<Version>,
        unix_millis: u64,
        key: &Keypair,
    ) -> Result<(), SignatureError> {
        let root = version.as_ref().map(|version| version.root);
        let terms = version.as_ref().map(|version| (version.root, version.price));
        let own_root = self.announced.map(|(root, _)| root);
        let is_changed = self.latest.is_none() || root != own_root;
        let is_behind = self.version().map(|latest| latest.root) != own_root;
        if !is_changed && (is_behind || self.version() == version.as_ref()) {
            return Ok(());
        }
        let next = self.sequence().map_or(0, |last| last.saturating_add(1));
        let sequence = if is_changed { next.max(unix_millis) } else { next };
        let signed = SignedAnnouncement::sign(Announcement { name: self.name, sequence, version }, key)?;
        signed.verify(self.publisher)?;
        self.latest = Some(signed);
        self.announced = terms;
        Ok(())
    }

    /// Returns the version that a restored publisher has announced after its backup, if its followers have told of one.
    pub fn newer_version(&self) -> Option<&Version> {
        self.version().filter(|latest| {
            self.space.is_none() && Some(latest.root) != self.announced.map(|(root, _)| root)
        })
    }

    /// Returns the price that a restored publisher has given to its own version after its backup, if its followers have told of one.
    pub fn newer_price(&self) -> Option<(Cid, PricePerByte)> {
        let (root, price) = self.announced?;
        self.version()
            .filter(|latest| latest.root == root && latest.price != price)
            .map(|latest| (root, latest.price))
    }

    /// Takes the newest announcement as this publisher's own, so that the next one replaces it.
    pub fn catch_up(&mut self) {
        self.announced = self.version().map(|latest| (latest.root, latest.price));
    }

    /// Returns the next step of a follower. An old version is released only when the latest one is held, or the name has ended.
    pub fn next_step(&self) -> FollowStep {
        let Some(signed) = &self.latest else { return FollowStep::Wait };
        let Some(version) = &signed.announcement.version else {
            return self.held.first().map_or(FollowStep::Ended, |root| FollowStep::Release(*root));
        };
        if self.held.contains(&version.root) {
            let old = self.held.iter().find(|root| **root != version.root);
            old.map_or(FollowStep::Complete, |root| FollowStep::Release(*root))
        } else if Some(version.size) > self.space {
            FollowStep::TooLarge
        } else {
            FollowStep::Fetch(version.clone())
        }
    }

    /// Returns the proof with which `sender` shows `receiver` that it has the invitation.
    pub fn proof(&self, sender: &PeerId, receiver: &PeerId) -> AccessProof {
        let mut proof = [0; 32];
        proof.copy_from_slice(self.keyed_hash(sender, receiver).as_bytes());
        AccessProof::new(proof)
    }

    /// Returns whether a proof is that of [`Self::proof`]. Compares in constant time.
    pub fn is_valid_proof(&self, proof: &AccessProof, sender: &PeerId, receiver: &PeerId) -> bool {
        self.keyed_hash(sender, receiver) == proof.as_bytes()[..]
    }

    /// Returns the stored form, which is DAG-CBOR.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_ipld_dagcbor::to_vec(self).expect("numbers, bytes and CIDs are always written")
    }

    /// Reads the stored form. Returns `None` if it is damaged.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        serde_ipld_dagcbor::from_slice(bytes).ok()
    }

    fn keyed_hash(&self, sender: &PeerId, receiver: &PeerId) -> blake2b_simd::Hash {
        // Peer IDs contain their lengths.
        let bytes = [DOMAIN, &self.name.to_bytes(), &sender.to_bytes(), &receiver.to_bytes()].concat();
        blake2b_simd::Params::new().hash_length(32).key(self.secret.as_bytes()).hash(&bytes)
    }
}

/// The other nodes with the invitation for a name. Those that were heard last come first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contacts(Vec<Contact>);

impl Contacts {
    /// Returns the contacts.
    pub fn list(&self) -> &[Contact] {
        &self.0
    }

    /// Returns the contact of a peer.
    pub fn get(&self, peer: &PeerId) -> Option<&Contact> {
        self.0.iter().find(|known| known.peer == *peer)
    }

    /// Records a peer that has proved to have the invitation, with the addresses that it has stated. In a full list, it
    /// replaces the peer that was silent for the longest time, but never `publisher`.
    pub fn on_heard(&mut self, contact: Contact, publisher: &PeerId) {
        self.0.retain(|known| known.peer != contact.peer);
        if self.0.len() >= MAX_KNOWN
            && let Some(last) = self.0.iter().rposition(|known| known.peer != *publisher)
        {
            self.0.remove(last);
        }
        self.0.insert(0, Contact::new(contact.peer, contact.addresses));
    }

    /// Forgets a peer that has stopped following.
    pub fn on_left(&mut self, peer: &PeerId) {
        self.0.retain(|known| known.peer != *peer);
    }

    /// Records a peer that another node has named, if it is new and there is room.
    pub fn on_named(&mut self, contact: Contact) {
        if self.0.len() < MAX_KNOWN && self.get(&contact.peer).is_none() {
            self.0.push(Contact::new(contact.peer, contact.addresses));
        }
    }
}
