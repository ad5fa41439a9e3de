//! Connections to origins: their reuse, early answers, Unix sockets and certificates.

use std::process::Stdio;

use pop_dag::hash::sha256;
use pop_rpc::OriginCause;
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixListener;
use tokio_rustls::TlsAcceptor;

use super::policies::start;
use super::*;

/// The variable that makes a test the origin of its parent process, on the socket with this path.
const SOCKET_VARIABLE: &str = "POP_TEST_ORIGIN_SOCKET";

/// Answers a `POST`, and leaves its connection open.
async fn keep_open(origin: &Origin, node: &Node, headers: &str) -> Exchange {
    let request = node.send("POST /first", "", "");
    let mut exchange = origin.next().await;
    exchange.send(format!("HTTP/1.1 204 X\r\n{headers}\r\n").as_bytes()).await;
    assert_eq!(finish(request).await.status, 204);
    exchange
}

/// Answers one request with its head, and with a redirect to `localhost`.
async fn echo_head(stream: impl AsyncRead + AsyncWrite + Unpin) {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).await.unwrap_or(0) > 2 {}
    let lines = "HTTP/1.1 201 X\r\nconnection: close\r\nlocation: http://localhost/next";
    let response = format!("{lines}\r\ncontent-length: {}\r\n\r\n{head}", head.len());
    stream.write_all(response.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
}

#[tokio::test]
async fn a_change_gets_an_older_connection_only_within_an_announced_timeout() {
    for (headers, seconds, is_reused) in [
        ("", 0, false),
        ("connection: keep-alive\r\n", 0, true),
        ("connection: keep-alive\r\n", 2, false),
        ("keep-alive: timeout=20\r\n", 2, true),
        ("keep-alive: timeout=5\r\n", 4, false),
    ] {
        let (origin, node) = start("{}").await;
        let mut kept = keep_open(&origin, &node, headers).await;
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(seconds)).await;
        tokio::time::resume();
        let _request = node.send("POST /second", "", "");
        let mut line = String::new();
        let was_reused = tokio::select! {
            Ok(1..) = kept.stream.read_line(&mut line) => true,
            _ = origin.next() => false,
        };
        assert_eq!(was_reused, is_reused, "{headers} after {seconds} s");
    }
}

#[tokio::test]
async fn a_connection_is_closed_after_a_head_that_describes_a_body_without_having_one() {
    for (method, head, is_reused) in [
        ("HEAD", "200 X\r\ncontent-length: 4", false),
        ("HEAD", "200 X\r\ntransfer-encoding: chunked", false),
        ("HEAD", "200 X", false),
        ("HEAD", "200 X\r\ncontent-length: 0", true),
        ("POST", "204 X\r\ncontent-length: 4", false),
        ("POST", "204 X\r\ncontent-type: text/plain", false),
        ("POST", "204 X\r\ncontent-type: text/plain\r\ncontent-length: 0", true),
        ("POST", "204 X", true),
    ] {
        let (origin, node) = start("{}").await;
        let request = node.send(&format!("{method} /first"), "authorization: Bearer a", "");
        let mut first = origin.next().await;
        first.send(format!("HTTP/1.1 {head}\r\nconnection: keep-alive\r\n\r\n").as_bytes()).await;
        assert_eq!(finish(request).await.body, Some(Bytes::new()));
        let _second = node.begin("/second", "authorization: Bearer a");
        assert_eq!(soon(first.stream.read(&mut [0])).await.unwrap() > 0, is_reused, "{method} {head}");
    }
}

#[tokio::test]
async fn changes_replace_their_connections_until_one_has_stayed_open() {
    let (origin, node) = start("{}").await;
    let _oldest = keep_open(&origin, &node, "").await;
    let mut replaced = keep_open(&origin, &node, "").await;
    let _third = keep_open(&origin, &node, "").await;
    assert_eq!(soon(replaced.stream.read(&mut [0])).await.unwrap(), 0);
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(3)).await;
    tokio::time::resume();
    let mut kept = keep_open(&origin, &node, "").await;
    let _request = node.send("POST /last", "", "");
    let mut line = String::new();
    soon(kept.stream.read_line(&mut line)).await.unwrap();
    assert_eq!(line, "POST /last HTTP/1.1\r\n");
}

