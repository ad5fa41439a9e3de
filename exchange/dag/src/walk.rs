//! Walks over DAGs in a deterministic order, for servers, clients and proofs.
//!
//! The order is depth-first: a block comes before the blocks that it links to, its links are followed in order, and
//! each block is visited once (`order=dfs, dups=n` for CAR). So a receiver knows from [`Walk::want`] which block must
//! come next. The walk does no I/O and no hashing: the caller passes verified data.
//!
//! A [`Scope`] can be requested from other nodes. A [`WalkSelection`] has more options for local use, such as repeated
//! blocks and a budget.

mod defer;
mod error;
mod levels;
mod path;
mod range;
mod run;
mod selection;

use std::collections::HashMap;
use std::ops::Range;

use pop_units::ByteCount;
use serde::{Deserialize, Serialize};

pub use self::error::WalkError;
pub(crate) use self::run::walk_for_export;
pub use self::run::{LocalWalkError, WalkStats, walk_local, walk_partial, walk_selection};
pub use self::selection::{ByteRange, ParseByteRangeError, WalkBudget, WalkSelection};

use self::levels::{ALL_LEVELS, StoredLinks};
use self::path::PathStep;
use crate::Cid;
use crate::block::{identity_data, is_leaf};
use crate::codec::unixfs::shard::ShardLayout;
use crate::codec::unixfs::{FsNode, UnixFsKind};
use crate::codec::{CodecError, links, pb};

/// The usual limit on the links between the root and a block. A file of 1 TiB has at most four levels, and a sharded
/// directory eight.
pub const MAX_DEPTH: u32 = 1024;
/// The maximum number of pending links, which take 48 MiB. A balanced file needs at most 1,024 for each level, and an
/// unsharded directory about 5,000.
pub const MAX_WAITING: usize = 1 << 18;

/// The part of a DAG that is transferred or exported: a path from the root, and how much of its target to include.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Scope {
    /// The path from the root to the target. The blocks along the path are included and come first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub path: Vec<String>,
    /// How much of the target to include.
    #[serde(default)]
    pub what: DagScope,
    /// The needed bytes of the target, if it is a file: the `entity-bytes` parameter of trustless gateways. Only blocks with
    /// these bytes are included. Defined only for [`DagScope::Entity`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<ByteRange>,
    /// The maximum number of links between the target and a block; unlimited if `None`. With 0, only the target block is
    /// included, as with [`DagScope::Block`]. Defined only for [`DagScope::All`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub depth: Option<u32>,
}

/// How much of the target of a path to include: the `dag-scope` parameter of trustless gateways.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DagScope {
    /// Only the target block.
    Block,
    /// The blocks that are needed to read the target: a whole file, or the entries of a directory without their
    /// content.
    Entity,
    /// The whole DAG below the target.
    #[default]
    All,
}

impl Scope {
    /// Creates a scope.
    pub const fn new(path: Vec<String>, what: DagScope) -> Self {
        Self { path, what, bytes: None, depth: None }
    }

    /// Returns the scope that selects the whole DAG.
    pub const fn all() -> Self {
        Self::new(Vec::new(), DagScope::All)
    }

    /// Returns a scope whose target is the root, because it has no path.
    pub const fn of_root(what: DagScope) -> Self {
        Self::new(Vec::new(), what)
    }

    /// Limits the scope to these bytes of a file. If there are any, the scope becomes [`DagScope::Entity`].
    #[must_use]
    pub fn with_bytes(self, bytes: Option<ByteRange>) -> Self {
        let what = if bytes.is_some() { DagScope::Entity } else { self.what };
        Self { what, bytes, ..self }
    }

    /// Limits the scope to blocks at most `depth` links below the target. Has no effect on scopes other than
    /// [`DagScope::All`].
    #[must_use]
    pub fn with_depth(self, depth: Option<u32>) -> Self {
        Self { depth: depth.filter(|_| self.what == DagScope::All), ..self }
    }

    /// Returns the scope with all bytes of the target.
    #[must_use]
    pub fn without_bytes(&self) -> Self {
        Self { bytes: None, ..self.clone() }
    }
}

