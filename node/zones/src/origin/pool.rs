//! The connections to origins: those that all clients share, and those that belong to one [login](crate::access::login).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Response, header};
use hyper_util::client::proxy::matcher::Intercept;
use parking_lot::Mutex;
use pop_server::hosts::Body;
use rustls::ClientConfig;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::connection::Reach;
use super::connector::{Connector, ProxyMode};
use super::dialer::{Dialer, HttpVersion, SendError};
use super::http1::connection::Http1Connection;
use super::http1::idle::IdleConnections;
use super::http1::{Keeper, Transfer};
use super::http2::Http2Connections;
use super::request::OriginRequest;
use super::request_body::RequestBody;
use crate::access::login;
use crate::access::login::{Login, LoginId};
use crate::limits::fair_limiter::FairLimiter;
use crate::zone::server::OriginServer;
use crate::zone::{ActiveZone, OriginHost};

/// How long a request waits for the previous response on the connection of its login. With HTTP/2, that may not end soon.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the connection of a login is kept even if its origin announces less. A handshake needs the same connection.
const MIN_LOGIN_TIME: Duration = Duration::from_millis(500);

/// What zones must have in common to share connections.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct PoolKey {
    /// The name for TLS instead of that in the URL.
    tls_name: Option<String>,
    pub(super) reach: Reach,
    /// The fingerprints of the only certificates that are accepted. Without any, the authorities decide.
    pub(super) pins: Vec<[u8; 32]>,
    is_http2: bool,
    has_title_case: bool,
}

/// The connections for one [`PoolKey`].
pub(crate) struct ConnectionPool {
    key: PoolKey,
    /// It opens the connections for HTTP/1.1, which upgrades and logins need in every pool.
    dialer: Dialer,
    /// It offers the protocol of ordinary requests, because a server for HTTP/2 may refuse any other.
    probe_dialer: Dialer,
    idle: Arc<IdleConnections>,
    /// Those to a proxy that forwards each request.
    idle_at_proxy: Arc<IdleConnections>,
    http2: Option<Http2Connections>,
    logins: Arc<LoginConnections>,
}

/// A request that needs a connection for HTTP/1.1.
struct Sending<'a> {
    pool: &'a ConnectionPool,
    request: OriginRequest<'a>,
    body: &'a RequestBody,
    may_repeat: bool,
    on_interim: &'a (dyn Fn() + Sync),
}

/// The connections of all logins between their requests. They outlive the pools.
pub(super) struct LoginConnections {
    /// At half of the limit for requests, the one that was used longest ago is closed, and its client logs in again.
    kept: Mutex<HashMap<LoginId, KeptConnection>>,
    requests: FairLimiter,
}

/// A connection that waits for the next request of its login. Dropping it closes the connection after its response.
struct KeptConnection {
    server: OriginServer,
    pool: PoolKey,
    since: Instant,
    wanted: oneshot::Sender<()>,
    task: JoinHandle<Option<Box<Http1Connection>>>,
}

impl PoolKey {
    /// Returns the key for HTTP/1.1 to servers whose certificates are valid for the names in their URLs.
    pub(crate) const fn plain(reach: Reach) -> Self {
        Self { tls_name: None, reach, pins: Vec::new(), is_http2: false, has_title_case: false }
    }

    /// Returns the key for the origins of a zone, and the host that a client has asked for.
    pub(super) fn of(zone: &ActiveZone, visited: Option<&str>) -> Self {
        let tls_name = match &zone.host {
            OriginHost::Own => None,
            // Clients choose such hosts freely, and each would get a pool.
            OriginHost::Visitor if visited.is_some_and(|host| zone.is_default_for(host)) => {
                zone.config.host()
            }
            OriginHost::Visitor => visited,
            OriginHost::Fixed(name) => Some(name.as_str()),
        };
        let has_tls = zone.origins.iter().any(|origin| origin.starts_with("https"));
        Self {
            tls_name: tls_name.filter(|_| has_tls).map(str::to_owned),
            reach: Reach::of(zone),
            pins: zone.pins.clone(),
            is_http2: zone.policy.http2,
            has_title_case: zone.policy.title_case_headers,
        }
    }
}

