//! Comparison with published CIDs and with the CIDs of other implementations.

use serde_json::Value;

use super::*;

fn vectors(name: &str) -> Value {
    serde_json::from_str(&std::fs::read_to_string(testdata(name)).unwrap()).unwrap()
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap()
}

fn number(value: &Value, key: &str) -> u64 {
    value[key].as_u64().unwrap()
}

/// Discards all blocks, so that content of any size can be imported.
struct NullSink;

impl BlockSink for NullSink {
    fn accept(&mut self, _: Block) -> Result<(), SinkError> {
        Ok(())
    }
}

fn check_profile(file: &Value) {
    let len = number(file, "bytes");
    let mut content: Box<dyn Read> = match file["text"].as_str() {
        Some(text) => Box::new(text.as_bytes()),
        None => Box::new(KeyStream::new(text(file, "seed"), len)),
    };
    let chunking = ChunkingOptions::new(profile(text(file, "profile")));
    let mut seen = ByteCount::ZERO;
    let mut progress = |size| seen = seen.saturating_add(size);
    let added = add_file(&mut content, &chunking, &mut NullSink, &mut progress).unwrap();
    assert_eq!(added.cid.to_string(), text(file, "cid"), "{file}");
    assert_eq!((added.size.get(), seen.get()), (len, len));
}

#[test]
fn published_test_vectors_have_the_expected_cids() {
    let vectors = vectors("unixfs/cid-profiles.json");
    let (small, large): (Vec<&Value>, Vec<&Value>) =
        vectors["files"].as_array().unwrap().iter().partition(|file| number(file, "bytes") <= 1 << 26);
    assert_eq!((small.len(), large.len()), (7, 1));
    small.into_iter().for_each(check_profile);
}

#[test]
#[ignore = "hashes 1 GiB: cargo test --release -p pop-dag -- --ignored published_gibibyte"]
fn published_gibibyte_has_the_expected_cid() {
    let vectors = vectors("unixfs/cid-profiles.json");
    let large = vectors["files"].as_array().unwrap().iter().find(|file| number(file, "bytes") == 1 << 30);
    check_profile(large.unwrap());
}

#[test]
fn files_have_the_same_cids_as_with_boxo() {
    let vectors = vectors("unixfs/boxo.json");
    let files = vectors["files"].as_array().unwrap();
    assert_eq!(files.len(), 49);
    for file in files {
        let layout = if text(file, "layout") == "trickle" { Layout::Trickle } else { Layout::Balanced };
        let max_links = usize::try_from(number(file, "max_links")).unwrap();
        let profile = Profile { max_links, ..profile(text(file, "profile")) };
        let chunker = Chunker::Size(ByteCount::new(number(file, "chunk")));
        let chunking = ChunkingOptions { profile, chunker, layout };
        let len = number(file, "bytes");
        let mut content = KeyStream::new(text(file, "seed"), len);
        let added = add_file(&mut content, &chunking, &mut NullSink, &mut |_| ()).unwrap();
        assert_eq!(added.cid.to_string(), text(file, "cid"), "{file}");
        assert_eq!((added.size.get(), added.tsize.get()), (len, number(file, "tsize")), "{file}");
    }
}

#[test]
fn directories_have_the_same_cids_as_with_boxo() {
    let vectors = vectors("unixfs/boxo.json");
    let dirs = vectors["directories"].as_array().unwrap();
    assert_eq!(dirs.len(), 11);
    for dir in dirs {
        let profile = profile(text(dir, "profile"));
        let file = add(b"x", &profile, &mut MemoryBlocks::new());
        let (count, width) = (number(dir, "entries"), number(dir, "name_len"));
        let entry = |at: u64| {
            let width = if at + 1 == count { number(dir, "last_name_len") } else { width };
            let width = usize::try_from(width).unwrap();
            Entry { name: format!("{at:0width$}"), cid: file.cid, tsize: file.tsize }
        };
        // The result must not depend on the order of the entries.
        let entries = (0..count).rev().map(entry).collect();
        let (root, tsize) = write_directory(entries, &profile, &mut NullSink).unwrap();
        let node = pb::Node::decode(root.data()).unwrap();
        let kind = FsNode::decode(node.data.unwrap()).unwrap().kind;
        assert_eq!(kind == UnixFsKind::HamtShard, dir["sharded"].as_bool().unwrap(), "{dir}");
        assert_eq!(root.cid().to_string(), text(dir, "cid"), "{dir}");
        assert_eq!(tsize.get(), number(dir, "tsize"), "{dir}");
    }
}

#[test]
#[ignore = "needs POP_VECTORS"]
fn vectors_directories_of_other_writers_are_rebuilt_to_the_same_cid() {
    let mut built = Vec::new();
    for folder in ["unixfs", "car"] {
        for file in std::fs::read_dir(vectors::path(folder).unwrap()).unwrap() {
            let path = file.unwrap().path();
            // Some archives are damaged on purpose. Their readable blocks are still tested.
            if path.extension().is_some_and(|extension| extension == "car") {
                let name = path.file_name().unwrap().to_str().unwrap().to_owned();
                built.extend(rebuild(&path).into_iter().map(|kind| (name.clone(), kind)));
            }
        }
    }
    let count = |wanted| built.iter().filter(|(_, kind)| *kind == wanted).count();
    assert_eq!((count(UnixFsKind::Directory), count(UnixFsKind::HamtShard)), (40, 2), "{built:?}");
}

/// Rebuilds every directory of an archive and returns the kinds of their root nodes.
fn rebuild(path: &std::path::Path) -> Vec<UnixFsKind> {
    let mut memory = MemoryBlocks::new();
    let (mut dirs, mut below) = (Vec::new(), Vec::new());
    let Ok(mut car) = CarReader::new(std::fs::File::open(path).unwrap()) else { return Vec::new() };
    while let Ok(Some(block)) = car.next_block() {
        if let Some((kind, links)) = directory_node(&block) {
            dirs.push((*block.cid(), kind));
            // A shard that is linked from another shard is not a directory root.
            below.extend(links.into_iter().filter(|_| kind == UnixFsKind::HamtShard));
        }
        memory.insert(block);
    }
    dirs.retain(|(cid, kind)| *kind == UnixFsKind::Directory || !below.contains(cid));
    let mut kinds = Vec::new();
    for (cid, kind) in dirs {
        let entries = list(&cid, &memory).unwrap();
        let shard_above = if kind == UnixFsKind::HamtShard { ByteCount::ZERO } else { ByteCount::MIB };
        let cid_v0 = cid.version() == cid::Version::V0;
        let profile = Profile { shard_above, cid_v0, ..Profile::v1_2025() };
        let (root, _) = write_directory(entries, &profile, &mut NullSink).unwrap();
        assert_eq!(*root.cid(), cid, "{path:?}");
        kinds.push(kind);
    }
    kinds
}

fn directory_node(block: &Block) -> Option<(UnixFsKind, Vec<Cid>)> {
    let is_pb = block.cid().codec() == Codec::DagPb.code();
    let node = is_pb.then(|| pb::Node::decode(block.data()).ok()).flatten()?;
    let fs = FsNode::decode(node.data?).ok()?;
    let links = node.links.iter().map(|link| link.cid).collect();
    matches!(fs.kind, UnixFsKind::Directory | UnixFsKind::HamtShard).then_some((fs.kind, links))
}
