//! HTTP/1.1 connections to origins, and those among them that wait for a request.

use std::collections::VecDeque;
use std::error::Error as _;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use http::uri::PathAndQuery;
use http::{HeaderMap, Request, Response, header};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::TrySendError;
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_rustls::MaybeHttpsStream;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use pop_server::hosts::Body;
use tokio::runtime::{self, Handle};
use tokio::time::{Instant, sleep};
use tower::BoxError;

use super::connection::Reach;
use super::dialer::{Dialed, Dialer, OriginServer, SendError};
use super::head_repair::{HeadExpectation, HeadRepair};
use super::short_reads::{MAX_BUFFER, ShortReads};
use crate::failure::{OpenEnd, UnconfirmedEnd};
use crate::key::FastMap;
use crate::rules::fields;

/// How long an unused connection is kept.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long before the end of an announced timeout a connection gets its last request, which needs time to arrive.
const MARGIN: Duration = Duration::from_secs(1);
/// How long a connection is taken to stay open if the origin announces no timeout. gunicorn closes one after 2 s.
const JUST_USED: Duration = Duration::from_secs(1);
/// How long an unused connection must stay open to show that its origin keeps connections. uWSGI closes each one without
/// notice, once the application has cleaned up.
const PERSISTENCE_TIME: Duration = Duration::from_secs(3);
/// How often expired connections are closed.
const EXPIRY_PERIOD: Duration = Duration::from_secs(1);
/// The number of header lines of a response.
const MAX_HEADERS: usize = 1000;

/// The head of the response to a request, or the error with the request if none of it was written.
pub(super) type SendResult = Result<Response<Incoming>, TrySendError<Request<Body>>>;

/// An open connection. Dropping it closes the connection after its response.
pub(super) struct Http1Connection {
    pub(super) sender: SendRequest<Body>,
    /// The runtime of its task. A request on another one wakes a further thread, each way.
    home: runtime::Id,
    reach: Reach,
    has_tls: bool,
    expectation: HeadExpectation,
    /// When the last response began. The origin's timer can start then, long before a slow client has read the body.
    answered: Instant,
    /// The timeout in `Keep-Alive` of the last response.
    announced: Option<Duration>,
    /// Whether the origin has said that it keeps the connection, or has taken a second request on it.
    is_persistent: bool,
}

/// The connections that all clients share, between their requests.
pub(super) struct IdleConnections {
    /// The number of connections for each server. A further one closes the oldest.
    limit: usize,
    state: Mutex<IdleState>,
}

#[derive(Default)]
struct IdleState {
    /// The connections with the ends of their last responses, the oldest first.
    by_server: FastMap<OriginServer, VecDeque<(Http1Connection, Instant)>>,
    has_expiry_task: bool,
}

impl Http1Connection {
    /// Opens a connection, and sends its first request. If the future is dropped, the connection is closed.
    pub(super) async fn open(
        dialer: &Dialer,
        server: &OriginServer,
        request: Request<Body>,
        has_title_case: bool,
    ) -> Result<(Self, SendResult), SendError> {
        // Boxed, so that a request that waits for its response does not keep the memory of the handshake.
        let Dialed { stream, reach } = Box::pin(dialer.dial(server)).await?;
        let has_tls = matches!(stream, MaybeHttpsStream::Https(_));
        let expectation = HeadExpectation::default();
        expectation.set_for(&request);
        let stream = HeadRepair::new(TokioIo::new(stream), expectation.clone());
        let stream = TokioIo::new(ShortReads::new(stream, dialer.buffer_size));
        let (mut sender, driver) = Builder::new()
            .max_buf_size(MAX_BUFFER)
            .max_headers(MAX_HEADERS)
            .title_case_headers(has_title_case)
            // A proxy repairs these two forms (RFC 9112 §5.1 and §5.2).
            .allow_spaces_after_header_name_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .handshake(stream)
            .await
            .map_err(SendError::unsent)?;
        // The connection gets a task only if it outlasts the head. Each change of tasks can wake a thread, which an origin
        // that closes after each response, like gunicorn, would cost on every request.
        let mut driver = Box::pin(driver.with_upgrades());
        let result = {
            let mut head = pin!(sender.try_send_request(request));
            tokio::select! {
                biased;
                _ = &mut driver => {
                    // This fails a request that the connection has not taken.
                    drop(driver);
                    head.await
                }
                result = &mut head => {
                    // The task ends with the connection.
                    tokio::spawn(driver);
                    result
                }
            }
        };
        let answered = Instant::now();
        let home = Handle::current().id();
        let connection = Self {
            sender,
            home,
            reach,
            has_tls,
            expectation,
            answered,
            announced: None,
            is_persistent: false,
        };
        Ok((connection, result))
    }

    /// Sends a further request.
    pub(super) fn send(&mut self, request: Request<Body>) -> impl Future<Output = SendResult> + use<> {
        if self.sender.is_ready() {
            self.expectation.set_for(&request);
        }
        // Without a response, the connection is dropped.
        self.is_persistent = true;
        self.sender.try_send_request(request)
    }

    /// Notes the head of a response, and returns the response with its [`Reach`].
    pub(super) fn on_response(&mut self, mut response: Response<Incoming>) -> Response<Body> {
        self.answered = Instant::now();
        self.announced = announced_timeout(response.headers());
        self.is_persistent |= self.announced.is_some()
            || fields::items(response.headers(), header::CONNECTION)
                .any(|item| item.eq_ignore_ascii_case(b"keep-alive"));
        response.extensions_mut().insert(self.reach);
        let is_delimited = [header::CONTENT_LENGTH, header::TRANSFER_ENCODING]
            .iter()
            .any(|name| response.headers().contains_key(name));
        if is_delimited || !self.has_tls || response.body().is_end_stream() {
            return response.map(Body::new);
        }
        response.extensions_mut().insert(OpenEnd);
        response.map(|body| Body::new(body.map_err(mark_unconfirmed_end)))
    }

