//! Finds the leaves of a DAG in the files that its export would replace.
//!
//! A leaf is looked for only at its own path and offset, and counts only if its hash is right. No symlink is followed.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use pop_units::{ByteCount, name};
use rustix::fs::{Mode, OFlags};

use super::deviations::portable_name;
use super::directory::is_valid_file_name;
use super::write::Comparison;
use super::{ByteLocation, ExportError, FileNode, read_range};
use crate::codec::pb;
use crate::codec::unixfs::shard::ShardLayout;
use crate::codec::unixfs::{Attributes, FsNode, UnixFsKind};
use crate::{Block, BlockSource, Buf, Cid, MAX_BLOCK, is_leaf};

/// The size of the smallest part of a file that is compared. With tiny parts, a sender could guess a file byte by byte.
const MIN_PART: u64 = 4 << 10;
/// The modes that a file may have had before a umask changed them.
const USUAL_MODES: [u32; 6] = [0o644, 0o664, 0o666, 0o755, 0o775, 0o777];

/// A block, and the existing file or directory in its place.
#[derive(Clone, Debug)]
pub struct Counterpart {
    /// The block.
    pub cid: Cid,
    /// The file or directory.
    pub path: Arc<Path>,
    /// The bytes of the file that the block stands for; `None` for a whole entry.
    pub part: Option<Range<u64>>,
}

impl Counterpart {
    /// Returns the counterparts of the links in `data`, which is that of the block. Blocks the thread.
    pub fn children(&self, data: &Buf) -> Vec<Self> {
        let Ok(found) = self.path.symlink_metadata() else { return Vec::new() };
        if found.is_dir() { self.entries(data) } else { self.parts(data, found.len()) }.unwrap_or_default()
    }

    /// Returns whether the existing entry is not the UnixFS file of `size` bytes whose root is the block. Compares them up to the
    /// first block that `source` lacks. Blocks the thread.
    pub fn is_known_to_differ(&self, size: ByteCount, source: &dyn BlockSource) -> bool {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let Ok(file) = rustix::fs::open(&*self.path, flags, Mode::empty()).map(File::from) else {
            return true;
        };
        let compare = || read_range(&self.cid, 0..size.get(), source, &mut Comparison(&file), &mut |_| ());
        !file.metadata().is_ok_and(|found| found.is_file() && found.len() == size.get())
            || matches!(compare(), Err(ExportError::Write(_)))
    }

    /// Returns the block if it is a leaf that the file has, and the metadata of the file. `stated` are the attributes of the block
    /// according to its provider; without them, those of the file are tried. Blocks the thread.
    pub fn read_leaf(&self, stated: Option<Attributes>) -> Option<(Block, Metadata)> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::open(&*self.path, flags, Mode::empty()).ok()?);
        let found = file.metadata().ok().filter(Metadata::is_file)?;
        let range = self.part.clone().unwrap_or(0..found.len());
        let size = Some(ByteCount::new(range.end - range.start)).filter(|size| *size <= MAX_BLOCK)?;
        let mut content = vec![0; size.as_usize()];
        file.read_exact_at(&mut content, range.start).ok()?;
        if is_leaf(&self.cid) {
            return Some((Block::verify(self.cid, content.into()).ok()?, found));
        }
        let verify = |kind, attributes| {
            let data = (!content.is_empty()).then_some(&content[..]);
            let node = FsNode { data, filesize: Some(size.get()), attributes, ..FsNode::new(kind) }.encode();
            Block::verify(self.cid, pb::Node { links: Vec::new(), data: Some(&node) }.encode().into()).ok()
        };
        let block = if self.part.is_some() {
            [UnixFsKind::File, UnixFsKind::Raw].into_iter().find_map(|kind| verify(kind, Attributes::NONE))
        } else if let Some(stated) = stated {
            verify(UnixFsKind::File, stated)
        } else {
            let own = Attributes::from_metadata(&found);
            let usual = USUAL_MODES.map(|mode| Attributes { mode: Some(mode), ..own });
            [own, Attributes::NONE]
                .into_iter()
                .chain(usual)
                .find_map(|stored| verify(UnixFsKind::File, stored))
        };
        Some((block?, found))
    }

    /// Returns the counterparts of the entries and further shards of a directory.
    fn entries(&self, data: &Buf) -> Option<Vec<Self>> {
        let node = pb::Node::decode(data).ok()?;
        let fs = FsNode::decode(node.data?).ok()?;
        let layout =
            (fs.kind == UnixFsKind::HamtShard).then(|| ShardLayout::parse(&node, &fs)).transpose().ok()?;
        let mut names = HashSet::new();
        let children = node.links.iter().filter_map(|link| {
            let name = match layout {
                Some(layout) if layout.is_shard(link) => return Some(Self { cid: link.cid, ..self.clone() }),
                Some(layout) => layout.parse_slot(link).ok()?.name,
                None => link.name.as_deref()?,
            };
            let path = find_entry(&self.path, name).filter(|_| names.insert(name))?;
            Some(Self { cid: link.cid, path: path.into(), part: None })
        });
        Some(children.collect())
    }

    /// Returns the counterparts of the children of a file node that begin within `length` bytes.
    fn parts(&self, data: &Buf, length: u64) -> Option<Vec<Self>> {
        let claimed = self.part.as_ref().map(|part| ByteCount::new(part.end - part.start));
        let node = FileNode::decode(&self.cid, data, claimed).ok()?;
        let offset = self.part.as_ref().map_or(0, |part| part.start);
        let mut at = ByteCount::of(node.inline_data()).get();
        let mut parts = Vec::new();
        while let Some(ByteLocation::Part { cid, start, size }) = node.locate(at) {
            at = start + size;
            if size >= MIN_PART && offset + start < length {
                parts.push(Self {
                    cid,
                    path: Arc::clone(&self.path),
                    part: Some(offset + start..offset + at),
                });
            }
        }
        Some(parts)
    }
}

/// Returns the file or directory that an earlier export may have written for the entry `name`. Blocks the thread.
pub fn find_entry(directory: &Path, name: &str) -> Option<PathBuf> {
    let bytes = is_valid_file_name(name).then(|| name::to_bytes(name))?;
    let name = OsStr::from_bytes(&bytes);
    // If the entry was renamed, its own name can lead to another one.
    let mut paths = [directory.join(portable_name(name)), directory.join(name)].into_iter();
    paths.find(|path| path.symlink_metadata().is_ok_and(|found| found.is_file() || found.is_dir()))
}
