use bytes::Bytes as Buf;
use proptest::prelude::*;

use crate::Multihash;

use super::*;
use crate::codec::pb::{Link, Node};
use crate::source::{BlockSource, MemoryBlocks};
use crate::unixfs::tests::read_car;
use crate::unixfs::{Profile, add_file, list};
use crate::{Block, Codec, proof};

/// Adds a dag-pb node without UnixFS data that links to `to`.
fn node(to: &[Cid], memory: &mut MemoryBlocks) -> Cid {
    let links = to.iter().map(|cid| Link { cid: *cid, name: None, tsize: None }).collect();
    let block = Block::of(Codec::DagPb, Buf::from(Node { links, data: None }.encode()));
    let cid = *block.cid();
    memory.insert(block);
    cid
}

fn leaf(text: &'static str, memory: &mut MemoryBlocks) -> Cid {
    let block = Block::of(Codec::Raw, Buf::from_static(text.as_bytes()));
    let cid = *block.cid();
    memory.insert(block);
    cid
}

fn inline(codec: Codec, data: &[u8]) -> Cid {
    Cid::new_v1(codec.code(), Multihash::wrap(0, data).unwrap())
}

fn order(root: Cid, scope: &Scope, memory: &MemoryBlocks) -> Result<Vec<Cid>, LocalWalkError> {
    let mut cids = Vec::new();
    walk_local(root, scope, memory, &mut |cid: &Cid, _: &Buf| {
        cids.push(*cid);
        Ok(())
    })?;
    Ok(cids)
}

fn scope(path: &[&str], what: DagScope) -> Scope {
    Scope::new(path.iter().map(|part| (*part).to_owned()).collect(), what)
}

#[test]
fn blocks_are_visited_once_depth_first_in_link_order() {
    let memory = &mut MemoryBlocks::new();
    let (a, b, c) = (leaf("a", memory), leaf("b", memory), leaf("c", memory));
    let left = node(&[b, a, b], memory);
    let right = node(&[a, c, left], memory);
    let root = node(&[left, right, left], memory);
    assert_eq!(order(root, &Scope::all(), memory).unwrap(), [root, left, b, a, right, c]);
    let totals = walk_local(root, &Scope::all(), memory, &mut |_, _| Ok(())).unwrap();
    assert_eq!((totals.blocks, totals.target), (6, Some(root)));
}

#[test]
fn cids_with_equal_hash_and_codec_are_one_block() {
    let memory = &mut MemoryBlocks::new();
    let inner = node(&[leaf("a", memory)], memory);
    let old = Cid::new_v0(*inner.hash()).unwrap();
    let bytes = Cid::new_v1(Codec::Raw.code(), *inner.hash());
    let root = node(&[bytes, inner, old], memory);
    let a = leaf("a", memory);
    assert_eq!(order(root, &Scope::all(), memory).unwrap(), [root, bytes, inner, a]);
}

#[test]
fn identity_links_are_resolved_without_a_source() {
    let memory = &mut MemoryBlocks::new();
    let a = leaf("a", memory);
    let carried = Node { links: vec![Link { cid: a, name: None, tsize: None }], data: None }.encode();
    let root = node(&[inline(Codec::Raw, b"tiny"), inline(Codec::DagPb, &carried)], memory);
    assert_eq!(order(root, &Scope::all(), memory).unwrap(), [root, a]);
    let walk = Walk::new(inline(Codec::DagPb, &carried), &Scope::all()).unwrap();
    assert_eq!(walk.want(), Some(&a));
    let broken = inline(Codec::DagPb, b"\xff");
    assert!(matches!(Walk::new(broken, &Scope::all()), Err(WalkError::Codec { cid, .. }) if cid == broken));
}

