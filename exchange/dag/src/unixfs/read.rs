//! Resolves paths, determines the kind of blocks, and reads the targets of symlinks.

use bytes::Bytes as Buf;
use pop_units::{ByteCount, name};

use super::{ExportError, tx_root};
use crate::Cid;
use crate::block::identity_data;
use crate::codec::unixfs::{FsNode, UnixFsKind};
use crate::codec::{Codec, CodecError, cbor, pb};
use crate::source::{BlockSource, SourceError};
use crate::walk::{self, DagScope, LocalWalkError, Scope, WalkError};

/// The block to which a path leads, with its kind and size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resolved {
    /// The root block of the target.
    pub cid: Cid,
    /// The kind of the target.
    pub kind: EntryKind,
    /// The size of the file or block, the length of the symlink target, or zero for a directory.
    pub size: ByteCount,
}

/// The kind of an entry, as shown to users: a file, a directory or another kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EntryKind {
    /// A UnixFS file.
    File,
    /// A raw block: a small file, or other data.
    Raw,
    /// A directory, sharded or not, or the root of a content transaction.
    Directory,
    /// A symlink.
    Symlink,
    /// A dag-cbor value or other block.
    Value,
}

/// An error from resolving a path.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ResolveError {
    /// The entry does not exist.
    #[error("no entry {segment:?}")]
    NotFound {
        /// The segment of the path.
        segment: String,
    },
    /// The path continues beyond a block that has no entries.
    #[error("cannot look up {segment:?}: {cid} is not a directory")]
    NotADirectory {
        /// The segment of the path.
        segment: String,
        /// The block without entries.
        cid: Cid,
    },
    /// A block on the path is missing.
    #[error("block {cid} is missing")]
    Missing {
        /// The block.
        cid: Cid,
    },
    /// A block on the path cannot be parsed.
    #[error("block {cid} cannot be read")]
    Codec {
        /// The block.
        cid: Cid,
        /// The parse error.
        #[source]
        source: CodecError,
    },
    /// The path has too many segments.
    #[error("the path has too many symlinks or segments")]
    TooDeep,
    /// The source returned an error.
    #[error("blocks could not be read")]
    Source(#[from] SourceError),
}

impl From<LocalWalkError> for ResolveError {
    fn from(error: LocalWalkError) -> Self {
        match error {
            LocalWalkError::Missing { cid } => Self::Missing { cid },
            LocalWalkError::Source(source) => Self::Source(source),
            LocalWalkError::Visit(visit) => Self::Source(SourceError(visit.0)),
            LocalWalkError::Walk(walk) => (*walk).into(),
        }
    }
}

impl From<WalkError> for ResolveError {
    fn from(error: WalkError) -> Self {
        match error {
            WalkError::NotFound { segment } => Self::NotFound { segment },
            WalkError::NotADirectory { segment, cid } => Self::NotADirectory { segment, cid },
            WalkError::Codec { cid, source } => Self::Codec { cid, source },
            WalkError::TooDeep { .. }
            | WalkError::TooWide { .. }
            | WalkError::BudgetExceeded { .. }
            | WalkError::Finished
            | WalkError::NotALeaf { .. } => Self::TooDeep,
        }
    }
}

/// Resolves `path`, starting at `root`. Symlinks are not followed.
///
/// # Errors
/// The path does not exist, or a block on it is missing or cannot be read.
pub fn resolve(root: &Cid, path: &[String], source: &dyn BlockSource) -> Result<Resolved, ResolveError> {
    let scope = Scope::new(path.to_vec(), DagScope::Block);
    let mut last = (*root, Buf::new());
    let totals = walk::walk_local(*root, &scope, source, &mut |cid: &Cid, data: &Buf| {
        last = (*cid, data.clone());
        Ok(())
    })?;
    let cid = totals.target.ok_or(ResolveError::TooDeep)?;
    let data = match identity_data(&cid) {
        Some(data) => Buf::copy_from_slice(data),
        None if last.0 == cid => last.1,
        None => source.block(&cid)?.ok_or(ResolveError::Missing { cid })?,
    };
    let (kind, size) = kind_and_size(&cid, &data).map_err(|source| ResolveError::Codec { cid, source })?;
    Ok(Resolved { cid, kind, size })
}

