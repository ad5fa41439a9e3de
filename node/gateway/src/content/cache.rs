//! Caches for blocks, resolved paths, file nodes and media types, so that repeated requests do not read from disk.
//!
//! All cached content was verified when it was read. Most entries are valid only as long as the cache version
//! ([`GatewayState::cache_version`](crate::state::GatewayState::cache_version)) stays the same, so that removed or
//! denied content is never served from a cache.

use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pop_dag::unixfs::FileNode;
use pop_dag::{Buf, Cid};
use pop_units::ByteCount;
use quick_cache::sync::Cache;
use quick_cache::{Equivalent, Weighter};

use crate::content::media_type::DetectedType;
use crate::content::resolved_path::ResolvedPath;

/// The maximum size of a cached block. Larger blocks are rarely read, and the disk read dominates their cost.
pub(crate) const MAX_BLOCK: ByteCount = ByteCount::new(64 << 10);
/// The memory limit for cached blocks. Popular files are in the table of prepared responses.
const BLOCK_MEMORY: ByteCount = ByteCount::new(8 << 20);
/// The memory limit for resolved paths.
const PATH_MEMORY: ByteCount = ByteCount::new(4 << 20);
/// The memory limit for file nodes. They use about 50 bytes per leaf, so this is enough for 300 GiB in leaves of 1 MiB.
const NODE_MEMORY: ByteCount = ByteCount::new(16 << 20);
/// The maximum number of leaves that are remembered as verified, at about 40 bytes each.
const MAX_VERIFIED_LEAVES: usize = 1 << 16;
/// The maximum number of whole blocks, of up to 2 MiB each, that can be in memory at the same time without a
/// reservation in the send budget.
const MAX_UNRESERVED_BLOCKS: usize = 8;
/// The maximum number of cached media types, at about 150 bytes each.
const MAX_TYPES: usize = 1 << 15;
/// The overhead of a cache entry in bytes: its key, its slot in the cache, and allocator overhead.
const ENTRY_OVERHEAD: u64 = 256;

/// The caches for blocks, paths and media types that all requests share.
pub(crate) struct ContentCache {
    blocks: Cache<Cid, CachedValue<Buf>, EntryWeight>,
    paths: Cache<PathKey, CachedValue<ResolvedPath>, EntryWeight>,
    nodes: Cache<Cid, CachedValue<Arc<FileNode>>, EntryWeight>,
    types: Cache<Cid, DetectedType>,
    verified_leaves: Cache<u128, u64>,
    unreserved_blocks: [Mutex<()>; MAX_UNRESERVED_BLOCKS],
}

/// A cached value. It is valid until blocks are removed from the store, which changes the version.
#[derive(Clone)]
struct CachedValue<T> {
    value: T,
    /// The cache version from before the value was read.
    version: u64,
}

/// The cache key of a resolved path: a root and the path below it.
#[derive(PartialEq, Eq, Hash)]
struct PathKey {
    root: Cid,
    segments: Vec<String>,
}

/// A borrowed [`PathKey`], for lookups without allocation.
struct PathKeyRef<'a> {
    root: &'a Cid,
    segments: &'a [String],
}

impl Hash for PathKeyRef<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        Hash::hash(self.root, state);
        Hash::hash(self.segments, state);
    }
}

impl Equivalent<PathKey> for PathKeyRef<'_> {
    fn equivalent(&self, path: &PathKey) -> bool {
        *self.root == path.root && self.segments == path.segments
    }
}

impl ContentCache {
    pub(crate) fn new() -> Self {
        let cache = |bytes: ByteCount| (bytes.as_usize() / 4096, bytes.get());
        let [blocks, paths, nodes] = [BLOCK_MEMORY, PATH_MEMORY, NODE_MEMORY].map(cache);
        Self {
            blocks: Cache::with_weighter(blocks.0, blocks.1, EntryWeight),
            paths: Cache::with_weighter(paths.0, paths.1, EntryWeight),
            nodes: Cache::with_weighter(nodes.0, nodes.1, EntryWeight),
            types: Cache::new(MAX_TYPES),
            verified_leaves: Cache::new(MAX_VERIFIED_LEAVES),
            unreserved_blocks: Default::default(),
        }
    }

    /// Changes the memory for blocks, paths and file nodes together, and evicts what does not fit.
    pub(crate) fn resize(&self, size: ByteCount) {
        let total = BLOCK_MEMORY.get() + PATH_MEMORY.get() + NODE_MEMORY.get();
        let scale = |full: u64| full.saturating_mul(size.get()) / total;
        let scale_count = |full: usize| scale(u64::try_from(full).unwrap_or(u64::MAX));
        self.blocks.set_capacity(scale(BLOCK_MEMORY.get()));
        self.paths.set_capacity(scale(PATH_MEMORY.get()));
        self.nodes.set_capacity(scale(NODE_MEMORY.get()));
        self.types.set_capacity(scale_count(MAX_TYPES));
        self.verified_leaves.set_capacity(scale_count(MAX_VERIFIED_LEAVES));
    }

