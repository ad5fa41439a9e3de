//! Clusters whose members join with tickets: joining, removal, sites, and the name server.

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};

use pop_testkit::http::{self, HttpResponse};
use pop_testkit::{Node, random_bytes, wait_for};
use serde_json::{Value, json};

use crate::daemon::TIMEOUT;

pub(crate) const GATEWAY: [&str; 2] = ["--gateway-listen", "127.0.0.1:0"];
/// A gateway for which the test is a trusted proxy.
pub(crate) const BEHIND_PROXY: [&str; 4] =
    ["--gateway-listen", "127.0.0.1:0", "--gateway-proxies", "127.0.0.1"];

pub(crate) fn invite(member: &Node) -> String {
    member.call(&["cluster", "invite"]).unwrap()["ticket"].as_str().unwrap().to_owned()
}

/// Starts a node that joins the cluster of a member.
pub(crate) fn join(member: &Node, name: &str, flags: &[&str]) -> Node {
    let node = Node::start(flags).unwrap();
    assert_eq!(node.call(&["cluster", "join", &invite(member), "--name", name]).unwrap()["member"], name);
    node
}

/// Waits until a node is connected to this number of members, including itself, and they answer.
pub(crate) fn wait_for_members(node: &Node, count: usize) {
    let is_complete = |status: Value| {
        let connected =
            status["roster"].as_array().into_iter().flatten().filter(|member| member["connected"] == true);
        let answering =
            status["members"].as_array().unwrap().iter().filter(|member| !member["statistics"].is_null());
        connected.count() == count && answering.count() == count
    };
    wait_for("members", TIMEOUT, || Ok(is_complete(node.query("pop_cluster", &["cluster"])?).then_some(())))
        .unwrap();
}

pub(crate) fn deploy(node: &Node, site: &str, text: &str) -> Value {
    fs::create_dir_all(node.file("site")).unwrap();
    fs::write(node.file("site/index.html"), text).unwrap();
    node.call(&["site", "deploy", site, "site"]).unwrap()
}

pub(crate) fn page(node: &Node, site: &str) -> String {
    let (mut stream, mut bytes) = (TcpStream::connect(node.gateway().unwrap()).unwrap(), Vec::new());
    write!(stream, "GET / HTTP/1.1\r\nhost: {site}\r\nconnection: close\r\n\r\n").unwrap();
    stream.read_to_end(&mut bytes).unwrap();
    HttpResponse::parse(&bytes, false).unwrap().text()
}

pub(crate) fn refusal(node: &Node, args: &[&str]) -> String {
    node.call(args).unwrap_err().json["error"]["message"].as_str().unwrap().to_owned()
}

#[test]
fn members_keep_their_keys_find_each_other_and_serve_a_site_of_one_that_is_off() {
    let (eu, mut home) = (Node::start(&GATEWAY).unwrap(), Node::start(&[]).unwrap());
    let wallet = home.wallet_address().unwrap();
    deploy(&home, "early.example", "before the join");
    home.call(&["cluster", "join", &invite(&eu).to_uppercase(), "--name", "home"]).unwrap();
    let mut us = join(&eu, "us", &GATEWAY);
    wait_for_members(&home, 3);
    assert_eq!(deploy(&home, "a.example", "from home")["confirmed"].as_array().unwrap().len(), 2);
    assert_eq!([page(&eu, "early.example"), home.wallet_address().unwrap()], ["before the join", &wallet]);
    home.stop().unwrap();
    us.stop().unwrap();
    us.start_daemon().unwrap();
    wait_for_members(&us, 2);
    assert_eq!([page(&eu, "a.example"), page(&us, "a.example")], ["from home"; 2]);
    let findings = eu.call(&["doctor"]).unwrap_or_else(|error| error.json).to_string();
    assert!(findings.contains("the member home is not connected"), "{findings}");
}

