//! Tickets, `add`, and names of stored content.

use std::fs;
use std::path::Path;

use pop_testkit::{Node, http, random_bytes};

use crate::{MIB, UNKNOWN};

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Shares a path or stored content, and returns the ticket.
fn share(pop: &Node, what: &str) -> String {
    pop.call(&["share", what]).unwrap()["ticket"].as_str().unwrap().to_owned()
}

#[test]
fn share_and_get_copy_a_directory_to_another_node() {
    let (sender, receiver) = (Node::start(&[]).unwrap(), Node::start(&[]).unwrap());
    let source = sender.file("holiday photos");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("one.jpg"), random_bytes(3 * MIB, 1)).unwrap();
    fs::write(source.join("two.jpg"), random_bytes(MIB, 2)).unwrap();

    let ticket = share(&sender, text(&source));
    let got = receiver.call(&["get", &ticket]).unwrap();

    assert_eq!((&got["source"], &got["size"]), (&"network".into(), &(4 * MIB).into()));
    let written = receiver.file("holiday photos");
    assert_eq!(got["path"], text(&written));
    for name in ["one.jpg", "two.jpg"] {
        assert!(fs::read(written.join(name)).unwrap() == fs::read(source.join(name)).unwrap(), "{name}");
    }
}

#[test]
fn get_replaces_a_file_only_with_a_flag() {
    let (sender, receiver) = (Node::start(&[]).unwrap(), Node::start(&[]).unwrap());
    let source = sender.file("a.txt");
    fs::write(&source, "new").unwrap();
    let ticket = share(&sender, text(&source));
    let (own, other) = (receiver.file("a.txt"), receiver.file("b.txt"));
    fs::write(&own, "old").unwrap();
    fs::write(&other, "old").unwrap();

    let refused = receiver.call(&["get", &ticket]).unwrap_err();
    let hint = refused.json["error"]["hint"].to_string();
    assert!(
        refused.assert_code(6).contains("a.txt") && hint.contains("-o") && hint.contains("--force"),
        "{hint}"
    );
    assert!(
        receiver.call(&["list"]).unwrap().as_array().unwrap().is_empty(),
        "the content was fetched before the error"
    );
    assert_eq!(receiver.call(&["get", &ticket, "--keep-only"]).unwrap()["path"], serde_json::Value::Null);
    assert_eq!(fs::read(&own).unwrap(), b"old");

    receiver.call(&["get", &ticket, "-o", "."]).unwrap_err().assert_code(6);
    fs::write(receiver.file("a.txt.car"), "old").unwrap();
    receiver.call(&["export", &ticket]).unwrap_err().assert_code(6);
    receiver.call(&["get", &ticket, "-o", "b.txt"]).unwrap();
    receiver.call(&["get", &ticket, "--force"]).unwrap();
    assert_eq!((fs::read(&own).unwrap(), fs::read(&other).unwrap()), (b"new".to_vec(), b"new".to_vec()));
}

#[test]
fn ticket_works_after_its_node_has_stopped() {
    let mut maker = Node::start(&[]).unwrap();
    let source = maker.file("a.bin");
    fs::write(&source, random_bytes(2 * MIB, 3)).unwrap();
    let ticket = share(&maker, &format!("{}/a.bin", maker.publish(&source).unwrap()));
    let cache = Node::start(&[]).unwrap();
    cache.call(&["get", &ticket, "--keep-only"]).unwrap();
    maker.kill();
    let late = Node::start(&["--bootstrap", &cache.address().unwrap()]).unwrap();
    late.wait_for_peer(&cache).unwrap();
    late.call(&["get", &ticket]).unwrap();
    assert!(fs::read(late.file("a.bin")).unwrap() == random_bytes(2 * MIB, 3), "the copy differs");
    let message =
        Node::start(&[]).unwrap().call(&["get", &ticket, "--timeout", "2s"]).unwrap_err().assert_code(5);
    assert!(message.starts_with("cannot reach 12D3"), "{message}");
}

