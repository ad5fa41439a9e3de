//! Copies at other nodes, and popular content.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use pop_testkit::{Node, random_bytes, wait_for};

use crate::{MIB, UNKNOWN};

#[test]
fn copies_are_listed_and_a_node_stores_what_is_popular() {
    let publisher = Node::start(&[]).unwrap();
    let bootstrap = publisher.address().unwrap();
    let keeper = Node::start(&["--bootstrap", &bootstrap]).unwrap();
    publisher.wait_for_peer(&keeper).unwrap();
    let tree = publisher.file("tree");
    fs::create_dir(&tree).unwrap();
    for (n, name) in (0..).zip(["one", "two"]) {
        fs::write(tree.join(name), random_bytes(MIB, n)).unwrap();
    }
    let added = publisher.call(&["add", "tree", "--cache-rf", "1"]).unwrap();
    let root = added["root"].as_str().unwrap();

    let listed = publisher.call(&["replicas", root]).unwrap();
    assert_eq!((&listed[0]["requested"], &listed[0]["missing"]), (&1.into(), &0.into()));
    let copy = &listed[0]["copies"][0];
    assert_eq!((&copy["peer_id"], &copy["state"]), (&added["caches"][0]["peer"], &"proven".into()));
    assert_eq!(publisher.call(&["replicas"]).unwrap(), listed);
    publisher.call(&["replicas", UNKNOWN]).unwrap_err().assert_code(4);

    // A user of this node fetches one file. The node then fetches the rest, because others use the content too.
    let mut collector = Node::start(&["--bootstrap", &bootstrap]).unwrap();
    collector.wait_for_peer(&publisher).unwrap();
    collector.call(&["get", &format!("{root}/tree/one")]).unwrap();
    // Nodes reuse a summary for minutes, so the first one is requested after the transfer.
    collector.stop().unwrap();
    collector
        .start_daemon_with(|command| {
            Ok(command.args(["--replicate-interval", "1s"]).stderr(Stdio::null()).spawn()?)
        })
        .unwrap();
    wait_for("popular content", Duration::from_secs(60), || {
        let refs = collector.call(&["list"])?;
        Ok((refs[0]["complete"] == true).then_some(()))
    })
    .unwrap();

    publisher.call(&["dispatch", root, "--cache-rf", "0"]).unwrap();
    assert_eq!(publisher.call(&["replicas"]).unwrap().as_array().unwrap().len(), 0);
}

/// Adds new content with these options, and returns the sorted IDs of the nodes that got a copy.
fn holders(node: &Node, content: &str, options: &[&str]) -> Vec<String> {
    fs::write(node.file("file"), content).unwrap();
    let added = node.call(&[&["add", "file"], options].concat()).unwrap();
    let caches = added["caches"].as_array().unwrap().iter();
    let mut peers: Vec<_> = caches.map(|copy| copy["peer"].as_str().unwrap().to_owned()).collect();
    peers.sort();
    peers
}

/// Returns the sorted IDs of nodes.
fn ids(nodes: &[&Node]) -> Vec<String> {
    let id = |node: &&Node| node.call(&["id"]).unwrap()["peer_id"].as_str().unwrap().to_owned();
    let mut ids: Vec<_> = nodes.iter().map(id).collect();
    ids.sort();
    ids
}

#[test]
fn a_node_that_was_not_named_gets_copies_only_on_request() {
    let owner = Node::start(&[]).unwrap();
    let stranger = Node::start(&["--bootstrap", &owner.address().unwrap()]).unwrap();
    owner.wait_for_peer(&stranger).unwrap();
    let id = ids(&[&stranger]);
    owner.call(&["ping", &id[0]]).unwrap();
    assert_eq!(holders(&owner, "tax", &[]), [""; 0]);
    assert_eq!(stranger.call(&["list"]).unwrap().as_array().unwrap().len(), 0);
    assert_eq!(holders(&owner, "number", &["--cache-rf", "2"]), id);
    assert_eq!(holders(&owner, "listed", &["--peers", &id[0]]), id);
    owner.call(&["connect", &id[0]]).unwrap();
    assert_eq!(holders(&owner, "connected", &[]), id);
}

#[test]
fn copies_go_to_named_nodes_and_to_those_that_they_know() {
    let stranger = Node::start(&[]).unwrap();
    let named = Node::start(&["--block-peer", &ids(&[&stranger])[0]]).unwrap();
    let flags = ["--bootstrap", &named.address().unwrap()];
    let (owner, known) = (Node::start(&flags).unwrap(), Node::start(&flags).unwrap());
    named.wait_for_peer(&known).unwrap();
    for node in [&known, &stranger] {
        node.call(&["connect", &owner.address().unwrap()]).unwrap();
    }
    [&named, &known, &stranger].iter().for_each(|other| owner.wait_for_peer(other).unwrap());
    assert_eq!(holders(&owner, "first", &[]), ids(&[&named, &known]));
    drop(known);
    assert_eq!(holders(&owner, "second", &[]), ids(&[&named]));
}
