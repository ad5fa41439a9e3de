//! CID profiles: the parameters that determine the CID of a file (IPIP-0499).

use bytes::Bytes as Buf;
use pop_units::ByteCount;

use super::ImportError;
use crate::block::{Block, CidPrefix, MAX_BLOCK};
use crate::codec::Codec;

/// The maximum size of a chunk. As in Kubo, it leaves space in the block for the encoding of a leaf.
pub const MAX_CHUNK: ByteCount = ByteCount::new(MAX_BLOCK.get() - 256);

/// A UnixFS CID profile: the import parameters that determine the CIDs of imported content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// Whether dag-pb nodes have CIDs of version 0.
    pub cid_v0: bool,
    /// Whether leaves are raw blocks instead of UnixFS nodes.
    pub raw_leaves: bool,
    /// The size of a chunk.
    pub chunk: ByteCount,
    /// The maximum number of links of a file node.
    pub max_links: usize,
    /// The size above which directories are sharded.
    pub shard_above: ByteCount,
    /// How to estimate the size of a directory.
    pub estimate: SizeEstimate,
}

/// A method of estimating the size of a directory, to decide whether to shard it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SizeEstimate {
    /// The total length of names and CIDs.
    Links,
    /// The length of the block.
    Block,
}

impl Profile {
    /// Returns the `unixfs-v1-2025` profile, which is the default.
    pub const fn v1_2025() -> Self {
        Self {
            cid_v0: false,
            raw_leaves: true,
            chunk: ByteCount::MIB,
            max_links: 1024,
            shard_above: ByteCount::new(256 << 10),
            estimate: SizeEstimate::Block,
        }
    }

    /// Returns the `unixfs-v0-2015` profile, which most existing content uses.
    pub const fn v0_2015() -> Self {
        Self {
            cid_v0: true,
            raw_leaves: false,
            chunk: ByteCount::new(256 << 10),
            max_links: 174,
            shard_above: ByteCount::new(256 << 10),
            estimate: SizeEstimate::Links,
        }
    }

    /// Checks that the parameters result in valid blocks of an accepted size.
    pub(super) fn check(&self) -> Result<(), ImportError> {
        // The estimate from names and CIDs is smaller than the actual block, so the limit is half of the maximum block
        // size.
        let half = ByteCount::new(MAX_BLOCK.get() / 2);
        let sizes = is_valid_chunk_size(self.chunk) && self.shard_above <= half;
        let links = (2..=8192).contains(&self.max_links);
        if sizes && links { Ok(()) } else { Err(ImportError::Profile) }
    }

    /// Returns a dag-pb block whose CID has the version of the profile.
    pub(super) fn new_block(&self, data: Vec<u8>) -> Block {
        Block::with_prefix(self.node_prefix(), Buf::from(data))
    }

    /// Returns the CID version and codec of nodes.
    pub(super) const fn node_prefix(&self) -> CidPrefix {
        if self.cid_v0 { CidPrefix::V0 } else { CidPrefix::V1(Codec::DagPb) }
    }

    /// Returns the CID version and codec of leaves.
    pub(super) const fn leaf_prefix(&self) -> CidPrefix {
        if self.raw_leaves { CidPrefix::V1(Codec::Raw) } else { self.node_prefix() }
    }
}

impl Default for Profile {
    fn default() -> Self {
        Self::v1_2025()
    }
}

/// Returns true if `size` is a valid chunk size.
pub(super) fn is_valid_chunk_size(size: ByteCount) -> bool {
    !size.is_zero() && size <= MAX_CHUNK
}
