use std::fs::{self, File, FileTimes};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use pop_units::ByteCount;
use proptest::prelude::*;
use serde::Deserialize;

use super::*;
use crate::codec::proto::{put_bytes_field, put_varint_field};
use crate::codec::unixfs::UnixFsKind;
use crate::unixfs::directory::write_directory_with;
use crate::unixfs::file::{FileInput, add_entry};
use crate::unixfs::queue::HashQueue;
use crate::unixfs::{
    AddOptions, ChunkingOptions, Entry, Layout, Profile, TreeOptions, add_path, add_tree, list, write_tree,
};
use crate::{Block, MemoryBlocks};

fn block(fields: impl Fn(&mut Vec<u8>)) -> Block {
    let mut fs = Vec::new();
    put_varint_field(&mut fs, 1, 2);
    fields(&mut fs);
    Block::of(Codec::DagPb, pb::Node { links: Vec::new(), data: Some(&fs) }.encode().into())
}

fn read(block: &Block) -> Attributes {
    read_attributes(block.cid(), block.data())
}

#[test]
fn invalid_attributes_are_ignored() {
    let mtime = |message: &'static [u8]| read(&block(|fs| put_bytes_field(fs, 8, message))).mtime;
    assert_eq!(read(&block(|_| ())), Attributes::NONE);
    assert_eq!(read(&block(|fs| put_varint_field(fs, 7, 0o100_644))).mode, Some(0o644));
    assert_eq!(read(&block(|fs| put_varint_field(fs, 7, 0))).mode, None);
    assert_eq!(mtime(b"\x08\x07\x15\x01\x00\x00\x00"), Some(Mtime { seconds: 7, nanos: 1 }));
    // Missing seconds, a truncated message, and a billion nanoseconds.
    for message in [b"\x15\x01\x00\x00\x00".as_slice(), b"\xff", b"\x08\x07\x15\x00\xca\x9a\x3b"] {
        assert_eq!(mtime(message), None, "{message:x?}");
    }
    let raw = Block::of(Codec::Raw, block(|fs| put_varint_field(fs, 7, 0o644)).data().clone());
    assert_eq!(read(&raw), Attributes::NONE);
}

proptest! {
    #[test]
    fn modification_times_round_trip(seconds: i64, nanos in 0u32..1_000_000_000) {
        let mtime = Mtime { seconds, nanos };
        prop_assert_eq!(Mtime::decode(&mtime.encode()), Some(mtime));
    }
}

/// A row of `testdata/unixfs/attributes.json`.
#[derive(Deserialize)]
struct Row {
    what: String,
    size: usize,
    mode: u32,
    seconds: i64,
    nanos: u32,
    cid: String,
}

#[test]
fn cids_with_attributes_equal_those_of_boxo() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testdata/unixfs/attributes.json");
    let rows: Vec<Row> = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
    assert!(rows.len() >= 14);
    let mut memory = MemoryBlocks::new();
    let mut file = |content: &[u8], attributes, layout| {
        let chunking = ChunkingOptions { layout, ..ChunkingOptions::default() };
        let content = FileInput { reader: &mut &*content, name: None, size: None };
        let mut queue = HashQueue::new(&chunking.profile, &mut memory);
        let root = add_entry(content, attributes, &chunking, &mut queue, &mut |_| ()).unwrap();
        queue.finish(&root).unwrap()
    };
    for Row { what, size, mode, seconds, nanos, cid } in rows {
        let attributes = Attributes {
            mode: Attributes::mode_to_store(mode.into()),
            mtime: Some(Mtime { seconds, nanos }),
        };
        let made = match what.as_str() {
            "file" => file(&vec![7; size], attributes, Layout::Balanced).cid,
            "trickled file" => file(&vec![7; size], attributes, Layout::Trickle).cid,
            "directory" => {
                let stored = Attributes { mode: Some(0o755), mtime: Some(Mtime { seconds: 1, nanos: 2 }) };
                let x = file(b"x", stored, Layout::Balanced);
                let entry = |at| Entry { name: format!("file-{at:05}"), cid: x.cid, tsize: x.tsize };
                let entries = (0..size).map(entry).collect();
                let made =
                    write_directory_with(entries, attributes, &Profile::default(), &mut MemoryBlocks::new());
                *made.unwrap().0.cid()
            }
            "symlink" => {
                let fs =
                    FsNode { data: Some(b"target"), attributes, ..FsNode::new(UnixFsKind::Symlink) }.encode();
                *Profile::default().new_block(pb::Node { links: Vec::new(), data: Some(&fs) }.encode()).cid()
            }
            other => panic!("{other}"),
        };
        assert_eq!(made.to_string(), cid, "{what} of {size}");
    }
}