    /// Returns a block from the cache, if it is still valid at this version.
    pub(crate) fn block(&self, cid: &Cid, version: u64) -> Option<Buf> {
        self.blocks.get(cid).filter(|cached| cached.version == version).map(|cached| cached.value)
    }

    /// Caches a block if it is small. `version` is the cache version from before the block was read.
    pub(crate) fn insert_block(&self, cid: &Cid, block: &Buf, version: u64) {
        if ByteCount::of(block) <= MAX_BLOCK {
            self.blocks.insert(*cid, CachedValue { value: block.clone(), version });
        }
    }

    /// Returns the cached target of a path, if it is still valid at this version.
    pub(crate) fn resolved_path(
        &self,
        root: &Cid,
        segments: &[String],
        version: u64,
    ) -> Option<ResolvedPath> {
        let cached = self.paths.get(&PathKeyRef { root, segments });
        cached.filter(|cached| cached.version == version).map(|cached| cached.value)
    }

    /// Caches the target of a path. `version` is the cache version from before the path was resolved.
    pub(crate) fn insert_path(&self, root: &Cid, segments: &[String], resolved: &ResolvedPath, version: u64) {
        let path = PathKey { root: *root, segments: segments.to_vec() };
        self.paths.insert(path, CachedValue { value: resolved.clone(), version });
    }

    /// Returns a cached file node, if it is still valid at this version.
    pub(crate) fn file_node(&self, cid: &Cid, version: u64) -> Option<Arc<FileNode>> {
        self.nodes.get(cid).filter(|cached| cached.version == version).map(|cached| cached.value)
    }

    /// Caches a file node, unless it contains file data, which would keep its whole block in memory.
    pub(crate) fn insert_node(&self, cid: &Cid, node: &Arc<FileNode>, version: u64) {
        if node.child_count() > 0 && node.inline_data().is_empty() {
            self.nodes.insert(*cid, CachedValue { value: Arc::clone(node), version });
        }
    }

    /// Returns the size of a leaf block if its hash was already verified. A verified leaf can be read in parts.
    pub(crate) fn verified_leaf(&self, cid: &Cid) -> Option<u64> {
        self.verified_leaves.get(&fingerprint(cid))
    }

    /// Records that a leaf block was read completely and verified.
    pub(crate) fn insert_verified_leaf(&self, cid: &Cid, size: u64) {
        self.verified_leaves.insert(fingerprint(cid), size);
    }

    /// Waits until this request may keep a whole block in memory without a reservation in the send budget. Blocks the
    /// thread.
    pub(crate) fn lock_unreserved_block(&self, cid: &Cid) -> MutexGuard<'_, ()> {
        let index = usize::from(fingerprint(cid).to_be_bytes()[0]) % MAX_UNRESERVED_BLOCKS;
        self.unreserved_blocks[index].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the cached media type that was detected from a file's content.
    pub(crate) fn detected_type(&self, cid: &Cid) -> Option<DetectedType> {
        self.types.get(cid)
    }

    /// Caches a detected media type. It never becomes invalid, because a CID always has the same content.
    pub(crate) fn insert_detected_type(&self, cid: &Cid, detected: DetectedType) {
        self.types.insert(*cid, detected);
    }
}

/// Returns the first 16 bytes of a CID's digest, which are enough to distinguish blocks.
fn fingerprint(cid: &Cid) -> u128 {
    let mut bytes = [0; 16];
    for (to, from) in bytes.iter_mut().zip(cid.hash().digest()) {
        *to = *from;
    }
    u128::from_be_bytes(bytes)
}

/// A [`Weighter`] that weighs cache entries by their memory usage.
#[derive(Clone)]
struct EntryWeight;

impl Weighter<Cid, CachedValue<Arc<FileNode>>> for EntryWeight {
    fn weight(&self, _: &Cid, cached: &CachedValue<Arc<FileNode>>) -> u64 {
        let parts = u64::try_from(cached.value.child_count()).unwrap_or(u64::MAX);
        parts.saturating_mul(50).saturating_add(ENTRY_OVERHEAD)
    }
}

impl Weighter<Cid, CachedValue<Buf>> for EntryWeight {
    fn weight(&self, _: &Cid, cached: &CachedValue<Buf>) -> u64 {
        ByteCount::of(&cached.value).get().saturating_add(ENTRY_OVERHEAD)
    }
}

impl Weighter<PathKey, CachedValue<ResolvedPath>> for EntryWeight {
    fn weight(&self, path: &PathKey, cached: &CachedValue<ResolvedPath>) -> u64 {
        let text = path.segments.iter().chain(&cached.value.rest);
        let text = text.map(|segment| ByteCount::of(segment.as_bytes()).get().saturating_add(32));
        let cids = u64::try_from(size_of_val(cached.value.roots.as_slice())).unwrap_or(u64::MAX);
        text.fold(cids.saturating_add(2 * ENTRY_OVERHEAD), u64::saturating_add)
    }
}

#[cfg(test)]
mod tests;
