//! Lists directories and looks up entries by name.
//!
//! A listing keeps only the blocks above the current entry in memory: one for an unsharded directory, or one for each
//! level of a sharded one. A lookup reads only the shards that lead to the name.

use std::collections::HashSet;

use bytes::Bytes as Buf;
use pop_units::ByteCount;

use super::read::{decode, load_block};
use super::{Entry, EntryKind, ExportError, tx_root};
use crate::Cid;
use crate::codec::unixfs::UnixFsKind;
use crate::codec::unixfs::shard::{ShardLayout, ShardLookup};
use crate::codec::{Codec, CodecError, cbor, pb};
use crate::source::BlockSource;

/// The maximum number of entries that [`list`] returns. [`Listing`] has no limit.
pub const MAX_LIST: u64 = 1 << 20;

/// The approximate memory that an entry takes, excluding its name.
const ENTRY: ByteCount = ByteCount::new(160);
/// The approximate memory in bytes for the index of a duplicate link.
const DUPLICATE: u64 = 12;

/// An iterator over the entries of a UnixFS directory.
///
/// The entries of unsharded directories and of content transactions are in block order, which is usually by name. Those
/// of sharded directories are ordered by the hashes of their names. So the order depends only on the CID. If a name is
/// repeated, only the first entry is returned, as in a lookup. The iterator ends after an error.
pub struct Listing<S> {
    source: S,
    position: ListingCursor,
}

/// A position in a directory listing that does not borrow the block source. The source is passed to each call instead.
///
/// This is for callers that release the source between entries, for example while they wait for a client. A call that
/// fails because of a missing block can be retried once the block is available. After any other error, the listing
/// ends.
#[derive(Debug)]
pub struct ListingCursor {
    rest: RemainingEntries,
    summary: DirectorySummary,
}

/// A summary of a directory, taken from its first block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectorySummary {
    /// The number of entries; `None` for a sharded directory.
    pub entries: Option<u64>,
    /// The cumulative size of the DAG below the first block.
    pub tsize: ByteCount,
}

/// The entries of a listing that have not been returned.
#[derive(Debug)]
enum RemainingEntries {
    /// The links of an unsharded directory.
    Links(LinkCursor),
    Shards(ShardCursor),
    /// The entries of the root of a content transaction, and the approximate memory that they take.
    Entries(std::vec::IntoIter<Entry>, ByteCount),
    Finished,
}

impl<S: BlockSource> Listing<S> {
    /// Opens a directory and reads its first block.
    ///
    /// # Errors
    /// The block is missing, invalid, or not a directory.
    pub fn open(dir: &Cid, source: S) -> Result<Self, ExportError> {
        Ok(Self { position: ListingCursor::open(dir, &source)?, source })
    }

    /// Opens a directory whose first block has already been read.
    pub(super) fn from_first_block(dir: &Cid, data: Buf, source: S) -> Result<Self, ExportError> {
        Ok(Self { source, position: ListingCursor::from_first_block(dir, data)? })
    }

    /// Returns the approximate memory usage of the listing.
    pub(super) fn memory_size(&self) -> ByteCount {
        self.position.memory_size()
    }
}

impl<S: BlockSource> Iterator for Listing<S> {
    type Item = Result<Entry, ExportError>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.position.next(&self.source).transpose();
        if !matches!(next, Some(Ok(_))) {
            self.position.rest = RemainingEntries::Finished;
        }
        next
    }
}

impl<S: BlockSource> std::iter::FusedIterator for Listing<S> {}

impl ListingCursor {
    /// Opens a directory and reads its first block.
    ///
    /// # Errors
    /// The block is missing, invalid, or not a directory.
    pub fn open(dir: &Cid, source: &dyn BlockSource) -> Result<Self, ExportError> {
        Self::from_first_block(dir, load_block(dir, source)?)
    }

