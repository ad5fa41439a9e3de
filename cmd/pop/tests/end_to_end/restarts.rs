//! Restarts that refuse no visitor.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use pop_testkit::http::{self, HttpResponse};
use pop_testkit::{Node, wait_for};

use crate::daemon::TIMEOUT;

/// The drain time is longer than any test, so a restart that waits for an endless response fails.
const FLAGS: [&str; 4] = ["--gateway-listen", "127.0.0.1:0", "--drain", "1h"];

/// A guard that ends the load, also if an assertion fails.
struct StopLoad<'a>(&'a AtomicBool);

impl Drop for StopLoad<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Requests `path` through the node. Returns the connections of the client and of the origin, once the client has got the
/// beginning of a response with these headers.
fn open_response(
    gateway: SocketAddr,
    origin: &TcpListener,
    path: &str,
    headers: &str,
) -> (TcpStream, TcpStream) {
    let mut client = TcpStream::connect(gateway).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(client, "GET {path} HTTP/1.1\r\nhost: a.example\r\nconnection: close\r\n\r\n").unwrap();
    // Probes of the origin are not answered.
    let is_wanted = |stream: &TcpStream| {
        let lines = BufReader::new(stream).lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        head.first().is_some_and(|line| line.starts_with(&format!("GET {path} ")))
    };
    let mut server = origin.incoming().map(Result::unwrap).find(is_wanted).unwrap();
    write!(server, "HTTP/1.1 200 OK\r\ncache-control: no-store\r\n{headers}\r\n\r\ndata: 1\n\n").unwrap();
    client.peek(&mut [0]).unwrap();
    (client, server)
}

fn read_response(mut client: TcpStream) -> HttpResponse {
    let mut bytes = Vec::new();
    client.read_to_end(&mut bytes).unwrap();
    HttpResponse::parse(&bytes, false).unwrap()
}

/// Runs `action` while a client requests a page of the node again and again. Fails if a request fails.
pub(crate) fn under_load<T>(node: &Node, action: impl FnOnce() -> T) -> T {
    let gateway = node.gateway().unwrap();
    let path = format!("/ipfs/{}/page", node.publish_bytes("page", b"hello").unwrap());
    let is_done = AtomicBool::new(false);
    let load = || {
        let mut count = 0;
        while !is_done.load(Ordering::Relaxed) {
            assert_eq!(http::get(gateway, &path).unwrap().head.status, 200);
            count += 1;
            thread::yield_now();
        }
        count
    };
    thread::scope(|scope| {
        let stop = StopLoad(&is_done);
        let client = scope.spawn(load);
        let result = action();
        drop(stop);
        assert!(client.join().unwrap() > 0);
        result
    })
}

#[test]
fn no_request_fails_during_restarts() {
    let node = Node::start(&FLAGS).unwrap();
    let gateway = node.gateway().unwrap();
    under_load(&node, || {
        for _ in 0..3 {
            node.call(&["restart"]).unwrap();
        }
    });
    assert_eq!(node.gateway().unwrap(), gateway);
}

#[test]
fn a_restart_serves_until_a_download_has_ended_and_does_not_wait_for_an_event_stream() {
    let node = Node::start(&FLAGS).unwrap();
    let gateway = node.gateway().unwrap();
    let path = format!("/ipfs/{}/page", node.publish_bytes("page", b"hello").unwrap());
    let origin = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", origin.local_addr().unwrap());
    node.call(&["zone", "add", "a.example", "--origin", &url]).unwrap();
    let (events, _source) = open_response(gateway, &origin, "/events", "content-type: text/event-stream");
    let (download, mut sender) = open_response(gateway, &origin, "/file", "content-length: 12");
    thread::scope(|scope| {
        let restart = scope.spawn(|| node.call(&["restart"]).map(drop).map_err(|error| format!("{error:?}")));
        wait_for("the restart", TIMEOUT, || Ok(node.log().contains("restarting").then_some(()))).unwrap();
        assert_eq!(http::get(gateway, &path).unwrap().head.status, 200);
        assert_eq!(http::get(gateway, "/.pop/ready").unwrap().head.status, 200);
        sender.write_all(b"end").unwrap();
        assert_eq!(read_response(download).text(), "data: 1\n\nend");
        assert!(read_response(events).text().contains("data: 1"));
        assert_eq!(http::get(gateway, &path).unwrap().head.status, 200);
        restart.join().unwrap().unwrap();
    });
}

#[test]
fn a_restart_is_called_off_if_the_settings_break_while_it_waits() {
    let node = Node::start(&FLAGS).unwrap();
    let gateway = node.gateway().unwrap();
    let origin = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", origin.local_addr().unwrap());
    node.call(&["zone", "add", "a.example", "--origin", &url]).unwrap();
    let file = node.repo().join("config.toml");
    let settings = std::fs::read(&file).unwrap();
    let (download, mut sender) = open_response(gateway, &origin, "/file", "content-length: 12");
    thread::scope(|scope| {
        let restart = scope.spawn(|| node.call(&["restart"]).map(drop).map_err(|error| format!("{error:?}")));
        wait_for("the restart", TIMEOUT, || Ok(node.log().contains("restarting").then_some(()))).unwrap();
        std::fs::write(&file, "not TOML").unwrap();
        sender.write_all(b"end").unwrap();
        assert_eq!(read_response(download).text(), "data: 1\n\nend");
        let error = restart.join().unwrap().unwrap_err();
        assert!(error.contains("called off"), "{error}");
    });
    assert_eq!(http::get(gateway, "/.pop/ready").unwrap().head.status, 200);
    std::fs::write(&file, settings).unwrap();
    node.call(&["restart"]).unwrap();
}

#[test]
fn a_restart_waits_for_a_running_command() {
    let node = Node::start(&FLAGS).unwrap();
    // More than the pipes hold, so that the write returns only when the node reads.
    let part = vec![1; 8 << 20];
    thread::scope(|scope| {
        let (stdin, mut input) = std::io::pipe().unwrap();
        let put = scope.spawn(|| {
            let put = node.call_with_stdin(stdin, &["put", "-", "--name", "data"]);
            put.map(drop).map_err(|error| format!("{error:?}"))
        });
        input.write_all(&part).unwrap();
        let restart = scope.spawn(|| node.call(&["restart"]).map(drop).map_err(|error| format!("{error:?}")));
        wait_for("the restart", TIMEOUT, || Ok(node.log().contains("restarting").then_some(()))).unwrap();
        node.call(&["ping"]).unwrap();
        input.write_all(&part).unwrap();
        drop(input);
        put.join().unwrap().unwrap();
        restart.join().unwrap().unwrap();
    });
}
