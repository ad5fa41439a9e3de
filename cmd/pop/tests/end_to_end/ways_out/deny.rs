//! Every way in and out against files that `pop deny` has deleted from a root, and against the file that stays in it.

use std::process::Command;

use pop_dag::{Cid, Codec};

use super::*;
use crate::MIB;

const GATEWAY: [&str; 2] = ["--gateway-listen", "127.0.0.1:0"];
const TOKEN: &str = "0123456789abcdef";
/// The names and sizes of the files. The last one is not denied.
const FILES: [(&str, usize); 3] = [("large", MIB + 1000), ("small", 1000), ("stays", 2000)];

struct File {
    name: &'static str,
    cid: String,
    bytes: Vec<u8>,
}

/// A way, and a function that returns whether a file gets through it.
type FileWay<'a> = (&'a str, &'a dyn Fn(&File) -> bool);

/// Adds files from the folder of a node, and returns the result.
fn add(node: &Node, names: &[&str]) -> Result<Value, pop_testkit::CommandError> {
    node.call(&[&["add", "--cache-rf", "0"], names].concat())
}

/// Writes the files, and adds them as one root.
fn add_files(node: &Node) -> (String, [File; 3]) {
    let content = |size: usize| random_bytes(size, size.try_into().unwrap());
    FILES.iter().for_each(|(name, size)| fs::write(node.file(name), content(*size)).unwrap());
    let added = add(node, &FILES.map(|(name, _)| name)).unwrap();
    let files = FILES.map(|(name, size)| {
        let entry = added["entries"].as_array().unwrap().iter().find(|entry| entry["key"] == name).unwrap();
        File { name, cid: string_field(entry, "cid").unwrap(), bytes: content(size) }
    });
    (string_field(&added, "root").unwrap(), files)
}

