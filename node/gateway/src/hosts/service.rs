//! What the gateway needs of the node for sites and zones, besides the methods of [`Content`](crate::Content).

use std::path::PathBuf;
use std::sync::Arc;

use pop_serving::internal::BodyKey;

use super::SiteVersion;

/// The node's side of signed URLs.
pub trait HostService: Send + Sync {
    /// Returns the site with this name. Must not block.
    fn site(&self, host: &str) -> Option<ServedSite>;

    /// Returns the file with the keys for signed URLs, if one is set. Must not block.
    fn signing_key_file(&self) -> Option<PathBuf>;
}

/// The current version of a site, with the key of its files if they are encrypted.
#[derive(Clone, Debug)]
pub struct ServedSite {
    pub(crate) version: Arc<SiteVersion>,
    pub(crate) key: Option<BodyKey>,
}

impl ServedSite {
    /// Returns the roots.
    pub fn into_version(self) -> Arc<SiteVersion> {
        self.version
    }

    /// Returns whether the site answers only signed URLs.
    pub const fn needs_signature(&self) -> bool {
        self.key.is_some()
    }
}

/// Joins a version with the key of its files.
pub fn served_site(version: SiteVersion, key: Option<BodyKey>) -> ServedSite {
    ServedSite { version: Arc::new(version), key }
}
