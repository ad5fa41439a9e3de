//! Checksums with which a part of a large block is verified without reading all of it.

use std::sync::Arc;

use crc_fast::crc32_iscsi;

use crate::bytes_at::to_usize;

/// The number of bytes that share a checksum: the smallest part that slow clients get.
pub(crate) const CHUNK: u64 = 16 << 10;
/// The number of blocks whose checksums are kept: 11 MiB for 32 GiB in leaves of 1 MiB. Rarely used ones are forgotten.
const MAX_BLOCKS: usize = 1 << 15;

/// The checksums of the chunks of large blocks, by segment and offset. Those of an earlier block at the same place only
/// cause a read of the whole block.
pub(crate) struct ChunkChecksums(pub(crate) quick_cache::sync::Cache<(u32, u64), Arc<[u32]>>);

impl Default for ChunkChecksums {
    fn default() -> Self {
        Self(quick_cache::sync::Cache::new(MAX_BLOCKS))
    }
}

/// Returns the checksum of each chunk.
pub(crate) fn checksums(data: &[u8]) -> impl Iterator<Item = u32> {
    data.chunks(to_usize(CHUNK)).map(crc32_iscsi)
}
