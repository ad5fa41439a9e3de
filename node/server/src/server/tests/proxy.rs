//! What applications behind a handler need: uploads, open streams, upgrades, trailers and unusual targets.

use std::convert::Infallible;

use bytes::Bytes;
use futures::{StreamExt, stream};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tokio::sync::mpsc;

use super::*;
use crate::extensions::{OriginSocket, Relayed, UpgradeOffer, WebSocketRequest};
use crate::route::handler::{HandlerContext, HostHandler};
use crate::route::{Route, Target};
use crate::testing::{OneRoute, forward_to};

const OPEN_REQUESTS: &str = "pop_gateway_requests_open";

/// An application whose behaviour depends on the path.
struct Application;

impl HostHandler for Application {
    fn respond(
        self: Arc<Self>,
        request: Request<Body>,
        _: HandlerContext,
    ) -> BoxFuture<'static, Response<Body>> {
        answer(request).boxed()
    }

    fn forwards_web_sockets(&self) -> bool {
        true
    }
}

async fn answer(request: Request<Body>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let can_upgrade = head.extensions.get::<UpgradeOffer>().is_some()
        || head.extensions.get::<WebSocketRequest>().is_some();
    match head.uri.path() {
        "/never" => std::future::pending().await,
        "/echo" => Response::new(body),
        "/read" => Response::new(Body::from(body.collect().await.unwrap().to_bytes())),
        "/endless" => endless_response(),
        "/whole" => response_of_size(32 << 20),
        "/upgrade" if can_upgrade => upgrade_to_echo(),
        "/events" => {
            let events = stream::iter([Ok::<_, Infallible>("data: 1\n\n")]).chain(stream::pending());
            let response =
                Response::builder().header(header::CONTENT_TYPE, "text/event-stream; charset=utf-8");
            response.extension(Relayed).body(Body::from_stream(events)).unwrap()
        }
        "/trailers" => {
            let frames = [Frame::data(Bytes::from("body")), Frame::trailers(trailers())];
            let body = StreamBody::new(stream::iter(frames.map(Ok::<_, Infallible>)));
            let response =
                Response::builder().header(header::CONTENT_LENGTH, "4").header(header::TRAILER, "sum");
            response.body(Body::new(body)).unwrap()
        }
        _ => Response::new(Body::from(head.uri.to_string())),
    }
}

fn trailers() -> HeaderMap {
    HeaderMap::from_iter([(http::HeaderName::from_static("sum"), HeaderValue::from_static("7"))])
}

fn upgrade_to_echo() -> Response<Body> {
    let (near, far) = tokio::io::duplex(1024);
    tokio::spawn(async move {
        let (mut reader, mut writer) = tokio::io::split(far);
        let _ = tokio::io::copy(&mut reader, &mut writer).await;
    });
    let socket = OriginSocket::new(near);
    Response::builder().status(StatusCode::SWITCHING_PROTOCOLS).extension(socket).body(Body::empty()).unwrap()
}

async fn start_application(limits: Limits) -> TestServer {
    start(limits, LogLineFormat::Json, |request: Request<Body>| {
        let is_bare = request.uri().path() == "/git";
        let handler: Arc<dyn HostHandler> = match Route::to_slash_redirect().target {
            Target::Handler(redirect) if is_bare => redirect,
            _ => Arc::new(Application),
        };
        forward_to(handler, request)
    })
    .await
}

async fn connect_http2(server: &TestServer) -> SendRequest<Bytes> {
    let (send, connection) = h2::client::handshake(server.connect().await.stream).await.unwrap();
    tokio::spawn(connection);
    send
}

/// Begins a request whose body stays open.
async fn post(send: &SendRequest<Bytes>, path: &str) -> (ResponseFuture, SendStream<Bytes>) {
    let request = Request::post(format!("http://x{path}")).body(()).unwrap();
    with_timeout(send.clone().ready()).await.unwrap().send_request(request, false).unwrap()
}

async fn get_http2(send: &SendRequest<Bytes>, path: &str) -> Response<RecvStream> {
    let request = Request::get(format!("http://x{path}")).body(()).unwrap();
    let mut send = with_timeout(send.clone().ready()).await.unwrap();
    with_timeout(send.send_request(request, true).unwrap().0).await.unwrap()
}

