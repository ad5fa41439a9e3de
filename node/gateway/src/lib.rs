//! An HTTP gateway for content that is addressed by CID.
//!
//! Serves files, directories, blocks and CARs as defined by the path, subdomain and trustless gateway specifications
//! (<https://specs.ipfs.tech/http-gateways/>), and accepts uploads. It never accesses the store, the network or the
//! wallet directly: the node provides them through the [`Content`] trait. No part of a URL is used as a file system
//! path, and the control API is not reachable through the gateway.
//!
//! `pop-server` has the connections, TLS, routes and filters. From there a request passes through `handler`, `reader` (the
//! blocks it needs, stored or still being retrieved) and one module of `response`. The response head is
//! sent only after the path, the root and the first needed block are verified; a later failure resets the connection,
//! so that a client never mistakes a truncated response for a complete one.
//!
//! # Modules
//!
//! - `bind`: joins the gateway with a server, and checks the files in the settings.
//! - `handler`: finds the route and runs its filters; sends a zone's hit or a response from `prepared`, or
//!   else resolves the path and picks the format.
//! - `response`, `pages`, `upload`, `link`: one file for each format, and streamed bodies; HTML; `POST /`; links for browsers.
//! - `reader`: what a request reads: available and arriving blocks, resolved paths.
//! - `state`, `prepared`, `admission`: what all requests share: the table of prepared responses, tokens and
//!   quotas for uploads.
//! - `request`: parses a request for content from its head alone: subdomain, path, query, format, conditions.
//! - `content`, `router`, `host_service`, `names`: the traits that the node implements; caches and read threads.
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

mod admission;
mod bind;
mod cache_sizes;
#[cfg(test)]
mod conformance;
mod content;
mod handler;
mod host_service;
mod link;
mod list_checks;
pub mod names;
mod pages;
mod prepared;
mod reader;
mod request;
mod response;
mod router;
mod sent_file;
pub mod settings;
mod state;
#[cfg(test)]
mod testing;
mod upload;
mod upload_sink;

pub use pop_server::{ContentGuard, GatewayMetrics, ServeError, UpgradedStream, hosts};
pub use pop_web_rules::{
    ContentOffer, DenyList, ListError, Retrieval, RetrievalError, RetrievalProgress, RetrievalRequest,
    SharedBlocks,
};

pub use crate::admission::tokens::has_only_invalid_tokens;
pub use crate::bind::{GatewayServer, bind_next, check};
pub use crate::content::{Content, PriceUnknown, RepeatPolicy};
pub use crate::host_service::{HostError, HostService, SiteCommand};
pub use crate::link::forward::{ForwardedLink, ForwardedLinks, relay_link};
pub use crate::link::{Link, LinkEvent};
pub use crate::router::{MIN_VOLUNTEER_FILE, Router, SiteVolunteers};
pub use crate::settings::GatewaySettings;
pub use crate::upload_sink::{
    CompletedUpload, DirectoryCodec, Upload, UploadError, UploadOptions, UploadedEntry,
};
