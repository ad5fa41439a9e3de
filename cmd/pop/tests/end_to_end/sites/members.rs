//! Sites on members that differ in their settings, their capacities or what they know.

use std::fs;

use pop_testkit::{Node, random_bytes, wait_for};
use serde_json::json;

use super::durability::{connect, start_cluster};
use super::{GATEWAY, SITE, build, deploy, get, request, served, wait_for_pins, wait_for_switch};
use crate::MIB;
use crate::daemon::TIMEOUT;
use crate::denied_responses::{cid_of, gzip};
use crate::members::{join, wait_for_members};

#[test]
fn a_member_that_has_lost_its_cluster_is_told_to_join_and_no_site_is_removed() {
    let mut server = Node::start(&GATEWAY).unwrap();
    deploy(&server, 1);
    fs::write(server.file("passphrase"), "secret").unwrap();
    server.call(&["backup", "backup", "--passphrase-file", "passphrase"]).unwrap();
    let home = join(&server, "home", &GATEWAY);
    deploy(&home, 2);
    server.kill();
    fs::remove_dir_all(server.repo()).unwrap();
    server.call(&["restore", "backup", "--passphrase-file", "passphrase"]).unwrap();
    server.start_daemon().unwrap();
    let invite =
        |node: &Node| node.call(&["cluster", "invite"]).unwrap()["ticket"].as_str().unwrap().to_owned();
    let refusal = home.call(&["cluster", "join", &invite(&server)]).unwrap_err().json.to_string();
    assert!(refusal.contains("join there") && !refusal.contains(&format!("site rm {SITE}")), "{refusal}");
    server.call(&["cluster", "join", &invite(&home)]).unwrap();
    wait_for_members(&server, 2);
    // The server has version 1 from the backup, and serves it until it has fetched the newer one.
    wait_for_switch(&server, 2);
    assert_eq!(served(&home), 2);
}

#[test]
fn the_removal_of_a_declared_site_on_another_member_lasts_until_its_directory_changes() {
    let mut server = Node::start(&GATEWAY).unwrap();
    build(&server, 1, &[("pay.txt", "salaries")]);
    server.call(&["config", "set", "sites", &format!("{SITE}={}", server.file("dist").display())]).unwrap();
    server.call(&["reload"]).unwrap();
    assert_eq!(served(&server), 1);
    let other = join(&server, "other", &[]);
    server.call(&["site", "rm", SITE, "--file", "pay.txt"]).unwrap();
    other.call(&["site", "rm", SITE]).unwrap();
    server.stop().unwrap();
    server.start_daemon().unwrap();
    let findings = || server.call(&["doctor"]).unwrap_or_else(|error| error.json).to_string();
    wait_for("finding", TIMEOUT, || Ok(findings().contains("has removed the site").then_some(()))).unwrap();
    assert_eq!(get(&server, "/").head.status, 503);
    assert_eq!(server.call(&["site", "list"]).unwrap(), json!([]));
    build(&server, 2, &[("pay.txt", "salaries")]);
    server.call(&["reload"]).unwrap();
    assert_eq!(served(&server), 2);
    assert_eq!(get(&server, "/pay.txt").head.status, 404);
}

#[test]
fn a_preview_is_deleted_after_its_lifetime_even_if_no_member_tells_the_time() {
    let server = Node::start(&GATEWAY).unwrap();
    join(&server, "home", &[]).stop().unwrap();
    deploy(&server, 1);
    server.call(&["site", "deploy", SITE, "dist", "--preview", "draft", "--expires", "3s"]).unwrap();
    wait_for("deletion", TIMEOUT, || Ok(server.call(&["site", "list"])?[1].is_null().then_some(()))).unwrap();
}

/// Deploys a version that does not fit into 16 MiB.
fn deploy_large(node: &Node, version: u32) {
    build(node, version, &[]);
    fs::write(node.file("dist/film.bin"), random_bytes(17 * MIB, 1)).unwrap();
    node.call(&["site", "deploy", SITE, "dist"]).unwrap();
}

#[test]
fn a_login_needs_no_space_for_the_versions() {
    let (_folder, members) = start_cluster(&[["--capacity", "1GiB"], ["--capacity", "16MiB"]]);
    deploy_large(&members[0], 2);
    deploy(&members[0], 3);
    members[1].call(&["access", "add", SITE, "/*", "--login"]).unwrap();
    assert_eq!(get(&members[0], "/").head.status, 401);
    members[0].call(&["site", "rollback", SITE, "2"]).unwrap();
}

#[test]
fn a_member_serves_its_last_whole_version_until_it_can_get_the_current_one() {
    let (_folder, mut members) = start_cluster(&["1GiB", "16MiB", "1GiB"].map(|size| ["--capacity", size]));
    members[2].stop().unwrap();
    deploy_large(&members[0], 2);
    // A change that withdraws no file.
    fs::write(members[0].file("dist/new.txt"), "new").unwrap();
    members[0].call(&["site", "deploy", SITE, "dist", "--no-fallback"]).unwrap();
    members[0].stop().unwrap();
    members[2].start_daemon().unwrap();
    connect(&members[2], &members[1..2]);
    let is_known = || Ok((members[2].call(&["site", "list"])?[0]["version"] == 3).then_some(()));
    wait_for("version", TIMEOUT, is_known).unwrap();
    assert_eq!(served(&members[2]), 1);
    members[0].start_daemon().unwrap();
    connect(&members[0], &members[1..]);
    wait_for("switch", TIMEOUT, || Ok((get(&members[2], "/").expect_ok() == b"2").then_some(()))).unwrap();
}

