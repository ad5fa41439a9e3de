//! An HTTP gateway for content that is addressed by CID.
//!
//! Serves files, directories, blocks and CARs as defined by the path, subdomain and trustless gateway specifications
//! (<https://specs.ipfs.tech/http-gateways/>), and accepts uploads. It never accesses the store, the network or the
//! wallet directly: the node provides them through the [`Content`] trait. No part of a URL is used as a file system
//! path, and the control API is not reachable through the gateway.
//!
//! A request passes through `server` (connection, limits, log), the `filters` of its `route`, `handler`, `reader` (the blocks
//! it needs, stored or still being retrieved) and one module of `response`. The response head is
//! sent only after the path, the root and the first needed block are verified; a later failure resets the connection,
//! so that a client never mistakes a truncated response for a complete one.
//!
//! # Modules
//!
//! - `server`, `tls`: listeners, connections and their limits, the access log; handshakes, ACME, the state of
//!   each name, certificates that members share.
//! - `handler`: finds the route and runs its filters; sends a zone's hit or a response from `prepared`, or
//!   else resolves the path and picks the format.
//! - `route`, `filters`: routes, their targets and the table of hosts; one file for each check of requests or
//!   change of responses.
//! - `access`: the check of access entries, the login page, and the end of responses whose user is removed.
//! - `response`, `pages`, `upload`: one file for each format, streamed bodies and errors; HTML; `POST /`.
//! - `reader`: what a request reads: available and arriving blocks, resolved paths.
//! - `state`, `prepared`, `admission`: what all requests share: the table of prepared responses, tokens and
//!   quotas for uploads.
//! - `request`: parses a request from its head alone: visitor, host, path, query, format, ranges, conditions.
//! - `content`, `hosts`, `names`: the traits that the node implements; caches and read threads.
//! - `released`: adapters between routes and the released traits in `hosts`.
//! - `metrics`, `admin`: Prometheus metrics; the listener that serves health and metrics.
//!
//! # Example
//!
//! A gateway for blocks in memory, on a free port:
//!
//! ```
//! use std::sync::Arc;
//! use std::time::Duration;
//!
//! use pop_dag::{Block, Codec, MemoryBlocks};
//! use pop_gateway::settings::{Limits, ListSettings, ServedFormats};
//! use pop_gateway::{Content, GatewayServer, GatewaySettings, SharedBlocks};
//! use tokio::io::{AsyncReadExt, AsyncWriteExt};
//! use tokio_util::sync::CancellationToken;
//!
//! struct OwnBlocks(SharedBlocks);
//!
//! impl Content for OwnBlocks {
//!     fn blocks(&self) -> SharedBlocks {
//!         Arc::clone(&self.0)
//!     }
//!
//!     fn removal_count(&self) -> u64 {
//!         0
//!     }
//! }
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let block = Block::of(Codec::Raw, "hello".into());
//! let cid = *block.cid();
//! let mut blocks = MemoryBlocks::new();
//! blocks.insert(block);
//!
//! let settings = GatewaySettings {
//!     registry_listen: None,
//!     listen: "127.0.0.1:0".parse()?,
//!     serves: ServedFormats::Everything,
//!     hosts: Vec::new(),
//!     proxies: Vec::new(),
//!     fetch_for: Vec::new(),
//!     fetch_timeout: Duration::from_secs(30),
//!     lists: ListSettings::default(),
//!     limits: Limits::default(),
//!     uploads: None,
//!     access_log: None,
//!     tls: None,
//! };
//! let server = GatewayServer::bind(settings, Arc::new(OwnBlocks(Arc::new(blocks)))).await?;
//! let address = server.http_address()?;
//! let stop = CancellationToken::new();
//! let running = tokio::spawn(server.run(stop.clone(), Box::new(|| Duration::from_secs(5))));
//!
//! let mut client = tokio::net::TcpStream::connect(address).await?;
//! client.write_all(format!("GET /ipfs/{cid} HTTP/1.0\r\n\r\n").as_bytes()).await?;
//! let mut response = String::new();
//! client.read_to_string(&mut response).await?;
//! assert!(response.ends_with("\r\n\r\nhello"));
//!
//! stop.cancel();
//! running.await?;
//! # Ok(())
//! # }
//! ```

