//! Following a publisher's name or site.

use std::fs;
use std::time::Duration;

use pop_testkit::{Node, random_bytes, wait_for};
use serde_json::Value;

use crate::MIB;

/// Starts a node with the default `peer_access`.
fn start() -> Node {
    let mut node = Node::new(&[]).unwrap().closed();
    node.start_daemon().unwrap();
    node
}

/// Writes a file into the folder `data`, and publishes the folder under that name.
fn publish(publisher: &Node, file: &str, content: &[u8], flags: &[&str]) -> Value {
    fs::create_dir_all(publisher.file("data")).unwrap();
    fs::write(publisher.file("data").join(file), content).unwrap();
    publisher.call(&[&["add", "data", "--name", "data"], flags].concat()).unwrap()
}

/// Follows the invitation in the result of a command.
fn follow(follower: &Node, invited: &Value, space: &str) -> Value {
    follower.call(&["follow", invited["invitation"].as_str().unwrap(), "--space", space]).unwrap()
}

/// Waits until the only followed name has this state and complete root.
fn wait_for_state(follower: &Node, state: &str, root: &Value) -> Value {
    wait_for(state, Duration::from_secs(60), || {
        let entry = follower.call(&["follow", "list"])?["follows"][0].clone();
        Ok((entry["state"] == state && entry["root"] == *root).then_some(entry))
    })
    .unwrap()
}

fn stored_roots(node: &Node) -> Vec<Value> {
    node.call(&["list"]).unwrap().as_array().unwrap().iter().map(|stored| stored["root"].clone()).collect()
}

#[test]
fn a_follower_keeps_the_latest_version_that_fits_through_restarts() {
    let mut publisher = start();
    let mut follower = start();
    let first = publish(&publisher, "large", &random_bytes(MIB, 1), &["--invite"]);
    assert_eq!(follow(&follower, &first, "2MiB")["root"], first["root"]);

    follower.stop().unwrap();
    follower.start_daemon().unwrap();
    assert_eq!(follow(&follower, &first, "2MiB")["received"], 0);
    publisher.stop().unwrap();
    publisher.start_daemon().unwrap();
    let second = publish(&publisher, "note", b"new", &[]);
    let entry = wait_for_state(&follower, "complete", &second["root"]);
    assert!(entry["received"].as_u64().unwrap() < 10_000, "{entry}");
    assert_eq!(stored_roots(&follower), [second["root"].clone()]);
    let listed = wait_for("the follower's copy", Duration::from_secs(60), || {
        Ok(publisher.call(&["replicas", "data"]).ok())
    });
    assert_eq!(listed.unwrap()[0]["root"], second["root"]);

    let third = publish(&publisher, "larger", &random_bytes(2 * MIB, 2), &[]);
    assert_eq!(wait_for_state(&follower, "too_large", &second["root"])["latest"], third["root"]);
    let diagnosis = follower.call(&["doctor"]).unwrap_or_else(|error| error.json).to_string();
    assert!(diagnosis.contains("lacks the latest version of data"), "{diagnosis}");
    let invitation = first["invitation"].as_str().unwrap();
    follower.call(&["follow", invitation, "--space", "2MiB"]).unwrap_err().assert_code(6);
    assert_eq!(follow(&follower, &first, "4MiB")["root"], third["root"]);

    let followers =
        || publisher.call(&["community", "list"]).unwrap()[0]["followers"].as_array().unwrap().len();
    assert_eq!(followers(), 1);
    follower.call(&["follow", "rm", "data"]).unwrap();
    assert!(stored_roots(&follower).is_empty());
    assert_eq!(followers(), 0);
    follower.call(&["follow", "rm", "data"]).unwrap_err().assert_code(4);
}

#[test]
fn a_late_follower_gets_the_latest_version_while_the_publisher_is_off() {
    let mut publisher = start();
    let [early, late] = [start(), start()];
    follow(&early, &publish(&publisher, "a", b"one", &["--invite"]), "1MiB");
    let second = publish(&publisher, "a", b"two", &["--invite"]);
    wait_for_state(&early, "complete", &second["root"]);
    publisher.stop().unwrap();

    let entry = follow(&late, &second, "1MiB");
    assert_eq!(entry["root"], second["root"]);
    let resolved = late.call(&["name", "resolve", entry["ipns_name"].as_str().unwrap()]).unwrap();
    assert_eq!(resolved["path"], format!("/ipfs/{}", second["root"].as_str().unwrap()));
}

