//! Routes and previews that a change of the protection has not seen: of a node that joins, of a member that is away, or in a file.

use std::fs;

use pop_testkit::{Node, wait_for};

use super::zones::start_origin;
use super::{pop, status, visit};
use crate::daemon::TIMEOUT;
use crate::members::{GATEWAY, deploy, invite, join, refusal, wait_for_members};

fn wait_for_status(node: &Node, url: &str, expected: u16) {
    let has_it = || {
        let found = status(node, url, &[]);
        assert!(found != 200 || expected == 200, "{url} is open");
        Ok((found == expected).then_some(()))
    };
    wait_for(url, TIMEOUT, has_it).unwrap();
}

#[test]
fn a_node_that_joins_keeps_the_entries_of_hosts_without_a_site() {
    let (origin, _) = start_origin();
    let [server, home] = [(); 2].map(|()| Node::start(&GATEWAY).unwrap());
    let add = format!("zone add a.example --origin {} --cluster --login", origin.url());
    // The cluster has ended the same entry later.
    for (node, line) in [(&home, &*add), (&server, &*add), (&server, "zone rm a.example")] {
        pop(node, line);
    }
    pop(&server, "access rm a.example /* --login");
    deploy(&home, "b.example", "draft");
    pop(&home, "access add b.example /* --login");
    pop(&home, "site rm b.example");
    home.call(&["cluster", "join", &invite(&server), "--name", "home"]).unwrap();
    deploy(&home, "b.example", "draft");
    for node in [&home, &server] {
        ["a.example/x", "b.example/"].iter().for_each(|url| wait_for_status(node, url, 401));
    }
}

#[test]
fn the_zone_of_an_absent_member_stays_closed_after_the_removal_of_its_host() {
    let (origin, _) = start_origin();
    let server = Node::start(&GATEWAY).unwrap();
    let mut home = join(&server, "home", &GATEWAY);
    deploy(&server, "a.example", "page");
    pop(&server, "access add a.example /* --login");
    pop(&home, &format!("zone add a.example --path /api/ --origin {}", origin.url()));
    home.stop().unwrap();
    pop(&server, "host rm a.example");
    home.start_daemon().unwrap();
    wait_for_members(&home, 2);
    let is_told = || Ok((pop(&server, "host")[0]["access"][0]["entry"]["login"] == true).then_some(()));
    wait_for("the entry", TIMEOUT, is_told).unwrap();
    assert_eq!(status(&home, "a.example/api/x", &[]), 401);
    pop(&home, "access rm a.example /* --login");
    assert_eq!(status(&home, "a.example/api/x", &[]), 200);
}

#[test]
fn a_short_form_opens_nothing() {
    let (origin, _) = start_origin();
    let node = Node::start(&GATEWAY).unwrap();
    pop(&node, &format!("zone add a.example --origin {} --login", origin.url()));
    let open = format!("b.example={}", origin.url());
    assert!(refusal(&node, &["config", "add", "zones", &open]).contains("would give everyone"));
    assert!(refusal(&node, &["config", "set", "host_access", "{}"]).contains("would lose its --login"));
    assert_eq!(status(&node, "a.example/x", &[]), 401);
    assert_ne!(status(&node, "b.example/x", &[]), 200);
}

#[test]
fn one_entry_closes_all_previews_of_a_public_site() {
    let node = Node::start(&GATEWAY).unwrap();
    deploy(&node, "a.example", "page");
    pop(&node, "site deploy a.example site --preview earlier");
    pop(&node, "access add *.preview.a.example /* --login");
    pop(&node, "host rename a.example b.example");
    pop(&node, "site deploy b.example site --preview later");
    let statuses = || {
        ["", "earlier.preview.", "later.preview."]
            .map(|name| status(&node, &format!("{name}b.example/"), &[]))
    };
    assert_eq!(statuses(), [200, 401, 401]);
    assert!(pop(&node, "config export")["toml"].as_str().unwrap().contains("later.preview.b.example"));
    pop(&node, "access rm *.preview.b.example /* --login");
    assert_eq!(statuses(), [200; 3]);
}

