//! Messages of the [`crate::wire::DISPATCH`] protocol, which asks peers to store a copy of content, and ends such leases.

use pop_dag::Cid;
use pop_units::{ByteCount, PricePerByte};
use serde::{Deserialize, Serialize};

use crate::wire::query::too_long_error;
use crate::wire::{ProofKey, PullToken, Reason, RequestId, WireError, limit};

/// The terms on which the holder of a copy passes it on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeaseTerms {
    /// The lowest price.
    pub min_price: PricePerByte,
    /// Whether the root is published, so that strangers may get it too.
    pub is_public: bool,
}

/// What one side of a lease tells the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LeaseNotice {
    /// A follower has taken a lease.
    Taken,
    /// The holder has ended its lease.
    Dropped,
    /// The publisher has ended the lease.
    Cancelled,
    /// The publisher has changed the price.
    Repriced,
}

/// A request to store a copy of a whole DAG, or to renew its lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DispatchRequest {
    /// The ID of the request.
    pub req_id: RequestId,
    /// The root of the DAG.
    pub root: Cid,
    /// The size claimed by the sender. It is used only to refuse early; the received bytes are counted.
    pub size: ByteCount,
    /// A token that allows the receiver to retrieve the DAG free of charge.
    pub token: PullToken,
    /// The key for the proof of possession.
    pub key: ProofKey,
    /// The region that the copy is for.
    pub region: String,
    /// The terms of the lease.
    pub terms: LeaseTerms,
}

impl DispatchRequest {
    /// Checks the limits that the types do not enforce.
    ///
    /// # Errors
    /// The name of the region is too long.
    pub fn check(&self) -> Result<(), WireError> {
        if self.region.len() > limit::REGION {
            return Err(too_long_error("name of a region", self.region.len(), limit::REGION));
        }
        Ok(())
    }
}

/// A message of the dispatch protocol. The receiver answers a request with `Have`, `Refused`, `Busy` or `Accepted`. After
/// `Accepted`, it sends `Done` or `Refused`. It answers `Prove` with `Have`, `Refused` or `Busy`, and `Notice` with `Noted` or `Busy`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum DispatchMessage {
    /// The request for a copy.
    Request(DispatchRequest),
    /// The request for a proof from a follower, which fetches its copies by itself. It renews the lease.
    Prove {
        /// The root of the DAG.
        root: Cid,
        /// The key for the proof of possession.
        key: ProofKey,
        /// The lowest price from now on.
        min_price: PricePerByte,
    },
    /// A notice about a lease between the two nodes.
    Notice {
        /// The root of the lease.
        root: Cid,
        /// What has happened.
        notice: LeaseNotice,
        /// With [`LeaseNotice::Repriced`], the lowest price from now on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        min_price: Option<PricePerByte>,
    },
    /// The notice is recorded.
    Noted,
    /// The receiver cannot answer now. This says nothing about its copy.
    Busy {
        /// The reason.
        why: Reason,
    },
    /// The DAG is being retrieved.
    Accepted,
    /// The DAG was already stored.
    Have {
        /// The proof of possession.
        #[serde(with = "serde_bytes")]
        proof: [u8; 32],
    },
    /// The receiver does not store a copy.
    Refused {
        /// The reason.
        why: Reason,
    },
    /// The DAG was retrieved and stored.
    Done {
        /// The proof of possession.
        #[serde(with = "serde_bytes")]
        proof: [u8; 32],
    },
}
