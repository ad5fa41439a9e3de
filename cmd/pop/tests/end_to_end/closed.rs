//! Nodes with the default `peer_access`: who gets their content and their disk space, and whom they contact.

use std::fs;

use pop_testkit::json::{atto_field, string_field};
use pop_testkit::{Node, http, random_bytes, wait_for};
use serde_json::Value;

use crate::MIB;
use crate::daemon::TIMEOUT;
use crate::members::{join, wait_for_members};

const GATEWAY: [&str; 4] = ["--gateway-listen", "127.0.0.1:0", "--gateway-serve", "full"];

fn start(flags: &[&str]) -> Node {
    let mut node = Node::new(flags).unwrap().closed();
    node.start_daemon().unwrap();
    node
}

/// Starts a node that names `other` as its bootstrap node. To `other`, it is a stranger.
fn start_beside(other: &Node, flags: &[&str]) -> Node {
    let node = start(&[&["--bootstrap", &other.address().unwrap()], flags].concat());
    node.wait_for_peer(other).unwrap();
    other.wait_for_peer(&node).unwrap();
    node
}

fn id(node: &Node) -> String {
    string_field(&node.call(&["id"]).unwrap(), "peer_id").unwrap()
}

fn count(node: &Node, command: &str) -> usize {
    node.call(&[command]).unwrap().as_array().unwrap().len()
}

