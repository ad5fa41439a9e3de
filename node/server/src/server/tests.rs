//! Tests of the server over real sockets, with a separate handler for each test.

mod aborts;
#[cfg(target_os = "linux")]
mod eviction;
mod http1;
mod http2;
mod https;
mod limits;
mod load;
mod proxy;
mod zones;

use std::sync::Mutex;
use std::time::Instant;

use http::{HeaderValue, StatusCode, header};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::extensions::{RequestTransport, ServedRoot, Upgrade};
use crate::settings::{AccessLogSettings, LogLineFormat};

/// Longer than any step of a test takes, and shorter than the default timeouts.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A handler that calls a closure.
struct FakeHandler(Box<dyn Fn(Request<Body>) -> BoxFuture<'static, Response<Body>> + Send + Sync>);

impl RequestHandler for FakeHandler {
    fn handle(self: Arc<Self>, mut request: Request<Body>, peer: Peer) -> BoxFuture<'static, Response<Body>> {
        peer.add_to(request.extensions_mut());
        (self.0)(request)
    }

    fn reject(&self, error: HttpError) -> Response<Body> {
        error.into_response()
    }

    fn client_address(&self, headers: &HeaderMap, peer: IpAddr) -> IpAddr {
        let said = headers.get("x-test-client").and_then(|said| said.to_str().ok());
        said.map_or(peer, |said| said.parse().unwrap())
    }

    fn is_trusted_proxy(&self, _peer: IpAddr) -> bool {
        false
    }
}

/// A running server.
struct TestServer {
    address: SocketAddr,
    state: Arc<ServerState>,
    metrics: GatewayMetrics,
    served: Arc<Mutex<Vec<(Cid, u64)>>>,
    log_dir: tempfile::TempDir,
    log_writer: JoinHandle<()>,
    accept_task: JoinHandle<()>,
    /// The shutdown timeout.
    drain: Duration,
}

/// Limits that no test reaches by accident.
fn limits() -> Limits {
    Limits { connections: 4096, connections_per_address: 2048, ..Limits::default() }
}

async fn start<F, R>(limits: Limits, format: LogLineFormat, answer: F) -> TestServer
where
    F: Fn(Request<Body>) -> R + Send + Sync + 'static,
    R: Future<Output = Response<Body>> + Send + 'static,
{
    let handler = FakeHandler(Box::new(move |request| Box::pin(answer(request))));
    start_with_handler(limits, format, Arc::new(handler))
}

fn start_with_handler(limits: Limits, format: LogLineFormat, handler: Arc<dyn RequestHandler>) -> TestServer {
    let metrics = GatewayMetrics::new();
    let log_dir = tempfile::tempdir().unwrap();
    let settings = AccessLogSettings { path: Some(log_dir.path().join("log")), format };
    let (log, log_writer) = AccessLogger::open(&settings, metrics.clone()).unwrap();
    let served = Arc::<Mutex<Vec<(Cid, u64)>>>::default();
    let seen = Arc::clone(&served);
    let reporter = RequestLog {
        metrics: metrics.clone(),
        log: Some(log),
        on_served: Box::new(move |root, size, _| seen.lock().unwrap().push((*root, size.get()))),
    };
    let state = ServerState::new(handler, None, limits, reporter, Arc::default());
    let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.local_addr().unwrap();
    let accept_task = tokio::spawn(accept::serve(Arc::clone(&state), listener, None));
    TestServer { address, state, metrics, served, log_dir, log_writer, accept_task, drain: TEST_TIMEOUT }
}

impl TestServer {
    async fn connect(&self) -> Client {
        Client { stream: TcpStream::connect(self.address).await.unwrap(), buffer: Vec::new() }
    }

    /// Sends a request on a new connection and returns everything the server sends.
    async fn request(&self, request: &str) -> String {
        let mut client = self.connect().await;
        client.send(request).await;
        client.read_to_end().await.unwrap()
    }

