//! Restarts that refuse no visitor.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use pop_testkit::http::{self, HttpResponse};
use pop_testkit::{HttpServer, Node, Reply, wait_for};

use crate::daemon::TIMEOUT;

/// The drain time is longer than any test, so a restart that waits for an endless response fails.
const FLAGS: [&str; 4] = ["--gateway-listen", "127.0.0.1:0", "--drain", "1h"];
/// The header of an event stream.
const EVENTS: &str = "content-type: text/event-stream";

/// A guard that ends the load, also if an assertion fails.
struct StopLoad<'a>(&'a AtomicBool);

impl Drop for StopLoad<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Sends a request like `GET /file` through the node. Returns the connections of the client and of the origin, once the client has got the
/// beginning of a response with these headers.
fn open_response(
    gateway: SocketAddr,
    origin: &TcpListener,
    request: &str,
    headers: &str,
) -> (TcpStream, TcpStream) {
    let mut client = TcpStream::connect(gateway).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(client, "{request} HTTP/1.1\r\nhost: a.example\r\nconnection: close\r\n\r\n").unwrap();
    // Probes of the origin are not answered.
    let is_wanted = |stream: &TcpStream| {
        let lines = BufReader::new(stream).lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        head.first().is_some_and(|line| line.starts_with(&format!("{request} ")))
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
    let (events, _source) = open_response(gateway, &origin, "GET /events", EVENTS);
    let (download, mut sender) = open_response(gateway, &origin, "GET /file", "content-length: 12");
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
    let (download, mut sender) = open_response(gateway, &origin, "GET /file", "content-length: 12");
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

/// Starts a server, and a member without a gateway that holds the zone `a.example`.
fn server_and_holder(origin: &str) -> [Node; 2] {
    let server = Node::start(&FLAGS).unwrap();
    let holder = Node::start(&["--drain", "1h"]).unwrap();
    let invited = server.call(&["cluster", "invite"]).unwrap();
    holder.call(&["cluster", "join", invited["ticket"].as_str().unwrap()]).unwrap();
    holder.call(&["zone", "add", "a.example", "--origin", origin, "--cluster"]).unwrap();
    let has_zone = || server.call(&["zone", "list"]).unwrap().to_string().contains("a.example");
    wait_for("the zone", TIMEOUT, || Ok(has_zone().then_some(()))).unwrap();
    [server, holder]
}

#[test]
fn events_that_answer_a_post_outlast_the_stop_of_a_server_or_a_holder() {
    for stopped in 0..2 {
        let origin = TcpListener::bind("127.0.0.1:0").unwrap();
        let nodes = server_and_holder(&format!("http://{}", origin.local_addr().unwrap()));
        let gateway = nodes[0].gateway().unwrap();
        let (events, _source) = open_response(gateway, &origin, "GET /events", EVENTS);
        let (answer, mut sender) = open_response(gateway, &origin, "POST /chat", EVENTS);
        let _off = nodes[stopped].spawn(&["off"]).unwrap();
        // The end of this stream shows that the stop has begun.
        assert_eq!(read_response(events).text(), "data: 1\n\n");
        sender.write_all(b"data: 2\n\n").unwrap();
        drop(sender);
        assert_eq!(read_response(answer).text(), "data: 1\n\ndata: 2\n\n");
    }
}

#[test]
fn events_that_answer_a_post_do_not_look_complete_after_the_drain() {
    for stopped in 0..2 {
        let origin = TcpListener::bind("127.0.0.1:0").unwrap();
        let nodes = server_and_holder(&format!("http://{}", origin.local_addr().unwrap()));
        let (mut answer, _sender) = open_response(nodes[0].gateway().unwrap(), &origin, "POST /chat", EVENTS);
        nodes[stopped].call(&["off", "--drain", "0s"]).unwrap();
        let mut bytes = Vec::new();
        if let Err(error) = answer.read_to_end(&mut bytes) {
            assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
        }
        assert!(!bytes.ends_with(b"0\r\n\r\n"));
    }
}

#[test]
fn no_post_fails_during_restarts_of_the_holder() {
    let origin = HttpServer::start(|_| Reply::ok(b"done".to_vec())).unwrap();
    let [server, holder] = server_and_holder(&origin.url());
    let gateway = server.gateway().unwrap();
    let is_done = AtomicBool::new(false);
    let post = || {
        let mut client = TcpStream::connect(gateway).unwrap();
        client.set_read_timeout(Some(TIMEOUT)).unwrap();
        client.write_all(b"POST / HTTP/1.1\r\nhost: a.example\r\nconnection: close\r\n\r\n").unwrap();
        read_response(client).head.status
    };
    thread::scope(|scope| {
        let _stop = StopLoad(&is_done);
        scope.spawn(|| {
            let mut last_success = Instant::now();
            while !is_done.load(Ordering::Relaxed) {
                let sent = Instant::now();
                match post() {
                    200 => last_success = sent,
                    // On a busy machine, a start can take longer than the server waits for a holder.
                    status => assert!(last_success.elapsed() >= Duration::from_secs(5), "{status}"),
                }
            }
        });
        for _ in 0..3 {
            holder.call(&["restart"]).unwrap();
            wait_for("the holder", TIMEOUT, || Ok((post() == 200).then_some(()))).unwrap();
        }
    });
}

#[test]
#[cfg(target_os = "linux")]
fn doctor_and_a_restart_follow_a_switched_link_to_the_program() {
    let folder = tempfile::tempdir().unwrap();
    let [link, new] = ["pop", "new"].map(|name| folder.path().join(name));
    let program = env!("CARGO_BIN_EXE_pop");
    // In another process, so that no child of this one inherits the file while it is open for writing.
    assert!(std::process::Command::new("cp").arg(program).arg(&new).status().unwrap().success());
    std::os::unix::fs::symlink(program, &link).unwrap();
    let node = Node::start_in(&link, &folder.path().join("node"), &[]).unwrap();
    let status = || {
        let output = std::process::Command::new(program)
            .env_clear()
            .args(["--json", "doctor", "--repo"])
            .arg(node.repo())
            .output();
        let report: serde_json::Value = serde_json::from_slice(&output.unwrap().stdout).unwrap();
        let finding = report["findings"].as_array().unwrap().iter().find(|found| found["check"] == "program");
        finding.map(|found| found["status"].clone())
    };
    assert_eq!(status(), None);
    std::fs::remove_file(&link).unwrap();
    assert_eq!(status().unwrap(), "error");
    std::os::unix::fs::symlink(&new, &link).unwrap();
    assert_eq!(status().unwrap(), "warning");
    node.call(&["restart"]).unwrap();
    assert_eq!(std::fs::read_link(format!("/proc/{}/exe", node.pid().unwrap())).unwrap(), new);
    assert_eq!(status(), None);
}