impl ConnectionPool {
    pub(super) fn new(
        key: PoolKey,
        connector: &Connector,
        tls: &ClientConfig,
        max_idle: usize,
        buffer_size: usize,
        logins: Arc<LoginConnections>,
    ) -> Self {
        let dial = |protocol| {
            Dialer::new(connector.clone(), tls.clone(), key.tls_name.as_deref(), protocol, buffer_size)
        };
        let dialer = dial(HttpVersion::Http1);
        let http2 = key.is_http2.then(|| Http2Connections::new(dial(HttpVersion::Http2)));
        let probe_dialer = if key.is_http2 { dial(HttpVersion::Http2) } else { dialer.clone() };
        let [idle, idle_at_proxy] = [max_idle; 2].map(IdleConnections::new);
        Self { key, dialer, probe_dialer, idle, idle_at_proxy, http2, logins }
    }

    /// Returns the proxy that gets a request by its full URL. It would replace its `Host`, and share its connection.
    fn forwarding_proxy(&self, request: &OriginRequest<'_>) -> Option<Intercept> {
        let proxies = &self.dialer.plain.proxies;
        let is_plain = proxies.has_any()
            && !request.server.is_https
            && !self.key.is_http2
            && [header::HOST, header::UPGRADE].iter().all(|name| request.head.get(name).is_none())
            && is_shared(request);
        is_plain.then(|| proxies.find(&request.url().ok()?))?
    }

    /// Opens a connection to the server of a request, with its TLS handshake, and closes it. Cancel safe.
    pub(super) async fn test_connection(&self, request: &OriginRequest<'_>) -> Result<(), SendError> {
        let mode = self.forwarding_proxy(request).map_or(ProxyMode::Tunnel, |_| ProxyMode::Forward);
        self.probe_dialer.dial(request.server, mode).await.map(drop)
    }

    /// Sends a request. One that can log in a connection but belongs to no [`Login`] gets a connection for this one use. If
    /// the future is dropped, the connection is closed, or with HTTP/2 the stream.
    pub(super) async fn send(
        &self,
        request: &OriginRequest<'_>,
        body: &RequestBody,
        may_repeat: bool,
        on_interim: &(dyn Fn() + Sync),
    ) -> Result<Response<Body>, SendError> {
        let sending = Sending { pool: self, request: *request, body, may_repeat, on_interim };
        if !is_shared(request) {
            return Box::pin(sending.on_own_connection()).await;
        }
        if let Some(http2) = self.http2.as_ref().filter(|_| request.head.get(&header::UPGRADE).is_none()) {
            return Box::pin(http2.send(request, body)).await;
        }
        if let Some(proxy) = self.forwarding_proxy(request) {
            return Box::pin(sending.through(proxy)).await;
        }
        sending.on_shared_connection(&self.idle, ProxyMode::Tunnel).await
    }
}