#[test]
fn the_password_of_a_preview_opens_a_zone_once_an_entry_names_its_path() {
    const OWN: &str = "authorization: Basic YTphIGxvbmcgcGFzc3dvcmQ=";
    let (origin, _) = start_origin();
    let node = Node::start(&GATEWAY).unwrap();
    fs::write(node.file("own"), "a long password").unwrap();
    fs::write(node.file("live"), "that of the site").unwrap();
    deploy(&node, "a.example", "page");
    pop(&node, "access add a.example /* --password-file live");
    pop(&node, &format!("zone add a.example --path /api/ --origin {}", origin.url()));
    pop(&node, "site deploy a.example site --preview p --password-file own");
    let statuses = |headers| {
        ["p.preview.a.example/", "p.preview.a.example/api/x", "a.example/api/x"]
            .map(|url| status(&node, url, headers))
    };
    assert_eq!(statuses(&[OWN]), [200, 401, 401]);
    pop(&node, "access add p.preview.a.example /api/* --public --password-file own");
    assert_eq!([statuses(&[OWN]), statuses(&[])], [[200, 200, 401], [401; 3]]);
}

#[test]
fn a_launch_in_the_file_waits_for_the_new_files() {
    let mut node = Node::new(&[GATEWAY, ["--config", "pop.toml"]].concat()).unwrap();
    for (path, text) in [
        ("draft/index.html", "draft"),
        ("draft/a.js", "draft"),
        ("live/index.html", "live"),
        ("live/a.db", ""),
    ] {
        fs::create_dir_all(node.file(path).parent().unwrap()).unwrap();
        fs::write(node.file(path), text).unwrap();
    }
    let file = node.file("pop.toml");
    let write = |rest: &str| fs::write(&file, format!("[host.'a.example']\nfolder = {rest}\n")).unwrap();
    write("'draft'\naccess = [{ path = '/*', login = true }]");
    node.start_daemon().unwrap();
    write("'life'");
    node.call(&["reload"]).unwrap_err().assert_code(2);
    write("'live'");
    node.call(&["reload"]).unwrap_err().assert_code(7);
    assert_eq!(status(&node, "a.example/", &[]), 401);
    node.kill();
    node.start_daemon().unwrap();
    assert_eq!(status(&node, "a.example/", &[]), 401);
    fs::remove_file(node.file("live/a.db")).unwrap();
    pop(&node, "reload");
    assert_eq!(visit(&node, "a.example/", &[]).text(), "live");
    assert_eq!(status(&node, "a.example/a.js", &[]), 404);
}

#[test]
fn a_node_does_not_join_with_other_entries_for_a_host_of_the_cluster() {
    let (origin, _) = start_origin();
    let [server, home] = [(); 2].map(|()| Node::start(&GATEWAY).unwrap());
    for node in [&server, &home] {
        pop(node, &format!("zone add a.example --origin {} --cluster --login", origin.url()));
    }
    pop(&home, "access add a.example /x --public");
    let line = ["cluster", "join", &invite(&server), "--name", "home"];
    assert!(refusal(&home, &line).contains("different access entries for a.example"));
    pop(&server, "access add a.example /x --public");
    home.call(&line).unwrap();
}

#[test]
fn a_preview_that_a_launch_has_not_seen_is_closed_whatever_other_entries_there_are() {
    let mut server = Node::start(&GATEWAY).unwrap();
    let mut home = join(&server, "home", &GATEWAY);
    deploy(&home, "a.example", "draft");
    for path in ["/*", "/admin*"] {
        pop(&server, &format!("access add a.example {path} --login"));
    }
    server.stop().unwrap();
    pop(&home, "site deploy a.example site --preview p");
    pop(&home, "access add p.preview.a.example /* --deny 192.0.2.0/24");
    home.stop().unwrap();
    server.start_daemon().unwrap();
    pop(&server, "access rm a.example /* --login");
    home.start_daemon().unwrap();
    wait_for_status(&home, "p.preview.a.example/", 503);
}
