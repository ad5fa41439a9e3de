//! Reading the content of a file.
//!
//! Decoded file nodes are shared by all requests. The first read of a leaf reads all of it, which verifies its hash and
//! size; later reads fetch only the needed part.

use std::fs::File;
use std::ops::Range;
use std::sync::{Arc, MutexGuard};

use pop_dag::unixfs::{ByteLocation, FileNode, MAX_FILE_DEPTH};
use pop_dag::{BlockSource, Buf, Cid, identity_data, is_leaf};
use pop_server::MIN_SPAN;
use pop_units::ByteCount;

use super::batch::BodyBatch;
use super::{BodySource, malformed_file_error, read_error};
use crate::reader::request_blocks::RequestBlocks;
use crate::reader::{ContentReader, ReadError};

/// The maximum number of bytes that are read at once from a verified leaf, so that they stay in the CPU cache until
/// they are sent.
const LARGE_PART: u64 = 256 << 10;
/// The maximum number of bytes that are read at once if less than [`LARGE_PART`] is needed. Only two sizes are used,
/// because the allocator retains memory for each size and thread.
const SMALL_PART: u64 = 64 << 10;
/// Like [`MIN_SPAN`], for a file of several leaves. It is not kept in memory, so a copy would be read from the store first.
const MIN_PART_SPAN: u64 = 32 << 10;
/// The maximum number of leaves that are read for one batch, because each small leaf needs a separate read.
pub(super) const MAX_LEAVES: usize = 1024;

/// A source that returns the content of a file as a response body, up to an offset.
pub(super) struct FileSource {
    pub(super) cid: Cid,
    pub(super) end: u64,
}

impl BodySource for FileSource {
    fn fill_batch(&mut self, batch: &mut BodyBatch, blocks: &RequestBlocks<'_>) -> Result<(), ReadError> {
        let start = batch.end();
        let remaining = u64::try_from(batch.remaining()).unwrap_or(u64::MAX);
        read_file(blocks, &self.cid, start..self.end.min(start.saturating_add(remaining)), batch).map(drop)
    }
}

/// Appends the bytes of a file in `range` to a batch. Returns the number of appended bytes, which is at least one. It
/// is smaller than requested if, for example, a block is missing or the read job's quota is used up.
///
/// # Errors
/// The block of the first byte is missing or malformed, or the file ends before the range.
pub(crate) fn read_file(
    blocks: &RequestBlocks<'_>,
    cid: &Cid,
    range: Range<u64>,
    batch: &mut BodyBatch,
) -> Result<u64, ReadError> {
    let (cache_version, is_reserved) = (blocks.state().cache_version(), batch.is_reserved());
    let mut cursor =
        FileCursor { blocks, cache_version, is_reserved, unreserved_lock: None, nodes: Vec::new() };
    let (mut position, mut leaves) = (range.start, 0);
    while position < range.end && leaves < MAX_LEAVES && (leaves == 0 || !blocks.is_quota_used()) {
        match cursor.read_at(cid, position, range.end.saturating_sub(position), batch) {
            Ok(0) if leaves == 0 => {
                return Err(malformed_file_error(format!("{cid} is shorter than its stated size")));
            }
            Ok(0) => break,
            Ok(len) => position = position.saturating_add(len),
            // The next batch will start with this error.
            Err(_) if leaves > 0 => break,
            Err(error) => return Err(error),
        }
        leaves = leaves.saturating_add(1);
    }
    Ok(position.saturating_sub(range.start))
}