/// A depth-first walk over a part of a DAG, driven by its caller: it returns the CID of the next block, and expects the
/// data of this block.
#[derive(Clone, Debug)]
pub struct Walk {
    path: Vec<String>,
    /// The number of path segments that have been resolved.
    passed: usize,
    /// The number of shards of the current directory that have been visited for the current segment.
    shards: usize,
    what: DagScope,
    /// The requested byte range of the target file; `None` for all of it.
    bytes: Option<ByteRange>,
    /// The same range as absolute offsets, once the size of the file is known.
    range: Range<u64>,
    /// The maximum number of links between the target and a block.
    levels: Option<u32>,
    /// Whether to visit a block each time it is linked.
    repeats: bool,
    /// Whether to treat blocks with unsupported codecs as leaves.
    unknown_codecs_are_leaves: bool,
    budget: WalkBudget,
    /// The root, and the target of each link that was followed along the path.
    roots: Vec<Cid>,
    /// For each of `roots`, the number of path segments that lead to it.
    root_positions: Vec<usize>,
    /// The number of path segments that lead to the target block. The others are resolved inside it.
    reached: usize,
    /// The stack of pending links. The last one is visited next.
    waiting: Vec<PendingLink>,
    /// Whether to follow the links of further blocks. If false, only the pending links are visited.
    follows_links: bool,
    /// The links to deferred blocks, in order.
    deferred: Vec<PendingLink>,
    /// The visited blocks, with the number of levels below them whose blocks were visited or are pending. [`ALL_LEVELS`] if
    /// these are all that the walk needs.
    seen: HashMap<VisitedBlock, u32>,
    /// The links that the walk may have to follow again.
    stored_links: StoredLinks,
}

/// A link that the walk has not followed yet.
#[derive(Clone, Copy, Debug)]
struct PendingLink {
    cid: Cid,
    depth: u32,
    follow: LinkRole,
}

/// The role of a linked block in the walk, which determines the links that are followed from it.
#[derive(Clone, Copy, Debug)]
enum LinkRole {
    /// The block is on the path to the target.
    Path,
    /// The block is the target of the path.
    Target,
    /// The block is below the target. All of its links are followed.
    All,
    /// The block is below the target, and only blocks at most this many links below it are requested.
    Levels(u32),
    /// The block is a shard of the target directory. Only links to further shards are followed.
    Shards,
    /// The block is a part of a file, and only some of its bytes are requested. The part starts at offset `start` of
    /// the file.
    Part { start: u64, size: u64 },
}

/// The key under which a walk remembers a visited block. It includes the codec, because the same data can have
/// different links with a different codec.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct VisitedBlock {
    codec: u64,
    hash: u64,
    /// The first 32 bytes of the digest, which are unique for the accepted hash functions.
    digest: [u8; 32],
}

impl VisitedBlock {
    /// Returns the key for the block of a CID.
    fn new(cid: &Cid) -> Self {
        let mut digest = [0; 32];
        for (to, from) in digest.iter_mut().zip(cid.hash().digest()) {
            *to = *from;
        }
        Self { codec: cid.codec(), hash: cid.hash().code(), digest }
    }
}

impl Walk {
    /// Starts a walk over the part of the DAG of `root` that `scope` selects.
    ///
    /// # Errors
    /// The root is an identity CID with invalid data.
    pub fn new(root: Cid, scope: &Scope) -> Result<Self, WalkError> {
        Self::select(root, &WalkSelection::new(scope.clone()))
    }

    /// Starts a walk with the options of a [`WalkSelection`].
    ///
    /// # Errors
    /// The root is an identity CID with invalid data.
    pub fn select(root: Cid, selection: &WalkSelection) -> Result<Self, WalkError> {
        let WalkSelection { scope, repeats, unknown_codecs_are_leaves, budget } = selection;
        let mut walk = Self {
            path: scope.path.clone(),
            passed: 0,
            shards: 0,
            // Byte ranges are defined only for `entity`.
            what: if scope.bytes.is_some() { DagScope::Entity } else { scope.what },
            bytes: scope.bytes,
            range: 0..0,
            levels: scope.depth,
            repeats: *repeats,
            unknown_codecs_are_leaves: *unknown_codecs_are_leaves,
            budget: *budget,
            roots: Vec::new(),
            root_positions: Vec::new(),
            reached: scope.path.len(),
            waiting: Vec::new(),
            follows_links: true,
            deferred: Vec::new(),
            seen: HashMap::new(),
            stored_links: StoredLinks::new(),
        };
        walk.push_path_block(root, 0);
        walk.skip_visited()?;
        Ok(walk)
    }

    /// Returns the CID of the block that the walk needs next; `None` at its end.
    pub fn want(&self) -> Option<&Cid> {
        self.waiting.last().map(|waiting| &waiting.cid)
    }

    /// Returns true if the next block has been visited before and is needed again only for other links.
    ///
    /// This happens if a file contains the same part twice and different bytes of it are requested, or if the depth of the walk
    /// is limited and very many blocks are linked at several levels. Callers should not send or count such a block again.
    pub fn is_revisit(&self) -> bool {
        !self.repeats && self.want().is_some_and(|cid| self.seen.contains_key(&VisitedBlock::new(cid)))
    }

