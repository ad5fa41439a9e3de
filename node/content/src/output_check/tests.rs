//! Tests of the comparison with a disk of chosen abilities.

use pop_dag::MemoryBlocks;
use pop_dag::unixfs::{ChunkingOptions, add_path};
use pop_units::ByteCount;

use super::*;
use crate::output_disk::NODE_SPACE;

/// A file's path, its size, and the byte that fills it.
type TestFile = (&'static str, usize, u8);

/// Compares `new` with an output that has `old`. Returns the skipped paths and the notes.
fn check(new: &[TestFile], old: &[TestFile], change: impl Fn(&mut OutputDisk)) -> Result<[Vec<String>; 2]> {
    let [content, output] = [new, old].map(|files| {
        let dir = tempfile::tempdir().unwrap();
        for (name, size, byte) in files {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, vec![*byte; *size]).unwrap();
        }
        dir
    });
    let mut blocks = MemoryBlocks::new();
    let cid = add_path(content.path(), &ChunkingOptions::default(), &mut blocks, &mut |_| ()).unwrap().cid;
    let target = CidPath { cid, path: Vec::new() };
    let outline = Outline::read(&blocks, &target).unwrap();
    let mut disk = OutputDisk::probe(output.path(), None).unwrap();
    change(&mut disk);
    let progress = Reporter::with_queue();
    let mut check = OutputCheck::new(disk, target, &outline, progress.clone())?;
    assert_eq!(check.advance(&blocks, 1), []);
    let skipped = check.finish()?.iter().map(|entry| entry.path.join("/")).collect();
    Ok([skipped, std::iter::from_fn(|| progress.try_next()?.note).collect()])
}

#[test]
fn only_content_that_cannot_fit_is_refused() {
    let new = [("in/a", 5000, 1), ("in/b", 5000, 2)];
    let changed = [("in/a", 5000, 3), ("in/b", 5000, 4)];
    for (old, cluster, has_download, has_hard_links, needed) in [
        (&[][..], 1, false, false, 10_000),
        (&[], 4096, false, true, 16_384),
        (&[], 1, true, true, NODE_SPACE + 10_000),
        (&[], 1, true, false, NODE_SPACE + 10_000),
        (&new[..1], 1, false, true, 5000),
        (&new[..1], 1, true, true, NODE_SPACE + 5000),
        (&changed, 1, true, true, NODE_SPACE + 10_000),
        (&changed, 1, true, false, NODE_SPACE + 10_000),
    ] {
        let fits = [needed - 1, needed].map(|free| {
            check(&new, old, |disk| {
                disk.free = Some(free);
                disk.cluster = cluster;
                disk.has_download = has_download;
                disk.has_hard_links = has_hard_links;
            })
            .is_ok()
        });
        assert_eq!(fits, [false, true], "{old:?} {needed}");
    }
    assert_eq!(
        [2, 3].map(|free| check(&new, &[], |disk| disk.free_inodes = Some(free)).is_ok()),
        [false, true]
    );
}

#[test]
fn skipped_entries_are_named_and_need_no_space() {
    let new =
        [("A", 1, 0), ("a", 1, 0), ("dir/x", 2 << 20, 0), ("in/file", 2 << 20, 0), ("large", 3 << 20, 0)];
    let [skipped, notes] = check(&new, &[("dir", 1, 0), ("in/file/x", 1, 0)], |disk| {
        disk.free = Some(1 << 20);
        disk.max_file = ByteCount::new(2 << 20);
        disk.ignores_case = true;
    })
    .unwrap();
    assert_eq!(skipped, ["large", "in/file", "dir"]);
    let starts: Vec<_> = notes.iter().filter_map(|note| note.split(':').next()).collect();
    assert_eq!(
        starts,
        ["will rename \"a\"", "will skip \"large\"", "will skip \"in/file\"", "will skip \"dir\""]
    );
}

#[test]
fn without_hard_links_the_copy_takes_the_reserve_of_the_node() {
    let fits = [(68 << 20) - 1, 68 << 20].map(|free| {
        let change = |disk: &mut OutputDisk| {
            disk.free = Some(free);
            disk.has_download = true;
            disk.has_hard_links = false;
        };
        check(&[("a", 30 << 20, 1)], &[], change).is_ok()
    });
    assert_eq!(fits, [false, true]);
}

#[test]
fn the_unfinished_file_of_an_earlier_version_keeps_its_space() {
    let hints = [1, 2].map(|byte| {
        let arrived = *pop_dag::Block::of(pop_dag::Codec::Raw, vec![byte; 8192].into()).cid();
        let change = |disk: &mut OutputDisk| {
            disk.free = Some(NODE_SPACE + 8192);
            disk.cluster = 1;
            disk.has_download = true;
            disk.arrived.insert(arrived, 4096);
        };
        check(&[("a", 8192, 1)], &[], change).err().map(|error| error.0.message.contains("earlier version"))
    });
    assert_eq!(hints, [None, Some(true)]);
}