#[test]
fn each_scope_selects_the_expected_blocks() {
    let (root, memory) = read_car("mixed-files.car");
    let dir = list(&root, &memory).unwrap().remove(0);
    let files = list(&dir.cid, &memory).unwrap();
    let large = files.iter().max_by_key(|entry| entry.tsize).unwrap();
    let cids = |path: &[&str], what| order(root, &scope(path, what), &memory).unwrap();
    assert_eq!(cids(&[], DagScope::Block), [root]);
    assert_eq!(cids(&[], DagScope::Entity), [root]);
    assert_eq!(cids(&[&dir.name], DagScope::Entity), [root, dir.cid]);
    assert_eq!(cids(&[&dir.name, &large.name], DagScope::Block), [root, dir.cid, large.cid]);
    let file = cids(&[&dir.name, &large.name], DagScope::Entity);
    assert!(file.len() > 4 && file[..3] == [root, dir.cid, large.cid]);
    assert_eq!(file, cids(&[&dir.name, &large.name], DagScope::All));
    assert!(cids(&[], DagScope::All).len() > file.len());
}

#[test]
fn entity_scope_of_a_sharded_directory_has_only_its_shards() {
    let memory = &mut MemoryBlocks::new();
    let file = leaf("content", memory);
    let entry = |n: u32| crate::unixfs::Entry {
        name: format!("{n:0>40}"),
        cid: file,
        tsize: pop_units::ByteCount::new(7),
    };
    let (root, _) =
        crate::unixfs::write_directory((0..4000).map(entry).collect(), &Profile::default(), memory).unwrap();
    let shards = order(*root.cid(), &Scope::of_root(DagScope::Entity), memory).unwrap();
    assert_eq!(shards.len() + 1, memory.len());
    assert!(!shards.contains(&file));
    let name = format!("{:0>40}", 77);
    let to_file = order(*root.cid(), &scope(&[&name], DagScope::All), memory).unwrap();
    assert_eq!((to_file.first(), to_file.last()), (Some(root.cid()), Some(&file)));
    assert!(to_file.len() <= 4);
}

#[test]
fn only_leaves_can_be_skipped() {
    let memory = &mut MemoryBlocks::new();
    let (a, b) = (leaf("a", memory), leaf("b", memory));
    let root = node(&[a, b], memory);
    let mut walk = Walk::new(root, &Scope::all()).unwrap();
    assert_eq!(walk.on_leaf_skipped(), Err(WalkError::NotALeaf { cid: root }));
    walk.on_block(&memory.block(&root).unwrap().unwrap()).unwrap();
    walk.on_leaf_skipped().unwrap();
    assert_eq!(walk.want(), Some(&b));
    walk.on_leaf_skipped().unwrap();
    assert_eq!(walk.want(), None);
    assert_eq!(walk.on_block(b""), Err(WalkError::Finished));
}

#[test]
fn missing_blocks_are_skipped_with_their_descendants() {
    let mut memory = MemoryBlocks::new();
    let (lost, kept) = (leaf("lost", &mut memory), leaf("kept", &mut memory));
    let below = node(&[lost], &mut memory);
    let root = node(&[below, kept], &mut memory);
    memory.remove(&below);
    let (mut seen, mut absent) = (Vec::new(), Vec::new());
    let mut visit = |cid: &Cid, _: &Buf| {
        seen.push(*cid);
        Ok(())
    };
    let totals = crate::walk::walk_partial(root, &Scope::all(), &memory, &mut visit, &mut |cid| {
        absent.push(*cid);
    });
    assert_eq!(totals.unwrap().blocks, 2);
    assert_eq!((seen, absent), (vec![root, kept], vec![below]));
    memory.remove(&root);
    let nothing = crate::walk::walk_partial(root, &Scope::all(), &memory, &mut |_, _| Ok(()), &mut |_| ());
    assert!(matches!(nothing, Err(LocalWalkError::Missing { cid }) if cid == root));
}

