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

    /// A version in the list of sites, or in a history.
    pub struct ListedSite {
        /// The version.
        #[serde(flatten)]
        pub entry: SiteEntry,
        /// The certificate for its name. Absent without HTTPS.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub certificate: Option<crate::CertificateEntry>,
        /// The names that redirect to it. Absent without any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub aliases: Option<Vec<String>>,
        /// For a preview, the host name of its site.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub preview_of: Option<String>,
        /// For a preview, when it expires, in seconds since 1970.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub expires_s: Option<u64>,
        /// Its requests at this node since the start.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub counts: Option<crate::RequestCounts>,
        /// Who can read the site. Absent if only other access entries than a password or signed URLs decide that.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub access: Option<crate::SiteAccess>,
        /// True if access entries restrict the site.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub restricted: Option<bool>,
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
        /// What returning visitors load after a deploy, if they get differences.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub update: Option<SiteUpdate>,
    }

    /// The changed scripts, styles and WebAssembly of a deploy.
    pub struct SiteUpdate {
        /// Their size for a browser that has the previous version, and gets differences.
        #[schemars(with = "u64")]
        pub size: ByteCount,
        /// Their size with brotli, for other browsers.
        #[schemars(with = "u64")]
        pub whole_size: ByteCount,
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
    }

    /// The result of the removal of a file from a site.
    #[derive(Default)]
    pub struct SiteFileRemoval {
        /// The host name of the site.
        pub site: String,
        /// The path of the file.
        pub file: String,
        /// The stored versions of the site and of its previews that had the file. They stay, and are served without it.
        pub rewritten: Vec<SiteVersionName>,
        /// Always empty: the removal of a file removes no version.
        pub removed: Vec<SiteVersionName>,
        /// The CIDs of the file and of its compressed variants. A deny list needs all of them.
        #[serde(default)]
        pub cids: Vec<CidText>,
        /// The other members of the cluster, and the backing store, that have recorded the removal.
        pub confirmed: Vec<String>,
        /// Those that have not recorded it yet.
        pub missing: Vec<String>,
        /// Where the bytes of the file remain, and what else the owner should know.
        pub warnings: Vec<String>,
    }

    /// The name of a version of a site or of a preview.
    pub struct SiteVersionName {
        /// The host name of the site or the preview.
        pub site: String,
        /// The number of the version.
        pub version: u64,
    }
}

impl From<SiteEntry> for ListedSite {
    fn from(entry: SiteEntry) -> Self {
        Self {
            entry,
            certificate: None,
            aliases: None,
            preview_of: None,
            expires_s: None,
            counts: None,
            access: None,
            restricted: None,
        }
    }
}

impl SiteAlias {
    /// Creates a value from its members.
    pub const fn new(
        site: String,
        alias: String,
        confirmed: Vec<String>,
        missing: Vec<String>,
        warnings: Vec<String>,
    ) -> Self {
        Self { site, alias, confirmed, missing, warnings }
    }
}

impl SiteVersionName {
    /// Creates a value from its members.
    pub const fn new(site: String, version: u64) -> Self {
        Self { site, version }
    }
}
