//! The results of the methods for sites.

use pop_units::ByteCount;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::CidText;

results! {
    /// A version of a site.
    pub struct SiteEntry {
        /// The host name of the site.
        pub site: String,
        /// The number of the version. Each deploy and each rollback gets the next one.
        pub version: u64,
        /// The directory with the files.
        pub root: CidText,
        /// The total size of the files.
        #[schemars(with = "u64")]
        pub size: ByteCount,
        /// When it became the current version, in seconds since 1970.
        pub time_s: u64,
        /// For a rollback, the version whose files it has.
        pub rollback_to: Option<u64>,
        /// Whether this node has all its files pinned.
        pub stored: bool,
        /// The URL of the site on the gateway of this node. Absent without a gateway.
        pub url: Option<String>,
    }

    /// The result of a deploy or a rollback.
    pub struct SiteChange {
        /// The current version.
        #[serde(flatten)]
        pub current: SiteEntry,
        /// Whether this version is new. Otherwise, the site already had these files.
        pub changed: bool,
        /// The other members of the cluster, and the backing store, that have the version with all its files.
        pub confirmed: Vec<String>,
        /// The members that do not have it yet. They fetch it as soon as they can.
        pub missing: Vec<String>,
        /// What the owner should know about the files and the members.
        pub warnings: Vec<String>,
    }

    /// The result of the removal of a site.
    pub struct SiteRemoval {
        /// The host name of the site.
        pub site: String,
        /// The other members of the cluster, and the backing store, that have recorded the removal.
        pub confirmed: Vec<String>,
        /// Those that have not recorded it yet.
        pub missing: Vec<String>,
    }
}

results! {
    growing:

    /// A name that redirects to a site.
    pub struct SiteAlias {
        /// The host name of the site.
        pub site: String,
        /// The host name that redirects to it.
        pub alias: String,
        /// The other members of the cluster, and the backing store, that have recorded it.
        pub confirmed: Vec<String>,
        /// Those that have not recorded it yet.
        pub missing: Vec<String>,
        /// What the owner should know about its certificate.
        pub warnings: Vec<String>,
        ..new()
    }
}
