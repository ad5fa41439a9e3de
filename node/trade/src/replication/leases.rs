//! The handle for the leases of this node: the copies that it has promised to keep for publishers.

pub(crate) mod notices;
pub(crate) mod rows;
pub(crate) mod table;
pub(crate) mod watch;

use std::sync::Arc;

use pop_api_error::ApiError;
use pop_dag::Cid;
use pop_exchange::replicate::{Lease, LeaseRefusal, LeaseTerms, Standing};
use pop_net::PeerId;
use pop_rpc::ErrorCode;
use pop_task::{PoolClosed, error_chain};
use pop_units::{AttoFil, ByteCount, PricePerByte};

use self::table::{Ending, LeaseRequest, LeaseTable};
use super::ReplicationState;
use super::holder_addresses::store_addresses;
use super::replicas::record_key;
use crate::shared::Shared;

/// The reason why a lease was not taken or changed.
#[derive(Debug, thiserror::Error)]
pub enum LeaseError {
    /// The lease does not fit.
    #[error(transparent)]
    Refused(#[from] LeaseRefusal),
    /// The root is not stored completely.
    #[error("the copy is not complete")]
    Incomplete,
    /// The node has the root from elsewhere, and sells it for less than the terms allow.
    #[error("the holder already offers this content for less than {0}")]
    Cheaper(PricePerByte),
    /// A stranger asks for more than the node's price.
    #[error(
        "the price of the holder is below {0}; its owner can name this node, or raise the setting `price`"
    )]
    StrangerPrice(PricePerByte),
    /// The store fails.
    #[error("the store failed")]
    Store(#[from] pop_store::Error),
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopped(#[from] PoolClosed),
}

impl From<pop_store::KeyValueError> for LeaseError {
    fn from(error: pop_store::KeyValueError) -> Self {
        Self::Store(error.into())
    }
}

impl From<LeaseError> for ApiError {
    fn from(error: LeaseError) -> Self {
        match error {
            LeaseError::Store(error) => error.into(),
            LeaseError::Stopped(_) => Self::of(ErrorCode::Interrupted, &error),
            LeaseError::Refused(_) => Self::of(ErrorCode::Refused, &error)
                .with_hint("`pop lease list` shows the allowances, and `pop lease allow` changes one"),
            LeaseError::Incomplete | LeaseError::Cheaper(_) | LeaseError::StrangerPrice(_) => {
                Self::of(ErrorCode::Refused, &error)
            }
        }
    }
}

/// A lease, with the figures of its root.
#[derive(Clone, Debug)]
pub struct HeldLease {
    /// The lease.
    pub lease: Lease,
    /// The size of the root.
    pub size: ByteCount,
    /// The bytes of the root that were sent to peers.
    pub delivered: ByteCount,
    /// The payments for them.
    pub earned: AttoFil,
}

/// What this node stores for one publisher.
#[derive(Clone, Debug)]
pub struct PublisherLeases {
    /// The publisher.
    pub publisher: PeerId,
    /// Its allowance.
    pub allowance: ByteCount,
    /// Whether it shares that with other strangers.
    pub is_shared: bool,
    /// The size of the blocks of its leases, each counted once.
    pub used: ByteCount,
    /// The bytes that were sent to peers, also of copies that were deleted at the end of their leases.
    pub delivered: ByteCount,
    /// The payments for them.
    pub earned: AttoFil,
    /// Its leases.
    pub leases: Vec<HeldLease>,
}

/// A handle for the leases of this node.
#[derive(Clone)]
pub struct Leases(Arc<ReplicationState>);

impl Leases {
    pub(crate) fn new(state: &Arc<ReplicationState>) -> Self {
        Self(Arc::clone(state))
    }

    /// Takes a lease as a follower, for a root that is stored completely, and tells the publisher. The lease for `replaces` ends,
    /// and does not count against the allowance.
    ///
    /// # Errors
    /// The root is incomplete or exceeds the allowance, or the store fails.
    pub async fn take(
        &self,
        publisher: PeerId,
        root: Cid,
        terms: LeaseTerms,
        replaces: Option<Cid>,
    ) -> Result<(), LeaseError> {
        let root = record_key(root);
        let standing = standing_of(&self.0.shared, &publisher);
        let replaces = replaces.map(record_key).filter(|old| *old != root);
        let request = LeaseRequest { publisher, standing, root, terms, is_followed: true, replaces };
        self.run(move |table| table.grant(&request)).await?;
        store_addresses(&self.0.shared, publisher).await;
        Ok(())
    }

    /// Ends a lease, tells the publisher, and deletes the copy unless the owner or another lease needs it. Logs errors.
    pub async fn end(&self, publisher: PeerId, root: Cid) {
        let ended = self.run(move |table| table.end(&publisher, &record_key(root), Ending::Delete)).await;
        if let Err(error) = ended {
            tracing::warn!(%publisher, %root, error = %error_chain(&error), "cannot end a lease");
        }
    }

    /// Ends the lease of a publisher for a root, and refuses that root from then on. Without a root, ends all its leases and sets
    /// its allowance to zero. Returns the number of ended leases.
    ///
    /// # Errors
    /// The store fails.
    pub async fn remove(&self, publisher: PeerId, root: Option<Cid>) -> Result<u64, LeaseError> {
        self.run(move |table| table.remove(&publisher, root.map(record_key))).await
    }

    /// Ends the leases of a publisher that ask for more than this node's price, if it has become a stranger.
    ///
    /// # Errors
    /// The store fails.
    pub async fn on_unnamed(&self, publisher: PeerId) -> Result<(), LeaseError> {
        if standing_of(&self.0.shared, &publisher) != Standing::Stranger {
            return Ok(());
        }
        self.run(move |table| table.end_above_own_price(&publisher)).await
    }

    /// Returns whether this node keeps a root for a publisher.
    pub fn has(&self, publisher: &PeerId, root: &Cid) -> bool {
        self.0.leases.book.lock().get(publisher, &record_key(*root)).is_some()
    }

    /// Returns the publishers for which this node keeps a root.
    pub fn publishers_of(&self, root: &Cid) -> Vec<PeerId> {
        self.0.leases.book.lock().leases_of(&record_key(*root)).iter().map(|lease| lease.publisher).collect()
    }

    /// Returns how many more bytes this node stores for a publisher; zero after an error.
    pub async fn room(&self, publisher: PeerId) -> ByteCount {
        let standing = standing_of(&self.0.shared, &publisher);
        self.run(move |table| table.room(&publisher, standing)).await.unwrap_or_default()
    }

    /// Checks that a root of `size` bytes can get a lease at all, so that no other is fetched.
    ///
    /// # Errors
    /// The root alone exceeds the allowance, or the store fails.
    pub async fn check_size(&self, publisher: PeerId, size: ByteCount) -> Result<(), LeaseError> {
        let standing = standing_of(&self.0.shared, &publisher);
        self.run(move |table| table.check_size(&publisher, standing, size)).await
    }

    /// Stores the space of all follows of a publisher, which is its allowance unless the owner has set one.
    ///
    /// # Errors
    /// The store fails.
    pub async fn set_follow_space(
        &self,
        publisher: PeerId,
        space: Option<ByteCount>,
    ) -> Result<(), LeaseError> {
        self.run(move |table| table.set_follow_space(&publisher, space)).await
    }

    /// Stores the allowance of a publisher, or that of all strangers. `None` is the default. Leases above it end.
    ///
    /// # Errors
    /// The store fails.
    pub async fn allow(&self, publisher: Option<PeerId>, size: Option<ByteCount>) -> Result<(), LeaseError> {
        self.run(move |table| table.allow(publisher, size)).await
    }

    /// Returns the allowance that strangers share.
    pub fn stranger_allowance(&self) -> ByteCount {
        self.0.leases.book.lock().stranger_allowance()
    }

    /// Returns the publishers that have leases or an allowance of their own; none after an error, which is logged.
    pub async fn list(&self) -> Vec<PublisherLeases> {
        let listed = self.try_list().await;
        listed
            .inspect_err(|error| tracing::warn!(error = %error_chain(error), "cannot list leases"))
            .unwrap_or_default()
    }

    /// Like [`Self::list`].
    ///
    /// # Errors
    /// The store fails.
    pub async fn try_list(&self) -> Result<Vec<PublisherLeases>, LeaseError> {
        let shared = Arc::clone(&self.0.shared);
        self.run(move |table| table.list(|peer| standing_of(&shared, peer))).await
    }

    /// Returns the terms on which this node gives a copy of a root to others, or `None` if its price is unknown.
    pub(super) async fn terms_of(&self, root: Cid) -> Option<LeaseTerms> {
        self.run(move |table| Ok(table.terms_of(&root))).await.ok().flatten()
    }

    /// Runs blocking work on the table in the thread pool.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&LeaseTable) -> Result<T, LeaseError> + Send + 'static,
    ) -> Result<T, LeaseError> {
        let state = Arc::clone(&self.0);
        self.0.shared.pool.run(move || work(&state.leases)).await?
    }
}

/// Returns the relation of a publisher to this node.
pub(super) fn standing_of(shared: &Shared, peer: &PeerId) -> Standing {
    if shared.is_member(peer) {
        Standing::Member
    } else if shared.is_named(peer) {
        Standing::Named
    } else {
        Standing::Stranger
    }
}
