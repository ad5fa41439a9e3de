//! Parallel SHA-256 hashing of large batches on all processors.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread;

use pop_dag::Buf;
use pop_dag::hash::{Digest, Hasher, PendingDigests, sha256_many, simd_lanes};
use pop_units::ByteCount;

/// Minimum amount of data, in bytes, for each thread.
const MIN_PART: usize = 1 << 20;
/// Maximum size of a batch. It fills the SIMD lanes of two processors with the widest vectors.
const MAX_BATCH: ByteCount = ByteCount::new(32 << 20);

/// The memory for the batches of all imports and uploads together.
const BATCH_MEMORY: ByteCount = ByteCount::new(256 << 20);
/// The number of batches that an import has in memory: one is hashed while the next one is read.
const BATCHES: u64 = 2;

/// The number of running imports.
static IMPORTS: AtomicU64 = AtomicU64::new(0);

/// A guard for a running import or upload, which has a share of the memory for batches until it is dropped.
pub(crate) struct RunningImport {
    /// The number of all running imports.
    count: &'static AtomicU64,
}

impl RunningImport {
    /// Counts a new import, until the returned guard is dropped.
    pub(crate) fn start() -> Self {
        IMPORTS.fetch_add(1, Ordering::Relaxed);
        Self { count: &IMPORTS }
    }

    /// Returns the hasher for the import's next batch of blocks.
    pub(crate) fn hasher(&self) -> Hasher {
        Hasher { start, batch: batch_size(self.count.load(Ordering::Relaxed)) }
    }
}

impl Drop for RunningImport {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns how many bytes to hash in one batch if this many imports are running. If the memory suffices, a batch of 1
/// MiB blocks fills the SIMD lanes of all processors, up to [`MAX_BATCH`].
fn batch_size(imports: u64) -> ByteCount {
    let lanes = u64::try_from(simd_lanes().saturating_mul(processors())).unwrap_or(u64::MAX);
    let share = BATCH_MEMORY.get() / imports.saturating_mul(BATCHES).max(1);
    ByteCount::new(lanes.saturating_mul(1 << 20).min(share)).min(MAX_BATCH)
}

/// Returns the number of processors.
pub fn processors() -> usize {
    // Determining it requires reading system files.
    static PROCESSORS: LazyLock<usize> =
        LazyLock::new(|| thread::available_parallelism().map_or(1, Into::into));
    *PROCESSORS
}

/// Starts to hash a batch of messages. Large batches are hashed by several threads, while the caller continues.
fn start(messages: Vec<Buf>) -> PendingDigests {
    let size: usize = messages.iter().map(Buf::len).sum();
    let threads = processors().min(size / MIN_PART);
    let hash = move |messages: &[Buf]| {
        sha256_with_threads(&messages.iter().map(Buf::as_ref).collect::<Vec<_>>(), threads)
    };
    if threads == 0 {
        return Box::new(move || hash(&messages));
    }
    let shared = Arc::new(messages);
    let messages = Arc::clone(&shared);
    let thread = thread::Builder::new().name("hashing".into()).spawn(move || hash(&messages));
    // If the thread could not be started or panicked, the current thread hashes the messages.
    Box::new(move || thread.ok().and_then(|thread| thread.join().ok()).unwrap_or_else(|| hash(&shared)))
}

/// Hashes messages on `threads` threads, including the current one.
fn sha256_with_threads(messages: &[&[u8]], threads: usize) -> Vec<Digest> {
    let part = messages.len().div_ceil(threads.max(1)).next_multiple_of(simd_lanes());
    if messages.len() <= part {
        return sha256_many(messages);
    }
    let (own, others) = messages.split_at(part);
    thread::scope(|scope| {
        let start = |part| {
            let work = move || sha256_many(part);
            (part, thread::Builder::new().name("hashing".into()).spawn_scoped(scope, work))
        };
        let running: Vec<_> = others.chunks(part).map(start).collect();
        let mut digests = sha256_many(own);
        for (part, thread) in running {
            let found = thread.ok().and_then(|thread| thread.join().ok());
            // If the thread could not be started or panicked, the current thread hashes its part.
            digests.extend(found.unwrap_or_else(|| sha256_many(part)));
        }
        digests
    })
}

#[cfg(test)]
mod tests {
    use pop_dag::hash::sha256;

    use super::*;

    #[test]
    fn imports_share_the_memory_for_batches() {
        for imports in [1, 4, 5, 16, 1000] {
            let total = batch_size(imports).saturating_mul(imports * BATCHES);
            assert!(total <= BATCH_MEMORY, "{total} for {imports}");
        }
        assert!(batch_size(16) >= ByteCount::MIB);
    }

    #[test]
    fn small_and_large_batches_are_hashed() {
        for size in [10, MIN_PART] {
            let messages: Vec<Buf> = (0..5_u8).map(|n| vec![n; size].into()).collect();
            let expected: Vec<Digest> = messages.iter().map(|message| sha256(message)).collect();
            assert_eq!(start(messages)(), expected);
        }
    }

    #[test]
    fn digests_are_in_input_order_with_any_number_of_threads() {
        let contents: Vec<Vec<u8>> = (0..45_u8).map(|n| vec![n; 100 + usize::from(n % 2)]).collect();
        let messages: Vec<&[u8]> = contents.iter().map(Vec::as_slice).collect();
        for count in [0, 1, 4, 5, 44, 45] {
            let alone = sha256_many(&messages[..count]);
            for threads in 0..9 {
                assert_eq!(
                    sha256_with_threads(&messages[..count], threads),
                    alone,
                    "{count} messages, {threads} threads"
                );
            }
        }
    }
}
