//! Visibility of blocks in the store and in staging areas.

use multihash_codetable::{Code, MultihashDigest};
use pop_dag::BlockSource;

use super::*;
use crate::{Error, NamedEntry, SpaceLimit};

#[test]
fn committed_blocks_are_readable_and_their_ref_is_listed() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let (a, b) = (leaf(1, 100), leaf(2, 3000));
    let root = node(&[&a, &b]);
    commit(&store, &[&root, &a, &b]);
    assert!(contains_all(&store, &[&root, &a, &b]));
    assert_eq!(store.size(b.cid()).unwrap(), Some(ByteCount::new(3000)));
    assert_eq!(store.block(a.cid()).unwrap(), Some(a.data().clone()));
    let found = store.get_ref(root.cid()).unwrap().unwrap();
    assert!(found.complete);
    assert_eq!(found.size, ByteCount::new(3100).saturating_add(root.size()));
    assert!(store.staging_names().is_empty());
}

#[test]
fn parts_are_read_without_waiting_only_while_their_block_is_visible() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let a = leaf(1, 100);
    commit(&store, &[&a]);
    assert_eq!(store.read_range(a.cid(), 0..4).unwrap(), Some(a.data().slice(..4)));
    // Some file systems cannot read without waiting.
    assert!(store.try_read_range(a.cid(), 4..20).is_none_or(|part| part == a.data().slice(4..20)));
    // The record stays where it is, because a staging area needs it.
    let staging = store.stage("other").unwrap();
    put(&staging, &[&a]);
    store.remove(a.cid()).unwrap();
    assert_eq!(store.try_read_range(a.cid(), 4..20), None);
}

#[test]
fn blocks_are_found_by_multihash_regardless_of_the_codec() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let (a, root) = (leaf(1, 100), node(&[&leaf(1, 100)]));
    commit(&store, &[&root, &a]);
    let as_raw = Cid::new_v1(Codec::Raw.code(), *root.cid().hash());
    assert_eq!(store.get(&as_raw).unwrap().as_ref(), Some(root.data()));
    let long = Cid::new_v1(Codec::Raw.code(), pop_dag::Multihash::wrap(0x13, &[7; 64]).unwrap());
    assert_eq!(store.get(&long).unwrap(), None);
}

#[test]
fn staged_blocks_are_visible_only_in_their_staging_area() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let a = leaf(1, 100);
    let (mine, other) = (store.stage("mine").unwrap(), store.stage("other").unwrap());
    put(&mine, &[&a, &a]);
    assert!(contains_none(&store, &[&a]));
    assert_eq!(mine.get(a.cid()).unwrap().as_ref(), Some(a.data()));
    assert_eq!(other.get(a.cid()).unwrap(), None);
    assert_eq!(mine.bytes(), ByteCount::new(100));
    let used = store.used();
    put(&other, &[&a]);
    assert_eq!(store.used(), used, "a stored block is not written again");
    mine.discard().unwrap();
    assert_eq!(other.get(a.cid()).unwrap().as_ref(), Some(a.data()));
    other.discard().unwrap();
    assert_eq!(store.used(), ByteCount::ZERO);
}

#[test]
fn commit_drops_blocks_that_are_unreachable_from_the_root() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let (a, stray) = (leaf(1, 100), leaf(2, 100));
    let root = node(&[&a]);
    commit(&store, &[&root, &a, &stray]);
    assert!(contains_all(&store, &[&root, &a]));
    assert!(contains_none(&store, &[&stray]));
    assert_eq!(store.inner.index.block_count(), 2);
}

#[test]
fn committed_staging_area_rejects_further_operations() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let a = leaf(1, 100);
    let staging = store.stage("tx").unwrap();
    put(&staging, &[&a]);
    staging.clone().commit(Ref::new(*a.cid())).unwrap();
    assert!(matches!(staging.put(&leaf(2, 9)), Err(Error::NoStaging { .. })));
    assert!(matches!(staging.clone().commit(Ref::new(*a.cid())), Err(Error::NoStaging { .. })));
    assert!(matches!(staging.discard(), Err(Error::NoStaging { .. })));
    assert!(contains_all(&store, &[&a]));
}

#[test]
fn incomplete_dag_cannot_be_committed_as_complete() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let (a, b) = (leaf(1, 100), leaf(2, 100));
    let root = node(&[&a, &b]);
    let staging = store.stage("tx").unwrap();
    put(&staging, &[&root, &a]);
    let claim = Ref { complete: true, ..Ref::new(*root.cid()) };
    let refused = staging.clone().commit(claim.clone());
    assert!(matches!(refused, Err(Error::Incomplete { missing }) if missing == *b.cid()));
    assert!(contains_none(&store, &[&root, &a]));
    put(&staging, &[&b]);
    staging.commit(claim).unwrap();
    assert!(contains_all(&store, &[&root, &a, &b]));
}