#[tokio::test]
async fn unread_uploads_do_not_block_another() {
    let server = start_application(limits()).await;
    let send = connect_http2(&server).await;
    let data = Bytes::from(vec![0; 1 << 20]);
    let mut unread = Vec::new();
    for _ in 0..99 {
        let (response, mut upload) = post(&send, "/never").await;
        upload.send_data(data.clone(), true).unwrap();
        unread.push((response, upload));
    }
    let (response, mut upload) = post(&send, "/read").await;
    upload.send_data(data, true).unwrap();
    assert_eq!(with_timeout(response).await.unwrap().status(), StatusCode::OK);
    assert_eq!(unread.len(), 99);
}

#[tokio::test]
async fn open_streams_count_as_connections_and_leave_some_for_visitors() {
    let server = start_application(Limits { connections: 8, requests: 4, ..limits() }).await;
    let send = connect_http2(&server).await;
    let mut streams = Vec::new();
    // One has the permit of its connection, six get their own, and the last keeps that of its request.
    for _ in 0..8 {
        streams.push(get_http2(&send, "/events").await);
    }
    assert!(streams.iter().all(|response| response.status() == StatusCode::OK));
    server.wait_for_metric(OPEN_REQUESTS, 1.0).await;
    assert_eq!(get_http2(&send, "/page").await.status(), StatusCode::OK);
    drop(streams);
    server.wait_for_metric("pop_gateway_connections", 1.0).await;
    server.wait_for_metric(OPEN_REQUESTS, 0.0).await;
    let mut clients = Vec::new();
    for _ in 0..5 {
        let mut client = server.connect().await;
        client.send(&get("/events")).await;
        assert!(client.response().await.0.starts_with("HTTP/1.1 200"));
        clients.push(client);
    }
    assert!(server.request(&get_and_close("/page")).await.ends_with("/page"));
    assert_eq!(clients.len(), 5);
}

#[tokio::test]
async fn the_streams_of_a_client_behind_a_proxy_have_the_limit_of_an_address() {
    let gateway = Arc::new(OneRoute(Arc::new(Application), vec!["127.0.0.1/32".parse().unwrap()]));
    let server =
        start_with_handler(Limits { connections_per_address: 2, ..limits() }, LogLineFormat::Json, gateway);
    let mut proxies = Vec::new();
    // The third stream of the first client keeps the permit of its request.
    for (client, open_requests) in [(1, 0.0), (1, 0.0), (1, 1.0), (2, 1.0)] {
        let mut proxy = server.connect().await;
        proxy
            .send(&format!("GET /events HTTP/1.1\r\nHost: x\r\nX-Forwarded-For: 192.0.2.{client}\r\n\r\n"))
            .await;
        assert!(proxy.response().await.0.starts_with("HTTP/1.1 200"));
        server.wait_for_metric(OPEN_REQUESTS, open_requests).await;
        proxies.push(proxy);
    }
    drop(proxies);
    server.wait_for_metric(OPEN_REQUESTS, 0.0).await;
}

/// Requests a page for another address until the server has a permit for it.
async fn wait_until_served(server: &TestServer) {
    let page = "GET /page HTTP/1.1\r\nHost: x\r\nX-Test-Client: 192.0.2.9\r\n\r\n";
    let mut client = server.connect().await;
    let served = async {
        loop {
            client.send(page).await;
            if client.response().await.0.starts_with("HTTP/1.1 200") {
                return;
            }
        }
    };
    with_timeout(served).await;
}

#[tokio::test]
async fn a_slow_download_counts_only_for_its_own_address() {
    for path in ["/endless", "/whole"] {
        let server = start_application(Limits { requests: 1, ..limits() }).await;
        let mut slow = server.connect().await;
        slow.send(&get(path)).await;
        server.wait_for_metric(OPEN_REQUESTS, 1.0).await;
        wait_until_served(&server).await;
        assert!(server.request(&get_and_close("/page")).await.starts_with("HTTP/1.1 429"), "{path}");
        drop(slow);
        server.wait_for_metric(OPEN_REQUESTS, 0.0).await;
    }
}

#[tokio::test]
async fn a_download_with_a_closed_window_leaves_its_permit_to_others() {
    let server = start_application(Limits { requests: 1, ..limits() }).await;
    let send = connect_http2(&server).await;
    let unread = get_http2(&send, "/endless").await;
    wait_until_served(&server).await;
    assert_eq!(get_http2(&send, "/page").await.status(), StatusCode::TOO_MANY_REQUESTS);
    drop(unread);
    server.wait_for_metric(OPEN_REQUESTS, 0.0).await;
}

