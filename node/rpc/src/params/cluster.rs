//! The parameters of the methods for clusters.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

params! {
    growing:

    /// The cluster that this node joins.
    pub struct ClusterJoinParams {
        /// The ticket from a member.
        pub ticket: String,
        ..new()
        /// The name of this node. By default, the first label of its first domain, or its host name.
        pub name: Option<String>,
    }

    /// A member of the cluster.
    pub struct ClusterMemberParams {
        /// Its name or peer ID.
        pub member: String,
        ..new()
        /// Whether to remove it although another member is not connected, which can undo changes that only that member has.
        pub force: Option<bool>,
    }

    /// The role of the node that joins with a ticket.
    pub struct ClusterInviteParams {
        /// Its rights.
        pub role: ClusterRole,
        ..new()
    }

    /// The new role of a member.
    pub struct ClusterRoleParams {
        /// Its name or peer ID.
        pub member: String,
        /// Its rights.
        pub role: ClusterRole,
        ..new()
        /// Whether to limit it although another member is not connected, which can undo changes that only that member has.
        pub force: Option<bool>,
    }

    /// A change of the name for which the members answer DNS queries. Without a member, nothing changes.
    #[derive(Default)]
    pub struct ClusterDnsParams {
        ..default()
        /// The new name.
        pub name: Option<String>,
        /// Whether they no longer answer for any name.
        pub off: Option<bool>,
    }
}

params! {
    /// The rights of a member of a cluster.
    #[derive(Copy, Eq)]
    #[serde(rename_all = "snake_case")]
    #[non_exhaustive]
    pub enum ClusterRole {
        /// It may deploy, publish, invite and remove.
        All,
        /// It only serves: it caches, forwards, purges, answers DNS queries and orders certificates.
        Serve,
    }
}
