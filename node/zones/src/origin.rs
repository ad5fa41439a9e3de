//! The HTTP client for origins. Except for a mirror, it sends URLs unchanged, follows no redirects and decompresses nothing.

mod adapt;
mod bucket;
mod checks;
pub(crate) mod connection;
mod connector;
mod dialer;
pub(crate) mod exchange;
mod forward_auth;
mod http1;
mod http2;
mod http2_upload;
pub(crate) mod pool;
mod probe;
mod proxy;
mod replay;
mod request;
mod request_body;
mod restart;
mod tls;
mod turns;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::{HeaderName, Request, Response, StatusCode, Uri, header};
use parking_lot::{Mutex, RwLock};
use pop_config::socket_path;
use pop_rpc::OriginCause;
use pop_server::hosts::Body;
use pop_task::limiter::Shaper;
use rustls::ClientConfig;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;

use self::adapt::{adapt, clean};
use self::bucket::Buckets;
pub(crate) use self::checks::check_origins;
use self::connection::is_local;
use self::connector::Connector;
pub(crate) use self::exchange::MAX_INTERIM_TIME;
use self::exchange::{NoResponse, Patience, exchange, exchange_at_url};
pub(crate) use self::forward_auth::AuthVerdict;
use self::http1::connection::{MAX_BUFFER, MIN_BUFFER};
pub(crate) use self::http2::is_refusal;
use self::pool::{ConnectionPool, LoginConnections, PoolKey};
use self::probe::note_page;
pub(crate) use self::probe::{needs_probe, probe_origins};
pub(crate) use self::proxy::Proxies;
pub(crate) use self::replay::ReplayBudget;
use self::request::{LikeClient, OriginRequest};
pub(crate) use self::request_body::RequestBody;
use self::turns::{LoginOrigins, Turns};
use crate::failure::Failure;
use crate::key::{FastMap, short_hash};
use crate::limits::fair_limiter::FairLimiter;
use crate::mirror::origin::{self as mirror, body_hasher, follow, refusal, verify};
use crate::request::ZoneRequest;
use crate::request::head::Head;
use crate::rules::fields::FORWARDED_HOST;
use crate::zone::server::UnixSocket;
use crate::zone::source::Source;
use crate::zone::state::OriginError;
use crate::zone::{ActiveZone, OriginHost, Role};

/// How long the connections of a pool get new requests. A new pool looks up the addresses of the origins again.
const POOL_AGE: Duration = Duration::from_secs(60);
/// The number of unused connections that are kept for each origin, or an eighth of the limit for requests if that is less.
const MAX_IDLE: usize = 256;
/// The number of pools. Each host of a wildcard has its own, so a further one replaces all.
const MAX_POOLS: usize = 128;
/// The number of indexes of mirrors that are read and edited at once. Further ones wait.
const MAX_EDITS: usize = 16;

/// A client with a pool of connections. A slow reader holds up no other response.
pub(crate) struct OriginClient {
    /// Created for the first request, because the certificate authorities take time to load.
    tls: OnceCell<ClientConfig>,
    pools: Mutex<Pools>,
    logins: Arc<LoginConnections>,
    login_origins: LoginOrigins,
    requests: FairLimiter,
    buckets: Buckets,
    pub(crate) tokens: follow::Tokens,
    pub(crate) mismatches: verify::Mismatches,
    pub(crate) hashing_threads: Arc<Semaphore>,
    pub(crate) edits: Semaphore,
    pub(crate) shaper: RwLock<Shaper>,
    pub(crate) proxies: RwLock<Arc<Proxies>>,
}

/// The current pools.
struct Pools {
    created: Instant,
    /// The size of the read buffers of their connections.
    buffer_size: usize,
    by_key: FastMap<PoolKey, Arc<ConnectionPool>>,
}

impl OriginClient {
    pub(crate) fn new(requests: FairLimiter) -> Self {
        Self {
            tls: OnceCell::new(),
            pools: Mutex::new(Pools::new(MAX_BUFFER)),
            logins: Arc::new(LoginConnections::new(requests.clone())),
            login_origins: LoginOrigins::new(turns::MAX_LOGINS),
            requests,
            buckets: Buckets::default(),
            tokens: follow::Tokens::new(follow::MAX_TOKENS),
            mismatches: verify::Mismatches::new(verify::MAX_MISMATCHES),
            hashing_threads: Arc::new(Semaphore::new(body_hasher::MAX_THREADS)),
            edits: Semaphore::new(MAX_EDITS),
            shaper: RwLock::default(),
            proxies: RwLock::default(),
        }
    }

