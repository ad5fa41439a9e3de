//! The wire format between nodes: messages, frames, limits and protocol IDs.
//!
//! The whole wire format is defined in this crate, so every change is visible here and in the golden files in
//! `testdata/wire`. This crate does no I/O: callers pass bytes and get frames.
//!
//! The bytes of a released protocol ID are frozen. A change gets a new ID, and nodes serve both.

pub mod access;
mod buffer_pool;
pub mod cluster;
pub mod dispatch;
mod error;
mod frame;
mod held;
mod id;
pub mod legacy;
pub mod limit;
pub mod offer;
pub mod query;
mod signature;
pub mod small;
mod sparse;
pub mod summary;
mod text;
pub mod transfer;

#[doc(hidden)]
pub mod internal {
    //! Items for the other crates of pop, which can change in any release.

    pub use crate::sparse::{Gap, SPARSE, SparseRequest};
}

pub use crate::error::WireError;
pub use crate::frame::{BlockHeader, Frame, FrameDecoder, decode, encode};
pub use crate::id::{AccessKey, AccessProof, DealId, ProofKey, PullToken, ReceiverSecret, RequestId};
pub use crate::signature::SignatureError;
pub use crate::text::Reason;
pub use serde_bytes::ByteBuf;

/// The protocol ID for deals, with one deal per substream. The client sends [`transfer::ClientMessage`], the provider
/// sends [`transfer::ProviderMessage`] and blocks.
pub const TRANSFER: &str = "/pop/transfer/1.0.0";
/// The protocol ID for offers. A substream carries one offer, or one direct query and its response, as
/// [`offer::OfferMessage`].
pub const OFFER: &str = "/pop/offer/1.0.0";
/// The protocol ID for a few free blocks, with one request per substream and [`small::SmallMessage`] in both directions.
pub const SMALL: &str = "/pop/small/1.0.0";
/// The protocol by which the receiver of a ticket confirms that it has all of its content.
pub const DOWNLOADED: &str = "/pop/downloaded/1.0.0";
/// The protocol ID for requests to store a copy, with one request per substream and [`dispatch::DispatchMessage`] in
/// both directions.
pub const DISPATCH: &str = "/pop/dispatch/1.0.0";
/// The protocol ID for summaries of what a peer stores, with one request per substream and
/// [`summary::SummaryMessage`] in both directions.
pub const SUMMARY: &str = "/pop/summary/1.0.0";
/// The protocol ID for statistics of a cluster, with one request per substream and [`cluster::ClusterMessage`] in both
/// directions. Only members of the same cluster get an answer.
pub const CLUSTER: &str = "/pop/cluster/1.0.0";
/// The protocol ID for the records that the members of a cluster share. The opener sends control frames with the updates of
/// `pop-records`, and the other side answers each with `null` once it is durable.
pub const RECORDS: &str = "/pop/records/1.0.0";
/// The protocol ID for the same with the signatures of the records, and with the decisions about members.
pub const SIGNED_RECORDS: &str = "/pop/records/2.0.0";
/// The protocol ID for requests between the members of a cluster. A substream carries one connection of HTTP/2.
pub const MEMBER_HTTP: &str = "/pop/member-http/1.0.0";
/// The protocol ID for the same with few requests, which have large windows.
pub const MEMBER_BULK: &str = "/pop/member-bulk/1.0.0";
/// The protocol ID with which a node joins a cluster, or learns that it was removed. A substream has one request in JSON.
pub const JOIN: &str = "/pop/join/1.0.0";
/// The protocol ID for Interledger packets, with one packet and its response per substream. Only peers with an account get a
/// response.
pub const INTERLEDGER: &str = "/pop/ilp/1";

const QUERY_TOPIC: &str = "/pop/query/1.0.0/";

/// Returns the gossip topic for the queries of a region.
pub fn query_topic(region: &str) -> String {
    format!("{QUERY_TOPIC}{region}")
}

/// Returns the region of a query topic, or `None` for any other topic.
pub fn region_of(topic: &str) -> Option<&str> {
    topic.strip_prefix(QUERY_TOPIC).filter(|region| !region.is_empty())
}

#[cfg(test)]
mod tests;