#[test]
fn a_ticket_works_once_and_never_merges_two_clusters() {
    let ([first, second, third], other) =
        ([(); 3].map(|()| Node::start(&[]).unwrap()), Node::start(&[]).unwrap());
    let ticket = invite(&first);
    assert!(refusal(&first, &["cluster", "join", &ticket]).contains("made the ticket itself"));
    assert!(
        refusal(&second, &["cluster", "join", &ticket[..ticket.len() - 9]]).contains("incomplete ticket")
    );
    let name = second.call(&["cluster", "join", &ticket]).unwrap()["member"].clone();
    assert_eq!(second.call(&["cluster", "join", &ticket]).unwrap()["member"], name);
    assert!(refusal(&third, &["cluster", "join", &ticket]).contains("used already"));
    assert!(refusal(&second, &["cluster", "join", &invite(&other)]).contains("another cluster"));
    assert_eq!(
        [&third, &other].map(|node| node.call(&["cluster"]).unwrap()["members"].clone()),
        [json!([]), json!([])]
    );
}

#[test]
fn a_home_that_was_off_while_its_server_was_replaced_returns_with_a_ticket() {
    check_return_of_home(false);
}

#[test]
fn a_home_that_has_removed_its_replaced_server_returns_with_a_ticket() {
    check_return_of_home(true);
}

/// Replaces the server of a home that is off, and gives the home a ticket of the new one.
fn check_return_of_home(removes_server: bool) {
    let mut eu = Node::start(&[]).unwrap();
    let mut home = join(&eu, "home", &GATEWAY);
    let old = eu.call(&["cluster"]).unwrap()["roster"]
        .as_array()
        .unwrap()
        .iter()
        .find(|one| one["name"] != "home")
        .unwrap()["name"]
        .clone();
    let removal = ["cluster", "remove", old.as_str().unwrap(), "--force"];
    deploy(&eu, "a.example", "from eu");
    home.stop().unwrap();
    let us = join(&eu, "us", &GATEWAY);
    eu.stop().unwrap();
    us.call(&removal).unwrap();
    assert_eq!(deploy(&us, "b.example", "from us")["missing"], json!(["member home"]));
    home.start_daemon().unwrap();
    if removes_server {
        home.call(&removal).unwrap();
    }
    assert_eq!(home.call(&["cluster", "join", &invite(&us)]).unwrap()["member"], "home");
    wait_for_members(&home, 2);
    deploy(&home, "c.example", "from home");
    for node in [&home, &us] {
        let pages = || ["a.example", "b.example", "c.example"].map(|site| page(node, site));
        wait_for("all sites", TIMEOUT, || Ok((pages() == ["from eu", "from us", "from home"]).then_some(())))
            .unwrap();
    }
}

#[test]
fn users_that_a_cluster_has_removed_stay_on_a_node_that_joins_later() {
    let [server, home] = [(); 2].map(|()| Node::start(&GATEWAY).unwrap());
    let _us = join(&server, "us", &[]);
    let origin = format!("http://{}", server.gateway().unwrap());
    home.call(&["zone", "add", "a.example", "--origin", &origin, "--login"]).unwrap();
    deploy(&server, "a.example", "one");
    for node in [&home, &server] {
        node.call(&["access", "user", "add", "a.example", "ann"]).unwrap();
    }
    server.call(&["host", "rm", "a.example"]).unwrap();
    home.call(&["cluster", "join", &invite(&server)]).unwrap();
    let users = home.call(&["access", "user", "list", "a.example"]).unwrap().to_string();
    assert_eq!(users.matches("\"ann\"").count(), 1, "{users}");
}

#[test]
fn users_that_a_node_has_removed_before_it_joins_stay_in_the_cluster() {
    let [server, home] = [(); 2].map(|()| Node::start(&GATEWAY).unwrap());
    for node in [&server, &home] {
        deploy(node, "a.example", "one");
        node.call(&["site", "deploy", "a.example", "site", "--login"]).unwrap();
        node.call(&["access", "user", "add", "a.example", "ann"]).unwrap();
    }
    home.call(&["host", "rm", "a.example"]).unwrap();
    home.call(&["cluster", "join", &invite(&server)]).unwrap();
    for node in [&server, &home] {
        let users = node.call(&["access", "user", "list", "a.example"]).unwrap().to_string();
        assert_eq!(users.matches("\"ann\"").count(), 1, "{users}");
    }
}

