//! Host names with content of their own: sites, which the gateway serves from a root, and zones, which the node answers.
//!
//! The node provides them through [routes](crate::Route).

pub(crate) mod service;

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::SystemTime;

/// The body of a request or a response. `Body::new` wraps any `http_body::Body`.
pub use axum::body::Body;
use futures::stream::BoxStream;
use http::StatusCode;
use pop_dag::{Buf, Cid};
use pop_units::ByteCount;
use pop_web_rules::ContentLists;
use rustls::pki_types::DnsName;
use tokio::sync::watch;

pub use self::service::ServedSite;
use crate::error::HttpError;
pub use crate::request::host_command::SiteAction;

/// The names of all sites and zones, in lower case. The gateway orders a certificate for each.
pub type HostNames = watch::Receiver<BTreeSet<String>>;

/// A function that tells the lists which CIDs are compressed variants of denied files. It blocks the thread.
pub type VariantSearch = Box<dyn FnMut(&ContentLists) + Send>;

/// A guard that protects content from eviction until it is dropped.
pub type ContentGuard = Box<dyn std::any::Any + Send + Sync>;

/// One deploy of a site. A request uses one version from its start to its end.
#[derive(Clone, Debug)]
pub struct SiteVersion {
    /// The UnixFS directory with the files.
    pub root: Cid,
    /// A directory with compressed copies of files: the same paths, with `.br` or `.gz` appended.
    pub variants: Option<Cid>,
    /// Other deploys, usually earlier ones, in the order in which they are tried.
    pub fallbacks: Vec<FallbackRoot>,
    /// The earlier deploys that are stored and not withdrawn, the newest first. Only a visitor that names the hash of one of
    /// their files gets anything of it.
    pub earlier: Vec<FallbackRoot>,
}

impl SiteVersion {
    /// Returns a version that has only its files.
    #[must_use]
    pub const fn new(root: Cid) -> Self {
        Self { root, variants: None, fallbacks: Vec::new(), earlier: Vec::new() }
    }

    /// Returns its root, and then those of the earlier deploys.
    pub fn with_earlier(&self) -> Vec<Cid> {
        [self.root].into_iter().chain(self.earlier.iter().map(|earlier| earlier.root)).collect()
    }
}

/// Another deploy, in which scripts, styles and fonts are looked up that the current one lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FallbackRoot {
    /// Its root.
    pub root: Cid,
    /// The time from which it is no longer used.
    pub until: SystemTime,
}

/// A range of the bytes of a stored UnixFS file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRange {
    /// The root of the file.
    pub root: Cid,
    /// The size of the whole file.
    pub size: ByteCount,
    /// The offsets in this file.
    pub range: Range<u64>,
}

/// The reason why a stored file cannot be sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoredFileError {
    /// A block is not stored, for example because it was evicted.
    #[error("the file is not stored")]
    Missing,
    /// The file is on the deny list, and must not be sent from another source either.
    #[error("{why}")]
    Denied {
        /// The status that the list specifies, 410 or 451.
        status: StatusCode,
        /// The message for the client.
        why: String,
    },
    /// The store failed, or the file is malformed.
    #[error("{why}")]
    Failed {
        /// The cause.
        why: String,
    },
}

impl From<HttpError> for StoredFileError {
    fn from(error: HttpError) -> Self {
        let (status, why) = (error.status, error.message.clone());
        match status {
            StatusCode::NOT_FOUND => Self::Missing,
            StatusCode::GONE | StatusCode::UNAVAILABLE_FOR_LEGAL_REASONS => Self::Denied { status, why },
            _ => Self::Failed { why },
        }
    }
}

/// The body of a deploy over HTTP, within the limits for uploads. It ends with an error if it is incomplete.
pub type DeployBody = BoxStream<'static, std::io::Result<Buf>>;

/// The responses of a zone that a purge over HTTP removes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PurgeScope {
    /// Those for a path with its query, as clients send it.
    Path(String),
    /// Those whose path begins with this text.
    Prefix(String),
    /// Those with this name in `Cache-Groups`.
    Group(String),
    /// All.
    All,
}

impl PurgeScope {
    /// The number of scopes that one command or request can name.
    pub const MAX_AT_ONCE: usize = 10_000;
}

/// The error for a text that is no host name. The message says how to write it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidName(String);

/// Like [`parse_name`], but also accepts the name of a zone such as `*.example`.
pub fn parse_zone_name(text: &str) -> Result<String, InvalidName> {
    text.strip_prefix("*.")
        .map_or_else(|| parse_name(text), |domain| Ok(format!("*.{}", parse_name(domain)?)))
}

/// Returns the name of a site or a zone in lower case and without a trailing dot.
///
/// # Errors
/// The text is not a DNS name.
pub fn parse_name(text: &str) -> Result<String, InvalidName> {
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    if name.ends_with('.') || DnsName::try_from(name.as_str()).is_err() {
        let why = match url::Host::parse(&name) {
            Ok(url::Host::Domain(ascii)) if !name.is_ascii() => {
                format!("invalid host name {text:?}: write it in ASCII, as {ascii}")
            }
            Ok(_) | Err(_) => format!(
                "invalid host name {text:?}: write it like www.example.org, in ASCII and without a port"
            ),
        };
        return Err(InvalidName(why));
    }
    Ok(name)
}
