//! The settings `default_host` and `gateway_serve = none`.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use pop_testkit::http::HttpResponse;
use pop_testkit::{HttpServer, Node, Reply};

use crate::members::deploy;

/// Sends a request without a body. `line` is its method and its target.
fn request(node: &Node, host: &str, line: &str) -> HttpResponse {
    let mut stream = TcpStream::connect(node.gateway().unwrap()).unwrap();
    let head = format!("{line} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).unwrap();
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).unwrap();
    HttpResponse::parse(&bytes, false).unwrap()
}

#[test]
fn a_gateway_that_serves_none_has_only_sites() {
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0"]).unwrap();
    deploy(&node, "a.example", "page");
    let root = node.publish_bytes("a.txt", b"secret").unwrap();
    let file = format!("GET /ipfs/{root}/a.txt");
    // The second request leaves a prepared response.
    assert_eq!([(); 2].map(|()| request(&node, "127.0.0.1", &file).text()), ["secret"; 2]);
    node.call(&["config", "set", "gateway_serve", "none"]).unwrap();
    let block = format!("GET /ipfs/{root}?format=raw");
    let subdomain = format!("{root}.ipfs.localhost");
    for (host, line) in [
        ("127.0.0.1", file.as_str()),
        ("127.0.0.1", block.as_str()),
        (subdomain.as_str(), "GET /a.txt"),
        ("localhost", "GET /"),
        ("localhost", "GET /ipns/b.example"),
        ("localhost", "POST /"),
        ("b.example", "GET /"),
    ] {
        let response = request(&node, host, line);
        assert_eq!((response.head.status, response.text().as_str()), (404, "not found\n"), "{host} {line}");
    }
    assert_eq!(request(&node, "a.example", "GET /").text(), "page");
    assert_eq!(request(&node, "b.example", "GET /.pop/ready").head.status, 200);

    fs::write(node.repo().join("tokens"), "0123456789abcdef0123456789abcdef\n").unwrap();
    node.call(&["config", "set", "upload_token_file", node.repo().join("tokens").to_str().unwrap()]).unwrap();
    assert_eq!(request(&node, "localhost", "POST /").head.status, 401, "an upload needs only its token");
}

#[test]
fn the_default_host_answers_only_local_hosts_that_have_no_site() {
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0", "--gateway-serve", "none"]).unwrap();
    deploy(&node, "a.example", "default");
    deploy(&node, "own.local", "own");
    node.call(&["config", "set", "default_host", "A.example"]).unwrap();
    for (host, expected) in [
        ("192.168.1.5:8080", "default"),
        ("[fd00::1]", "default"),
        ("localhost", "default"),
        ("Laptop.Local", "default"),
        ("laptop.lan", "default"),
        ("own.local", "own"),
        ("b.example", "not found\n"),
    ] {
        assert_eq!(request(&node, host, "GET /").text(), expected, "{host}");
    }
    assert_eq!(request(&node, "localhost", "GET /.pop/ready").text(), "ready\n");
}

#[test]
fn an_application_behind_the_default_host_has_responses_for_each_host() {
    let origin = HttpServer::start(|request| {
        let page = Reply::ok(request.head.header("host").unwrap().as_bytes().to_vec());
        Reply { headers: "Cache-Control: public, max-age=600\r\n".to_owned(), ..page }
    })
    .unwrap();
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0", "--default-host", "app.example"]).unwrap();
    node.call(&["zone", "add", "app.example", "--origin", &origin.url(), "--app"]).unwrap();
    let hosts =
        ["192.168.1.5:8080", "192.168.1.5:81", "[fd00::1]:8080", "[fd00::2]", "laptop", "app.example"];
    // A miss, a hit, and a prepared response.
    for host in hosts.repeat(3) {
        assert_eq!(request(&node, host, "GET /page").text(), host);
    }
}
