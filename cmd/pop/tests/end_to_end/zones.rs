//! The commands, the setting and the metrics of zones.

mod applications;
mod holders;
mod logins;
mod policies;
mod takeovers;
mod ways_out;

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};

use pop_testkit::http::{self, HttpResponse};
use pop_testkit::{HttpServer, Node, Reply, wait_for};
use serde_json::Value;

use crate::daemon::TIMEOUT;

const GATEWAY: [&str; 2] = ["--gateway-listen", "127.0.0.1:0"];

/// Starts an origin whose bodies have its name, the path and the number of the request.
fn start_origin(name: &'static str) -> HttpServer {
    let count = AtomicU64::new(1);
    let respond = move |request: &pop_testkit::Request| {
        let body = format!("{name} {} {}", request.path(), count.fetch_add(1, Ordering::SeqCst));
        let control = if request.path().contains("secret") { "no-store" } else { "max-age=600" };
        Reply {
            headers: format!("cache-control: {control}\r\ncache-groups: \"g\"\r\n"),
            ..Reply::ok(body.into())
        }
    };
    HttpServer::start(respond).unwrap()
}

fn request(node: &Node, line: &str, headers: &str) -> HttpResponse {
    let mut stream = TcpStream::connect(node.gateway().unwrap()).unwrap();
    write!(stream, "{line} HTTP/1.1\r\n{headers}\r\nconnection: close\r\n\r\n").unwrap();
    let mut bytes = Vec::new();
    std::io::copy(&mut stream, &mut bytes).unwrap();
    HttpResponse::parse(&bytes, false).unwrap()
}

fn get(node: &Node, path: &str) -> String {
    request(node, &format!("GET {path}"), "host: a.example").text()
}

#[test]
fn a_zone_works_at_once_survives_a_restart_and_can_be_changed() {
    let (first, second, mut node) =
        (start_origin("first"), start_origin("second"), Node::start(&GATEWAY).unwrap());
    assert_eq!(node.call(&["zone", "add", "A.example", "--origin", &first.url()]).unwrap()["served"], true);
    assert_eq!([get(&node, "/x"), get(&node, "/x")], ["first /x 1"; 2]);
    let listed = &node.call(&["zone", "list"]).unwrap()[0];
    assert_eq!(
        [&listed["requests"], &listed["hits"], &listed["saved"], &listed["origin_requests"]],
        [2, 1, 10, 1]
    );
    node.stop().unwrap();
    node.start_daemon().unwrap();
    assert_eq!(get(&node, "/x"), "first /x 1");
    node.call(&["zone", "add", "a.example", "--origin", &second.url()]).unwrap();
    assert_eq!(get(&node, "/x"), "second /x 1");
    node.call(&["zone", "rm", "a.example"]).unwrap();
    assert_eq!(request(&node, "GET /x", "host: a.example").head.status / 100, 4);
    assert_eq!(node.call(&["zone", "rm", "a.example"]).unwrap_err().code, Some(4));
}

#[test]
fn a_zone_can_be_added_if_other_settings_need_a_flag_of_the_daemon() {
    let (origin, node) = (start_origin("o"), Node::start(&GATEWAY).unwrap());
    fs::write(node.file("tokens"), "0123456789abcdef0123456789abcdef").unwrap();
    node.call(&["config", "set", "upload_token_file", node.file("tokens").to_str().unwrap()]).unwrap();
    node.call(&["zone", "add", "a.example", "--origin", &origin.url()]).unwrap();
    assert_eq!(get(&node, "/x"), "o /x 1");
}

#[test]
fn only_clients_in_gateway_fetch_for_force_a_validation() {
    let origin = start_origin("o");
    let zones = format!("a.example={}", origin.url());
    let node = Node::start(&[&GATEWAY[..], &["--zones", &zones]].concat()).unwrap();
    assert_eq!(get(&node, "/x"), "o /x 1");
    for (client, body) in [
        ("x-forwarded-for: 192.0.2.1", "o /x 1"),
        ("via: 1.1 proxy", "o /x 1"),
        ("user-agent: apt", "o /x 2"),
    ] {
        let headers = format!("host: a.example\r\ncache-control: max-age=0\r\n{client}");
        assert_eq!(request(&node, "GET /x", &headers).text(), body, "{client}");
    }
}

#[test]
fn each_form_of_a_purge_causes_a_new_fetch_and_explain_follows() {
    let (origin, node) = (start_origin("o"), Node::start(&GATEWAY).unwrap());
    node.call(&["zone", "add", "a.example", "--origin", &origin.url()]).unwrap();
    let explain = |path| node.call(&["zone", "explain", &format!("http://a.example{path}")]).unwrap();
    for (count, what) in (1..).zip([&["/d/x"][..], &["--prefix", "/d/"], &["--group", "g"], &["--all"]]) {
        assert_eq!(get(&node, "/d/x"), format!("o /d/x {count}"));
        assert_eq!(explain("/d/x")["stored"][0]["status"], 200);
        node.call(&[&["zone", "purge", "a.example"], what].concat()).unwrap();
        assert!(explain("/d/x")["reason"].is_string(), "{what:?}");
    }
    get(&node, "/secret");
    assert!(explain("/secret")["reason"].as_str().unwrap().contains("no-store"));
    assert_eq!(node.call(&["zone", "purge", "a.example"]).unwrap_err().code, Some(2));
    assert_eq!(node.call(&["zone", "purge", "b.example", "--all"]).unwrap_err().code, Some(4));
}

