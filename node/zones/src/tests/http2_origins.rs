//! Origins that get HTTP/2.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::{StreamExt, stream};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::holders::Pair;
use super::policies::start;
use super::*;

/// Serves HTTP/2 with this limit of streams, and returns the number of connections.
fn serve(
    origin: &Origin,
    max_streams: u32,
    respond: fn(Request<Incoming>) -> Response<Body>,
) -> Arc<AtomicUsize> {
    let listener = Arc::clone(&origin.0);
    let connections = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&connections);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            counted.fetch_add(1, Ordering::Relaxed);
            let service = service_fn(move |request: Request<Incoming>| {
                std::future::ready(Ok::<_, Infallible>(respond(request)))
            });
            let mut server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            server.max_concurrent_streams(max_streams);
            tokio::spawn(server.serve_connection(TokioIo::new(socket), service));
        }
    });
    connections
}

/// Answers with a body that never ends: a large one for `/large`. Only `/page` is complete.
fn endless(request: Request<Incoming>) -> Response<Body> {
    let size = match request.uri().path() {
        "/page" => return Response::new(Body::from("page")),
        "/large" => 8 * MIB,
        _ => 1,
    };
    let start = stream::iter([Ok::<_, Infallible>(content(size, 0))]);
    Response::new(Body::from_stream(start.chain(stream::pending())))
}

#[tokio::test]
async fn the_chosen_host_is_the_authority_and_trailers_come_back() {
    let (origin, node) = start("{'http2': true, 'host': 'keep'}").await;
    serve(&origin, 100, |request| {
        let seen = format!(
            "{} {:?} {:?}",
            request.uri(),
            request.headers().get("te"),
            request.headers().get("host")
        );
        let mut trailers = HeaderMap::new();
        trailers.insert("seen", seen.parse().unwrap());
        Response::new(Body::new(request.into_body().with_trailers(std::future::ready(Some(Ok(trailers))))))
    });
    let response = node.send("POST /call", "te: trailers | content-length: 4", "ping").await.unwrap();
    let body = soon(response.into_body().collect()).await.unwrap();
    assert_eq!(body.trailers().unwrap()["seen"], "http://a.example/call Some(\"trailers\") None");
    assert_eq!(body.to_bytes(), "ping");
}

#[tokio::test]
async fn open_streams_beyond_the_limit_get_further_connections() {
    for (max_streams, streams, expected) in [(1000, 101, 2), (2, 5, 3)] {
        let (origin, node) = start("{'http2': true}").await;
        let connections = serve(&origin, max_streams, endless);
        let requests: Vec<_> = (0..streams).map(|_| node.send("POST /events", "", "")).collect();
        let responses = futures::future::try_join_all(requests).await.unwrap();
        assert!(responses.iter().all(|response| response.status() == 200));
        assert_eq!(connections.load(Ordering::Relaxed), expected);
    }
}

#[tokio::test]
async fn unread_responses_hold_up_no_other() {
    let (origin, node) = start("{'http2': true}").await;
    let connections = serve(&origin, 100, endless);
    let mut unread = Vec::new();
    for _ in 0..12 {
        unread.push(node.send("POST /large", "", "").await.unwrap());
    }
    assert_eq!(node.get("/page", "").await.text(), "page");
    assert_eq!(connections.load(Ordering::Relaxed), 1);
    drop(unread);
}

#[tokio::test]
async fn a_login_of_a_connection_uses_http_1() {
    let (origin, node) = start("{'http2': true}").await;
    let _request = node.begin("/", "authorization: NTLM a");
    assert!(origin.answer(200, "", "").await.starts_with("GET / HTTP/1.1"));
}

#[tokio::test]
async fn a_response_that_ends_with_its_head_states_that_for_a_remote_member() {
    let pair = Pair::new("{'cluster': true, 'http2': true}").await;
    serve(&pair.origin, 100, |_| Response::builder().header("grpc-status", 12).body(Body::empty()).unwrap());
    let answer = finish(pair.remote.send("POST /call", "", "")).await;
    assert_eq!(["grpc-status", "content-length"].map(|name| &answer.headers[name]), ["12", "0"]);
}

#[tokio::test]
async fn a_post_that_the_origin_has_refused_unprocessed_is_sent_again_with_its_body() {
    let (origin, node) = start("{'http2': true}").await;
    let request = node.send("POST /call", "content-length: 4", "ping");
    let (socket, _) = soon(origin.0.accept()).await.unwrap();
    let mut refusing = soon(h2::server::handshake(socket)).await.unwrap();
    let (_body, mut stream) = soon(refusing.accept()).await.unwrap().unwrap();
    stream.send_reset(h2::Reason::REFUSED_STREAM);
    tokio::spawn(async move { refusing.accept().await.is_some() });
    serve(&origin, 100, |request| Response::new(Body::new(request.into_body())));
    assert_eq!(finish(request).await.text(), "ping");
}

#[tokio::test]
async fn a_response_that_is_reset_without_an_error_fails_and_is_not_stored() {
    let (origin, node) = start("{'http2': true}").await;
    let request = node.begin("/x", "");
    let socket = soon(origin.0.accept()).await.unwrap().0;
    let mut connection = h2::server::handshake(socket).await.unwrap();
    let (_, mut respond) = soon(connection.accept()).await.unwrap().unwrap();
    tokio::spawn(async move { while let Some(Ok(_)) = connection.accept().await {} });
    let head = Response::builder().header("cache-control", "max-age=600").body(()).unwrap();
    let mut body = respond.send_response(head, false).unwrap();
    body.send_data(Bytes::from("half"), false).unwrap();
    let mut response = request.await.unwrap();
    assert_eq!(next_chunk(&mut response).await, "half");
    body.send_reset(h2::Reason::NO_ERROR);
    assert!(soon(response.into_body().collect()).await.is_err());
    assert!(node.wait_for_bodies(0).await.is_empty());
}

#[tokio::test]
async fn trailers_follow_an_empty_body_without_a_length_of_their_own() {
    let (origin, node) = start("{'http2': true}").await;
    let request = node.send("POST /x", "", "");
    let socket = soon(origin.0.accept()).await.unwrap().0;
    let mut connection = h2::server::handshake(socket).await.unwrap();
    let (_, mut respond) = soon(connection.accept()).await.unwrap().unwrap();
    tokio::spawn(async move { while let Some(Ok(_)) = connection.accept().await {} });
    let head = Response::builder().header("content-length", "0").body(()).unwrap();
    let mut body = respond.send_response(head, false).unwrap();
    let sum = http::HeaderMap::from_iter([(http::header::ETAG, 1.into())]);
    let mut trailers = sum.clone();
    trailers.insert("content-length", 0.into());
    body.send_trailers(trailers).unwrap();
    let body = soon(request.await.unwrap().into_body().collect()).await.unwrap();
    assert_eq!(body.trailers(), Some(&sum));
}
