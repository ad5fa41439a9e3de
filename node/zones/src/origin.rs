//! The HTTP client for origins. It sends URLs unchanged, follows no redirects and decompresses nothing.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::BodyExt;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Client, Error};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use pop_gateway::hosts::Body;
use rustls::{ClientConfig, RootCertStore};
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};

use crate::failure::Failure;
use crate::request::{MEMBER_HEADER, ZoneRequest};
use crate::rules::fields;
use crate::zone::ActiveZone;

/// The deadline for a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an unused connection is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of unused connections that are kept for each origin.
const MAX_IDLE: usize = 256;
/// The size of the read buffer of a connection, which also limits the head of a response.
const BUFFER: usize = 64 << 10;

type PooledClient = Client<HttpsConnector<HttpConnector>, Body>;

/// A client with a pool of connections. It uses HTTP/1.1, so that a slow reader holds up no other response.
pub(crate) struct OriginClient {
    /// Created for the first request, because the certificate authorities take time to load.
    client: OnceCell<PooledClient>,
    silence: Duration,
}

impl OriginClient {
    pub(crate) fn new(silence: Duration) -> Self {
        Self { client: OnceCell::new(), silence }
    }

    /// Sends a request with these headers. A request without a body must be safe to repeat.
    pub(crate) async fn send(
        &self,
        request: &ZoneRequest,
        head: Request<()>,
        body: Option<Body>,
    ) -> Result<Response<Body>, Failure> {
        let (mut head, ()) = head.into_parts();
        head.uri = request.zone.origin_url(request.target.as_str())?;
        let client = self
            .client
            .get_or_try_init(|| tokio::task::spawn_blocking(new_client))
            .await
            .map_err(|_| Failure::Busy)?;
        let (started, may_repeat) = (Instant::now(), body.is_none());
        // The origin's time begins when it has the whole request.
        let active = Arc::new(Mutex::new(started));
        let sending = Arc::clone(&active);
        let body = body.map(|body| {
            Body::new(body.map_frame(move |frame| {
                *sending.lock() = Instant::now();
                frame
            }))
        });
        let mut response = Box::pin(async {
            match client.request(Request::from_parts(head.clone(), body.unwrap_or_default())).await {
                // The origin may have closed a connection of the pool while the request was on its way.
                Err(error) if may_repeat && !error.is_connect() => {
                    client.request(Request::from_parts(head, Body::empty())).await
                }
                result => result,
            }
        });
        let result = loop {
            let since = *active.lock();
            match timeout_at(since + self.silence, &mut response).await {
                Ok(result) => break result.map_err(|error| to_failure(&request.zone, &error)),
                Err(_) if *active.lock() == since => break Err(Failure::TimedOut),
                Err(_) => {}
            }
        };
        let result = result.and_then(|response| {
            if response.status().is_informational() { Err(Failure::Unreachable) } else { Ok(response) }
        });
        let is_error = !result.as_ref().is_ok_and(|response| response.status().as_u16() < 500);
        {
            let mut stats = request.zone.stats.lock();
            stats.origin_requests += 1;
            stats.origin_errors += u64::from(is_error);
            stats.origin_time_s += active.lock().elapsed().as_secs_f64();
        }
        let (head, body) = result?.into_parts();
        *request.zone.last_error.lock() = None;
        let mut response = Response::new(Body::new(body));
        (*response.status_mut(), *response.headers_mut()) = (head.status, clean(head.headers, &request.zone));
        Ok(response)
    }
}

/// Returns the headers of a response as clients get them.
fn clean(mut headers: HeaderMap, zone: &ActiveZone) -> HeaderMap {
    let is_chunked = headers.contains_key(header::TRANSFER_ENCODING);
    fields::remove_hop_by_hop(&mut headers, |name| {
        name == MEMBER_HEADER || (is_chunked && name == "content-length")
    });
    headers.entry(header::DATE).or_insert_with(|| fields::value(httpdate::fmt_http_date(SystemTime::now())));
    // Clients may be unable to reach the origin, and would bypass the cache.
    for name in [header::LOCATION, header::CONTENT_LOCATION] {
        let target = headers.get(&name).and_then(|location| zone.target_of(location.to_str().ok()?));
        if let Some(target) = target.and_then(|target| HeaderValue::try_from(target).ok()) {
            headers.insert(name, target);
        }
    }
    headers
}

fn to_failure(zone: &ActiveZone, error: &Error) -> Failure {
    let text = pop_task::error_chain(error);
    // Only a new kind of error is a warning, so that an outage does not fill the log.
    if zone.last_error.lock().replace(text.clone()).as_ref() != Some(&text) {
        tracing::warn!(zone = zone.config.name(), error = text, "cannot get a response from the origin");
    }
    let mut sources = std::iter::successors(std::error::Error::source(error), |error| error.source());
    let is_timeout = |error: &std::io::Error| error.kind() == std::io::ErrorKind::TimedOut;
    if sources.any(|source| source.downcast_ref().is_some_and(is_timeout)) {
        Failure::TimedOut
    } else {
        Failure::Unreachable
    }
}

/// Creates a client that trusts the authorities of the system, or those of Mozilla if it has none. Blocks the thread.
fn new_client() -> PooledClient {
    let mut authorities = RootCertStore::empty();
    authorities.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if authorities.is_empty() {
        authorities.add_parsable_certificates(webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().cloned());
    }
    let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the default provider supports the default versions")
        .with_root_certificates(authorities)
        .with_no_client_auth();
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(MAX_IDLE)
        .http1_max_buf_size(BUFFER)
        .build(
            HttpsConnectorBuilder::new()
                .with_tls_config(tls)
                .https_or_http()
                .enable_http1()
                .wrap_connector(tcp),
        )
}
