//! What the gateway needs of the node for sites and zones, besides the methods of [`Content`](crate::Content).

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use pop_dag::Cid;
use pop_serving::internal::{BodyKey, PasswordHash};
use pop_units::HumanDuration;

use super::{DeployBody, HostError, SiteVersion};
use crate::access::guard::AccessGuard;
use crate::counters::HostCounters;
use crate::request::host_command::SiteAction;

/// The node's side of private sites, previews and aliases, and of the commands for sites over HTTP.
#[async_trait]
pub trait HostService: Send + Sync {
    /// Returns the site with this name. Must not block.
    fn site(&self, host: &str) -> Option<ServedSite>;

    /// Returns encrypted files that have the `file` which a withdrawn public root had at a path. The future can be dropped.
    async fn encrypted_copy(&self, _root: &Cid, _path: &str, _file: &Cid) -> Option<ServedSite> {
        None
    }

    /// Returns the file with the keys for signed URLs, if one is set. Must not block.
    fn signing_key_file(&self) -> Option<PathBuf>;

    /// Returns whether visitors should be sent to this node. Must not block.
    fn is_ready(&self) -> bool {
        true
    }

    /// Runs a command for a client whose token allows it, instead of [`Content::deploy`](crate::Content::deploy). Returns the
    /// JSON for the client. The future is dropped if the client disconnects or exceeds a limit.
    ///
    /// # Errors
    /// The site or the version does not exist, the archive in `body` is invalid, or the store fails.
    async fn run(&self, command: SiteCommand, body: DeployBody) -> Result<serde_json::Value, HostError>;
}

/// A command for a site over HTTP, with the options from its query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SiteCommand {
    /// What is done.
    pub action: SiteAction,
    /// The name of the site, in lower case.
    pub site: String,
    /// The name of the preview that is meant instead of the site itself.
    pub preview: Option<String>,
    /// The lifetime of a preview.
    pub expires: Option<HumanDuration>,
    /// The number of a version.
    pub version: Option<u64>,
    /// Whether the files of the previous deploy are withdrawn at once.
    pub no_fallback: bool,
    /// Whether a deploy goes on without the rules that the gateway cannot obey.
    pub skip_invalid: bool,
}

/// The current version of a site, with the terms on which it is served under one name.
#[derive(Clone, Debug)]
pub struct ServedSite {
    pub(crate) version: Arc<SiteVersion>,
    pub(crate) terms: SiteTerms,
}

/// The paths of a version that are served as if they had no file.
pub trait HiddenPaths: std::fmt::Debug + Send + Sync {
    /// Returns whether the path of a file, without a first slash, is one of them.
    fn contains(&self, path: &str) -> bool;
}

/// The terms on which a version is served.
#[derive(Clone, Debug, Default)]
pub struct SiteTerms {
    /// The key with which the files are encrypted. Visitors then need the password, or else a signed URL.
    pub key: Option<BodyKey>,
    /// The password of the visitors.
    pub password: Option<PasswordHash>,
    /// The access entries.
    pub access: Option<Arc<AccessGuard>>,
    /// Whether search engines must ignore the responses.
    pub is_preview: bool,
    /// The name to which requests are redirected.
    pub alias_of: Option<String>,
    /// The files that are not served.
    pub hidden: Option<Arc<dyn HiddenPaths>>,
    /// The counters of the site.
    pub counters: Option<Arc<HostCounters>>,
}

impl ServedSite {
    /// Returns the roots.
    pub fn into_version(self) -> Arc<SiteVersion> {
        self.version
    }

    /// Returns whether the site answers only signed URLs.
    pub const fn needs_signature(&self) -> bool {
        self.terms.key.is_some() && self.terms.password.is_none()
    }

    /// Returns what an alias of the site serves. It has no key, so it reveals no rule of a private site.
    #[must_use]
    pub fn into_alias(self, site: String) -> Self {
        Self {
            terms: SiteTerms { alias_of: Some(site), counters: self.terms.counters, ..SiteTerms::default() },
            ..self
        }
    }
}

/// Joins a version with its terms.
pub const fn served_site(version: Arc<SiteVersion>, terms: SiteTerms) -> ServedSite {
    ServedSite { version, terms }
}
