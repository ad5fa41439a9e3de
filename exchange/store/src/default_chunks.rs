//! The blocks that a file would have in the default chunks. It has these in a zone, and a denial usually names their root.

use std::io::Read;

use pop_dag::codec::pb;
use pop_dag::unixfs::{self, ChunkingOptions, FileInput, FileReader};
use pop_dag::{Block, BlockSink, BlockSource, Cid, Codec, SinkError};
use pop_units::ByteCount;

/// The size of a default chunk.
pub const DEFAULT_CHUNK: ByteCount = ByteCount::MIB;

/// A sink that gives each block to a function, and stores nothing.
struct EachBlock<F>(F);

impl<F: FnMut(Block)> BlockSink for EachBlock<F> {
    fn accept(&mut self, block: Block) -> Result<(), SinkError> {
        (self.0)(block);
        Ok(())
    }
}

/// Reads a file that has other chunks, gives its default blocks to a function, and returns their root. Returns `None` if it has the
/// default chunks, or some of its bytes are missing. Blocks the thread.
pub fn to_default_chunks(blocks: &dyn BlockSource, file: &Cid, on_block: impl FnMut(Block)) -> Option<Cid> {
    if has_default_chunks(blocks, file) {
        return None;
    }
    read_in_default_chunks(&mut FileReader::open(file, blocks).ok()?, on_block)
}

/// Gives the default blocks of some bytes to a function, and returns their root, or `None` if reading fails. Blocks the thread.
pub fn read_in_default_chunks(reader: &mut dyn Read, on_block: impl FnMut(Block)) -> Option<Cid> {
    let input = FileInput { reader, name: None, size: None };
    let added =
        unixfs::add_content(input, &ChunkingOptions::default(), &mut EachBlock(on_block), &mut |_| {});
    Some(added.ok()?.cid)
}

/// Returns whether a file is a raw block, or begins with one of the default size.
pub(crate) fn has_default_chunks(blocks: &dyn BlockSource, file: &Cid) -> bool {
    let first_link = |(node, _): &(Cid, Option<u64>)| {
        let data = (node.codec() == Codec::DagPb.code()).then(|| blocks.block(node))?.ok()??;
        pb::Node::decode(&data).ok()?.links.first().map(|link| (link.cid, link.tsize))
    };
    let default = Some(DEFAULT_CHUNK.get());
    let first = std::iter::successors(Some((*file, default)), first_link).last();
    first.is_some_and(|(leaf, size)| leaf.codec() == Codec::Raw.code() && size == default)
}
