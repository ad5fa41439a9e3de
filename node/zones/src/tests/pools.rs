//! Several origins behind one zone: balancing, and the checks that take an origin out.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU16, Ordering};

use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;

use super::policies::set_policy;
use super::*;

/// An origin that answers every request with its name, and with a status that the test sets.
struct Backend {
    origin: Origin,
    status: Arc<AtomicU16>,
    /// The method, the host and the target of each request.
    requests: Arc<Mutex<Vec<String>>>,
}

impl Backend {
    async fn new(name: &'static str) -> Self {
        let origin = Origin::new().await;
        let status = Arc::new(AtomicU16::new(200));
        let requests = Arc::new(Mutex::new(Vec::new()));
        let backend = Self { origin, status: Arc::clone(&status), requests: Arc::clone(&requests) };
        let service = service_fn(move |request: Request<Incoming>| {
            let host = request.headers()["host"].to_str().unwrap();
            requests.lock().push(format!("{} {host}{}", request.method(), request.uri()));
            let mut response = Response::builder().status(status.load(Ordering::Relaxed));
            let is_https = request.headers().get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
            if request.uri() == "/only-https" && !is_https {
                response = response.status(301).header("location", "https://a.example/only-https");
            }
            let body = if request.uri() == "/long" { Body::from(vec![0; 8 * MIB]) } else { Body::from(name) };
            let response = response.header("cache-control", "no-store").body(body).unwrap();
            std::future::ready(Ok::<_, Infallible>(response))
        });
        let listener = Arc::clone(&backend.origin.0);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let server = hyper::server::conn::http1::Builder::new();
                tokio::spawn(server.serve_connection(TokioIo::new(socket), service.clone()));
            }
        });
        backend
    }

    fn answer_with(&self, status: u16) {
        self.status.store(status, Ordering::Relaxed);
    }
}

/// What a gRPC server does with the `GET` of a check.
#[derive(Clone, Copy, Debug)]
enum OnCheck {
    Resets(h2::Reason),
    Answers(u16),
    Closes,
    Freezes,
}

/// Returns an HTTP/2 origin that answers each `POST` with its name.
async fn grpc_origin(name: &'static str, on_check: OnCheck) -> Origin {
    let origin = Origin::new().await;
    let listener = Arc::clone(&origin.0);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(answer_calls(socket, name, on_check));
        }
    });
    origin
}

async fn answer_calls(socket: TcpStream, name: &'static str, on_check: OnCheck) -> Result<(), h2::Error> {
    let mut connection = h2::server::handshake(socket).await?;
    while let Some(accepted) = connection.accept().await {
        let (request, mut stream) = accepted?;
        if request.method() == "POST" {
            stream.send_response(Response::new(()), false)?.send_data(Bytes::from(name), true)?;
            continue;
        }
        match on_check {
            OnCheck::Resets(reason) => stream.send_reset(reason),
            OnCheck::Answers(status) => {
                stream.send_response(Response::builder().status(status).body(()).unwrap(), true)?;
            }
            OnCheck::Closes => break,
            OnCheck::Freezes => std::future::pending::<()>().await,
        }
    }
    Ok(())
}

async fn start(options: &str) -> ([Backend; 2], Node) {
    let first = Backend::new("first").await;
    let second = Backend::new("second").await;
    let node = Node::new(&first.origin);
    // The round at the start finds no pool. The first checks begin when the test first waits.
    tokio::task::yield_now().await;
    set_policy(
        &node,
        &first.origin,
        &format!("{{{options}, 'fallback_origins': ['{}']}}", second.origin.url()),
    );
    ([first, second], node)
}

/// Returns the names of the origins that answer four requests.
async fn names(node: &Node, line: &str, headers: &str) -> String {
    let connection = ClientConnection::default();
    let mut names = Vec::new();
    for _ in 0..4 {
        names.push(finish(node.send_on(&connection, line, headers, "")).await.text().to_owned());
    }
    names.join(" ")
}

#[tokio::test]
async fn balanced_origins_take_turns_but_a_login_stays() {
    let (_backends, node) = start("'balance': true").await;
    assert_eq!(names(&node, "POST /", "").await, "first second first second");
    assert_eq!(names(&node, "POST /", "authorization: NTLM a").await, "first first first first");
}

#[tokio::test]
async fn an_origin_counts_as_busy_until_the_end_of_its_body() {
    let (_backends, node) = start("'balance': true").await;
    let unread = node.send("POST /long", "", "").await.unwrap();
    assert_eq!(names(&node, "POST /", "").await, "second second second second");
    drop(unread);
}

