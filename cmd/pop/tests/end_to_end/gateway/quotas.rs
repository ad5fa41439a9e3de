//! Limits on uploads that must hold after a crash, and before anything is evicted.

use std::io::{Read, Write};
use std::net::TcpStream;

use pop_testkit::{Node, http, random_bytes};

use crate::MIB;

const TOKEN: &str = "0123456789abcdef";

/// Starts a node that accepts uploads, with a further setting.
fn start(flag: &str, value: &str) -> Node {
    let node = Node::start(&["--gateway-listen", "127.0.0.1:0", flag, value]).unwrap();
    assert_eq!(upload(&node, 0, &[]), 405, "loopback needs a token too");
    std::fs::write(node.repo().join("tokens"), TOKEN).unwrap();
    node.call(&["config", "set", "upload_token_file", "tokens"]).unwrap();
    node
}

/// Uploads a body with a declared length, and returns the status.
fn upload(node: &Node, length: usize, body: &[u8]) -> u16 {
    let mut stream = TcpStream::connect(node.gateway().unwrap()).unwrap();
    stream.set_read_timeout(Some(crate::daemon::TIMEOUT)).unwrap();
    let head = format!(
        "POST / HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {TOKEN}\r\nContent-Length: {length}\r\n\r\n"
    );
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    let mut status = *b"HTTP/1.1 000 ";
    stream.read_exact(&mut status).unwrap();
    http::parse_status(&status).unwrap()
}

#[test]
fn the_upload_quota_holds_after_a_kill() {
    let mut node = start("--upload-quota", "1000B");
    assert_eq!(upload(&node, 700, &random_bytes(700, 1)), 201);
    node.kill();
    node.start_daemon().unwrap();
    assert_eq!(upload(&node, 301, &random_bytes(301, 2)), 429);
    assert_eq!(upload(&node, 300, &random_bytes(300, 3)), 201);
}

#[test]
fn an_upload_above_the_capacity_is_refused_by_its_head() {
    let node = start("--capacity", "8MiB");
    assert_eq!(upload(&node, 9 * MIB, &[]), 507);
}
