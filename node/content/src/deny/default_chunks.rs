//! The search for the forms that denied content has in other chunks.

use std::collections::BTreeSet;

use pop_api_error::Result;
use pop_dag::{Block, Cid, Codec};
use pop_store::{DEFAULT_CHUNK, DenialPlan, Store, to_default_chunks};

use crate::files_by_size::list_files;

/// A reader of files, which counts their bytes. All its calls block the thread.
pub(super) struct DefaultChunks<'a> {
    read: u64,
    on_read: &'a dyn Fn(u64),
}

impl<'a> DefaultChunks<'a> {
    pub(super) fn new(on_read: &'a dyn Fn(u64)) -> Self {
        Self { read: 0, on_read }
    }

    /// Returns the files in all refs that have another encoding, and would have the CID `plain` in the default one.
    pub(super) fn find_forms(&mut self, store: &Store, plain: &Cid) -> Result<Vec<Cid>> {
        let is_one_chunk = plain.codec() == Codec::Raw.code();
        let mut files = BTreeSet::new();
        for meta in store.scan_ref_metas() {
            let by_size = list_files(store, store, &meta?.root)?.into_iter();
            let fitting = by_size.filter(|(size, _)| (*size <= DEFAULT_CHUNK) == is_one_chunk);
            files.extend(fitting.flat_map(|(_, files)| files).filter(|file| !pop_dag::is_leaf(file)));
        }
        let is_form =
            |file: &Cid| self.read(store, file, drop).is_some_and(|root| root.hash() == plain.hash());
        Ok(files.into_iter().filter(is_form).collect())
    }

    /// Adds the default chunks of the files below a CID to a plan.
    pub(super) fn add_to_plan(&mut self, store: &Store, root: &Cid, plan: &mut DenialPlan) -> Result<()> {
        for file in list_files(store, store, root)?.values().flatten() {
            self.read(store, file, |block| plan.add_other_chunk(&block));
        }
        Ok(())
    }

    fn read(&mut self, store: &Store, file: &Cid, mut on_block: impl FnMut(Block)) -> Option<Cid> {
        to_default_chunks(store, file, |block| {
            self.read += block.size().get();
            (self.on_read)(self.read);
            on_block(block);
        })
    }
}
