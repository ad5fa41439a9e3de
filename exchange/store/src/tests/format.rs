//! Stores with records of a newer version.

use super::*;
use crate::OpenError;

/// Returns the paths and contents of all files below a folder.
fn contents(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut paths: Vec<PathBuf> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    let read = |path: PathBuf| {
        if path.is_dir() { contents(&path) } else { vec![(path.clone(), fs::read(path).unwrap())] }
    };
    paths.into_iter().flat_map(read).collect()
}

#[test]
fn a_store_with_a_newer_record_is_refused_untouched() {
    let original = tempfile::tempdir().unwrap();
    let store = open(original.path());
    // Two segments with three records of 1,264 bytes each.
    (0..6).for_each(|seed| commit(&store, &[&leaf(seed, 1200)]));
    store.close().unwrap();
    drop(store);
    for (segment, record, deleted) in [
        (0, 0, &[][..]),
        (1, 0, &[]),
        (1, 2, &[]),
        (1, 2, &["blocks/CLEAN"]),
        (0, 1, &["blocks/CLEAN", "blocks/segs/00000000.hint"]),
    ] {
        let repo = tempfile::tempdir().unwrap();
        copy_tree(original.path(), repo.path());
        deleted.iter().for_each(|name| fs::remove_file(repo.path().join(name)).unwrap());
        let path = files(repo.path(), "seg").remove(segment);
        let mut bytes = fs::read(&path).unwrap();
        assert_eq!(&bytes[record * 1264..][..5], b"POPB\x01");
        bytes[record * 1264 + 4] = 2;
        fs::write(&path, bytes).unwrap();
        let before = contents(repo.path());
        let error = Store::open(repo.path(), options()).unwrap_err();
        assert!(matches!(error, OpenError::NewerRecord { version: 2, .. }), "{error}");
        assert!(contents(repo.path()) == before, "segment {segment}, record {record}");
    }
}

#[test]
fn a_newer_record_that_is_shorter_than_a_header_is_not_cut_off() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    commit(&store, &[&leaf(1, 100)]);
    store.close().unwrap();
    drop(store);
    let path = files(repo.path(), "seg").remove(0);
    fs::write(&path, [fs::read(&path).unwrap(), b"POPB\x07abc".to_vec()].concat()).unwrap();
    assert!(matches!(Store::open(repo.path(), options()), Err(OpenError::NewerRecord { version: 7, .. })));
}

#[test]
fn a_block_that_looks_like_a_newer_record_is_content() {
    let repo = tempfile::tempdir().unwrap();
    let block = Block::of(Codec::Raw, b"POPB\x02\0\0\0".repeat(50).into());
    let store = open(repo.path());
    commit(&store, &[&block]);
    store.close().unwrap();
    drop(store);
    fs::remove_file(repo.path().join("blocks/CLEAN")).unwrap();
    assert!(contains_all(&open(repo.path()), &[&block]));
}
