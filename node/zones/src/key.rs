//! The keys of entries and purges, and what they are made of.

use pop_dag::hash::{Digest, sha256};

/// The hash of a zone with a path and a query. The entries of a key differ in scheme and variant.
pub(crate) type Key = Digest;

/// A map with a fast hash, for keys that are hashes themselves or whose number is small.
pub(crate) type FastMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;

/// Returns the path of a request's target.
pub(crate) fn without_query(target: &str) -> &str {
    target.split_once('?').map_or(target, |(path, _)| path)
}

/// Returns a hash that is the same on all members.
pub(crate) fn short_hash(bytes: &[u8]) -> u64 {
    sha256(bytes).first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// Returns the place of a key in a table with up to 65,536 slots.
pub(crate) fn slot(key: &Key, slots: usize) -> usize {
    usize::from(u16::from_be_bytes([key[0], key[1]])) % slots
}