#[test]
fn an_invitation_gives_no_space_at_the_publisher_and_ends_with_its_name() {
    let [publisher, follower] = [start(), start()];
    let added = publish(&publisher, "a", b"one", &["--invite"]);
    follow(&follower, &added, "1MiB");
    follower.call(&["connect", &publisher.address().unwrap()]).unwrap();
    fs::write(follower.file("own"), "of the follower").unwrap();
    // Whether the command fails for the missing copy is not the point.
    let _ = follower.call(&["add", "own", "--cache-rf", "1"]);
    assert_eq!(stored_roots(&publisher), [added["root"].clone()]);

    publisher.call(&["name", "remove", "data"]).unwrap();
    wait_for_state(&follower, "ended", &Value::Null);
    assert!(!stored_roots(&follower).contains(&added["root"]));
}

#[test]
fn a_site_is_followed_only_while_it_is_public() {
    let [publisher, follower] = [start(), start()];
    fs::create_dir(publisher.file("dist")).unwrap();
    fs::write(publisher.file("dist/index.html"), "<h1>Hello</h1>").unwrap();
    publisher.call(&["site", "deploy", "www.example", "dist"]).unwrap();
    let invited = publisher.call(&["community", "invite", "www.example"]).unwrap();
    assert_eq!(follow(&follower, &invited, "1MiB")["state"], "complete");

    publisher.call(&["access", "add", "www.example", "/*", "--allow", "192.0.2.1"]).unwrap();
    wait_for_state(&follower, "ended", &Value::Null);
    assert!(stored_roots(&follower).is_empty());
    publisher.call(&["community", "invite", "www.example"]).unwrap_err().assert_code(6);
}

#[test]
fn a_forgotten_price_stops_a_new_version_and_a_root_with_the_same_files() {
    let publisher = start();
    let first = publish(&publisher, "a", b"lesson one", &["--invite", "--price", "0.01 FIL/GiB"]);
    let message = publisher.call(&["add", "data", "--name", "other"]).unwrap_err().assert_code(6);
    assert!(message.contains("has its own price"), "{message}");
    // This version shares nothing with the first one.
    fs::write(publisher.file("data/a"), "two").unwrap();
    let message = publisher.call(&["add", "data", "--name", "data"]).unwrap_err().assert_code(6);
    assert!(message.contains("costs 0.01 FIL/GiB"), "{message}");
    assert_eq!(stored_roots(&publisher), [first["root"].clone()]);

    publish(&publisher, "a", b"two", &["--price", "0"]);
    let third = publish(&publisher, "a", b"three", &[]);
    assert!(stored_roots(&publisher).contains(&third["root"]));
}

#[test]
fn a_later_price_is_announced_before_the_command_returns() {
    let mut publisher = start();
    let follower = start();
    let added = publish(&publisher, "a", b"one", &["--invite"]);
    let root = added["root"].as_str().unwrap();
    follow(&follower, &added, "1MiB");
    publisher.call(&["price", "set", root, "0.01 FIL/GiB"]).unwrap();
    // This asks the publisher, so the stop cannot overtake the announcement.
    follow(&follower, &added, "1MiB");
    publisher.stop().unwrap();
    wait_for("the price at the follower", Duration::from_secs(60), || {
        let shown = follower.call(&["price", "show", root])?;
        Ok((shown["price"] == "0.01 FIL/GiB").then_some(()))
    })
    .unwrap();
}

#[test]
fn a_version_with_a_denied_file_is_reported_and_the_next_one_is_fetched() {
    let [publisher, follower] = [start(), start()];
    let first = publish(&publisher, "a", b"one", &["--invite"]);
    follow(&follower, &first, "1MiB");
    let content = random_bytes(1000, 1);
    let denied = pop_dag::Block::of(pop_dag::Codec::Raw, content.clone().into()).cid().to_string();
    follower.call(&["deny", &denied]).unwrap();
    publish(&publisher, "b", &content, &[]);
    wait_for_state(&follower, "fetching", &first["root"]);
    let invitation = first["invitation"].as_str().unwrap();
    let message = follower.call(&["follow", invitation, "--space", "1MiB"]).unwrap_err().assert_code(6);
    assert!(message.contains("deny list"), "{message}");
    assert_eq!(stored_roots(&follower), [first["root"].clone()]);

    let third = publish(&publisher, "b", b"accepted", &[]);
    wait_for_state(&follower, "complete", &third["root"]);
}