    /// Sends a request with these headers to the first origin that answers, and waits at each for at most `silence` after its
    /// last byte. A request without a body must be safe to repeat. One with a body reaches at most one origin.
    pub(crate) async fn send(
        self: &Arc<Self>,
        request: &ZoneRequest,
        mut head: Head<'_>,
        body: &RequestBody,
        silence: Duration,
    ) -> Result<Response<Body>, Failure> {
        let zone = &request.zone;
        if zone.origins.is_empty() {
            return Err(Failure::Unreachable);
        }
        if self.shaper.read().is_cap_reached() && !is_local(&zone.origin_url(request.target.as_str())?) {
            return Err(Failure::TrafficCap);
        }
        let client = self.client(PoolKey::of(zone, request.host())).await?;
        let own_headers = zone.request_headers().await.map_err(|error| {
            report(zone, OriginCause::SecretFile, error);
            Failure::Unreachable
        })?;
        head.set_all(&*own_headers);
        prepare_for_origins(zone, &mut head);
        let started = Instant::now().into_std();
        let is_read = !request.sends_body();
        if !zone.state.health.lock().admit(started) && !request.is_personal() {
            return Err(Failure::Silent);
        }
        let result = try_origins(&client, self, request, &head, body, silence).await;
        let now = Instant::now().into_std();
        match &result {
            Err(Failure::TimedOut) if is_read => {
                // Long polls count as one slow path, unless a probe or a check has failed too.
                let is_poll = request.may_be_long_poll() && zone.state.down_since.lock().is_none();
                let path = if is_poll { 0 } else { short_hash(request.target.path().as_bytes()) };
                zone.state.health.lock().on_timeout(path, started, now);
            }
            Err(Failure::Path) => {}
            // The client may have stalled in its own body.
            Err(_) if !is_read => {}
            Ok(_) | Err(_) => zone.state.health.lock().on_answer(now),
        }
        if is_read
            && result.is_ok()
            && !request.traits.has_credential
            && crate::protection::budget::is_for_page(&request.target.clone().into(), &request.headers)
        {
            zone.state.crawl.lock().on_page(
                short_hash(&request.key),
                now.saturating_duration_since(started),
                now,
            );
        }
        note_page(request, result.as_ref().map(Response::status), now);
        result
    }

    /// Sets the size of the read buffers in bytes. If that changes it, later requests get new connections.
    pub(crate) fn set_buffer_size(&self, wanted: usize) {
        let size = 1 << wanted.clamp(MIN_BUFFER, MAX_BUFFER).ilog2();
        let mut pools = self.pools.lock();
        if pools.buffer_size != size {
            *pools = Pools::new(size);
        }
    }

    /// Applies `origin_proxy`. If that changes it, later requests get new connections.
    pub(crate) fn set_proxy(&self, setting: Option<pop_config::OriginProxy>) {
        let mut pools = self.pools.lock();
        if self.proxies.read().setting != setting {
            *self.proxies.write() = Arc::new(Proxies::new(setting));
            *pools = Pools::new(pools.buffer_size);
        }
    }

    /// Returns the current pool for a key. The connections of an earlier one are closed after their responses.
    pub(crate) async fn client(&self, key: PoolKey) -> Result<Arc<ConnectionPool>, Failure> {
        let load = async || {
            tokio::task::spawn_blocking(tls::with_authorities).await.ok().flatten().ok_or(Failure::Busy)
        };
        let trusting = if key.pins.is_empty() { Some(self.tls.get_or_try_init(load).await?) } else { None };
        let mut pools = self.pools.lock();
        if pools.created.elapsed() >= POOL_AGE || pools.by_key.len() > MAX_POOLS {
            *pools = Pools::new(pools.buffer_size);
        }
        let buffer_size = pools.buffer_size;
        let create = |key: &PoolKey| {
            let max_idle = MAX_IDLE.min(self.requests.limit() / 8);
            let tls = trusting.cloned().unwrap_or_else(|| tls::with_pins(key.pins.clone()));
            let connector = Connector {
                shaper: self.shaper.read().clone(),
                reach: key.reach,
                proxies: Arc::clone(&self.proxies.read()),
            };
            let logins = Arc::clone(&self.logins);
            Arc::new(ConnectionPool::new(key.clone(), &connector, &tls, max_idle, buffer_size, logins))
        };
        Ok(Arc::clone(pools.by_key.entry(key).or_insert_with_key(create)))
    }
}

