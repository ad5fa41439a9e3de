//! The content that the gateway serves: the interface to the node, and the caches, threads and limits for reading it.

pub(crate) mod cache;
pub(crate) mod media_type;
pub(crate) mod read_pool;
pub(crate) mod resolved_path;
pub(crate) mod site_cache;
pub(crate) mod traversal;
pub(crate) mod zone_offers;

use std::net::{IpAddr, SocketAddr};

use async_trait::async_trait;
use pop_dag::{Audience, Cid};
use pop_server::hosts::{HostNames, PurgeScope};
use pop_server::{ContentGuard, UpgradedStream};
use pop_units::ByteCount;
use pop_web_rules::{ContentOffer, Retrieval, RetrievalError, RetrievalRequest, SharedBlocks};

use crate::host_service::{HostError, HostService};
use crate::names::NameService;
use crate::upload_sink::{Upload, UploadError, UploadOptions};

/// A trait that the node implements for the gateway: stored blocks, retrievals of missing blocks, prices and uploads.
///
/// Only methods that are documented to do so may block the calling thread. The default implementations suit a node that
/// serves only stored content, free of charge.
#[async_trait]
pub trait Content: Send + Sync + 'static {
    /// Returns the node's stored blocks.
    fn blocks(&self) -> SharedBlocks;

    /// Returns the file and the offsets of a stored block for `sendfile`, if its bytes are checked, are in the page cache, and
    /// never change afterwards. Must not wait for a disk.
    fn lend(&self, _block: &Cid) -> Option<(std::sync::Arc<std::fs::File>, std::ops::Range<u64>)> {
        None
    }

    /// Returns a number that changes whenever blocks may have been removed, which invalidates the gateway's caches.
    fn removal_count(&self) -> u64;

    /// Returns whether a block may have been removed since [`Self::removal_count`] returned `count`. Must not block.
    fn is_removed_since(&self, _block: &Cid, count: u64) -> bool {
        self.removal_count() != count
    }

    /// Protects the content below `root` from eviction until the returned guard is dropped. Returns `None` if the node
    /// does not store it permanently, or if the limit for protected content is reached. Blocks the thread.
    fn protect(&self, _root: &Cid) -> Option<ContentGuard> {
        None
    }

    /// Returns the audience whose blocks a client gets below `root`, or `None` if it gets nothing. If it gets all of them, that can
    /// be [`Audience::Members`], for which no block is checked. `may_fetch` is whether it may make the node fetch content.
    async fn audience(&self, root: &Cid, may_fetch: bool) -> Option<Audience> {
        self.known_audience(root, may_fetch)
    }

    /// Like [`Self::audience`], but returns `None` if the answer needs a disk or another node. Must not block.
    fn known_audience(&self, _root: &Cid, _may_fetch: bool) -> Option<Audience> {
        Some(Audience::Members)
    }

    /// Returns those of the stored blocks below `root` that a client of an audience gets. Must not block.
    fn blocks_for(&self, _audience: Audience, _root: &Cid) -> SharedBlocks {
        self.blocks()
    }

    /// Returns whether [`Self::blocks_for`] has a block if it is stored, or false if the answer needs a disk. Must not block.
    fn is_known_open(&self, _audience: Audience, _root: &Cid, _block: &Cid) -> bool {
        true
    }

    /// Returns whether the node keeps the content below `root` in a backing store. Missing blocks are read from there for every
    /// client, because that is not retrieval from others. Must not block.
    fn is_in_backing_store(&self, _root: &Cid) -> bool {
        false
    }

    /// Returns whether missing blocks are read for every client from other nodes of the same operator that have stored them.
    /// Must not block.
    fn serves_from_members(&self) -> bool {
        false
    }

    /// Starts the retrieval of missing content, or joins a running one.
    ///
    /// # Errors
    /// The node's policy does not allow it, or too many retrievals are running. Later failures are reported as part of
    /// the progress.
    async fn retrieve(&self, _request: RetrievalRequest) -> Result<Retrieval, RetrievalError> {
        Err(RetrievalError::NotAllowed)
    }

    /// Returns whether any content may require payment over HTTP.
    fn may_require_payment(&self) -> bool {
        true
    }

    /// Returns whether the store refuses any block. Must not block.
    fn has_denials(&self) -> bool {
        false
    }

    /// Returns whether the store refuses a block, so that no retrieval can bring it. Must not block.
    fn is_denied(&self, _block: &Cid) -> bool {
        false
    }

    /// Returns whether single roots have prices of their own. Must not block.
    fn has_root_prices(&self) -> bool {
        false
    }

    /// Returns whether a block belongs only to roots that have a price of their own. Blocks the thread.
    fn is_block_for_sale(&self, _block: &Cid) -> bool {
        false
    }

    /// Returns the price of the content below `root`, or `None` if that at `path` is free over HTTP. Blocks the thread.
    ///
    /// # Errors
    /// The price is unknown. The content must not be served for free then.
    fn price_offer(&self, _root: &Cid, _path: &[String]) -> Result<Option<ContentOffer>, PriceUnknown> {
        Ok(None)
    }

    /// Records how many bytes of the content below `root` were sent to a client.
    fn record_sent(&self, _root: &Cid, _size: ByteCount, _client: IpAddr) {}

    /// Checks the declared size of an upload, before anything is evicted for it. Must not block.
    ///
    /// # Errors
    /// The upload cannot fit into the store.
    fn check_upload_size(&self, _size: ByteCount) -> Result<(), UploadError> {
        Ok(())
    }

    /// Durably records an upload for the quota of an uploader.
    async fn record_upload(&self, _uploader: [u8; 32], _size: ByteCount) {}

    /// Returns the ages and sizes of what was recorded for an uploader in the last 24 hours, the oldest first.
    async fn recorded_uploads(&self, _uploader: [u8; 32]) -> Vec<(std::time::Duration, ByteCount)> {
        Vec::new()
    }

    /// Starts an upload.
    ///
    /// # Errors
    /// The node is stopping or does not accept uploads.
    async fn start_upload(&self, _options: UploadOptions) -> Result<Box<dyn Upload>, UploadError> {
        Err(UploadError::Stopped)
    }

    /// Handles a WebSocket on which another node uses the network protocols. Its handshake is complete, and the limits
    /// of the gateway no longer apply to it.
    fn accept_web_socket(&self, _socket: UpgradedStream, _client: SocketAddr) {}

    /// Returns whether zones obey the `Cache-Control` of a client, which can then force a validation. Must not block.
    fn is_trusted_by_zones(&self, _client: IpAddr) -> bool {
        false
    }

    /// Returns the resolver for IPNS names and DNSLink, if the node has one.
    fn names(&self) -> Option<&dyn NameService> {
        None
    }

    /// Returns the further services for sites and zones.
    fn hosts(&self) -> Option<&dyn HostService> {
        None
    }

    /// Returns the names of the sites and zones, if the node can have any.
    fn host_names(&self) -> Option<HostNames> {
        None
    }

    /// Starts or joins the retrieval of missing blocks of a site, like [`Self::retrieve`]. Any client can cause it,
    /// whatever the policy for other content is.
    ///
    /// # Errors
    /// See [`Self::retrieve`].
    async fn retrieve_site(&self, request: RetrievalRequest) -> Result<Retrieval, RetrievalError> {
        self.retrieve(request).await
    }

    /// Purges responses for a client whose token was granted for the zone. Returns the JSON for the client.
    ///
    /// # Errors
    /// The zone does not exist, or the purge could not be recorded.
    async fn purge(&self, zone: &str, _scopes: &[PurgeScope]) -> Result<serde_json::Value, HostError> {
        Err(HostError::NotFound { name: zone.to_owned() })
    }
}

/// The terms on which a response retrieves blocks again that were evicted or did not fit.
#[async_trait]
pub trait RepeatPolicy: Send + Sync {
    /// Returns how much of a file below `root` is retrieved at once; `None` if retrievals must not be repeated. Cancel safe.
    async fn window_size(&self, root: Cid) -> Option<ByteCount>;

    /// Wraps a guard so that the node can drop it when further parts of its root need the space.
    fn revocable_guard(&self, root: Cid, guard: ContentGuard) -> ContentGuard;
}

/// The error for content whose price is unknown, because it depends on an exchange rate that is out of date.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the price is unknown at the moment")]
pub struct PriceUnknown;
