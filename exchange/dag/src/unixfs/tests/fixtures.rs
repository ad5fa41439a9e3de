//! The generator of the CARs in `testdata/cars`, which the tests of several crates read.

use super::*;
use crate::car::CarWriter;
use crate::codec::{self, json};

/// A DAG that is being built with small leaves.
struct Builder {
    profile: Profile,
    blocks: MemoryBlocks,
}

impl Builder {
    fn new(profile: Profile, chunk: u64) -> Self {
        Self { profile: Profile { chunk: ByteCount::new(chunk), ..profile }, blocks: MemoryBlocks::new() }
    }

    fn file(&mut self, name: &str, content: &[u8]) -> Entry {
        let file = add(content, &self.profile, &mut self.blocks);
        Entry { name: name.to_owned(), cid: file.cid, tsize: file.tsize }
    }

    fn block(&mut self, name: &str, cid: Cid, data: Vec<u8>) -> Entry {
        let tsize = ByteCount::of(&data);
        self.blocks.insert(Block::verify(cid, data.into()).unwrap());
        Entry { name: name.to_owned(), cid, tsize }
    }

    fn directory(&mut self, name: &str, entries: &[&Entry]) -> Entry {
        let entries = entries.iter().copied().cloned().collect();
        let (block, tsize) = write_directory(entries, &self.profile, &mut self.blocks).unwrap();
        self.blocks.insert(block.clone());
        Entry { name: name.to_owned(), cid: *block.cid(), tsize }
    }

    /// Returns a CAR with the blocks of `root` in traversal order, without the one at the position `omitted`.
    fn car(&self, root: &Entry, omitted: Option<usize>) -> Vec<u8> {
        let (mut writer, mut position) = (CarWriter::new(Vec::new(), &[root.cid]).unwrap(), 0..);
        let mut visit = |cid: &Cid, data: &Buf| {
            if position.next() != omitted {
                writer.write_parts(cid, data).unwrap();
            }
            Ok(())
        };
        crate::walk::walk_local(root.cid, &crate::Scope::all(), &self.blocks, &mut visit).unwrap();
        writer.finish().unwrap()
    }

    fn directory_car(&mut self, entries: &[&Entry]) -> Vec<u8> {
        let root = self.directory("", entries);
        self.car(&root, None)
    }
}

/// Returns `len` bytes of numbered lines.
fn lines(len: usize) -> Vec<u8> {
    (1..).flat_map(|number| format!("line {number}\n").into_bytes()).take(len).collect()
}

fn renamed(name: &str, entry: &Entry) -> Entry {
    Entry { name: name.to_owned(), ..entry.clone() }
}

/// Returns the CARs with CIDv1 and raw leaves.
fn version_1_cars() -> Vec<(&'static str, Vec<u8>)> {
    let mut dag = Builder::new(Profile::v1_2025(), 256);
    let ascii = dag.file("ascii.txt", b"A text of just thirty-one bytes");
    let hello = dag.file("hello.txt", b"good morning");
    let large = dag.file("multiblock.txt", &lines(1026));
    let two = dag.directory("subdir", &[&ascii, &hello]);
    let mixed = dag.directory("subdir", &[&ascii, &hello, &large]);
    let single = dag.directory("dir", &[&ascii]);
    let text = format!(
        r#"{{"a":1,"files":{{"multiblock":{{"/":"{}"}},"single":{{"/":"{}"}}}}}}"#,
        large.cid, hello.cid
    );
    let data = codec::encode(Codec::DagCbor, &json::decode(text.as_bytes()).unwrap()).unwrap();
    let document = dag.block("document", *Block::of(Codec::DagCbor, data.clone().into()).cid(), data);
    let inner = dag.directory("ę", &[&renamed("file-źł.txt", &hello)]);
    let accented = dag.directory("ą", &[&inner]);
    let [api, ipfs, ipns] = ["api", "ipfs", "ipns"].map(|name| {
        let file = dag.file("file.txt", format!("a file in {name}\n").as_bytes());
        dag.directory(name, &[&file])
    });
    let mixed_root = dag.directory("", &[&mixed]);
    let mut cars = vec![
        ("two-files", dag.directory_car(&[&two])),
        ("mixed-files", dag.car(&mixed_root, None)),
        ("mixed-files-partial", dag.car(&mixed_root, Some(6))),
        ("duplicates", dag.directory_car(&[&renamed("ascii-copy.txt", &ascii), &ascii, &hello, &large])),
        ("one-file", dag.directory_car(&[&single])),
        ("document", dag.directory_car(&[&document])),
        ("listing", dag.directory_car(&[&api, &ipfs, &ipns, &accented])),
        ("percent", dag.directory_car(&[&renamed("50%2C+más=São Tomé.txt", &hello)])),
    ];
    dag.profile.shard_above = ByteCount::ZERO;
    let entries: Vec<_> = (1..=1000).map(|number| renamed(&format!("{number}.txt"), &large)).collect();
    cars.push(("sharded", dag.directory_car(&entries.iter().collect::<Vec<_>>())));
    cars
}

/// Returns the CARs with CIDv0 and leaves in dag-pb.
fn version_0_cars() -> Vec<(&'static str, Vec<u8>)> {
    let mut dag = Builder::new(Profile::v0_2015(), 1024);
    let large = dag.file("", &lines(3072));
    let target = dag.file("foo", b"a target");
    let node = FsNode { data: Some(b"foo"), ..FsNode::new(UnixFsKind::Symlink) }.encode();
    let data = pb::Node { links: Vec::new(), data: Some(&node) }.encode();
    let cid = Cid::new_v0(*Block::of(Codec::DagPb, data.clone().into()).cid().hash()).unwrap();
    let link = dag.block("bar", cid, data);
    vec![("missing-leaf", dag.car(&large, Some(2))), ("symlink", dag.directory_car(&[&link, &target]))]
}

/// `POP_BLESS=1` writes the files.
#[test]
fn the_committed_cars_are_the_generated_ones() {
    for (name, bytes) in [version_1_cars(), version_0_cars()].concat() {
        let path = testdata(&format!("cars/{name}.car"));
        if std::env::var_os("POP_BLESS").is_some() {
            std::fs::write(&path, &bytes).unwrap();
        }
        assert!(std::fs::read(&path).unwrap() == bytes, "{name}");
    }
}