#[tokio::test]
async fn the_upgrades_of_a_client_behind_a_proxy_have_the_limit_of_an_address() {
    let gateway = Arc::new(OneRoute(Arc::new(Application), vec!["127.0.0.1/32".parse().unwrap()]));
    let server =
        start_with_handler(Limits { connections_per_address: 2, ..limits() }, LogLineFormat::Json, gateway);
    let mut proxies = Vec::new();
    for (client, status) in [(1, 101), (1, 101), (1, 429), (2, 101)] {
        let mut proxy = server.connect().await;
        let head = "GET /upgrade HTTP/1.1\r\nHost: x\r\nConnection: upgrade\r\nUpgrade: echo";
        proxy.send(&format!("{head}\r\nX-Forwarded-For: 192.0.2.{client}\r\n\r\n")).await;
        let (head, _) = proxy.response().await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{head}");
        proxies.push(proxy);
    }
    assert_eq!(proxies.len(), 4);
}

#[tokio::test]
async fn a_slow_upload_gives_back_its_request_permit() {
    let server = start_application(limits()).await;
    let mut client = server.connect().await;
    client.send("POST /read HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\na").await;
    server.wait_for_metric(OPEN_REQUESTS, 1.0).await;
    server.wait_for_metric(OPEN_REQUESTS, 0.0).await;
    client.send("b").await;
    assert_eq!(client.response().await.1, "ab");
}

