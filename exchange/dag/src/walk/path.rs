//! Resolves path segments inside a block.

use super::WalkError;
use crate::Cid;
use crate::codec::unixfs::cbor_directory;
use crate::codec::unixfs::shard::{ShardLayout, ShardLookup};
use crate::codec::unixfs::{FsNode, UnixFsKind};
use crate::codec::{Codec, CodecError, ResolvedValue, cbor, has_no_links, json, pb};

/// The result of resolving the next path segments inside a block.
pub(super) enum PathStep {
    /// The first `used` segments lead to a link.
    Child { cid: Cid, used: usize },
    /// The first segment must be looked up in another shard of the same directory.
    Shard(Cid),
    /// The path ends inside this block.
    Inside,
}

/// Resolves the first segments of `path` inside a block. `shards` is the number of shards above it in the same
/// directory.
pub(super) fn resolve(cid: &Cid, data: &[u8], path: &[String], shards: usize) -> Result<PathStep, WalkError> {
    let segment = path.first().ok_or(WalkError::Finished)?;
    match Codec::from_code(cid.codec()) {
        Some(Codec::DagPb) => find_in_directory(cid, data, segment, shards),
        Some(Codec::DagCbor) => find_in_cbor(cid, data, path),
        Some(Codec::Raw) => Err(WalkError::NotADirectory { segment: segment.clone(), cid: *cid }),
        Some(Codec::DagJson) => find_in_json(cid, data, path),
        None if has_no_links(cid.codec()) => {
            Err(WalkError::NotADirectory { segment: segment.clone(), cid: *cid })
        }
        None => Err(WalkError::Codec { cid: *cid, source: CodecError::Unsupported(cid.codec()) }),
    }
}

/// Looks up an entry of a UnixFS directory.
fn find_in_directory(cid: &Cid, data: &[u8], segment: &str, shards: usize) -> Result<PathStep, WalkError> {
    let codec_error = |source| WalkError::Codec { cid: *cid, source };
    let node = pb::Node::decode(data).map_err(CodecError::Pb).map_err(codec_error)?;
    let fs =
        FsNode::decode(node.data.unwrap_or_default()).map_err(CodecError::UnixFs).map_err(codec_error)?;
    let not_found = || WalkError::NotFound { segment: segment.to_owned() };
    match fs.kind {
        UnixFsKind::Directory => {
            let link = node.links.iter().find(|link| link.name.as_deref().unwrap_or_default() == segment);
            link.map(|link| PathStep::Child { cid: link.cid, used: 1 }).ok_or_else(not_found)
        }
        UnixFsKind::HamtShard => {
            let shape = ShardLayout::parse(&node, &fs).map_err(CodecError::UnixFs).map_err(codec_error)?;
            match shape.find(&node, segment, shards) {
                Some(ShardLookup::Shard(cid)) => Ok(PathStep::Shard(cid)),
                Some(ShardLookup::Entry(link)) => Ok(PathStep::Child { cid: link.cid, used: 1 }),
                None => Err(not_found()),
            }
        }
        UnixFsKind::File | UnixFsKind::Raw | UnixFsKind::Symlink | UnixFsKind::Metadata => {
            Err(WalkError::NotADirectory { segment: segment.to_owned(), cid: *cid })
        }
    }
}

/// Resolves a path in dag-cbor. In the root of a content transaction, the first segment is the name of an entry instead
/// of a map key.
fn find_in_cbor(cid: &Cid, data: &[u8], path: &[String]) -> Result<PathStep, WalkError> {
    let codec_error = |error| WalkError::Codec { cid: *cid, source: CodecError::Cbor(error) };
    let selected = cbor::resolve(data, path).map_err(codec_error)?;
    if let Some(entries) = cbor_directory::decode_entries(data) {
        let found = entries.into_iter().find(|entry| Some(&entry.name) == path.first());
        let segment = || path.first().cloned().unwrap_or_default();
        let found = found.ok_or_else(|| WalkError::NotFound { segment: segment() })?;
        return Ok(PathStep::Child { cid: found.cid, used: 1 });
    }
    path_step(cid, selected, path)
}

/// Resolves a path in dag-json.
fn find_in_json(cid: &Cid, data: &[u8], path: &[String]) -> Result<PathStep, WalkError> {
    let codec_error = |error| WalkError::Codec { cid: *cid, source: CodecError::Json(error) };
    path_step(cid, json::resolve(data, path).map_err(codec_error)?, path)
}

/// Converts the result of resolving `path` within a block into a path step, or into an error if nothing was found.
fn path_step(cid: &Cid, selected: ResolvedValue, path: &[String]) -> Result<PathStep, WalkError> {
    let segment = |index: usize| path.get(index).cloned().unwrap_or_default();
    match selected {
        ResolvedValue::Link { cid, used } => Ok(PathStep::Child { cid, used }),
        ResolvedValue::Inside => Ok(PathStep::Inside),
        ResolvedValue::NotFound(index) => Err(WalkError::NotFound { segment: segment(index) }),
        ResolvedValue::NoMembers(index) => {
            Err(WalkError::NotADirectory { segment: segment(index), cid: *cid })
        }
    }
}
