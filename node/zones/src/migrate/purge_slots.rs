//! The purges of releases up to 0.1.2, whose keys have only the remainder of a hash. Each applies to all that share it.

use std::time::SystemTime;

use pop_cluster::records::Records;

use crate::storage::purge::{PATHS, hashed_key};

const SLOTS: u64 = 16_384;

/// Returns the number that such a key has for a hash.
pub(crate) const fn of(hash: u64) -> u64 {
    hash % SLOTS
}

/// Returns when such a purge of a path has arrived, unless its value has only the hashes of other paths.
pub(crate) fn last_arrival_for_pin(records: &Records, folder: &str, hash: u64) -> Option<SystemTime> {
    let key = hashed_key(folder, PATHS, of(hash));
    let arrival = records.last_arrival(&key)?;
    let is_for_others = records.get(&key).is_some_and(|record| {
        let mut hashes = record.value.chunks(size_of::<u64>());
        record.received == arrival
            && !record.value.is_empty()
            && hashes.all(|other| other != hash.to_be_bytes())
    });
    (!is_for_others).then_some(arrival)
}
