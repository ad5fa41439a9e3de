//! The parsed form of a request for content.

use std::net::IpAddr;

use http::{HeaderMap, Method};
use pop_dag::walk::ByteRange;
use pop_dag::{Cid, DagScope};
use pop_server::request::range;

/// A GET or HEAD request for content, after parsing.
#[derive(Clone, Debug)]
pub(crate) struct ContentRequest {
    pub(crate) method: Method,
    pub(crate) headers: HeaderMap,
    pub(crate) target: RequestTarget,
    pub(crate) query: QueryParameters,
    /// The negotiated response format.
    pub(crate) format: Format,
    /// The client's address: that of the peer, or the one reported by trusted proxies.
    pub(crate) client: IpAddr,
    /// Whether missing content may be retrieved from other nodes for this client, which may cost money.
    pub(crate) may_fetch: bool,
    /// The spans of the connection, if it can send files from the store.
    pub(crate) spans: Option<std::sync::Arc<pop_server::FileSpans>>,
    /// The scheme, host and port in the client's URL.
    pub(crate) origin: UrlOrigin,
}

/// The content that a request refers to: a root and a path below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RequestTarget {
    pub(crate) root: Cid,
    /// The root as written in the URL, which is also used in responses.
    pub(crate) root_text: String,
    /// The name that the URL has instead of the root.
    pub(crate) name: Option<NameMount>,
    /// The decoded path segments below the root, without empty ones. A segment can contain a slash.
    pub(crate) segments: Vec<String>,
    pub(crate) has_trailing_slash: bool,
    /// The path of the URL as sent by the client, for redirects.
    pub(crate) raw_path: String,
    pub(crate) url_style: UrlStyle,
}

impl RequestTarget {
    /// Returns the target for a path below a root of a site.
    pub(crate) const fn in_site(root: Cid, segments: Vec<String>, has_trailing_slash: bool) -> Self {
        Self {
            root,
            root_text: String::new(),
            name: None,
            segments,
            has_trailing_slash,
            raw_path: String::new(),
            url_style: UrlStyle::Subdomain,
        }
    }
}

/// An IPNS name or a domain that stands for the root of a request and the start of its path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NameMount {
    pub(crate) text: String,
    /// The number of segments that come from the value of the name, and not from the URL.
    pub(crate) depth: usize,
    /// Whether the name is the whole host, which then has none of the gateway's own paths.
    pub(crate) is_host: bool,
}

/// How a URL specifies the root of the content: in the path, or in the host name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UrlStyle {
    /// `/ipfs/CID/…`.
    Path,
    /// `/CID/…`.
    Short,
    /// `CID.ipfs.host/…`, which gives the content its own web origin.
    Subdomain,
}

/// The web origin (scheme, host and port) in the client's URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UrlOrigin {
    pub(crate) is_https: bool,
    /// The gateway's host in lower case, without the port and the content's subdomain.
    pub(crate) host: String,
    pub(crate) port: Option<u16>,
}

/// The query parameters that the gateway supports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueryParameters {
    /// The whole query as sent by the client.
    pub(crate) raw: Option<String>,
    pub(crate) format: Option<String>,
    pub(crate) filename: Option<String>,
    pub(crate) download: bool,
    pub(crate) page: Option<u64>,
    pub(crate) dag_scope: Option<String>,
    pub(crate) entity_bytes: Option<String>,
    pub(crate) car_version: Option<String>,
    pub(crate) car_order: Option<String>,
    pub(crate) car_dups: Option<String>,
    pub(crate) uri: Option<String>,
    pub(crate) go_get: bool,
    /// The root for which the sent bytes count.
    pub(crate) root: Option<Cid>,
}

/// A response format, such as HTML, CAR or tar.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Format {
    /// The default format of the content: a file's bytes, a block's value, or a page for a directory.
    #[default]
    Default,
    /// A single block.
    Raw,
    /// A CAR.
    Car(RawCarParameters),
    /// A tar archive.
    Tar,
    DagJson,
    DagCbor,
    Json,
    Cbor,
}

/// The parameters of a CAR as sent by the client, not yet validated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RawCarParameters {
    pub(crate) version: Option<String>,
    pub(crate) order: Option<String>,
    pub(crate) dups: Option<String>,
}

impl ContentRequest {
    /// Returns whether the method is HEAD.
    pub(crate) fn is_head(&self) -> bool {
        self.method == Method::HEAD
    }

    /// Returns whether the content has a web origin of its own, which it does not share with other content.
    pub(crate) fn has_own_origin(&self) -> bool {
        self.target.url_style == UrlStyle::Subdomain
    }

    /// Returns the part of the DAG at the path that the response needs.
    pub(crate) fn what(&self) -> DagScope {
        match (&self.format, self.query.dag_scope.as_deref()) {
            (Format::Car(_), None) if self.query.entity_bytes.is_some() => DagScope::Entity,
            (Format::Car(_), Some("entity")) => DagScope::Entity,
            (Format::Car(_), Some("block"))
            | (Format::Raw | Format::DagJson | Format::DagCbor | Format::Cbor, _) => DagScope::Block,
            (Format::Car(_) | Format::Tar, _) => DagScope::All,
            (Format::Default | Format::Json, _) => DagScope::Entity,
        }
    }
    /// Returns the bytes that the response needs if it is sent from a file; `None` for all of them. Preconditions can
    /// change that.
    pub(crate) fn needed_bytes(&self) -> Option<ByteRange> {
        match &self.format {
            Format::Default | Format::Json => range::requested_bytes(&self.headers),
            Format::Car(_) if self.what() == DagScope::Entity => {
                self.query.entity_bytes.as_ref()?.parse().ok()
            }
            Format::Car(_) | Format::Raw | Format::Tar | Format::DagJson | Format::DagCbor | Format::Cbor => {
                None
            }
        }
    }
}
