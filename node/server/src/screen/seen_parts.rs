//! What earlier responses have shown of files that arrive in several parts, so that the last part shows the root.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use pop_dag::hash::Digest;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use sha2::Sha256;

/// The number of leaves of all files, which take about 12 MiB. Beyond it, rarely used files are forgotten.
const MAX_WEIGHT: u64 = 1 << 18;
/// The number of leaves that need as much memory as a file without any.
const FILE_WEIGHT: u64 = 16;

/// The files by the marks of their URLs.
pub(super) struct SeenFiles(Mutex<Cache<Digest, Arc<SeenParts>, ByLeaves>>);

#[derive(Clone, Default)]
pub(super) struct SeenParts {
    /// The digests of chunks by their numbers.
    pub(super) leaves: BTreeMap<u64, Digest>,
    pub(super) open: Option<OpenChunk>,
}

/// The chunk in which the last response has ended.
#[derive(Clone)]
pub(super) struct OpenChunk {
    /// The offset in the file of its next byte.
    pub(super) position: u64,
    pub(super) hasher: Sha256,
}

#[derive(Clone)]
struct ByLeaves;

impl SeenFiles {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Cache::with_weighter(MAX_WEIGHT, ByLeaves)))
    }

    pub(super) fn open_chunk(&self, mark: &Digest) -> Option<OpenChunk> {
        self.0.lock().get(mark)?.open.clone()
    }

    /// Adds what a response has shown, and returns all that is known of its file.
    pub(super) fn add(&self, mark: Digest, new: SeenParts) -> Arc<SeenParts> {
        let mut files = self.0.lock();
        let mut seen = files.remove(&mark).map(|(_, seen)| seen).unwrap_or_default();
        let parts = Arc::make_mut(&mut seen);
        parts.leaves.extend(new.leaves);
        parts.open = new.open;
        files.insert(mark, Arc::clone(&seen));
        seen
    }
}

impl Weighter<Digest, Arc<SeenParts>> for ByLeaves {
    fn weight(&self, _: &Digest, seen: &Arc<SeenParts>) -> u64 {
        u64::try_from(seen.leaves.len()).unwrap_or(MAX_WEIGHT) + FILE_WEIGHT
    }
}