impl Pools {
    fn new(buffer_size: usize) -> Self {
        Self { created: Instant::now(), buffer_size, by_key: FastMap::default() }
    }
}

/// Sends a request to one origin after the other, until one answers or the request must not be repeated.
async fn try_origins(
    client: &ConnectionPool,
    origins: &Arc<OriginClient>,
    request: &ZoneRequest,
    head: &Head<'_>,
    body: &RequestBody,
    silence: Duration,
) -> Result<Response<Body>, Failure> {
    let zone = &request.zone;
    let is_read = !request.sends_body();
    checks::wait_for_first_checks(zone).await;
    let mut turns = Turns::new(request, &origins.login_origins, is_read);
    let mut outcome = Err(Failure::Unreachable);
    // The operator must see it if several origins fail.
    let mut faults = Vec::new();
    while let Some(turn) = turns.take() {
        let Some(origin) = zone.origins.get(turn.index) else { break };
        let started = Instant::now();
        let result = if zone.source.is_http() {
            ask_web_server(client, request, turn.index, head, body, silence).await?
        } else {
            let head = at_url(zone, head, origin, zone.url_at(origin, request.target.as_str())?);
            Box::pin(ask_service(client, origins, request, origin, &head, body, silence)).await
        };
        request.was_sent.fetch_or(!result.as_ref().is_err_and(|error| error.is_unsent), Ordering::Relaxed);
        if let Some(failure) = result.as_ref().err().and_then(|error| body.client_failure(&error.failure)) {
            zone.counters.count_origin(|counts| counts.origin_requests += 1);
            return Err(failure);
        }
        let status = result.as_ref().map_or(StatusCode::BAD_GATEWAY, Response::status);
        let is_limited = zone.source.is_limited_by(status);
        let has_failed = status.as_u16() >= 500 || is_limited;
        zone.count_origin_request(request.target.path(), has_failed, body.active_since(started).elapsed());
        match result {
            Ok(response) if zone.is_checked() && matches!(status.as_u16(), 502..=504) => {
                faults.push(format!("{origin}: it answers {status}"));
                report(zone, OriginCause::Unreachable, faults.join("; "));
                turn.on_failure();
                outcome = Ok(adapt(request, origin, turn.count_until_end(response)));
                // Another origin does not know the login.
                if !is_read || request.login.is_some() {
                    break;
                }
            }
            Ok(response) => {
                let has_recovered = turn.on_answer();
                if has_failed && zone.source.as_mirror().is_some() {
                    report(zone, OriginCause::MirrorOrigin, refusal::describe_failure(status));
                } else if has_recovered {
                    *zone.state.last_error.lock() = None;
                }
                return Ok(adapt(request, origin, turn.count_until_end(response)));
            }
            Err(error) => {
                let place = if zone.origins.len() > 1 { format!("{origin}: ") } else { String::new() };
                // An origin that has got the request may fail only for this URL.
                let is_confirmed = error.is_unsent || !matches!(zone.source, Source::Http);
                keep_error(zone, error.cause, format!("{place}{}", error.message), is_confirmed);
                // The error page of an earlier origin says more than no response.
                outcome = outcome.map_err(|_| error.failure.clone());
                // Otherwise, the fault may be that of the client's body.
                if error.is_unsent || body.is_complete() {
                    turn.on_failure();
                }
                if !is_read && !error.is_unsent {
                    break;
                }
            }
        }
    }
    outcome
}

/// Sends a request to the web server with this index, also again while that restarts.
async fn ask_web_server(
    client: &ConnectionPool,
    request: &ZoneRequest,
    index: usize,
    head: &Head<'_>,
    body: &RequestBody,
    silence: Duration,
) -> Result<Result<Response<Body>, NoResponse>, Failure> {
    let zone = &request.zone;
    let (server, target) = zone.address_at(index, request.target.as_str())?;
    let sent =
        OriginRequest { head, server, target: &target, login: request.login.as_ref(), is_for_client: true };
    // Members may ask a holder about its interim responses.
    let state = (zone.role == Role::Holder).then_some(&*zone.state);
    loop {
        let patience =
            Patience { started: Instant::now(), silence, may_repeat: !request.sends_body(), zone: state };
        let result = exchange(client, sent, body, patience).await;
        let Some(pause) = restart::pause_after(zone, result.as_ref().err(), silence) else {
            return Ok(result);
        };
        Box::pin(tokio::time::sleep(pause)).await;
    }
}