#[tokio::test]
async fn an_early_refusal_of_an_upload_reaches_the_client() {
    let (origin, node) = start("{}").await;
    let upload: &'static str = "a".repeat(16 * MIB).leak();
    for _ in 0..10 {
        let request = node.send("POST /", &format!("content-length: {}", upload.len()), upload);
        // One write, because the reset would discard a second one that is still waiting.
        origin.next().await.send(b"HTTP/1.1 413 X\r\ncontent-length: 9\r\n\r\ntoo large").await;
        assert!(finish(request).await.is(413, b"too large"));
    }
}

#[tokio::test]
async fn the_address_header_replaces_all_spellings_of_the_client() {
    let (origin, node) = start("{'client_address_header': 'X-Visitor-Ip'}").await;
    let _request = node.begin("/", "x-visitor-ip: 10.0.0.1 | x_visitor-ip: 10.0.0.1");
    let head = origin.answer(200, "", "").await;
    assert!(head.contains("x-visitor-ip: 192.0.2.1\r\n") && !head.contains("10.0.0.1"), "{head}");
}

#[tokio::test]
async fn a_socket_of_another_process_is_an_origin() {
    if let Some(path) = std::env::var_os(SOCKET_VARIABLE) {
        // The socket gets its name when it listens.
        let early = std::path::Path::new(&path).with_extension("new");
        let listener = UnixListener::bind(&early).unwrap();
        std::fs::rename(early, path).unwrap();
        echo_head(soon(listener.accept()).await.unwrap().0).await;
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("app.sock");
    let mut command = tokio::process::Command::new(std::env::current_exe().unwrap());
    command.arg("a_socket_of_another_process_is_an_origin").env(SOCKET_VARIABLE, &path);
    let _origin = command.stdout(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    eventually(|| path.exists()).await;

    let (_unused, node) = start("{}").await;
    node.zones.set_zones(&[format!("a.example=unix:{}", path.display()).parse().unwrap()]);
    let answer = node.get("/x?y", "").await;
    assert!(answer.text().starts_with("GET /x?y ") && answer.text().contains("\nhost: localhost\r\n"));
    assert_eq!(answer.headers["location"], "/next");
    assert_eq!(node.zones.stats()[0].origin, format!("unix:{}", path.display()));
}

#[tokio::test]
async fn a_socket_of_this_process_gets_no_byte() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("own.sock");
    let listener = UnixListener::bind(&path).unwrap();
    let (_unused, node) = start("{}").await;
    node.zones.set_zones(&[format!("a.example=unix:{}", path.display()).parse().unwrap()]);
    assert_eq!(node.get("/", "").await.status, 502);
    assert!(node.zones.stats()[0].origin_error.as_ref().unwrap().contains("belongs to this node"));
    let (mut stream, _) = soon(listener.accept()).await.unwrap();
    assert_eq!(soon(stream.read(&mut [0])).await.unwrap(), 0);
}

#[tokio::test]
async fn a_repaired_response_is_not_stored() {
    for response in [
        "HTTP/1.1 200 X\r\ncache-control: max-age=60\r\ncache-control private\r\ncontent-length: 2\r\n\r\nhi",
        "HTTP/1.1 200 X\r\ncache-control: max-age=60, must-understand\r\nconnection: vary\r\nstray\r\ncontent-length: 2\r\n\r\nhi",
        "HTTP/1.1 200 X\r\ncdn-cache-control: max-age=60\r\na: \x01\r\nconnection: close\r\ncontent-length: 2\r\n\r\nhi",
        "HTTP/1.0 200 X\r\nconnection: keep-alive\r\ntransfer-encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n",
    ] {
        let (origin, node) = start("{}").await;
        let request = node.begin("/x", "");
        let mut exchange = origin.next().await;
        exchange.send(response.as_bytes()).await;
        assert!(finish(request).await.is(200, b"hi"), "{response}");
        assert_eq!(node.fill(&origin, "/x", FRESH, "new").await.text(), "new", "{response}");
    }
}

/// Returns an acceptor with a new certificate, and the fingerprint of that.
fn self_signed_acceptor() -> (TlsAcceptor, String) {
    let made = rcgen::generate_simple_self_signed(["other.example".to_owned()]).unwrap();
    let fingerprint = hex::encode(sha256(made.cert.der()));
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![made.cert.der().clone()], key.into()).unwrap();
    (TlsAcceptor::from(Arc::new(config)), fingerprint)
}

