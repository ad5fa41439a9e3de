//! Content that the owner has denied.

use super::*;
use crate::{DenialPlan, DroppedDenied, Error, SharedDisk};

fn plan(store: &Store, top: &Block) -> DenialPlan {
    DenialPlan::new(*top.cid(), vec![store.clone()]).unwrap()
}

fn deny(store: &Store, top: &Block) -> DroppedDenied {
    let mut plan = plan(store, top);
    assert_eq!(plan.search_refs().unwrap().count(), 0);
    store.deny(&plan, 1).unwrap();
    let dropped = store.drop_denied().unwrap();
    store.erase(&dropped).unwrap();
    dropped
}

fn is_refused(store: &Store, block: &Block) -> bool {
    let staging = store.stage("again").unwrap();
    let put = staging.put(block);
    staging.discard().unwrap();
    matches!(put, Err(Error::Denied { .. }))
}

#[test]
fn a_denied_file_leaves_its_roots_and_the_disk_and_stays_refused() {
    let repo = tempfile::tempdir().unwrap();
    let part = leaf(1, 100);
    let other = leaf(2, 100);
    let file = node(&[&part]);
    let root = node(&[&file, &other]);
    let store = open(repo.path());
    commit(&store, &[&root, &file, &part, &other]);
    commit(&store, &[&part]);
    store.set_pinned(root.cid(), true).unwrap();
    let dropped = deny(&store, &file);
    assert_eq!((dropped.partial, dropped.removed), (vec![*root.cid()], vec![*part.cid()]));
    for segment in files(repo.path(), "seg") {
        assert!(!fs::read(segment).unwrap().windows(100).any(|bytes| bytes == &part.data()[..]));
    }
    let check = |store: &Store| {
        assert!(contains_none(store, &[&file, &part]) && contains_all(store, &[&root, &other]));
        assert!(!store.ref_meta(root.cid()).unwrap().unwrap().complete && store.lacks_denied(root.cid()));
        assert!(store.damaged_roots().unwrap().is_empty() && store.damage_count() == 0);
        let as_raw = Block::of(Codec::Raw, file.data().clone());
        assert_eq!(
            [&file, &as_raw, &part, &other].map(|block| is_refused(store, block)),
            [true, true, true, false]
        );
    };
    check(&store);
    store.close().unwrap();
    drop(store);
    let store = open(repo.path());
    check(&store);
    assert_eq!(store.end_denial(file.cid()).unwrap().unwrap().cid, *file.cid());
    assert!(store.has_lost_denied(root.cid()) && !store.lacks_denied(root.cid()));
    commit(&store, &[&root, &file, &part]);
    assert!(contains_all(&store, &[&root, &file, &part, &other]) && store.denials().is_empty());
}

#[test]
fn a_start_finishes_a_denial_that_was_interrupted() {
    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let file = leaf(1, 100);
    let root = node(&[&file]);
    commit(&store, &[&root, &file]);
    store.deny(&plan(&store, &file), 1).unwrap();
    drop(store);
    let store = open(repo.path());
    assert!(contains_none(&store, &[&file]) && contains_all(&store, &[&root]));
}

#[test]
fn blocks_that_other_files_need_are_found_and_zeros_are_never_denied() {
    let repo = tempfile::tempdir().unwrap();
    let own = leaf(1, 100);
    let common = leaf(2, 100);
    let zeros = leaf(0, 100);
    let file = node(&[&own, &common, &zeros]);
    let other = node(&[&common, &zeros]);
    let store = open(repo.path());
    commit(&store, &[&file, &own, &common, &zeros]);
    commit(&store, &[&other]);
    let mut plan = plan(&store, &file);
    let shared = plan.search_refs().unwrap();
    assert_eq!((shared.count(), &shared.roots), (1, &vec![*other.cid()]));
    plan.keep(&shared);
    store.deny(&plan, 1).unwrap();
    assert!(store.drop_denied().unwrap().partial.is_empty());
    assert!(contains_none(&store, &[&file, &own]) && contains_all(&store, &[&other, &common, &zeros]));
    assert_eq!([&own, &common, &zeros].map(|block| is_refused(&store, block)), [true, false, false]);
}

#[test]
fn an_uncertain_form_is_denied_only_if_no_other_root_has_it() {
    let repo = tempfile::tempdir().unwrap();
    let [denied, variant, foreign] = [1, 2, 3].map(|seed| leaf(seed, 100));
    let version = node(&[&variant, &foreign]);
    let store = open(repo.path());
    commit(&store, &[&version, &variant, &foreign]);
    commit(&store, &[&node(&[&foreign]), &foreign]);
    let mut plan = plan(&store, &denied);
    for form in [&variant, &foreign] {
        plan.add_unless_shared(*form.cid()).unwrap();
    }
    plan.add_root(*version.cid());
    let shared = plan.search_refs().unwrap();
    plan.keep(&shared);
    store.deny(&plan, 1).unwrap();
    store.finish_denials().unwrap();
    assert!(contains_none(&store, &[&variant]) && contains_all(&store, &[&version, &foreign]));
    assert!(store.lacks_denied(version.cid()));
}

#[test]
fn a_block_of_two_denials_is_refused_until_both_end_also_in_a_second_store() {
    let repos = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [store, second] = repos.each_ref().map(|repo| open(repo.path()));
    SharedDisk::of(&store).add_store(&second);
    let part = leaf(1, 100);
    let file = node(&[&part]);
    commit(&store, &[&file, &part]);
    deny(&store, &file);
    deny(&store, &part);
    for (ended, expected) in [(&file, true), (&part, false)] {
        store.end_denial(ended.cid()).unwrap();
        assert_eq!([is_refused(&store, &part), is_refused(&second, &part)], [expected; 2]);
    }
}

#[test]
fn a_commit_adopts_no_denied_file_in_other_chunks_from_another_staging_area() {
    use pop_dag::unixfs::{Chunker, ChunkingOptions, add_file};

    let repo = tempfile::tempdir().unwrap();
    let store = open(repo.path());
    let [denied, other] = [1, 2].map(|seed| leaf(seed, 10_000));
    deny(&store, &denied);
    for (file, is_denied) in [(denied, true), (other, false)] {
        let mut first = store.stage("first").unwrap();
        let chunker = Chunker::Size(pop_units::ByteCount::new(1000));
        let chunking = ChunkingOptions { chunker, ..ChunkingOptions::default() };
        let root = add_file(&mut &file.data()[..], &chunking, &mut first, &mut |_| {}).unwrap().cid;
        let committed = store.stage("empty").unwrap().commit(Ref::new(root));
        assert_eq!(matches!(committed, Err(Error::Denied { .. })), is_denied);
        assert_eq!(store.has(&root).unwrap(), !is_denied);
        first.discard().unwrap();
    }
}