/// Adds a file, and returns the result and the notes.
fn add(node: &Node, content: &[u8], options: &[&str]) -> (Value, String) {
    fs::write(node.file("file"), content).unwrap();
    let output = node.command(&[&["--json", "add", "file"], options].concat()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    (serde_json::from_slice(&output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
}

fn copies(added: &Value) -> usize {
    added["caches"].as_array().unwrap().len()
}

/// Publishes a file without copies, and returns the CIDs of its root and of the file.
fn publish(node: &Node, size: usize, seed: u64) -> [String; 2] {
    let (added, _) = add(node, &random_bytes(size, seed), &["--cache-rf", "0"]);
    [string_field(&added, "root").unwrap(), string_field(&added["entries"][0], "cid").unwrap()]
}

/// Lets a node fetch content from a provider that then stops. Returns the CIDs like [`publish`].
fn fetch_foreign(node: &Node, size: usize, seed: u64) -> [String; 2] {
    let provider = start(&[]);
    let cids = publish(&provider, size, seed);
    node.call(&["get", &cids[0], "--keep-only", "--peer", &provider.address().unwrap()]).unwrap();
    cids
}

fn can_get(client: &Node, provider: &Node, cid: &str) -> bool {
    let address = provider.address().unwrap();
    let got = client.call(&["get", cid, "--keep-only", "--timeout", "2s", "--peer", &address]);
    got.inspect_err(|error| drop(error.assert_code(4))).is_ok()
}

fn status(node: &Node, path: &str) -> u16 {
    http::get(node.gateway().unwrap(), &format!("/ipfs/{path}")).unwrap().head.status
}

#[test]
fn three_default_nodes_put_commit_get_import_and_pay() {
    let seller = start(&["--chain-listen", "127.0.0.1:0", "--price", "0.01 FIL/GiB"]);
    let joining = seller.flags_to_join().unwrap();
    let joining: Vec<&str> = joining.iter().map(String::as_str).collect();
    let buyer = start(&joining);
    // The third node knows only the buyer.
    let third = start_beside(&buyer, &joining[..4]);
    buyer.wait_for_peer(&seller).unwrap();
    let content = random_bytes(2 * MIB, 1);
    fs::write(seller.file("course"), &content).unwrap();
    seller.call(&["put", "course"]).unwrap();
    let root = string_field(&seller.call(&["commit"]).unwrap(), "root").unwrap();
    for node in [&buyer, &third] {
        seller.fund(node, "1 FIL").unwrap();
        let got = node.call(&["get", &format!("{root}/course"), "--max-price", "0.01 FIL/GiB"]).unwrap();
        assert!(atto_field(&got, "spent_atto").unwrap() > 0, "{got}");
        assert_eq!(got["providers"][0]["peer"], id(&seller), "a buyer passes nothing on");
        assert_eq!(fs::read(node.file("course")).unwrap(), content);
    }

    let [own, _] = publish(&third, MIB, 2);
    let archive = third.file("own.car");
    third.call(&["export", &own, "-o", archive.to_str().unwrap()]).unwrap();
    third.call(&["rm", &own]).unwrap();
    buyer.call(&["import", archive.to_str().unwrap()]).unwrap();
    let got = seller.call(&["get", &format!("{own}/file")]).unwrap();
    assert_eq!(atto_field(&got, "spent_atto").unwrap(), 0);
    assert_eq!(fs::read(seller.file("file")).unwrap(), random_bytes(MIB, 2));
}

#[test]
fn a_stranger_gets_what_is_published_and_nothing_that_was_fetched() {
    let node = start(&GATEWAY);
    let stranger = start_beside(&node, &[]);
    // Small content has a protocol of its own.
    for (seed, size) in [(1, 1000), (3, 2 * MIB)] {
        for cid in publish(&node, size, seed).iter().rev() {
            assert!(can_get(&stranger, &node, cid));
            assert_eq!(status(&node, &format!("{cid}?format=raw")), 200);
        }
        let fetched = fetch_foreign(&node, size, seed + 1);
        for cid in &fetched {
            assert!(!can_get(&stranger, &node, cid));
            assert_eq!(status(&node, &format!("{cid}?format=raw")), 404);
        }
        let listed = node.call(&["list"]).unwrap();
        let is_closed = |found: &Value| found["root"] == fetched[0] && found["published"] == false;
        assert!(listed.as_array().unwrap().iter().any(is_closed), "{listed}");
        node.call(&["pin", &fetched[0]]).unwrap();
        assert!(can_get(&stranger, &node, &fetched[1]));
        assert_eq!(status(&node, &fetched[1]), 200);
        assert_eq!(node.call(&["unpin", &fetched[0]]).unwrap()["published"], false);
        assert_eq!(status(&node, &fetched[1]), 404);
    }
}

#[test]
fn what_was_fetched_gets_a_public_ticket_only_on_request() {
    let node = start(&[]);
    let stranger = start_beside(&node, &[]);
    let [[first, _], [second, _]] = [1, 2].map(|seed| fetch_foreign(&node, 1000, seed));
    node.call(&["share", &first]).unwrap();
    node.call(&["share", &second, "--public"]).unwrap();
    assert_eq!([first, second].map(|root| can_get(&stranger, &node, &root)), [false, true]);
}

#[test]
fn the_receiver_of_a_private_ticket_passes_it_on_only_after_sharing_it() {
    let sender = start(&[]);
    let receiver = start(&[]);
    let stranger = start_beside(&receiver, &[]);
    fs::write(sender.file("letter"), "text").unwrap();
    let shared = sender.call(&["share", "letter"]).unwrap();
    let ticket = string_field(&shared, "ticket").unwrap();
    receiver.call(&["get", &ticket, "--keep-only"]).unwrap();
    drop(sender);
    let address = receiver.address().unwrap();
    let get = ["get", &ticket, "--keep-only", "--timeout", "2s", "--peer", &address];
    stranger.call(&get).unwrap_err();
    receiver.call(&["share", &string_field(&shared, "root").unwrap()]).unwrap();
    stranger.call(&get).unwrap();
}

#[test]
fn the_files_of_a_site_do_not_go_to_a_stranger() {
    let node = start(&GATEWAY);
    fs::create_dir(node.file("site")).unwrap();
    fs::write(node.file("site/index.html"), "page").unwrap();
    node.call(&["site", "deploy", "a.test", "site"]).unwrap();
    let stranger = start_beside(&node, &[]);
    let listed = node.call(&["list"]).unwrap();
    assert_ne!(listed[0], Value::Null);
    for found in listed.as_array().unwrap() {
        let root = found["root"].as_str().unwrap();
        if found["pinned"] == true {
            assert_eq!(node.call(&["pin", root]).unwrap()["published"], false);
        }
        assert!(!can_get(&stranger, &node, root), "{found}");
    }
}

#[test]
fn a_restored_node_serves_what_was_published_and_no_site_by_cid() {
    let node = start(&GATEWAY);
    fs::create_dir(node.file("site")).unwrap();
    fs::write(node.file("site/index.html"), "page").unwrap();
    node.call(&["site", "deploy", "a.test", "site"]).unwrap();
    let listed = node.call(&["list"]).unwrap();
    let bundle = listed.as_array().unwrap().iter().find(|found| found["pinned"] == true).unwrap();
    let page = format!("{}/a.test/index.html", string_field(bundle, "root").unwrap());
    let [root, _] = publish(&node, 1000, 1);
    let [file, passphrase] = ["backup", "passphrase"].map(|name| node.file(name).display().to_string());
    fs::write(&passphrase, "a passphrase that is long enough").unwrap();
    node.call(&["backup", &file, "--passphrase-file", &passphrase]).unwrap();

    let mut restored = Node::new(&GATEWAY).unwrap().closed();
    restored.call(&["restore", &file, "--passphrase-file", &passphrase]).unwrap();
    restored.start_daemon().unwrap();
    let is_served = || Ok((status(&restored, &format!("{root}/file")) == 200).then_some(()));
    wait_for("the published root", TIMEOUT, is_served).unwrap();
    assert_eq!(status(&restored, &page), 404);
}

#[test]
fn a_restriction_applies_at_once() {
    let node = start(&GATEWAY);
    let stranger = start_beside(&node, &[]);
    let [[_, first], [_, second]] = [1, 2].map(|seed| fetch_foreign(&node, 1000, seed));
    node.call(&["config", "set", "peer_access", "all"]).unwrap();
    assert!(can_get(&stranger, &node, &first));
    // The second response is a prepared one.
    assert_eq!([status(&node, &second), status(&node, &second)], [200, 200]);
    assert_eq!(copies(&add(&stranger, b"first copy", &[]).0), 1);

    node.call(&["config", "set", "peer_access", "named"]).unwrap();
    assert!(!can_get(&stranger, &node, &second));
    assert_eq!(status(&node, &second), 404);
    assert_eq!(copies(&add(&stranger, b"second copy", &[]).0), 0);
    let doctor = node.command(&["doctor"]).output().unwrap();
    assert!(String::from_utf8(doctor.stdout).unwrap().contains("because peer_access is named: 1"));
}

#[test]
fn a_job_without_clients_is_refused_and_a_stored_one_is_named() {
    let node = start(&GATEWAY);
    let mirror = ["zone", "add", "r.example", "--kind", "oci", "--origin", "http://127.0.0.1:1"];
    let jobs = [&mirror[..], &["config", "set", "gateway_fetch", "free"]];
    for job in jobs {
        assert!(node.call(job).unwrap_err().assert_code(2).contains("would have no clients"));
    }
    assert_eq!(node.call(&["config", "show", "gateway_fetch"]).unwrap()["gateway_fetch"], "off");
    node.call(&["config", "add", "gateway_fetch_for", "127.0.0.1"]).unwrap();
    for job in jobs {
        node.call(job).unwrap();
    }
    let ask = || http::get(node.gateway().unwrap(), "/v2/").unwrap();
    assert_eq!(ask().head.status, 200);
    node.call(&["config", "unset", "gateway_fetch_for"]).unwrap();
    assert!(node.call(&["reload"]).unwrap_err().assert_code(2).contains("has no clients"));
    let refused = ask();
    assert_eq!(refused.head.status, 403);
    assert!(String::from_utf8_lossy(&refused.body).contains("pop config add gateway_fetch_for 127.0.0.1"));
    let doctor = String::from_utf8(node.command(&["--json", "doctor"]).output().unwrap().stdout).unwrap();
    for job in ["the mirror r.example", "gateway_fetch"] {
        assert!(doctor.contains(&format!("{job} has no clients")), "{doctor}");
    }
}

#[test]
fn a_gateway_gives_what_it_has_fetched_to_the_clients_that_may_fetch() {
    let provider = start(&[]);
    let node = start_beside(&provider, &GATEWAY);
    let [_, file] = publish(&provider, 1000, 1);
    node.call(&["config", "set", "gateway_fetch_for", "127.0.0.1"]).unwrap();
    node.call(&["config", "set", "gateway_fetch", "free"]).unwrap();
    assert_eq!(status(&node, &file), 200);
    drop(provider);
    assert_eq!([status(&node, &file), status(&node, &file)], [200, 200]);
    node.call(&["config", "set", "gateway_timeout", "1s"]).unwrap();
    let missing = status(&node, crate::UNKNOWN);
    for cid in fetch_foreign(&node, 1000, 2) {
        assert_eq!(status(&node, &format!("{cid}?format=raw")), missing, "the owner has fetched it");
    }
    node.call(&["config", "set", "gateway_fetch_for", "192.0.2.1/32"]).unwrap();
    assert_eq!(status(&node, &file), 404);
}

#[test]
fn a_gateway_serves_what_a_member_has_published_and_not_what_it_has_fetched() {
    let node = start(&GATEWAY);
    let member = join(&node, "second", &["--peer-access", "named"]);
    wait_for_members(&node, 2);
    let [_, published] = publish(&member, 1000, 1);
    let [_, fetched] = fetch_foreign(&member, 1000, 2);
    assert_eq!([status(&node, &published), status(&node, &published)], [200, 200]);
    assert_eq!(status(&node, &fetched), 404);
    drop(member);
    assert_eq!(status(&node, &published), 200);
}

#[test]
fn the_copy_of_a_member_stays_published_without_its_owner() {
    let node = start(&GATEWAY);
    let owner = join(&node, "second", &["--peer-access", "named"]);
    wait_for_members(&node, 2);
    owner.wait_for_peer(&node).unwrap();
    let (added, _) = add(&owner, b"content", &[]);
    assert_eq!(copies(&added), 1);
    drop(owner);
    let root = string_field(&added, "root").unwrap();
    assert_eq!(status(&node, &format!("{root}/file")), 200);
    assert!(can_get(&start(&[]), &node, &root));
}

#[test]
fn the_copy_of_a_member_closes_when_its_owner_removes_or_sells_the_root() {
    let node = start(&GATEWAY);
    let owner = join(&node, "second", &["--peer-access", "named"]);
    wait_for_members(&node, 2);
    owner.wait_for_peer(&node).unwrap();
    let [removed, sold] =
        ["removed", "sold"].map(|text| string_field(&add(&owner, text.as_bytes(), &[]).0, "root").unwrap());
    let page = |root: &str| status(&node, &format!("{root}/file"));
    let wait_until_closed =
        |root: &str| wait_for("404", TIMEOUT, || Ok((page(root) == 404).then_some(()))).unwrap();
    assert_eq!([page(&removed), page(&sold)], [200, 200]);
    owner.call(&["rm", &removed]).unwrap();
    wait_until_closed(&removed);
    assert_eq!(page(&sold), 200);
    owner.call(&["config", "set", "price", "0.01 FIL/GiB"]).unwrap();
    wait_until_closed(&sold);
}

#[test]
fn a_member_without_a_price_does_not_give_away_what_another_one_sells() {
    let node = start(&GATEWAY);
    let seller = join(&node, "second", &["--peer-access", "named", "--price", "0.01 FIL/GiB"]);
    wait_for_members(&node, 2);
    seller.wait_for_peer(&node).unwrap();
    // A holder sells its copy at the price of the lease.
    for (content, count, refusal) in [("without a copy", 0, 404), ("with a copy", 1, 402)] {
        let (added, _) = add(&seller, content.as_bytes(), &["--cache-rf", &count.to_string()]);
        assert_eq!(copies(&added), count);
        assert_eq!(status(&node, &format!("{}/file", string_field(&added, "root").unwrap())), refusal);
    }
}

#[test]
fn a_removed_member_is_a_stranger_even_if_it_is_named() {
    let node = start(&[]);
    let member = join(&node, "second", &[]);
    wait_for_members(&node, 2);
    node.call(&["connect", &member.address().unwrap()]).unwrap();
    let [[first, _], [second, _]] = [1, 2].map(|seed| fetch_foreign(&node, 1000, seed));
    assert!(can_get(&member, &node, &first));
    node.call(&["cluster", "remove", "second"]).unwrap();
    assert!(!can_get(&member, &node, &second));
}

#[test]
fn copies_need_connect_on_both_sides_until_disconnect() {
    let mut keeper = start(&[]);
    let mut owner = start(&[]);
    owner.call(&["connect", &keeper.address().unwrap()]).unwrap();
    owner.wait_for_peer(&keeper).unwrap();
    let owner_id = id(&owner);
    let (added, notes) = add(&owner, b"refused", &[]);
    assert_eq!((copies(&added), count(&keeper, "list")), (0, 0));
    assert!(notes.contains(&format!("on that node, run: pop connect {owner_id}")), "{notes}");
    assert_eq!(copies(&add(&keeper, b"not named", &["--peers", &owner_id]).0), 0);

    keeper.call(&["connect", &owner_id]).unwrap();
    for node in [&mut keeper, &mut owner] {
        node.stop().unwrap();
        node.start_daemon().unwrap();
    }
    owner.wait_for_peer(&keeper).unwrap();
    assert_eq!(copies(&add(&owner, b"accepted", &[]).0), 1);

    keeper.call(&["disconnect", &owner_id]).unwrap();
    keeper.stop().unwrap();
    keeper.start_daemon().unwrap();
    keeper.call(&["disconnect", &owner_id]).unwrap_err().assert_code(4);
    owner.call(&["connect", &keeper.address().unwrap()]).unwrap();
    owner.wait_for_peer(&keeper).unwrap();
    assert_eq!(copies(&add(&owner, b"refused again", &[]).0), 0);
}

#[test]
fn a_node_with_a_price_sends_copies_only_if_their_number_is_given() {
    let cache = start(&["--peer-access", "all", "--price", "0.01 FIL/GiB"]);
    let seller = start_beside(&cache, &["--price", "0.01 FIL/GiB"]);
    let (added, notes) = add(&seller, b"for sale", &[]);
    assert_eq!((&added["requested"], count(&cache, "list")), (&0.into(), 0));
    assert!(notes.contains("--cache-rf 2"), "{notes}");
    let root = string_field(&added, "root").unwrap();
    seller.call(&["dispatch", &root]).unwrap_err().assert_code(6);
    assert_eq!(copies(&seller.call(&["dispatch", &root, "--cache-rf", "1"]).unwrap()), 1);
    seller.call(&["disconnect", &id(&cache)]).unwrap_err().assert_code(6);
}

#[test]
fn a_relay_that_takes_copies_gets_none_until_connect_names_it() {
    let relay = start(&["--relay", "on", "--peer-access", "all"]);
    let owner = start_beside(&relay, &[]);
    assert_eq!(copies(&add(&owner, b"content", &[]).0), 0);
    owner.call(&["add", "file", "--cache-rf", "1", "--peers", &id(&relay)]).unwrap_err();
    assert_eq!(count(&relay, "list"), 0);
    owner.call(&["connect", &relay.address().unwrap()]).unwrap();
    assert_eq!(copies(&add(&owner, b"named", &[]).0), 1);
}

#[test]
fn a_relay_and_its_other_users_get_no_copies_and_are_not_contacted() {
    let relay = Node::new(&[]).unwrap();
    let _running = relay.spawn(&["relay", "--listen", "/ip4/127.0.0.1/tcp/0"]).unwrap();
    wait_for("the relay", TIMEOUT, || Ok(relay.address().ok())).unwrap();
    let other = start_beside(&relay, &[]);
    let owner = start_beside(&relay, &[]);
    let (added, _) = add(&owner, b"content", &[]);
    owner.call(&["dispatch", added["root"].as_str().unwrap(), "--cache-rf", "1"]).unwrap_err().assert_code(6);
    assert_eq!([copies(&added), count(&relay, "list"), count(&other, "list")], [0, 0, 0]);
    // A search asks the routing table, in which the relay has the other user.
    owner.call(&["get", crate::UNKNOWN, "--timeout", "3s"]).unwrap_err().assert_code(4);
    assert_eq!([count(&owner, "peers"), count(&other, "peers")], [1, 1]);
    other.call(&["get", added["root"].as_str().unwrap(), "--keep-only"]).unwrap();
}