#[test]
fn a_purge_over_http_needs_a_token_for_that_zone() {
    let (origin, folder) = (start_origin("o"), Node::new(&[]).unwrap());
    let tokens = [
        "u:upload-0123456789abcdef",
        "b:other-0123456789abcdef purge=b.example",
        "a:right-0123456789abcdef purge=a.example",
    ];
    let (file, zones) = (folder.file("tokens"), format!("a.example={}", origin.url()));
    fs::write(&file, tokens.join("\n")).unwrap();
    let node = Node::start(
        &[&GATEWAY[..], &["--upload-token-file", file.to_str().unwrap(), "--zones", &zones]].concat(),
    )
    .unwrap();
    assert_eq!(get(&node, "/x"), "o /x 1");
    for (token, status, next) in
        [("upload", 403, "o /x 1"), ("other", 403, "o /x 1"), ("right", 200, "o /x 2")]
    {
        let headers = format!("host: localhost\r\nauthorization: Bearer {token}-0123456789abcdef");
        assert_eq!(
            request(&node, "POST /.pop/purge/a.example?path=/x", &headers).head.status,
            status,
            "{token}"
        );
        assert_eq!(get(&node, "/x"), next);
    }
    let error = node.call(&["zone", "rm", "a.example"]).unwrap_err();
    assert!(error.code == Some(6) && error.json.to_string().contains("--zones"), "{error}");
}

#[test]
fn a_zone_with_a_path_serves_every_host_and_has_metrics() {
    let origin = start_origin("o");
    let node = Node::start(&[&GATEWAY[..], &["--admin-listen", "127.0.0.1:0"]].concat()).unwrap();
    for name in ["one", "two"] {
        let (path, url) = (format!("/{name}/"), format!("{}/pool/", origin.url()));
        node.call(&["zone", "add", name, "--path", &path, "--origin", &url]).unwrap();
    }
    assert_eq!(
        [get(&node, "/one/x"), http::get(node.gateway().unwrap(), "/one/x").unwrap().text()],
        ["o /pool/x 1"; 2]
    );
    let ready = || Ok(node.log().lines().find(|line| line.contains("\"admin\":")).map(str::to_owned));
    let ready: Value =
        serde_json::from_str(&wait_for("the addresses in the log", TIMEOUT, ready).unwrap()).unwrap();
    let has_hit = || {
        let text = http::get(ready["admin"].as_str().unwrap(), "/metrics")?.text();
        Ok(text.contains("pop_zone_hits_total{zone=\"one\"} 1\n").then_some(text))
    };
    let metrics = wait_for("the hit in the metrics", TIMEOUT, has_hit).unwrap();
    assert_eq!(metrics.matches("# TYPE pop_zone_hits").count(), 1);
}

#[test]
fn mistakes_change_nothing_and_a_missing_gateway_is_named() {
    let node = Node::start(&[]).unwrap();
    let output = node
        .command(&["zone", "add", "one", "--path", "/p/", "--origin", "http://127.0.0.1:1"])
        .output()
        .unwrap();
    assert!(
        output.status.success()
            && String::from_utf8_lossy(&output.stderr).contains("config set gateway_listen")
    );
    for (args, named) in [
        (&["https://a.example", "--origin", "http://127.0.0.1:1"][..], "invalid host name"),
        (&["a.example", "--origin", "origin.example"], "invalid origin"),
        (&["two", "--path", "/p", "--origin", "http://127.0.0.1:2"], "the same path"),
    ] {
        let error = node.call(&[&["zone", "add"], args].concat()).unwrap_err();
        assert!(error.code == Some(2) && error.json.to_string().contains(named), "{error}");
    }
    assert_eq!(node.call(&["zone", "list"]).unwrap().as_array().unwrap().len(), 1);
}

#[test]
fn repeated_hits_are_counted_and_end_with_a_purge_a_removal_or_a_new_setting() {
    let (first, second, mut node) = (start_origin("a"), start_origin("b"), Node::start(&GATEWAY).unwrap());
    node.call(&["zone", "add", "a.example", "--origin", &first.url()]).unwrap();
    let paths = ["/purged", "/removed", "/moved"];
    let bodies = paths.map(|path| get(&node, path));
    // All bodies are stored afterwards.
    node.stop().unwrap();
    node.start_daemon().unwrap();
    for _ in 0..4 {
        assert_eq!(paths.map(|path| get(&node, path)), bodies);
    }
    let listed = &node.call(&["zone", "list"]).unwrap()[0];
    assert_eq!([&listed["requests"], &listed["hits"], &listed["saved"]], [12, 12, 4 * bodies.concat().len()]);

    node.call(&["zone", "purge", "a.example", "/purged"]).unwrap();
    assert_eq!(get(&node, "/purged"), "a /purged 4");
    let root = pop_dag::Block::of(pop_dag::Codec::Raw, bodies[1].clone().into()).cid().to_string();
    assert_eq!(request(&node, &format!("GET /ipfs/{root}"), "host: 127.0.0.1").head.status, 404);
    node.call(&["rm", &root]).unwrap();
    assert_eq!(get(&node, "/removed"), "a /removed 5");
    node.call(&["zone", "add", "a.example", "--origin", &second.url()]).unwrap();
    assert_eq!(get(&node, "/moved"), "b /moved 1");
}
