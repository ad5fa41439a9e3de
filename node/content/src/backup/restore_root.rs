//! The restore of one root from all CARs of its encrypted copy in a backup.

use pop_api_error::Result;
use pop_backing_store::{BackingStore, Error, PrivateCopy};
use pop_store::{Ref, Store};
use pop_task::{Pool, unix_seconds};

use super::partial::GapsHash;
use crate::archive::ref_entries;
use crate::discard_staging;
use crate::import::IMPORT;

/// An encrypted copy, and what its root is to become.
pub(crate) struct RestoredRoot {
    pub(crate) copy: PrivateCopy,
    /// The gaps of a root that had lost denied content.
    pub(crate) gaps: Option<GapsHash>,
    pub(crate) is_pinned: bool,
}

impl RestoredRoot {
    /// Commits the root. Returns false, and changes nothing, if its copy is missing or damaged. If the future is dropped, the next
    /// call uses the staged blocks.
    pub(crate) async fn restore(self, source: &BackingStore, store: &Store, pool: &Pool) -> Result<bool> {
        let root = *self.copy.root();
        let store = store.clone();
        let staging = pool.run(move || store.stage(&format!("{IMPORT}{root}"))).await??;
        for number in 0..usize::MAX {
            let blocks = match source.read_private(&self.copy, number).await {
                Ok(Some(blocks)) => blocks,
                Ok(None) | Err(Error::Damaged { .. }) => break,
                Err(error) => return Err(error.into()),
            };
            let staging = staging.clone();
            pool.run(move || blocks.iter().try_for_each(|block| staging.put(block))).await??;
        }
        let commit = move || {
            let found = Ref {
                complete: self.gaps.is_none(),
                pinned: self.is_pinned,
                last_used: unix_seconds(),
                keys: ref_entries(&root, &staging),
                ..Ref::new(root)
            };
            if self.gaps.is_none_or(|gaps| GapsHash::find(root, &staging) == Some(gaps)) {
                match staging.clone().commit(found) {
                    Err(pop_store::Error::Incomplete { .. }) => {}
                    committed => return Ok(committed.map(|()| true)?),
                }
            }
            discard_staging(staging);
            Ok(false)
        };
        pool.run(commit).await?
    }
}