    /// Returns true if the block has been visited. Always false if the walk visits blocks repeatedly.
    pub fn has_visited(&self, cid: &Cid) -> bool {
        self.seen.contains_key(&VisitedBlock::new(cid))
    }

    /// Returns the target of the path; `None` until it is reached.
    pub fn target(&self) -> Option<&Cid> {
        self.roots.last().filter(|_| self.passed == self.path.len())
    }

    /// Returns the root and the target of each link that has been followed along the path. The last element is the
    /// target of the path once the walk has reached it. Shards below the root of a directory are not included.
    pub fn roots(&self) -> &[Cid] {
        &self.roots
    }

    /// Returns the number of path segments that lead to each of [`Self::roots`]. A link inside a dag-cbor or dag-json
    /// value can take several segments.
    pub fn root_path_lengths(&self) -> &[usize] {
        &self.root_positions
    }

    /// Returns the trailing path segments that lead to a value inside the target block. Empty if the path ends at a
    /// link, or if the target has not been reached.
    pub fn path_in_target(&self) -> &[String] {
        &self.path[self.reached..]
    }

    /// Returns the approximate memory usage of the walk, including any growth for the next block.
    pub fn memory_size(&self) -> ByteCount {
        let bytes = |count: usize, each: usize| {
            ByteCount::new(u64::try_from(count.saturating_mul(each)).unwrap_or(u64::MAX))
        };
        // A hash table keeps one slot in eight free, and needs one more byte for each slot.
        let slots = self.seen.capacity().saturating_mul(8) / 7;
        let grows = self.seen.len() == self.seen.capacity() && self.seen.len() < self.budget.seen;
        // While a table grows, both the old one and the new one of twice its size are in memory.
        let tables = if grows && !self.repeats { 3 } else { 1 };
        let seen = bytes(slots.saturating_mul(tables), size_of::<(VisitedBlock, u32)>().saturating_add(1));
        let pending = bytes(self.waiting.capacity() + self.deferred.capacity(), size_of::<PendingLink>());
        seen.saturating_add(pending).saturating_add(bytes(self.stored_links.len(), size_of::<Cid>()))
    }

    /// Continues the walk with the verified data of the block that [`Self::want`] names.
    ///
    /// # Errors
    /// The block cannot be parsed, the path does not exist, or the budget is exceeded. The same block remains the next
    /// one, so that a walk never looks complete after an error.
    pub fn on_block(&mut self, data: &[u8]) -> Result<(), WalkError> {
        let next = self.waiting.last().copied().ok_or(WalkError::Finished)?;
        self.deduct_from_budget(&next.cid, data)?;
        self.waiting.pop();
        if let Err(error) = self.visit_block(next, data).and_then(|()| self.skip_visited()) {
            self.waiting.push(next);
            return Err(error);
        }
        Ok(())
    }

    /// Skips the next block, which must be a leaf, without its data.
    ///
    /// # Errors
    /// The block is not a leaf, or the path continues beyond it.
    pub fn on_leaf_skipped(&mut self) -> Result<(), WalkError> {
        let cid = *self.want().ok_or(WalkError::Finished)?;
        if is_leaf(&cid) { self.on_block(&[]) } else { Err(WalkError::NotALeaf { cid }) }
    }

    /// Skips the next block, which is missing, and everything below it.
    ///
    /// # Errors
    /// The block is the target or on the path to it, or an identity CID has invalid data.
    pub fn skip_missing(&mut self) -> Result<(), WalkError> {
        let missing = self.waiting.last().copied().ok_or(WalkError::Finished)?;
        if matches!(missing.follow, LinkRole::Path | LinkRole::Target) {
            return Err(WalkError::NotALeaf { cid: missing.cid });
        }
        self.waiting.pop();
        self.mark_visited(missing);
        self.skip_visited()
    }

    /// Subtracts a block from the remaining budget of the walk. Fails if the budget is exceeded.
    fn deduct_from_budget(&mut self, cid: &Cid, data: &[u8]) -> Result<(), WalkError> {
        let left = WalkBudget {
            blocks: self.budget.blocks.checked_sub(1).ok_or(WalkError::BudgetExceeded { cid: *cid })?,
            bytes: self.budget.bytes.saturating_sub(ByteCount::of(data)),
            ..self.budget
        };
        let is_full = !self.repeats
            && self.seen.len() >= self.budget.seen
            && !self.seen.contains_key(&VisitedBlock::new(cid));
        if ByteCount::of(data) > self.budget.bytes || is_full {
            return Err(WalkError::BudgetExceeded { cid: *cid });
        }
        self.budget = left;
        Ok(())
    }