/// Returns the place in the store of the first bytes of a range of a file, up to the end of their leaf; `None` unless the range and the leaf are
/// large, and that is verified and in the page cache. Does not block.
pub(crate) fn locate_span(
    reader: &ContentReader,
    cid: &Cid,
    range: Range<u64>,
) -> Option<(Arc<File>, Range<u64>)> {
    let (blocks, state) = (&RequestBlocks::from_cache(reader), reader.state());
    let mut cursor = FileCursor {
        blocks,
        cache_version: state.cache_version(),
        is_reserved: false,
        unreserved_lock: None,
        nodes: Vec::new(),
    };
    let least = if is_leaf(cid) { MIN_SPAN } else { MIN_PART_SPAN };
    let length = range.end.checked_sub(range.start).filter(|length| *length >= least)?;
    let FilePart::Leaf(leaf) = cursor.find(cid, range.start, length).ok()? else { return None };
    if !reader.may_use_cached(&leaf.cid) {
        return None;
    }
    let size =
        state.cache.verified_leaf(&leaf.cid).filter(|size| *size >= MIN_SPAN && leaf.range.end <= *size)?;
    state
        .lists
        .check_block(&leaf.cid, &[])
        .ok()
        .filter(|()| leaf.stated_size.is_none_or(|stated| stated == size))?;
    let (file, place) = state
        .content
        .lend(&leaf.cid)
        .filter(|(_, place)| place.end.checked_sub(place.start) == Some(size))?;
    Some((file, place.start + leaf.range.start..place.start + leaf.range.end))
}

/// A cursor that moves forward through a file.
struct FileCursor<'a> {
    blocks: &'a RequestBlocks<'a>,
    /// The cache version when the read started.
    cache_version: u64,
    /// Whether the batch has a reservation for the memory of whole blocks.
    is_reserved: bool,
    /// The lock that permits keeping a whole block in memory without a reservation.
    unreserved_lock: Option<MutexGuard<'a, ()>>,
    /// The nodes from the root to the last position, each with its start position.
    nodes: Vec<(u64, Arc<FileNode>)>,
}

/// The range of a leaf block that a read of a file needs.
struct LeafPart {
    cid: Cid,
    /// The size according to the parent node; `None` if the leaf is the whole file.
    stated_size: Option<u64>,
    range: Range<u64>,
}

/// The place of the next bytes of a file.
enum FilePart {
    End,
    /// A part of the data in a node, which has `node_len` bytes of them.
    Inline {
        data: Buf,
        node_len: usize,
    },
    Leaf(LeafPart),
}

