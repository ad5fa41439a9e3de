//! `pop host`, and what the other commands say about a host.

use std::fs;

use pop_testkit::{HttpServer, Node, Reply, wait_for};
use serde_json::json;

use crate::access::{add_user, pop, status, visit};
use crate::daemon::TIMEOUT;
use crate::members::{GATEWAY, deploy, join};

fn start_origin() -> HttpServer {
    HttpServer::start(|_| Reply::ok(b"application".to_vec())).unwrap()
}

/// Returns what a command prints on stdout and stderr, with single spaces between the cells of tables.
fn printed(node: &Node, line: &str) -> String {
    let output = node.command(&Vec::from_iter(line.split(' '))).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{line}: {text}");
    Vec::from_iter(text.split(' ').filter(|word| !word.is_empty())).join(" ")
}

fn assert_prints(node: &Node, line: &str, expected: &str) {
    let text = printed(node, line);
    assert!(text.contains(expected), "{line}: {text}");
}

fn refusal(node: &Node, line: &str, code: i32) -> String {
    node.call(&Vec::from_iter(line.split(' '))).unwrap_err().assert_code(code)
}

#[test]
fn a_host_keeps_its_login_through_a_rename_and_the_removal_of_its_routes() {
    let origin = start_origin();
    let node = Node::start(&GATEWAY).unwrap();
    deploy(&node, "a.example", "page");
    pop(&node, "access add a.example /* --login");
    let user = add_user(&node, "a.example", "anna");
    let add = format!("zone add a.example --path /api/ --app --origin {}", origin.url());
    let added = printed(&node, &add);
    assert!(added.contains("access to a.example/api/: login") && !added.contains("everyone"), "{added}");
    assert_eq!(pop(&node, "zone list")[0]["access"], "login");
    assert_prints(&node, "host", "a.example / site, version 1 login\n");
    assert_eq!(pop(&node, "host A.example.")["users"], json!(["anna"]));

    assert_eq!(pop(&node, "host rename a.example b.example")["host"]["aliases"], json!(["a.example"]));
    assert_eq!(visit(&node, "b.example/api/a", &[&user]).text(), "application");
    for line in ["host rm a.example", "host rename a.example c.example"] {
        assert!(refusal(&node, line, 2).contains("of b.example"), "{line}");
    }
    for line in ["zone rm b.example/api", "site rm b.example"] {
        assert_prints(&node, line, "the protection and the users of b.example stay");
    }
    assert_prints(&node, "host", "b.example / none login\n");
    pop(&node, "host rm b.example");
    refusal(&node, "host b.example", 4);
    deploy(&node, "b.example", "page");
    assert_eq!(status(&node, "b.example/", &[]), 200);
}

#[test]
fn a_stopped_node_takes_a_password_and_keeps_it_without_its_zone() {
    let origin = start_origin();
    let mut node = Node::start(&GATEWAY).unwrap();
    let add = format!("zone add a.example --origin {}", origin.url());
    pop(&node, &add);
    node.stop().unwrap();
    fs::write(node.file("password"), "correct horse battery\n").unwrap();
    pop(&node, "access add a.example /* --password-file password");
    pop(&node, "zone rm a.example");
    assert_eq!(pop(&node, "host")[0]["access"][0]["entry"]["password"], "set");
    assert!(!fs::read_to_string(node.repo().join("config.toml")).unwrap().contains("horse"));
    node.start_daemon().unwrap();
    pop(&node, &add);
    let login = "authorization: Basic OmNvcnJlY3QgaG9yc2UgYmF0dGVyeQ==";
    assert_eq!([status(&node, "a.example/", &[]), status(&node, "a.example/", &[login])], [401, 200]);
    pop(&node, "access rm a.example /* --password");
    assert_eq!(status(&node, "a.example/", &[]), 200);
}

#[test]
fn a_stopped_node_refuses_what_depends_on_the_entries_of_a_deployed_site() {
    let mut node = Node::start(&GATEWAY).unwrap();
    deploy(&node, "a.example", "page");
    pop(&node, "access add a.example /* --login");
    pop(&node, "zone add a.example --path /api/ --origin http://127.0.0.1:1");
    node.stop().unwrap();
    for line in ["zone add b.example --origin http://127.0.0.1:1", "access rm a.example /*"] {
        assert!(refusal(&node, line, 3).contains("only the running node knows"), "{line}");
    }
}

#[test]
fn a_command_names_what_it_has_left_or_has_ended_beside_its_request() {
    let node = Node::start(&GATEWAY).unwrap();
    deploy(&node, "a.example", "page");
    fs::write(node.file("password"), "correct horse battery").unwrap();
    pop(&node, "access add a.example /* --password-file password");
    pop(&node, "config set default_host a.example");
    node.call(&["site", "deploy", "a.example", "site", "--no-signed"]).unwrap_err().assert_code(6);
    for (line, expected) in [
        (
            "zone add a.example --path /api/ --origin http://127.0.0.1:1 --public",
            "--public ends no protection",
        ),
        ("host rename a.example b.example", "config set default_host b.example"),
        ("site rm a.example", "a zone of b.example still has the alias a.example"),
    ] {
        assert_prints(&node, line, expected);
    }
}

#[test]
fn a_command_warns_only_of_its_own_host() {
    let origins = [(); 2].map(|()| start_origin());
    let node = Node::start(&GATEWAY).unwrap();
    pop(&node, &format!("zone add closed.example --origin {} --login", origins[0].url()));
    pop(&node, &format!("zone add open.example --origin {} --public", origins[0].url()));
    deploy(&node, "hidden.example", "page");
    pop(&node, "config add zones hidden.example=http://127.0.0.1:1/a");
    for line in [
        format!("zone add a.localhost --origin {}", origins[1].url()),
        format!("serve a.localhost {}", origins[1].url()),
        "access add a.localhost /* --login".to_owned(),
        "site deploy b.localhost site".to_owned(),
    ] {
        let text = printed(&node, &line);
        assert!(!text.contains(".example"), "{line}: {text}");
    }
}

#[test]
fn a_home_without_a_gateway_sees_the_zones_and_the_counts_of_its_server() {
    let origins = [(); 2].map(|()| start_origin());
    let home = Node::start(&[]).unwrap();
    pop(&home, &format!("zone add own.example --origin {}", origins[0].url()));
    assert_prints(&home, "cluster invite", "only this node serves own.example");
    let eu = join(&home, "eu", &GATEWAY);
    pop(&home, "zone add own.example --cluster");
    pop(&eu, &format!("zone add other.example --origin {} --cluster", origins[1].url()));
    assert!(!printed(&home, "cluster invite").contains("only this node serves"));
    pop(&home, "access add other.example /* --login");
    assert_eq!(["own.example/", "other.example/"].map(|url| status(&eu, url, &[])), [200, 401]);
    assert_prints(&home, "host", "other.example / zone at eu login\n");
    let has_counts = || {
        let zones = home.call(&["zone", "list"])?;
        let counts =
            Vec::from_iter(zones.as_array().into_iter().flatten().map(|zone| zone["requests"].as_u64()));
        Ok((counts == [Some(1); 2]).then_some(()))
    };
    wait_for("the counts of the server", TIMEOUT, has_counts).unwrap();
    assert_eq!(pop(&home, "websites")["total"]["requests"], 2);
    assert!(refusal(&home, "logs --requests", 6).contains("its visitors reach eu"));
}
