//! `find`: finds local content by name.

use pop_api_error::Result;
use pop_rpc::{CidPath, FindResult};
use pop_store::{Ref, Store};

/// Returns all stored files and directories with this name. Blocks the thread.
pub fn find_by_name(store: &Store, name: &str) -> Result<Vec<FindResult>> {
    let named = store.scan_ref_metas().filter(|meta| !meta.as_ref().is_ok_and(|meta| meta.names == 0));
    let mut named = named.collect::<std::result::Result<Vec<_>, _>>()?;
    named.sort_by_key(|meta| (meta.frequency, meta.last_used));
    let mut results = Vec::new();
    for meta in named {
        results.extend(store.get_ref(&meta.root)?.iter().flat_map(|found| matching_entries(found, name)));
    }
    Ok(results)
}

/// Returns the entries of one root that match the name.
fn matching_entries(stored_ref: &Ref, name: &str) -> Vec<FindResult> {
    let keys = u64::try_from(stored_ref.keys.len()).unwrap_or(u64::MAX);
    // A name like `a/..` is not a valid path.
    let target = CidPath::new(stored_ref.root, name.split('/').map(str::to_owned).collect()).ok();
    let named = stored_ref.keys.iter().filter(|key| is_at_or_below(name, &key.name));
    named
        .filter_map(|key| {
            let (root, target) = (stored_ref.root.into(), target.clone()?);
            Some(FindResult { root, key: key.name.clone(), keys, target, cid: key.cid.into() })
        })
        .collect()
}

/// Returns whether `name` equals `key` or is a path below it.
fn is_at_or_below(name: &str, key: &str) -> bool {
    name.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use pop_store::NamedEntry;
    use pop_units::ByteCount;

    use super::*;

    #[test]
    fn entries_match_a_full_name_or_a_path_below_it() {
        let cid = "bafkqaaa".parse().unwrap();
        let key = |name: &str| NamedEntry::new(name, cid, ByteCount::ZERO);
        let found = Ref { keys: vec![key("photos"), key("a/b")], ..Ref::new(cid) };
        let targets = |name: &str| -> Vec<String> {
            matching_entries(&found, name).iter().map(|found| found.target.to_string()).collect()
        };
        for name in ["photos", "photos/2024/cat.jpg", "a/b", "a/b/c"] {
            assert_eq!(targets(name), [format!("bafkqaaa/{name}")]);
        }
        for name in ["photo", "photos2", "a", "b", "", "photos/..", "photos/"] {
            assert!(targets(name).is_empty(), "{name}");
        }
        assert_eq!(matching_entries(&found, "photos")[0].keys, 2);
    }
}
