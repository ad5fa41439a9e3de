//! The results of the methods for following a name.

use pop_units::ByteCount;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::CidText;

/// How far a follower is with the latest version of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FollowState {
    /// No node has told the latest version yet.
    Waiting,
    /// The latest version is arriving.
    Fetching,
    /// The node keeps the latest version.
    Complete,
    /// The latest version exceeds the space. An earlier one stays.
    TooLarge,
    /// The publisher has removed the name, or its content is no longer public.
    Ended,
}

results! {
    /// An invitation to follow a name.
    pub struct CommunityInvitation {
        /// The publisher's word for the name.
        pub name: String,
        /// The invitation, `popfollow1…`.
        pub invitation: String,
    }

    /// A name of this node that has an invitation.
    pub struct CommunityEntry {
        /// The name of its key.
        pub name: String,
        /// The host of the site whose deploys it follows.
        pub site: Option<String>,
        /// The version that its followers keep. Null while it is withdrawn.
        pub root: Option<CidText>,
        /// The peer IDs of the nodes that have used the invitation.
        pub followers: Vec<String>,
        /// The followers of a public site that offer a gateway to its visitors.
        pub volunteers: Vec<VolunteerEntry>,
    }

    /// A follower that offers to deliver the large files of a site to browsers.
    pub struct VolunteerEntry {
        /// Its peer ID.
        pub peer_id: String,
        /// The URL of its gateway, as it has sent it.
        pub url: String,
        /// Whether it has passed its last check for the current version, so that browsers use it.
        pub passed: bool,
        /// The time of that check, in seconds since 1970.
        pub checked_s: Option<u64>,
        /// Why it has failed.
        pub problem: Option<String>,
        /// Its own estimate of what it has delivered of all content of this node.
        #[schemars(with = "u64")]
        pub delivered: ByteCount,
    }

    /// A name that this node follows.
    pub struct FollowEntry {
        /// The publisher's word for the name.
        pub name: String,
        /// The IPNS name, like `k51…`.
        pub ipns_name: String,
        /// The peer ID of the publisher.
        pub publisher: String,
        /// The size of the largest version that the node keeps.
        #[schemars(with = "u64")]
        pub space: ByteCount,
        /// The state.
        pub state: FollowState,
        /// The version that the node keeps completely.
        pub root: Option<CidText>,
        /// The latest version that it knows.
        pub latest: Option<CidText>,
        /// The size of the latest version.
        #[schemars(with = "u64")]
        pub size: ByteCount,
        /// The bytes that the running or last fetch has received, since the start of the node.
        #[schemars(with = "u64")]
        pub received: ByteCount,
        /// Why the last attempt has failed. The node tries again.
        pub problem: Option<String>,
        /// The URL at which this node offers the blocks of a site to its visitors.
        pub gateway: Option<String>,
        /// An estimate of what all copies for the publisher have delivered.
        #[schemars(with = "u64")]
        pub delivered: ByteCount,
    }

    /// The names that this node follows.
    pub struct FollowList {
        /// The names.
        pub follows: Vec<FollowEntry>,
    }
}
