//! Tests of an open state whose files another program overwrites or replaces.

use std::fs;
use std::path::Path;

use super::{Damage, copy_of};
use crate::error::KeyValueError;
use crate::state::{Batch, KeyValueStore};

const FILES: [&str; 3] = ["db", "journal", "COMMITS"];

fn put(state: &KeyValueStore, key: &str) -> Result<(), KeyValueError> {
    state.apply(Batch::new().put("t", key, "v"))
}

/// Opens a state, makes two commits, and overwrites files with their content after the first one.
fn open_and_overwrite(dir: &Path, names: &[&str]) -> KeyValueStore {
    let state = KeyValueStore::open(dir).unwrap();
    put(&state, "first").unwrap();
    let earlier = copy_of(dir);
    put(&state, "second").unwrap();
    for name in names {
        fs::write(dir.join(name), fs::read(earlier.path().join(name)).unwrap()).unwrap();
    }
    state
}

#[test]
fn a_state_that_is_overwritten_by_an_earlier_copy_confirms_no_commit() {
    for is_maintained_first in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let state = open_and_overwrite(dir.path(), &FILES);
        let read = || ["journal", "COMMITS"].map(|name| fs::read(dir.path().join(name)).unwrap());
        let before = read();
        if is_maintained_first {
            state.maintain().unwrap_err();
        }
        for _ in 0..2 {
            let refused = put(&state, "late").unwrap_err().to_string();
            assert!(refused.contains("it was replaced while it was in use"), "{refused}");
            state.maintain().unwrap_err();
        }
        drop(state);
        assert!(read() == before);
    }
}

#[test]
fn a_state_whose_files_are_replaced_by_an_earlier_copy_confirms_no_commit() {
    for keeps_folder in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        let state = KeyValueStore::open(&path).unwrap();
        put(&state, "first").unwrap();
        let earlier = copy_of(&path);
        put(&state, "second").unwrap();
        if !keeps_folder {
            fs::rename(&path, dir.path().join("aside")).unwrap();
            fs::create_dir(&path).unwrap();
        }
        for name in FILES {
            fs::rename(earlier.path().join(name), path.join(name)).unwrap();
        }
        let read = || FILES.map(|name| fs::read(path.join(name)).unwrap());
        let before = read();
        let refused = put(&state, "late").unwrap_err().to_string();
        assert!(refused.contains("it was replaced while it was in use"), "{refused}");
        drop(state);
        assert!(read() == before, "keeps the folder: {keeps_folder}");
    }
}

#[test]
fn an_overwritten_journal_or_witness_is_written_again_before_a_commit_returns() {
    for names in [&["journal"][..], &["COMMITS"], &["db", "journal"]] {
        let dir = tempfile::tempdir().unwrap();
        let state = open_and_overwrite(dir.path(), names);
        put(&state, "third").unwrap();
        drop(state);
        Damage::Deleted.apply(&dir.path().join("db"));
        let rows = KeyValueStore::open(dir.path()).unwrap().scan("t", &[]).unwrap();
        assert_eq!(rows.len(), 3, "{names:?}");
    }
}