impl Sending<'_> {
    async fn on_shared_connection(
        &self,
        idle: &Arc<IdleConnections>,
        mode: ProxyMode,
    ) -> Result<Response<Body>, SendError> {
        let kept = idle.take(self.request.server, self.may_repeat);
        self.run(kept, mode, Keeper::Shared(Arc::downgrade(idle))).await
    }

    async fn on_own_connection(&self) -> Result<Response<Body>, SendError> {
        let ConnectionPool { logins, key, .. } = self.pool;
        let server = self.request.server;
        let Some(login) = self.request.login else {
            return Box::pin(self.run(None, ProxyMode::Tunnel, Keeper::Nobody)).await;
        };
        let kept = logins.take(login.id, server, key).await;
        let (keeper, returned) = oneshot::channel();
        let response = self.run(kept, ProxyMode::Tunnel, Keeper::Login(keeper)).await?;
        logins.keep(login.clone(), server.clone(), key.clone(), returned);
        Ok(response)
    }

    async fn through(&self, proxy: Intercept) -> Result<Response<Body>, SendError> {
        let url = self.request.url().map_err(SendError::unsent)?.to_string();
        let mut head = self.request.head.clone();
        // No purge reaches the cache of the proxy.
        let name = header::CACHE_CONTROL;
        let no_cache = HeaderValue::from_static("no-cache");
        head.set_all(self.request.head.get_all(&name).chain([&no_cache]).map(|line| (&name, line)));
        head.set(header::PROXY_AUTHORIZATION, proxy.basic_auth().cloned());
        let sending =
            Sending { request: OriginRequest { head: &head, target: &url, ..self.request }, ..*self };
        let response = sending.on_shared_connection(&self.pool.idle_at_proxy, ProxyMode::Forward).await?;
        // Clients and the cache would take the proxy's page for the origin's.
        if response.status() == 407 || response.headers().contains_key("x-squid-error") {
            return Err(SendError::sent(format!("the proxy answers {}", response.status())));
        }
        Ok(response)
    }

    /// Sends the request on a kept connection, or else on a new one.
    async fn run(
        &self,
        kept: Option<Box<Http1Connection>>,
        mode: ProxyMode,
        keeper: Keeper,
    ) -> Result<Response<Body>, SendError> {
        let ConnectionPool { dialer, key, .. } = self.pool;
        let server = self.request.server;
        let open = async || {
            let dialed = dialer.dial(server, mode).await?;
            Ok::<_, SendError>(Http1Connection::new(dialed, server.clone(), dialer.buffer_size))
        };
        let connection = match kept {
            Some(kept) => kept,
            // Boxed, so that a request that waits for its response does not keep the memory of the handshake.
            None => Box::pin(open()).await?,
        };
        let transfer = Transfer::new(connection, &self.request, self.body, key.has_title_case, keeper);
        transfer.run(&self.request, self.on_interim).await.map_err(SendError::sent)
    }
}

impl LoginConnections {
    pub(super) fn new(requests: FairLimiter) -> Self {
        Self { kept: Mutex::default(), requests }
    }

    /// Returns the connection of a login if it leads to this server, and can take a request.
    async fn take(
        &self,
        login: LoginId,
        server: &OriginServer,
        pool: &PoolKey,
    ) -> Option<Box<Http1Connection>> {
        let kept =
            self.kept.lock().remove(&login).filter(|kept| kept.server == *server && kept.pool == *pool)?;
        kept.wanted.send(()).ok()?;
        let mut connection = timeout(BUSY_TIMEOUT, kept.task).await.ok()?.ok()??;
        connection.is_quiet().then_some(connection)
    }

    /// Keeps a connection from the end of its response until it is taken, stays unused, or its client leaves.
    fn keep(
        &self,
        login: Login,
        server: OriginServer,
        pool: PoolKey,
        returned: oneshot::Receiver<Box<Http1Connection>>,
    ) {
        let Login { id, ended } = login;
        let (wanted, taken) = oneshot::channel();
        let task = tokio::spawn(async move {
            let connection = ended.run_until_cancelled(returned).await?.ok()?;
            let expired = sleep(connection.idle_timeout().max(MIN_LOGIN_TIME));
            let is_taken = tokio::select! {
                biased;
                () = ended.cancelled() => false,
                taken = taken => taken.is_ok(),
                () = expired => false,
            };
            is_taken.then_some(connection)
        });
        let limit = self.requests.limit() / 2;
        let mut all = self.kept.lock();
        if all.len() >= limit {
            all.retain(|_, kept| !kept.task.is_finished());
        }
        if all.len() >= limit
            && let Some(oldest) = all.iter().min_by_key(|(_, kept)| kept.since).map(|(id, _)| *id)
        {
            all.remove(&oldest);
        }
        all.insert(id, KeptConnection { server, pool, since: Instant::now(), wanted, task });
    }
}

/// Returns whether a request can use a connection that other clients use too.
fn is_shared(request: &OriginRequest<'_>) -> bool {
    request.login.is_none()
        && !login::CREDENTIALS.iter().any(|name| request.head.get_all(name).any(login::has_scheme))
}