#[test]
fn partial_ref_can_be_completed_and_removed() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let (a, b) = (leaf(1, 100), leaf(2, 100));
    let root = node(&[&a, &b]);
    let part = store.stage("part").unwrap();
    put(&part, &[&root, &a]);
    part.commit(Ref::new(*root.cid())).unwrap();
    assert!(!store.get_ref(root.cid()).unwrap().unwrap().complete);
    commit(&store, &[&root, &a, &b]);
    assert!(store.get_ref(root.cid()).unwrap().unwrap().complete);
    assert_eq!(store.remove(root.cid()).unwrap(), ByteCount::new(200).saturating_add(root.size()));
    assert!(contains_none(&store, &[&root, &a, &b]));
    assert_eq!(store.used(), ByteCount::ZERO);
}

#[test]
fn removing_a_partial_ref_keeps_blocks_of_other_refs() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let (a, b) = (leaf(1, 100), leaf(2, 100));
    let root = node(&[&a, &b]);
    let part = store.stage("part").unwrap();
    put(&part, &[&root, &a]);
    part.commit(Ref::new(*root.cid())).unwrap();
    commit(&store, &[&b]);
    assert_eq!(store.remove(root.cid()).unwrap(), ByteCount::new(100).saturating_add(root.size()));
    assert!(contains_all(&store, &[&b]));
}

#[test]
fn shared_blocks_are_removed_with_the_last_ref() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let (shared, a, b) = (leaf(1, 100), leaf(2, 100), leaf(3, 100));
    let (one, two) = (node(&[&shared, &a, &shared]), node(&[&shared, &b]));
    commit(&store, &[&one, &a, &shared]);
    commit(&store, &[&two, &b]);
    assert_eq!(store.remove(one.cid()).unwrap(), ByteCount::new(100).saturating_add(one.size()));
    assert!(contains_none(&store, &[&one, &a]));
    assert!(contains_all(&store, &[&two, &b, &shared]));
    store.remove(two.cid()).unwrap();
    assert!(contains_none(&store, &[&two, &b, &shared]));
    assert_eq!(store.remove(two.cid()).unwrap(), ByteCount::ZERO);
    assert_eq!(store.used(), ByteCount::ZERO);
}

#[test]
fn staged_blocks_survive_the_removal_of_their_ref() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let a = leaf(1, 100);
    commit(&store, &[&a]);
    let staging = store.stage("next").unwrap();
    put(&staging, &[&a]);
    assert_eq!(store.remove(a.cid()).unwrap(), ByteCount::ZERO);
    assert!(contains_none(&store, &[&a]));
    staging.commit(Ref::new(*a.cid())).unwrap();
    assert!(contains_all(&store, &[&a]));
}

#[test]
fn committing_a_root_again_merges_the_refs() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let a = leaf(1, 100);
    let key =
        |name: &str| NamedEntry { complete: true, ..NamedEntry::new(name, *a.cid(), ByteCount::new(100)) };
    let again = |keys: Vec<NamedEntry>, pinned| {
        let staging = store.stage("tx").unwrap();
        put(&staging, &[&a]);
        staging.commit(Ref { keys, pinned, ..Ref::new(*a.cid()) }).unwrap();
    };
    again(vec![key("x"), key("y")], true);
    assert!(store.record_use(a.cid(), 70).unwrap());
    again(vec![key("z"), key("y")], false);
    let found = store.get_ref(a.cid()).unwrap().unwrap();
    assert_eq!(found.keys, [key("x"), key("y"), key("z")]);
    assert_eq!((found.pinned, found.complete, found.frequency, found.last_used), (true, true, 1, 70));
    assert_eq!(found.size, ByteCount::new(100));
    store.set_pinned(a.cid(), false).unwrap();
    assert!(!store.get_ref(a.cid()).unwrap().unwrap().pinned);
    store.remove(a.cid()).unwrap();
    assert!(contains_none(&store, &[&a]));
    assert!(!store.record_use(a.cid(), 71).unwrap());
    assert!(matches!(store.set_pinned(a.cid(), true), Err(Error::NoRef { .. })));
}

#[test]
fn refs_are_listed_by_increasing_use() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let blocks = [leaf(1, 10), leaf(2, 10), leaf(3, 10)];
    blocks.iter().for_each(|block| commit(&store, &[block]));
    for (block, uses, at) in [(0, 3, 5), (1, 1, 9), (2, 1, 7)] {
        (0..uses).for_each(|_| assert!(store.record_use(blocks[block].cid(), at).unwrap()));
    }
    let order: Vec<Cid> = store.refs().unwrap().into_iter().map(|found| found.root).collect();
    assert_eq!(order, [*blocks[2].cid(), *blocks[1].cid(), *blocks[0].cid()]);
}