fn check(files: &[File; 3], ways: &[FileWay<'_>]) {
    for (name, is_open) in ways {
        assert_eq!(files.each_ref().map(is_open), [false, false, true], "{name}");
    }
}

/// Returns the body of a successful response of the gateway.
fn fetch(node: &Node, target: &str) -> Option<Vec<u8>> {
    let response = http::get(node.gateway().unwrap(), &format!("/ipfs/{target}")).unwrap();
    (response.head.status == 200).then_some(response.body)
}

fn can_retrieve(node: &Node, cid: &str, flags: &[&str]) -> bool {
    node.call(&[&["get", cid, "--keep-only", "--timeout", "2s"], flags].concat()).is_ok()
}

fn can_upload(node: &Node, file: &File) -> bool {
    let mut curl = Command::new("curl");
    curl.args(["-fs", "--noproxy", "*", "--oauth2-bearer", TOKEN, "--data-binary"]);
    curl.arg(format!("@{}", node.file(file.name).display()))
        .arg(format!("http://{}/", node.gateway().unwrap()));
    curl.output().unwrap().status.success()
}

/// Checks the ways on which files come to a node from its own folder, and from `origin`.
fn check_ways_in(node: &Node, origin: &Node, files: &[File; 3]) {
    let upstream = format!("http://{}", origin.gateway().unwrap());
    let car = |file: &File| node.file(&format!("{}.car", file.name)).to_str().unwrap().to_owned();
    // These roots are new to the node, so only its store can refuse them.
    let wrap =
        |file: &File, way: &str| origin.publish_bytes(&format!("{way}-{}", file.name), &file.bytes).unwrap();
    let source = origin.address().unwrap();
    node.call(&["connect", &source]).unwrap();
    node.wait_for_peer(origin).unwrap();
    check(
        files,
        &[
            ("add", &|file| add(node, &[file.name]).is_ok()),
            ("add in place", &|file| add(node, &["--in-place", file.name]).is_ok()),
            ("upload", &|file| can_upload(node, file)),
            ("import", &|file| {
                origin.call(&["export", &wrap(file, "car"), "-o", &car(file)]).unwrap();
                node.call(&["import", &car(file)]).is_ok()
            }),
            ("retrieval from a peer", &|file| can_retrieve(node, &wrap(file, "peer"), &["--peer", &source])),
            ("retrieval from a gateway", &|file| {
                can_retrieve(node, &wrap(file, "http"), &["--provider", &upstream])
            }),
            ("copy", &|file| {
                can_copy(origin, node, &Content { root: wrap(file, "copy"), file: file.cid.clone() })
            }),
        ],
    );
}

#[test]
fn a_denied_file_takes_no_way_in_or_out() {
    let origin = Node::start(&GATEWAY).unwrap();
    add_files(&origin);
    fs::write(origin.file("seed"), random_bytes(32, 1)).unwrap();
    fs::create_dir(origin.file("bucket")).unwrap();
    let bucket = origin.file("bucket");
    let upstream = format!("http://{}", origin.gateway().unwrap());
    let sources = ["--backing-store", bucket.to_str().unwrap(), "--upstream", &upstream, "--ipfs", "share"];
    let mut node =
        start_member(&origin, "0", &[&sources[..], &GATEWAY, &["--gateway-fetch", "free"]].concat());
    fs::write(node.repo().join("tokens"), TOKEN).unwrap();
    node.call(&["config", "set", "upload_token_file", "tokens"]).unwrap();
    let (root, files) = add_files(&node);
    crate::backing_store::wait_for_uploads(&node, 1);
    assert!(files.iter().all(|file| fetch(&node, &format!("{root}/{}", file.name)).is_some()));
    let large: Cid = files[0].cid.parse().unwrap();
    let leaves = pop_dag::links(&large, &fetch(&node, &format!("{large}?format=raw")).unwrap()).unwrap();

    assert_eq!(node.call(&["list", "--search", &files[1].cid]).unwrap()["roots"][0]["root"], root.as_str());
    let as_raw = Cid::new_v1(Codec::Raw.code(), *large.hash());
    for target in [as_raw.to_string(), format!("{root}/small")] {
        assert_eq!(node.call(&["deny", &target]).unwrap()["partial"], serde_json::json!([root]));
    }
    assert_eq!(find(&node.call(&["list"]).unwrap(), &root).unwrap()["complete"], false);
    let is_served = |node: &Node, file: &File| {
        let targets = [format!("{root}/{}", file.name), file.cid.clone(), format!("{}?format=car", file.cid)];
        targets.iter().any(|target| fetch(node, target).is_some())
    };
    check(&files, &[("gateway", &|file| is_served(&node, file))]);

    node.kill();
    node.start_daemon().unwrap();
    for cid in leaves.into_iter().chain([Cid::new_v0(*large.hash()).unwrap(), as_raw]) {
        assert_eq!(fetch(&node, &format!("{cid}?format=raw")), None, "{cid}");
    }
    let address = node.address().unwrap();
    let stranger = Node::start(&[]).unwrap();
    let member = start_member(&origin, "1", &["--bootstrap", &address]);
    member.wait_for_peer(&node).unwrap();
    check(
        &files,
        &[
            ("gateway with an upstream and a backing store", &|file| is_served(&node, file)),
            ("peer", &|file| can_retrieve(&stranger, &file.cid, &["--peer", &address])),
            ("member", &|file| can_retrieve(&member, &file.cid, &[])),
            ("Bitswap", &|file| is_shared(&node, &file.cid)),
            ("export", &|file| {
                let exported = node.call(&["export", &file.cid, "-o", &format!("{}.out", file.name)]);
                exported.is_ok_and(|exported| exported["blocks"] != 0)
            }),
        ],
    );

    check_ways_in(&node, &origin, &files);
    check(&files, &[("gateway afterwards", &|file| is_served(&node, file))]);

    node.call(&["deny", "rm", &files[1].cid]).unwrap();
    add(&node, &["small"]).unwrap();
    assert_eq!(fetch(&node, &files[1].cid).as_ref(), Some(&files[1].bytes));
    assert_eq!(node.call(&["deny", "list"]).unwrap().as_array().unwrap().len(), 1);
}

#[test]
fn a_restore_brings_back_the_list_and_only_the_other_files() {
    let mut node = Node::start(&[]).unwrap();
    let (root, files) = add_files(&node);
    fs::create_dir(node.file("content")).unwrap();
    fs::write(node.file("passphrase"), "secret").unwrap();
    let options = ["--passphrase-file", "passphrase", "--content", "content"];
    node.call(&[&["backup", "earlier"], &options[..]].concat()).unwrap();
    for file in &files[..2] {
        node.call(&["deny", &file.cid]).unwrap();
    }
    node.call(&[&["backup", "later"], &options[..]].concat()).unwrap();
    node.kill();
    fs::remove_dir_all(node.repo()).unwrap();
    node.call(&[&["restore", "later"], &options[..]].concat()).unwrap();
    let restored = Node::start_in(env!("CARGO_BIN_EXE_pop").as_ref(), &node.file(""), &GATEWAY).unwrap();
    let is_pinned = || {
        let list = restored.query("pop_list", &["list"])?;
        Ok(find(&list, &root).is_some_and(|found| found["pinned"] == true).then_some(()))
    };
    wait_for("the restore", TIMEOUT, is_pinned).unwrap();
    check(
        &files,
        &[
            ("stored", &|file| restored.call(&["list", "--search", &file.cid]).unwrap()["total"] == 1),
            ("gateway", &|file| fetch(&restored, &format!("{root}/{}", file.name)).is_some()),
            ("add", &|file| add(&restored, &[file.name]).is_ok()),
        ],
    );
}

#[test]
fn blocks_that_another_file_has_too_need_a_choice_unless_they_are_zeros() {
    let node = Node::start(&GATEWAY).unwrap();
    let pair = |start: Vec<u8>, seed: u64| {
        [seed, seed + 1].map(|seed| {
            let name = seed.to_string();
            fs::write(node.file(&name), [start.clone(), random_bytes(1000, seed)].concat()).unwrap();
            string_field(&add(&node, &[&name]).unwrap()["entries"][0], "cid").unwrap()
        })
    };
    let stored = |cids: &[String; 2]| cids.each_ref().map(|cid| is_whole(&node, cid));
    let zeros = pair(vec![0; MIB], 1);
    node.call(&["deny", &zeros[0]]).unwrap();
    assert_eq!(stored(&zeros), [false, true]);
    for (choice, seed, expected) in [("keep", 3, [false, true]), ("delete", 5, [false, false])] {
        let cids = pair(random_bytes(MIB, seed + 10), seed);
        assert!(node.call(&["deny", &cids[0]]).unwrap_err().assert_code(6).contains("other files"));
        assert_eq!(stored(&cids), [true, true]);
        node.call(&["deny", &cids[0], "--shared", choice]).unwrap();
        assert_eq!(stored(&cids), expected, "{choice}");
    }
}

#[test]
fn the_same_file_in_a_share_is_found_although_it_has_a_mode_and_time() {
    let node = Node::start(&[]).unwrap();
    let (_, files) = add_files(&node);
    for file in &files[..2] {
        let shared = string_field(&node.call(&["share", file.name]).unwrap(), "root").unwrap();
        assert!(node.call(&["deny", &file.cid]).unwrap_err().assert_code(6).contains(&shared));
        node.call(&["deny", &file.cid, "--shared", "delete"]).unwrap();
        assert_eq!(find(&node.call(&["list"]).unwrap(), &shared).unwrap()["complete"], false);
        node.call(&["share", file.name]).unwrap_err();
    }
}

#[test]
fn a_denied_file_of_one_block_is_refused_with_any_mode_and_time() {
    let node = Node::start(&[]).unwrap();
    let (_, files) = add_files(&node);
    node.call(&["deny", &files[1].cid]).unwrap();
    for flags in [&["--preserve"][..], &["--preserve", "--in-place"]] {
        add(&node, &[flags, &["small"]].concat()).unwrap_err().assert_code(6);
        add(&node, &[flags, &["stays"]].concat()).unwrap();
    }
    node.call(&["share", "small"]).unwrap_err().assert_code(6);
}

#[test]
fn a_new_backup_has_the_other_files_of_roots_sites_and_shares() {
    let mut node = Node::start(&GATEWAY).unwrap();
    let (root, files) = add_files(&node);
    fs::create_dir(node.file("site")).unwrap();
    fs::write(node.file("site/index.html"), "page").unwrap();
    fs::write(node.file("site/a.bin"), &files[1].bytes).unwrap();
    fs::write(node.file("site/z.bin"), &files[0].bytes).unwrap();
    node.call(&["site", "deploy", "a.test", "site"]).unwrap();
    let shared = string_field(&node.call(&["share", "site"]).unwrap(), "root").unwrap();
    fs::create_dir(node.file("content")).unwrap();
    fs::write(node.file("passphrase"), "secret").unwrap();
    let options = ["--passphrase-file", "passphrase", "--content", "content"];
    // The second backup must leave the copies of the first as they are.
    for (file, backup) in [(&files[1], "first"), (&files[0], "second")] {
        node.call(&["deny", &file.cid, "--shared", "delete"]).unwrap();
        let sent = http::send_to_host(node.gateway().unwrap(), "a.test", "/a.bin", "").unwrap();
        assert_eq!(sent.read_response().unwrap().head.status, 410);
        let written = node.call(&[&["backup", backup], &options[..]].concat()).unwrap();
        assert_eq!((&written["content"]["roots"], &written["content"]["incomplete"]), (&2.into(), &0.into()));
        assert_eq!(written["private"], 1);
    }
    node.kill();
    fs::remove_dir_all(node.repo()).unwrap();
    let result = node.call(&[&["restore", "first"], &options[..]].concat()).unwrap();
    assert_eq!(
        (&result["private"][0], &result["pinned_missing"][0]),
        (&shared.as_str().into(), &Value::Null)
    );
    let restored = Node::start_in(env!("CARGO_BIN_EXE_pop").as_ref(), &node.file(""), &GATEWAY).unwrap();
    let of_site = |path: &str| {
        let response = crate::websites::get_with(&restored, "a.test", path, "");
        (response.head.status == 200).then_some(response.body)
    };
    let of_root = |file: &File| fetch(&restored, &format!("{root}/{}", file.name));
    wait_for("the site", TIMEOUT, || Ok(of_site("/").zip(of_root(&files[2])))).unwrap();
    assert_eq!(["/a.bin", "/z.bin"].map(of_site), [None, Some(files[0].bytes.clone())]);
    assert_eq!(files.each_ref().map(|file| of_root(file).as_ref() == Some(&file.bytes)), [true, false, true]);
    restored.call(&["get", &format!("{shared}/site/z.bin"), "-o", "copy"]).unwrap();
    assert_eq!(fs::read(restored.file("copy")).unwrap(), files[0].bytes);
}

/// Returns whether a complete root contains a file.
fn is_whole(node: &Node, cid: &str) -> bool {
    node.call(&["list", "--search", cid]).unwrap()["roots"][0]["complete"] == true
}

#[test]
fn the_plain_cid_of_a_file_denies_it_in_any_stored_encoding() {
    let (_, files) = add_files(&Node::start(&[]).unwrap());
    let node = Node::start(&GATEWAY).unwrap();
    for file in &files {
        fs::write(node.file(file.name), &file.bytes).unwrap();
    }
    let encodings: [&[&str]; 3] =
        [&["--preserve"], &["--profile", "unixfs-v0-2015"], &["--chunker", "size-512"]];
    let roots = encodings.map(|flags| {
        string_field(&add(&node, &[flags, &FILES.map(|(name, _)| name)].concat()).unwrap(), "root").unwrap()
    });
    for file in &files[..2] {
        node.call(&["deny", &file.cid]).unwrap();
    }
    for root in roots {
        check(&files, &[(&root, &|file| fetch(&node, &format!("{root}/{}", file.name)).is_some())]);
    }
    add(&node, &["--preserve", "large"]).unwrap_err().assert_code(6);
}

#[test]
fn a_file_that_is_denied_before_it_arrives_is_refused_in_any_encoding() {
    let origin = Node::start(&[]).unwrap();
    let (_, files) = add_files(&origin);
    let node = Node::start(&[]).unwrap();
    for file in &files {
        fs::write(node.file(file.name), &file.bytes).unwrap();
    }
    for file in &files[..2] {
        node.call(&["deny", &file.cid]).unwrap();
    }
    let source = origin.address().unwrap();
    let other_chunks = |file: &File| {
        string_field(&add(&origin, &["--chunker", "size-512", file.name]).unwrap(), "root").unwrap()
    };
    check(
        &files,
        &[
            ("profile", &|file| add(&node, &["--profile", "unixfs-v0-2015", file.name]).is_ok()),
            ("share", &|file| node.call(&["share", file.name]).is_ok()),
            ("retrieval", &|file| can_retrieve(&node, &other_chunks(file), &["--peer", &source])),
        ],
    );
}