#[test]
fn a_deploy_advises_a_gateway_only_if_no_member_has_one() {
    for flags in [&GATEWAY[..], &[]] {
        let server = Node::start(flags).unwrap();
        let home = join(&server, "home", &[]);
        build(&home, 1, &[]);
        let output = home.command(&["site", "deploy", SITE, "dist"]).output().unwrap();
        let has_warning = String::from_utf8_lossy(&output.stderr).contains("no gateway");
        assert_eq!((output.status.success(), has_warning), (true, flags.is_empty()), "{output:?}");
    }
}

#[test]
fn a_member_that_stops_serves_each_new_version_when_its_deploy_returns() {
    let (_folder, mut members) = start_cluster(&[["--capacity", "1GiB"], ["--shutdown-delay", "1h"]]);
    let gateway = members[1].gateway().unwrap();
    members[1].call(&["off", "--no-wait"]).unwrap();
    for version in 2..=4 {
        // The member cannot have the whole version yet.
        build(&members[0], version, &[]);
        fs::write(members[0].file("dist/film.bin"), random_bytes(20 * MIB, version.into())).unwrap();
        members[0].call(&["site", "deploy", SITE, "dist"]).unwrap();
        assert_eq!(request(gateway, "GET / HTTP/1.1", b"").text(), version.to_string());
    }
    members[1].kill();
}

#[test]
fn a_member_takes_each_new_version_without_the_files_that_it_has_denied() {
    let server = Node::start(&GATEWAY).unwrap();
    let mut home = join(&server, "home", &GATEWAY);
    let [had, unseen] = ["had", "unseen"].map(|word| word.repeat(1000));
    let deploy_with = |version| {
        build(&server, version, &[("docs/had.txt", &had), ("docs/other.txt", "other")]);
        if version > 1 {
            fs::write(server.file("dist/unseen.txt"), &unseen).unwrap();
            fs::write(server.file("dist/unseen.txt.gz"), gzip(unseen.as_bytes())).unwrap();
        }
        server.call(&["site", "deploy", SITE, "dist"]).unwrap()
    };
    deploy_with(1);
    wait_for_pins(&home, 1);
    for file in [&had, &unseen] {
        home.call(&["deny", &cid_of(file.as_bytes())]).unwrap();
    }
    let check = |home: &Node| {
        for coding in ["identity", "gzip", "br"] {
            let status = |path| {
                let head = format!("GET {path} HTTP/1.1\r\nAccept-Encoding: {coding}");
                request(home.gateway().unwrap(), &head, b"").head.status
            };
            let paths = ["/docs/had.txt", "/unseen.txt", "/unseen.txt.gz", "/docs/other.txt"];
            assert_eq!(paths.map(status), [410, 410, 410, 200], "{coding}");
        }
    };
    for version in [2, 3] {
        assert_eq!(deploy_with(version)["confirmed"].as_array().unwrap().len(), 1);
        wait_for_switch(&home, version);
        check(&home);
    }
    drop(server);
    home.stop().unwrap();
    home.start_daemon().unwrap();
    wait_for_switch(&home, 3);
    check(&home);
}

#[test]
fn a_member_without_room_serves_no_compressed_copy_of_a_denied_file() {
    let server = Node::start(&GATEWAY).unwrap();
    let home = join(&server, "home", &[&GATEWAY[..], &["--capacity", "16MiB"]].concat());
    let text = "denied".repeat(1000);
    home.call(&["deny", &cid_of(text.as_bytes())]).unwrap();
    build(&server, 1, &[("a.txt", &text)]);
    fs::write(server.file("dist/a.txt.gz"), gzip(text.as_bytes())).unwrap();
    fs::write(server.file("dist/film.bin"), random_bytes(17 * MIB, 1)).unwrap();
    server.call(&["site", "deploy", SITE, "dist"]).unwrap();
    wait_for("the site", TIMEOUT, || Ok((get(&home, "/").head.status == 200).then_some(()))).unwrap();
    assert_eq!(["/a.txt.gz", "/a.txt"].map(|path| get(&home, path).head.status), [410; 2]);
}

#[test]
fn a_member_keeps_no_variant_of_a_denied_directory_and_takes_no_version_without_its_rules() {
    let server = Node::start(&GATEWAY).unwrap();
    let home = join(&server, "home", &GATEWAY);
    let text = "denied".repeat(1000);
    let rules = "/*\n  X-Frame-Options: DENY\n";
    build(&server, 1, &[("private/a.txt", &text)]);
    let added = server.call(&["add", "dist/private", "--cache-rf", "0"]).unwrap();
    for cid in [added["entries"][0]["cid"].as_str().unwrap(), &cid_of(rules.as_bytes())] {
        home.call(&["deny", cid]).unwrap();
    }
    server.call(&["site", "deploy", SITE, "dist"]).unwrap();
    wait_for_pins(&home, 1);
    let variant = format!("{}/.pop-variants/private/a.txt.gz", super::pinned(&home)[0]);
    let has_variant = |node: &Node| node.call(&["get", &variant, "--keep-only", "--timeout", "1s"]).is_ok();
    assert_eq!([&server, &home].map(has_variant), [true, false]);

    build(&server, 2, &[("private/a.txt", &text), ("_headers", rules)]);
    server.call(&["site", "deploy", SITE, "dist"]).unwrap();
    let findings = || home.call(&["doctor"]).unwrap_or_else(|error| error.json).to_string();
    wait_for("finding", TIMEOUT, || Ok(findings().contains("_headers is denied").then_some(()))).unwrap();
    assert_eq!(served(&home), 1);
}
