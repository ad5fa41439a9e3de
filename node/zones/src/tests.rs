//! Tests of the whole cache with a real store, an origin on loopback that each test scripts, and members in one process.

mod applications;
mod buckets;
mod causes;
mod cluster;
mod collapsing;
mod confirmations;
mod damage;
mod eviction;
mod guards;
mod hits;
mod holders;
mod http2_origins;
mod hub_commits;
mod isolation;
mod large_files;
mod log_io;
mod logins;
mod migrated_entries;
mod mirror_origins;
mod mirror_packages;
mod mirror_ranges;
mod mirrors;
mod options;
mod origin_connections;
mod origins;
mod own_requests;
mod policies;
mod pools;
mod probes;
mod purge_requests;
mod purges;
mod relaying;
mod reloads;
mod requests;
mod routing;
mod several_holders;
mod small_bodies;
mod storage;
mod updates;

use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use pop_cluster::records::Records;
use pop_server::hosts::{Body, PurgeScope, StoredFileError, StoredRange};
use pop_server::{ClientConnection, FileSource, HandlerContext};
use pop_store::{Options, Ref, Store};
use pop_task::Pool;
use pop_units::ByteCount;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::Zones;
use crate::limits::Limits;
use crate::rules::range::WantedRange;
use crate::storage::entry::Entry;

const MIB: usize = 1 << 20;
const DEADLINE: Duration = Duration::from_secs(60);
const FRESH: &str = "cache-control: max-age=3600";
/// The headers of a response that is stale on arrival.
const STALE: &str = "cache-control: max-age=10 | age: 20 | etag: \"1\"";

/// Returns limits with slices of 2 MiB for bodies above 4 MiB, and deadlines that a loaded machine meets.
fn limits() -> Limits {
    Limits {
        whole: 4 << 20,
        slice: 2 << 20,
        silence: DEADLINE,
        stall: DEADLINE,
        member: DEADLINE,
        hang: DEADLINE,
        purges: 5000,
        ..Limits::default()
    }
}

/// Returns bytes in which no two leaves are equal.
fn content(size: usize, seed: u8) -> Bytes {
    let mut data = (0..=250).map(|byte| byte ^ seed).collect::<Vec<u8>>().repeat(size / 251 + 1);
    data.truncate(size);
    data.into()
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, future).await.expect("deadline")
}

async fn eventually(is_done: impl Fn() -> bool) {
    let mut polls = tokio::time::interval(Duration::from_millis(5));
    soon(async {
        while !is_done() {
            polls.tick().await;
        }
    })
    .await;
}

/// An origin that closes each connection after one response.
struct Origin(Arc<TcpListener>);

/// A request that the origin has received.
struct Exchange {
    /// The request line and the headers, whose names are in lower case.
    head: String,
    stream: BufReader<TcpStream>,
}

/// A file that an origin serves by itself, with the ranges that it was asked for.
struct ServedFile {
    data: Bytes,
    headers: String,
    has_ranges: bool,
    requests: Vec<String>,
}

impl Origin {
    async fn new() -> Self {
        Self(Arc::new(TcpListener::bind("127.0.0.1:0").await.unwrap()))
    }

    fn url(&self) -> String {
        format!("http://{}", self.0.local_addr().unwrap())
    }

    async fn next(&self) -> Exchange {
        soon(Exchange::accept(&self.0)).await
    }

    /// Closes the connections of the next request and of its repetition.
    async fn cut_off(&self) {
        drop(self.next().await);
        drop(self.next().await);
    }

    /// Answers the next request, and returns its head.
    async fn answer(&self, status: u16, headers: &str, body: &str) -> String {
        self.next().await.answer(status, headers, body).await
    }

    fn serve(&self, data: &Bytes, headers: &str) -> Arc<Mutex<ServedFile>> {
        let file = ServedFile {
            data: data.clone(),
            headers: headers.to_owned(),
            has_ranges: true,
            requests: Vec::new(),
        };
        let (listener, file) = (Arc::clone(&self.0), Arc::new(Mutex::new(file)));
        let served = Arc::clone(&file);
        tokio::spawn(async move {
            loop {
                tokio::spawn(Exchange::accept(&listener).await.send_file(Arc::clone(&served)));
            }
        });
        file
    }
}

