//! A gateway with in-memory content for tests, without sockets.

pub(crate) mod arriving;
pub(crate) mod dag;
pub(crate) mod hosting;
pub(crate) mod tls;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use http::{HeaderMap, Request, Response, StatusCode};
use pop_dag::{Cid, MemoryBlocks};
use pop_server::{ContentGuard, MemoryBudget, MemoryReservation, Peer, RequestTransport};
use pop_units::ByteCount;
use pop_web_rules::{ContentOffer, SharedBlocks};

use crate::content::{Content, PriceUnknown};
use crate::reader::ContentReader;
use crate::settings::{GatewaySettings, Limits, ListSettings, ServedFormats};
use crate::state::GatewayState;

/// In-memory content.
pub(crate) struct FakeContent {
    blocks: Arc<MemoryBlocks>,
    /// The price of all content; `None` if it is free.
    pub(crate) price: Result<Option<ContentOffer>, PriceUnknown>,
    /// Cloned for each guard that protects content from eviction.
    pub(crate) guards: Arc<()>,
}

impl FakeContent {
    pub(crate) fn new(blocks: MemoryBlocks) -> Self {
        Self { blocks: Arc::new(blocks), price: Ok(None), guards: Arc::default() }
    }
}

#[async_trait]
impl Content for FakeContent {
    fn blocks(&self) -> SharedBlocks {
        self.blocks.clone()
    }

    fn removal_count(&self) -> u64 {
        0
    }

    fn protect(&self, _root: &Cid) -> Option<ContentGuard> {
        Some(Box::new(Arc::clone(&self.guards)))
    }

    fn price_offer(&self, _root: &Cid, _path: &[String]) -> Result<Option<ContentOffer>, PriceUnknown> {
        self.price.clone()
    }
}

/// Returns the settings of a gateway that serves all formats, with subdomains below `localhost` and `dweb.test`.
pub(crate) fn settings() -> GatewaySettings {
    GatewaySettings {
        listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        serves: ServedFormats::Everything,
        hosts: vec!["localhost".into(), "dweb.test".into()],
        proxies: vec!["127.0.0.1/32".parse().unwrap()],
        fetch_for: Vec::new(),
        fetch_timeout: Duration::from_secs(5),
        lists: ListSettings::default(),
        limits: Limits::default(),
        uploads: None,
        access_log: None,
        tls: None,
    }
}

/// Returns a file whose only upload token is `token-of-the-tests`.
pub(crate) fn token_file() -> std::path::PathBuf {
    concat!(env!("CARGO_MANIFEST_DIR"), "/src/testing/tokens.txt").into()
}

/// Returns a gateway with stored blocks.
pub(crate) fn gateway(blocks: MemoryBlocks) -> Arc<GatewayState> {
    gateway_with(settings(), blocks)
}

/// Returns a gateway with settings and stored blocks.
pub(crate) fn gateway_with(settings: GatewaySettings, blocks: MemoryBlocks) -> Arc<GatewayState> {
    Arc::new(GatewayState::new(settings, Arc::new(FakeContent::new(blocks))))
}

/// Creates a request. `Host` defaults to `127.0.0.1:8080`.
pub(crate) fn request(method: &str, path: &str, headers: &[(&str, &str)]) -> Request<Body> {
    let mut request = Request::builder().method(method).uri(path);
    if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host")) {
        request = request.header("Host", "127.0.0.1:8080");
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.extension(RequestTransport { is_tls: false }).body(Body::empty()).unwrap()
}

/// Sends a request from loopback, and returns the response with its unread body.
pub(crate) async fn send(
    gateway: &Arc<GatewayState>,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
) -> Response<Body> {
    let from = Peer::at(Ipv4Addr::LOCALHOST);
    let mut response =
        crate::handler::handle(Arc::clone(gateway), request(method, path, headers), from).await;
    // Only the server gives it a value.
    response.headers_mut().remove(pop_server::headers::X_REQUEST_ID);
    response
}

/// Sends a request from loopback, and reads the body, which must be complete.
pub(crate) async fn get(
    gateway: &Arc<GatewayState>,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
) -> (StatusCode, HeaderMap, Vec<u8>) {
    let (head, body) = send(gateway, method, path, headers).await.into_parts();
    let body = axum::body::to_bytes(body, usize::MAX).await.expect("the body is complete");
    (head.status, head.headers, body.to_vec())
}

/// Reserves all free memory of a budget except `rest`.
pub(crate) fn reserve_all_but(budget: &Arc<MemoryBudget>, rest: ByteCount) -> MemoryReservation {
    budget.try_reserve(budget.available().saturating_sub(rest)).unwrap()
}

/// Returns a reader for the content of a root, which does not retrieve missing blocks.
pub(crate) fn reader(gateway: &Arc<GatewayState>, root: Cid) -> ContentReader {
    ContentReader::for_stored(Arc::clone(gateway), root)
}
