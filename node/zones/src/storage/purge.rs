//! Purges, which are records that all members share.
//!
//! An entry is purged if a record that applies to it reached this node after the entry was requested. That is checked
//! when the entry is used, so neither a fetch in progress nor a crash can undo a purge. Both times come from
//! [`Records::now`], so neither can a clock that jumps.

pub(crate) mod tags;

use std::borrow::Cow;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use pop_api_error::ApiError;
use pop_cluster::records::{CACHE_FOLDER, MAX_VALUE, RecordError, Records};
use pop_config::Zone;
use pop_rpc::ErrorCode;
use pop_server::hosts::PurgeScope;

use crate::key::{short_hash, without_query};
use crate::migrate::purge_slots as slots;
use crate::rules::fields;
use crate::storage::entry::{Entry, parse_head};

/// The folders of a zone for each kind of purge.
pub(crate) const PATHS: &str = "path/";
const URLS: &str = "url/";
const GROUPS: &str = "group/";
const PREFIXES: &str = "start/";
const LONG_PREFIXES: &str = "prefix/";
/// The length of the escaped prefix up to which it is a part of its key. A longer one is the value of a key with its hash.
const MAX_PREFIX_IN_KEY: usize = 600;

/// The key and the value of a record.
pub(crate) type PurgeRecord = (String, Option<Vec<u8>>);

/// Durably records a purge on this node.
pub(crate) async fn record(records: &Records, zone: &Zone, scope: &PurgeScope) -> Result<(), ApiError> {
    record_many(records, vec![to_record(zone, scope)?]).await
}

/// Durably records several purges, all or none.
pub(crate) async fn record_many(records: &Records, purges: Vec<PurgeRecord>) -> Result<(), ApiError> {
    records.write_many(purges).await.map_err(storage_error)
}

/// Returns the record for a purge.
///
/// # Errors
/// The purge names nothing that the zone can have.
pub(crate) fn to_record(zone: &Zone, scope: &PurgeScope) -> Result<PurgeRecord, ApiError> {
    let (folder, base) = (folder(zone.name()), zone.path());
    let usage = |message: String| Err(ApiError::new(ErrorCode::Usage, message));
    let key = match &with_wildcard(&without_fragment(scope)) {
        PurgeScope::Path(path) if path.starts_with(base) => hashed_key(&folder, PATHS, path_hash(path)),
        PurgeScope::Prefix(prefix)
            if prefix.starts_with(base) || (!prefix.is_empty() && base.starts_with(prefix.as_str())) =>
        {
            let prefix: Vec<u8> = percent_decode_str(prefix).collect();
            let escaped = escape(&prefix);
            if prefix.len() > MAX_VALUE {
                return usage(format!("a prefix has at most {MAX_VALUE} bytes"));
            } else if escaped.len() > MAX_PREFIX_IN_KEY {
                return Ok((format!("{folder}{LONG_PREFIXES}{:x}", short_hash(&prefix)), Some(prefix)));
            }
            format!("{folder}{PREFIXES}{escaped}")
        }
        PurgeScope::Path(text) | PurgeScope::Prefix(text) => {
            let name = zone.name();
            return usage(format!("{text:?} is not a path in the zone {name}: it must begin with {base}"));
        }
        PurgeScope::Group(group)
            if group.is_empty() || !group.bytes().all(|byte| matches!(byte, b' '..=b'~')) =>
        {
            return usage(format!(
                "invalid group {group:?}: write a name from Cache-Groups, Surrogate-Key or Cache-Tag, in ASCII"
            ));
        }
        PurgeScope::Group(group) => hashed_key(&folder, GROUPS, short_hash(group.as_bytes())),
        PurgeScope::All => folder,
    };
    Ok((key, Some(Vec::new())))
}

/// Durably records the purge of one path with exactly its query.
pub(crate) async fn record_url(records: &Records, zone: &Zone, target: &str) -> Result<(), RecordError> {
    records.put(&hashed_key(&folder(zone.name()), URLS, url_hash(target)), Vec::new()).await.map(drop)
}

/// Durably records the purge of a whole zone, which need not exist.
pub(crate) async fn record_all(records: &Records, name: &str) -> Result<(), ApiError> {
    records.put(&folder(name), Vec::new()).await.map(drop).map_err(storage_error)
}

/// Returns whether an entry of a zone must no longer be used.
pub(crate) fn is_purged(records: &Records, zone: &Zone, entry: &Entry) -> bool {
    is_purged_by(records, entry, |requested| has_record(records, zone, &entry.target, requested, &entry.head))
}

