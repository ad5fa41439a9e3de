//! The parameters of the methods for sites.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The options of a deploy, wherever its files come from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SiteDeployOptions {
    /// Whether the host answers only signed URLs; false also ends its password. By default, the protection stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed: Option<bool>,
    /// The password that visitors need, also after later deploys. `signed` ends it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// Whether the site gets the access entry that demands a login for all paths.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<bool>,
    /// The name of a preview, like `pr-12`, which gets the files instead of the site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<String>,
    /// The lifetime of that preview, like `12h`. By default, seven days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub expires: Option<pop_units::HumanDuration>,
    /// Has no effect: every deploy fails if a rule would not apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strict: Option<bool>,
    /// Whether a rule that cannot apply is skipped with a warning, instead of failing the deploy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_invalid: Option<bool>,
    /// The text of a `netlify.toml`, which is used instead of the one in the directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub netlify_toml: Option<String>,
    /// Whether the deploy neither waits for the site's certificate, nor warns of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_certificate: Option<bool>,
    /// Can only be true: every deploy stops for private keys and the parts of a server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_private_files: Option<bool>,
    /// Whether a folder that has all files of an archive becomes the top of the site. By default, it does, unless the
    /// archive has an entry for its own top.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strip_folder: Option<bool>,
    /// Whether a first deploy may take its name from the wildcard of another member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub take_over: Option<bool>,
}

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
        /// Whether the scripts, styles and fonts of earlier versions are withdrawn at once.
        #[serde(default)]
        pub no_fallback: bool,
        /// The options that deploys through the gateway have too.
        #[serde(flatten)]
        pub options: SiteDeployOptions,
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
        /// Can only be true: a rollback never changes the protection of the host.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub keep_access: Option<bool>,
    }

    /// An earlier version that is removed.
    pub struct SiteVersionParams {
        /// The host name of the site.
        pub site: String,
        /// The number of the version.
        pub version: u64,
    }

    /// A file that is removed from all versions and previews of a site.
    pub struct SiteFileParams {
        /// The host name of the site.
        pub site: String,
        /// The path of the file in the site, like `docs/a.pdf`, or of a directory, like `docs/`.
        pub file: String,
    }

    /// A further name for a site.
    pub struct SiteAliasParams {
        /// The host name of the site.
        pub site: String,
        /// The host name that redirects to it.
        pub alias: String,
        /// Whether it may take that name from the wildcard of another member.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub take_over: Option<bool>,
    }

    /// A preview that becomes the current version of its site.
    pub struct SitePromoteParams {
        /// The host name of the site.
        pub site: String,
        /// The name of the preview.
        pub preview: String,
        /// Whether the files of the previous version are withdrawn at once.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub no_fallback: Option<bool>,
    }

    /// The sites of other nodes that are adopted.
    #[derive(Default)]
    pub struct SiteAdoptParams {
        /// Their host names. By default, all.
        #[serde(default)]
        pub sites: Vec<String>,
    }
}

impl SiteVersionParams {
    /// Creates a value from its members.
    pub const fn new(site: String, version: u64) -> Self {
        Self { site, version }
    }
}

impl SiteFileParams {
    /// Creates a value from its members.
    pub const fn new(site: String, file: String) -> Self {
        Self { site, file }
    }
}

impl SiteAliasParams {
    /// Creates a value without its optional members.
    pub const fn new(site: String, alias: String) -> Self {
        Self { site, alias, take_over: None }
    }
}

impl SitePromoteParams {
    /// Creates a value without its optional members.
    pub const fn new(site: String, preview: String) -> Self {
        Self { site, preview, no_fallback: None }
    }
}
