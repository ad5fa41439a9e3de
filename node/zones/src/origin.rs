//! The HTTP client for origins. Except for a mirror, it sends URLs unchanged, follows no redirects and decompresses nothing.

mod bucket;
mod connection;
mod exchange;
mod follow;
mod mirror;
mod pool;
mod verify;

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::{HeaderMap, Method, Request, Response, StatusCode, Uri, header};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use parking_lot::{Mutex, RwLock};
use pop_gateway::hosts::Body;
use pop_http_client::internal::TrustedAuthorities;
use pop_limiter::Shaper;
use pop_rpc::OriginCause;
use rustls::ClientConfig;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;

use self::bucket::Buckets;
use self::connection::{Connector, Reach, connector, is_local};
pub(crate) use self::exchange::RequestBody;
use self::exchange::exchange;
use self::pool::{ConnectionPool, LoginConnections};
use crate::failure::Failure;
use crate::fair_limiter::FairLimiter;
use crate::key::short_hash;
use crate::request::{MEMBER_HEADER, ZoneRequest};
use crate::rules::compression::COMPRESSED_HEADER;
use crate::rules::fields::{self, FORWARDED_HOST};
use crate::rules::location::{self, Visit};
use crate::rules::terms::TERMS_HEADER;
use crate::source::Source;
use crate::state::OriginError;
use crate::zone::{ActiveZone, OriginHost};

/// How long the connections of a pool get new requests. A new pool looks up the addresses of the origins again.
const POOL_AGE: Duration = Duration::from_secs(60);
/// The number of unused connections that are kept for each origin, or an eighth of the limit for requests if that is less.
const MAX_IDLE: usize = 256;
/// The number of pools. Each host of a wildcard has its own, so a further one replaces all.
const MAX_POOLS: usize = 128;
/// The number of indexes of mirrors that are read and edited at once. Further ones wait.
const MAX_EDITS: usize = 16;

/// A client with a pool of connections. It uses HTTP/1.1, so that a slow reader holds up no other response.
pub(crate) struct OriginClient {
    /// Created for the first request, because the certificate authorities take time to load.
    tls: OnceCell<ClientConfig>,
    pools: Mutex<Pools>,
    logins: Arc<LoginConnections>,
    requests: FairLimiter,
    buckets: Buckets,
    tokens: follow::Tokens,
    mismatches: verify::Mismatches,
    edits: Semaphore,
    pub(crate) shaper: RwLock<Shaper>,
}

/// The current pools, by the name that their connections use for TLS instead of that in the URL, and by the addresses
/// that they may lead to.
struct Pools {
    created: Instant,
    by_name: HashMap<(Option<String>, Reach), Arc<ConnectionPool>>,
}

impl OriginClient {
    pub(crate) fn new(requests: FairLimiter) -> Self {
        Self {
            tls: OnceCell::new(),
            pools: Mutex::new(Pools::new()),
            logins: Arc::new(LoginConnections::new(requests.clone())),
            requests,
            buckets: Buckets::default(),
            tokens: follow::Tokens::new(follow::MAX_TOKENS),
            mismatches: verify::Mismatches::new(verify::MAX_MISMATCHES),
            edits: Semaphore::new(MAX_EDITS),
            shaper: RwLock::default(),
        }
    }

