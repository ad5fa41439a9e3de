//! Finding the blocks that a denial covers, and the other content that needs some of them.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes as Buf;
use pop_dag::unixfs::{FileNode, leaf_cids};
use pop_dag::{Block, Cid, Codec};

use super::recount::RemainingBlocks;
use super::{Store, StoreInner};
use crate::error::Error;
use crate::reachable::{BlockKey, BlockLookup, ReachableBlocks, block_key, raw_cid};

/// The length of the block of an empty directory.
const EMPTY_DIRECTORY: usize = 4;
/// Maximum number of bytes that a leaf of UnixFS, with its mode and time, has besides its chunk.
const MAX_LEAF_OVERHEAD: usize = 64;

/// The blocks that [`Store::deny`] forbids. Making a plan changes nothing. All calls block the thread.
#[derive(Debug)]
pub struct DenialPlan {
    cid: Cid,
    stores: Vec<Store>,
    /// The first blocks of the content and of its other forms, which are always denied.
    tops: HashSet<BlockKey>,
    pub(super) blocks: HashSet<BlockKey>,
    /// Those of `blocks` that are not the content's own, but have one of its chunks in another encoding.
    twins: HashSet<BlockKey>,
    /// The lengths of the chunks of the content.
    chunk_lengths: BTreeSet<usize>,
    /// The roots that contain the content.
    pub(super) roots: Vec<Cid>,
}

/// The blocks of a [`DenialPlan`] that other content needs too.
#[derive(Debug, Default)]
pub struct SharedBlocks {
    blocks: HashSet<BlockKey>,
    /// The roots of that content.
    pub roots: Vec<Cid>,
}

impl SharedBlocks {
    /// Returns the number of blocks.
    pub fn count(&self) -> usize {
        self.blocks.len()
    }
}

