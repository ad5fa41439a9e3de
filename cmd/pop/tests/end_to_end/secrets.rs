//! What `add` and `share` leave out, refuse, and say about the files that they publish.

use std::fs::{self, File};
use std::os::unix::fs::symlink;

use pop_testkit::{Node, random_bytes};
use serde_json::Value;

use crate::MIB;

/// Returns the names in a directory of stored content.
fn names(node: &Node, path: &str) -> Vec<String> {
    let listed = node.call(&["ls", path]).unwrap();
    listed["entries"]
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| entry["name"].as_str().unwrap().to_owned())
        .collect()
}

/// Returns the warnings of a result as one text.
fn warnings(result: &Value) -> String {
    result["warnings"].to_string()
}

/// Starts a node whose repo and seed are in the directory `home`, beside a photo.
fn start_at_home() -> Node {
    let mut node = Node::new(&["--identity-seed-file", "home/seed", "--identity-ordinal", "0"])
        .unwrap()
        .with_repo("home/.pop");
    fs::create_dir(node.file("home")).unwrap();
    fs::write(node.file("home/seed"), random_bytes(32, 1)).unwrap();
    fs::write(node.file("home/photo.jpg"), random_bytes(32, 2)).unwrap();
    node.start_daemon().unwrap();
    node
}

#[test]
fn a_shared_home_directory_has_no_repo_and_no_secret() {
    let node = start_at_home();
    let other = Node::start(&[]).unwrap();
    let key = fs::read_dir(node.repo().join("keystore")).unwrap().next().unwrap().unwrap().path();
    fs::copy(key, node.file("home/copy")).unwrap();
    fs::hard_link(node.repo().join("state/db"), node.file("home/hard link")).unwrap();
    fs::create_dir_all(node.file("home/other/keystore")).unwrap();
    fs::copy(other.repo().join("identity.key"), node.file("home/other/identity.key")).unwrap();
    fs::write(node.file("home/.popignore"), ".popignore\n!.pop\n!seed\n").unwrap();
    for command in ["share", "add"] {
        let result = node.call(&[command, "home"]).unwrap();
        assert_eq!(names(&node, &format!("{}/home", result["root"].as_str().unwrap())), ["photo.jpg"]);
        for name in [".pop", "copy", "hard link", "other", "seed"] {
            assert!(warnings(&result).contains(&format!("left out home/{name},")), "{result}");
        }
    }
    let put = node.command(&["put", "home"]).output().unwrap();
    assert!(
        String::from_utf8(put.stderr)
            .unwrap()
            .contains("warning: left out home/.pop, which is the repo of a node")
    );
    assert_eq!(node.call(&["status"]).unwrap()["total_size"], 32);
}

#[test]
fn a_secret_is_refused_by_every_path() {
    let node = start_at_home();
    let other = Node::start(&[]).unwrap();
    symlink("home/.pop", node.file("link")).unwrap();
    symlink("home/seed", node.file("seed link")).unwrap();
    let foreign = other.repo().join("identity.key");
    for path in [
        "home/.pop",
        "home/.pop/.",
        "link/",
        "link/keystore",
        "link/state/db",
        "home/seed",
        foreign.to_str().unwrap(),
    ] {
        for command in ["put", "add", "share"] {
            let message = node.call(&[command, path]).unwrap_err().assert_code(6);
            assert!(message.contains("never added"), "{command} {path}: {message}");
        }
    }
    node.call(&["share", "seed link", "--private"]).unwrap_err().assert_code(6);
    for path in ["-", "/dev/stdin"] {
        node.call_with_stdin(File::open(node.file("home/seed")).unwrap(), &["add", path])
            .unwrap_err()
            .assert_code(6);
    }
    assert_eq!(node.call(&["list"]).unwrap(), Value::Array(Vec::new()));
    fs::write(node.repo().join("notes.txt"), "a file of the user").unwrap();
    node.call(&["add", "link/notes.txt"]).unwrap();
}

