//! Locates the parts of a file, for walks over a byte range.
//!
//! Each part must have the size that its parent claims. So the parts of one level never overlap, and at most two of
//! them are only partially requested: those with the first and the last requested byte.

use std::ops::Range;

use super::WalkError;
use crate::Cid;
use crate::block::is_leaf;
use crate::codec::unixfs::{FsNode, UnixFsKind};
use crate::codec::{CodecError, pb};

/// Returns the size of a file, as stated by its root block.
pub(super) fn file_size(cid: &Cid, data: &[u8]) -> Result<u64, WalkError> {
    let (_, fs) = decode_file_node(cid, data)?;
    fs.content_size().ok_or_else(|| file_node_error(cid, pb::PbError::Size))
}

/// Returns the CIDs and byte ranges of the parts that a file node links to. `at` is the byte range of the node itself.
pub(super) fn child_ranges(
    cid: &Cid,
    data: &[u8],
    at: Range<u64>,
) -> Result<Vec<(Cid, Range<u64>)>, WalkError> {
    if is_leaf(cid) {
        return Ok(Vec::new());
    }
    let (node, fs) = decode_file_node(cid, data)?;
    let claimed = at.end.saturating_sub(at.start);
    if fs.content_size() != Some(claimed) || node.links.len() != fs.blocksizes.len() {
        return Err(file_node_error(cid, pb::PbError::Size));
    }
    // Data in the node itself comes before that of its parts. The sums cannot overflow, because the total was checked
    // above.
    let own = u64::try_from(fs.data.unwrap_or_default().len()).unwrap_or(u64::MAX);
    let mut next = at.start.saturating_add(own);
    let part = |(link, size): (&pb::Link<'_>, &u64)| {
        let start = next;
        next = start.saturating_add(*size);
        (link.cid, start..next)
    };
    Ok(node.links.iter().zip(&fs.blocksizes).map(part).collect())
}

/// Returns true if two ranges overlap.
pub(super) fn ranges_overlap(a: &Range<u64>, b: &Range<u64>) -> bool {
    a.start.max(b.start) < a.end.min(b.end)
}

/// Returns true if `outer` contains all of `inner`.
pub(super) fn covers(outer: &Range<u64>, inner: &Range<u64>) -> bool {
    outer.start <= inner.start && inner.end <= outer.end
}

/// Decodes a file node.
fn decode_file_node<'a>(cid: &Cid, data: &'a [u8]) -> Result<(pb::Node<'a>, FsNode<'a>), WalkError> {
    if cid.codec() != crate::Codec::DagPb.code() {
        return Err(file_node_error(cid, pb::PbError::Kind));
    }
    let wrong = |source| WalkError::Codec { cid: *cid, source };
    let node = pb::Node::decode(data).map_err(CodecError::Pb).map_err(wrong)?;
    let fs = FsNode::decode(node.data.unwrap_or_default()).map_err(CodecError::UnixFs).map_err(wrong)?;
    match fs.kind {
        UnixFsKind::File | UnixFsKind::Raw => Ok((node, fs)),
        UnixFsKind::Directory | UnixFsKind::HamtShard | UnixFsKind::Symlink | UnixFsKind::Metadata => {
            Err(file_node_error(cid, pb::PbError::Kind))
        }
    }
}

/// Returns the error for an invalid file node.
fn file_node_error(cid: &Cid, error: pb::PbError) -> WalkError {
    WalkError::Codec { cid: *cid, source: CodecError::UnixFs(error) }
}
