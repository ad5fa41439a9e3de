//! The connections to origins: those that all clients share, and those that belong to one [login](crate::login).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Request, Response, Uri, header};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use pop_gateway::hosts::Body;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tower::{BoxError, ServiceExt};

use super::connection::Connector;
use crate::fair_limiter::FairLimiter;
use crate::login::{self, Login, LoginId};
use crate::rules::fields;

/// How long an unused connection is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a request waits for the previous response on the connection of its login. With HTTP/2, that may not end soon.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);
/// The size of the read buffer of a connection, which also limits the head of a response.
const BUFFER: usize = 64 << 10;
/// The number of header lines of a response.
const MAX_HEADERS: usize = 1000;

/// The connections that one connector opens.
pub(super) struct ConnectionPool {
    shared: Client<HttpsConnector<Connector>, Body>,
    connector: HttpsConnector<Connector>,
    logins: Arc<LoginConnections>,
}

/// The connections of all logins between their requests. They outlive the pools.
pub(super) struct LoginConnections {
    /// At half of the limit for requests, the one that was used longest ago is closed, and its client logs in again.
    kept: Mutex<HashMap<LoginId, KeptConnection>>,
    requests: FairLimiter,
}

/// A connection that waits for the next request of its login. Dropping it closes the connection after its response.
struct KeptConnection {
    server: Server,
    since: Instant,
    wanted: oneshot::Sender<()>,
    task: JoinHandle<Option<SendRequest<Body>>>,
}

/// The other end of a connection.
#[derive(PartialEq, Eq)]
struct Server {
    scheme: Option<Scheme>,
    authority: Option<Authority>,
}

/// The reason why a request got no response.
#[derive(Debug, thiserror::Error)]
#[error("cannot send the request")]
pub(super) enum SendError {
    Shared(#[from] hyper_util::client::legacy::Error),
    Connect(#[source] BoxError),
    Exchange(#[from] hyper::Error),
}

impl ConnectionPool {
    pub(super) fn new(
        connector: HttpsConnector<Connector>,
        max_idle: usize,
        logins: Arc<LoginConnections>,
    ) -> Self {
        let shared = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(max_idle)
            .http1_max_buf_size(BUFFER)
            .http1_max_headers(MAX_HEADERS)
            // A proxy repairs these two forms (RFC 9112 §5.1 and §5.2).
            .http1_allow_spaces_after_header_name_in_responses(true)
            .http1_allow_obsolete_multiline_headers_in_responses(true)
            .build(connector.clone());
        Self { shared, connector, logins }
    }

    /// Sends a request. One that can log in a connection but belongs to no [`Login`] gets a connection for this one use. If
    /// the future is dropped, the connection is closed.
    pub(super) async fn send(&self, request: Request<Body>) -> Result<Response<Incoming>, SendError> {
        let login = request.extensions().get::<Login>().cloned();
        if login.is_none() && !login::has_credential(request.headers()) {
            return Ok(self.shared.request(request).await?);
        }
        Box::pin(self.send_unshared(request, login)).await
    }

    async fn send_unshared(
        &self,
        request: Request<Body>,
        login: Option<Login>,
    ) -> Result<Response<Incoming>, SendError> {
        let url = request.uri().clone();
        let server = Server { scheme: url.scheme().cloned(), authority: url.authority().cloned() };
        let kept = match &login {
            Some(login) => self.logins.take(login.id, &server).await,
            None => None,
        };
        let mut connection = match kept {
            Some(connection) => connection,
            None => self.connect(url).await.map_err(SendError::Connect)?,
        };
        let response = connection.send_request(to_origin_form(request)).await?;
        if let Some(login) = login {
            self.logins.keep(login, server, connection);
        }
        Ok(response)
    }

    async fn connect(&self, url: Uri) -> Result<SendRequest<Body>, BoxError> {
        // Boxed, because the compiler cannot prove otherwise that the future is `Send`.
        let stream = FutureExt::boxed(self.connector.clone().oneshot(url));
        let stream = stream.await?;
        let (mut connection, driver) = http1::Builder::new()
            .max_buf_size(BUFFER)
            .max_headers(MAX_HEADERS)
            .allow_spaces_after_header_name_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .handshake(stream)
            .await?;
        // The task ends with the connection, like those of the shared ones.
        tokio::spawn(driver.with_upgrades());
        connection.ready().await?;
        Ok(connection)
    }
}

impl LoginConnections {
    pub(super) fn new(requests: FairLimiter) -> Self {
        Self { kept: Mutex::default(), requests }
    }

    /// Returns the connection of a login if it leads to this server, and can take a request.
    async fn take(&self, login: LoginId, server: &Server) -> Option<SendRequest<Body>> {
        let kept = self.kept.lock().remove(&login).filter(|kept| kept.server == *server)?;
        kept.wanted.send(()).ok()?;
        let mut connection = kept.task.await.ok()??;
        timeout(BUSY_TIMEOUT, connection.ready()).await.ok()?.ok()?;
        Some(connection)
    }

    /// Keeps a connection until it is taken, is closed, stays unused after its response, or its client leaves.
    fn keep(&self, login: Login, server: Server, mut connection: SendRequest<Body>) {
        let Login { id, ended } = login;
        let (wanted, taken) = oneshot::channel();
        let task = tokio::spawn(async move {
            let expired = async {
                if connection.ready().await.is_ok() {
                    sleep(IDLE_TIMEOUT).await;
                }
            };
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
        all.insert(id, KeptConnection { server, since: Instant::now(), wanted, task });
    }
}

impl SendError {
    /// Returns whether no connection could be opened.
    pub(super) fn is_connect(&self) -> bool {
        match self {
            Self::Shared(error) => error.is_connect(),
            Self::Connect(_) => true,
            Self::Exchange(_) => false,
        }
    }

    /// Returns the cause, without the outer message "client error", which reads like a fault of the visitor.
    pub(super) fn reason(&self) -> &(dyn std::error::Error + 'static) {
        match self {
            Self::Shared(error) => std::error::Error::source(error).unwrap_or(error),
            Self::Connect(error) => &**error,
            Self::Exchange(error) => error,
        }
    }
}

/// Moves the host of a request from its URL to `Host`, unless it has that header (RFC 9112 §3.2.1).
fn to_origin_form(mut request: Request<Body>) -> Request<Body> {
    let url = std::mem::take(request.uri_mut());
    let usual = if url.scheme() == Some(&Scheme::HTTPS) { 443 } else { 80 };
    let port =
        url.port_u16().filter(|port| *port != usual).map(|port| format!(":{port}")).unwrap_or_default();
    let host = fields::value(format!("{}{port}", url.host().unwrap_or_default()));
    request.headers_mut().entry(header::HOST).or_insert(host);
    *request.uri_mut() = url.path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/")).into();
    request
}
