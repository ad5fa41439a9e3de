//! The cached roots that have a leaked file but are in no history, such as those of expired previews.

use std::collections::BTreeSet;

use pop_api_error::Result;
use pop_dag::Cid;
use pop_dag::unixfs::resolve;
use pop_store::{Batch, Store};

use crate::history::LeakedFile;
use crate::sites::Sites;

/// The table with the keys of the records whose leftovers this node has deleted. Later content with the file stays.
const SWEPT: &str = "sites/swept";

impl Sites {
    /// Deletes the leftovers of the file in a record, unless this node has done so. Cancel safe.
    pub(crate) async fn sweep_once(&self, record_key: String, file: LeakedFile) -> Result<()> {
        let sites = self.clone();
        self.with_store(move |store| {
            if store.state().get(SWEPT, record_key.as_bytes())?.is_none() {
                sites.sweep(store, &file)?;
                store.state().apply(Batch::new().put(SWEPT, record_key, []).use_reserve())?;
            }
            Ok(())
        })
        .await
    }

    /// Deletes and withholds the leftovers of a file. Returns the roots that still have it at its path, because they are
    /// pinned or belong to a site. Blocks the thread.
    pub(crate) fn sweep(&self, store: &Store, file: &LeakedFile) -> Result<Vec<Cid>> {
        let mut remaining = Vec::new();
        if !store.has(&file.cid.0)? {
            return Ok(remaining);
        }
        let mut listed = BTreeSet::new();
        for site in self.names() {
            listed.extend(self.load(&site).listed().map(|version| version.bundle.root.0));
        }
        let path: Vec<_> = file.path.split('/').map(str::to_owned).collect();
        for found in store.ref_metas()? {
            if !resolve(&found.root, &path, store).is_ok_and(|entry| entry.cid == file.cid.0) {
                continue;
            }
            if found.pinned || listed.contains(&found.root) {
                remaining.push(found.root);
            } else {
                store.withhold(&found.root, store)?;
                store.remove(&found.root)?;
            }
        }
        Ok(remaining)
    }
}
