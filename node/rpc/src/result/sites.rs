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

    /// The result of the removal of a file from a site.
    #[derive(Default)]
    pub struct SiteFileRemoval {
        /// The host name of the site.
        pub site: String,
        /// The path of the file.
        pub file: String,
        /// The versions of the site and of its previews that stay, without the file.
        pub rewritten: Vec<SiteVersionName>,
        /// The versions that were removed as a whole, because this node does not keep their files or cannot rewrite them.
        pub removed: Vec<SiteVersionName>,
        /// The public CIDs of the file and of its compressed variants. A deny list needs all of them.
        #[serde(default)]
        pub cids: Vec<CidText>,
        /// The other members of the cluster, and the backing store, that have recorded the removal.
        pub confirmed: Vec<String>,
        /// Those that have not recorded it yet.
        pub missing: Vec<String>,
        /// Where the bytes of the file remain, and what else the owner should know.
        pub warnings: Vec<String>,
        ..default()
    }

    /// The name of a version of a site or of a preview.
    pub struct SiteVersionName {
        /// The host name of the site or the preview.
        pub site: String,
        /// The number of the version.
        pub version: u64,
        ..new()
    }
}

results! {
    /// Who can read a version of a site.
    #[derive(Copy, Eq)]
    #[serde(rename_all = "snake_case")]
    #[non_exhaustive]
    pub enum SiteAccess {
        /// All clients.
        Public,
        /// Clients that send the password.
        Password,
        /// Clients with a signed URL.
        Signed,
    }
}

impl SiteAccess {
    /// Returns the word for tables, which is also the value in JSON.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::Password => "password",
            Self::Signed => "signed",
        }
    }
}