fn set(path: &Path, mode: u32, seconds: u64) {
    let time = UNIX_EPOCH + Duration::new(seconds, 5);
    File::open(path).unwrap().set_times(FileTimes::new().set_modified(time)).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

fn found(path: &Path) -> (u32, i64, i64) {
    let found = fs::symlink_metadata(path).unwrap();
    (found.mode() & 0o7777, found.mtime(), found.mtime_nsec())
}

#[test]
fn modes_and_times_of_a_tree_round_trip() {
    let dir = tempfile::tempdir().unwrap();
    let (tree, copy) = (dir.path().join("tree"), dir.path().join("copy"));
    fs::create_dir_all(tree.join("closed")).unwrap();
    fs::write(tree.join("closed/secret"), "x").unwrap();
    fs::write(tree.join("run"), vec![1; 3 << 20]).unwrap();
    fs::write(tree.join("root"), "#!").unwrap();
    symlink("run", tree.join("link")).unwrap();
    set(&tree.join("closed/secret"), 0o600, 1);
    set(&tree.join("run"), 0o755, 2);
    set(&tree.join("root"), 0o6755, 3);
    set(&tree.join("closed"), 0o555, 4);
    set(&tree, 0o1750, 5);
    let options = AddOptions { preserve: true, ..AddOptions::default() };
    let mut memory = MemoryBlocks::new();
    let (added, _) =
        add_tree(&tree, &options, &ChunkingOptions::default(), &mut memory, &mut |_| ()).unwrap();

    write_tree(&added.cid, &memory, &copy, &TreeOptions::default(), &mut |_| ()).unwrap();
    assert_eq!(found(&copy.join("closed/secret")), (0o600, 1, 5));
    assert_eq!(found(&copy.join("run")), (0o755, 2, 5));
    // Setuid, setgid and sticky bits are stored but never restored.
    assert_eq!(found(&copy.join("root")), (0o755, 3, 5));
    assert_eq!(found(&copy.join("closed")), (0o555, 4, 5));
    assert_eq!(found(&copy), (0o750, 5, 5));
    assert_eq!(found(&copy.join("link")).1, found(&tree.join("link")).1);

    // An existing directory keeps its attributes, and so does one without stored attributes.
    let own = dir.path().join("own");
    fs::create_dir(&own).unwrap();
    set(&own, 0o700, 9);
    write_tree(&added.cid, &memory, &own, &TreeOptions::default(), &mut |_| ()).unwrap();
    assert_eq!(found(&own).0, 0o700);
    assert_eq!(found(&own.join("closed")), (0o555, 4, 5));
}

#[test]
fn attributes_are_stored_only_on_request() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("a"), "x").unwrap();
    let add = |preserve| {
        let mut memory = MemoryBlocks::new();
        let options = AddOptions { preserve, ..AddOptions::default() };
        let (added, _) =
            add_tree(dir.path(), &options, &ChunkingOptions::default(), &mut memory, &mut |_| ()).unwrap();
        (added, list(&added.cid, &memory).unwrap()[0].cid)
    };
    let plain =
        add_path(dir.path(), &ChunkingOptions::default(), &mut MemoryBlocks::new(), &mut |_| ()).unwrap();
    let before = add(true);
    assert_eq!(add(false).0, plain);
    set(&dir.path().join("a"), 0o600, 7);
    assert_eq!(add(false).0, plain);
    assert_ne!(add(true).1, before.1);
    assert_eq!(plain.size, ByteCount::new(1));
}