/// The same for an entry of a pin. It may be the only copy, so only the purge of its path, a prefix or its zone removes it.
pub(crate) fn is_purged_from_pin(records: &Records, zone: &Zone, entry: &Entry) -> bool {
    is_purged_by(records, entry, |requested| {
        let folder = folder(zone.name());
        let hash = path_hash(&entry.target);
        records.last_arrival(&hashed_key(&folder, PATHS, hash)) >= Some(requested)
            || slots::last_arrival_for_pin(records, &folder, hash) >= Some(requested)
            || has_wide_record(records, &folder, &entry.target, requested)
    })
}

fn is_purged_by(records: &Records, entry: &Entry, has_record: impl FnOnce(SystemTime) -> bool) -> bool {
    let version = records.version();
    if entry.unpurged_at.load(Ordering::Relaxed) == version {
        return false;
    }
    let times = entry.freshness.times;
    // After the clock was set back, the age of a response from the future is unknown. It stays only if an outage needs it.
    let is_purged = (times.received > SystemTime::now() && !entry.freshness.outlasts_outages)
        || has_record(times.requested);
    if !is_purged {
        entry.unpurged_at.store(version, Ordering::Relaxed);
    }
    is_purged
}

/// Returns whether a record that applies to a response has arrived since it was requested. `head` has its header lines.
pub(crate) fn has_record(
    records: &Records,
    zone: &Zone,
    target: &str,
    requested: SystemTime,
    head: &Bytes,
) -> bool {
    if records.last_purge() < Some(requested) {
        return false;
    }
    let folder = folder(zone.name());
    let applies = |kind: &str, hash: u64| {
        [hash, slots::of(hash)]
            .into_iter()
            .any(|number| records.last_arrival(&hashed_key(&folder, kind, number)) >= Some(requested))
    };
    let has_groups = head
        .split(|byte| *byte == b'\n')
        .any(|line| fields::GROUP_FIELDS.iter().any(|name| line.starts_with(name.as_bytes())));
    let is_named = |group: &String| applies(GROUPS, short_hash(group.as_bytes()));
    has_wide_record(records, &folder, target, requested)
        || applies(PATHS, path_hash(target))
        || applies(URLS, url_hash(target))
        || (has_groups && fields::groups(&parse_head(head)).iter().any(is_named))
}

/// Like [`has_record`], but only for the purges of the zone and of prefixes.
fn has_wide_record(records: &Records, folder: &str, target: &str, requested: SystemTime) -> bool {
    let applies = |key: &str| records.last_arrival(key) >= Some(requested);
    let decoded = Cow::from(percent_decode_str(target));
    applies(folder)
        || records.last_arrival_of_prefix(&format!("{folder}{PREFIXES}"), &escape(&decoded))
            >= Some(requested)
        || records
            .list(&format!("{folder}{LONG_PREFIXES}"))
            .iter()
            .any(|record| decoded.starts_with(&record.value) && applies(&record.key))
}

/// Removes the fragment from a URL that was copied from a browser. No request has one.
fn without_fragment(scope: &PurgeScope) -> PurgeScope {
    let cut = |text: &str| text.split('#').next().unwrap_or(text).to_owned();
    match scope {
        PurgeScope::Path(path) => PurgeScope::Path(cut(path)),
        PurgeScope::Prefix(prefix) => PurgeScope::Prefix(cut(prefix)),
        PurgeScope::Group(_) | PurgeScope::All => scope.clone(),
    }
}

/// Returns the prefix for a path or a prefix that ends with `*`, as other CDNs write it.
pub(crate) fn with_wildcard(scope: &PurgeScope) -> PurgeScope {
    let text = match scope {
        PurgeScope::Path(path) => without_query(path),
        PurgeScope::Prefix(prefix) => prefix,
        PurgeScope::Group(_) | PurgeScope::All => return scope.clone(),
    };
    match text.trim_end_matches('*') {
        prefix if prefix == text => scope.clone(),
        "" => PurgeScope::All,
        prefix => PurgeScope::Prefix(prefix.to_owned()),
    }
}

fn storage_error(error: RecordError) -> ApiError {
    ApiError::of(ErrorCode::Storage, &error).with_hint("`pop doctor` checks the disk")
}

pub(crate) fn folder(name: &str) -> String {
    format!("{CACHE_FOLDER}{name}/")
}

pub(crate) fn hashed_key(folder: &str, kind: &str, hash: u64) -> String {
    format!("{folder}{kind}{hash}")
}

fn url_hash(target: &str) -> u64 {
    short_hash(target.as_bytes())
}

/// Returns the hash of a path with any query, however it is escaped.
pub(crate) fn path_hash(target: &str) -> u64 {
    short_hash(&Cow::from(percent_decode_str(without_query(target))))
}

/// Returns bytes as a part of a key. The result for a prefix of them is a prefix of it.
fn escape(bytes: &[u8]) -> String {
    percent_encode(bytes, NON_ALPHANUMERIC).to_string()
}
