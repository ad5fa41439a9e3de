//! The tags of objects, by which the sweep after the purge of a URL or a path reads only one in 256 of them.
//!
//! A tag has a byte of the hash of its path, and one of that of its URL.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;

use pop_cluster::records::{CACHE_FOLDER, Records};
use pop_store::ObjectTag;

use super::{path_hash, url_hash};
use crate::storage::entry::Entry;

/// The tags that some purges can apply to.
#[derive(Default)]
pub(crate) struct PurgedTags {
    paths: BTreeSet<u8>,
    urls: BTreeSet<u8>,
}

/// Returns the tag for the entries of a key, if they have one target.
pub(crate) fn of(entries: &[Arc<Entry>]) -> Option<ObjectTag> {
    let target = &entries.first()?.target;
    let tag = u16::from_be_bytes([path_hash(target), url_hash(target)].map(low_byte));
    ObjectTag::new(tag).filter(|_| entries.iter().all(|entry| entry.target == *target))
}

impl PurgedTags {
    /// Returns the tags for the records after a time and a version, which it advances; `None` if those can apply to any object.
    pub(crate) fn since(records: &Records, version: &mut u64, time: SystemTime) -> Option<Self> {
        let mut tags = Self::default();
        for record in records.changes(version).iter().filter(|record| record.received > time) {
            let Some(key) = record.key.strip_prefix(CACHE_FOLDER) else { continue };
            match Vec::from_iter(key.split('/'))[..] {
                [_, "path", hash] => tags.paths.insert(low_byte(hash.parse().ok()?)),
                [_, "url", hash] => tags.urls.insert(low_byte(hash.parse().ok()?)),
                _ => return None,
            };
        }
        Some(tags)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.paths.is_empty() && self.urls.is_empty()
    }

    pub(crate) fn contains(&self, tag: ObjectTag) -> bool {
        let [path, url] = tag.get().to_be_bytes();
        self.paths.contains(&path) || self.urls.contains(&url)
    }
}

const fn low_byte(hash: u64) -> u8 {
    hash.to_le_bytes()[0]
}
