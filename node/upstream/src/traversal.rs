//! The traversal of a DAG while its blocks arrive.
//!
//! It has no network access, but reads and writes the store, so its methods block the thread.

use std::collections::HashMap;
use std::sync::Arc;

use pop_dag::{Block, BlockSink, BlockSource, Cid, DagScope, Multihash, Scope, Walk, is_leaf};
use pop_units::ByteCount;

use crate::UpstreamError;

/// Maximum size of verified blocks that arrived before a block that links to them, in memory. This is enough for the
/// inner nodes of a large file, which some gateways send first.
const MAX_EARLY: ByteCount = ByteCount::MIB.saturating_mul(8);
/// The size of unneeded blocks above which it is better to request the missing blocks one by one. Gateways send blocks
/// that this node already has, and may ignore the requested scope.
const MAX_UNNEEDED: ByteCount = ByteCount::MIB.saturating_mul(4);
/// The size of stored content up to which a CAR of everything is requested although it repeats that content.
const MAX_REPEATED: ByteCount = ByteCount::MIB;
/// The assumed size of stored leaves, which are not read.
const LEAF: ByteCount = ByteCount::new(256 << 10);
/// The size that an unneeded block counts in addition to its data, for its CID and the work that it causes.
const BLOCK_OVERHEAD: ByteCount = ByteCount::new(256);

/// A trait for the store that a fetch uses. It provides the blocks that are already stored, and keeps the received
/// ones.
pub trait DagStore: BlockSource + BlockSink + Send {}

impl<S: BlockSource + BlockSink + Send> DagStore for S {}

/// A function that is called with the total size of the received blocks.
pub type OnProgress = Arc<dyn Fn(ByteCount) + Send + Sync>;

/// Whether more needed blocks may follow in a CAR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CarState {
    Continue,
    /// All blocks have been received, or most of the CAR is not needed.
    Stop,
}

/// A walk over the requested part of a DAG that reads stored blocks and stops at missing ones.
pub struct Traversal {
    root: Cid,
    scope: Scope,
    walk: Walk,
    store: Box<dyn DagStore>,
    max_size: ByteCount,
    on_progress: OnProgress,
    received: ByteCount,
    /// The approximate size of the blocks that the walk has visited.
    visited: ByteCount,
    /// Verified blocks that no known block links to yet.
    early: HashMap<Multihash, Block>,
    early_size: ByteCount,
    /// The size of unneeded blocks in the current CAR, minus that of needed ones.
    unneeded: ByteCount,
}

impl Traversal {
    /// Starts a traversal. It fails when more than `max_size` has been received.
    ///
    /// # Errors
    /// The root is an identity CID with invalid data.
    pub fn new(
        root: Cid,
        scope: &Scope,
        store: Box<dyn DagStore>,
        max_size: ByteCount,
        on_progress: OnProgress,
    ) -> Result<Self, UpstreamError> {
        Ok(Self {
            root,
            scope: scope.clone(),
            walk: Walk::new(root, scope)?,
            store,
            max_size,
            on_progress,
            received: ByteCount::ZERO,
            visited: ByteCount::ZERO,
            early: HashMap::new(),
            early_size: ByteCount::ZERO,
            unneeded: ByteCount::ZERO,
        })
    }

    /// Returns the total size of the blocks that have been received and stored.
    pub const fn received(&self) -> ByteCount {
        self.received
    }

    /// Returns the block that the path resolves to, once it is known.
    pub fn target(&self) -> Option<Cid> {
        self.walk.target().copied()
    }

    /// Returns the root and the scope of the next CAR to request. Returns `None` if the missing blocks should be
    /// requested one by one, because there is only one, or because a CAR would contain many blocks that are already
    /// stored.
    pub(crate) fn next_car_request(&mut self) -> Result<Option<(Cid, Scope)>, UpstreamError> {
        self.unneeded = ByteCount::ZERO;
        let is_complete = self.find_missing()?.is_none();
        // Gateways cannot limit the depth, so the blocks below the target are requested one by one.
        let ends_with_target = self.scope.what == DagScope::Block || self.scope.depth.is_some();
        let is_single = self.scope.path.is_empty() && (ends_with_target || is_leaf(&self.root));
        let is_useful = !is_complete && !is_single && self.visited <= MAX_REPEATED;
        Ok(is_useful.then(|| (self.root, self.scope.clone())))
    }