#[test]
fn a_site_with_the_same_name_is_refused_and_its_removal_stays_on_the_node_that_joins() {
    let [server, mut home] = [(); 2].map(|()| Node::start(&GATEWAY).unwrap());
    deploy(&server, "a.example", "of the cluster");
    deploy(&home, "a.example", "of the home");
    let ticket = invite(&server);
    assert!(refusal(&home, &["cluster", "join", &ticket]).contains("a site a.example"));
    home.call(&["site", "rm", "a.example"]).unwrap();
    home.call(&["cluster", "join", &ticket]).unwrap();
    home.stop().unwrap();
    home.start_daemon().unwrap();
    wait_for_members(&home, 2);
    deploy(&home, "b.example", "after all other records");
    assert_eq!([page(&server, "a.example"), page(&home, "a.example")], ["of the cluster"; 2]);
}

#[test]
fn a_removed_member_gets_nothing_changes_nothing_and_cannot_return() {
    let eu = Node::start(&GATEWAY).unwrap();
    let (us, mut stolen) = (join(&eu, "us", &GATEWAY), join(&eu, "stolen", &GATEWAY));
    wait_for_members(&stolen, 3);
    deploy(&eu, "a.example", "one");
    stolen.stop().unwrap();
    assert_eq!(us.call(&["cluster", "remove", "stolen"]).unwrap()["missing"], json!([]));
    assert_eq!(deploy(&us, "a.example", "two")["missing"], json!([]));
    stolen.start_daemon().unwrap();
    wait_for("the news", TIMEOUT, || Ok((stolen.call(&["cluster"])?["removed"] == true).then_some(())))
        .unwrap();
    let findings = stolen.call(&["doctor"]).unwrap_or_else(|error| error.json).to_string();
    assert!(findings.contains("was removed") && !findings.contains("pop cluster remove"), "{findings}");
    assert_eq!(page(&stolen, "a.example"), "one");
    assert!(deploy(&stolen, "a.example", "defaced")["warnings"].to_string().contains("was removed"));
    assert!(refusal(&stolen, &["cluster", "join", &invite(&eu)]).contains("was removed"));
    assert_eq!([page(&eu, "a.example"), page(&us, "a.example")], ["two"; 2]);
    assert!(refusal(&us, &["cluster", "remove", "us"]).contains("cannot remove itself"));
}

#[test]
fn a_home_gets_advice_for_its_cluster_and_its_zone_keeps_its_name() {
    let https = ["--domains", "eu.example", "--tls-listen", "127.0.0.1:0"];
    let home = Node::start(&[]).unwrap();
    let mut eu = join(&home, "eu", &[&GATEWAY[..], &https].concat());
    home.call(&["zone", "add", "app.example", "--origin", "http://127.0.0.1:1", "--cluster"]).unwrap();
    deploy(&eu, "a.example", "one");
    let refused = eu.call(&["site", "deploy", "app.example", "site"]).unwrap_err().json.to_string();
    assert!(refused.contains("`pop zone rm app.example` on "), "{refused}");

    fs::write(home.file("passphrase"), "a long passphrase").unwrap();
    home.call(&["backup", "home.backup", "--passphrase-file", "passphrase"]).unwrap();
    let [backup, passphrase] =
        ["home.backup", "passphrase"].map(|name| home.file(name).display().to_string());
    let restored =
        Node::new(&[]).unwrap().call(&["restore", &backup, "--passphrase-file", &passphrase]).unwrap();
    assert!(restored["notes"].to_string().contains("repeat later removals"), "{restored}");

    eu.stop().unwrap();
    wait_for("the advice", TIMEOUT, || {
        let findings = home.call(&["doctor"]).unwrap_or_else(|error| error.json).to_string();
        Ok(findings.contains("that the other members of the cluster run").then_some(()))
    })
    .unwrap();
}