    /// Shuts the server down and returns its access log.
    async fn close(self) -> String {
        self.accept_task.abort();
        let _ = self.accept_task.await;
        with_timeout(self.state.close(self.drain)).await;
        drop(self.state);
        with_timeout(self.log_writer).await.unwrap();
        std::fs::read_to_string(self.log_dir.path().join("log")).unwrap()
    }

    /// Returns the value of a metric.
    fn metric(&self, name: &str) -> f64 {
        let mut text = String::new();
        self.metrics.write_metrics(&mut text).unwrap();
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.unwrap_or_else(|| panic!("no {name} in {text}")).parse().unwrap()
    }

    /// Waits until a metric has a value.
    async fn wait_for_metric(&self, name: &str, value: f64) {
        let change = async {
            while (self.metric(name) - value).abs() > 0.1 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let seen = tokio::time::timeout(TEST_TIMEOUT, change).await;
        assert!(seen.is_ok(), "{name} is {} and not {value}", self.metric(name));
    }
}

async fn with_timeout<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(TEST_TIMEOUT, work).await.expect("it takes too long")
}

/// A client that sends text and reads responses.
struct Client {
    stream: TcpStream,
    buffer: Vec<u8>,
}

impl Client {
    async fn send(&mut self, text: &str) {
        with_timeout(self.stream.write_all(text.as_bytes())).await.unwrap();
    }

    /// Reads until the connection ends, possibly with a reset.
    async fn read_to_end(&mut self) -> std::io::Result<String> {
        let mut bytes = std::mem::take(&mut self.buffer);
        with_timeout(self.stream.read_to_end(&mut bytes)).await?;
        Ok(String::from_utf8(bytes).unwrap())
    }

    /// Reads one response with a `Content-Length`, and returns its head and body.
    async fn response(&mut self) -> (String, String) {
        let end = |bytes: &[u8]| bytes.windows(4).position(|four| four == b"\r\n\r\n").map(|at| at + 4);
        let head = loop {
            match end(&self.buffer) {
                Some(at) => break self.buffer.drain(..at).collect(),
                None => {
                    assert_ne!(
                        with_timeout(self.stream.read_buf(&mut self.buffer)).await.unwrap(),
                        0,
                        "no head"
                    )
                }
            }
        };
        let head = String::from_utf8(head).unwrap();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let length: usize = length.unwrap_or_default();
        while self.buffer.len() < length {
            assert_ne!(with_timeout(self.stream.read_buf(&mut self.buffer)).await.unwrap(), 0, "no body");
        }
        let body = self.buffer.drain(..length).collect();
        (head, String::from_utf8(body).unwrap())
    }
}

fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n")
}

fn get_and_close(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
}

/// Returns a response of `size` bytes with a `Content-Length`.
fn response_of_size(size: usize) -> Response<Body> {
    let mut response = Response::new(Body::from("x".repeat(size)));
    response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(size));
    response
}

/// Returns a response whose body is a stream of chunks, each given as a size or an error, with a `Content-Length` if
/// given.
fn chunked_response(length: Option<usize>, chunks: Vec<Result<usize, &'static str>>) -> Response<Body> {
    let chunks = chunks.into_iter().map(|chunk| chunk.map(|size| "y".repeat(size)));
    let mut response = Response::new(Body::from_stream(futures::stream::iter(chunks)));
    if let Some(length) = length {
        response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    }
    response
}

/// Returns a response whose body never ends.
fn endless_response() -> Response<Body> {
    let piece = bytes::Bytes::from(vec![b'z'; 64 * 1024]);
    Response::new(Body::from_stream(futures::stream::repeat_with(move || {
        Ok::<_, std::convert::Infallible>(piece.clone())
    })))
}

fn is_reset(end: &std::io::Result<String>) -> bool {
    matches!(end, Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset)
}

fn served_root() -> Cid {
    Cid::try_from("bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy").unwrap()
}