#[test]
fn identity_blocks_are_available_without_being_stored() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let inline = Cid::new_v1(Codec::Raw.code(), pop_dag::Multihash::wrap(0, b"tiny").unwrap());
    let block = Block::verify(inline, Buf::from_static(b"tiny")).unwrap();
    let a = leaf(1, 10);
    let links = node(&[&a]);
    let wrapped = pop_dag::Multihash::wrap(0, links.data()).unwrap();
    let hidden = Block::verify(Cid::new_v1(Codec::DagCbor.code(), wrapped), links.data().clone()).unwrap();
    let root = node(&[&block, &hidden]);
    commit(&store, &[&root, &block, &hidden, &a]);
    assert_eq!(store.inner.index.block_count(), 2);
    assert!(contains_all(&store, &[&root, &block, &a]), "links inside identity CIDs are followed");
}

#[test]
fn full_store_refuses_a_put_until_space_is_freed() {
    let repo = tempfile::tempdir().unwrap();
    let store = Store::open(repo.path(), Options { capacity: ByteCount::new(1000), ..options() }).unwrap();
    let (a, b) = (leaf(1, 600), leaf(2, 600));
    commit(&store, &[&a]);
    store.set_pinned(a.cid(), true).unwrap();
    let staging = store.stage("tx").unwrap();
    let refused = staging.put(&b);
    assert!(matches!(refused, Err(Error::Full { limit: SpaceLimit::Capacity, .. })));
    assert!(contains_all(&store, &[&a]));
    store.remove(a.cid()).unwrap();
    staging.put(&b).unwrap();
    staging.commit(Ref::new(*b.cid())).unwrap();
    assert!(contains_all(&store, &[&b]));
}

#[test]
fn a_torn_append_on_a_full_disk_leaves_the_store_usable() {
    let repo = tempfile::tempdir().unwrap();
    let (a, b, c) = (leaf(1, 600), leaf(2, 600), leaf(3, 50));
    {
        let store = open(repo.path());
        commit(&store, &[&a]);
        store.inner.log.fault.store(true, std::sync::atomic::Ordering::Relaxed);
        let staging = store.stage("tx").unwrap();
        let refused = staging.put(&b);
        assert!(matches!(refused, Err(Error::Full { limit: SpaceLimit::Disk, .. })));
        assert!(contains_all(&store, &[&a]));
        put(&staging, &[&c]);
        staging.commit(Ref::new(*c.cid())).unwrap();
    }
    let store = open(repo.path());
    assert!(contains_all(&store, &[&a, &c]));
    assert!(contains_none(&store, &[&b]));
}

#[test]
fn reads_during_commits_and_removals_return_the_block_or_none() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let blocks: Vec<Block> = (0..12).map(|seed| leaf(seed, 900)).collect();
    let done = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let mut seen = 0;
                while seen == 0 || !done.load(std::sync::atomic::Ordering::Relaxed) {
                    for block in &blocks {
                        if let Some(data) = store.get(block.cid()).unwrap() {
                            assert_eq!(&data, block.data());
                            seen += 1;
                        }
                    }
                }
            });
        }
        for round in 0..5 {
            blocks.iter().for_each(|block| commit(&store, &[block]));
            for block in blocks.iter().skip(round % 2) {
                store.remove(block.cid()).unwrap();
            }
        }
        blocks.iter().for_each(|block| commit(&store, &[block]));
        done.store(true, std::sync::atomic::Ordering::Relaxed);
    });
}

#[test]
fn blocks_of_a_listed_ref_are_readable() {
    let repo = tempfile::tempdir().unwrap();
    let store = Store::open(repo.path(), Options::default()).unwrap();
    let leaves: Vec<Block> = (0..400).map(|seed| leaf(seed, 16)).collect();
    let root = node(&leaves.iter().collect::<Vec<_>>());
    let staging = store.stage("tx").unwrap();
    put(&staging, &leaves.iter().chain([&root]).collect::<Vec<_>>());
    std::thread::scope(|scope| {
        let store = &store;
        let reader = scope.spawn(|| {
            while store.get_ref(root.cid()).unwrap().is_none() && store.refs().unwrap().is_empty() {}
            assert!(leaves.iter().all(|block| store.has(block.cid()).unwrap()));
        });
        staging.commit(Ref { complete: true, ..Ref::new(*root.cid()) }).unwrap();
        reader.join().unwrap();
    });
}

