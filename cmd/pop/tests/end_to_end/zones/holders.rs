//! Zones for a whole cluster, whose origin only one member reaches.

use std::io::{BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use pop_testkit::{Node, random_bytes, wait_for};
use serde_json::json;

use super::policies::read_head;
use super::{GATEWAY, get, request, start_origin};
use crate::MIB;
use crate::daemon::TIMEOUT;
use crate::members::{join, wait_for_members};

/// Returns a server, and a home that holds `a.example` for it.
pub(super) fn tunnel(origin: &str, flags: &[&str]) -> (Node, Node) {
    let server = Node::start(&GATEWAY).unwrap();
    let home = join(&server, "home", &[]);
    let added =
        home.call(&[&["zone", "add", "a.example", "--origin", origin, "--cluster"], flags].concat()).unwrap();
    assert_eq!(added["served"], true);
    (server, home)
}

#[test]
fn all_places_serve_a_zone_from_one_fetch_also_while_its_holder_is_off() {
    let (origin, in_place) = (start_origin("o"), |place| [GATEWAY[0], GATEWAY[1], "--location", place]);
    let first = Node::start(&in_place("DE")).unwrap();
    let (second, us, mut home) =
        (join(&first, "de", &in_place("DE")), join(&first, "us", &in_place("US")), join(&first, "home", &[]));
    [&first, &second, &us].into_iter().for_each(|node| wait_for_members(node, 4));
    home.call(&["zone", "add", "a.example", "--origin", &origin.url(), "--cluster"]).unwrap();
    for number in 1..=8 {
        let path = format!("/{number}");
        assert_eq!([&first, &us].map(|node| get(node, &path)), [0, 1].map(|_| format!("o {path} {number}")));
    }
    assert_eq!(request(&us, "POST /8", "host: a.example\r\ncontent-length: 0").text(), "o /8 9");
    assert_eq!(get(&first, "/8"), "o /8 10");
    let refused = us.call(&["zone", "rm", "a.example"]).unwrap_err().to_string();
    assert!(refused.contains("in the settings of home"), "{refused}");
    let listed = us.call(&["zone", "list"]).unwrap();
    assert_eq!(json!([listed[0]["holders"], listed[0]["origin"]]), json!([["home"], ""]));
    home.kill();
    assert!((1..8).all(|number| get(&first, &format!("/{number}")) == format!("o /{number} {number}")));
    assert_eq!(request(&second, "GET /new", "host: a.example").head.status, 502);
    home.start_daemon().unwrap();
    wait_for("the holder", TIMEOUT, || Ok((get(&us, "/new") == "o /new 11").then_some(()))).unwrap();
    home.call(&["zone", "rm", "a.example"]).unwrap();
    assert_eq!(us.call(&["zone", "list"]).unwrap(), json!([]));
}

#[test]
fn a_zone_without_the_option_stays_on_its_node_and_another_origin_purges_one_with_it() {
    let (old, new) = (start_origin("old"), start_origin("new"));
    let (server, home) = tunnel(&old.url(), &[]);
    home.call(&["zone", "add", "private.example", "--origin", &old.url()]).unwrap();
    assert_eq!(get(&server, "/x"), "old /x 1");
    home.call(&["zone", "add", "a.example", "--origin", &new.url(), "--cluster"]).unwrap();
    assert_eq!(get(&server, "/x"), "new /x 1");
    assert_eq!(server.call(&["zone", "list"]).unwrap().as_array().unwrap().len(), 1);
    server.call(&["cluster", "remove", "home"]).unwrap();
    assert_eq!(server.call(&["zone", "list"]).unwrap(), json!([]));
}

#[test]
fn a_second_holder_takes_over() {
    let (first, second) = (start_origin("first"), start_origin("second"));
    let (server, mut home) = tunnel(&first.url(), &[]);
    let mut other = join(&server, "other", &[]);
    other.call(&["zone", "add", "a.example", "--origin", &second.url(), "--cluster"]).unwrap();
    let (used, survivor) =
        if get(&server, "/a").starts_with("first") { (&mut home, "second") } else { (&mut other, "first") };
    used.kill();
    assert_eq!(get(&server, "/b"), format!("{survivor} /b 1"));
}

/// Sends the head of a request to a gateway, and returns the head that the origin gets, with both connections.
fn open(
    server: &Node,
    origin: &TcpListener,
    head: &str,
) -> (String, BufReader<TcpStream>, BufReader<TcpStream>) {
    let mut client = BufReader::new(TcpStream::connect(server.gateway().unwrap()).unwrap());
    write!(client.get_mut(), "{head}\r\nhost: a.example\r\n\r\n").unwrap();
    let mut at_origin = BufReader::new(origin.accept().unwrap().0);
    (read_head(&mut at_origin), client, at_origin)
}

#[test]
fn an_upload_is_streamed_and_one_that_is_cut_off_never_looks_complete() {
    let origin = TcpListener::bind("127.0.0.1:0").unwrap();
    let ((server, _home), data) =
        (tunnel(&format!("http://{}", origin.local_addr().unwrap()), &["--app"]), random_bytes(12 * MIB, 1));
    let (head, mut client, mut at_origin) =
        open(&server, &origin, &format!("PUT /x HTTP/1.1\r\ncontent-length: {}", data.len()));
    for part in
        ["host: a.example\r", "x-forwarded-for: 127.0.0.1", &format!("content-length: {}", data.len())]
    {
        assert!(head.contains(part) && !head.contains("\npop-"), "{part}: {head}");
    }
    for chunk in data.chunks(64 << 10) {
        let mut got = vec![0; chunk.len()];
        client.get_mut().write_all(chunk).unwrap();
        at_origin.read_exact(&mut got).unwrap();
        assert!(got == chunk);
    }
    at_origin
        .get_mut()
        .write_all(b"HTTP/1.1 201 Made\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
        .unwrap();
    assert!(read_head(&mut client).starts_with("http/1.1 201"));

    let (_, mut client, mut at_origin) =
        open(&server, &origin, "POST /y HTTP/1.1\r\ntransfer-encoding: chunked");
    let mut rest = b"4\r\nhalf\r\n".to_vec();
    client.get_mut().write_all(&rest).unwrap();
    at_origin.read_exact(&mut rest).unwrap();
    drop(client);
    at_origin.read_to_end(&mut rest).unwrap();
    assert_eq!(rest, b"4\r\nhalf\r\n");
}

#[test]
fn a_web_socket_passes_through_the_holder_and_ends_with_its_client() {
    let origin = TcpListener::bind("127.0.0.1:0").unwrap();
    let (server, _home) = tunnel(&format!("http://{}", origin.local_addr().unwrap()), &["--app"]);
    let handshake = "GET /ws HTTP/1.1\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-key: k";
    let (head, mut client, mut at_origin) = open(&server, &origin, handshake);
    assert!(
        head.contains("upgrade: websocket") && head.contains("key: k") && !head.contains("chunked"),
        "{head}"
    );
    let answer = "HTTP/1.1 101 Yes\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: a\r\n\r\nping";
    at_origin.get_mut().write_all(answer.as_bytes()).unwrap();
    let (head, mut word, mut rest) = (read_head(&mut client), [0; 4], Vec::new());
    assert!(
        head.starts_with("http/1.1 101") && head.contains("accept: a") && !head.contains("\npop-"),
        "{head}"
    );
    client.read_exact(&mut word).unwrap();
    client.get_mut().write_all(b"pong").unwrap();
    drop(client);
    at_origin.read_to_end(&mut rest).unwrap();
    assert_eq!((&word, &*rest), (b"ping", &b"pong"[..]));
}