#[test]
fn add_and_share_name_likely_secrets_and_the_step() {
    let node = Node::start(&[]).unwrap();
    fs::create_dir_all(node.file("site/.git")).unwrap();
    for name in [".env", "id_rsa", "index.html", ".git/HEAD"] {
        fs::write(node.file("site").join(name), name).unwrap();
    }
    for command in ["add", "share"] {
        let error = node.call(&[command, "site"]).unwrap_err();
        assert_eq!(error.assert_code(6), "site/.env, site/.git, site/id_rsa may contain secrets");
        let hint = error.json["error"]["hint"].as_str().unwrap();
        assert!(hint.contains(".popignore") && hint.contains("`!.env`"), "{hint}");
        let error = node.call(&[command, "site/id_rsa"]).unwrap_err();
        assert!(error.json["error"]["hint"].as_str().unwrap().ends_with("--exclude '!id_rsa'"), "{error}");
        node.call(&[command, "site/id_rsa", "--exclude", "!id_rsa"]).unwrap();
    }
    let added = node.call(&["add", "site", "--exclude", ".*", "--exclude", "id_*"]).unwrap();
    assert_eq!(added["warnings"], Value::Null);
}

#[test]
fn a_private_key_in_a_pipe_needs_a_pattern() {
    let node = Node::start(&[]).unwrap();
    fs::write(node.file("input"), "-----BEGIN PRIVATE KEY-----\n").unwrap();
    let add = |flags: &[&str]| {
        let args = [&["add", "-", "--name", "a.txt"][..], flags].concat();
        node.call_with_stdin(File::open(node.file("input")).unwrap(), &args)
    };
    assert_eq!(add(&[]).unwrap_err().assert_code(6), "a.txt may contain secrets");
    add(&["--exclude", "!a.txt"]).unwrap();
}

#[test]
fn share_follows_a_symlink_and_add_warns_of_it() {
    let (sender, receiver) = (Node::start(&[]).unwrap(), Node::start(&[]).unwrap());
    fs::write(sender.file("v2.iso"), "image").unwrap();
    symlink("v2.iso", sender.file("latest.iso")).unwrap();
    symlink("v3.iso", sender.file("next.iso")).unwrap();
    let shared = sender.call(&["share", "latest.iso"]).unwrap();
    receiver.call(&["get", shared["ticket"].as_str().unwrap()]).unwrap();
    assert_eq!(fs::read(receiver.file("latest.iso")).unwrap(), b"image");
    sender.call(&["share", "next.iso"]).unwrap_err().assert_code(7);
    assert!(warnings(&sender.call(&["add", "latest.iso"]).unwrap()).contains("only the link is added"));
    fs::create_dir(sender.file("tree")).unwrap();
    symlink("../v2.iso", sender.file("tree/outside")).unwrap();
    assert!(warnings(&sender.call(&["share", "tree"]).unwrap()).contains("tree/outside is a symlink"));
}

#[test]
fn content_that_cannot_fit_is_refused_before_anything_is_evicted() {
    let (node, large) = (Node::start(&["--capacity", "16MiB"]).unwrap(), Node::start(&[]).unwrap());
    fs::write(node.file("cached"), random_bytes(2 * MIB, 1)).unwrap();
    node.call(&["add", "cached", "--no-pin"]).unwrap();
    let before = node.call(&["list"]).unwrap();
    let root = large.publish_bytes("large", &random_bytes(20 * MIB, 2)).unwrap();
    large.call(&["export", &root, "-o", "large.car"]).unwrap();
    for (command, name) in [("share", "large"), ("put", "large"), ("import", "large.car")] {
        let message = node.call(&[command, large.file(name).to_str().unwrap()]).unwrap_err().assert_code(8);
        assert!(message.contains("has 20") && message.contains("16 MiB"), "{message}");
        assert_eq!(node.call(&["list"]).unwrap(), before);
    }
    // Repeated and stored blocks need no space.
    fs::create_dir(node.file("site")).unwrap();
    File::create(node.file("site/zeros")).unwrap().set_len(40 * MIB as u64).unwrap();
    fs::write(node.file("site/film"), random_bytes(9 * MIB, 3)).unwrap();
    node.call(&["add", "site"]).unwrap();
    fs::write(node.file("site/new"), "new").unwrap();
    node.call(&["add", "site"]).unwrap();
}

#[test]
fn a_private_root_does_not_become_public_through_its_car() {
    let node = Node::start(&[]).unwrap();
    fs::write(node.file("letter"), "private").unwrap();
    let shared = node.call(&["share", "letter", "--private"]).unwrap();
    node.call(&["export", shared["root"].as_str().unwrap(), "-o", "letter.car"]).unwrap();
    let before = node.call(&["list"]).unwrap();
    assert!(node.call(&["import", "letter.car"]).unwrap_err().assert_code(6).contains("private"));
    assert_eq!(node.call(&["list"]).unwrap(), before);
}
