//! Decoded nodes of files: the data in the node itself, and the positions of its parts.

use bytes::Bytes as Buf;
use pop_units::ByteCount;

use super::ExportError;
use super::read::decode;
use crate::Cid;
use crate::codec::unixfs::{FsNode, UnixFsKind};
use crate::codec::{Codec, CodecError, parse_cid, pb};

/// A decoded node or leaf of a file, with consistent sizes.
///
/// It takes only about 50 bytes for each part, so the nodes of a large file can be cached. The sizes of the parts are
/// unverified until the parts are read: pass them to [`Self::decode`], which checks them.
#[derive(Debug)]
pub struct FileNode {
    /// The data in the node itself, which comes before that of its parts.
    inline_data: Buf,
    /// The end of each part, relative to the start of the node.
    ends: Box<[u64]>,
    /// The position in `cids` at which the CID of each part starts.
    starts: Box<[u32]>,
    /// The concatenated CIDs of the parts.
    cids: Box<[u8]>,
}

/// The location of a byte of a file: in the node itself, or in one of its parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ByteLocation {
    /// In the node itself: the data of the node, starting at that byte.
    Inline(Buf),
    /// In a part that the node links to.
    Part {
        /// The root of the part.
        cid: Cid,
        /// The start of the part, relative to the start of the node.
        start: u64,
        /// The size of the part, as claimed by the node.
        size: u64,
    },
}

impl FileNode {
    /// Decodes a node of a UnixFS file. If `claimed` is given, the content of the node must have this size.
    ///
    /// # Errors
    /// The block is not a valid node of a file, or its sizes are not consistent.
    pub fn decode(cid: &Cid, data: &Buf, claimed: Option<ByteCount>) -> Result<Self, ExportError> {
        if cid.codec() == Codec::Raw.code() {
            if claimed.is_some_and(|claimed| claimed != ByteCount::of(data)) {
                return Err(ExportError::Size { cid: *cid });
            }
            return Ok(Self::leaf(data.clone()));
        }
        let (node, fs) = decode_checked(cid, data, claimed)?;
        let mut read = Self::leaf(data.slice_ref(fs.data.unwrap_or_default()));
        let mut end = ByteCount::of(&read.inline_data).get();
        let end_of = |size: &u64| {
            end = end.saturating_add(*size);
            end
        };
        read.ends = fs.blocksizes.iter().map(end_of).collect();
        let (mut starts, mut cids) = (Vec::with_capacity(node.links.len()), Vec::new());
        for link in &node.links {
            // Cannot fail: a block has at most 2^21 bytes.
            starts.push(u32::try_from(cids.len()).map_err(|_| ExportError::Size { cid: *cid })?);
            cids.extend_from_slice(&link.cid.to_bytes());
        }
        (read.starts, read.cids) = (starts.into(), cids.into());
        Ok(read)
    }

    /// Returns a file node that contains its data itself and has no child nodes.
    fn leaf(inline_data: Buf) -> Self {
        Self { inline_data, ends: Box::default(), starts: Box::default(), cids: Box::default() }
    }

    /// Returns the size of the content, including all parts.
    pub fn size(&self) -> ByteCount {
        self.ends.last().map_or_else(|| ByteCount::of(&self.inline_data), |end| ByteCount::new(*end))
    }

    /// Returns the number of child nodes, which contain the parts of the file.
    pub fn child_count(&self) -> usize {
        self.ends.len()
    }

    /// Returns the data in the node itself.
    pub const fn inline_data(&self) -> &Buf {
        &self.inline_data
    }

    /// Returns the location of the byte at offset `at` in the content of this file node, or `None` past the end.
    pub fn locate(&self, at: u64) -> Option<ByteLocation> {
        let inline_size = ByteCount::of(&self.inline_data).get();
        if at < inline_size {
            let skip = usize::try_from(at).ok()?;
            return Some(ByteLocation::Inline(self.inline_data.slice(skip..)));
        }
        let index = self.ends.partition_point(|end| *end <= at);
        let end = *self.ends.get(index)?;
        let start =
            index.checked_sub(1).and_then(|before| self.ends.get(before)).map_or(inline_size, |end| *end);
        Some(ByteLocation::Part { cid: self.child_cid(index)?, start, size: end - start })
    }

    /// Returns the CID of a child node, or `None` if there is no child with this index.
    fn child_cid(&self, index: usize) -> Option<Cid> {
        let position = |index: usize| self.starts.get(index).and_then(|start| usize::try_from(*start).ok());
        let end = position(index + 1).unwrap_or(self.cids.len());
        parse_cid(self.cids.get(position(index)?..end)?)
    }
}

/// Decodes a node of a file and checks its sizes.
fn decode_checked<'a>(
    cid: &Cid,
    data: &'a [u8],
    claimed: Option<ByteCount>,
) -> Result<(pb::Node<'a>, FsNode<'a>), ExportError> {
    let wrong = || ExportError::Kind { cid: *cid, wanted: "file" };
    if cid.codec() != Codec::DagPb.code() {
        return Err(wrong());
    }
    let (node, fs) = decode(cid, data)?;
    if !matches!(fs.kind, UnixFsKind::File | UnixFsKind::Raw) {
        return Err(wrong());
    }
    let size = fs.content_size().filter(|size| claimed.is_none_or(|claimed| claimed.get() == *size));
    if size.is_none() || node.links.len() != fs.blocksizes.len() {
        return Err(ExportError::Size { cid: *cid });
    }
    // The specification forbids names in the links of file nodes.
    if node.links.iter().any(|link| !link.name.as_deref().unwrap_or_default().is_empty()) {
        return Err(ExportError::Codec { cid: *cid, source: CodecError::UnixFs(pb::PbError::Named) });
    }
    Ok((node, fs))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::{BlockSource, MemoryBlocks};
    use crate::unixfs::{Profile, add_file};

    #[test]
    fn byte_offsets_map_to_child_nodes() {
        let content: Vec<u8> = (0..100).collect();
        let profile = Profile { chunk: ByteCount::new(30), ..Profile::default() };
        let mut blocks = MemoryBlocks::new();
        let added = add_file(&mut content.as_slice(), &profile.into(), &mut blocks, &mut |_| {}).unwrap();
        let data = blocks.block(&added.cid).unwrap().unwrap();
        let node = FileNode::decode(&added.cid, &data, Some(ByteCount::new(100))).unwrap();
        assert_eq!((node.size(), node.child_count(), node.inline_data().len()), (ByteCount::new(100), 4, 0));
        for at in 0..100_u64 {
            let Some(ByteLocation::Part { cid, start, size }) = node.locate(at) else { panic!("{at}") };
            assert_eq!((start, size), (at / 30 * 30, 30.min(100 - start)));
            let leaf = blocks.block(&cid).unwrap().unwrap();
            let leaf = FileNode::decode(&cid, &leaf, Some(ByteCount::new(size))).unwrap();
            let Some(ByteLocation::Inline(rest)) = leaf.locate(at - start) else { panic!("{at}") };
            assert_eq!(u64::from(rest[0]), at);
        }
        assert_eq!(node.locate(100), None);
        assert!(matches!(
            FileNode::decode(&added.cid, &data, Some(ByteCount::new(99))),
            Err(ExportError::Size { .. })
        ));
    }
}