impl FileCursor<'_> {
    /// Appends at most `max` bytes from one block, starting at the offset `position` of the file. Returns the number of
    /// appended bytes, which is 0 at the end of the file.
    fn read_at(
        &mut self,
        root: &Cid,
        position: u64,
        max: u64,
        batch: &mut BodyBatch,
    ) -> Result<u64, ReadError> {
        match self.find(root, position, max)? {
            FilePart::End => Ok(0),
            FilePart::Leaf(leaf) => self.read_leaf(&leaf, batch),
            FilePart::Inline { data, node_len } => {
                let len = ByteCount::of(&data).get();
                batch.push_slice(data, node_len);
                Ok(len)
            }
        }
    }

    /// Finds at most `max` bytes in one block, starting at the offset `position` of the file.
    fn find(&mut self, root: &Cid, position: u64, max: u64) -> Result<FilePart, ReadError> {
        if is_leaf(root) {
            let range = position..position.saturating_add(max);
            return Ok(FilePart::Leaf(LeafPart { cid: *root, stated_size: None, range }));
        }
        while self
            .nodes
            .pop_if(|(start, node)| position < *start || position >= node_end(*start, node))
            .is_some()
        {}
        if self.nodes.is_empty() {
            let node = self.load_node(root, None)?;
            self.nodes.push((0, node));
        }
        loop {
            let Some((node_start, node)) = self.nodes.last() else { return Ok(FilePart::End) };
            let node_start = *node_start;
            let (cid, start, size) = match node.locate(position.saturating_sub(node_start)) {
                None => return Ok(FilePart::End),
                Some(ByteLocation::Inline(inline_data)) => {
                    let inline_data =
                        inline_data.slice(..inline_data.len().min(ByteCount::new(max).as_usize()));
                    return Ok(FilePart::Inline { data: inline_data, node_len: node.inline_data().len() });
                }
                Some(ByteLocation::Part { cid, start, size }) => {
                    (cid, node_start.saturating_add(start), size)
                }
            };
            if self.nodes.len() >= MAX_FILE_DEPTH {
                return Err(malformed_file_error(format!("{cid} is nested too deeply")));
            }
            if is_leaf(&cid) {
                let offset = position.saturating_sub(start);
                let range = offset..offset.saturating_add(max).min(size);
                return Ok(FilePart::Leaf(LeafPart { cid, stated_size: Some(size), range }));
            }
            let node = self.load_node(&cid, Some(ByteCount::new(size)))?;
            self.nodes.push((start, node));
        }
    }

    /// Returns a decoded node of the file's DAG, from the cache if possible.
    fn load_node(&mut self, cid: &Cid, stated_size: Option<ByteCount>) -> Result<Arc<FileNode>, ReadError> {
        let state = self.blocks.state();
        // A cached node is not checked by `RequestBlocks`.
        state.lists.check_block(cid, &[])?;
        if let Some(node) = state.cache.file_node(cid, self.cache_version)
            && stated_size.is_none_or(|size| size == node.size())
            && self.blocks.may_use_cached(cid)
        {
            return Ok(node);
        }
        let data = self.load_block(cid)?;
        let node = Arc::new(FileNode::decode(cid, &data, stated_size).map_err(read_error)?);
        state.cache.insert_node(cid, &node, self.cache_version);
        Ok(node)
    }

    /// Appends a part of a leaf block. Returns the number of appended bytes, which may be smaller than requested.
    fn read_leaf(&mut self, leaf: &LeafPart, batch: &mut BodyBatch) -> Result<u64, ReadError> {
        let LeafPart { cid, stated_size, range } = leaf;
        let wrong_size = || malformed_file_error(format!("{cid} does not have its stated size"));
        let cache = &self.blocks.state().cache;
        // The digest of an identity CID is its data, whose first bytes are not unique, so it must not be used as a
        // cache key.
        let is_inline = identity_data(cid).is_some();
        if !is_inline && let Some(size) = cache.verified_leaf(cid) {
            if stated_size.is_some_and(|stated| stated != size) {
                return Err(wrong_size());
            }
            let needed = range.end.min(size).saturating_sub(range.start);
            let len = if needed < LARGE_PART { needed.min(SMALL_PART) } else { LARGE_PART };
            let range = range.start..range.start.saturating_add(len);
            return match self.blocks.read_range(cid, range)? {
                None => Err(ReadError::Missing(*cid)),
                Some(part) if ByteCount::of(&part).get() != len => Err(wrong_size()),
                Some(part) => {
                    batch.push(part);
                    Ok(len)
                }
            };
        }
        let data = self.load_block(cid)?;
        let size = ByteCount::of(&data).get();
        if stated_size.is_some_and(|stated| stated != size) {
            return Err(wrong_size());
        }
        if !is_inline {
            cache.insert_verified_leaf(cid, size);
        }
        let [start, end] = [range.start, range.end].map(|at| ByteCount::new(at).as_usize().min(data.len()));
        let slice = data.slice(start.min(end)..end);
        let len = ByteCount::of(&slice).get();
        batch.push_slice(slice, data.len());
        Ok(len)
    }

    /// Returns a whole block. If the batch has no memory reservation, waits until a block may be kept in memory without
    /// one.
    fn load_block(&mut self, cid: &Cid) -> Result<Buf, ReadError> {
        if let Some(data) = identity_data(cid) {
            return Ok(Buf::copy_from_slice(data));
        }
        if !self.blocks.may_block() {
            return Err(ReadError::Missing(*cid));
        }
        if !self.is_reserved && self.unreserved_lock.is_none() {
            self.unreserved_lock = Some(self.blocks.state().cache.lock_unreserved_block(cid));
        }
        self.blocks.block(cid)?.ok_or(ReadError::Missing(*cid))
    }
}

/// Returns the offset in the file after the last byte of a node that starts at `start`.
fn node_end(start: u64, node: &FileNode) -> u64 {
    start.saturating_add(node.size().get())
}
