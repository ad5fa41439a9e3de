//! Import and export of CARs, verification of the store, its statistics, and chunkers.

use std::fs::{self, File};
use std::process::Stdio;

use pop_testkit::{Node, random_bytes};
use serde_json::Value;

use crate::{MIB, testdata};

fn list(pop: &Node) -> Vec<Value> {
    pop.call(&["list"]).unwrap().as_array().unwrap().clone()
}

#[test]
fn partial_cars_are_reported_on_import_and_exported_only_with_a_flag() {
    let pop = Node::start(&[]).unwrap();
    let archive = testdata("cars/mixed-files-partial.car");
    let refused = pop.call(&["import", &archive, "--complete"]).unwrap_err();
    let (message, hint) = (refused.assert_code(7), refused.json["error"]["hint"].to_string());
    assert!(message.contains("contains only a part of") && message.contains("the first is"), "{message}");
    assert!(hint.contains("--complete"), "{hint}");
    assert!(list(&pop).is_empty(), "a refused CAR was stored");

    let imported = pop.call(&["import", &archive]).unwrap();
    let missing = imported["missing"].as_u64().unwrap();
    assert!(missing > 0 && !imported["missing_first"].as_array().unwrap().is_empty(), "{imported}");
    let kept = list(&pop);
    assert_eq!((kept.len(), &kept[0]["complete"]), (1, &Value::Bool(false)));
    let root = imported["roots"][0].as_str().unwrap();
    let out = pop.file("out.car");
    let out = out.to_str().unwrap();
    let message = pop.call(&["export", root, "-o", out]).unwrap_err().assert_code(4);
    assert!(message.contains("is missing"), "{message}");
    assert!(!fs::exists(out).unwrap());
    let exported = pop.call(&["export", root, "--partial", "-o", out]).unwrap();
    assert_eq!(exported["missing"], missing);
    assert_eq!(exported["missing_first"], imported["missing_first"]);

    // Importing the complete CAR adds the missing blocks.
    let whole = pop.call(&["import", &testdata("cars/mixed-files.car")]).unwrap();
    assert_eq!((&whole["roots"][0], &whole["missing"]), (&imported["roots"][0], &Value::from(0)));
    assert_eq!(list(&pop)[0]["complete"], true);
    pop.call(&["import", out]).unwrap();
}

#[test]
fn car_from_stdin_leaves_no_temporary_file_and_is_refused_if_truncated() {
    let (pop, other) = (Node::start(&[]).unwrap(), Node::start(&[]).unwrap());
    let root = pop.publish_bytes("film.bin", &random_bytes(24 * MIB, 5)).unwrap();
    for version in ["1", "2"] {
        let car = pop.file(&format!("film{version}.car"));
        pop.call(&["export", &root, "--car-version", version, "-o", car.to_str().unwrap()]).unwrap();
        let short = pop.file("short.car");
        let bytes = fs::read(&car).unwrap();
        fs::write(&short, &bytes[..bytes.len() / 2]).unwrap();
        other.call_with_stdin(File::open(&short).unwrap(), &["import", "-"]).unwrap_err().assert_code(7);
        assert!(list(&other).is_empty());
        let imported = other.call_with_stdin(File::open(&car).unwrap(), &["import", "-"]).unwrap();
        assert_eq!(imported["roots"][0], root.as_str());
        assert_eq!(fs::read_dir(other.repo().join("tmp")).unwrap().count(), 0);
        let copy = other.file("copy.bin");
        let path = format!("{root}/film.bin");
        other.call(&["get", &path, "-o", "copy.bin"]).unwrap();
        assert!(fs::read(&copy).unwrap() == random_bytes(24 * MIB, 5), "the copy differs");
        other.call(&["rm", &root]).unwrap();
    }
    other.call_with_stdin(Stdio::null(), &["import", "-"]).unwrap_err().assert_code(7);
}