#[test]
fn a_relay_provides_the_content_that_it_has_fetched() {
    let relay = Node::start(&["--relay", "on"]).unwrap();
    let address = relay.address().unwrap();
    let mut home = Node::start(&["--bootstrap", &address]).unwrap();
    home.wait_for_peer(&relay).unwrap();
    let root = home.publish_bytes("film.bin", &random_bytes(MIB, 4)).unwrap();
    relay.call(&["get", &root, "--keep-only"]).unwrap();
    home.stop().unwrap();
    let client = Node::start(&["--bootstrap", &address]).unwrap();
    client.wait_for_peer(&relay).unwrap();
    let got = client.call(&["get", &root, "--keep-only"]).unwrap();
    assert_eq!(got["provider"], relay.call(&["id"]).unwrap()["peer_id"], "{got}");
}

#[test]
fn add_does_not_change_the_open_transaction() {
    let pop = Node::start(&[]).unwrap();
    let (open, done) = (pop.file("open.txt"), pop.file("done.txt"));
    fs::write(&open, "open").unwrap();
    fs::write(&done, "done").unwrap();
    pop.call(&["put", "open.txt"]).unwrap();
    let before = pop.call(&["status"]).unwrap();
    let added = pop.call(&["add", "done.txt", "--cache-rf", "0"]).unwrap();
    assert_eq!((&added["entries"][0]["key"], &added["requested"]), (&"done.txt".into(), &0.into()));
    assert_eq!(pop.call(&["status"]).unwrap(), before);
    let committed = pop.call(&["commit", "--cache-rf", "0"]).unwrap();
    assert_ne!(committed["root"], added["root"]);
    assert_eq!(
        pop.call(&["add", "done.txt", "--cache-rf", "0"]).unwrap()["root"],
        pop.publish(&done).unwrap()
    );
}

#[test]
fn stored_content_is_found_by_its_name() {
    let pop = Node::start(&[]).unwrap();
    let tree = pop.file("photos");
    fs::create_dir_all(tree.join("2024")).unwrap();
    fs::write(tree.join("2024/cat.txt"), "meow").unwrap();
    fs::write(tree.join("note"), "one").unwrap();
    let root = pop.call(&["add", "photos", "--cache-rf", "0"]).unwrap()["root"].as_str().unwrap().to_owned();

    let listed = pop.call(&["ls", "photos"]).unwrap();
    let entry = |at: usize| (listed["entries"][at]["name"].clone(), listed["entries"][at]["kind"].clone());
    assert_eq!((entry(0), entry(1)), (("2024".into(), "directory".into()), ("note".into(), "file".into())));
    assert_eq!(listed["entries"][1]["size"], 3);
    for name in ["photos/2024/cat.txt", &format!("https://dweb.link/ipfs/{root}/photos/2024/cat.txt?x=1")] {
        fs::remove_file(pop.file("cat.txt")).ok();
        pop.call(&["get", name]).unwrap();
        assert_eq!(fs::read(pop.file("cat.txt")).unwrap(), b"meow");
    }
    pop.call(&["cat", "photos"]).unwrap_err().assert_code(2);
    pop.call(&["get", "photos"]).unwrap_err().assert_code(6);
    pop.call(&["get", "videos"]).unwrap_err().assert_code(4);
    assert_eq!(pop.call(&["unpin", "photos"]).unwrap()["root"], root.as_str());
    pop.call(&["rm", "photos/2024"]).unwrap_err().assert_code(2);

    // The name is ambiguous now.
    fs::write(tree.join("note"), "two").unwrap();
    let second = pop.call(&["add", "photos", "--cache-rf", "0"]).unwrap()["root"].clone();
    let message = pop.call(&["get", "photos"]).unwrap_err().assert_code(2);
    assert!(message.contains(&root) && message.contains(second.as_str().unwrap()), "{message}");
    pop.call(&["rm", "photos"]).unwrap_err().assert_code(2);
    pop.call(&["rm", &root]).unwrap();
    pop.call(&["rm", "photos"]).unwrap();
    assert!(pop.call(&["list"]).unwrap().as_array().unwrap().is_empty());
}

