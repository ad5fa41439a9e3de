//! Refs that are not for other nodes.

use super::*;

fn commit_unlisted(store: &Store, blocks: &[&Block]) {
    let staging = store.stage("unlisted").unwrap();
    put(&staging, blocks);
    staging.commit_unlisted(vec![Ref { complete: true, ..Ref::new(*blocks[0].cid()) }]).unwrap();
}

/// Returns whether a root is unlisted, and whether its ref is complete.
fn flags(store: &Store, root: &Block) -> [bool; 2] {
    [store.is_unlisted(root.cid()).unwrap(), store.ref_meta(root.cid()).unwrap().unwrap().complete]
}

#[test]
fn a_ref_stays_unlisted_after_a_crash_and_is_removed_with_its_blocks() {
    let (repo, child) = (tempfile::tempdir().unwrap(), leaf(1, 10));
    let (root, store) = (node(&[&child]), open(repo.path()));
    commit_unlisted(&store, &[&root, &child]);
    commit_unlisted(&store, &[&root, &child]);
    assert_eq!(flags(&store, &root), [true, false]);
    drop(store);
    let store = open(repo.path());
    assert_eq!(flags(&store, &root), [true, false]);
    assert!(contains_all(&store, &[&root, &child]));
    store.remove(root.cid()).unwrap();
    assert!(contains_none(&store, &[&root, &child]));
}

#[test]
fn an_ordinary_commit_wins_in_either_order() {
    let (repo, first, second) = (tempfile::tempdir().unwrap(), leaf(1, 10), leaf(2, 10));
    let store = open(repo.path());
    commit_unlisted(&store, &[&first]);
    commit(&store, &[&first]);
    commit(&store, &[&second]);
    commit_unlisted(&store, &[&second]);
    assert_eq!([flags(&store, &first), flags(&store, &second)], [[false, true]; 2]);
}

#[test]
fn a_root_inside_another_ref_is_not_hidden() {
    let (repo, file) = (tempfile::tempdir().unwrap(), leaf(1, 10));
    let store = open(repo.path());
    commit(&store, &[&node(&[&file]), &file]);
    commit_unlisted(&store, &[&file]);
    assert_eq!(flags(&store, &file), [false, false]);
}
