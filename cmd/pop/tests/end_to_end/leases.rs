//! Leases: both sides learn of their end, and holders keep them within allowances.

use std::fs;
use std::time::Duration;

use pop_testkit::{Node, random_bytes, wait_for};
use serde_json::Value;

use crate::MIB;

/// Waits until a command has this value at a JSON pointer. A missing one is null.
fn wait_for_value(node: &Node, command: &[&str], pointer: &str, expected: impl Into<Value>) {
    let expected = expected.into();
    let has_value =
        || Ok((*node.call(command)?.pointer(pointer).unwrap_or(&Value::Null) == expected).then_some(()));
    wait_for(pointer, Duration::from_secs(60), has_value).unwrap();
}

fn id(node: &Node) -> String {
    node.call(&["id"]).unwrap()["peer_id"].as_str().unwrap().to_owned()
}

/// Starts a publisher, and a holder with these flags that names it.
fn start_pair(flags: &[&str]) -> (Node, Node) {
    let publisher = Node::start(&[]).unwrap();
    let holder = Node::start(&[&["--bootstrap", &publisher.address().unwrap()], flags].concat()).unwrap();
    publisher.wait_for_peer(&holder).unwrap();
    (publisher, holder)
}

/// Adds a new file with one copy, and returns its root.
fn add(node: &Node, size: usize, seed: u64) -> String {
    fs::write(node.file("file"), random_bytes(size, seed)).unwrap();
    node.call(&["add", "file", "--cache-rf", "1"]).unwrap()["root"].as_str().unwrap().to_owned()
}

#[test]
fn either_side_ends_a_lease_and_tells_the_other() {
    let (publisher, holder) = start_pair(&[]);
    let from = id(&publisher);
    for (seed, command) in (0..).zip([&["rm"][..], &["lease", "rm", &from]]) {
        let root = add(&publisher, 1000, seed);
        assert_eq!(holder.call(&["list"]).unwrap()[0]["copy_for"][0], from.as_str());
        holder.call(&[command, &[root.as_str()]].concat()).unwrap();
        wait_for_value(&publisher, &["replicas", &root], "/0/missing", 1);
    }
    for (seed, command) in (2..).zip([&["rm"][..], &["dispatch", "--cache-rf", "0"]]) {
        let root = add(&publisher, 1000, seed);
        assert_eq!(
            holder.call(&["lease", "list"]).unwrap()["publishers"][0]["leases"][0]["root"],
            root.as_str()
        );
        publisher.call(&[command, &[root.as_str()]].concat()).unwrap();
        wait_for_value(&holder, &["list"], "/0", Value::Null);
    }
}

#[test]
fn the_end_of_a_lease_is_told_after_both_sides_have_restarted() {
    let (mut publisher, mut holder) = start_pair(&[]);
    let removed = add(&publisher, 1000, 1);
    let dropped = add(&publisher, 1000, 2);
    holder.stop().unwrap();
    publisher.call(&["rm", &removed]).unwrap();
    publisher.kill();
    holder.start_daemon().unwrap();
    holder.call(&["rm", &dropped]).unwrap();
    holder.stop().unwrap();
    publisher.start_daemon().unwrap();
    holder.start_daemon().unwrap();
    holder.call(&["connect", &publisher.address().unwrap()]).unwrap();
    wait_for_value(&holder, &["list"], "/0", Value::Null);
    wait_for_value(&publisher, &["replicas", &dropped], "/0/missing", 1);
}

#[test]
fn an_allowance_counts_the_blocks_of_two_versions_once() {
    let (publisher, holder) = start_pair(&[]);
    let from = id(&publisher);
    holder.call(&["lease", "allow", &from, "4MiB"]).unwrap();
    add(&publisher, 3 * MIB, 1);
    fs::write(publisher.file("notes"), "more").unwrap();
    publisher.call(&["add", "file", "notes", "--cache-rf", "1"]).unwrap();
    let listed = &holder.call(&["lease", "list"]).unwrap()["publishers"][0];
    assert_eq!(
        (listed["leases"].as_array().unwrap().len(), listed["stored"].as_u64().unwrap() >> 20),
        (2, 3)
    );
    fs::write(publisher.file("other"), random_bytes(2 * MIB, 4)).unwrap();
    publisher.call(&["add", "other", "--cache-rf", "1", "--attempts", "0"]).unwrap_err().assert_code(6);
    holder.call(&["lease", "allow", &from, "1KiB"]).unwrap();
    wait_for_value(&publisher, &["replicas"], "/2/missing", 1);
    // No withdrawal would reach a copy without a lease.
    assert_eq!(holder.call(&["list"]).unwrap(), serde_json::json!([]));
}

