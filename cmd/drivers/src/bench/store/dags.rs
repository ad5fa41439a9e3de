//! DAGs for the measurements. All their blocks are different, and are hashed before the measurement starts.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result};
use pop_dag::{Block, Buf, Cid, Codec};
use pop_store::{Options, Ref, Staging, Store};
use pop_units::ByteCount;

/// Number of links in a node, far below the size limit of blocks.
pub(super) const MAX_LINKS: usize = 1000;

/// A DAG with two levels of links: the root links to nodes, which link to leaves.
pub(super) struct BenchDag {
    pub(super) root: Block,
    pub(super) nodes: Vec<Block>,
    pub(super) leaves: Vec<Block>,
}

impl BenchDag {
    /// Returns all blocks except the root.
    pub(super) fn blocks(&self) -> impl Iterator<Item = &Block> {
        self.leaves.iter().chain(&self.nodes)
    }
}

/// A generator of unique leaves of the same size.
pub(super) struct LeafSource {
    data: Vec<u8>,
    count: u64,
}

impl LeafSource {
    pub(super) fn new(size: ByteCount) -> Self {
        let mut data = vec![0; size.as_usize()];
        rand::fill(&mut data[..]);
        Self { data, count: 0 }
    }

    /// Returns the next leaf.
    pub(super) fn next_block(&mut self) -> Block {
        self.count += 1;
        if let Some(start) = self.data.first_chunk_mut() {
            *start = self.count.to_le_bytes();
        }
        Block::of(Codec::Raw, Buf::copy_from_slice(&self.data))
    }

    /// Returns a DAG with the next `count` leaves.
    pub(super) fn next_dag(&mut self, count: u64) -> Result<BenchDag> {
        let leaves: Vec<Block> = (0..count).map(|_| self.next_block()).collect();
        let node_of = |leaves: &[Block]| new_node(leaves.iter().map(|leaf| *leaf.cid()));
        let nodes: Vec<Block> = leaves.chunks(MAX_LINKS).map(node_of).collect::<Result<_>>()?;
        Ok(BenchDag { root: new_node(nodes.iter().map(|node| *node.cid()))?, nodes, leaves })
    }
}

/// Creates a block with the given links.
pub(super) fn new_node(links: impl Iterator<Item = Cid>) -> Result<Block> {
    let links: Vec<Cid> = links.collect();
    Ok(Block::of(Codec::DagCbor, serde_ipld_dagcbor::to_vec(&links)?.into()))
}

/// Opens a store with the default options.
pub(super) fn open_store(repo: &Path) -> Result<Store> {
    Store::open(repo, Options::default()).with_context(|| repo.display().to_string())
}

/// Puts the root and commits the staged DAG below it.
pub(super) fn commit(staging: Staging, root: &Block) -> Result<()> {
    staging.put(root)?;
    Ok(staging.commit(Ref { complete: true, ..Ref::new(*root.cid()) })?)
}

/// Puts all blocks of a DAG and commits it.
pub(super) fn put_and_commit(store: &Store, dag: &BenchDag) -> Result<()> {
    let staging = store.stage("bench")?;
    dag.blocks().try_for_each(|block| staging.put(block))?;
    commit(staging, &dag.root)
}

/// Returns the disk space that a folder uses, in bytes.
pub(super) fn disk_usage(folder: &Path) -> Result<u64> {
    let mut total = 0;
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        total += if metadata.is_dir() { disk_usage(&entry.path())? } else { metadata.blocks() * 512 };
    }
    Ok(total)
}