#[test]
fn deferred_blocks_are_visited_once_at_the_end() {
    let memory = &mut MemoryBlocks::new();
    let (a, b, c) = (leaf("a", memory), leaf("b", memory), leaf("c", memory));
    let left = node(&[b, a], memory);
    let right = node(&[c, a, b], memory);
    let root = node(&[left, right], memory);
    let mut walk = Walk::new(root, &Scope::all()).unwrap();
    let mut visited = Vec::new();
    let mut visit = |walk: &mut Walk, is_available: &dyn Fn(&Cid) -> bool| {
        while let Some(cid) = walk.want().copied() {
            if is_available(&cid) {
                walk.on_block(&memory.block(&cid).unwrap().unwrap()).unwrap();
                visited.push(cid);
            } else {
                walk.defer_next().unwrap();
            }
        }
    };
    visit(&mut walk, &|cid| ![left, c, a].contains(cid));
    assert_eq!(walk.deferred().len(), 3);
    walk.resume_deferred().unwrap();
    visit(&mut walk, &|_| true);
    assert_eq!(visited, [root, right, b, left, a, c], "b was visited already");
}

#[test]
fn walk_still_wants_a_block_that_was_invalid() {
    let memory = &mut MemoryBlocks::new();
    let a = leaf("a", memory);
    let root = node(&[a], memory);
    let mut walk = Walk::new(root, &Scope::all()).unwrap();
    assert!(matches!(walk.on_block(b"\xff\xff"), Err(WalkError::Codec { .. })));
    assert_eq!(walk.want(), Some(&root));
    let missing = order(root, &Scope::all(), &MemoryBlocks::new());
    assert!(matches!(missing, Err(LocalWalkError::Missing { cid }) if cid == root));
}

#[test]
fn dags_over_the_depth_and_width_limits_are_rejected() {
    let memory = &mut MemoryBlocks::new();
    let mut deep = leaf("end", memory);
    for _ in 0..MAX_DEPTH {
        deep = node(&[deep], memory);
    }
    assert!(order(deep, &Scope::all(), memory).is_ok());
    let deeper = node(&[deep], memory);
    let refused = order(deeper, &Scope::all(), memory);
    assert!(matches!(&refused, Err(LocalWalkError::Walk(e)) if matches!(**e, WalkError::TooDeep { .. })));

    let fill = leaf("fill", memory);
    let mut wide = leaf("end", memory);
    for _ in 0..6 {
        let mut links = vec![fill; 50_000];
        links[0] = wide;
        wide = node(&links, memory);
    }
    let refused = order(wide, &Scope::all(), memory);
    assert!(matches!(&refused, Err(LocalWalkError::Walk(e)) if matches!(**e, WalkError::TooWide { .. })));
}

#[test]
fn path_can_end_inside_a_dag_cbor_block() {
    let memory = &mut MemoryBlocks::new();
    let a = leaf("a", memory);
    // {"x": [0, {"y": link}]}
    let mut data = hex::decode("a16178820 0a16179".replace(' ', "")).unwrap();
    data.extend_from_slice(&[0xd8, 42, 0x58, 37, 0]);
    data.extend_from_slice(&a.to_bytes());
    let block = Block::of(Codec::DagCbor, Buf::from(data));
    let root = *block.cid();
    memory.insert(block);
    assert_eq!(order(root, &scope(&["x", "1", "y"], DagScope::All), memory).unwrap(), [root, a]);
    assert_eq!(order(root, &scope(&["x", "1"], DagScope::Block), memory).unwrap(), [root]);
    assert_eq!(order(root, &scope(&["x", "1"], DagScope::All), memory).unwrap(), [root, a]);
    for path in [&["z"][..], &["x", "2"], &["x", "-1"]] {
        let refused = order(root, &scope(path, DagScope::All), memory);
        assert!(
            matches!(&refused, Err(LocalWalkError::Walk(e)) if matches!(**e, WalkError::NotFound { .. })),
            "{path:?}"
        );
    }
    let refused = order(root, &scope(&["x", "0", "q"], DagScope::All), memory);
    assert!(
        matches!(&refused, Err(LocalWalkError::Walk(e)) if matches!(**e, WalkError::NotADirectory { .. }))
    );
}