    /// Expands identity CIDs and drops visited blocks until the next pending link is to a block that is needed.
    fn skip_visited(&mut self) -> Result<(), WalkError> {
        while let Some(next) = self.waiting.last().copied() {
            if let Some(data) = identity_data(&next.cid) {
                self.waiting.pop();
                self.push_needed_links(next, data)?;
            } else if self.is_visited(&next) {
                self.waiting.pop();
            } else if !self.follow_stored_links(next) {
                break;
            }
        }
        Ok(())
    }

    /// Returns true if the walk does not need a linked block any more: it was visited, and the links that are needed
    /// from it were visited or are pending.
    fn is_visited(&self, block: &PendingLink) -> bool {
        let needed = match block.follow {
            LinkRole::Part { .. } => ALL_LEVELS,
            role => role.levels(),
        };
        let seen = (!self.repeats).then(|| self.seen.get(&VisitedBlock::new(&block.cid))).flatten();
        seen.is_some_and(|levels| *levels >= needed || is_leaf(&block.cid))
    }

    /// Pushes the links that the walk needs from a block, and marks the block as visited.
    fn visit_block(&mut self, block: PendingLink, data: &[u8]) -> Result<(), WalkError> {
        if self.follows_links {
            self.push_needed_links(block, data)?;
        }
        self.mark_visited(block);
        Ok(())
    }

    /// Marks a block as visited.
    fn mark_visited(&mut self, block: PendingLink) {
        if !self.repeats {
            let known = self.seen.entry(VisitedBlock::new(&block.cid)).or_default();
            *known = block.follow.levels().max(*known);
        }
    }

    /// Pushes the links of a block that its role requires.
    fn push_needed_links(&mut self, block: PendingLink, data: &[u8]) -> Result<(), WalkError> {
        match block.follow {
            LinkRole::Path => self.resolve_path(block, data),
            LinkRole::Target => match self.what {
                DagScope::Block => Ok(()),
                DagScope::Entity => self.expand_entity(block, data),
                DagScope::All => match self.levels {
                    Some(levels) => self.push_levels(block, data, levels),
                    None => self.push_links(block, data),
                },
            },
            LinkRole::All => self.push_links(block, data),
            LinkRole::Levels(levels) => self.push_levels(block, data, levels),
            LinkRole::Shards => self.push_shards(block, data),
            LinkRole::Part { start, size } => self.push_parts(block, data, start..start.saturating_add(size)),
        }
    }

    /// Resolves the next segments of the path in a block.
    fn resolve_path(&mut self, block: PendingLink, data: &[u8]) -> Result<(), WalkError> {
        let rest = &self.path[self.passed..];
        let next = path::resolve(&block.cid, data, rest, self.shards)?;
        let depth = self.child_depth(&block)?;
        match next {
            PathStep::Shard(cid) => {
                self.shards += 1;
                self.waiting.push(PendingLink { cid, depth, follow: LinkRole::Path });
                Ok(())
            }
            PathStep::Child { cid, used } => {
                self.passed += used;
                self.shards = 0;
                self.push_path_block(cid, depth);
                Ok(())
            }
            PathStep::Inside => {
                self.reached = self.passed;
                self.passed = self.path.len();
                self.push_needed_links(PendingLink { follow: LinkRole::Target, ..block }, data)
            }
        }
    }

    /// Pushes a link that was resolved from the path.
    fn push_path_block(&mut self, cid: Cid, depth: u32) {
        self.roots.push(cid);
        self.root_positions.push(self.passed);
        let follow = if self.passed == self.path.len() { LinkRole::Target } else { LinkRole::Path };
        self.waiting.push(PendingLink { cid, depth, follow });
    }

    /// Pushes the links of the target that [`DagScope::Entity`] includes: those to the requested parts of a file or to the
    /// shards of a directory. Other targets have none.
    fn expand_entity(&mut self, block: PendingLink, data: &[u8]) -> Result<(), WalkError> {
        if block.cid.codec() != crate::Codec::DagPb.code() {
            return Ok(());
        }
        let codec_error = |source| WalkError::Codec { cid: block.cid, source };
        let node = pb::Node::decode(data).map_err(CodecError::Pb).map_err(codec_error)?;
        let Ok(fs) = FsNode::decode(node.data.unwrap_or_default()) else { return Ok(()) };
        match fs.kind {
            UnixFsKind::File | UnixFsKind::Raw => match self.bytes {
                Some(bytes) => self.push_bytes(block, data, bytes),
                None => self.push_links(block, data),
            },
            UnixFsKind::HamtShard => self.push_shards(block, data),
            UnixFsKind::Directory | UnixFsKind::Symlink | UnixFsKind::Metadata => Ok(()),
        }
    }

