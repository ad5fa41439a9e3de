//! What earlier responses have shown of files that arrive in several parts, so that the last part shows the root.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use pop_dag::hash::Digest;
use quick_cache::{Weighter, sync, unsync};
use sha2::Sha256;

/// The number of leaves of all files, which take about 12 MiB. Beyond it, rarely used files are forgotten.
const MAX_WEIGHT: u64 = 1 << 18;
/// The number of leaves that need as much memory as a file without any.
const FILE_WEIGHT: u64 = 16;
/// The number of chunks in which a response has ended.
const MAX_OPEN: usize = 1024;

/// The digests of the chunks of a file by their numbers.
pub(super) type Leaves = BTreeMap<u64, Digest>;

pub(super) struct SeenFiles {
    leaves: Mutex<unsync::Cache<Digest, Arc<Leaves>, ByLeaves>>,
    /// By the path, and the offset of the next byte.
    open: sync::Cache<(Digest, u64), OpenChunk>,
}

/// A chunk in which a response has ended.
#[derive(Clone)]
pub(super) struct OpenChunk {
    pub(super) file: Digest,
    pub(super) hasher: Sha256,
}

#[derive(Clone)]
struct ByLeaves;

impl SeenFiles {
    pub(super) fn new() -> Self {
        Self {
            leaves: Mutex::new(unsync::Cache::with_weighter(MAX_WEIGHT, ByLeaves)),
            open: sync::Cache::new(MAX_OPEN),
        }
    }

    pub(super) fn open_chunk(&self, path: &Digest, offset: u64) -> Option<OpenChunk> {
        self.open.get(&(*path, offset))
    }

    pub(super) fn add_open_chunk(&self, path: Digest, offset: u64, chunk: OpenChunk) {
        self.open.insert((path, offset), chunk);
    }

    /// Adds the leaves that a response has shown, and returns all that are known of its file.
    pub(super) fn add_leaves(&self, file: Digest, new: Leaves) -> Arc<Leaves> {
        let mut files = self.leaves.lock();
        let mut leaves = files.remove(&file).map(|(_, leaves)| leaves).unwrap_or_default();
        Arc::make_mut(&mut leaves).extend(new);
        files.insert(file, Arc::clone(&leaves));
        leaves
    }
}

impl Weighter<Digest, Arc<Leaves>> for ByLeaves {
    fn weight(&self, _: &Digest, leaves: &Arc<Leaves>) -> u64 {
        u64::try_from(leaves.len()).unwrap_or(MAX_WEIGHT) + FILE_WEIGHT
    }
}