#[test]
fn file_can_be_imported_into_a_staging_area() {
    use pop_dag::unixfs::{ChunkingOptions, add_file, write_file};
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let data: Vec<u8> = (0..3_000_000u32).map(|n| n.to_le_bytes()[1] ^ n.to_le_bytes()[2]).collect();
    let mut staging = store.stage("tx").unwrap();
    let added =
        add_file(&mut data.as_slice(), &ChunkingOptions::default(), &mut staging, &mut |_| {}).unwrap();
    staging.commit(Ref { complete: true, ..Ref::new(added.cid) }).unwrap();
    let mut back = Vec::new();
    write_file(&added.cid, &store, &mut back, &mut |_| {}).unwrap();
    assert!(back == data);
}

#[test]
fn removal_count_changes_only_when_blocks_are_removed() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let (a, b, shared) = (leaf(1, 100), leaf(2, 100), leaf(3, 100));
    let (one, two) = (node(&[&a, &shared]), node(&[&b, &shared]));
    let begun = store.removals();
    commit(&store, &[&one, &a, &shared]);
    commit(&store, &[&two, &b, &shared]);
    store.record_use(one.cid(), 1).unwrap();
    store.set_pinned(one.cid(), true).unwrap();
    store.compact(true).unwrap();
    assert_eq!(store.removals(), begun, "nothing was removed");
    store.remove(one.cid()).unwrap();
    let removed = store.removals();
    assert_ne!(removed, begun);
    assert!(contains_all(&store, &[&two, &b, &shared]) && contains_none(&store, &[&one, &a]));
    let staging = store.stage("held").unwrap();
    put(&staging, &[&b, &two, &shared]);
    store.remove(two.cid()).unwrap();
    assert_ne!(store.removals(), removed, "blocks that are only staged are no longer visible");
    assert!(contains_none(&store, &[&two, &b, &shared]));
}

#[test]
fn a_removal_is_reported_for_its_block_and_not_for_others() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let (removed, kept) = (leaf(1, 100), leaf(2, 100));
    commit(&store, &[&removed]);
    commit(&store, &[&kept]);
    let before = store.removals();
    assert!(!store.is_removed_since(removed.cid(), before));
    store.remove(removed.cid()).unwrap();
    assert!(store.is_removed_since(removed.cid(), before));
    assert!(!store.is_removed_since(kept.cid(), before));
    assert!(!store.is_removed_since(removed.cid(), store.removals()));
}

#[test]
fn parts_of_a_block_are_visible_only_with_the_block() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let (mine, other) = (leaf(1, 100), leaf(2, 100));
    let [one, two] = ["one", "two"].map(|name| store.stage(name).unwrap());
    put(&one, &[&mine]);
    put(&two, &[&other]);
    let part = |staging: &Staging, block: &Block| staging.read_range(block.cid(), 10..90).unwrap();
    assert_eq!(part(&one, &mine).unwrap(), mine.data()[10..90]);
    assert_eq!(one.read_range(mine.cid(), 90..500).unwrap().unwrap(), mine.data()[90..]);
    assert_eq!((part(&one, &other), store.read_range(mine.cid(), 0..9).unwrap()), (None, None));
    let after = one.clone();
    one.commit(Ref::new(*mine.cid())).unwrap();
    assert_eq!(part(&after, &mine).unwrap(), mine.data()[10..90]);
    two.clone().discard().unwrap();
    assert_eq!(part(&two, &other), None);
}

#[test]
fn part_returns_the_requested_range_of_the_block() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let data: Vec<u8> = (0..=255).cycle().take(3000).collect();
    let block = Block::of(Codec::Raw, data.clone().into());
    let long = Code::Sha2_512.digest(&data).resize().unwrap();
    let long = Block::verify(Cid::new_v1(Codec::Raw.code(), long), data.clone().into()).unwrap();
    commit(&store, &[&block, &leaf(1, 100)]);
    commit(&store, &[&long]);
    for cid in [block.cid(), long.cid()] {
        for (start, end) in
            [(0, 3000), (0, 1), (1, 2), (2999, 3000), (500, 1500), (0, 0), (7, 7), (3000, 3000)]
        {
            let part = store.read_range(cid, start..end).unwrap().unwrap();
            let [start, end] = [start, end].map(|at| usize::try_from(at).unwrap());
            assert_eq!(part, data[start..end], "{start}..{end}");
        }
        assert_eq!(store.read_range(cid, 2990..9000).unwrap().unwrap(), data[2990..]);
        assert_eq!(store.read_range(cid, 9000..u64::MAX).unwrap().unwrap(), data[..0]);
    }
    store.remove(block.cid()).unwrap();
    assert_eq!(store.read_range(block.cid(), 0..10).unwrap(), None);
}