    /// Adds all links of a block to the pending ones of the walk.
    fn push_links(&mut self, block: PendingLink, data: &[u8]) -> Result<(), WalkError> {
        let cids = self.links_of(&block, data)?;
        self.push(block, cids, LinkRole::All)
    }

    /// Returns all links of a block.
    fn links_of(&self, block: &PendingLink, data: &[u8]) -> Result<Vec<Cid>, WalkError> {
        match links(&block.cid, data) {
            Err(CodecError::Unsupported(_))
                if self.unknown_codecs_are_leaves
                    && matches!(block.follow, LinkRole::All | LinkRole::Levels(_)) =>
            {
                Ok(Vec::new())
            }
            links => links.map_err(|source| WalkError::Codec { cid: block.cid, source }),
        }
    }

    /// Pushes the links from a shard to further shards.
    fn push_shards(&mut self, block: PendingLink, data: &[u8]) -> Result<(), WalkError> {
        let codec_error = |source| WalkError::Codec { cid: block.cid, source };
        let node = pb::Node::decode(data).map_err(CodecError::Pb).map_err(codec_error)?;
        let fs =
            FsNode::decode(node.data.unwrap_or_default()).map_err(CodecError::UnixFs).map_err(codec_error)?;
        let shape = ShardLayout::parse(&node, &fs).map_err(CodecError::UnixFs).map_err(codec_error)?;
        let cids = node.links.iter().filter(|link| shape.is_shard(link)).map(|link| link.cid).collect();
        self.push(block, cids, LinkRole::Shards)
    }

    /// Pushes the links to the parts of a file that contain requested bytes. If the range is empty, the first block is
    /// enough.
    fn push_bytes(&mut self, block: PendingLink, data: &[u8], bytes: ByteRange) -> Result<(), WalkError> {
        let size = range::file_size(&block.cid, data)?;
        let Some(range) = bytes.to_absolute(size) else { return Ok(()) };
        if range == (0..size) {
            return self.push_links(block, data);
        }
        self.range = range;
        self.push_parts(block, data, 0..size)
    }

    /// Pushes the links to the parts of a file node that contain requested bytes. If all bytes of a part are requested,
    /// all of its links are followed.
    fn push_parts(&mut self, block: PendingLink, data: &[u8], at: Range<u64>) -> Result<(), WalkError> {
        let parts = range::child_ranges(&block.cid, data, at)?;
        let wanted = parts.into_iter().filter(|(_, at)| range::ranges_overlap(at, &self.range));
        let follow = |at: &Range<u64>| match range::covers(&self.range, at) {
            true => LinkRole::All,
            false => LinkRole::Part { start: at.start, size: at.end.saturating_sub(at.start) },
        };
        let links = wanted.map(|(cid, at)| (cid, follow(&at))).collect();
        self.push_each(block, links)
    }

    /// Pushes links of a block onto the stack of pending links. All of them have the same role.
    fn push(&mut self, block: PendingLink, cids: Vec<Cid>, follow: LinkRole) -> Result<(), WalkError> {
        self.push_each(block, cids.into_iter().map(|cid| (cid, follow)).collect())
    }

    /// Pushes links onto the stack of pending links, so that the first one is visited next.
    fn push_each(&mut self, block: PendingLink, links: Vec<(Cid, LinkRole)>) -> Result<(), WalkError> {
        if links.is_empty() {
            return Ok(());
        }
        let depth = self.child_depth(&block)?;
        if self.waiting.len() + self.deferred.len() + links.len() > self.budget.waiting.min(MAX_WAITING) {
            return Err(WalkError::TooWide { cid: block.cid });
        }
        for (cid, follow) in links.into_iter().rev() {
            let link = PendingLink { cid, depth, follow };
            if !self.is_visited(&link) {
                self.waiting.push(link);
            }
        }
        Ok(())
    }

    /// Returns the depth in the DAG of the blocks to which `block` links. Fails if it exceeds the limit.
    fn child_depth(&self, block: &PendingLink) -> Result<u32, WalkError> {
        let limit = self.budget.depth;
        if block.depth < limit {
            Ok(block.depth + 1)
        } else {
            Err(WalkError::TooDeep { cid: block.cid, limit })
        }
    }
}

#[cfg(test)]
mod tests;