#[test]
fn path_can_end_inside_a_dag_json_block() {
    let memory = &mut MemoryBlocks::new();
    let (a, b) = (leaf("a", memory), leaf("b", memory));
    // Links are followed in the order of the block, even if it is not canonical.
    let text = format!(r#"{{"x": [0, {{"y": {{"/": "{b}"}}}}], "a": {{"/":"{a}"}}}}"#);
    let block = Block::of(Codec::DagJson, Buf::from(text));
    let root = *block.cid();
    memory.insert(block);
    assert_eq!(order(root, &Scope::all(), memory).unwrap(), [root, b, a]);
    assert_eq!(order(root, &scope(&["x", "1", "y"], DagScope::All), memory).unwrap(), [root, b]);
    assert_eq!(order(root, &scope(&["x", "1"], DagScope::Block), memory).unwrap(), [root]);
    let refused = order(root, &scope(&["x", "2"], DagScope::All), memory);
    assert!(matches!(&refused, Err(LocalWalkError::Walk(e)) if matches!(**e, WalkError::NotFound { .. })));
    let refused = order(root, &scope(&["x", "0", "q"], DagScope::All), memory);
    assert!(
        matches!(&refused, Err(LocalWalkError::Walk(e)) if matches!(**e, WalkError::NotADirectory { .. }))
    );
    let broken = Block::of(Codec::DagJson, Buf::from_static(b"{"));
    memory.insert(broken.clone());
    let refused = order(*broken.cid(), &Scope::all(), memory);
    assert!(matches!(&refused, Err(LocalWalkError::Walk(e)) if matches!(**e, WalkError::Codec { .. })));
}

#[test]
fn proof_requires_every_block() {
    let memory = &mut MemoryBlocks::new();
    let small = Profile { chunk: pop_units::ByteCount::new(2), ..Profile::default() };
    let root = add_file(&mut &b"some content"[..], &small.into(), memory, &mut |_| ()).unwrap().cid;
    let all = Scope::all();
    let proof = proof::prove(&root, &all, &[1; 32], memory).unwrap();
    assert_eq!(proof::prove(&root, &all, &[1; 32], memory).unwrap(), proof);
    assert_ne!(proof::prove(&root, &all, &[2; 32], memory).unwrap(), proof);
    assert_ne!(proof::prove(&root, &Scope::of_root(DagScope::Block), &[1; 32], memory).unwrap(), proof);
    let leaf = *Block::of(Codec::Raw, Buf::from_static(b"me")).cid();
    assert!(memory.remove(&leaf));
    let refused = proof::prove(&root, &all, &[1; 32], memory);
    assert!(matches!(refused, Err(LocalWalkError::Missing { cid }) if cid == leaf));
}

#[test]
fn proof_depends_on_the_boundaries_between_blocks() {
    let cid = inline(Codec::Raw, b"");
    let one = {
        let mut prover = proof::Prover::new(&[0; 32]);
        prover.add_block(&cid, b"ab");
        prover.add_block(&cid, b"c");
        prover.finish()
    };
    let mut prover = proof::Prover::new(&[0; 32]);
    prover.add_block(&cid, b"a");
    prover.add_block(&cid, b"bc");
    assert_ne!(prover.finish(), one);
}

#[test]
fn scope_has_a_stable_json_format() {
    let text = serde_json::to_string(&scope(&["a", "b"], DagScope::Entity)).unwrap();
    assert_eq!(text, r#"{"path":["a","b"],"what":"entity"}"#);
    assert_eq!(serde_json::from_str::<Scope>("{}").unwrap(), Scope::all());
}

proptest! {
    #[test]
    fn walking_random_blocks_never_panics(
        bytes in prop::collection::vec(any::<u8>(), 0..200),
        pb in any::<bool>(),
        path in prop::collection::vec("[a-z0-9]{1,2}", 0..3),
        what in prop_oneof![Just(DagScope::Block), Just(DagScope::Entity), Just(DagScope::All)],
    ) {
        let codec = if pb { Codec::DagPb } else { Codec::DagCbor };
        let root = *Block::of(codec, Buf::from(bytes.clone())).cid();
        let mut walk = Walk::new(root, &Scope::new(path, what)).unwrap();
        for _ in 0..5 {
            let _ = walk.on_block(&bytes);
        }
    }
}

#[test]
fn memory_size_grows_with_the_visited_blocks() {
    let memory = &mut MemoryBlocks::new();
    let leaves: Vec<Cid> = (0_u32..2000)
        .map(|n| {
            let leaf = Block::of(Codec::Raw, Buf::copy_from_slice(&n.to_be_bytes()));
            let cid = *leaf.cid();
            memory.insert(leaf);
            cid
        })
        .collect();
    let root = node(&leaves, memory);
    for repeats in [false, true] {
        let selection = WalkSelection { repeats, ..WalkSelection::default() };
        let mut walk = Walk::select(root, &selection).unwrap();
        assert!(walk.memory_size() < ByteCount::new(4096));
        let (mut seen, mut before) = (0_u64, walk.memory_size());
        while let Some(cid) = walk.want().copied() {
            walk.on_block(&memory.block(&cid).unwrap().unwrap()).unwrap();
            seen += 1;
            let remembered = if repeats { 0 } else { 57 * seen };
            assert!(walk.memory_size() >= ByteCount::new(remembered));
            // The growth of the table was included before it happened.
            assert!(seen == 1 || walk.memory_size() <= before || walk.seen.len() == walk.seen.capacity());
            before = walk.memory_size();
        }
        // 2,001 blocks need a table with 4,096 slots, and 2,000 links were pending.
        let table = if repeats { 0 } else { 57 * 4096 };
        let least = ByteCount::new(table + 2000 * 100);
        assert!(
            walk.memory_size() >= least && walk.memory_size() < least.saturating_mul(2),
            "{}",
            walk.memory_size()
        );
    }
}

#[test]
fn links_to_filecoin_sectors_are_not_followed() {
    // The codec `fil-commitment-sealed`, with its hash function.
    let sector = Cid::new_v1(0xf102, crate::Multihash::wrap(0xb401, &[7; 32]).unwrap());
    let block = Block::of(Codec::DagJson, Buf::from(format!(r#"[{{"/":"{sector}"}}]"#)));
    let (root, mut memory) = (*block.cid(), MemoryBlocks::new());
    memory.insert(block);
    assert_eq!(order(root, &Scope::all(), &memory).unwrap(), [root]);
}

#[test]
#[ignore = "needs POP_VECTORS"]
fn vectors_of_the_filecoin_genesis_are_walked_without_their_sectors() {
    let path = pop_testkit::vectors::path("car/filecoin-genesis.car").unwrap();
    let (root, memory) = crate::unixfs::tests::read_car_at(&path);
    let (mut links, mut absent) = (0, Vec::new());
    let mut count = |cid: &Cid, data: &Buf| {
        links += crate::links(cid, data).unwrap().len();
        Ok(())
    };
    let totals =
        walk_partial(root, &Scope::all(), &memory, &mut count, &mut |cid| absent.push(*cid)).unwrap();
    // The expected numbers come from another implementation, which also counts 16 links to sectors.
    assert_eq!((totals.blocks, links, absent.len()), (15, 117, 62));
    // The keys of the first message are not in the current dag-cbor order.
    let old = memory.block(&crate::links(&root, &memory.block(&root).unwrap().unwrap()).unwrap()[0]);
    assert!(crate::codec::decode(Codec::DagCbor, &old.unwrap().unwrap()).is_err());
    // This block only links to eight sealed sectors.
    let sectors = "bafy2bzaceaaiq7qbpo4p6gvrkooeydagddsg4g7roittgm6paiqm2eihxsofw".parse().unwrap();
    assert_eq!(order(sectors, &Scope::all(), &memory).unwrap(), [sectors]);
}