/// Sends a request to a bucket or to the origin of a mirror, which can take several exchanges.
async fn ask_service(
    client: &ConnectionPool,
    origins: &Arc<OriginClient>,
    request: &ZoneRequest,
    origin: &str,
    head: &Request<()>,
    body: &RequestBody,
    silence: Duration,
) -> Result<Response<Body>, NoResponse> {
    if let Some(mirror) = request.zone.source.as_mirror() {
        return Box::pin(mirror::read(origins, request, mirror, origin, head, body, silence)).await;
    }
    let may_repeat = !request.sends_body();
    let send = |head| async move { exchange_at_url(client, &head, body, may_repeat, silence).await };
    origins.buckets.read(request, origin, head, send).await
}

/// Returns a request of the node itself for a URL at an origin.
fn for_origin(zone: &ActiveZone, request: &Request<()>, origin: &str, url: Uri) -> Request<()> {
    let mut head = Head::of(request);
    prepare_for_origins(zone, &mut head);
    at_url(zone, &head, origin, url)
}

/// Returns a copy of a prepared head for a URL at an origin.
fn at_url(zone: &ActiveZone, head: &Head<'_>, origin: &str, url: Uri) -> Request<()> {
    let mut request = head.to_request(url);
    if let Some(path) = socket_path(origin) {
        request.extensions_mut().insert(UnixSocket(path.into()));
    }
    if zone.source.is_http() {
        request.extensions_mut().insert(LikeClient);
    }
    request
}

/// Gives a request the `Host` and the header for the client's address that the zone chooses.
fn prepare_for_origins(zone: &ActiveZone, head: &mut Head<'_>) {
    set_client_address(zone, head);
    if matches!(zone.source, Source::Bucket) {
        // SeaweedFS would take the signature for one of this host.
        head.set(FORWARDED_HOST, None);
    }
    let host = match &zone.host {
        OriginHost::Own => None,
        OriginHost::Visitor => head.get(&FORWARDED_HOST).cloned(),
        OriginHost::Fixed(name) => name.parse().ok(),
    };
    if host.is_some() {
        head.set(header::HOST, host);
    }
}

/// Copies `X-Forwarded-For` to the header that a zone names. CGI and WSGI read `_` in a name as `-`, so such spellings are
/// removed too.
fn set_client_address(zone: &ActiveZone, head: &mut Head<'_>) {
    let Some(name) = &zone.client_address_header else { return };
    let address = head.get(&HeaderName::from_static("x-forwarded-for")).cloned();
    let plain = |byte: u8| if byte == b'_' { b'-' } else { byte };
    let is_spelling =
        |other: &&HeaderName| other.as_str().bytes().map(plain).eq(name.as_str().bytes().map(plain));
    for spelling in Vec::from_iter(head.lines().map(|(name, _)| name).filter(is_spelling).cloned()) {
        head.set(spelling, None);
    }
    head.set(name.clone(), address);
}

/// Keeps a reason why the zone gets no response, whatever the URL.
pub(crate) fn report(zone: &ActiveZone, cause: OriginCause, message: String) {
    keep_error(zone, cause, message, true);
}

/// Keeps the reason why a request got no response. Only a new one is a warning, so that an outage does not fill the log.
fn keep_error(zone: &ActiveZone, cause: OriginCause, message: String, is_confirmed: bool) {
    let mut last_error = zone.state.last_error.lock();
    let is_confirmed = is_confirmed || last_error.as_ref().is_some_and(|known| known.is_confirmed);
    let error = OriginError { cause, message, time: std::time::Instant::now(), is_confirmed };
    let earlier = last_error.replace(error.clone());
    drop(last_error);
    if earlier.is_none_or(|earlier| earlier.cause != cause || earlier.message != error.message) {
        tracing::warn!(
            zone = zone.config.name(),
            error = error.message,
            "cannot get a response from the origin"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::connection::Reach;
    use super::*;

    #[tokio::test]
    async fn a_pool_of_connections_is_replaced_at_its_maximum_age() {
        let origins = OriginClient::new(FairLimiter::new(64));
        let first = origins.client(PoolKey::plain(Reach::Any)).await.unwrap();
        assert!(Arc::ptr_eq(&first, &origins.client(PoolKey::plain(Reach::Any)).await.unwrap()));
        tokio::time::pause();
        tokio::time::advance(POOL_AGE).await;
        assert!(!Arc::ptr_eq(&first, &origins.client(PoolKey::plain(Reach::Any)).await.unwrap()));
    }
}