impl DenialPlan {
    /// Creates the plan for a file or directory, with all blocks below it that the `stores` have or link to.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn new(cid: Cid, stores: Vec<Store>) -> Result<Self, Error> {
        let mut plan = Self {
            cid,
            stores,
            tops: HashSet::new(),
            blocks: HashSet::new(),
            twins: HashSet::new(),
            chunk_lengths: BTreeSet::new(),
            roots: Vec::new(),
        };
        plan.add(cid)?;
        Ok(plan)
    }

    /// Adds another form of the content, such as a compressed one.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn add(&mut self, top: Cid) -> Result<(), Error> {
        self.tops.insert(block_key(&top));
        self.add_unless_shared(top)
    }

    /// Like [`Self::add`], for a form that is not certain. If other refs contain it, [`Self::search_refs`] reports it as shared.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn add_unless_shared(&mut self, top: Cid) -> Result<(), Error> {
        // The CID may name the node of a file with another codec, which hides its links.
        let mut waiting = vec![top, Cid::new_v1(Codec::DagPb.code(), *top.hash())];
        let mut seen: HashSet<Cid> = HashSet::new();
        while let Some(cid) = waiting.pop() {
            if let Some(data) = pop_dag::identity_data(&cid) {
                waiting.extend(pop_dag::links(&cid, data).unwrap_or_default());
                continue;
            }
            let key = block_key(&cid);
            if self.tops.contains(&key) || !self.stores.iter().any(|store| store.inner.is_filler(&cid)) {
                self.blocks.insert(key.clone());
                self.twins.remove(&key);
                self.add_twins(&cid);
            }
            for store in self.stores.iter().filter(|_| !pop_dag::is_leaf(&cid)) {
                let data = match store.inner.block_data(&key) {
                    Err(error) if error.is_damage() => None,
                    read => read?,
                };
                let links = data.and_then(|data| pop_dag::links(&cid, &data).ok()).unwrap_or_default();
                waiting.extend(links.into_iter().filter(|link| seen.insert(*link)));
            }
        }
        Ok(())
    }

    /// Adds the other encodings of a leaf, which the same file has with another profile or with its mode and time.
    fn add_twins(&mut self, leaf: &Cid) {
        let Some(chunk) = self.stores.iter().find_map(|store| store.inner.read_chunk(leaf)) else { return };
        if is_common(&chunk) {
            return;
        }
        self.chunk_lengths.insert(chunk.len());
        for twin in leaf_cids(&chunk) {
            if self.blocks.insert(block_key(&twin)) {
                self.twins.insert(block_key(&twin));
            }
        }
    }

    /// Adds a block that the content has in other chunks. It need not be stored.
    pub fn add_other_chunk(&mut self, block: &Block) {
        let is_filler = chunk_of(block.cid(), block.data()).is_some_and(|chunk| is_common(&chunk));
        if !is_filler && self.blocks.insert(block_key(block.cid())) {
            self.twins.insert(block_key(block.cid()));
        }
    }

    /// Returns whether a stored block is a file that consists of a chunk of the content, with a mode or time of its own.
    fn is_twin(&self, store: &StoreInner, key: &[u8], len: u32) -> bool {
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        let has_length =
            self.chunk_lengths.range(len.saturating_sub(MAX_LEAF_OVERHEAD)..len).next().is_some();
        if !has_length || self.blocks.contains(key) {
            return false;
        }
        let chunk = store.read_node_chunk(key);
        chunk.is_some_and(|chunk| self.contains(Block::of(Codec::Raw, chunk).cid()))
    }

    /// Returns the CID that the owner has named.
    pub const fn cid(&self) -> Cid {
        self.cid
    }

    /// Returns whether the plan has a block.
    pub fn contains(&self, cid: &Cid) -> bool {
        self.blocks.contains(&block_key(cid))
    }

    /// Returns the number of the content's own blocks.
    pub fn count(&self) -> usize {
        self.blocks.difference(&self.twins).count()
    }

    /// Traverses all refs, notes those that contain the content, and returns the blocks that refs reach in another way. A cached
    /// ref whose root is one of the blocks, or a file that has no other data, is only a part of the content.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn search_refs(&mut self) -> Result<SharedBlocks, Error> {
        let mut shared = SharedBlocks::default();
        let known = self.roots.clone();
        for store in &self.stores {
            for meta in store.scan_ref_metas() {
                let meta = meta?;
                if known.contains(&meta.root)
                    || (!meta.pinned && self.blocks.contains(&block_key(&meta.root)))
                {
                    continue;
                }
                let others = RemainingBlocks::new(&store.inner, &self.tops);
                let reached = ReachableBlocks::find(&[meta.root], &others)?.blocks;
                self.roots.extend(others.has_met_any().then_some(meta.root));
                let twins: Vec<BlockKey> = reached
                    .iter()
                    .filter(|(key, len)| self.is_twin(&store.inner, key, *len))
                    .map(|(key, _)| BlockKey::from(key))
                    .collect();
                self.blocks.extend(twins.iter().cloned());
                self.twins.extend(twins);
                let root = block_key(&meta.root);
                let is_part = !meta.pinned
                    && reached.keys().any(|key| self.blocks.contains(key))
                    && store.inner.is_file(&meta.root)
                    && reached.keys().all(|key| self.blocks.contains(key) || !store.inner.has_data(key));
                if is_part {
                    self.blocks.insert(root.clone());
                    self.twins.insert(root);
                    continue;
                }
                let mut needed = reached.into_keys().filter(|key| self.blocks.contains(key)).peekable();
                shared.roots.extend(needed.peek().map(|_| meta.root));
                shared.blocks.extend(needed);
            }
        }
        Ok(shared)
    }

    /// Notes a root that contains the content, although it may have none of its blocks. [`Self::search_refs`] skips it.
    pub fn add_root(&mut self, root: Cid) {
        self.roots.push(root);
    }

    /// Leaves shared blocks out, so that the other content stays whole.
    pub fn keep(&mut self, shared: &SharedBlocks) {
        self.blocks.retain(|key| !shared.blocks.contains(key));
    }

    /// Notes that the other content loses the shared blocks.
    pub fn delete(&mut self, shared: &SharedBlocks) {
        self.roots.extend(&shared.roots);
    }
}

