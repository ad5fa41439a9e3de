//! The HTTP client for origins. Except for a mirror, it sends URLs unchanged, follows no redirects and decompresses nothing.

mod bucket;
mod checks;
pub(crate) mod connection;
mod connector;
mod dialer;
pub(crate) mod exchange;
mod forward_auth;
mod head_repair;
mod http1;
mod http2;
pub(crate) mod pool;
mod probe;
mod proxy;
mod replay;
mod short_reads;
mod tls;
mod turns;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Uri, header};
use parking_lot::{Mutex, RwLock};
use pop_config::socket_path;
use pop_rpc::OriginCause;
use pop_server::hosts::Body;
use pop_task::limiter::Shaper;
use rustls::ClientConfig;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;

use self::bucket::Buckets;
pub(crate) use self::checks::check_origins;
use self::connection::is_local;
use self::connector::Connector;
use self::dialer::UnixSocket;
use self::exchange::exchange;
pub(crate) use self::exchange::{MAX_INTERIM_TIME, RequestBody};
pub(crate) use self::forward_auth::AuthVerdict;
pub(crate) use self::http2::is_refusal;
use self::pool::{ConnectionPool, LoginConnections, PoolKey};
use self::probe::note_page;
pub(crate) use self::probe::{needs_probe, probe_origins};
pub(crate) use self::proxy::Proxies;
pub(crate) use self::replay::ReplayBudget;
use self::turns::{LoginOrigins, Turns};
use crate::failure::Failure;
use crate::key::{FastMap, short_hash};
use crate::limits::fair_limiter::FairLimiter;
use crate::mirror::origin::{self as mirror, body_hasher, follow, refusal, verify};
use crate::request::{MEMBER_HEADER, MakeHead, ZoneRequest};
use crate::rules::compression::COMPRESSED_HEADER;
use crate::rules::fields::{self, FORWARDED_HOST};
use crate::rules::location::{self, Visit};
use crate::rules::range::content_length;
use crate::rules::terms::TERMS_HEADER;
use crate::rules::vary;
use crate::zone::source::{Source, web_url};
use crate::zone::state::{OriginError, ZoneState};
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
            pools: Mutex::new(Pools::new(short_reads::MAX_BUFFER)),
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
        head: MakeHead<'_>,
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
        let client = self.client(PoolKey::of(zone, request.host())).await?;
        let own_headers = zone.request_headers().await.map_err(|error| {
            report(zone, OriginCause::SecretFile, error);
            Failure::Unreachable
        })?;
        let head = || {
            let mut head = head();
            if !own_headers.is_empty() {
                head.headers_mut().extend(own_headers.clone());
            }
            head
        };
        let (started, is_read) = (Instant::now().into_std(), body.is_none());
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
        let size = short_reads::buffer_size(wanted);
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
        let max_idle = MAX_IDLE.min(self.requests.limit() / 8);
        let buffer_size = pools.buffer_size;
        let create = |key: &PoolKey| {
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
    head: MakeHead<'_>,
    body: Option<Body>,
    silence: Duration,
) -> Result<Response<Body>, Failure> {
    let zone = &request.zone;
    let is_read = body.is_none();
    let body = RequestBody::for_zone(body.unwrap_or_default(), state_if_holder(zone));
    checks::wait_for_first_checks(zone).await;
    let mut turns = Turns::new(request, &origins.login_origins, is_read);
    let mut outcome = Err(Failure::Unreachable);
    // The operator must see it if several origins fail.
    let mut faults = Vec::new();
    while let Some(turn) = turns.take() {
        let Some(origin) = zone.origins.get(turn.index) else { break };
        let url = zone.url_at(origin, request.target.as_str())?;
        let head = || for_origin(zone, head(), origin, url.clone());
        let result = match &zone.source {
            Source::Http => exchange(client, head, &body, is_read, silence).await,
            Source::Bucket => {
                let send =
                    |head: Request<()>| exchange(client, move || head.clone(), &body, is_read, silence);
                Box::pin(origins.buckets.read(request, origin, &head(), send)).await
            }
            Source::Mirror(mirror) => {
                Box::pin(mirror::read(origins, request, mirror, origin, &head(), &body, silence)).await
            }
        };
        request.was_sent.fetch_or(!result.as_ref().is_err_and(|error| error.is_unsent), Ordering::Relaxed);
        if let Some(failure) = result.as_ref().err().and_then(|error| body.client_failure(&error.failure)) {
            zone.counters.count_origin(|counts| counts.origin_requests += 1);
            return Err(failure);
        }
        let status = result.as_ref().map_or(StatusCode::BAD_GATEWAY, Response::status);
        let is_limited = zone.source.is_limited_by(status);
        let has_failed = status.as_u16() >= 500 || is_limited;
        zone.count_origin_request(request.target.path(), has_failed, body.active().elapsed());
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

/// Returns the state of a zone if members may ask this node about its interim responses.
fn state_if_holder(zone: &ActiveZone) -> Option<Arc<ZoneState>> {
    (zone.role == Role::Holder).then(|| Arc::clone(&zone.state))
}

/// Addresses a request to a URL at an origin, with the `Host` that the zone chooses.
fn for_origin(zone: &ActiveZone, mut head: Request<()>, origin: &str, url: Uri) -> Request<()> {
    if let Some(path) = socket_path(origin) {
        head.extensions_mut().insert(UnixSocket(path.into()));
    }
    if zone.behaviour.is_proxy {
        head.extensions_mut().insert(head_repair::AllowsRepair);
    }
    if let Some(name) = &zone.client_address_header {
        set_client_address(head.headers_mut(), name);
    }
    if matches!(zone.source, Source::Bucket) {
        // SeaweedFS would take the signature for one of this host.
        head.headers_mut().remove(FORWARDED_HOST);
    }
    let host = match &zone.host {
        OriginHost::Own => None,
        OriginHost::Visitor => head.headers().get(FORWARDED_HOST).cloned(),
        OriginHost::Fixed(name) => name.parse().ok(),
    };
    if let Some(host) = host {
        head.headers_mut().insert(header::HOST, host);
    }
    *head.uri_mut() = url;
    head
}

/// Copies `X-Forwarded-For` to another header. CGI and WSGI read `_` in a name as `-`, so such spellings are removed too.
fn set_client_address(headers: &mut HeaderMap, name: &HeaderName) {
    let address = headers.get("x-forwarded-for").cloned();
    let plain = |byte: u8| if byte == b'_' { b'-' } else { byte };
    let is_spelling =
        |other: &&HeaderName| other.as_str().bytes().map(plain).eq(name.as_str().bytes().map(plain));
    for spelling in Vec::from_iter(headers.keys().filter(is_spelling).cloned()) {
        headers.remove(spelling);
    }
    headers.extend(address.map(|address| (name.clone(), address)));
}

/// Turns the response of an origin into one of the zone.
fn adapt(request: &ZoneRequest, origin: &str, response: Response<Body>) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    head.headers = clean(head.status, head.headers);
    let host = match &request.zone.host {
        OriginHost::Fixed(name) => Some(name.as_str()),
        OriginHost::Own | OriginHost::Visitor => None,
    };
    let (method, target) = (&request.method, request.target.as_str());
    let visit = Visit {
        zone: &request.zone.config,
        name: request.host(),
        origin: web_url(origin),
        host,
        method,
        target,
        is_https: request.is_https,
        is_app: request.zone.policy.app,
    };
    location::rewrite(visit, head.status, &mut head.headers);
    if request.uses_cache() {
        // Variants are selected before that header is set, so only its source tells two visitors apart.
        if vary::names(&head.headers).any(|name| request.zone.client_address_header.as_ref() == Some(&name)) {
            head.headers.append(header::VARY, HeaderValue::from_static("X-Forwarded-For"));
        }
        request.rule.on_response(head.status, &mut head.headers, &request.headers);
    }
    Response::from_parts(head, body)
}

/// Returns the headers of a response without those for one hop, and with a date.
fn clean(status: StatusCode, mut headers: HeaderMap) -> HeaderMap {
    let is_chunked = headers.contains_key(header::TRANSFER_ENCODING);
    let kept = [header::TRAILER, header::UPGRADE];
    let kept = if status == StatusCode::SWITCHING_PROTOCOLS { &kept[..] } else { &kept[..1] };
    fields::remove_hop_by_hop_except(&mut headers, kept, |name| {
        name == MEMBER_HEADER
            || name == "pop-pass"
            || name == TERMS_HEADER
            || name == COMPRESSED_HEADER
            || (is_chunked && name == "content-length")
    });
    // HTTP/2 allows only one value. hyper has checked that all are equal.
    if fields::items(&headers, header::CONTENT_LENGTH).nth(1).is_some()
        && let Some(length) = content_length(&headers)
    {
        headers.insert(header::CONTENT_LENGTH, fields::from_number(length));
    }
    headers.entry(header::DATE).or_insert_with(|| fields::value(httpdate::fmt_http_date(SystemTime::now())));
    headers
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

    #[test]
    fn a_response_keeps_trailer_and_with_101_upgrade() {
        let lines = [("connection", "upgrade"), ("upgrade", "tcp"), ("trailer", "a"), ("trailer", "b")];
        let headers: HeaderMap = lines
            .into_iter()
            .map(|(name, value)| (HeaderName::from_static(name), fields::value(value.to_owned())))
            .collect();
        for (status, has_upgrade) in [(StatusCode::OK, false), (StatusCode::SWITCHING_PROTOCOLS, true)] {
            let cleaned = clean(status, headers.clone());
            assert_eq!(fields::joined(&cleaned, header::TRAILER, b","), b"a,b");
            assert_eq!(cleaned.contains_key(header::UPGRADE), has_upgrade);
            assert!(!cleaned.contains_key(header::CONNECTION));
        }
    }

    #[test]
    fn a_repeated_length_is_sent_once() {
        for lines in [&["5", "5"][..], &["5, 5"], &["5"]] {
            let lines = lines.iter().map(|line| (header::CONTENT_LENGTH, HeaderValue::from_static(line)));
            let cleaned = clean(StatusCode::OK, lines.collect());
            assert_eq!(fields::joined(&cleaned, header::CONTENT_LENGTH, b","), b"5");
        }
    }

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
