use pop_dag::unixfs::{Profile, add_file};
use pop_dag::{Block, BlockSource, Codec};

use super::*;
use crate::content::resolved_path::ContentKind;

fn block(size: usize) -> Block {
    Block::of(Codec::Raw, Buf::from(vec![7; size]))
}

#[test]
fn a_removal_invalidates_the_cache() {
    let cache = ContentCache::new();
    let block = block(10);
    let (cid, segments) = (*block.cid(), vec!["a".to_owned()]);
    let found = ResolvedPath {
        roots: vec![cid],
        starts: vec![0],
        cid,
        kind: ContentKind::File(ByteCount::new(10)),
        rest: Vec::new(),
    };
    cache.insert_block(&cid, block.data(), 1);
    cache.insert_path(&cid, &segments, &found, 1);
    assert_eq!(cache.block(&cid, 1), Some(block.data().clone()));
    assert_eq!(cache.resolved_path(&cid, &segments, 1), Some(found));
    assert_eq!(cache.resolved_path(&cid, &[], 1), None);
    assert_eq!(cache.block(&cid, 2), None);
    assert_eq!(cache.resolved_path(&cid, &segments, 2), None);
}

#[test]
fn only_small_blocks_are_cached_within_the_limit() {
    let cache = ContentCache::new();
    let large = block(MAX_BLOCK.as_usize() + 1);
    cache.insert_block(large.cid(), large.data(), 0);
    assert_eq!(cache.block(large.cid(), 0), None);
    for seed in 0..2000_u32 {
        let mut data = vec![0; MAX_BLOCK.as_usize()];
        data[..4].copy_from_slice(&seed.to_le_bytes());
        let block = Block::of(Codec::Raw, data.into());
        cache.insert_block(block.cid(), block.data(), 0);
    }
    assert!(cache.blocks.weight() <= BLOCK_MEMORY.get());
}

#[test]
fn file_nodes_are_cached_and_leaves_are_not() {
    let cache = ContentCache::new();
    let profile = Profile { chunk: ByteCount::new(10), ..Profile::default() };
    let mut blocks = pop_dag::MemoryBlocks::new();
    let root = add_file(&mut &[1; 100][..], &profile.into(), &mut blocks, &mut |_| {}).unwrap().cid;
    let data = blocks.block(&root).unwrap().unwrap();
    let node = Arc::new(FileNode::decode(&root, &data, None).unwrap());
    cache.insert_node(&root, &node, 0);
    assert!(cache.file_node(&root, 0).is_some() && cache.file_node(&root, 1).is_none());
    let leaf = block(10);
    let node = Arc::new(FileNode::decode(leaf.cid(), leaf.data(), None).unwrap());
    cache.insert_node(leaf.cid(), &node, 0);
    assert!(cache.file_node(leaf.cid(), 0).is_none());
}
