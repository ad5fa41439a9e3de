//! What the sites need to know about the protection of their hosts.

mod secrecy;

use std::sync::Arc;
use std::time::SystemTime;

use futures::future::BoxFuture;
use pop_api_error::Result;
use pop_server::AccessGuard;

pub use self::secrecy::Secrecy;

/// The protection of the hosts of a node. Each method gets the name of a site or of a preview, and must neither block nor call
/// [`Sites`](crate::Sites).
pub trait SiteHosts: Send + Sync {
    /// Returns whether strangers can read a name.
    fn privacy(&self, name: &str) -> Privacy;

    /// Returns whether the owner has ended or lifted an entry of a preview, or of all previews of its site, since a time.
    fn is_opened_since(&self, _preview: &str, _time: SystemTime) -> bool {
        true
    }

    /// Returns the access entries of a name.
    fn guard(&self, name: &str) -> Option<Arc<AccessGuard>>;

    /// Writes the [stored terms](crate::migrate::stored_terms) of a site and of its previews as entries, unless that is done. It
    /// runs before each change of their histories.
    fn convert<'a>(&'a self, site: &'a str) -> BoxFuture<'a, Result<()>>;
}

/// Whether access entries keep a site or a preview from strangers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Privacy {
    /// No entry does, and no record says that one has ended.
    Public,
    /// The owner has ended the last such entry.
    Opened,
    /// Entries do for some paths, or for all.
    Private(Secrecy),
    /// No entry does, although the node remembers one that the owner has not ended.
    Lost,
}

impl Privacy {
    pub(crate) fn secrecy(&self) -> Secrecy {
        match self {
            Self::Public | Self::Opened | Self::Lost => Secrecy::default(),
            Self::Private(secrecy) => secrecy.clone(),
        }
    }

    /// Returns whether the records say who may read what was deployed in private.
    pub(crate) const fn is_decided(&self) -> bool {
        matches!(self, Self::Opened | Self::Private(_))
    }
}