#[tokio::test]
async fn only_a_pinned_certificate_is_accepted_and_a_refusal_names_its_fingerprint() {
    let (acceptor, fingerprint) = self_signed_acceptor();
    let (origin, node) = start("{}").await;
    let zone = format!("a.example={}", origin.url().replace("http", "https"));
    tokio::spawn(async move {
        while let Ok((socket, _)) = origin.0.accept().await {
            if let Ok(stream) = acceptor.accept(socket).await {
                echo_head(stream).await;
            }
        }
    });
    // The refusals follow a success, whose session they must not resume.
    for (pins, fault) in [
        (vec![fingerprint.clone()], None),
        (vec!["ab".repeat(32)], Some("is not one of the pinned ones")),
        (Vec::new(), Some("is self-signed, or comes from an unknown authority")),
    ] {
        let policies = serde_json::json!({"a.example": {"pinned_certificates": pins}});
        node.zones.set_policies(policies.to_string().parse().unwrap());
        node.zones.set_zones(&[zone.parse().unwrap()]);
        assert_eq!(node.get("/", "").await.status, if fault.is_some() { 502 } else { 201 });
        let found = node.zones.stats().remove(0);
        let message =
            fault.map(|fault| format!("the certificate {fault}; its fingerprint is sha256:{fingerprint}"));
        assert_eq!(found.origin_error, message);
        assert_eq!(found.origin_cause, fault.map(|_| OriginCause::UntrustedCertificate));
    }
}

/// Starts an HTTPS origin for the zones of some nodes. The path `/SIZE/WORDS` gets a body of that size without a length. It is
/// public unless the words say `own`, and ends without `close_notify` unless they say `confirmed`.
fn serve_without_length(origin: &Origin, nodes: &[Node], compresses: bool) {
    let (acceptor, fingerprint) = self_signed_acceptor();
    let policies =
        serde_json::json!({"a.example": {"pinned_certificates": [fingerprint], "compress": compresses}});
    let zone = format!("a.example={}", origin.url().replace("http", "https"));
    for node in nodes {
        node.zones.set_policies(policies.to_string().parse().unwrap());
        node.zones.set_zones(&[zone.parse().unwrap()]);
    }
    let listener = Arc::clone(&origin.0);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let Ok(stream) = acceptor.accept(socket).await else { continue };
            let mut stream = BufReader::new(stream);
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap_or(0) > 2 {}
            let path = head.split(' ').nth(1).unwrap_or_default();
            let Some(size) = path.split('/').nth(1).and_then(|size| size.parse().ok()) else { continue };
            let caching = if path.contains("own") { "no-store" } else { "max-age=60" };
            let rest = if path.contains("chunks") { "transfer-encoding: chunked\r\n\r\n4" } else { "" };
            let head = format!(
                "HTTP/1.1 200 X\r\ncontent-type: text/plain\r\ncache-control: {caching}\r\n{rest}\r\n"
            );
            stream.write_all((head + &"x".repeat(size)).as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
            if path.contains("confirmed") {
                stream.shutdown().await.unwrap();
            }
        }
    });
}

#[tokio::test]
async fn a_body_that_ends_without_close_notify_reaches_its_client_and_no_member_stores_it() {
    let origin = Origin::new().await;
    let (nodes, _) = super::cluster::cluster(&origin, limits());
    serve_without_length(&origin, &nodes, false);
    for (number, node) in nodes.iter().enumerate() {
        for (size, words) in [(4, "own"), (0, ""), (4, ""), (MIB, ""), (MIB + 4, ""), (MIB + 4, "own")] {
            let path = format!("/{size}/{words}{number}");
            let answer = node.get(&path, "").await;
            assert!(answer.is(200, "x".repeat(size).as_bytes()), "{path}");
            assert!(!answer.headers.contains_key("vary"), "{path}");
            for node in &nodes {
                assert_eq!(node.count_stored(&path).await, 0, "{path}");
            }
        }
    }
    let cut = nodes[0].get("/4/own-chunks", "").await;
    assert!(!cut.is(200, b"xxxx"));
}

#[tokio::test]
async fn only_close_notify_makes_a_body_without_a_length_storable_also_if_it_is_compressed() {
    for compresses in [false, true] {
        let origin = Origin::new().await;
        let nodes = [Node::new(&origin)];
        serve_without_length(&origin, &nodes, compresses);
        for size in [4000, MIB] {
            for (words, count) in [("", 0), ("confirmed", 1)] {
                let path = format!("/{size}/{words}");
                let answer = nodes[0].get(&path, "accept-encoding: gzip").await;
                assert!(answer.status == 200 && answer.body.is_some(), "{path}");
                assert_eq!(answer.headers.contains_key("content-encoding"), compresses, "{path}");
                assert_eq!(nodes[0].count_stored(&path).await, count, "{path}");
            }
        }
    }
}