    /// Returns the approximate memory usage of the cursor.
    pub fn memory_size(&self) -> ByteCount {
        match &self.rest {
            RemainingEntries::Links(cursor) => cursor.memory_size(),
            RemainingEntries::Shards(shards) => shards
                .levels
                .iter()
                .map(LinkCursor::memory_size)
                .fold(ByteCount::ZERO, ByteCount::saturating_add),
            RemainingEntries::Entries(_, memory_size) => *memory_size,
            RemainingEntries::Finished => ByteCount::ZERO,
        }
    }

    /// Opens a directory whose first block has already been read.
    fn from_first_block(dir: &Cid, data: Buf) -> Result<Self, ExportError> {
        let of_node = |node: &pb::Node<'_>| {
            let tsizes = node.links.iter().map(|link| ByteCount::new(link.tsize.unwrap_or_default()));
            tsizes.fold(ByteCount::ZERO, ByteCount::saturating_add)
        };
        let (rest, entries, tsize) = match decode_directory(dir, &data)? {
            DirectoryBlock::Basic(node) => {
                let duplicates =
                    duplicate_names(node.links.iter().map(|link| link.name.as_deref().unwrap_or_default()));
                let (count, tsize) = (node.links.len() - duplicates.len(), of_node(&node));
                (
                    RemainingEntries::Links(LinkCursor { cid: *dir, data, at: 0, index: 0, duplicates }),
                    Some(count),
                    tsize,
                )
            }
            DirectoryBlock::Sharded(node, shape) => {
                let tsize = of_node(&node);
                let root = LinkCursor { cid: *dir, data, at: 0, index: 0, duplicates: HashSet::new() };
                (
                    RemainingEntries::Shards(ShardCursor {
                        shape,
                        slots: Vec::new(),
                        levels: vec![root],
                        next_shard: None,
                    }),
                    None,
                    tsize,
                )
            }
            DirectoryBlock::Entries(entries) => {
                let duplicates = duplicate_names(entries.iter().map(|entry| entry.name.as_str()));
                let tsize =
                    entries.iter().map(|entry| entry.tsize).fold(ByteCount::ZERO, ByteCount::saturating_add);
                let kept = entries.into_iter().enumerate().filter(|(index, _)| !duplicates.contains(index));
                let kept: Vec<_> = kept.map(|(_, entry)| entry).collect();
                let count = kept.len();
                let each = |entry: &Entry| ByteCount::of(entry.name.as_bytes()).saturating_add(ENTRY);
                let memory_size = kept.iter().map(each).fold(ByteCount::ZERO, ByteCount::saturating_add);
                (RemainingEntries::Entries(kept.into_iter(), memory_size), Some(count), tsize)
            }
        };
        let entries = entries.map(|count| u64::try_from(count).unwrap_or(u64::MAX));
        Ok(Self { rest, summary: DirectorySummary { entries, tsize } })
    }

    /// Returns the summary of the directory.
    pub const fn summary(&self) -> DirectorySummary {
        self.summary
    }

    /// Returns the next entry; `None` at the end.
    ///
    /// # Errors
    /// A block is missing or invalid.
    pub fn next(&mut self, source: &dyn BlockSource) -> Result<Option<Entry>, ExportError> {
        let next = match &mut self.rest {
            RemainingEntries::Links(cursor) => {
                let link = cursor.next();
                link.map(|link| link.map(|link| to_entry(&link, link.name.as_deref().unwrap_or_default())))
            }
            RemainingEntries::Shards(shards) => shards.next(source),
            RemainingEntries::Entries(entries, _) => Ok(entries.next()),
            RemainingEntries::Finished => Ok(None),
        };
        if !matches!(next, Ok(Some(_)) | Err(ExportError::Missing { .. })) {
            self.rest = RemainingEntries::Finished;
        }
        next
    }
}

/// A position in the links of a valid dag-pb block.
#[derive(Debug)]
struct LinkCursor {
    cid: Cid,
    data: Buf,
    /// The offset in `data` after the last link that was read.
    at: usize,
    /// The number of links before this position.
    index: usize,
    /// The indexes of links with a repeated name, which are skipped.
    duplicates: HashSet<usize>,
}

