//! An HTTP gateway for content that is addressed by CID.
//!
//! Serves files, directories, blocks and CARs as defined by the path, subdomain and trustless gateway specifications
//! (<https://specs.ipfs.tech/http-gateways/>), and accepts uploads. It never accesses the store, the network or the
//! wallet directly: the node provides them through the [`Content`] trait. No part of a URL is used as a file system
//! path, and the control API is not reachable through the gateway.
//!
//! A request passes through `server` (connection, limits, log), `request` (method, host, path, format), `handler`,
//! `reader` (the blocks it needs, stored or still being retrieved) and one module of `response`. The response head is
//! sent only after the path, the root and the first needed block are verified; a later failure resets the connection,
//! so that a client never mistakes a truncated response for a complete one.

pub mod admin;
mod admission;
#[cfg(test)]
mod conformance;
mod content;
mod error;
mod extensions;
mod handler;
mod headers;
pub mod hosts;
mod https_redirect;
mod memory;
mod metrics;
pub mod names;
mod pages;
mod prepared;
mod reader;
mod request;
mod response;
mod server;
pub mod settings;
mod state;
#[cfg(test)]
mod testing;
mod tls;
mod upload;
mod upload_sink;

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
    pub use crate::request::range::RangeSpec;
}
