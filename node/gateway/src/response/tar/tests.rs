use std::collections::BTreeMap;
use std::io::Read;

use http_body_util::BodyExt;
use pop_dag::codec::pb;
use pop_dag::unixfs::{ChunkingOptions, Profile, add_file};
use pop_dag::{Block, Buf, Cid, Codec, MemoryBlocks};

use super::tree_walk::TreeWalk;
use crate::content::traversal::{TraversalLimits, TraversalMemory};
use crate::reader::ReadError;
use crate::reader::request_blocks::RequestBlocks;
use crate::testing;

/// Encodes a UnixFS message with a type and additional fields.
fn unixfs(kind: u8, more: &[u8]) -> Vec<u8> {
    [&[0x08, kind], more].concat()
}

fn node(links: &[(&str, Cid)], data: &[u8], memory: &mut MemoryBlocks) -> Cid {
    let link =
        |(name, cid): &(&'static str, Cid)| pb::Link { cid: *cid, name: Some((*name).into()), tsize: None };
    let names: Vec<(&'static str, Cid)> =
        links.iter().map(|(name, cid)| (&*Box::leak((*name).to_owned().into_boxed_str()), *cid)).collect();
    let node = pb::Node { links: names.iter().map(link).collect(), data: Some(data) };
    let block = Block::of(Codec::DagPb, Buf::from(node.encode()));
    let cid = *block.cid();
    memory.insert(block);
    cid
}

fn dir(links: &[(&str, Cid)], memory: &mut MemoryBlocks) -> Cid {
    node(links, &unixfs(1, &[]), memory)
}

fn leaf(text: &str, memory: &mut MemoryBlocks) -> Cid {
    let block = Block::of(Codec::Raw, Buf::from(text.to_owned()));
    let cid = *block.cid();
    memory.insert(block);
    cid
}

async fn send(root: &Cid, memory: MemoryBlocks) -> (u16, Vec<u8>, bool) {
    let gateway = testing::gateway(memory);
    let path = format!("/ipfs/{root}?format=tar");
    let (head, mut body) = testing::send(&gateway, "GET", &path, &[]).await.into_parts();
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        match frame {
            Ok(frame) => bytes.extend_from_slice(&frame.into_data().unwrap()),
            Err(_) => return (head.status.as_u16(), bytes, false),
        }
    }
    (head.status.as_u16(), bytes, true)
}

/// Returns the entries of an archive by path below the root, with mode, time and content.
fn unpack(root: &Cid, bytes: &[u8]) -> BTreeMap<String, (u32, u64, String)> {
    assert_eq!(bytes.len() % 512, 0);
    let mut found = BTreeMap::new();
    for entry in ::tar::Archive::new(bytes).entries().unwrap() {
        let mut entry = entry.unwrap();
        let path = String::from_utf8(entry.path_bytes().into_owned()).unwrap();
        let path = path.strip_prefix(&root.to_string()).unwrap().to_owned();
        let mut text = entry.link_name_bytes().map_or_else(String::new, |target| {
            format!("-> {}", String::from_utf8(target.into_owned()).unwrap())
        });
        entry.read_to_string(&mut text).unwrap();
        let head = entry.header();
        assert_eq!((head.uid().unwrap(), head.gid().unwrap()), (0, 0));
        found.insert(path, (head.mode().unwrap(), head.mtime().unwrap(), text));
    }
    found
}

fn tree(list: &[(&str, u32, u64, &str)]) -> BTreeMap<String, (u32, u64, String)> {
    list.iter()
        .map(|(path, mode, time, text)| ((*path).to_owned(), (*mode, *time, (*text).to_owned())))
        .collect()
}

#[tokio::test]
async fn dot_segments_in_names_are_resolved_inside_the_root() {
    let memory = &mut MemoryBlocks::new();
    let file = leaf("x", memory);
    let inner = dir(&[("../b", file), ("./c//d", file), ("e/../f", file)], memory);
    let root = dir(&[("a", inner)], memory);
    let (status, bytes, is_complete) = send(&root, memory.clone()).await;
    assert_eq!((status, is_complete), (200, true));
    let expected = [
        ("/", 0o755, 0, ""),
        ("/a/", 0o755, 0, ""),
        ("/b", 0o644, 0, "x"),
        ("/a/c/d", 0o644, 0, "x"),
        ("/a/f", 0o644, 0, "x"),
    ];
    assert_eq!(unpack(&root, &bytes), tree(&expected));
}

#[tokio::test]
async fn names_outside_the_root_are_an_error_status() {
    for name in ["..", "../x", "../../x", "a/../..", "x/../../y", ".", "", "/", "a\0b"] {
        let memory = &mut MemoryBlocks::new();
        let file = leaf("x", memory);
        let root = dir(&[(name, file)], memory);
        let (status, bytes, _) = send(&root, memory.clone()).await;
        let text = String::from_utf8(bytes).unwrap();
        assert_eq!(status, 400, "{name:?}: {text}");
        assert!(text.contains("relative UnixFS paths outside the root are not allowed"), "{text}");
    }
    // A name that merely starts with the name of the root is outside of it.
    let memory = &mut MemoryBlocks::new();
    let file = leaf("x", memory);
    let root = dir(&[("a", file)], memory);
    let evil = format!("../{root}-evil");
    let root = dir(&[(&evil, file)], memory);
    assert_eq!(send(&root, memory.clone()).await.0, 400);
}

#[tokio::test]
async fn a_late_name_outside_the_root_aborts_the_body() {
    let memory = &mut MemoryBlocks::new();
    let file = leaf("x", memory);
    let evil = dir(&[("../../x", file)], memory);
    let names: Vec<_> = (0..5000).map(|n| format!("{n:04}")).collect();
    let mut links: Vec<_> = names.iter().map(|name| (name.as_str(), file)).collect();
    links.push(("zzz", evil));
    let root = dir(&links, memory);
    let (status, bytes, is_complete) = send(&root, memory.clone()).await;
    assert_eq!((status, is_complete), (200, false));
    assert!(bytes.len() > 5000 * 1024 - (1 << 20), "{}", bytes.len());
}

#[tokio::test]
async fn long_names_and_targets_are_in_pax_headers() {
    let memory = &mut MemoryBlocks::new();
    let file = leaf("x", memory);
    let (long, wide) = ("n".repeat(250), "ż".repeat(90));
    let target = "t/".repeat(120);
    let mut fields = vec![0x12, 240, 1];
    fields.extend_from_slice(target.as_bytes());
    let link = node(&[], &unixfs(4, &fields), memory);
    let inner = dir(&[(&wide, file)], memory);
    let root = dir(&[("l", link), (&long, inner)], memory);
    let (status, bytes, is_complete) = send(&root, memory.clone()).await;
    assert_eq!((status, is_complete), (200, true));
    let expected = [
        ("/", 0o755, 0, ""),
        ("/l", 0o777, 0, &*format!("-> {target}")),
        (&*format!("/{long}/"), 0o755, 0, ""),
        (&*format!("/{long}/{wide}"), 0o644, 0, "x"),
    ];
    assert_eq!(unpack(&root, &bytes), tree(&expected));
}

#[tokio::test]
async fn modes_and_times_are_those_of_the_content() {
    let memory = &mut MemoryBlocks::new();
    // Mode 0o104755 and the time 1,700,000,000. The setuid bit is removed.
    let more = [0x12, 1, b'x', 0x18, 1, 0x38, 0xed, 0x93, 0x02, 0x42, 6, 0x08, 0x80, 0xe2, 0xcf, 0xaa, 0x06];
    let file = node(&[], &unixfs(2, &more), memory);
    let old = node(&[], &unixfs(2, &[0x12, 1, b'y', 0x18, 1]), memory);
    let root = dir(&[("new", file), ("old", old)], memory);
    let (_, bytes, _) = send(&root, memory.clone()).await;
    let expected = [("/", 0o755, 0, ""), ("/new", 0o755, 1_700_000_000, "x"), ("/old", 0o644, 0, "y")];
    assert_eq!(unpack(&root, &bytes), tree(&expected));
}

#[tokio::test]
async fn large_files_are_sent_in_batches_and_values_as_raw_blocks() {
    let memory = &mut MemoryBlocks::new();
    let content = "0123456789abcde\n".repeat(200_001);
    let small = Profile { chunk: pop_units::ByteCount::new(100_000), ..Profile::default() };
    let chunking = ChunkingOptions::from(small);
    let large = add_file(&mut content.as_bytes(), &chunking, memory, &mut |_| ()).unwrap().cid;
    let value = Block::of(Codec::DagJson, Buf::from_static(b"{\"a\":1}"));
    memory.insert(value.clone());
    let root = dir(&[("large", large), ("value", *value.cid())], memory);
    let (status, bytes, is_complete) = send(&root, memory.clone()).await;
    assert_eq!((status, is_complete), (200, true));
    let expected = [("/", 0o755, 0, ""), ("/large", 0o644, 0, &*content), ("/value", 0o644, 0, "{\"a\":1}")];
    assert!(unpack(&root, &bytes) == tree(&expected));
}

#[tokio::test]
async fn the_send_memory_does_not_change_the_archive() {
    let memory = &mut MemoryBlocks::new();
    let content = "0123456789abcde\n".repeat(50_001);
    let chunking =
        ChunkingOptions::from(Profile { chunk: pop_units::ByteCount::new(90_000), ..Profile::default() });
    let large = add_file(&mut content.as_bytes(), &chunking, memory, &mut |_| ()).unwrap().cid;
    let root = dir(&[("large", large), ("leaf", leaf(&content, memory))], memory);
    let (_, expected, _) = send(&root, memory.clone()).await;
    for in_flight in [0, 100 << 10, 1 << 20] {
        let mut settings = testing::settings();
        settings.limits.send_memory = pop_units::ByteCount::new(in_flight);
        let gateway = testing::gateway_with(settings, memory.clone());
        let (_, _, bytes) = testing::get(&gateway, "GET", &format!("/ipfs/{root}?format=tar"), &[]).await;
        assert!(bytes == expected, "with {in_flight} bytes in flight");
    }
}

fn reservation() -> TraversalMemory {
    TraversalLimits::new().start_archive([127, 0, 0, 1].into()).unwrap()
}

/// Checks the names of a tree, and returns the number of read jobs that this needed.
fn check_names(root: Cid, memory: &MemoryBlocks) -> (u32, Result<(), ReadError>) {
    let reader = testing::reader(&testing::gateway(MemoryBlocks::new()), root);
    let (mut tree_walk, mut jobs) = (TreeWalk::new(root, reservation()), 0);
    loop {
        jobs += 1;
        match tree_walk.check_names(&RequestBlocks::new(&reader, memory)) {
            Ok(false) => {}
            Ok(true) => return (jobs, Ok(())),
            Err(error) => return (jobs, Err(error)),
        }
    }
}

#[test]
fn the_names_of_a_large_tree_are_checked_in_several_jobs() {
    let memory = &mut MemoryBlocks::new();
    let below = |count: u32, memory: &mut MemoryBlocks| {
        let names: Vec<_> = (0..count).map(|n| format!("{n:04}")).collect();
        let dirs: Vec<_> = names
            .iter()
            .map(|name| node(&[], &unixfs(1, &[0x12, 4, 0, 0, 0, name.as_bytes()[3]]), memory))
            .collect();
        let links: Vec<_> = names.iter().map(String::as_str).zip(dirs).collect();
        dir(&links, memory)
    };
    let few = below(200, memory);
    assert!(matches!(check_names(few, memory), (1, Ok(()))));
    let many = below(1000, memory);
    assert!(matches!(check_names(many, memory), (4, Ok(()))), "1,001 blocks in jobs of 256");
}

#[tokio::test]
async fn paths_through_symlinks_are_rejected() {
    let memory = &mut MemoryBlocks::new();
    let file = leaf("x", memory);
    let link = node(&[], &unixfs(4, b"\x12\x04/etc"), memory);
    let inner = dir(&[("passwd", file)], memory);
    for links in [
        &[("a", link), ("a/passwd", file)][..],
        &[("a", link), ("./a", inner)],
        &[("a", link), ("b/../a", file)],
        &[("a", link), ("a//b/c", link)],
    ] {
        let root = dir(links, memory);
        let (status, bytes, _) = send(&root, memory.clone()).await;
        let text = String::from_utf8(bytes).unwrap();
        assert_eq!(status, 400, "{links:?}: {text}");
        assert!(text.contains("leads through a symlink"), "{text}");
    }
    // A name with a symlink's name as its prefix is allowed.
    let root = dir(&[("a", link), ("ab", file), ("b", inner)], memory);
    let (status, bytes, is_complete) = send(&root, memory.clone()).await;
    assert_eq!((status, is_complete), (200, true));
    assert_eq!(unpack(&root, &bytes).len(), 5);
}

#[test]
fn nearly_infinite_trees_are_rejected() {
    let memory = &mut MemoryBlocks::new();
    let mut bomb = dir(&[], memory);
    for _ in 0..60 {
        bomb = dir(&[("a", bomb), ("b", bomb)], memory);
    }
    let mut tree_walk = TreeWalk::with_max_entries(bomb, 10_000, reservation());
    let mut count = 0;
    let refused = loop {
        match tree_walk.next(memory) {
            Ok(Some(_)) => count += 1,
            Ok(None) => panic!("it ended"),
            Err(error) => break error,
        }
    };
    assert_eq!(count, 10_000);
    assert!(matches!(refused, ReadError::Failed(_)), "{refused:?}");

    let mut deep = dir(&[], memory);
    for _ in 0..200 {
        deep = dir(&[("a", deep)], memory);
    }
    assert!(matches!(check_names(deep, memory), (_, Err(ReadError::Failed(_)))));
}

#[test]
fn a_traversal_continues_after_a_missing_block() {
    let memory = &mut MemoryBlocks::new();
    let file = leaf("x", memory);
    let inner = dir(&[("f", file)], memory);
    let root = dir(&[("a", file), ("b", inner), ("c", file)], memory);
    let inner_block = Block::verify(inner, pop_dag::BlockSource::block(memory, &inner).unwrap().unwrap());
    memory.remove(&inner);
    let (mut tree_walk, mut paths) = (TreeWalk::new(root, reservation()), Vec::new());
    loop {
        match tree_walk.next(memory) {
            Ok(Some(entry)) => paths.push(entry.path.replace(&root.to_string(), "")),
            Ok(None) => break,
            Err(ReadError::Missing(cid)) => {
                assert_eq!((cid, paths.len()), (inner, 2));
                memory.insert(inner_block.clone().unwrap());
            }
            Err(error) => panic!("{error:?}"),
        }
    }
    assert_eq!(paths, ["", "/a", "/b", "/b/f", "/c"]);
}

#[test]
fn long_paths_of_deep_directories_are_counted() {
    let memory = &mut MemoryBlocks::new();
    let many = "a/".repeat(30_000);
    let mut deep = dir(&[], memory);
    for _ in 0..100 {
        deep = dir(&[("b", deep)], memory);
    }
    let root = dir(&[(&many, deep)], memory);
    let limits = TraversalLimits::new();
    let (mut tree_walk, all) = (
        TreeWalk::new(root, limits.start_archive([127, 0, 0, 1].into()).unwrap()),
        limits.memory().available(),
    );
    while tree_walk.next(memory).unwrap().is_some() {
        assert!(
            all.saturating_sub(limits.memory().available()) < pop_units::ByteCount::MIB.saturating_mul(7)
        );
    }
    let mut deeper = deep;
    for _ in 0..20 {
        deeper = dir(&[("b", deeper)], memory);
    }
    let long = "a/".repeat(32_600);
    let root = dir(&[(&long, deeper)], memory);
    assert!(matches!(check_names(root, memory), (_, Ok(()))), "a path of 64 KiB at each of 122 levels");
    drop(tree_walk);
    assert_eq!(limits.memory().available(), all);
}

#[tokio::test]
async fn large_blocks_are_split_into_small_frames() {
    let memory = &mut MemoryBlocks::new();
    let bytes: Vec<u8> = (0_u32..300_000).flat_map(u32::to_le_bytes).collect();
    let value = pop_dag::Value::Bytes(bytes.clone().into());
    let block = Block::of(Codec::DagCbor, pop_dag::codec::encode(Codec::DagCbor, &value).unwrap().into());
    let (cid, data) = (*block.cid(), block.data().clone());
    memory.insert(block);
    let root = dir(&[("value", cid), ("z", leaf("x", memory))], memory);
    let mut settings = testing::settings();
    settings.limits.send_memory = pop_units::ByteCount::ZERO;
    let gateway = testing::gateway_with(settings, memory.clone());
    let (_, mut body) =
        testing::send(&gateway, "GET", &format!("/ipfs/{root}?format=tar"), &[]).await.into_parts();
    let mut all = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.unwrap().into_data().unwrap();
        assert!(frame.len() <= 20 << 10, "{}", frame.len());
        all.extend_from_slice(&frame);
    }
    let mut archive = ::tar::Archive::new(all.as_slice());
    let mut found = Vec::new();
    let mut entry = archive.entries().unwrap().nth(1).unwrap().unwrap();
    entry.read_to_end(&mut found).unwrap();
    assert!(found == data, "other bytes came");
}
