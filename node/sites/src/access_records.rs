//! The records with the access entries of a site, which also apply to its previews.
//!
//! Each entry has a record whose key is its hash. So if two members change one path without knowing of each other, both entries apply.

use pop_dag::hash::sha256;
use pop_records::Records;
use pop_rpc::AccessEntry;

/// The folder of the records of all sites. A value is an entry in JSON.
pub(crate) const ACCESS: &str = "site-access/";

/// Returns the folder with the records of a site.
pub(crate) fn access_folder(site: &str) -> String {
    format!("{ACCESS}{site}/")
}

/// Returns the key and the value of an entry's record.
pub(crate) fn entry_record(site: &str, entry: &AccessEntry) -> (String, Vec<u8>) {
    let value = serde_json::to_vec(entry).unwrap_or_default();
    (format!("{}{}", access_folder(site), hex::encode(&sha256(&value)[..16])), value)
}

/// Returns the parts of an entry that have a record each: its conditions, and that its path is public.
pub(crate) fn split_public(entry: &AccessEntry) -> Vec<AccessEntry> {
    let mut public = AccessEntry::default();
    public.path.clone_from(&entry.path);
    public.public = entry.public;
    let mut rest = entry.clone();
    rest.public = false;
    [rest, public].into_iter().filter(|part| part.public || part.restricts() || part.rate.is_some()).collect()
}

/// Returns the key of the record which says that the owner has removed the last restriction. Without it, one may only be missing.
pub(crate) fn opened_key(site: &str) -> String {
    format!("{}opened", access_folder(site))
}

/// Returns the entries of a site in the order of their paths, or `None` if one of them cannot be read.
pub(crate) fn read_entries(records: &Records, site: &str) -> Option<Vec<AccessEntry>> {
    let mut all = records.list(&access_folder(site));
    all.retain(|record| record.key != opened_key(site));
    let mut entries: Vec<AccessEntry> =
        all.iter().map(|record| serde_json::from_slice(&record.value).ok()).collect::<Option<_>>()?;
    entries.sort_by(|one, other| (&one.path, one.public).cmp(&(&other.path, other.public)));
    entries.dedup_by(|public, rest| {
        let is_split =
            public.public && public.path == rest.path && !rest.login && split_public(public).len() == 1;
        rest.public |= is_split;
        is_split
    });
    Some(entries)
}

/// Returns whether an entry keeps files of a site from some visitors.
pub(crate) fn has_restriction(records: &Records, site: &str) -> bool {
    read_entries(records, site).is_none_or(|entries| entries.iter().any(AccessEntry::restricts))
}

/// Returns whether the owner has removed all restrictions.
pub(crate) fn is_opened(records: &Records, site: &str) -> bool {
    records.get(&opened_key(site)).is_some() && !has_restriction(records, site)
}
