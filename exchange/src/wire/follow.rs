//! Messages of the [`crate::wire::FOLLOW`] protocol, in which a publisher and its followers exchange the latest version of a
//! name, and each other's addresses.

use libp2p_identity::{Keypair, PeerId};
use multiaddr::Multiaddr;
use pop_dag::Cid;
use pop_units::{ByteCount, PricePerByte};
use serde::{Deserialize, Serialize};

use crate::wire::query::too_long_error;
use crate::wire::signature::{self, SignatureError};
use crate::wire::{AccessProof, limit};

/// A prefix of the signed bytes, which makes the signatures invalid in other protocols.
const DOMAIN: &[u8] = b"/pop/follow/1.0.0 signature\n";
/// The maximum size of an IPNS record in bytes. One that points to a CID has about 400.
const MAX_RECORD: usize = 1500;
/// The maximum size of an address in bytes. With it, the contacts of a message fit into a control frame.
const MAX_ADDRESS: usize = 200;
/// The maximum length of the URL of a gateway.
const MAX_URL: usize = 270;
/// The maximum number of contacts in a message.
pub const MAX_CONTACTS: usize = 24;

/// A version of a name, with the terms of its copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Version {
    /// The root.
    pub root: Cid,
    /// The total size of its blocks, each counted once.
    pub size: ByteCount,
    /// The lowest price at which a follower may sell it.
    pub price: PricePerByte,
    /// The IPNS record that points the name to the root.
    #[serde(with = "serde_bytes")]
    pub record: Vec<u8>,
}

/// A publisher's statement of what the followers of a name should keep. Unlike an IPNS record, it does not expire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Announcement {
    /// The key of the IPNS name.
    #[serde(with = "crate::wire::id::peer")]
    pub name: PeerId,
    /// An announcement with a higher number replaces this one.
    pub sequence: u64,
    /// `None` if the name was removed, or its content is no longer public.
    pub version: Option<Version>,
}

/// An [`Announcement`] with the signature of the publisher's node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignedAnnouncement {
    /// The announcement.
    pub announcement: Announcement,
    /// The signature over a prefix and the canonical DAG-CBOR of `announcement`.
    #[serde(with = "serde_bytes")]
    pub signature: Vec<u8>,
}

impl SignedAnnouncement {
    /// Signs an announcement with the key of the publisher.
    ///
    /// # Errors
    /// The key cannot sign.
    pub fn sign(announcement: Announcement, key: &Keypair) -> Result<Self, SignatureError> {
        let signature = signature::sign(DOMAIN, &announcement, key.public().to_peer_id(), key)?;
        Ok(Self { announcement, signature })
    }

    /// Checks the limits and the signature.
    ///
    /// # Errors
    /// The record is too long, or `publisher` has not signed the announcement.
    pub fn verify(&self, publisher: PeerId) -> Result<(), SignatureError> {
        let len = self.announcement.version.as_ref().map_or(0, |version| version.record.len());
        if len > MAX_RECORD {
            return Err(too_long_error("record", len, MAX_RECORD).into());
        }
        signature::verify(DOMAIN, &self.announcement, publisher, &self.signature)
    }
}

/// A publisher or follower, with its addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Contact {
    /// Its ID.
    #[serde(with = "crate::wire::id::peer")]
    pub peer: PeerId,
    /// The addresses at which it can be dialled, best first.
    pub addresses: Vec<Multiaddr>,
}

impl Contact {
    /// Creates a contact with those addresses that are within the limits.
    pub fn new(peer: PeerId, mut addresses: Vec<Multiaddr>) -> Self {
        addresses.retain(|address| address.len() <= MAX_ADDRESS);
        addresses.truncate(limit::REPLY_ADDRS);
        Self { peer, addresses }
    }

    /// Returns the stored form, which is DAG-CBOR.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_ipld_dagcbor::to_vec(self).expect("bytes are always written")
    }

    /// Reads the stored form. Returns `None` for anything else.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        serde_ipld_dagcbor::from_slice(bytes).ok()
    }
}

/// What a node knows about a name. The request and the reply have this form; a node without the invitation does not reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FollowMessage {
    /// The key of the IPNS name.
    #[serde(with = "crate::wire::id::peer")]
    pub name: PeerId,
    /// The proof that the sender has the invitation. It is valid only for this sender and receiver.
    pub proof: AccessProof,
    /// The newest announcement that the sender has.
    pub latest: Option<SignedAnnouncement>,
    /// The addresses of the sender.
    pub addresses: Vec<Multiaddr>,
    /// Other nodes with the invitation.
    pub contacts: Vec<Contact>,
    /// The gateway of a follower. Only the publisher gets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<GatewayOffer>,
    /// Whether the sender has stopped following.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_left: bool,
}

/// A follower's offer to deliver the blocks of a site to browsers. Nothing in it is checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GatewayOffer {
    /// The origin of its gateway.
    pub url: String,
    /// The bytes that its copies for the publisher have delivered.
    pub delivered: ByteCount,
}

impl GatewayOffer {
    /// Returns whether the URL is short, and has only visible ASCII characters.
    pub fn is_plain(&self) -> bool {
        self.url.len() <= MAX_URL && self.url.bytes().all(|byte| byte.is_ascii_graphic())
    }
}
