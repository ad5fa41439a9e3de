//! Applications that move to another member, or whose holder is restored or away.

use pop_testkit::{HttpServer, Node, Reply, wait_for};

use super::zones::start_origin;
use super::{add_user, pop, status, visit};
use crate::alerts::doctor;
use crate::daemon::TIMEOUT;
use crate::members::{GATEWAY, join, wait_for_members};

fn wait_for_status(node: &Node, url: &str, headers: &[&str], expected: u16) {
    wait_for("the status", TIMEOUT, || Ok((status(node, url, headers) == expected).then_some(()))).unwrap();
}

#[test]
fn a_member_without_a_gateway_cannot_serve_the_name_of_another() {
    let (origin, _) = start_origin();
    let mut old = Node::start(&[]).unwrap();
    let new = join(&old, "new", &[]);
    pop(&old, &format!("zone add a.example --origin {} --cluster --app --login", origin.url()));
    old.stop().unwrap();
    let refusal = new.call(&["serve", "a.example", &origin.url(), "--no-check"]).unwrap_err();
    assert!(refusal.assert_code(6).contains("from another member"));
}

#[test]
fn a_restored_holder_keeps_signed_urls_and_no_folder_opens_its_zones() {
    let (origin, _) = start_origin();
    let add = |rest: &str| format!("zone add --origin {} --cluster --app {rest}", origin.url());
    let eu = Node::start(&GATEWAY).unwrap();
    let mut home = join(&eu, "home", &[]);
    std::fs::write(home.file("key"), "k".repeat(32)).unwrap();
    for node in [&eu, &home] {
        pop(node, &format!("config set signing_key_file {}", home.file("key").display()));
        pop(node, "reload");
    }
    pop(&home, &add("a.example"));
    pop(&home, &add("b.example"));
    let files = format!("{0}backup --passphrase-file {0}key", home.file("").display());
    pop(&home, &format!("backup {files}"));
    pop(&home, &add("a.example --signed"));
    pop(&home, &add("b.example --login"));
    home.stop().unwrap();
    let mut restored = Node::new(&GATEWAY).unwrap();
    pop(&restored, &format!("restore {files}"));
    restored.start_daemon().unwrap();
    wait_for_members(&restored, 2);
    wait_for("the error", TIMEOUT, || {
        Ok(doctor(&restored).contains("lost the option --signed").then_some(()))
    })
    .unwrap();
    let folder = restored.file("site");
    std::fs::create_dir(&folder).unwrap();
    std::fs::write(folder.join("index.html"), "private").unwrap();
    for (host, expected) in [("a.example", 403), ("b.example", 401)] {
        wait_for_status(&restored, &format!("{host}/a"), &[], expected);
        let refusal = restored.call(&["serve", host, folder.to_str().unwrap(), "--no-check"]).unwrap_err();
        assert!(refusal.assert_code(6).contains("would be lost"));
        assert_eq!(status(&eu, &format!("{host}/a"), &[]), expected);
    }
    let signed = pop(&eu, "zone sign http://a.example/a");
    wait_for_status(&eu, signed["url"].as_str().unwrap().trim_start_matches("http://"), &[], 200);
    pop(&restored, &add("a.example --signed"));
    pop(&restored, &add("a.example --unset signed"));
    wait_for_status(&eu, "a.example/b", &[], 200);
}

#[test]
fn a_removal_without_a_connection_ends_only_the_users_of_hosts_that_have_not_moved() {
    let (origin, _) = start_origin();
    let add = |host: &str| format!("zone add {host}.example --origin {} --cluster --login", origin.url());
    let mut old = Node::start(&GATEWAY).unwrap();
    let mut new = join(&old, "new", &GATEWAY);
    let [first, second, again, _] = ["a", "b", "again", "unused"].map(|host| {
        pop(&old, &add(host));
        add_user(&old, &format!("{host}.example"), "ann")
    });
    old.stop().unwrap();
    pop(&new, &add("a"));
    pop(&new, &add("b"));
    new.stop().unwrap();
    pop(&old, "zone rm a.example");
    old.start_daemon().unwrap();
    for host in ["b", "again", "unused"] {
        pop(&old, &format!("zone rm {host}.example"));
    }
    pop(&old, &add("again"));
    wait_for_status(&old, "again.example/a", &[&again], 401);
    new.start_daemon().unwrap();
    let is_removed = || Ok((!pop(&new, "access list")["users"].to_string().contains("unused")).then_some(()));
    wait_for("the removal", TIMEOUT, is_removed).unwrap();
    assert_eq!([status(&new, "a.example/a", &[&first]), status(&new, "b.example/a", &[&second])], [200; 2]);
}

#[test]
fn a_removed_server_is_not_ready() {
    let home = Node::start(&[]).unwrap();
    let eu = join(&home, "eu", &GATEWAY);
    wait_for_status(&eu, "localhost/.pop/ready", &[], 200);
    pop(&home, "cluster remove eu");
    wait_for_status(&eu, "localhost/.pop/ready", &[], 503);
}