impl Exchange {
    async fn accept(listener: &TcpListener) -> Self {
        loop {
            let (mut stream, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
            while stream.read_line(&mut head).await.unwrap_or(0) > 2 {}
            if !head.is_empty() {
                return Self { head, stream };
            }
        }
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    async fn send_head(&mut self, status: u16, headers: &str) {
        let lines: String =
            headers.split(" | ").filter(|line| !line.is_empty()).flat_map(|line| [line, "\r\n"]).collect();
        self.send(format!("HTTP/1.1 {status} X\r\nconnection: close\r\n{lines}\r\n").as_bytes()).await;
    }

    /// Sends bytes, and returns false if the cache has closed the connection.
    async fn send(&mut self, data: &[u8]) -> bool {
        self.stream.write_all(data).await.is_ok()
    }

    async fn answer(mut self, status: u16, headers: &str, body: &str) -> String {
        self.send_head(status, &format!("content-length: {} | {headers}", body.len())).await;
        self.send(body.as_bytes()).await;
        self.head
    }

    async fn send_file(mut self, file: Arc<Mutex<ServedFile>>) {
        let (data, headers, has_ranges) = {
            let mut file = file.lock();
            file.requests.push(self.header("range").unwrap_or("all").to_owned());
            (file.data.clone(), file.headers.clone(), file.has_ranges)
        };
        let is_current = self.header("if-range").is_none_or(|tag| headers.contains(tag));
        let range = self.header("range").filter(|_| is_current && has_ranges);
        let range = range.map(|range| HeaderMap::from_iter([(http::header::RANGE, range.parse().unwrap())]));
        match range
            .map(|range| WantedRange::parse(&range).unwrap().within(ByteCount::of(&data).get()).unwrap())
        {
            Some(Range { start, end }) => {
                self.send_part(&data, start.try_into().unwrap()..end.try_into().unwrap(), &headers).await
            }
            None => {
                self.send_head(200, &format!("content-length: {} | {headers}", data.len())).await;
                self.send(&data).await;
            }
        }
    }

    async fn send_part(mut self, data: &[u8], part: Range<usize>, headers: &str) {
        let range = format!("content-range: bytes {}-{}/{}", part.start, part.end - 1, data.len());
        self.send_head(206, &format!("content-length: {} | {range} | {headers}", part.len())).await;
        self.send(&data[part]).await;
    }
}

/// A cache with the zone `a.example`.
struct Node {
    zones: Zones,
    store: Store,
    _repo: TempDir,
}

/// A response with its whole body.
#[derive(Debug)]
struct Answer {
    status: u16,
    headers: HeaderMap,
    /// `None` if the body has failed.
    body: Option<Bytes>,
}

impl Node {
    fn new(origin: &Origin) -> Self {
        Self::with(origin, limits(), Options::default())
    }

    fn with(origin: &Origin, limits: Limits, options: Options) -> Self {
        Self::open(tempfile::tempdir().unwrap(), origin, limits, options)
    }

    fn open(repo: TempDir, origin: &Origin, limits: Limits, options: Options) -> Self {
        let (store, pool) = (Store::open(repo.path(), options).unwrap(), Pool::new());
        let records = Records::open(store.state(), pool.clone(), Default::default()).unwrap();
        Self::start(Zones::with_limits(store.clone(), pool, records, limits).unwrap(), store, repo, origin)
    }

    fn start(zones: Zones, store: Store, repo: TempDir, origin: &Origin) -> Self {
        zones.set_zones(&[format!("a.example={}", origin.url()).parse().unwrap()]);
        let running = zones.clone();
        tokio::spawn(async move { running.run().await });
        Self { zones, store, _repo: repo }
    }

    /// Closes the cache, and loads entries and records again.
    async fn restart(self, origin: &Origin) -> Self {
        self.zones.close().await;
        let records = Records::open(self.store.state(), Pool::new(), Default::default()).unwrap();
        let zones = Zones::with_limits(self.store.clone(), Pool::new(), records, limits()).unwrap();
        Self::start(zones, self.store, self._repo, origin)
    }

    /// Sends a request such as `GET /x` or `GET https://b.example/x`. With the header `trusted`, the client is trusted.
    fn send(&self, line: &str, headers: &str, body: &'static str) -> JoinHandle<Response<Body>> {
        self.send_on(&ClientConnection::default(), line, headers, body)
    }

    /// The same on a connection that can have further requests. With `via`, the header `x-forwarded-for` sets the client's address.
    fn send_on(
        &self,
        connection: &ClientConnection,
        line: &str,
        headers: &str,
        body: &'static str,
    ) -> JoinHandle<Response<Body>> {
        let (request, context) = self.prepare(connection, line, headers, body);
        let route = routing::find_route(&self.zones, context.visitor.host_name(), request.uri().path());
        let route = route.unwrap_or_else(|| {
            use crate::mirror::registries::{Registries, is_for_registry, registries_filters};
            assert!(is_for_registry(context.visitor.host_name(), request.uri().path()), "no zone for {line}");
            let registries = Arc::new(Registries(self.zones.clone()));
            Arc::new(pop_server::Route::to_handler(registries, registries_filters(), None))
        });
        tokio::spawn(soon(routing::respond(route, request, context)))
    }

    fn prepare(
        &self,
        connection: &ClientConnection,
        line: &str,
        headers: &str,
        body: &'static str,
    ) -> (Request<Body>, HandlerContext) {
        let (method, target) = line.split_once(' ').unwrap();
        let lines = headers.split(" | ").filter_map(|line| line.split_once(": "));
        let request = lines.fold(Request::builder().method(method).uri(target), |request, (name, value)| {
            request.header(name, value)
        });
        let mut request = request.extension(connection.clone()).body(Body::from(body)).unwrap();
        if request.headers().contains_key("sec-websocket-key") {
            request.extensions_mut().insert(pop_server::WebSocketRequest);
        }
        let client =
            request.headers().get("x-forwarded-for").and_then(|text| text.to_str().ok()?.parse().ok());
        let client = client.filter(|_| request.headers().contains_key("via"));
        let client = client.unwrap_or(Ipv4Addr::new(192, 0, 2, 1).into());
        let host = request.uri().host().unwrap_or("a.example");
        let mut visitor =
            routing::visitor(host, request.uri().port_u16(), target.starts_with("https"), client);
        visitor.is_trusted = request.headers_mut().remove("trusted").is_some();
        visitor.facts = pop_server::RequestFacts::of(request.headers());
        let context = HandlerContext { visitor, files: Arc::new(StoreFiles(self.store.clone())) };
        (request, context)
    }

    fn begin(&self, target: &str, headers: &str) -> JoinHandle<Response<Body>> {
        self.send(&format!("GET {target}"), headers, "")
    }

    async fn get(&self, target: &str, headers: &str) -> Answer {
        finish(self.begin(target, headers)).await
    }

    /// Requests a target that must go to the origin, which answers with 200.
    async fn fill(&self, origin: &Origin, target: &str, headers: &str, body: &str) -> Answer {
        let request = self.begin(target, "");
        origin.answer(200, headers, body).await;
        finish(request).await
    }

    async fn purge(&self, scope: PurgeScope) {
        self.zones.purge("a.example", &[scope]).await.unwrap();
    }

    async fn count_stored(&self, target: &str) -> usize {
        self.zones.explain(&format!("a.example{target}")).await.unwrap().stored.len()
    }

    async fn wait_for_waiters(&self, count: usize) {
        eventually(|| self.zones.cache.flights.count_waiters() == count).await;
    }

    /// Waits until no fill runs and the entries have this many refs or small bodies, and returns those of the store.
    async fn wait_for_bodies(&self, count: usize) -> Vec<Ref> {
        let cache = &self.zones.cache;
        let of_entry =
            |entry: &Arc<Entry>| entry.parts.state.lock().refs().len() + entry.parts.small.iter().len();
        let count_bodies = || cache.entries.in_memory().iter().map(of_entry).sum::<usize>();
        eventually(|| cache.tasks.is_empty() && count_bodies() == count && cache.entries.is_saved()).await;
        self.bodies()
    }

    fn bodies(&self) -> Vec<Ref> {
        self.store.refs().unwrap().into_iter().chain(self.store.objects().list_bodies()).collect()
    }
}

impl Answer {
    fn text(&self) -> &str {
        std::str::from_utf8(self.body.as_ref().unwrap()).unwrap()
    }

    fn cache_status(&self) -> &str {
        self.headers["cache-status"].to_str().unwrap()
    }

    /// Compares a large body without printing it.
    fn is(&self, status: u16, body: &[u8]) -> bool {
        self.status == status && self.body.as_deref() == Some(body)
    }
}

async fn finish(request: JoinHandle<Response<Body>>) -> Answer {
    let (head, body) = request.await.unwrap().into_parts();
    let body = soon(body.collect()).await.ok().map(|body| body.to_bytes());
    Answer { status: head.status.as_u16(), headers: head.headers, body }
}

async fn next_chunk(response: &mut Response<Body>) -> Bytes {
    soon(response.body_mut().frame()).await.unwrap().unwrap().into_data().unwrap()
}

/// The gateway's part: reads stored files.
struct StoreFiles(Store);

impl FileSource for StoreFiles {
    fn read(self: Arc<Self>, parts: Vec<StoredRange>) -> BoxFuture<'static, Result<Body, StoredFileError>> {
        let mut data = Vec::new();
        let read = |part: StoredRange| {
            pop_dag::unixfs::read_range(&part.root, part.range, &self.0, &mut data, &mut |_| {}).map(drop)
        };
        let result = parts.into_iter().try_for_each(read);
        Box::pin(std::future::ready(result.map(|()| Body::from(data)).map_err(|_| StoredFileError::Missing)))
    }

    fn read_for_client(
        self: Arc<Self>,
        parts: Vec<StoredRange>,
    ) -> BoxFuture<'static, Result<Body, StoredFileError>> {
        self.read(parts)
    }

    fn check(&self, _: &pop_dag::Cid) -> Result<(), StoredFileError> {
        Ok(())
    }
}
