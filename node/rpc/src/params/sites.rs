//! The parameters of the methods for sites.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

params! {
    /// The name of a site.
    pub struct SiteParams {
        /// The host name of the site.
        pub site: String,
    }

    /// The files for a new version of a site.
    pub struct SiteDeployParams {
        /// The host name of the site.
        pub site: String,
        /// The absolute path of the directory with the files.
        #[serde(with = "crate::path")]
        #[schemars(with = "PathBuf")]
        pub path: PathBuf,
        /// Whether the scripts, styles and fonts of the previous version are withdrawn at once.
        #[serde(default)]
        pub no_fallback: bool,
    }

    /// An earlier version of a site.
    pub struct SiteRollbackParams {
        /// The host name of the site.
        pub site: String,
        /// The number of the version. By default, the one before the current files.
        #[serde(default)]
        pub version: Option<u64>,
        /// Has no effect: a rollback withdraws all files of the current version at once.
        #[serde(default)]
        pub no_fallback: bool,
    }
}

params! {
    growing:

    /// An earlier version that is removed.
    pub struct SiteVersionParams {
        /// The host name of the site.
        pub site: String,
        /// The number of the version.
        pub version: u64,
        ..new()
    }

    /// A file that is removed from all versions and previews of a site.
    pub struct SiteFileParams {
        /// The host name of the site.
        pub site: String,
        /// The path of the file in the site, like `docs/a.pdf`, or of a directory, like `docs/`.
        pub file: String,
        ..new()
    }

    /// A further name for a site.
    pub struct SiteAliasParams {
        /// The host name of the site.
        pub site: String,
        /// The host name that redirects to it.
        pub alias: String,
        ..new()
    }

    /// A preview that becomes the current version of its site.
    pub struct SitePromoteParams {
        /// The host name of the site.
        pub site: String,
        /// The name of the preview.
        pub preview: String,
        ..new()
        /// Whether the files of the previous version are withdrawn at once.
        pub no_fallback: Option<bool>,
    }

    /// The sites of other nodes that are adopted.
    #[derive(Default)]
    pub struct SiteAdoptParams {
        /// Their host names. By default, all.
        #[serde(default)]
        pub sites: Vec<String>,
        ..default()
    }
}