#[test]
fn remote_directory_is_listed_without_fetching_its_files() {
    let (sender, receiver) = (Node::start(&[]).unwrap(), Node::start(&[]).unwrap());
    let tree = sender.file("tree");
    fs::create_dir(&tree).unwrap();
    fs::write(tree.join("large"), random_bytes(8 * MIB, 1)).unwrap();
    fs::write(tree.join("small"), "x").unwrap();
    let ticket = share(&sender, text(&tree));
    let listed = receiver.call(&["ls", &ticket]).unwrap();
    let names: Vec<_> = listed["entries"].as_array().unwrap().iter().map(|entry| &entry["name"]).collect();
    assert_eq!(names, ["large", "small"]);
    assert!(receiver.call(&["store"]).unwrap()["private"].as_u64().unwrap() < MIB as u64);
}

#[test]
fn private_content_is_fetched_only_with_its_ticket() {
    let owner = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    let (friend, other) = (Node::start(&[]).unwrap(), Node::start(&[]).unwrap());
    let source = owner.file("letter.txt");
    fs::write(&source, "for you only").unwrap();
    let shared = owner.call(&["share", text(&source), "--private"]).unwrap();
    let (root, ticket) = (shared["root"].as_str().unwrap(), shared["ticket"].as_str().unwrap());
    assert!(ticket.starts_with("popticket2"), "{ticket}");
    assert_eq!(owner.call(&["list"]).unwrap()[0]["private"], true);
    assert_eq!(owner.call(&["share", "letter.txt", "--private"]).unwrap()["ticket"], ticket);

    // For all others, it does not exist.
    let address = owner.address().unwrap();
    let get = |node: &Node, cid: &str, from: &str| {
        node.call(&["get", cid, "--keep-only", "--peer", from]).map_err(|error| error.assert_code(4))
    };
    assert_eq!(get(&other, root, &address).unwrap_err(), get(&other, UNKNOWN, &address).unwrap_err());
    let target = format!("/ipfs/{root}/letter.txt");
    let response = http::send(owner.gateway().unwrap(), &target, "").unwrap().read_response().unwrap();
    assert_eq!(response.head.status, 404, "{}", response.text());

    friend.call(&["get", ticket]).unwrap();
    assert_eq!(fs::read(friend.file("letter.txt")).unwrap(), b"for you only");
    assert_eq!(friend.call(&["list"]).unwrap()[0]["private"], true);
    get(&other, root, &friend.address().unwrap()).unwrap_err();

    // It becomes public only with an explicit option.
    for args in
        [&["share", "letter.txt", "--public"][..], &["add", "letter.txt", "--preserve"], &["dispatch", root]]
    {
        owner.call(args).unwrap_err().assert_code(6);
    }
    owner.call(&["share", root, "--public"]).unwrap();
    get(&other, root, &address).unwrap();
}

#[test]
fn content_for_named_nodes_needs_their_peer_id() {
    let (owner, friend) = (Node::start(&[]).unwrap(), Node::start(&[]).unwrap());
    fs::write(owner.file("letter.txt"), "for you only").unwrap();
    let id = friend.call(&["ping"]).unwrap()["peer_id"].as_str().unwrap().to_owned();
    let other = Node::start(&["--block-peer", &id]).unwrap();
    let shared = owner.call(&["share", "letter.txt", "--to", &id]).unwrap();
    let ticket = shared["ticket"].as_str().unwrap();
    other.call(&["get", ticket]).unwrap_err().assert_code(4);
    friend.call(&["get", ticket]).unwrap();
    assert_eq!(fs::read(friend.file("letter.txt")).unwrap(), b"for you only");

    // Naming a node ends the earlier tickets.
    for has_new_time in [false, true] {
        let earlier = owner.call(&["share", "letter.txt"]).unwrap();
        if has_new_time {
            fs::File::open(owner.file("letter.txt")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        let named = owner.call(&["share", "letter.txt", "--to", &id]).unwrap();
        assert_eq!(named["ended"], serde_json::json!([earlier["root"]]));
        other.call(&["get", earlier["ticket"].as_str().unwrap()]).unwrap_err().assert_code(4);
    }

    // The settings are named if they are the reason.
    let address = friend.address().unwrap();
    for args in [&["ping", &address][..], &["get", UNKNOWN, "--peer", &address]] {
        let message = other.call(args).unwrap_err().assert_code(6);
        assert!(message.contains("block_peer"), "{message}");
    }
}
