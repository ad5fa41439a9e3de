//! Files that are sent from where they are, and received without a second copy.

use pop_testkit::http;

use super::*;

/// A change of a file, and what the owner is told about it.
type Change = (fn(&std::path::Path), &'static str);

const CHANGES: [Change; 4] = [
    (
        |path| fs::write(path, [&fs::read(path).unwrap()[..3 * MIB - 8], &[0; 8]].concat()).unwrap(),
        "has changed",
    ),
    (|path| File::options().write(true).open(path).unwrap().set_len(10).unwrap(), "has changed"),
    (
        |path| fs::remove_file(path).and_then(|()| fs::write(path, random_bytes(3 * MIB, 9))).unwrap(),
        "has changed",
    ),
    (|path| fs::remove_file(path).unwrap(), "was moved or deleted"),
];

#[test]
fn a_file_that_has_changed_is_named_on_both_sides_and_not_sent() {
    for (change, what) in CHANGES {
        let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
        fs::write(sender.file("film"), random_bytes(3 * MIB, 1)).unwrap();
        let share = Running::start(&mut pop(&sender, &["share", "--once", "film"]));
        let ticket = share.ticket();
        change(&sender.file("film"));
        let (code, errors) = outcome(&mut pop(&receiver, &["get", &ticket]));
        assert!(
            code != 0 && errors.contains(&format!("\"film\" {what}")) && !receiver.file("film").exists(),
            "{errors}"
        );
        assert!(errors.contains("ask the sender") && !errors.contains("same command"), "{errors}");
        share.line(|line| line.starts_with("warning: ") && line.contains(&format!("/film {what}")));
    }
}

#[test]
fn files_with_the_same_leaves_arrive_whole_and_apart() {
    let [one, two] = [1, 2].map(|seed| random_bytes(MIB, seed));
    let long = [&one[..], &two, &one, b"end"].concat();
    let tree = [
        ("a", &long),
        ("b", &long),
        ("c", &one),
        ("d", &[&two[..], &one[..9000]].concat()),
        ("e", &Vec::new()),
    ];
    for flag in ["--private", "--public"] {
        let [sender, receiver] = [(); 2].map(|()| Node::new(&[]).unwrap());
        fs::create_dir(sender.file("t")).unwrap();
        tree.iter().for_each(|(name, content)| fs::write(sender.file("t").join(name), content).unwrap());
        let share = Running::start(&mut pop(&sender, &["share", "--once", flag, "t"]));
        assert_eq!(outcome(&mut pop(&receiver, &["get", &share.ticket()])).0, 0);
        for (name, content) in tree {
            let path = receiver.file("t").join(name);
            assert!(
                fs::read(&path).unwrap() == *content && path.metadata().unwrap().nlink() == 1,
                "{flag} {name}"
            );
        }
    }
}

#[test]
fn a_daemon_serves_files_in_place_through_crashes_and_moves() {
    let mut node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    let content = random_bytes(3 * MIB, 1);
    fs::write(node.file("film"), &content).unwrap();
    let root = node.call(&["add", "--in-place", "film"]).unwrap()["root"].as_str().unwrap().to_owned();
    let get = |node: &Node| http::get(node.gateway().unwrap(), &format!("/ipfs/{root}/film")).unwrap();
    let doctor = |node: &Node| String::from_utf8(node.command(&["doctor"]).output().unwrap().stdout).unwrap();
    assert!(node.call(&["store"]).unwrap()["used"].as_u64().unwrap() < 4096 && doctor(&node).contains(&root));
    fs::write(node.file("passphrase"), "a long passphrase").unwrap();
    let backup = node.call(&["backup", "saved", "--passphrase-file", "passphrase"]).unwrap();
    assert!(backup["left_out"].to_string().contains(&root), "{backup}");

    node.kill();
    fs::rename(node.file("film"), node.file("away")).unwrap();
    node.start_daemon().unwrap();
    let (refused, path) = (get(&node), node.file("film").display().to_string());
    assert!(refused.head.status >= 500 && !refused.text().contains(&path), "{}", refused.text());
    assert!(node.call(&["gc", "--verify"]).unwrap_err().assert_code(8).contains(&path));
    assert!(doctor(&node).contains("changed or moved"));
    fs::rename(node.file("away"), node.file("film")).unwrap();
    assert!(get(&node).expect_ok() == content);

    // Neither a move to the private store nor a removal touches the file.
    node.call(&["share", &root, "--private"]).unwrap();
    assert!(node.call(&["store"]).unwrap()["private"].as_u64().unwrap() < 4096);
    node.call(&["rm", &root]).unwrap();
    assert!(fs::read(node.file("film")).unwrap() == content && !doctor(&node).contains("in place"));
    // After a plain add, the file is no longer needed.
    node.call(&["add", "--in-place", "film"]).unwrap();
    assert_eq!(node.call(&["add", "film"]).unwrap()["root"], root);
    fs::remove_file(node.file("film")).unwrap();
    node.kill();
    node.start_daemon().unwrap();
    assert!(get(&node).expect_ok() == content);
}

#[test]
fn get_replaces_no_file_in_place_and_fetches_what_one_has_lost() {
    let content = random_bytes(8 * MIB, 1);
    // The same root, and another one with the same leaves.
    for name in ["film", "other"] {
        let [node, other] = [(); 2].map(|()| Node::start(&[]).unwrap());
        let (root, peer) = (other.publish_bytes(name, &content).unwrap(), other.address().unwrap());
        fs::write(node.file("film"), &content).unwrap();
        node.call(&["add", "--in-place", "film"]).unwrap();
        let get = |output| node.call(&["get", &root, "--peer", &peer, "-o", output]);
        assert!(get(".").unwrap_err().assert_code(6).contains("added in place"));
        fs::remove_file(node.file("film")).unwrap();
        get("copy").unwrap();
        assert!(fs::read(node.file("copy").join(name)).unwrap() == content);
    }
}

#[test]
fn files_in_place_may_exceed_the_capacity_and_their_copy_is_refused_as_a_whole() {
    let node = Node::start(&["--capacity", "20MiB"]).unwrap();
    fs::write(node.file("film"), random_bytes(24 * MIB, 1)).unwrap();
    node.call(&["add", "--in-place", "film"]).unwrap();
    assert!(node.call(&["add", "film"]).unwrap_err().assert_code(8).contains("would be full"));
    assert_eq!(node.call(&["overview"]).unwrap()["in_place"], 24 * MIB);
    fs::remove_file(node.file("film")).unwrap();
    assert!(node.call(&["get", "film"]).unwrap_err().assert_code(8).contains("film was moved or deleted"));
}