mod accept_gate;
mod access;
pub mod admin;
mod admission;
mod cache_sizes;
mod cache_status;
mod compression;
#[cfg(test)]
mod conformance;
mod content;
mod counters;
mod error;
mod eviction;
mod extensions;
mod file_spans;
mod filters;
mod handler;
mod headers;
pub mod hosts;
mod link;
mod memory;
mod metrics;
pub mod names;
mod pages;
mod peer;
mod per_thread;
mod prepared;
mod proxy_faults;
mod reader;
mod released;
mod request;
mod response;
mod route;
mod secret_file;
mod server;
pub mod settings;
mod state;
mod tail;
#[cfg(test)]
mod testing;
mod tls;
mod upload;
mod upload_sink;
mod whole_body;

pub use pop_serving::{
    ContentOffer, DenyList, ListError, Retrieval, RetrievalError, RetrievalProgress, RetrievalRequest,
    SharedBlocks, check_redirects,
};

pub use crate::content::{Content, ContentGuard, PriceUnknown, UpgradedStream};
pub use crate::metrics::GatewayMetrics;
pub use crate::server::{GatewayServer, ServeError, check, check_with_acme};
pub use crate::settings::GatewaySettings;
pub use crate::tls::{
    CertificateState, CertificateStatus, Certificates, TlsError, check_certificate_files, tls_from_files,
};
pub use crate::upload_sink::{
    CompletedUpload, DirectoryCodec, Upload, UploadError, UploadOptions, UploadedEntry,
};

/// Items for the other crates of this workspace. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::access::guard::{AccessGuard, LoginScheme, Realm};
    pub use crate::access::mirror_login::{REGISTRY_TOKEN_PATH, sent_secret};
    pub use crate::access::users::{
        AccessSources, AccessUser, LOGIN_COOKIE, LOGIN_PATH, TOKEN_HEADER, UserDirectory,
    };
    pub use crate::admin::bind::bind_admin;
    pub use crate::cache_status::{CacheStatus, Forward, ForwardReason, Sender};
    pub use crate::compression::Encoding;
    pub use crate::content::RepeatPolicy;
    pub use crate::counters::Declined;
    pub use crate::counters::{
        CacheResult, Comparison, FailedResponse, FailureKind, Frequent, FrequentText, HostCounters,
        MissCause, Outcomes, RefusedAtLimit, TopLists, Visit,
    };
    pub use crate::extensions::{
        ClientConnection, LINK_PATH, LoginChallenge, OriginSocket, Relayed, UpgradeOffer, WebSocketRequest,
    };
    pub use crate::filters::FilterSettings;
    pub use crate::headers::{is_endless, is_event_stream};
    pub use crate::hosts::service::{HiddenPaths, SiteTerms, served_site};
    pub use crate::link::forward::{ForwardedLink, ForwardedLinks, relay_link};
    pub use crate::link::{Link, LinkEvent};
    pub use crate::memory::GatewayMemory;
    pub use crate::metrics::shared_refusals;
    pub use crate::per_thread::PerThread;
    pub use crate::proxy_faults::ProxyFault;
    pub use crate::released::to_zone_handler;
    pub use crate::request::range::RangeSpec;
    pub use crate::request::visitor::Visitor;
    pub use crate::response::error::text_error;
    pub use crate::route::handler::{
        FileSource, HandlerContext, Hit, HitAttempt, HitBody, HitSource, HostHandler, OfferedEntry,
        ReuseOffer,
    };
    pub use crate::route::host_table::{Claim, ClaimSource, HostTable, Owner, is_local_host};
    pub use crate::route::{Route, Router, VariantSearch};
    pub use crate::secret_file::SecretFile;
    pub use crate::server::{
        Generations, OtherRequests, begin_hand_over, bind_next, cancel_hand_over, hand_over,
    };
    pub use crate::tail::Tail;
    pub use crate::tls::seed_tls_in_background;
    pub use crate::tls::sharing::{CertificatePeers, CertificateSharing};
    pub use crate::tls::status::{certificate_sharing, check_replacement, hold_orders};
    pub use crate::whole_body::WholeBody;
}
