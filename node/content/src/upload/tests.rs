use std::fs;
use std::path::Path;

use pop_dag::MemoryBlocks;
use pop_dag::unixfs::{add_path, list};
use pop_rpc::{ErrorCode, PutParams, Reporter};
use pop_store::Options;

use super::*;
use crate::put;

fn store(capacity: ByteCount) -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), Options { capacity, ..Options::default() }).unwrap();
    (dir, store)
}

/// Sends these messages to an upload and returns its result. Without a commit among them, the client disconnects
/// early.
async fn upload(
    store: &Store,
    codec: Option<Codec>,
    pieces: Vec<UploadMessage>,
) -> Result<StoredUpload, UploadFailure> {
    let (sender, receiver) = mpsc::channel(4);
    let mut incoming =
        UploadReceiver { pieces: receiver, stop: CancellationToken::new(), runtime: Handle::current() };
    let store = store.clone();
    let work =
        tokio::task::spawn_blocking(move || store_upload(&store, codec, &mut incoming, &Cancel::default()));
    for piece in pieces {
        if sender.send(piece).await.is_err() {
            break;
        }
    }
    drop(sender);
    work.await.unwrap()
}

fn file(name: &str, content: &[u8]) -> Vec<UploadMessage> {
    let content = content.chunks(100_000).map(|piece| UploadMessage::Bytes(Buf::copy_from_slice(piece)));
    [UploadMessage::File(name.to_owned())].into_iter().chain(content).collect()
}

fn files(files: &[(String, Vec<u8>)]) -> Vec<UploadMessage> {
    let pieces = files.iter().flat_map(|(name, content)| file(name, content));
    pieces.chain([UploadMessage::Commit]).collect()
}

/// Returns the messages for uploading two files, including the commit.
fn two_files(files: [Vec<UploadMessage>; 2]) -> Vec<UploadMessage> {
    files.into_iter().flatten().chain([UploadMessage::Commit]).collect()
}

fn noise(length: usize, seed: u64) -> Vec<u8> {
    let mut state = seed | 1;
    let step = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state.to_be_bytes()[0]
    };
    (0..length).map(step).collect()
}

