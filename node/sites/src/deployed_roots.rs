//! Remembers the roots that this node has deployed to each site. Members can cache them after no history lists them.

use pop_api_error::Result;
use pop_dag::Cid;
use pop_store::{Batch, Store};
use pop_task::unix_seconds;

use crate::history::site_of;

/// The table. A key is the name of the site, a slash and the CID. A value is the time of the deploy in seconds, big-endian.
const TABLE: &str = "sites/deployed";
/// The number of roots of a site that are remembered although the store may have evicted them.
const KEPT: usize = 1000;

/// Adds a root that was deployed to a site or to one of its previews. Blocks the thread.
pub(crate) fn add(store: &Store, host: &str, root: &Cid) -> Result<()> {
    let site = site_of(host).unwrap_or(host);
    let mut batch = Batch::new();
    for old in list(store, site)?.iter().skip(KEPT) {
        if store.ref_meta(old)?.is_none() {
            batch = batch.delete(TABLE, key(site, old));
        }
    }
    Ok(store.state().apply(batch.put(TABLE, key(site, root), unix_seconds().to_be_bytes()).use_reserve())?)
}

/// Returns the roots of a site, the newest first. Blocks the thread.
pub(crate) fn list(store: &Store, site: &str) -> Result<Vec<Cid>> {
    let prefix = format!("{site}/");
    let mut rows = store.state().scan(TABLE, prefix.as_bytes())?;
    rows.sort_by(|(_, time), (_, other)| other.cmp(time));
    let parse = |key: &[u8]| str::from_utf8(key).ok()?.strip_prefix(&prefix)?.parse().ok();
    Ok(rows.iter().filter_map(|(key, _)| parse(key)).collect())
}

/// Forgets roots of a site. Blocks the thread.
pub(crate) fn forget(store: &Store, site: &str, roots: &[Cid]) -> Result<()> {
    let batch = roots.iter().fold(Batch::new(), |batch, root| batch.delete(TABLE, key(site, root)));
    Ok(store.state().apply(batch.use_reserve())?)
}

fn key(site: &str, root: &Cid) -> String {
    format!("{site}/{root}")
}

#[cfg(test)]
mod tests {
    use pop_dag::{Block, Codec};
    use pop_store::{Options, Ref};

    use super::*;

    #[test]
    fn only_old_roots_that_are_not_stored_are_forgotten() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(&folder.path().join("store"), Options::default()).unwrap();
        let blocks = Vec::from_iter((0..KEPT + 3).map(|at| Block::of(Codec::Raw, at.to_string().into())));
        let roots = Vec::from_iter(blocks.iter().map(|block| *block.cid()));
        let staging = store.stage("oldest").unwrap();
        staging.put(&blocks[0]).unwrap();
        staging.commit(Ref::new(roots[0])).unwrap();
        let rows = roots[..KEPT + 2].iter().zip(0u64..);
        let put = |batch: Batch, (root, time): (_, u64)| {
            batch.put(TABLE, key("a.example", root), time.to_be_bytes())
        };
        store.state().apply(rows.fold(Batch::new(), put)).unwrap();

        add(&store, "pr-1.preview.a.example", &roots[KEPT + 2]).unwrap();
        let expected = Vec::from_iter(roots.iter().rev().filter(|root| **root != roots[1]).copied());
        assert_eq!(list(&store, "a.example").unwrap(), expected);
        assert_eq!(list(&store, "a.exam").unwrap(), []);
    }
}
