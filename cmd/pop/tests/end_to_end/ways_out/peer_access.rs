//! The ways out of a node with `peer_access = members`, for a stranger and for a member.

use pop_testkit::{Node, random_bytes};

use super::{Content, can_copy, can_get};
use crate::members::{join, wait_for_members};

const MEMBERS: [&str; 2] = ["--peer-access", "members"];

fn publish(node: &Node, seed: u64) -> Content {
    let root = node.publish_bytes("file", &random_bytes(1000, seed)).unwrap();
    Content { file: root.clone(), root }
}

#[test]
fn a_stranger_gets_no_content_and_no_disk_space() {
    let node = Node::start(&MEMBERS).unwrap();
    let stranger = Node::start(&[]).unwrap();
    let address = node.address().unwrap();
    stranger.call(&["connect", &address]).unwrap();
    stranger.wait_for_peer(&node).unwrap();
    node.wait_for_peer(&stranger).unwrap();
    let own = publish(&node, 1);
    let get = ["get", own.root.as_str(), "--keep-only", "--timeout", "2s"];
    stranger.call(&get).unwrap_err().assert_code(4);
    stranger.call(&[&get[..], &["--peer", &address]].concat()).unwrap_err().assert_code(4);
    assert!(!can_copy(&node, &stranger, &own));
    let foreign = publish(&stranger, 2);
    assert!(!can_copy(&stranger, &node, &foreign));
    assert!(can_get(&node, &foreign, &[]), "the node itself still fetches from strangers");

    let added = node.command(&["add", "file", "--cache-rf", "0"]).output().unwrap();
    let text = String::from_utf8(added.stdout).unwrap();
    assert!(text.contains("peer_access") && !text.contains("anyone"), "{text}");
}

#[test]
fn nodes_for_members_join_each_other_and_exchange_content() {
    let first = Node::start(&MEMBERS).unwrap();
    let second = join(&first, "second", &MEMBERS);
    wait_for_members(&first, 2);
    wait_for_members(&second, 2);
    first.wait_for_peer(&second).unwrap();
    assert!(can_get(&first, &publish(&second, 1), &[]));
    assert!(can_copy(&first, &second, &publish(&first, 2)));
}