fn write(dir: &Path, files: &[(String, Vec<u8>)]) {
    for (name, content) in files {
        let path = dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
}

fn added(path: &Path) -> ImportedRoot {
    add_path(path, &ChunkingOptions::default(), &mut MemoryBlocks::new(), &mut |_| {}).unwrap()
}

fn tree() -> Vec<(String, Vec<u8>)> {
    let row = |name: &str, content: Vec<u8>| (name.to_owned(), content);
    vec![
        row("z.bin", noise(3_000_000, 1)),
        row("site/index.html", b"<h1>hello</h1>".to_vec()),
        row("empty", Vec::new()),
        row("site/img/a b.png", noise(1 << 20, 2)),
        row("site/img/deep/er/x", noise(1, 3)),
        row("\u{65e5}\u{672c}", b"same".to_vec()),
        row("copy", b"same".to_vec()),
    ]
}

#[tokio::test]
async fn an_upload_and_a_put_of_the_same_files_have_the_same_root() {
    let many = (0..9000).map(|n| (format!("file number {n}"), n.to_string().into_bytes())).collect();
    for tree in [tree(), many] {
        let (dir, store) = store(ByteCount::GIB);
        let source_dir = dir.path().join("tree");
        write(&source_dir, &tree);
        let stored = upload(&store, Some(Codec::DagPb), files(&tree)).await.unwrap();
        let expected = added(&source_dir);
        assert_eq!((stored.root, stored.size), (expected.cid, expected.size));
        assert!(stored.entries.is_sorted_by(|a, b| a.name < b.name));
        for named in &stored.entries {
            let expected = NamedRoot::new(named.name.clone(), added(&source_dir.join(&named.name)));
            assert_eq!(*named, expected);
        }
        // The upload can be read back through the store.
        let found = store.get_ref(&stored.root).unwrap().unwrap();
        assert!(found.complete && found.pinned);
        assert_eq!(found.keys.len(), stored.entries.len());
        assert!(found.keys.iter().all(|key| key.complete));
        assert!(list(&stored.root, &store).is_ok());
        assert!(store.staging_names().is_empty());
    }
}

#[tokio::test]
async fn a_dag_cbor_upload_has_the_root_of_a_transaction() {
    let (dir, store) = store(ByteCount::GIB);
    let source_dir = dir.path().join("tree");
    write(&source_dir, &tree());
    let stored = upload(&store, Some(Codec::DagCbor), files(&tree())).await.unwrap();
    let entries = ["copy", "empty", "site", "z.bin", "\u{65e5}\u{672c}"].map(|key| {
        let ImportedRoot { cid, tsize, .. } = added(&source_dir.join(key));
        pop_dag::unixfs::Entry { name: key.to_owned(), cid, tsize }
    });
    let (block, _) = tx_root::build_root(entries.to_vec()).unwrap();
    assert_eq!(stored.root, *block.cid());
    assert!(store.get_ref(&stored.root).unwrap().unwrap().complete);
}

#[tokio::test]
async fn a_single_file_upload_has_the_root_of_the_file() {
    let (dir, store) = store(ByteCount::GIB);
    for content in [Vec::new(), b"small".to_vec(), noise(5_000_001, 4)] {
        let path = dir.path().join("one");
        fs::write(&path, &content).unwrap();
        let mut pieces = file("ignored name", &content);
        pieces.push(UploadMessage::Commit);
        let stored = upload(&store, None, pieces).await.unwrap();
        let expected = added(&path);
        assert_eq!((stored.root, stored.size), (expected.cid, expected.size));
        assert!(stored.entries.is_empty());
        assert!(store.get_ref(&stored.root).unwrap().unwrap().pinned);
    }
}

#[tokio::test]
async fn a_failed_or_aborted_upload_is_discarded() {
    let (_dir, store) = store(ByteCount::new(64 << 20));
    let before = store.used();
    let some = |name: &str| file(name, &noise(3 << 20, 5));
    let rows: Vec<(&str, Option<Codec>, Vec<UploadMessage>)> = vec![
        ("no data", None, Vec::new()),
        ("disconnect in a file", None, some("")),
        ("disconnect in a form", Some(Codec::DagPb), some("a")),
        ("no name", Some(Codec::DagPb), two_files([some("a"), some("")])),
        ("dots", Some(Codec::DagPb), two_files([some("a"), some("b/../c")])),
        ("twice", Some(Codec::DagPb), two_files([some("a"), some("a")])),
        ("file and directory", Some(Codec::DagPb), two_files([some("a"), some("a/b")])),
        ("directory and file", Some(Codec::DagPb), two_files([some("a/b"), some("a")])),
        ("two files as one", None, two_files([some("a"), some("b")])),
        (
            "data before a file",
            Some(Codec::DagPb),
            vec![UploadMessage::Bytes(Buf::from_static(b"x")), UploadMessage::Commit],
        ),
        ("no file", None, vec![UploadMessage::Commit]),
        ("too large", None, two_files([file("", &noise(100 << 20, 6)), Vec::new()])),
    ];
    for (what, codec, pieces) in rows {
        let error = upload(&store, codec, pieces).await.unwrap_err();
        if what == "too large" {
            let is_full =
                matches!(&error, UploadFailure::Staging(StagingError::Store(source)) if source.is_full());
            assert!(is_full, "{error:?}");
        }
        assert!(store.staging_names().is_empty(), "{what}");
        assert!(store.refs().unwrap().is_empty(), "{what}");
        while store.compact(true).unwrap() != pop_store::CompactionStats::default() {}
        assert_eq!(store.used(), before, "{what}");
    }
}

#[tokio::test]
async fn a_form_with_a_likely_secret_stores_nothing() {
    let (_dir, store) = store(ByteCount::GIB);
    let key = "-----BEGIN PRIVATE KEY-----\n";
    for (name, text) in [("s/.env", "A=1"), ("s/.git/config", "A=1"), ("s/privkey.txt", key)] {
        let form =
            files(&[("s/page".to_owned(), b"text".to_vec()), (name.to_owned(), text.as_bytes().to_vec())]);
        let error = upload(&store, Some(Codec::DagPb), form).await.unwrap_err();
        assert_eq!(error.to_string(), format!("{name} may contain secrets"));
    }
    assert!(store.refs().unwrap().is_empty());
}

#[tokio::test]
async fn uploads_do_not_affect_the_open_transaction() {
    let (dir, store) = store(ByteCount::GIB);
    let path = dir.path().join("mine.txt");
    fs::write(&path, "mine").unwrap();
    let job = put::PutJob::from_params(PutParams { paths: vec![path], ..PutParams::default() }).unwrap();
    let shared = crate::open_tx::TxSelector::Shared;
    job.run(&store, &shared, &Cancel::default(), &Reporter::mute()).unwrap();
    let before = serde_json::to_value(put::tx_status(&store, &shared).unwrap()).unwrap();
    upload(&store, Some(Codec::DagPb), files(&tree())).await.unwrap();
    upload(&store, Some(Codec::DagPb), file("mine.txt", b"other")).await.unwrap_err();
    assert_eq!(serde_json::to_value(put::tx_status(&store, &shared).unwrap()).unwrap(), before);
    assert_eq!(store.staging_names(), ["tx"]);
    let options = crate::commit::CommitOptions {
        pin: true,
        price: None,
        node_price: pop_units::PricePerByte::FREE,
        other: None,
    };
    let root = crate::commit::commit_open_tx(&store, &shared, &options).unwrap();
    assert!(store.get_ref(&root).unwrap().unwrap().complete);
    let error = crate::commit::commit_open_tx(&store, &shared, &options).unwrap_err();
    assert_eq!(error.0.code, ErrorCode::Usage);
}

#[tokio::test]
async fn a_shutdown_ends_uploads_that_wait_for_data() {
    let (_dir, store) = store(ByteCount::GIB);
    let (sender, receiver) = mpsc::channel(4);
    let stop = CancellationToken::new();
    let mut incoming = UploadReceiver { pieces: receiver, stop: stop.clone(), runtime: Handle::current() };
    let own = store.clone();
    let work =
        tokio::task::spawn_blocking(move || store_upload(&own, None, &mut incoming, &Cancel::default()));
    sender.send(UploadMessage::File(String::new())).await.unwrap();
    stop.cancel();
    assert!(matches!(work.await.unwrap(), Err(UploadFailure::Interrupted)));
    assert!(store.staging_names().is_empty());
}
