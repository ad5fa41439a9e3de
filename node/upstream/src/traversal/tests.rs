use pop_dag::{Codec, walk};

use super::*;
use crate::testing::{SharedBlocks, directory_with_two_files};

fn traversal(root: Cid, store: &SharedBlocks) -> Traversal {
    Traversal::new(root, &Scope::all(), Box::new(store.clone()), ByteCount::GIB, Arc::new(|_| ())).unwrap()
}

/// Returns all blocks below `root` in traversal order.
fn ordered_blocks() -> (Cid, Vec<Block>) {
    let ((root, blocks), mut all) = (directory_with_two_files(), Vec::new());
    walk::walk_local(root, &Scope::all(), &blocks, &mut |cid, data| {
        all.push(Block::verify(*cid, data.clone()).unwrap());
        Ok(())
    })
    .unwrap();
    (root, all)
}

#[test]
fn blocks_can_arrive_in_any_order_and_repeatedly() {
    let (root, blocks) = ordered_blocks();
    let store = SharedBlocks::default();
    let mut traversal = traversal(root, &store);
    let repeated = blocks.iter().rev().flat_map(|block| [block, block]);
    let states: Vec<_> = repeated.map(|block| traversal.add_car_block(block.clone()).unwrap()).collect();
    assert_eq!(states.iter().filter(|state| **state == CarState::Stop).count(), 2, "with the root");
    assert_eq!(store.get().len(), blocks.len());
}

#[test]
fn unrelated_blocks_are_not_stored_and_end_the_car() {
    let (root, _) = ordered_blocks();
    let store = SharedBlocks::default();
    let mut traversal = traversal(root, &store);
    let unrelated = |number: u64| {
        let data = [&number.to_be_bytes()[..], &vec![0; 1 << 20]].concat();
        Block::of(Codec::Raw, data.into())
    };
    let end = (0..100).find(|number| traversal.add_car_block(unrelated(*number)).unwrap() == CarState::Stop);
    assert!(end.is_some_and(|blocks| blocks < 20), "{end:?}");
    assert!(store.get().is_empty());
}

#[test]
fn a_block_that_is_linked_twice_is_requested_once() {
    let (mut blocks, profile) = (pop_dag::MemoryBlocks::new(), pop_dag::unixfs::Profile::default());
    let leaf = Block::of(Codec::Raw, b"leaf".to_vec().into());
    let entry = |name: &str| pop_dag::unixfs::Entry {
        name: name.to_owned(),
        cid: *leaf.cid(),
        tsize: ByteCount::new(4),
    };
    let directory =
        pop_dag::unixfs::write_directory(vec![entry("a"), entry("b")], &profile, &mut blocks).unwrap().0;
    let mut store = SharedBlocks::default();
    store.accept(directory.clone()).unwrap();
    let mut traversal = traversal(*directory.cid(), &store);
    assert_eq!(traversal.missing_blocks(8).unwrap(), [*leaf.cid()]);
    assert_eq!(traversal.missing_blocks(8).unwrap(), [*leaf.cid()], "it is still missing");
    traversal.store(leaf).unwrap();
    assert!(traversal.missing_blocks(8).unwrap().is_empty());
}
