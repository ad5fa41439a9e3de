//! The HTTP client for origins. It sends URLs unchanged, follows no redirects and decompresses nothing.

mod connection;

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::{HeaderMap, Request, Response, header};
use http_body_util::BodyExt;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, Error};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::{Mutex, RwLock};
use pop_gateway::hosts::Body;
use pop_http_client::internal::TrustedAuthorities;
use pop_limiter::Shaper;
use rustls::ClientConfig;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};

use self::connection::{Connector, connector, is_local};
use crate::failure::Failure;
use crate::request::{MEMBER_HEADER, ZoneRequest};
use crate::rules::fields;
use crate::rules::location::{self, Visit};
use crate::shares::Shares;
use crate::zone::{ActiveZone, short_hash};

/// How long an unused connection is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the connections of a pool get new requests. A new pool looks up the addresses of the origins again.
const POOL_AGE: Duration = Duration::from_secs(60);
/// The number of unused connections that are kept for each origin, or an eighth of the limit for requests if that is less.
const MAX_IDLE: usize = 256;
/// The size of the read buffer of a connection, which also limits the head of a response.
const BUFFER: usize = 64 << 10;
/// The number of header lines of a response.
const MAX_HEADERS: usize = 1000;

type PooledClient = Client<HttpsConnector<Connector>, Body>;

/// A client with a pool of connections. It uses HTTP/1.1, so that a slow reader holds up no other response.
pub(crate) struct OriginClient {
    /// Created for the first request, because the certificate authorities take time to load.
    tls: OnceCell<ClientConfig>,
    /// The current pool, with the time of its creation.
    pool: Mutex<Option<(Instant, Arc<PooledClient>)>>,
    requests: Shares,
    pub(crate) shaper: RwLock<Shaper>,
}

impl OriginClient {
    pub(crate) fn new(requests: Shares) -> Self {
        Self { tls: OnceCell::new(), pool: Mutex::default(), requests, shaper: RwLock::default() }
    }

    /// Sends a request with these headers, and waits for at most `silence` after its last byte. A request without a
    /// body must be safe to repeat.
    pub(crate) async fn send(
        &self,
        request: &ZoneRequest,
        mut head: Request<()>,
        body: Option<Body>,
        silence: Duration,
    ) -> Result<Response<Body>, Failure> {
        let zone = &request.zone;
        *head.uri_mut() = zone.origin_url(request.target.as_str())?;
        if self.shaper.read().is_cap_reached() && !is_local(head.uri()) {
            return Err(Failure::TrafficCap);
        }
        let client = self.client().await?;
        if !zone.health.lock().admit(Instant::now().into_std()) {
            return Err(Failure::Silent);
        }
        let (started, is_read) = (Instant::now(), body.is_none());
        let (result, waited) = exchange(&client, zone, head, body, silence).await;
        {
            let mut stats = zone.stats.lock();
            stats.origin_requests += 1;
            stats.origin_errors +=
                u64::from(!result.as_ref().is_ok_and(|reply| reply.status().as_u16() < 500));
            stats.origin_time_s += waited.as_secs_f64();
        }
        let (now, path) = (Instant::now().into_std(), short_hash(request.target.path().as_bytes()));
        match &result {
            Err(Failure::TimedOut) if is_read => zone.health.lock().on_timeout(path, started.into_std(), now),
            // The client may have stalled in its own body.
            Err(_) if !is_read => {}
            Ok(_) | Err(_) => zone.health.lock().on_answer(now),
        }
        let (head, body) = result?.into_parts();
        *zone.last_error.lock() = None;
        let mut response = Response::new(body);
        (*response.status_mut(), *response.headers_mut()) = (head.status, clean(head.headers));
        let (method, target) = (&request.method, request.target.as_str());
        let visit = Visit { zone: &zone.config, method, target, is_https: request.is_https };
        location::rewrite(visit, head.status, response.headers_mut());
        Ok(response)
    }

    /// Returns the current pool. The connections of an earlier one are closed after their responses.
    async fn client(&self) -> Result<Arc<PooledClient>, Failure> {
        let load = async || tokio::task::spawn_blocking(tls_config).await.ok().flatten().ok_or(Failure::Busy);
        let tls = self.tls.get_or_try_init(load).await?;
        let mut pool = self.pool.lock();
        pool.take_if(|(created, _)| created.elapsed() >= POOL_AGE);
        let max_idle = MAX_IDLE.min(self.requests.limit() / 8);
        let create = || new_client(tls.clone(), self.shaper.read().clone(), max_idle);
        let (_, client) = pool.get_or_insert_with(|| (Instant::now(), create().into()));
        Ok(Arc::clone(client))
    }
}