    /// Sends a request with these headers to the first origin that answers, and waits at each for at most `silence` after its
    /// last byte. A request without a body must be safe to repeat. One with a body reaches at most one origin.
    pub(crate) async fn send(
        self: &Arc<Self>,
        request: &ZoneRequest,
        head: &Request<()>,
        body: Option<Body>,
        silence: Duration,
    ) -> Result<Response<Body>, Failure> {
        let zone = &request.zone;
        if zone.origins.is_empty() {
            return Err(Failure::Unreachable);
        }
        if self.shaper.read().is_cap_reached() && !is_local(&zone.origin_url(request.target.as_str())?) {
            return Err(Failure::TrafficCap);
        }
        let tls_name = match &zone.host {
            OriginHost::Own => None,
            OriginHost::Visitor => request.host(),
            OriginHost::Fixed(name) => Some(name.as_str()),
        };
        let has_tls = zone.origins.iter().any(|origin| origin.starts_with("https"));
        let client = self.client(tls_name.filter(|_| has_tls), Reach::of(zone)).await?;
        let own_headers = zone.request_headers().await.map_err(|error| {
            report(zone, OriginCause::SecretFile, error);
            Failure::Unreachable
        })?;
        let mut head = Cow::Borrowed(head);
        if !own_headers.is_empty() {
            head.to_mut().headers_mut().extend(own_headers);
        }
        let (started, is_read) = (Instant::now().into_std(), body.is_none());
        if !zone.state.health.lock().admit(started) {
            return Err(Failure::Silent);
        }
        let result = try_origins(&client, self, request, &head, body, silence).await;
        let (now, path) = (Instant::now().into_std(), short_hash(request.target.path().as_bytes()));
        match &result {
            Err(Failure::TimedOut) if is_read => zone.state.health.lock().on_timeout(path, started, now),
            Err(Failure::Path) => {}
            // The client may have stalled in its own body.
            Err(_) if !is_read => {}
            Ok(_) | Err(_) => zone.state.health.lock().on_answer(now),
        }
        result
    }

    /// Returns the current pool for a name in TLS, or for the names in the URLs. The connections of an earlier one are
    /// closed after their responses.
    async fn client(&self, tls_name: Option<&str>, reach: Reach) -> Result<Arc<ConnectionPool>, Failure> {
        let load = async || tokio::task::spawn_blocking(tls_config).await.ok().flatten().ok_or(Failure::Busy);
        let tls = self.tls.get_or_try_init(load).await?;
        let mut pools = self.pools.lock();
        if pools.created.elapsed() >= POOL_AGE || pools.by_name.len() > MAX_POOLS {
            *pools = Pools::new();
        }
        let max_idle = MAX_IDLE.min(self.requests.limit() / 8);
        let create = || {
            let connector = with_tls(connector(self.shaper.read().clone(), reach), tls.clone(), tls_name);
            Arc::new(ConnectionPool::new(connector, max_idle, Arc::clone(&self.logins)))
        };
        Ok(Arc::clone(pools.by_name.entry((tls_name.map(str::to_owned), reach)).or_insert_with(create)))
    }
}

impl Pools {
    fn new() -> Self {
        Self { created: Instant::now(), by_name: HashMap::new() }
    }
}

/// Sends a request to one origin after the other, until one answers or the request must not be repeated.
async fn try_origins(
    client: &ConnectionPool,
    origins: &Arc<OriginClient>,
    request: &ZoneRequest,
    head: &Request<()>,
    body: Option<Body>,
    silence: Duration,
) -> Result<Response<Body>, Failure> {
    let zone = &request.zone;
    let is_read = body.is_none();
    let body = RequestBody::new(body.unwrap_or_default());
    let order = zone.state.failover.lock().order(is_read, Instant::now().into_std());
    let mut failure = Failure::Unreachable;
    for (index, origin) in order.into_iter().filter_map(|index| Some((index, zone.origins.get(index)?))) {
        let head = for_origin(zone, head, zone.url_at(origin, request.target.as_str())?);
        let result = match &zone.source {
            Source::Http => exchange(client, || head.clone(), &body, is_read, silence).await,
            Source::Bucket => {
                let send = |head: Request<()>| exchange(client, move || head.clone(), &body, is_read, silence);
                Box::pin(origins.buckets.read(request, origin, &head, send)).await
            }
            Source::Mirror(mirror) => {
                Box::pin(mirror::read(origins, request, mirror, origin, &head, silence)).await
            }
        };
        if let Some(failure) = result.as_ref().err().and_then(|error| body.client_failure(&error.failure)) {
            zone.counters.count_origin(|counts| counts.origin_requests += 1);
            return Err(failure);
        }
        let status = result.as_ref().map_or(StatusCode::BAD_GATEWAY, Response::status);
        let is_limited = zone.source.is_limited_by(status);
        let has_failed = status.as_u16() >= 500 || is_limited;
        zone.count_origin_request(has_failed, body.active().elapsed());
        let mut failover = zone.state.failover.lock();
        match result {
            Ok(response) => {
                failover.record(index, true, Instant::now().into_std());
                if is_limited {
                    report(
                        zone,
                        OriginCause::MirrorOrigin,
                        "the origin limits the rate of requests (429)".to_owned(),
                    );
                } else {
                    zone.state.last_error.lock().take_if(|_| !failover.has_failed_before(index));
                }
                return Ok(adapt(request, origin, response));
            }
            Err(error) => {
                let place = if zone.origins.len() > 1 { format!("{origin}: ") } else { String::new() };
                report(zone, error.cause, format!("{place}{}", error.message));
                failure = error.failure;
                // Otherwise, the fault may be that of the client's body.
                if error.is_unsent || body.is_complete() {
                    failover.record(index, false, Instant::now().into_std());
                }
                if !is_read && !error.is_unsent {
                    break;
                }
            }
        }
    }
    Err(failure)
}