#[test]
fn the_members_of_a_seed_accept_a_node_that_one_of_them_has_invited() {
    let folder = tempfile::tempdir().unwrap();
    let seed = folder.path().join("seed");
    fs::write(&seed, random_bytes(32, 1)).unwrap();
    let flags = |ordinal| {
        [
            "--identity-seed-file",
            seed.to_str().unwrap(),
            "--shared-cache",
            "on",
            "--identity-ordinal",
            ordinal,
        ]
    };
    let first = Node::start(&flags("0")).unwrap();
    let second =
        Node::start(&[&flags("1")[..], &GATEWAY, &["--bootstrap", &first.address().unwrap()]].concat())
            .unwrap();
    let home = join(&first, "home", &[]);
    wait_for_members(&home, 3);
    assert_eq!(deploy(&home, "a.example", "from home")["confirmed"], json!(["member 0", "member 1"]));
    assert_eq!(page(&second, "a.example"), "from home");
}

/// Returns the last bytes of the addresses that a name server has for `cdn.example`.
fn resolve(server: &str) -> Vec<u8> {
    let (socket, mut response) = (UdpSocket::bind("127.0.0.1:0").unwrap(), [0; 512]);
    let query = b"\0\x07\0\0\0\x01\0\0\0\0\0\0\x03cdn\x07example\0\0\x01\0\x01";
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.send_to(query, server).unwrap();
    let size = socket.recv(&mut response).unwrap();
    let mut found: Vec<_> =
        response[query.len()..size].chunks(16).take(response[7].into()).map(|record| record[15]).collect();
    found.sort_unstable();
    found
}

#[test]
fn the_name_server_answers_with_the_members_that_are_alive() {
    let dns = ["--dns-listen", "127.0.0.1:0", "--location", "-33.9,18.4"];
    // The authority is never asked, because it cannot certify the name.
    let https = ["--domains", "eu.example", "--tls-listen", "127.0.0.1:0", "--shutdown-delay", "0s"];
    let flags = ["--listen", "/ip4/127.0.0.2/tcp/0", "--gateway-listen", "127.0.0.2:0", "--location", "us"];
    let mut us = Node::start(&flags).unwrap();
    let eu = join(&us, "eu", &[&GATEWAY[..], &dns, &https].concat());
    // Beside the address of its domain, the name server announces none on loopback, so it is not in the answers.
    let ap = join(&us, "ap", &[&GATEWAY[..], &["--location", "JP"]].concat());
    assert!(refusal(&us, &["cluster", "dns", "example"]).contains("invalid name"));
    assert_eq!(
        us.call(&["cluster", "dns", "CDN.example."]).unwrap()["records"],
        json!(["cdn.example. NS eu.example."])
    );
    let server = eu.call(&["cluster", "dns"]).unwrap()["listening"][0].as_str().unwrap().to_owned();
    let wait_until = |expected: &[u8]| {
        wait_for("answers", TIMEOUT, || Ok((resolve(&server) == expected).then_some(()))).unwrap()
    };
    wait_until(&[1, 2]);
    assert_eq!(http::get(us.gateway().unwrap(), "/.pop/ready").unwrap().expect_ok(), b"ready\n");
    us.kill();
    wait_until(&[1]);
    let warnings = eu.call(&["cluster", "dns"]).unwrap()["warnings"].to_string();
    assert!(warnings.contains("fails the health checks at 127.0.0.2"), "{warnings}");
    eu.call(&["cluster", "dns", "--off"]).unwrap();
    wait_until(&[]);
    eu.call(&["cluster", "dns", "cdn.example"]).unwrap();
    ap.call(&["cluster", "remove", "eu", "--force"]).unwrap();
    let has_no_name = || Ok(eu.call(&["cluster", "dns"]).unwrap()["name"].is_null().then_some(()));
    wait_for("the removal", TIMEOUT, has_no_name).unwrap();
    wait_until(&[]);
}
