//! The leaves of a file, for a client that checks its bytes without decoding any node.

use pop_units::ByteCount;

use super::read::load_block;
use super::{ByteLocation, ExportError, FileNode, MAX_FILE_DEPTH};
use crate::{BlockSource, Cid, Codec};

/// The multihash code of SHA2-256.
const SHA2_256: u64 = 0x12;

/// A part of a file whose CID has the whole SHA2-256 hash of its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RawLeaf {
    /// The raw block.
    pub cid: Cid,
    /// Its offset in the file.
    pub start: u64,
    /// Its size.
    pub size: u64,
}

/// Returns up to `count` consecutive leaves of a file with several blocks, from the one that has the byte at `offset`. Returns
/// `None` if one of them is no [`RawLeaf`]. Reads no raw block.
///
/// # Errors
/// A node is missing or invalid.
pub fn raw_leaves(
    file: &Cid,
    mut offset: u64,
    count: usize,
    source: &dyn BlockSource,
) -> Result<Option<Vec<RawLeaf>>, ExportError> {
    if file.codec() == Codec::Raw.code() {
        return Ok(None);
    }
    let load = |cid: &Cid, size| FileNode::decode(cid, &load_block(cid, source)?, size);
    // The nodes above the offset, with their own offsets.
    let mut path = vec![(0, load(file, None)?)];
    let mut leaves = Vec::new();
    while let Some((base, node)) = path.last().filter(|_| leaves.len() < count) {
        match node.locate(offset - base) {
            None => drop(path.pop()),
            Some(ByteLocation::Part { cid, start, size }) if cid.codec() == Codec::Raw.code() => {
                if cid.hash().code() != SHA2_256 || cid.hash().size() != 32 {
                    return Ok(None);
                }
                leaves.push(RawLeaf { cid, start: base + start, size });
                offset = base + start + size;
            }
            Some(ByteLocation::Part { cid, start, size }) if path.len() < MAX_FILE_DEPTH => {
                let child = (base + start, load(&cid, Some(ByteCount::new(size)))?);
                path.push(child);
            }
            Some(ByteLocation::Part { .. } | ByteLocation::Inline(_)) => return Ok(None),
        }
    }
    Ok(Some(leaves))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unixfs::{ImportedRoot, link_file_parts};
    use crate::{Block, BlockSink, MemoryBlocks};

    #[test]
    fn the_leaves_from_any_offset_are_those_of_the_file() {
        let mut blocks = MemoryBlocks::default();
        let leaves = (1..=6u8).map(|byte| Block::of(Codec::Raw, vec![byte; 10].into())).collect::<Vec<_>>();
        let part = |cid: &Cid, size| {
            let size = ByteCount::new(size);
            ImportedRoot { cid: *cid, size, tsize: size }
        };
        let mut link = |parts: Vec<ImportedRoot>| {
            let node = link_file_parts(&parts).unwrap();
            blocks.accept(node.clone()).unwrap();
            part(node.cid(), parts.iter().map(|part| part.size.get()).sum())
        };
        let halves =
            leaves.chunks(3).map(|half| link(half.iter().map(|leaf| part(leaf.cid(), 10)).collect()));
        let halves = halves.collect();
        let file = link(halves).cid;
        let all: Vec<_> = (0..)
            .zip(&leaves)
            .map(|(at, leaf)| RawLeaf { cid: *leaf.cid(), start: at * 10, size: 10 })
            .collect();
        for offset in 0..70 {
            let expected = all.iter().filter(|leaf| leaf.start + 10 > offset).take(4).copied().collect();
            assert_eq!(raw_leaves(&file, offset, 4, &blocks).unwrap(), Some(expected), "{offset}");
        }
        assert_eq!(raw_leaves(leaves[0].cid(), 0, 4, &blocks).unwrap(), None);
    }
}
