//! Host names with content of their own: sites, which the gateway serves from a root, and zones, which the node answers.
//!
//! The node provides them through [`Content::hosted`](crate::Content::hosted) and the methods after it.

mod header_rules;
pub(crate) mod service;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The body of a request or a response. `Body::new` wraps any `http_body::Body`.
pub use axum::body::Body;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http::{HeaderMap, Request, Response};
use pop_dag::{Buf, Cid};
pub use pop_serving::validate_redirects;
use pop_units::ByteCount;
use rustls::pki_types::DnsName;
use tokio::sync::watch;

pub use self::header_rules::{HeaderRules, HeaderRulesError};
pub use self::service::{HostService, ServedSite, SiteCommand};
pub use crate::request::host_command::SiteAction;
use crate::upload_sink::UploadError;

/// The names of all sites and zones, in lower case. The gateway orders a certificate for each.
pub type HostNames = watch::Receiver<BTreeSet<String>>;

/// What a host name serves instead of the gateway's own paths.
#[derive(Clone)]
pub enum Hosted {
    /// The current version of a site.
    Site(Arc<SiteVersion>),
    /// A zone.
    Zone(Arc<dyn ZoneHandler>),
}

/// One deploy of a site. A request uses one version from its start to its end.
#[derive(Clone, Debug)]
pub struct SiteVersion {
    /// The UnixFS directory with the files.
    pub root: Cid,
    /// A directory with compressed copies of files: the same paths, with `.br` or `.gz` appended.
    pub variants: Option<Cid>,
    /// Other deploys, usually the previous one, in the order in which they are tried.
    pub fallbacks: Vec<FallbackRoot>,
    /// The rules of the `_headers` file. With `None`, the gateway reads the file from `root`.
    pub headers: Option<Arc<HeaderRules>>,
}

/// Another deploy, in which scripts, styles and fonts are looked up that the current one lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FallbackRoot {
    /// Its root.
    pub root: Cid,
    /// The time from which it is no longer used.
    pub until: SystemTime,
}

/// A handler for the requests of a zone.
pub trait ZoneHandler: Send + Sync + 'static {
    /// Returns the response to a request. The future is dropped if the client disconnects.
    ///
    /// The request has the client's method, path, query and headers. It is never `CONNECT` or an upgrade. The handler
    /// must take the host from `context`, and not from the URI or the headers. It may drop the body unread.
    ///
    /// The gateway adds only `X-Request-Id` and a missing `Date` to the response, and drops its body for `HEAD`, 204 and
    /// 304. A body that fails or differs from `Content-Length` resets the connection or the HTTP/2 stream. Only a client
    /// that stops reading is timed out, so the handler needs its own deadlines, also for reading the request's body.
    fn respond(
        self: Arc<Self>,
        request: Request<Body>,
        context: ZoneContext,
    ) -> BoxFuture<'static, Response<Body>>;

    /// Returns whether the handler also gets requests for WebSockets. That is only for the crates of this workspace.
    #[doc(hidden)]
    fn forwards_web_sockets(&self) -> bool {
        false
    }

    /// Returns whether the gateway must pass only requests with a signed URL. That is only for the crates of this workspace.
    #[doc(hidden)]
    fn needs_signature(&self) -> bool {
        false
    }

    /// Returns the counters in which the gateway counts the responses. That is only for the crates of this workspace.
    #[doc(hidden)]
    fn counters(&self) -> Option<Arc<dyn std::any::Any + Send + Sync>> {
        None
    }
}

/// The request headers by which a [`ReusableResponse`] may vary.
pub const KEYED_HEADERS: [&str; 3] = ["accept", "accept-encoding", "origin"];

/// An extension of a zone's response, which allows the gateway to send it again without calling the handler.
///
/// The gateway does so for a `GET` with the same URL and [`KEYED_HEADERS`] that has no conditions, `Authorization` and
/// cache directives. A response with status 206 is used for any range.
#[derive(Clone)]
pub struct ReusableResponse {
    /// The root of the stored UnixFS file with the whole body.
    pub root: Cid,
    /// The size of this file.
    pub size: ByteCount,
    /// The entry of the zone's cache.
    pub entry: Arc<dyn ReusableEntry>,
}

