//! Imports unusual CARs, and serves their content through the gateway.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;

use pop_testkit::{Node, random_bytes};
use serde_json::Value;

use super::get;
use crate::testdata;

const GATEWAY: [&str; 2] = ["--gateway-listen", "127.0.0.2:0"];

fn reported(name: &str) -> String {
    testdata(&format!("reported/{name}"))
}

#[test]
fn cars_from_bug_reports_are_imported_and_served() {
    let pop = Node::start(&GATEWAY).unwrap();
    let leaf = b"blk 7\n".to_vec();
    // In the first CAR, no other block links to one of the blocks.
    let table = [
        ("r-inline65.car", 2, "/a.txt", vec![b'z'; 65]),
        ("r-sha3.car", 1, "", leaf.clone()),
        ("r-keys.car", 1, "?format=raw", b"\xa2\x62bb\x01\x61a\x02".to_vec()),
        ("r-filler.car", 1, "", leaf.clone()),
        ("r-noroots.car", 1, "", leaf.clone()),
        ("r-latin1.car", 1, "/caf%E9.txt", leaf.clone()),
    ];
    for (name, roots, path, expected) in table {
        let imported = pop.call(&["import", &reported(name)]).unwrap();
        let found = imported["roots"].as_array().unwrap();
        assert_eq!((found.len(), &imported["missing"]), (roots, &0.into()), "{name}");
        let root = found[0].as_str().unwrap();
        assert_eq!(get(&pop, &format!("/ipfs/{root}{path}")).expect_ok(), expected, "{name}");
        for root in found {
            pop.call(&["rm", root.as_str().unwrap()]).unwrap();
        }
    }
}

#[test]
fn name_that_is_not_utf8_is_listed_served_and_written_unchanged() {
    let pop = Node::start(&GATEWAY).unwrap();
    let root =
        pop.call(&["import", &reported("r-latin1.car")]).unwrap()["roots"][0].as_str().unwrap().to_owned();
    // In JSON, the character U+10FFxx stands for the byte xx that is not UTF-8.
    let key = pop.call(&["list"]).unwrap()[0]["entries"][0]["key"].as_str().unwrap().to_owned();
    assert_eq!(key, "caf\u{10ffe9}.txt");
    let (file, tree) = (pop.file("file"), pop.file("tree"));
    pop.call(&["get", &format!("{root}/{key}"), "-o", "file"]).unwrap();
    assert_eq!(fs::read(&file).unwrap(), b"blk 7\n");
    pop.call(&["export", &format!("{root}/{key}"), "-o", "part.car"]).unwrap();
    pop.call(&["get", &root, "-o", "tree"]).unwrap();
    assert_eq!(fs::read(tree.join(OsStr::from_bytes(b"caf\xe9.txt"))).unwrap(), b"blk 7\n");
    let page = String::from_utf8(get(&pop, &format!("/ipfs/{root}/")).expect_ok()).unwrap();
    assert!(page.contains("/caf%E9.txt\"") && page.contains("\\xE9"), "{page}");
}

#[test]
fn name_that_is_too_long_for_a_file_is_served_and_other_files_are_written() {
    let pop = Node::start(&GATEWAY).unwrap();
    let name = format!("{}.txt", "n".repeat(2000));
    let root =
        pop.call(&["import", &reported("r-longname.car")]).unwrap()["roots"][0].as_str().unwrap().to_owned();
    let entries = pop.call(&["list"]).unwrap()[0]["entries"].clone();
    assert_eq!((&entries[0]["key"], &entries[1]["key"]), (&"a.txt".into(), &name.as_str().into()));
    assert_eq!(get(&pop, &format!("/ipfs/{root}/{name}")).expect_ok(), b"blk 7\n");
    let (file, tree) = (pop.file("file"), pop.file("tree"));
    pop.call(&["get", &format!("{root}/{name}"), "-o", "file"]).unwrap();
    assert_eq!(fs::read(&file).unwrap(), b"blk 7\n");
    let message = pop.call(&["get", &root, "-o", "tree"]).unwrap_err().assert_code(7);
    assert!(message.contains("1 renamed, 0 skipped"), "{message}");
    let written = fs::read_dir(&tree).unwrap().map(|entry| fs::read(entry.unwrap().path()).unwrap());
    assert_eq!(Vec::from_iter(written), [b"blk 7\n"; 2]);
    assert_eq!(fs::read(tree.join("a.txt")).unwrap(), b"blk 7\n");
}

#[test]
fn zeros_after_a_car_are_accepted_only_with_a_flag() {
    let pop = Node::start(&GATEWAY).unwrap();
    let archive = reported("r-nullpad.car");
    assert!(pop.call(&["import", &archive]).unwrap_err().assert_code(7).contains("length 0"));
    assert!(pop.call(&["list"]).unwrap().as_array().unwrap().is_empty());
    let imported = pop.call(&["import", &archive, "--allow-padding"]).unwrap();
    let path = format!("/ipfs/{}/a.txt", imported["roots"][0].as_str().unwrap());
    assert_eq!(get(&pop, &path).expect_ok(), b"blk 7\n");
    pop.call(&["import", &archive, "--zero-length-section-as-eof"]).unwrap();
}

#[test]
fn car_of_a_path_can_be_imported_and_served_by_another_node() {
    let (pop, other) = (Node::start(&GATEWAY).unwrap(), Node::start(&GATEWAY).unwrap());
    let tree = pop.file("tree");
    fs::create_dir(&tree).unwrap();
    fs::write(tree.join("a.txt"), random_bytes(3 << 20, 1)).unwrap();
    fs::write(tree.join("b.txt"), random_bytes(100, 2)).unwrap();
    let root = pop.publish(&tree).unwrap();
    let archive = other.file("a.car");
    fs::write(&archive, get(&pop, &format!("/ipfs/{root}/tree/a.txt?format=car")).expect_ok()).unwrap();
    let archive = archive.to_str().unwrap();

    let refused = other.call(&["import", archive, "--complete"]).unwrap_err().assert_code(7);
    assert!(refused.contains("contains only a part of") && refused.contains("the first is"), "{refused}");
    let imported = other.command(&["--json", "import", archive]).output().unwrap();
    let notes = String::from_utf8(imported.stderr).unwrap();
    assert!(notes.contains("is incomplete"), "{notes}");
    let imported: Value = serde_json::from_slice(&imported.stdout).unwrap();
    // The header contains the root of the file. The directories above it are imported as a second root.
    let roots = imported["roots"].as_array().unwrap();
    assert_eq!((roots.len(), &roots[1], &imported["missing"]), (2, &root.as_str().into(), &1.into()));
    assert!(get(&other, &format!("/ipfs/{root}/tree/a.txt")).expect_ok() == random_bytes(3 << 20, 1));
    assert_eq!(get(&other, &format!("/ipfs/{root}/tree/b.txt")).head.status, 404);
}