/// Sends a request, and returns the result with the time for which the origin has had the whole request.
async fn exchange(
    client: &PooledClient,
    zone: &ActiveZone,
    head: Request<()>,
    body: Option<Body>,
    silence: Duration,
) -> (Result<Response<Body>, Failure>, Duration) {
    let (active, may_repeat) = (Arc::new(Mutex::new(Instant::now())), body.is_none());
    let sending = Arc::clone(&active);
    let body = body.map(|body| {
        Body::new(body.map_frame(move |frame| {
            *sending.lock() = Instant::now();
            frame
        }))
    });
    let mut response = Box::pin(async {
        match client.request(head.clone().map(|()| body.unwrap_or_default())).await {
            // The origin may have closed a connection of the pool while the request was on its way.
            Err(error) if may_repeat && !error.is_connect() => {
                client.request(head.map(|()| Body::empty())).await
            }
            result => result,
        }
    });
    let result = loop {
        let since = *active.lock();
        match timeout_at(since + silence, &mut response).await {
            Ok(Ok(response)) if response.status().is_informational() => break Err(Failure::Unreachable),
            Ok(Ok(response)) => break Ok(response.map(Body::new)),
            Ok(Err(error)) => break Err(to_failure(zone, &error)),
            Err(_) if *active.lock() == since => {
                report(zone, format!("no response within {} s", silence.as_secs()));
                break Err(Failure::TimedOut);
            }
            Err(_) => {}
        }
    };
    let waited = active.lock().elapsed();
    (result, waited)
}

/// Returns the headers of a response without those for one hop, and with a date.
fn clean(mut headers: HeaderMap) -> HeaderMap {
    let is_chunked = headers.contains_key(header::TRANSFER_ENCODING);
    fields::remove_hop_by_hop(&mut headers, |name| {
        name == MEMBER_HEADER || (is_chunked && name == "content-length")
    });
    headers.entry(header::DATE).or_insert_with(|| fields::value(httpdate::fmt_http_date(SystemTime::now())));
    headers
}

/// Keeps the reason why a request got no response. Only a new one is a warning, so that an outage does not fill the log.
fn report(zone: &ActiveZone, error: String) {
    if zone.last_error.lock().replace(error.clone()).as_ref() != Some(&error) {
        tracing::warn!(zone = zone.config.name(), error, "cannot get a response from the origin");
    }
}

fn to_failure(zone: &ActiveZone, error: &Error) -> Failure {
    report(zone, pop_task::error_chain(error));
    let mut sources = std::iter::successors(std::error::Error::source(error), |error| error.source());
    match sources.find_map(|source| source.downcast_ref().map(io::Error::kind)) {
        Some(io::ErrorKind::TimedOut) => Failure::TimedOut,
        Some(io::ErrorKind::QuotaExceeded) => Failure::TrafficCap,
        _ => Failure::Unreachable,
    }
}

/// Returns a configuration that trusts the authorities of the system, or those of Mozilla if it has none. Returns `None`
/// if they cannot be read at the moment, because the result is kept. Blocks the thread.
fn tls_config() -> Option<ClientConfig> {
    let authorities = Some(TrustedAuthorities::load()).filter(|found| !found.is_incomplete)?;
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("the default provider supports the default versions")
        .with_root_certificates(authorities.into_store())
        .with_no_client_auth();
    Some(config)
}

fn new_client(tls: ClientConfig, shaper: Shaper, max_idle: usize) -> PooledClient {
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(max_idle)
        .http1_max_buf_size(BUFFER)
        .http1_max_headers(MAX_HEADERS)
        // A proxy repairs these two forms (RFC 9112 §5.1 and §5.2).
        .http1_allow_spaces_after_header_name_in_responses(true)
        .http1_allow_obsolete_multiline_headers_in_responses(true)
        .build(
            HttpsConnectorBuilder::new()
                .with_tls_config(tls)
                .https_or_http()
                .enable_http1()
                .wrap_connector(connector(shaper)),
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_pool_of_connections_is_replaced_at_its_maximum_age() {
        let origins = OriginClient::new(Shares::new(64));
        let first = origins.client().await.unwrap();
        assert!(Arc::ptr_eq(&first, &origins.client().await.unwrap()));
        tokio::time::pause();
        tokio::time::advance(POOL_AGE).await;
        assert!(!Arc::ptr_eq(&first, &origins.client().await.unwrap()));
    }
}
