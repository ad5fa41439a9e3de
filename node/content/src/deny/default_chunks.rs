//! The blocks that stored files have in the default chunks. A file has these in a zone, and a notice usually names their root.

use std::collections::BTreeSet;

use pop_api_error::Result;
use pop_dag::unixfs::{self, ChunkingOptions, FileInput, FileReader};
use pop_dag::{Block, BlockSink, BlockSource, Cid, Codec, SinkError};
use pop_store::{DenialPlan, Store};
use pop_units::ByteCount;

use crate::price_check::list_files;

/// The size of a default chunk.
const CHUNK: ByteCount = ByteCount::MIB;

/// A reader of files, which counts their bytes. All its calls block the thread.
pub(super) struct DefaultChunks<'a> {
    read: u64,
    on_read: &'a dyn Fn(u64),
}

/// A sink that gives each block to a function, and stores nothing.
struct EachBlock<F>(F);

impl<'a> DefaultChunks<'a> {
    pub(super) fn new(on_read: &'a dyn Fn(u64)) -> Self {
        Self { read: 0, on_read }
    }

    /// Returns the files in all refs that have another encoding, and would have the CID `plain` in the default one.
    pub(super) fn find_forms(&mut self, store: &Store, plain: &Cid) -> Result<Vec<Cid>> {
        let is_one_chunk = plain.codec() == Codec::Raw.code();
        let mut others = BTreeSet::new();
        for meta in store.scan_ref_metas() {
            let files = list_files(store, store, &meta?.root)?.into_iter();
            let fitting =
                files.filter(|(size, _)| (*size <= CHUNK) == is_one_chunk).flat_map(|(_, files)| files);
            others.extend(fitting.filter(|file| !has_default_chunks(store, file)));
        }
        let is_form =
            |file: &Cid| self.read(store, file, drop).is_some_and(|root| root.hash() == plain.hash());
        Ok(others.into_iter().filter(is_form).collect())
    }

    /// Adds the default chunks of the files below a CID to a plan.
    pub(super) fn add_to_plan(&mut self, store: &Store, root: &Cid, plan: &mut DenialPlan) -> Result<()> {
        for file in
            list_files(store, store, root)?.values().flatten().filter(|file| !has_default_chunks(store, file))
        {
            self.read(store, file, |block| plan.add_other_chunk(&block));
        }
        Ok(())
    }

    /// Returns the root of a file in the default chunks, unless some of its bytes are missing.
    fn read(&mut self, store: &Store, file: &Cid, mut on_block: impl FnMut(Block)) -> Option<Cid> {
        let mut reader = FileReader::open(file, store).ok()?;
        let input = FileInput { reader: &mut reader, name: None, size: None };
        let mut sink = EachBlock(|block: Block| {
            self.read += block.size().get();
            (self.on_read)(self.read);
            on_block(block);
        });
        Some(unixfs::add_content(input, &ChunkingOptions::default(), &mut sink, &mut |_| {}).ok()?.cid)
    }
}

impl<F: FnMut(Block)> BlockSink for EachBlock<F> {
    fn accept(&mut self, block: Block) -> Result<(), SinkError> {
        (self.0)(block);
        Ok(())
    }
}

/// Returns whether a file is a raw block, or begins with one of the default size.
fn has_default_chunks(store: &Store, file: &Cid) -> bool {
    let first_link = |node: &Cid| {
        let data = (!pop_dag::is_leaf(node)).then(|| store.block(node))?.ok()??;
        pop_dag::links(node, &data).ok()?.first().copied()
    };
    let first = std::iter::successors(Some(*file), first_link).last().unwrap_or(*file);
    let size = store.size(&first).ok().flatten();
    first.codec() == Codec::Raw.code()
        && size.is_some_and(|size| size == CHUNK || (first == *file && size < CHUNK))
}