#[test]
fn a_zone_moves_only_with_its_auth_server_whose_cookie_comes_with_errors_too() {
    let (origin, _) = start_origin();
    let auth = HttpServer::start(|_| Reply {
        headers: "set-cookie: session=2\r\n".to_owned(),
        ..Reply::status(202)
    })
    .unwrap();
    let add = format!("zone add a.example --origin {} --cluster --app", origin.url());
    let restrict = format!("access add a.example /* --forward-auth {}", auth.url());
    let old = Node::start(&GATEWAY).unwrap();
    let new = join(&old, "new", &GATEWAY);
    pop(&old, &add);
    pop(&old, &restrict);
    pop(&new, &add);
    assert_eq!(old.call(&["zone", "rm", "a.example"]).unwrap_err().code, Some(6));
    pop(&new, &restrict);
    pop(&old, "zone rm a.example");
    assert_eq!(status(&old, "a.example/a", &[]), 200);
    drop(origin);
    for node in [&old, &new] {
        let head = visit(node, "a.example/b", &[]).head;
        assert_eq!((head.status, head.header("set-cookie")), (502, Some("session=2")));
    }
    pop(&old, &format!("{add} --path /b/"));
    pop(&old, "cluster remove new");
    let report = doctor(&old);
    assert!(report.contains("with the URL of its auth server"), "{report}");
}

#[test]
fn a_second_holder_needs_signed_urls_while_the_first_does() {
    let (origin, _) = start_origin();
    let add = format!("zone add a.example --origin {} --cluster", origin.url());
    let mut first = Node::start(&GATEWAY).unwrap();
    let second = join(&first, "second", &GATEWAY);
    let server = join(&second, "server", &GATEWAY);
    std::fs::write(first.file("key"), "k".repeat(32)).unwrap();
    for node in [&first, &second, &server] {
        pop(node, &format!("config set signing_key_file {}", first.file("key").display()));
        pop(node, "reload");
    }
    pop(&first, &format!("{add} --signed"));
    pop(&second, &format!("{add} --share"));
    first.stop().unwrap();
    let signed = pop(&second, "zone sign http://a.example/a");
    for node in [&server, &second] {
        wait_for_status(node, signed["url"].as_str().unwrap().trim_start_matches("http://"), &[], 200);
        assert_eq!(status(node, "a.example/a", &[]), 403);
    }
    first.start_daemon().unwrap();
    pop(&first, "zone add a.example --unset signed");
    wait_for_status(&second, "a.example/a", &[], 200);
}

#[test]
fn doctor_does_not_call_a_zone_public_while_another_holder_restricts_it() {
    let (origin, _) = start_origin();
    let add = format!("zone add a.example --origin {} --cluster", origin.url());
    let first = Node::start(&GATEWAY).unwrap();
    let mut second = join(&first, "second", &GATEWAY);
    pop(&second, &add);
    let path = second.repo().join("config.toml");
    let public = std::fs::read(&path).unwrap();
    pop(&second, &format!("{add} --login"));
    pop(&first, &format!("{add} --login"));
    second.stop().unwrap();
    std::fs::write(&path, public).unwrap();
    second.start_daemon().unwrap();
    wait_for_status(&second, "a.example/a", &[], 401);
    assert!(!doctor(&second).contains("a.example is public, but"));
}

#[test]
fn no_member_can_serve_the_alias_of_a_zone() {
    let (origin, _) = start_origin();
    let holder = Node::start(&[]).unwrap();
    let other = join(&holder, "other", &[]);
    pop(
        &holder,
        &format!("zone add a.example --alias b.example --origin {} --cluster --app --login", origin.url()),
    );
    for node in [&holder, &other] {
        let refusal = node.call(&["serve", "b.example", &origin.url(), "--no-check"]).unwrap_err();
        assert!(refusal.assert_code(6).contains("b.example is an alias of the zone a.example"));
    }
}

#[test]
fn a_node_that_reaches_only_some_members_deletes_no_user_of_a_zone_that_has_moved() {
    let (origin, _) = start_origin();
    let add = |host: &str| format!("zone add {host} --origin {} --cluster --login", origin.url());
    let mut old = Node::start(&GATEWAY).unwrap();
    let mut new = join(&old, "new", &GATEWAY);
    let users = ["a.example", "again.example"].map(|host| {
        pop(&old, &add(host));
        (host, add_user(&old, host, "ann"))
    });
    old.stop().unwrap();
    pop(&new, &add("a.example"));
    pop(&new, &add("again.example"));
    new.stop().unwrap();
    old.start_daemon().unwrap();
    let server = join(&old, "server", &GATEWAY);
    pop(&old, "zone rm a.example");
    pop(&old, "zone rm again.example");
    pop(&old, &add("again.example"));
    wait_for_status(&server, "again.example/a", &[&users[1].1], 401);
    new.start_daemon().unwrap();
    for node in [&old, &new] {
        for (host, user) in &users {
            wait_for_status(node, &format!("{host}/a"), &[user], 200);
        }
    }
}
