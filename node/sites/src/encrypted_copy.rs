//! Finds the encrypted copy from which a download continues, after a first restriction has deleted its public blocks.

use std::sync::Arc;

use pop_dag::Cid;
use pop_gateway::hosts::{ServedSite, SiteVersion};
use pop_gateway::internal::{SiteTerms, served_site};
use pop_records::Record;
use pop_serving::internal::BodyKey;

use crate::history::{Bundle, REMOVALS, Removal};
use crate::removal::site_with_removal;
use crate::sealing::variants_key;
use crate::sites::Sites;

/// Returns the last encrypted copy that has replaced a public directory with files or with their variants. Does not block.
pub fn encrypted_copy(sites: &Sites, directory: &Cid) -> Option<ServedSite> {
    // A directory that is public again fails for other causes, such as the deny list.
    if !sites.0.parts.store.is_withheld(directory) {
        return None;
    }
    let mut records = sites.0.parts.records.list(REMOVALS);
    records.sort_by_key(|record| record.stamp);
    let mut later = records.iter().enumerate().rev();
    let (at, (mut root, key)) =
        later.find_map(|(at, record)| Some((at, copy_in(sites, record, directory)?)))?;
    // The removal of a file replaces the copy, and keeps its key and all other files.
    for record in &records[at..] {
        if let Ok(Removal::Replacement { replaced, by, .. }) = serde_json::from_slice(&record.value)
            && replaced.0 == root
        {
            root = by.root.0;
        }
    }
    let version = SiteVersion { root, variants: None, fallbacks: Vec::new(), headers: None };
    Some(served_site(Arc::new(version), SiteTerms { key: Some(key), ..SiteTerms::default() }))
}

/// Returns the copy of a directory and its key, if a record names one.
fn copy_in(sites: &Sites, record: &Record, directory: &Cid) -> Option<(Cid, BodyKey)> {
    let Ok(Removal::Replacement { replaced, by, without: None }) = serde_json::from_slice(&record.value)
    else {
        return None;
    };
    if replaced.0 == *directory {
        return Some((by.root.0, by.key?));
    }
    let has_variants = |bundle: &Bundle| bundle.root == replaced && bundle.variants.0 == *directory;
    let is_copied = sites.load(site_with_removal(record)?).removed().iter().any(has_variants);
    is_copied.then_some((by.variants.0, variants_key(by.key?, directory)))
}