#[test]
fn a_smaller_space_or_allowance_never_leaves_a_follower_complete_without_its_copy() {
    let [publisher, follower] = [start(), start()];
    let added = publish(&publisher, "a", &random_bytes(10_000, 1), &["--invite"]);
    let invitation = added["invitation"].as_str().unwrap();
    let entry = follow(&follower, &added, "1MiB");
    let message = follower.call(&["follow", invitation, "--space", "1KiB"]).unwrap_err().assert_code(6);
    assert!(message.contains("exceeds that space"), "{message}");
    assert_eq!(follower.call(&["follow", "list"]).unwrap()["follows"][0]["space"], entry["space"]);

    let peer = entry["publisher"].as_str().unwrap();
    follower.call(&["lease", "rm", peer]).unwrap();
    assert_eq!(follower.call(&["follow", "list"]).unwrap()["follows"][0]["state"], "fetching");
    let message = follower.call(&["follow", invitation, "--space", "1MiB"]).unwrap_err().assert_code(6);
    assert!(message.contains("allowance"), "{message}");
    assert!(stored_roots(&follower).is_empty());

    follower.call(&["lease", "allow", peer, "--default"]).unwrap();
    assert_eq!(follow(&follower, &added, "1MiB")["root"], added["root"]);
}

#[test]
fn a_damaged_invitation_creates_no_node() {
    let node = Node::new(&[]).unwrap();
    node.call(&["follow", "popfollow1aebagbafqb", "--space", "1MiB"]).unwrap_err().assert_code(2);
    assert!(!node.repo().join("keystore").exists());
}

#[test]
fn the_price_of_an_older_version_reaches_its_follower_also_after_an_absence() {
    let publisher = start();
    let mut follower = start();
    let first = publish(&publisher, "a", b"the first version", &["--invite"]);
    let root = first["root"].as_str().unwrap();
    follow(&follower, &first, "1MiB");
    wait_for("the follower's copy", Duration::from_secs(60), || Ok(publisher.call(&["replicas", root]).ok()))
        .unwrap();
    let second = publish(&publisher, "large", &random_bytes(2 * MIB, 1), &[]);
    wait_for_state(&follower, "too_large", &first["root"]);
    // It has the file of the first version too.
    publisher.call(&["price", "set", second["root"].as_str().unwrap(), "0 FIL/GiB"]).unwrap();
    publisher.call(&["price", "set", root, "0.01 FIL/GiB"]).unwrap();
    assert_eq!(follower.call(&["price", "show", root]).unwrap()["price"], "0.01 FIL/GiB");

    follower.stop().unwrap();
    publisher.call(&["price", "set", root, "0.02 FIL/GiB"]).unwrap();
    follower.start_daemon().unwrap();
    wait_for("the price at the follower", Duration::from_secs(60), || {
        Ok((follower.call(&["price", "show", root])?["price"] == "0.02 FIL/GiB").then_some(()))
    })
    .unwrap();
}

/// Deploys a page and a further file as a site.
fn deploy(publisher: &Node, site: &str, text: &str) {
    fs::create_dir_all(publisher.file("site")).unwrap();
    fs::write(publisher.file("site/index.html"), text).unwrap();
    fs::write(publisher.file("site/other.bin"), random_bytes(1000, 7)).unwrap();
    publisher.call(&["site", "deploy", site, "site"]).unwrap();
}

#[test]
fn the_followers_of_a_site_stay_through_a_rename_and_its_denied_file_stops_no_other_name() {
    let [publisher, follower] = [start(), start()];
    deploy(&publisher, "old.example.org", "one");
    follow(&follower, &publisher.call(&["community", "invite", "old.example.org"]).unwrap(), "1MiB");
    publisher.call(&["host", "rename", "old.example.org", "new.example.org"]).unwrap();
    deploy(&publisher, "new.example.org", "two");
    let own = publisher.call(&["community", "list"]).unwrap()[0].clone();
    assert_eq!(own["site"], "new.example.org");
    wait_for_state(&follower, "complete", &own["root"]);

    publisher.call(&["deny", &format!("{}/other.bin", own["root"].as_str().unwrap())]).unwrap();
    assert!(publish(&publisher, "a", b"one", &["--invite"])["invitation"].is_string());
    publisher.call(&["name", "remove", "data"]).unwrap();
}