/// The entry of a zone's cache behind a [`ReusableResponse`]. Its methods must not block.
pub trait ReusableEntry: Send + Sync + 'static {
    /// Returns the value for `Age` if the zone would still send this response. Called before each use.
    fn age_if_current(&self) -> Option<Duration>;

    /// Returns whether the zone would answer a request with these headers from its cache. Called before each use.
    fn applies_to(&self, _request: &HeaderMap) -> bool {
        true
    }

    /// Returns the body if that is not a stored file. That is only for the crates of this workspace.
    #[doc(hidden)]
    fn body(&self) -> Option<Buf> {
        None
    }

    /// Counts a use of the response, with the size of its body.
    fn record_hit(&self, size: ByteCount);
}

/// What the gateway knows about a request for a zone, and its access to stored files.
#[derive(Clone)]
pub struct ZoneContext {
    /// The host that selected the zone: in lower case, without port and trailing dot.
    pub host: String,
    /// The port in the client's URL, if it has one.
    pub port: Option<u16>,
    /// Whether the client's URL begins with `https`.
    pub is_https: bool,
    /// The client's address: that of the peer, or the one reported by trusted proxies.
    pub client: IpAddr,
    /// Whether the client's address is known and [trusted](crate::Content::is_trusted_by_zones).
    pub is_trusted: bool,
    /// Whether the peer is a trusted proxy. If not, `Forwarded` and `X-Forwarded-` headers may be forged.
    pub is_from_proxy: bool,
    /// The source of bodies for cache hits.
    pub files: Arc<dyn StoredFiles>,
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

/// A source of response bodies from stored files, with the gateway's caches, deny list, eviction guard and memory limit.
pub trait StoredFiles: Send + Sync + 'static {
    /// Returns a body with the bytes of `parts`, one after the other, once its first bytes are read. Nothing is retrieved.
    /// Each part is protected from eviction while it is sent; if a later one is missing, the body fails. Cancel safe.
    ///
    /// # Errors
    /// The first bytes cannot be read, or a root is on the deny list.
    fn read(self: Arc<Self>, parts: Vec<StoredRange>) -> BoxFuture<'static, Result<Body, StoredFileError>>;

    /// Like [`Self::read`], for a body whose frames go to the client unread. That is only for the crates of this workspace.
    #[doc(hidden)]
    fn read_for_client(
        self: Arc<Self>,
        parts: Vec<StoredRange>,
    ) -> BoxFuture<'static, Result<Body, StoredFileError>> {
        self.read(parts)
    }

    /// Fails if a body that is not a stored file is on the deny list. That is only for the crates of this workspace.
    #[doc(hidden)]
    fn check(&self, _root: &Cid) -> Result<(), StoredFileError> {
        Ok(())
    }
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
        status: http::StatusCode,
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

/// The options of a deploy over HTTP.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeployOptions {
    /// Whether the files of the previous deploy are withdrawn at once.
    pub no_fallback: bool,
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

/// The reason why a deploy or a purge over HTTP has failed. The client sees the message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HostError {
    /// The node has no such zone, or no sites (404).
    #[error("this node has no site or zone {name:?}")]
    NotFound {
        /// The name.
        name: String,
    },
    /// The site has no such version or preview (404).
    #[error("{0}")]
    Missing(String),
    /// The request or the files have a mistake (400).
    #[error("{why}")]
    Invalid {
        /// The mistake.
        why: String,
    },
    /// The node has failed (500).
    #[error("{why}")]
    Failed {
        /// The cause, without paths of this machine.
        why: String,
    },
    /// The files could not be stored.
    #[error(transparent)]
    Upload(#[from] UploadError),
}

/// Like [`parse_name`], but also accepts the name of a zone such as `*.example`.
pub(crate) fn parse_zone_name(text: &str) -> Result<String, HostError> {
    text.strip_prefix("*.")
        .map_or_else(|| parse_name(text), |domain| Ok(format!("*.{}", parse_name(domain)?)))
}

/// Returns the name of a site or a zone in lower case and without a trailing dot.
///
/// # Errors
/// The text is not a DNS name.
pub fn parse_name(text: &str) -> Result<String, HostError> {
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
        return Err(HostError::Invalid { why });
    }
    Ok(name)
}
