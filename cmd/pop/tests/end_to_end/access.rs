//! Access entries, users and budgets, on real nodes.

mod changes;
mod members;
mod moves;
mod sites;
mod unseen;
mod zones;

use std::io::{Read, Write};
use std::net::TcpStream;

use pop_testkit::Node;
use pop_testkit::http::HttpResponse;
use serde_json::Value;

use crate::daemon::TIMEOUT;

pub(crate) fn pop(node: &Node, line: &str) -> Value {
    node.call(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

/// Adds a user, and returns the header line.
pub(crate) fn add_user(node: &Node, host: &str, name: &str) -> String {
    pop(node, &format!("access user add {host} {name}"))["header"].as_str().unwrap().to_owned()
}

/// Sends a request for a URL like `a.example/path`, which can follow a method.
fn open(node: &Node, request: &str, headers: &[&str]) -> TcpStream {
    let (method, url) = request.split_once(' ').unwrap_or(("GET", request));
    let (host, path) = url.split_once('/').unwrap();
    let mut stream = TcpStream::connect(node.gateway().unwrap()).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(stream, "{method} /{path} HTTP/1.1\r\nhost: {host}\r\n{}\r\n\r\n", headers.join("\r\n")).unwrap();
    stream
}

pub(crate) fn visit(node: &Node, request: &str, headers: &[&str]) -> HttpResponse {
    let mut bytes = Vec::new();
    open(node, request, &[headers, &["connection: close"]].concat()).read_to_end(&mut bytes).unwrap();
    HttpResponse::parse(&bytes, false).unwrap()
}

pub(crate) fn status(node: &Node, request: &str, headers: &[&str]) -> u16 {
    visit(node, request, headers).head.status
}

/// Returns whether a node has a block with these bytes for everyone.
pub(crate) fn has_block(node: &Node, bytes: &[u8]) -> bool {
    let block = pop_dag::Block::of(pop_dag::Codec::Raw, bytes.to_vec().into());
    status(node, &format!("127.0.0.1/ipfs/{}", block.cid()), &["cache-control: only-if-cached"]) == 200
}