impl StoreInner {
    /// Returns whether a stored block says nothing, so that any file can have it: one byte repeated, or an empty directory.
    fn is_filler(&self, cid: &Cid) -> bool {
        let data = self.read_cid(cid, |_, _| true).ok().flatten();
        data.is_some_and(|data| {
            data.len() <= EMPTY_DIRECTORY || chunk_of(cid, &data).is_some_and(|chunk| is_uniform(&chunk))
        })
    }

    fn is_file(&self, cid: &Cid) -> bool {
        let data = self.read_cid(cid, |_, _| true).ok().flatten();
        data.is_some_and(|data| FileNode::decode(cid, &data, None).is_ok())
    }

    /// Returns false if a stored block only links to others, is an empty directory, or has a chunk that any file can have.
    pub(super) fn has_data(&self, key: &[u8]) -> bool {
        let Ok(raw) = raw_cid(key) else { return true };
        let Ok(Some(data)) = self.read_cid(&raw, |_, _| true) else { return true };
        let node = Cid::new_v1(Codec::DagPb.code(), *raw.hash());
        let chunk = if pop_dag::links(&node, &data).is_ok() { chunk_of(&node, &data) } else { Some(data) };
        chunk.is_some_and(|chunk| !is_common(&chunk))
    }

    /// Fails if a new block is a node of UnixFS with a denied chunk, whatever its mode, its time and the codec of its CID.
    pub(super) fn check_chunk_not_denied(&self, block: &Block) -> Result<(), Error> {
        if self.denials().is_empty() || self.index.get(&block_key(block.cid())).is_some() {
            return Ok(());
        }
        let node = Cid::new_v1(Codec::DagPb.code(), *block.cid().hash());
        let Some(chunk) = chunk_of(&node, block.data()).filter(|chunk| !is_common(chunk)) else {
            return Ok(());
        };
        self.check_not_denied(&block_key(Block::of(Codec::Raw, chunk).cid()))
    }

    /// Returns the keys that the chunk in a stored block has in all encodings without a mode or time.
    pub(super) fn twin_keys(&self, key: &[u8]) -> Vec<BlockKey> {
        let chunk = self.read_node_chunk(key).or_else(|| self.read_chunk(&raw_cid(key).ok()?));
        let Some(chunk) = chunk.filter(|chunk| !is_common(chunk)) else { return Vec::new() };
        leaf_cids(&chunk).iter().map(block_key).collect()
    }

    /// Returns the bytes of the file in a stored block, if it is a UnixFS node without children.
    fn read_node_chunk(&self, key: &[u8]) -> Option<Buf> {
        let raw = raw_cid(key).ok()?;
        self.read_chunk(&Cid::new_v1(Codec::DagPb.code(), *raw.hash()))
    }

    /// Returns the bytes of the file in a stored leaf.
    fn read_chunk(&self, cid: &Cid) -> Option<Buf> {
        chunk_of(cid, &self.read_cid(cid, |_, _| true).ok().flatten()?)
    }
}

/// Returns the bytes of the file in a block, if it is a leaf.
fn chunk_of(cid: &Cid, data: &Buf) -> Option<Buf> {
    let node = FileNode::decode(cid, data, None).ok()?;
    (node.child_count() == 0).then(|| node.inline_data().clone())
}

/// Returns whether any file can have a chunk.
fn is_common(chunk: &[u8]) -> bool {
    chunk.len() <= EMPTY_DIRECTORY || is_uniform(chunk)
}

fn is_uniform(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| Some(byte) == bytes.first())
}