    /// Returns how long the connection may stay unused.
    pub(super) fn idle_timeout(&self) -> Duration {
        usable_time(self.announced, true)
    }

    fn shows_persistence(&self, idle_since: Instant, now: Instant) -> bool {
        !self.sender.is_closed() && (self.is_persistent || now >= idle_since + PERSISTENCE_TIME)
    }

    fn has_expired(&self, idle_since: Instant, now: Instant) -> bool {
        self.sender.is_closed() || now >= idle_since + self.idle_timeout()
    }
}

impl IdleConnections {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, state: Mutex::default() }
    }

    /// Returns the newest connection to a server that is fit for a request, if possible one of this thread. A request that cannot be repeated gets only
    /// one that the origin is not about to close.
    pub(super) fn take(&self, server: &OriginServer, may_repeat: bool) -> Option<Http1Connection> {
        let now = Instant::now();
        let home = Handle::current().id();
        let mut state = self.state.lock();
        let idle = state.by_server.get_mut(server)?;
        let is_fit = |(connection, since): &(Http1Connection, Instant)| {
            !connection.has_expired(*since, now)
                && (may_repeat || now < connection.answered + usable_time(connection.announced, false))
        };
        let own = idle.iter().rposition(|one| one.0.home == home && is_fit(one));
        let index = own.or_else(|| idle.iter().rposition(is_fit))?;
        if may_repeat || idle.iter().any(|(connection, since)| connection.shows_persistence(*since, now)) {
            return idle.remove(index).map(|(connection, _)| connection);
        }
        // The caller's new connection replaces this one, so that they do not pile up. The oldest stays to show persistence.
        if index > 0 {
            idle.remove(index);
        }
        None
    }

    /// Keeps a connection from the end of its response on.
    pub(super) fn keep(self: &Arc<Self>, server: OriginServer, mut connection: Http1Connection) {
        if connection.sender.is_closed() {
            return;
        }
        if connection.sender.is_ready() {
            self.insert(server, connection);
            return;
        }
        let idle = Arc::downgrade(self);
        // The task ends with the response, whose reader has the deadline.
        tokio::spawn(async move {
            if connection.sender.ready().await.is_ok()
                && let Some(idle) = idle.upgrade()
            {
                idle.insert(server, connection);
            }
        });
    }

    fn insert(self: &Arc<Self>, server: OriginServer, connection: Http1Connection) {
        let mut state = self.state.lock();
        let idle = state.by_server.entry(server).or_default();
        idle.push_back((connection, Instant::now()));
        if idle.len() > self.limit {
            idle.pop_front();
        }
        if !std::mem::replace(&mut state.has_expiry_task, true) {
            tokio::spawn(expire(Arc::downgrade(self)));
        }
    }

    /// Closes the connections that have expired, and returns whether any are left.
    fn close_expired(&self) -> bool {
        let now = Instant::now();
        let mut state = self.state.lock();
        state.by_server.retain(|_, idle| {
            idle.retain(|(connection, since)| !connection.has_expired(*since, now));
            !idle.is_empty()
        });
        state.has_expiry_task = !state.by_server.is_empty();
        state.has_expiry_task
    }
}

/// Moves the host of a request from its URL to `Host`, unless it has that header (RFC 9112 §3.2.1).
pub(super) fn to_origin_form(mut request: Request<Body>, server: &OriginServer) -> Request<Body> {
    request.headers_mut().entry(header::HOST).or_insert_with(|| server.host());
    let target = request.uri().path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/"));
    *request.uri_mut() = target.into();
    request
}

/// Closes expired connections until none is left, or the pool is dropped.
async fn expire(idle: Weak<IdleConnections>) {
    loop {
        sleep(EXPIRY_PERIOD).await;
        if !idle.upgrade().is_some_and(|idle| idle.close_expired()) {
            return;
        }
    }
}

/// Returns the error of a body that ends with its connection. Only TLS can call that end unexpected.
fn mark_unconfirmed_end(error: hyper::Error) -> BoxError {
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    if cause.is_some_and(|cause| cause.kind() == io::ErrorKind::UnexpectedEof) {
        UnconfirmedEnd.into()
    } else {
        error.into()
    }
}

fn announced_timeout(headers: &HeaderMap) -> Option<Duration> {
    fields::items(headers, "keep-alive").find_map(|item| {
        let (name, seconds) = std::str::from_utf8(item).ok()?.split_once('=')?;
        let seconds = fields::number(seconds.trim().trim_matches('"').as_bytes())?;
        name.trim().eq_ignore_ascii_case("timeout").then_some(Duration::from_secs(seconds))
    })
}

/// Returns how long after a response its connection gets further requests.
fn usable_time(announced: Option<Duration>, may_repeat: bool) -> Duration {
    match announced {
        Some(timeout) => timeout.saturating_sub(MARGIN).min(IDLE_TIMEOUT),
        None if may_repeat => IDLE_TIMEOUT,
        None => JUST_USED,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_used_until_a_second_before_its_announced_timeout() {
        for (value, for_read, for_change) in [
            ("timeout=5", 4, 4),
            ("max=100, Timeout = \"3\"", 2, 2),
            ("timeout=0", 0, 0),
            ("timeout=99999999999999999999999", 30, 30),
            ("timeout=-1", 30, 1),
            ("max=5", 30, 1),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("keep-alive", value.parse().unwrap());
            let seconds = |may_repeat| usable_time(announced_timeout(&headers), may_repeat).as_secs();
            assert_eq!([seconds(true), seconds(false)], [for_read, for_change], "{value}");
        }
    }
}
