//! A damaged state: the node rebuilds one copy from the other, and leaves a loss in both to `pop repair`.

use std::fs;

use pop_testkit::Node;
use serde_json::{Value, json};

/// Returns a stopped node, a root that it has removed, and one that it has pinned after a copy of its state was made in
/// the folder `older`.
fn node_with_history() -> (Node, [String; 2]) {
    let mut node = Node::start(&[]).unwrap();
    let removed = node.publish_bytes("removed", b"removed").unwrap();
    node.stop().unwrap();
    fs::create_dir(node.file("older")).unwrap();
    for name in ["db", "journal", "COMMITS", "GENERATION"] {
        fs::copy(node.repo().join("state").join(name), node.file("older").join(name)).unwrap();
    }
    node.start_daemon().unwrap();
    let added = node.publish_bytes("added", b"added").unwrap();
    node.call(&["rm", &removed]).unwrap();
    node.stop().unwrap();
    (node, [removed, added])
}

fn assert_has_only(node: &Node, [removed, added]: &[String; 2]) {
    let list = node.call(&["list"]).unwrap().to_string();
    assert!(list.contains(added) && !list.contains(removed), "{list}");
    node.call(&["get", &format!("{added}/added"), "-o", "copy"]).unwrap();
    assert_eq!(fs::read(node.file("copy")).unwrap(), b"added");
}

fn state_finding(node: &Node) -> Value {
    let diagnosis = node.call(&["doctor"]).unwrap_or_else(|error| error.json);
    let mut findings = diagnosis["findings"].as_array().unwrap().iter();
    findings.find(|found| found["check"] == "state").cloned().unwrap_or_default()
}

#[test]
fn a_flipped_bit_in_the_database_loses_nothing_and_is_reported() {
    let (mut node, roots) = node_with_history();
    let path = node.repo().join("state/db");
    let mut bytes = fs::read(&path).unwrap();
    let middle = bytes.iter().rposition(|byte| *byte != 0).unwrap() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
    node.start_daemon().unwrap();
    assert_has_only(&node, &roots);
    assert_eq!(state_finding(&node)["status"], "warning");
    node.call(&["repair"]).unwrap_err().assert_code(8);
    node.stop().unwrap();
    node.start_daemon().unwrap();
    assert_eq!(state_finding(&node), Value::Null);
}

#[test]
fn a_loss_in_both_copies_stops_the_start_until_the_owner_accepts_the_repair() {
    let (mut node, roots) = node_with_history();
    assert_eq!(node.call(&["repair"]).unwrap()["stores"][0]["fault"], Value::Null);
    fs::remove_dir_all(node.repo().join("state")).unwrap();
    fs::rename(node.file("older"), node.repo().join("state")).unwrap();
    let report = node.call(&["repair"]).unwrap_err().json;
    assert_eq!(report["usable"], false);
    assert!(report["stores"][0]["lost"].as_array().unwrap().contains(&json!("content")), "{report}");
    let refused = node.call(&["start", "--listen=/ip4/127.0.0.1/tcp/0"]).unwrap_err();
    refused.assert_code(8);
    assert!(refused.json["error"]["hint"].as_str().unwrap().contains("repair"), "{refused}");

    let report = node.call(&["repair", "--accept-loss"]).unwrap();
    assert_eq!(report["stores"][0]["removed_again"], json!([roots[0]]));
    assert_eq!(report["stores"][0]["pinned_again"], json!([roots[1]]));
    node.start_daemon().unwrap();
    assert_has_only(&node, &roots);
}

#[test]
fn older_blocks_are_reported_with_the_root_that_they_lack() {
    let mut node = Node::start(&[]).unwrap();
    node.stop().unwrap();
    fs::rename(node.repo().join("blocks"), node.file("older")).unwrap();
    node.start_daemon().unwrap();
    let root = node.publish_bytes("added", b"added").unwrap();
    node.stop().unwrap();
    fs::remove_dir_all(node.repo().join("blocks")).unwrap();
    fs::rename(node.file("older"), node.repo().join("blocks")).unwrap();
    assert_eq!(node.call(&["repair"]).unwrap()["stores"][0]["other_blocks"], true);

    node.start_daemon().unwrap();
    assert!(crate::probes::finding(&node, "blocks")["message"].as_str().unwrap().contains(&root));
    assert!(node.call(&["gc", "--verify"]).unwrap_err().assert_code(8).contains(&root));
    node.publish_bytes("added", b"added").unwrap();
    node.call(&["gc", "--verify"]).unwrap();
}