#[tokio::test]
async fn a_read_that_gets_503_goes_on_and_the_last_error_is_relayed() {
    let ([first, second], node) = start("'balance': true").await;
    first.answer_with(503);
    assert_eq!(names(&node, "GET /x", "").await, "second second second second");
    assert!(node.zones.stats()[0].origin_error.as_ref().unwrap().starts_with(&first.origin.url()));
    second.answer_with(502);
    assert!(node.get("/y", "").await.is(503, b"first"));
}

#[tokio::test]
async fn a_change_that_gets_503_is_not_repeated() {
    let ([first, _second], node) = start("'balance': true").await;
    let first_checks = node.zones.table.read().handlers[0].zone.state.first_checks.clone();
    soon(first_checks.cancelled()).await;
    first.answer_with(503);
    assert_eq!(names(&node, "POST /", "").await, "first second second second");
}

#[tokio::test]
async fn the_first_request_waits_for_the_first_checks() {
    let ([first, _second], node) = start("'balance': true, 'health_path': '/up'").await;
    first.answer_with(500);
    assert_eq!(names(&node, "POST /", "").await, "second second second second");
}

#[tokio::test]
async fn without_checks_every_status_is_a_response() {
    let ([first, second], node) = start("'timeout': '1m'").await;
    first.answer_with(503);
    node.zones.check_all_origins().await;
    assert!(node.get("/", "").await.is(503, b"first"));
    assert!(second.requests.lock().is_empty());
}

#[tokio::test]
async fn checks_take_an_origin_out_and_back_in() {
    let ([first, _second], node) = start("'health_path': '/up', 'host': 'keep'").await;
    first.answer_with(404);
    eventually(|| node.zones.stats()[0].origin_error.is_some()).await;
    let message = format!("{} is out: /up answers 404 Not Found", first.origin.url());
    assert_eq!(names(&node, "POST /", "").await, "second second second second");
    assert_eq!(node.zones.stats()[0].origin_error, Some(message));
    assert!(first.requests.lock().iter().all(|request| request == "GET a.example/up"));

    first.answer_with(200);
    node.zones.check_all_origins().await;
    assert_eq!(node.zones.stats()[0].origin_error, None);
    assert_eq!(names(&node, "POST /", "").await, "first first first first");
}

#[tokio::test]
async fn a_grpc_server_that_rejects_checks_is_in_but_a_dead_or_frozen_one_is_out() {
    let reset = OnCheck::Resets(h2::Reason::INTERNAL_ERROR);
    for (option, on_first_check, on_second_check, is_first_in) in [
        ("", reset, OnCheck::Resets(h2::Reason::PROTOCOL_ERROR), true),
        ("", OnCheck::Answers(500), reset, true),
        ("", OnCheck::Answers(503), reset, false),
        ("", OnCheck::Resets(h2::Reason::REFUSED_STREAM), reset, false),
        ("", OnCheck::Closes, reset, false),
        ("", OnCheck::Freezes, reset, false),
        ("'health_path': '/up',", reset, OnCheck::Answers(200), false),
    ] {
        let first = grpc_origin("first", on_first_check).await;
        let second = grpc_origin("second", on_second_check).await;
        let node = Node::new(&first);
        tokio::task::yield_now().await;
        let policy =
            format!("{{{option} 'http2': true, 'balance': true, 'fallback_origins': ['{}']}}", second.url());
        set_policy(&node, &first, &policy);
        node.zones.check_all_origins().await;

        let error = node.zones.stats()[0].origin_error.clone().unwrap_or_default();
        let are_out = [&first, &second].map(|origin| error.contains(&format!("{} is out", origin.url())));
        assert_eq!(are_out, [!is_first_in, false], "{on_first_check:?}: {error}");
        let expected = if is_first_in { "first second first second" } else { "second second second second" };
        assert_eq!(names(&node, "POST /", "").await, expected, "{on_first_check:?}");
    }
}

#[tokio::test]
async fn a_redirect_to_https_does_not_hide_a_failing_check() {
    let ([first, _second], node) = start("'balance': true, 'health_path': '/only-https'").await;
    first.answer_with(500);
    eventually(|| node.zones.stats()[0].origin_error.is_some()).await;
    assert_eq!(names(&node, "POST /", "").await, "second second second second");
}