#[test]
fn a_copy_keeps_its_floor_after_it_was_passed_on_or_private() {
    let [publisher, middle, last] = [start(), start(), start()];
    let priced = ["--price", "5 FIL/GiB", "--invite"];
    let first = publish(&publisher, "a", &random_bytes(1000, 1), &priced);
    let root = first["root"].as_str().unwrap();
    follow(&middle, &first, "1MiB");
    middle.call(&["name", "publish", root, "--key", "mine"]).unwrap();
    follow(&last, &middle.call(&["community", "invite", "mine"]).unwrap(), "1MiB");
    let second = publish(&publisher, "a", &random_bytes(1000, 2), &priced);
    wait_for_state(&middle, "complete", &second["root"]);
    follow(&last, &middle.call(&["community", "invite", "data"]).unwrap(), "1MiB");
    let price = || last.call(&["price", "show", root]).unwrap()["price"].clone();
    middle.call(&["community", "list"]).unwrap();
    assert_eq!(price(), "5 FIL/GiB");
    last.call(&["share", root, "--private"]).unwrap();
    last.call(&["follow", "rm", "mine"]).unwrap();
    last.call(&["share", root, "--public"]).unwrap();
    assert_eq!(price(), "5 FIL/GiB");
}

#[test]
fn a_root_that_has_lost_a_denied_file_can_change_its_audience_and_be_restored() {
    let node = start();
    publish(&node, "good", &random_bytes(1000, 1), &[]);
    let added = publish(&node, "bad", &random_bytes(1000, 2), &[]);
    let root = added["root"].as_str().unwrap();
    node.call(&["deny", &format!("{root}/data/bad")]).unwrap();
    node.call(&["share", root, "--private"]).unwrap();
    let listed = node.call(&["list"]).unwrap();
    assert!(listed.as_array().unwrap().iter().any(|row| row["root"] == root && row["private"] == true));
    node.call(&["share", root, "--public"]).unwrap();
    let restored = restore(&node);
    let get = || Ok(restored.call(&["get", &format!("{root}/data/good"), "-o", "out"]).ok());
    wait_for("the restored file", Duration::from_secs(60), get).unwrap();
    assert_eq!(fs::read(restored.file("out")).unwrap(), random_bytes(1000, 1));
}

/// Writes a backup of a node, and starts a new node from it.
fn restore(node: &Node) -> Node {
    let mut restored = back_up(node);
    restored.start_daemon().unwrap();
    restored
}

/// Returns a node that is restored from a backup, and does not run yet.
fn back_up(node: &Node) -> Node {
    fs::write(node.file("passphrase"), "a long passphrase").unwrap();
    let [backup, passphrase] = ["backup", "passphrase"].map(|name| node.file(name).display().to_string());
    node.call(&["backup", &backup, "--passphrase-file", &passphrase]).unwrap();
    let restored = Node::new(&[]).unwrap().with_repo("restored").closed();
    restored.call(&["restore", &backup, "--passphrase-file", &passphrase]).unwrap();
    restored
}

#[test]
fn a_restored_publisher_leaves_the_newer_version_until_its_owner_publishes() {
    let [mut publisher, follower] = [start(), start()];
    let first = publish(&publisher, "a", b"one", &["--invite"]);
    follow(&follower, &first, "1MiB");
    publisher.call(&["community", "list"]).unwrap();
    let mut restored = back_up(&publisher);
    let second = publish(&publisher, "a", b"two", &[]);
    wait_for_state(&follower, "complete", &second["root"]);
    publisher.stop().unwrap();
    restored.start_daemon().unwrap();
    restored.call(&["connect", &follower.address().unwrap()]).unwrap();
    let has_learned =
        || Ok((restored.call(&["community", "list"])?[0]["root"] == second["root"]).then_some(()));
    wait_for("the newer version", Duration::from_secs(60), has_learned).unwrap();
    let old = first["root"].as_str().unwrap();
    let publish_old = || {
        Ok(restored
            .call(&["get", old, "--keep-only"])
            .and_then(|_| restored.call(&["name", "publish", old, "--key", "data"]))
            .ok())
    };
    wait_for("the restored root", Duration::from_secs(60), publish_old).unwrap();
    wait_for_state(&follower, "complete", &first["root"]);
}