/// Returns the kind of a block and its size as in [`Resolved`].
pub(super) fn kind_and_size(cid: &Cid, data: &[u8]) -> Result<(EntryKind, ByteCount), CodecError> {
    match Codec::from_code(cid.codec()) {
        Some(Codec::Raw) => Ok((EntryKind::Raw, ByteCount::of(data))),
        Some(Codec::DagPb) => {
            let node = pb::Node::decode(data).map_err(CodecError::Pb)?;
            let fs = FsNode::decode(node.data.unwrap_or_default()).map_err(CodecError::UnixFs)?;
            let size = || fs.content_size().map(ByteCount::new).ok_or(CodecError::UnixFs(pb::PbError::Size));
            match fs.kind {
                UnixFsKind::File | UnixFsKind::Raw => Ok((EntryKind::File, size()?)),
                UnixFsKind::Directory | UnixFsKind::HamtShard => Ok((EntryKind::Directory, ByteCount::ZERO)),
                UnixFsKind::Symlink => Ok((EntryKind::Symlink, ByteCount::of(fs.data.unwrap_or_default()))),
                UnixFsKind::Metadata => Ok((EntryKind::Value, ByteCount::of(data))),
            }
        }
        Some(Codec::DagCbor) => {
            cbor::links(data)?;
            match tx_root::decode_entries(data) {
                Some(_) => Ok((EntryKind::Directory, ByteCount::ZERO)),
                None => Ok((EntryKind::Value, ByteCount::of(data))),
            }
        }
        Some(Codec::DagJson) | None => Ok((EntryKind::Value, ByteCount::of(data))),
    }
}

/// Returns the target of a symlink, encoded as in [`pop_units::name`].
///
/// # Errors
/// The CID is not a symlink, or its block is missing or cannot be read.
pub fn symlink_target(cid: &Cid, source: &dyn BlockSource) -> Result<String, ExportError> {
    if cid.codec() != Codec::DagPb.code() {
        return Err(ExportError::Kind { cid: *cid, wanted: "symlink" });
    }
    decode_symlink_target(cid, &load_block(cid, source)?)
}

/// Returns the target of a symlink whose block has already been read.
pub(super) fn decode_symlink_target(cid: &Cid, data: &[u8]) -> Result<String, ExportError> {
    let (_, fs) = decode(cid, data)?;
    if fs.kind != UnixFsKind::Symlink {
        return Err(ExportError::Kind { cid: *cid, wanted: "symlink" });
    }
    Ok(name::to_text(fs.data.unwrap_or_default()).into_owned())
}

/// Decodes a block as a UnixFS node.
pub(super) fn decode<'a>(cid: &Cid, data: &'a [u8]) -> Result<(pb::Node<'a>, FsNode<'a>), ExportError> {
    let codec_error = |source| ExportError::Codec { cid: *cid, source };
    let node = pb::Node::decode(data).map_err(CodecError::Pb).map_err(codec_error)?;
    let fs =
        FsNode::decode(node.data.unwrap_or_default()).map_err(CodecError::UnixFs).map_err(codec_error)?;
    Ok((node, fs))
}

/// Reads a block from `source`, or extracts the data of an identity CID.
pub(super) fn load_block(cid: &Cid, source: &dyn BlockSource) -> Result<Buf, ExportError> {
    match identity_data(cid) {
        Some(data) => Ok(Buf::copy_from_slice(data)),
        None => source.block(cid)?.ok_or(ExportError::Missing { cid: *cid }),
    }
}