/// Returns a copy of a request for a URL at an origin, with the `Host` that the zone chooses.
fn for_origin(zone: &ActiveZone, head: &Request<()>, url: Uri) -> Request<()> {
    let mut head = head.clone();
    if matches!(zone.source, Source::Bucket) {
        // SeaweedFS would take the signature for one of this host.
        head.headers_mut().remove(FORWARDED_HOST);
    }
    let host = match &zone.host {
        OriginHost::Own => None,
        OriginHost::Visitor => head.headers().get(FORWARDED_HOST).cloned(),
        OriginHost::Fixed(name) => name.parse().ok(),
    };
    head.headers_mut().extend(host.map(|host| (header::HOST, host)));
    *head.uri_mut() = url;
    head
}

/// Turns the response of an origin into one of the zone.
fn adapt(request: &ZoneRequest, origin: &str, response: Response<Body>) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    head.headers = clean(head.headers);
    let host = match &request.zone.host {
        OriginHost::Fixed(name) => Some(name.as_str()),
        OriginHost::Own | OriginHost::Visitor => None,
    };
    let (method, target) = (&request.method, request.target.as_str());
    let visit = Visit {
        zone: &request.zone.config,
        name: request.host(),
        origin,
        host,
        method,
        target,
        is_https: request.is_https,
    };
    location::rewrite(visit, head.status, &mut head.headers);
    if request.uses_cache() {
        request.rule.on_response(head.status, &mut head.headers, &request.headers);
    }
    Response::from_parts(head, body)
}

/// Returns the headers of a response without those for one hop, and with a date.
fn clean(mut headers: HeaderMap) -> HeaderMap {
    let is_chunked = headers.contains_key(header::TRANSFER_ENCODING);
    fields::remove_hop_by_hop(&mut headers, |name| {
        name == MEMBER_HEADER
            || name == "pop-pass"
            || name == TERMS_HEADER
            || name == COMPRESSED_HEADER
            || (is_chunked && name == "content-length")
    });
    headers.entry(header::DATE).or_insert_with(|| fields::value(httpdate::fmt_http_date(SystemTime::now())));
    headers
}

/// Keeps the reason why a request got no response. Only a new one is a warning, so that an outage does not fill the log.
pub(crate) fn report(zone: &ActiveZone, cause: OriginCause, message: String) {
    let error = OriginError { cause, message };
    if zone.state.last_error.lock().replace(error.clone()).as_ref() != Some(&error) {
        tracing::warn!(
            zone = zone.config.name(),
            error = error.message,
            "cannot get a response from the origin"
        );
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

fn with_tls(connector: Connector, tls: ClientConfig, tls_name: Option<&str>) -> HttpsConnector<Connector> {
    let mut https = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
    if let Some(name) = tls_name.and_then(|name| name.to_owned().try_into().ok()) {
        https = https.with_server_name_resolver(FixedServerNameResolver::new(name));
    }
    https.enable_http1().wrap_connector(connector)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_pool_of_connections_is_replaced_at_its_maximum_age() {
        let origins = OriginClient::new(FairLimiter::new(64));
        let first = origins.client(None, Reach::Any).await.unwrap();
        assert!(Arc::ptr_eq(&first, &origins.client(None, Reach::Any).await.unwrap()));
        tokio::time::pause();
        tokio::time::advance(POOL_AGE).await;
        assert!(!Arc::ptr_eq(&first, &origins.client(None, Reach::Any).await.unwrap()));
    }
}