#[test]
fn gc_verify_names_damaged_roots() {
    let mut pop = Node::start(&[]).unwrap();
    let (good, bad) = (pop.file("good.bin"), pop.file("bad.bin"));
    fs::write(&good, random_bytes(3 * MIB, 1)).unwrap();
    fs::write(&bad, random_bytes(3 * MIB, 2)).unwrap();
    let (good_root, bad_root) = (pop.publish(&good).unwrap(), pop.publish(&bad).unwrap());
    let checked = pop.call(&["gc", "--verify"]).unwrap();
    assert!(checked["verified"]["blocks"].as_u64().unwrap() >= 8, "{checked}");
    pop.call(&["gc", "--verify", "--dry-run"]).unwrap_err().assert_code(2);
    pop.stop().unwrap();

    // One bit of the last leaf is changed.
    let needle = &random_bytes(3 * MIB, 2)[2 * MIB + 5000..2 * MIB + 5064];
    let mut flipped = false;
    for entry in fs::read_dir(pop.repo().join("blocks/segs")).unwrap() {
        let path = entry.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(needle.len()).position(|window| window == needle) {
            bytes[at] ^= 1;
            fs::write(&path, bytes).unwrap();
            flipped = true;
        }
    }
    assert!(flipped, "the leaf is in no segment");
    pop.start_daemon().unwrap();
    // No command returns the damaged content.
    let (copy, archive) = (pop.file("copy.bin"), pop.file("copy.car"));
    pop.call(&["get", &format!("{bad_root}/bad.bin"), "-o", "copy.bin"]).unwrap_err().assert_code(8);
    pop.call(&["export", &bad_root, "-o", "copy.car"]).unwrap_err().assert_code(8);
    assert!(!copy.exists() && !archive.exists());
    let message = pop.call(&["gc", "--verify"]).unwrap_err().assert_code(8);
    assert!(message.contains(&bad_root) && !message.contains(&good_root), "{message}");
    let kept = list(&pop);
    let complete = |root: &str| kept.iter().find(|found| found["root"] == root).unwrap()["complete"].clone();
    assert_eq!((complete(&good_root), complete(&bad_root)), (true.into(), false.into()));
    pop.call(&["gc", "--verify"]).unwrap();
    // Publishing the file again repairs it.
    assert_eq!(pop.publish(&bad).unwrap(), bad_root);
    pop.call(&["export", &bad_root, "-o", "bad.car"]).unwrap();
}

#[test]
fn store_and_list_are_the_same_after_a_restart() {
    let mut pop =
        Node::start(&["--capacity", "64MiB", "--eviction", "sieve", "--low-watermark", "90%"]).unwrap();
    let root = pop.publish_bytes("a.bin", &random_bytes(5 * MIB, 1)).unwrap();
    let before = (pop.call(&["store"]).unwrap(), list(&pop));
    assert_eq!(before.0["policy"], "sieve");
    assert_eq!(before.0["capacity"], 64 * MIB);
    assert_eq!((&before.0["refs"], &before.0["pinned_refs"]), (&Value::from(1), &Value::from(1)));
    assert_eq!(before.0["pinned"], before.1[0]["size"]);
    let entry = &before.1[0]["entries"][0];
    assert_eq!(
        (&entry["key"], &entry["size"], &entry["held"]),
        (&"a.bin".into(), &(5 * MIB).into(), &true.into())
    );
    assert_eq!(before.1[0]["keys"], serde_json::json!(["a.bin"]));
    assert_eq!((&before.1[0]["served"], &before.1[0]["revenue_atto"]), (&0.into(), &"0".into()));
    assert!(pop.stop().unwrap().success());
    pop.start_daemon().unwrap();
    let after = (pop.call(&["store"]).unwrap(), list(&pop));
    for figure in ["live", "refs", "pinned", "pinned_refs", "blocks", "low", "capacity"] {
        assert_eq!(after.0[figure], before.0[figure], "{figure}");
    }
    assert_eq!(after.1, before.1);
    pop.call(&["rm", &root]).unwrap();
    assert_eq!(pop.call(&["store"]).unwrap()["refs"], 0);
}

#[test]
fn content_is_retrieved_unchanged_with_every_chunker_and_layout() {
    let pop = Node::start(&[]).unwrap();
    let tree = pop.file("tree");
    fs::create_dir(&tree).unwrap();
    fs::write(tree.join("film.mp4"), random_bytes(3 * MIB, 1)).unwrap();
    fs::write(tree.join("words.txt"), "some words, again and again\n".repeat(9000)).unwrap();
    fs::write(tree.join("empty"), "").unwrap();
    let mut roots = Vec::new();
    for args in [
        &[][..],
        &["--chunker", "profile"],
        &["--chunker", "auto"],
        &["--chunker", "buzhash"],
        &["--chunker", "size-65536"],
        &["--layout", "trickle"],
        &["--layout", "balanced", "--chunker", "auto"],
        &["--profile", "unixfs-v0-2015"],
    ] {
        pop.call(&[&["put", tree.to_str().unwrap()], args].concat()).unwrap();
        let root = pop.call(&["commit", "--cache-rf", "0"]).unwrap()["root"].as_str().unwrap().to_owned();
        let copy = pop.file(&format!("copy{}", roots.len()));
        pop.call(&["get", &format!("{root}/tree"), "-o", copy.to_str().unwrap()]).unwrap();
        for name in ["film.mp4", "words.txt", "empty"] {
            assert!(
                fs::read(copy.join(name)).unwrap() == fs::read(tree.join(name)).unwrap(),
                "{name} {args:?}"
            );
        }
        roots.push(root);
    }
    assert_eq!(roots[0], roots[1], "the chunker of the profile is the default");
    roots.sort();
    roots.dedup();
    // With only three leaves, both layouts give the same DAG.
    assert_eq!(roots.len(), 6, "the other options give different roots");
    for wrong in ["size-0", "size-9999999", "rabin"] {
        pop.call(&["put", "tree", "--chunker", wrong]).unwrap_err().assert_code(2);
    }
}
