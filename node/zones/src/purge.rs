//! Purges, which are records that all members share.
//!
//! An entry is purged if a record that applies to it reached this node after the entry was requested. That is checked
//! when the entry is used, so neither a fetch in progress nor a crash can undo a purge.

use std::sync::atomic::Ordering;
use std::time::SystemTime;

use percent_encoding::percent_decode_str;
use pop_api_error::ApiError;
use pop_config::Zone;
use pop_gateway::hosts::PurgeScope;
use pop_records::{CACHE_FOLDER, MAX_VALUE, Record, Records};
use pop_rpc::ErrorCode;

use crate::entry::Entry;
use crate::rules::fields;
use crate::zone::{short_hash, without_query};

/// The number of records for the paths of a zone, and for its groups. Those with the same hash are purged together.
const SLOTS: u64 = 16_384;
/// The number of different prefixes. A further one purges the whole zone, which deletes all its records.
const MAX_PREFIXES: usize = 1000;

/// Durably records a purge on this node.
pub(crate) async fn record(records: &Records, zone: &Zone, scope: &PurgeScope) -> Result<(), ApiError> {
    let (folder, base) = (folder(zone), zone.path());
    let outside = |text: &str| {
        ApiError::new(
            ErrorCode::Usage,
            format!("{text:?} is not a path in the zone {}: it must begin with {base}", zone.name()),
        )
    };
    let (key, value) = match scope {
        PurgeScope::Path(path) if path.starts_with(base) => (path_key(&folder, path), Vec::new()),
        PurgeScope::Prefix(prefix)
            if prefix.starts_with(base) || (!prefix.is_empty() && base.starts_with(prefix.as_str())) =>
        {
            let prefix: Vec<u8> = percent_decode_str(prefix).take(MAX_VALUE).collect();
            let key = format!("{folder}prefix/{:x}", short_hash(&prefix));
            let is_full = records.get(&key).is_none()
                && records.list(&format!("{folder}prefix/")).len() >= MAX_PREFIXES;
            if is_full { (folder, Vec::new()) } else { (key, prefix) }
        }
        PurgeScope::Path(text) | PurgeScope::Prefix(text) => return Err(outside(text)),
        PurgeScope::Group(group)
            if group.is_empty() || !group.bytes().all(|byte| matches!(byte, b' '..=b'~')) =>
        {
            return Err(ApiError::new(
                ErrorCode::Usage,
                format!("invalid group {group:?}: write a name from Cache-Groups, in ASCII"),
            ));
        }
        PurgeScope::Group(group) => (group_key(&folder, group), Vec::new()),
        PurgeScope::All => (folder, Vec::new()),
    };
    records.put(&key, value).await.map_err(|error| ApiError::of(ErrorCode::Storage, &error))?;
    Ok(())
}

/// Returns whether an entry of a zone must no longer be used.
pub(crate) fn is_purged(records: &Records, zone: &Zone, entry: &Entry) -> bool {
    // No record comes after this cursor, so the call only moves it to the present.
    let mut version = u64::MAX;
    records.changes(&mut version);
    if entry.unpurged_at.load(Ordering::Relaxed) == version {
        return false;
    }
    let (folder, requested) = (folder(zone), entry.freshness.times.requested);
    let is_later = |record: &Record| record.received >= requested;
    let applies = |key: &str| records.get(key).is_some_and(|record| is_later(&record));
    let target: Vec<u8> = percent_decode_str(&entry.target).collect();
    // After the clock was set back, a later purge can have an earlier time.
    let is_purged = requested > SystemTime::now()
        || applies(&folder)
        || applies(&path_key(&folder, &entry.target))
        || fields::groups(&entry.headers()).iter().any(|group| applies(&group_key(&folder, group)))
        || records
            .list(&format!("{folder}prefix/"))
            .iter()
            .any(|record| is_later(record) && target.starts_with(&record.value));
    if !is_purged {
        entry.unpurged_at.store(version, Ordering::Relaxed);
    }
    is_purged
}

fn folder(zone: &Zone) -> String {
    format!("{CACHE_FOLDER}{}/", zone.name())
}

/// Returns the key for a path with any query, however it is escaped.
fn path_key(folder: &str, target: &str) -> String {
    let path: Vec<u8> = percent_decode_str(without_query(target)).collect();
    format!("{folder}path/{}", short_hash(&path) % SLOTS)
}

fn group_key(folder: &str, group: &str) -> String {
    format!("{folder}group/{}", short_hash(group.as_bytes()) % SLOTS)
}