    /// Returns the next missing blocks, at most `limit`. None are returned if the content is complete.
    ///
    /// # Errors
    /// The path does not exist, a block cannot be traversed, or the store cannot be read.
    pub fn missing_blocks(&mut self, limit: usize) -> Result<Vec<Cid>, UpstreamError> {
        let mut missing = Vec::new();
        while let Some(cid) = self.find_missing()? {
            if !missing.contains(&cid) {
                if missing.len() >= limit {
                    break;
                }
                missing.push(cid);
            }
            self.walk.defer_next()?;
        }
        self.walk.resume_deferred()?;
        Ok(missing)
    }

    /// Stores a block that was requested by its CID.
    ///
    /// # Errors
    /// More than the maximum size has been received, or the block cannot be stored.
    pub fn store(&mut self, block: Block) -> Result<(), UpstreamError> {
        let received = self.received.saturating_add(block.size());
        if received > self.max_size {
            return Err(UpstreamError::TooLarge { limit: self.max_size });
        }
        self.store.accept(block)?;
        self.received = received;
        (self.on_progress)(received);
        Ok(())
    }

    /// Handles the next block of a CAR. Stores it only if it is the next missing one.
    pub(crate) fn add_car_block(&mut self, block: Block) -> Result<CarState, UpstreamError> {
        let Some(missing) = self.find_missing()? else { return Ok(CarState::Stop) };
        let size = block.size().saturating_add(BLOCK_OVERHEAD);
        if block.cid().hash() == missing.hash() {
            self.unneeded = self.unneeded.saturating_sub(size);
            self.store_next(block)?;
            let is_complete = self.find_missing()?.is_none();
            return Ok(if is_complete { CarState::Stop } else { CarState::Continue });
        }
        let is_early = !self.walk.has_visited(block.cid()) && !self.early.contains_key(block.cid().hash());
        if is_early && self.early_size.saturating_add(size) <= MAX_EARLY {
            self.early_size = self.early_size.saturating_add(size);
            self.early.insert(*block.cid().hash(), block);
            return Ok(CarState::Continue);
        }
        self.unneeded = self.unneeded.saturating_add(size);
        Ok(if self.unneeded > MAX_UNNEEDED { CarState::Stop } else { CarState::Continue })
    }

    /// Continues the traversal to the first missing block, and returns its CID.
    fn find_missing(&mut self) -> Result<Option<Cid>, UpstreamError> {
        while let Some(wanted) = self.walk.want().copied() {
            if let Some(block) = self.early.remove(wanted.hash()) {
                let size = block.size().saturating_add(BLOCK_OVERHEAD);
                self.early_size = self.early_size.saturating_sub(size);
                self.store_next(block)?;
                continue;
            }
            if is_leaf(&wanted) && self.store.has(&wanted)? && self.walk.on_leaf_skipped().is_ok() {
                self.visited = self.visited.saturating_add(LEAF);
                continue;
            }
            let Some(data) = self.store.block(&wanted)? else { return Ok(Some(wanted)) };
            self.walk.on_block(&data)?;
            self.visited = self.visited.saturating_add(ByteCount::of(&data));
        }
        Ok(None)
    }

    /// Continues the traversal with the next missing block and stores it.
    fn store_next(&mut self, block: Block) -> Result<(), UpstreamError> {
        // First, so that blocks which cannot be traversed are not stored.
        self.walk.on_block(block.data())?;
        self.visited = self.visited.saturating_add(block.size());
        self.store(block)
    }
}

#[cfg(test)]
mod tests;