#[tokio::test]
async fn event_streams_end_cleanly_when_the_server_stops() {
    let server = start_application(limits()).await;
    let mut http1 = server.connect().await;
    http1.send(&get("/events")).await;
    http1.response().await;
    let send = connect_http2(&server).await;
    let mut http2 = get_http2(&send, "/events").await.into_body();
    assert_eq!(with_timeout(http2.data()).await.unwrap().unwrap(), "data: 1\n\n");
    assert!(!server.close().await.contains("\"aborted\""));
    assert!(http1.read_to_end().await.unwrap().ends_with("\r\n0\r\n\r\n"));
    while let Some(data) = with_timeout(http2.data()).await {
        assert!(data.unwrap().is_empty());
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_client_that_reads_slowly_is_not_taken_for_stalled() {
    let server = start_application(Limits { stall_timeout: Duration::from_secs(2), ..limits() }).await;
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(16 * 1024).unwrap();
    let mut stream = socket.connect(server.address).await.unwrap();
    stream.write_all(get("/endless").as_bytes()).await.unwrap();
    // At 80 kB/s, the socket of the server becomes writable only after more than three seconds.
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    for _ in 0..50 {
        pace.tick().await;
        with_timeout(stream.read_exact(&mut [0; 8000])).await.unwrap();
    }
    server.wait_for_metric(OPEN_REQUESTS, 1.0).await;
}

#[tokio::test]
async fn unusual_bytes_are_encoded_in_targets_and_never_in_bodies() {
    let server = start_application(limits()).await;
    let mut client = server.connect().await;
    let line = "GET /<a>?where={\"a\":1} HTTP/1.1\r\n";
    for _ in 0..2 {
        client.send(&format!("{line}Host: x\r\n\r\n")).await;
        assert_eq!(client.response().await.1, "/%3Ca%3E?where={%22a%22:1}");
        let length = line.len();
        client
            .send(&format!(
                "POST /read HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: {length}\r\n\r\n"
            ))
            .await;
        assert!(client.response().await.0.starts_with("HTTP/1.1 100"));
        client.send(line).await;
        assert_eq!(client.response().await.1, line);
    }
}

#[tokio::test]
async fn upgrades_are_relayed_unchanged() {
    let server = start_application(limits()).await;
    for (method, offer, protocol) in [("POST", "SPDY/3.1", "SPDY/3.1"), ("GET", "WebSocket", "websocket")] {
        let mut client = server.connect().await;
        let headers = format!("Host: x\r\nConnection: keep-alive, UPGRADE\r\nUpgrade: {offer}\r\n\r\n");
        client.send(&format!("{method} /upgrade HTTP/1.1\r\n{headers}")).await;
        let (head, _) = client.response().await;
        assert!(
            head.starts_with("HTTP/1.1 101") && head.contains(&format!("upgrade: {protocol}\r\n")),
            "{head}"
        );
        client.send(&get("/<")).await;
        assert_eq!(client.response().await.0, get("/<"));
    }
}

#[tokio::test]
async fn an_offer_that_is_not_taken_gets_an_ordinary_response() {
    let server = start_application(limits()).await;
    let mut client = server.connect().await;
    for (path, offer) in [
        ("/page", "tcp"),
        ("/upgrade", "h2c"),
        ("/upgrade", "h2"),
        ("/upgrade", "HTTP/2.0"),
        ("/upgrade", "tcp, TLS/1.2"),
    ] {
        client
            .send(&format!(
                "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: upgrade\r\nUpgrade: {offer}\r\n\r\n"
            ))
            .await;
        assert_eq!(client.response().await.1, path);
    }
}

#[tokio::test]
async fn trailers_follow_a_body_with_a_length() {
    let server = start_application(limits()).await;
    let asked = server
        .request("GET /trailers HTTP/1.1\r\nHost: x\r\nTE: trailers\r\nConnection: close\r\n\r\n")
        .await;
    assert!(asked.ends_with("body\r\n0\r\nsum: 7\r\n\r\n"), "{asked}");
    assert!(server.request(&get_and_close("/trailers")).await.ends_with("\r\n\r\nbody"));
    let send = connect_http2(&server).await;
    let mut body = get_http2(&send, "/trailers").await.into_body();
    assert_eq!(with_timeout(body.data()).await.unwrap().unwrap(), "body");
    assert_eq!(with_timeout(body.trailers()).await.unwrap(), Some(trailers()));
    assert!(!server.close().await.contains("\"aborted\""));
}

#[tokio::test]
async fn an_http2_stream_is_full_duplex_with_trailers_in_both_directions() {
    let server = start_application(limits()).await;
    let send = connect_http2(&server).await;
    let (response, mut upload) = post(&send, "/echo").await;
    let mut body = with_timeout(response).await.unwrap().into_body();
    for message in ["one", "two"] {
        upload.send_data(Bytes::from(message), false).unwrap();
        assert_eq!(with_timeout(body.data()).await.unwrap().unwrap(), message);
    }
    upload.send_trailers(trailers()).unwrap();
    assert_eq!(with_timeout(body.trailers()).await.unwrap(), Some(trailers()));
}

#[tokio::test]
async fn the_redirect_to_a_zone_keeps_the_query() {
    let server = start_application(limits()).await;
    let response = server.request(&get_and_close("/git?a=1")).await;
    assert!(
        response.starts_with("HTTP/1.1 308") && response.contains("location: /git/?a=1\r\n"),
        "{response}"
    );
}

#[tokio::test]
async fn a_client_that_leaves_drops_the_future_of_its_handler() {
    let (begun, mut handlers) = mpsc::channel(1);
    let wait = move |request: Request<Body>| {
        let token = CancellationToken::new();
        begun.try_send(token.clone()).unwrap();
        let guard = token.drop_guard();
        async move {
            let _kept = (guard, request);
            std::future::pending::<Response<Body>>().await
        }
    };
    let server = start(limits(), LogLineFormat::Json, wait).await;
    for request in [get("/"), "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\na".to_owned()] {
        let mut client = server.connect().await;
        client.send(&request).await;
        let dropped = with_timeout(handlers.recv()).await.unwrap();
        drop(client);
        with_timeout(dropped.cancelled()).await;
    }
    let (send, connection) = h2::client::handshake(server.connect().await.stream).await.unwrap();
    let connection = tokio::spawn(connection);
    let _stream = post(&send, "/").await;
    let dropped = with_timeout(handlers.recv()).await.unwrap();
    connection.abort();
    with_timeout(dropped.cancelled()).await;
}

#[tokio::test]
async fn an_upload_that_is_reset_without_an_error_is_not_complete() {
    let (bodies, mut received) = mpsc::channel(1);
    let server = start(limits(), LogLineFormat::Json, move |request: Request<Body>| {
        bodies.try_send(request.into_body()).unwrap();
        std::future::pending::<Response<Body>>()
    })
    .await;
    let send = connect_http2(&server).await;
    let (_response, mut upload) = post(&send, "/").await;
    upload.send_data(Bytes::from("half"), false).unwrap();
    let body = with_timeout(received.recv()).await.unwrap();
    upload.send_reset(h2::Reason::NO_ERROR);
    assert!(with_timeout(body.collect()).await.is_err());
}

#[tokio::test]
async fn a_response_before_the_end_of_an_upload_announces_the_close() {
    let server = start_application(limits()).await;
    let all = server.request("PUT /page HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\n\r\nbegin").await;
    assert!(all.starts_with("HTTP/1.1 200 ") && all.contains("connection: close"), "{all}");
}