#[test]
fn a_named_node_stores_more_than_a_quarter_of_the_capacity_and_it_is_not_evicted() {
    let (publisher, holder) = start_pair(&["--capacity", "16MiB"]);
    let root = add(&publisher, 5 * MIB, 1);
    for seed in 10..14 {
        let name = format!("download{seed}");
        fs::write(publisher.file(&name), random_bytes(4 * MIB, seed)).unwrap();
        let added = publisher.call(&["add", &name, "--cache-rf", "0"]).unwrap();
        holder.call(&["get", added["root"].as_str().unwrap(), "--keep-only"]).unwrap();
    }
    let listed = holder.call(&["list"]).unwrap();
    let roots = listed.as_array().unwrap();
    assert!(roots.len() < 5 && roots.iter().any(|found| found["root"] == root.as_str()), "{listed}");
}

#[test]
fn what_is_left_of_a_copy_with_a_denied_file_is_closed_to_named_nodes() {
    let (mut publisher, holder) = start_pair(&[]);
    let reader = Node::start(&[]).unwrap();
    for (seed, name) in (1..).zip(["denied", "first", "second"]) {
        fs::write(publisher.file(name), random_bytes(1000, seed)).unwrap();
    }
    let added = publisher.call(&["add", "denied", "first", "second", "--cache-rf", "1"]).unwrap();
    let [denied, first, second] = [0, 1, 2].map(|index| added["entries"][index]["cid"].as_str().unwrap());
    publisher.kill();
    let address = holder.address().unwrap();
    let get = |cid| reader.call(&["get", cid, "--keep-only", "--peer", &address, "--timeout", "2s"]);
    get(first).unwrap();
    holder.call(&["deny", denied]).unwrap();
    wait_for_value(&holder, &["lease", "list"], "/publishers/0/leases/0", Value::Null);
    get(second).unwrap_err();
}

#[test]
fn any_new_price_reaches_all_copies_and_ends_the_leases_that_it_undercuts() {
    let (publisher, holder) = start_pair(&[]);
    let root = add(&publisher, 1000, 1);
    let [second, onward] =
        [(); 2].map(|()| Node::start(&["--bootstrap", &holder.address().unwrap()]).unwrap());
    holder.wait_for_peer(&onward).unwrap();
    holder.call(&["connect", &second.address().unwrap()]).unwrap();
    holder.call(&["dispatch", &root, "--cache-rf", "1", "--peers", &id(&onward)]).unwrap();
    publisher.call(&["add", "file", "--price", "0.9 FIL/GiB"]).unwrap();
    for node in [&holder, &onward] {
        wait_for_value(node, &["price", "show", &root], "/price", "0.9 FIL/GiB");
    }
    fs::copy(publisher.file("file"), second.file("file")).unwrap();
    second
        .call(&["add", "file", "--price", "0.5 FIL/GiB", "--cache-rf", "1", "--peers", &id(&holder)])
        .unwrap();
    publisher.call(&["price", "unset", &root]).unwrap();
    assert_eq!(holder.call(&["price", "show", &root]).unwrap()["price"], "0 FIL/GiB");
    wait_for_value(&second, &["replicas", &root], "/0/missing", 1);
}

#[test]
fn a_stranger_gets_a_lease_only_up_to_the_price_of_the_holder() {
    let holder = Node::start(&["--price", "1 FIL/GiB"]).unwrap();
    let stranger = Node::start(&["--bootstrap", &holder.address().unwrap()]).unwrap();
    stranger.wait_for_peer(&holder).unwrap();
    fs::write(stranger.file("file"), random_bytes(1000, 1)).unwrap();
    let send = |price| {
        let to = ["--cache-rf", "1", "--attempts", "0", "--peers", &id(&holder)];
        stranger.call(&[&["add", "file", "--price", price][..], &to].concat())
    };
    let count = || holder.call(&["list"]).unwrap().as_array().unwrap().len();
    drop(send("9 FIL/GiB"));
    assert_eq!(count(), 0);
    let root = send("1 FIL/GiB").unwrap()["root"].as_str().unwrap().to_owned();
    assert_eq!(count(), 1);
    stranger.call(&["price", "set", &root, "9 FIL/GiB"]).unwrap();
    wait_for_value(&holder, &["list"], "/0", Value::Null);
}

#[test]
fn the_owner_decides_the_price_of_its_own_files_although_they_have_come_as_a_copy() {
    let (publisher, holder) = start_pair(&[]);
    for node in [&publisher, &holder] {
        fs::write(node.file("file"), random_bytes(1000, 1)).unwrap();
    }
    let added = publisher.call(&["add", "file", "--price", "9 FIL/GiB", "--cache-rf", "1"]).unwrap();
    let root = added["root"].as_str().unwrap();
    let price_after = |node: &Node, command: &[&str]| {
        node.call(command).unwrap();
        holder.call(&["price", "show", root]).unwrap()["price"].clone()
    };
    assert_eq!(price_after(&holder, &["add", "file", "--cache-rf", "0"]), "9 FIL/GiB");
    assert_eq!(price_after(&holder, &["add", "file", "--cache-rf", "0", "--price", "0"]), "0 FIL/GiB");
    assert_eq!(price_after(&publisher, &["price", "set", root, "10 FIL/GiB"]), "0 FIL/GiB");
    wait_for_value(&publisher, &["replicas", root], "/0/missing", 1);
}