impl LinkCursor {
    /// Returns the approximate memory usage of the cursor.
    fn memory_size(&self) -> ByteCount {
        let duplicates = u64::try_from(self.duplicates.capacity()).unwrap_or(u64::MAX);
        ByteCount::of(&self.data).saturating_add(ByteCount::new(duplicates).saturating_mul(DUPLICATE))
    }

    fn next(&mut self) -> Result<Option<pb::Link<'_>>, ExportError> {
        let codec_error = |source| ExportError::Codec { cid: self.cid, source: CodecError::Pb(source) };
        while let Some((link, rest)) = pb::Link::decode_first(&self.data[self.at..]).map_err(codec_error)? {
            self.at = self.data.len() - rest.len();
            self.index += 1;
            if !self.duplicates.contains(&(self.index - 1)) {
                return Ok(Some(link));
            }
        }
        Ok(None)
    }
}

/// A position in a sharded directory.
#[derive(Debug)]
struct ShardCursor {
    shape: ShardLayout,
    /// The slot in each shard that leads to the next one in `levels`.
    slots: Vec<u64>,
    /// The shards from the root to the current one.
    levels: Vec<LinkCursor>,
    /// The slot and CID of the next shard to read.
    next_shard: Option<(u64, Cid)>,
}

impl ShardCursor {
    /// Returns the next entry; `None` at the end. Every entry must be in the slot for the hash of its name, and only
    /// the root may be empty. So shards that are linked repeatedly cannot make the listing longer than its blocks.
    fn next(&mut self, source: &dyn BlockSource) -> Result<Option<Entry>, ExportError> {
        loop {
            if let Some((index, below)) = self.next_shard {
                self.levels.push(self.open(&below, source)?);
                self.slots.push(index);
                self.next_shard = None;
            }
            let Some(shard) = self.levels.last_mut() else { return Ok(None) };
            let cid = shard.cid;
            let codec_error = |source| ExportError::Codec { cid, source: CodecError::UnixFs(source) };
            let Some(link) = shard.next()? else {
                self.levels.pop();
                self.slots.pop();
                continue;
            };
            let slot = self.shape.parse_slot(&link).map_err(codec_error)?;
            if !slot.name.is_empty() {
                let is_in_place = self.shape.belongs_in(&self.slots, slot.index, slot.name);
                let entry = to_entry(&link, slot.name);
                return if is_in_place { Ok(Some(entry)) } else { Err(ExportError::Shard { cid }) };
            }
            let below = (slot.index, link.cid);
            if !self.shape.has_level(self.levels.len()) {
                return Err(ExportError::Shard { cid: below.1 });
            }
            self.next_shard = Some(below);
        }
    }

    /// Reads a shard that the cursor has reached below the root of the directory.
    fn open(&self, cid: &Cid, source: &dyn BlockSource) -> Result<LinkCursor, ExportError> {
        let data = load_block(cid, source)?;
        match decode_directory(cid, &data)? {
            DirectoryBlock::Sharded(node, shape) if shape == self.shape && !node.links.is_empty() => {
                Ok(LinkCursor { cid: *cid, data, at: 0, index: 0, duplicates: HashSet::new() })
            }
            DirectoryBlock::Sharded(..) | DirectoryBlock::Basic(_) | DirectoryBlock::Entries(_) => {
                Err(ExportError::Shard { cid: *cid })
            }
        }
    }
}

/// A decoded directory block: a basic or sharded UnixFS directory, or a map of entries in dag-cbor.
enum DirectoryBlock<'a> {
    Basic(pb::Node<'a>),
    Sharded(pb::Node<'a>, ShardLayout),
    Entries(Vec<Entry>),
}

/// Decodes a block of a directory.
fn decode_directory<'a>(dir: &Cid, data: &'a [u8]) -> Result<DirectoryBlock<'a>, ExportError> {
    let wrong = ExportError::Kind { cid: *dir, wanted: "directory" };
    let codec_error = |source| ExportError::Codec { cid: *dir, source };
    match Codec::from_code(dir.codec()) {
        Some(Codec::DagCbor) => {
            cbor::links(data).map_err(CodecError::Cbor).map_err(codec_error)?;
            tx_root::decode_entries(data).map(DirectoryBlock::Entries).ok_or(wrong)
        }
        Some(Codec::DagPb) => {
            let (node, fs) = decode(dir, data)?;
            match fs.kind {
                UnixFsKind::Directory => Ok(DirectoryBlock::Basic(node)),
                UnixFsKind::HamtShard => {
                    let shape =
                        ShardLayout::parse(&node, &fs).map_err(CodecError::UnixFs).map_err(codec_error)?;
                    Ok(DirectoryBlock::Sharded(node, shape))
                }
                UnixFsKind::File | UnixFsKind::Raw | UnixFsKind::Symlink | UnixFsKind::Metadata => Err(wrong),
            }
        }
        Some(Codec::Raw | Codec::DagJson) | None => Err(wrong),
    }
}

/// Returns the indexes of the names that repeat an earlier one. Allocates nothing if the names are sorted, as is usual.
fn duplicate_names<'a>(names: impl Iterator<Item = &'a str> + Clone) -> HashSet<usize> {
    if names.clone().is_sorted_by(|a, b| a < b) {
        return HashSet::new();
    }
    let mut seen = HashSet::new();
    names.enumerate().filter(|(_, name)| !seen.insert(*name)).map(|(index, _)| index).collect()
}

/// Converts a dag-pb link to a directory entry called `name`.
fn to_entry(link: &pb::Link<'_>, name: &str) -> Entry {
    Entry { name: name.to_owned(), cid: link.cid, tsize: ByteCount::new(link.tsize.unwrap_or_default()) }
}

impl Entry {
    /// Returns the kind of the entry if its CID alone determines it. Otherwise, call [`resolve`](super::resolve) with
    /// an empty path, which reads the first block.
    pub fn kind_from_cid(&self) -> Option<EntryKind> {
        (self.cid.codec() == Codec::Raw.code()).then_some(EntryKind::Raw)
    }
}

/// Returns all entries of a directory. The entries of sharded directories are sorted by name.
///
/// # Errors
/// The CID is not a directory, a block is missing or invalid, or there are more than [`MAX_LIST`] entries.
pub fn list(dir: &Cid, source: &dyn BlockSource) -> Result<Vec<Entry>, ExportError> {
    let mut entries = Vec::new();
    let listing = Listing::open(dir, source)?;
    let sharded = matches!(listing.position.rest, RemainingEntries::Shards(_));
    for (entry, count) in listing.zip(0..) {
        if count == MAX_LIST {
            return Err(ExportError::TooMany { limit: MAX_LIST });
        }
        entries.push(entry?);
    }
    if sharded {
        entries.sort_by(|a, b| a.name.cmp(&b.name));
    }
    Ok(entries)
}

/// Returns the directory entry called `name`, or `None` if there is none.
///
/// # Errors
/// The CID is not a directory, or a needed block is missing or invalid.
pub fn lookup(dir: &Cid, name: &str, source: &dyn BlockSource) -> Result<Option<Entry>, ExportError> {
    let mut cid = *dir;
    let mut level = 0;
    loop {
        let data = load_block(&cid, source)?;
        match decode_directory(&cid, &data)? {
            DirectoryBlock::Sharded(node, shape) => match shape.find(&node, name, level) {
                Some(ShardLookup::Shard(below)) => cid = below,
                Some(ShardLookup::Entry(link)) => return Ok(Some(to_entry(link, name))),
                None => return Ok(None),
            },
            DirectoryBlock::Basic(_) | DirectoryBlock::Entries(_) if level > 0 => {
                return Err(ExportError::Shard { cid });
            }
            DirectoryBlock::Basic(node) => {
                let found = node.links.iter().find(|link| link.name.as_deref().unwrap_or_default() == name);
                return Ok(found.map(|link| to_entry(link, name)));
            }
            DirectoryBlock::Entries(entries) => {
                return Ok(entries.into_iter().find(|entry| entry.name == name));
            }
        }
        level += 1;
    }
}

#[cfg(test)]
mod tests;
