//! HTTP/2 connections to origins. A request never waits for a stream, and an unread response holds up no other.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderValue, Request, Response, Uri, Version, header};
use hyper::client::conn::http2::{Builder, SendRequest};
use parking_lot::Mutex;
use pop_server::WholeBody;
use pop_server::hosts::Body;
use pop_task::TaskLock;
use pop_task::limiter::GuardedBody;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

use super::connection::{CONNECT_TIMEOUT, Reach};
use super::connector::ProxyMode;
use super::dialer::{Dialed, Dialer, SendError};
use super::http1::connection::IDLE_TIMEOUT;
use super::http2_upload::Http2Upload;
use super::replay::Replay;
use super::request::OriginRequest;
use super::request_body::RequestBody;
use crate::rules::fields;
use crate::zone::server::OriginServer;

/// The number of streams of a connection, unless the origin allows fewer. A further one opens another connection.
const MAX_STREAMS: u16 = 100;
/// The bytes of one response that can wait in memory. At 50 ms to the origin, a stream reaches 10 MB/s.
const STREAM_WINDOW: u32 = 512 << 10;
/// The same in read buffers, which are smaller on a node with little memory.
const WINDOW_BUFFERS: usize = 8;
/// The size of the head of a response, as for HTTP/1.1.
const MAX_HEAD: u32 = 64 << 10;
/// The number of connections that are tried for a request that none of them has processed.
const MAX_ATTEMPTS: u32 = 16;
/// The pause before a further attempt, for each earlier one.
const RETRY_PAUSE: Duration = Duration::from_millis(2);
/// The first and the longest pause between two looks for the settings of an origin. hyper does not signal their arrival.
const SETTINGS_PAUSES: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(16)];

type Opening = BoxFuture<'static, Result<(), SendError>>;

/// The connections of one pool. Clones share them.
#[derive(Clone)]
pub(super) struct Http2Connections {
    dialer: Dialer,
    by_server: Arc<Mutex<HashMap<OriginServer, ServerConnections>>>,
}

#[derive(Default)]
struct ServerConnections {
    open: Vec<Http2Connection>,
    /// The next connection. All requests that find no free stream wait for it, and share its error.
    opening: Option<WeakShared<Opening>>,
}

#[derive(Clone)]
struct Http2Connection {
    sender: SendRequest<Body>,
    reach: Reach,
    streams: Arc<Semaphore>,
    /// Whether it has got a request since its task last looked.
    was_used: Arc<AtomicBool>,
}

/// The result of a search for a free stream.
enum StreamSearch {
    Found(Http2Connection, OwnedSemaphorePermit),
    Wait(Shared<Opening>),
    /// The origin has closed a new connection before its first request.
    Closed,
}

impl Http2Connections {
    pub(super) fn new(dialer: Dialer) -> Self {
        Self { dialer, by_server: Arc::default() }
    }

    /// Sends a request. If the future is dropped, the stream is reset.
    pub(super) async fn send(
        &self,
        request: &OriginRequest<'_>,
        body: &RequestBody,
    ) -> Result<Response<Body>, SendError> {
        let head = to_http2(request)?;
        let replay = Replay::new(Body::new(body.clone()));
        let mut failure = closed();
        for attempt in 0..MAX_ATTEMPTS {
            if attempt > 0 {
                sleep(RETRY_PAUSE * attempt).await;
            }
            let Some(body) = replay.attempt() else { break };
            let acquired = self.acquire(request.server).await;
            let Some((mut connection, permit)) = acquired.map_err(|error| unless_read(error, &replay))?
            else {
                continue;
            };
            // A stream is open until both of its bodies have ended.
            let permit = Arc::new(permit);
            let (body, answered) = Http2Upload::new(body);
            let body = Body::new(GuardedBody::new(body, Arc::clone(&permit)));
            let sent = connection.sender.try_send_request(Request::from_parts(head.clone(), body));
            let mut error = match sent.await {
                Ok(mut response) => {
                    *response.version_mut() = Version::HTTP_11;
                    response.extensions_mut().insert(connection.reach);
                    let response = response.map(|body| WholeBody::new(body, Version::HTTP_2));
                    return Ok(response.map(|body| Body::new(GuardedBody::new(body, (permit, answered)))));
                }
                Err(error) => error,
            };
            let is_unwritten = error.take_message().is_some();
            let error = error.into_error();
            if !is_unwritten && !is_refusal(&error) {
                return Err(SendError::sent(error));
            }
            connection.streams.close();
            failure = SendError::unsent(error);
        }
        Err(unless_read(failure, &replay))
    }

    /// Returns a free stream, or `None` if a new connection has closed before it had one for this request.
    async fn acquire(
        &self,
        server: &OriginServer,
    ) -> Result<Option<(Http2Connection, OwnedSemaphorePermit)>, SendError> {
        let mut has_waited = false;
        loop {
            match self.search(server, has_waited) {
                StreamSearch::Found(connection, permit) => return Ok(Some((connection, permit))),
                StreamSearch::Wait(opening) => opening.await?,
                StreamSearch::Closed => return Ok(None),
            }
            has_waited = true;
        }
    }

    fn search(&self, server: &OriginServer, has_waited: bool) -> StreamSearch {
        let mut by_server = self.by_server.lock();
        let known = by_server.entry(server.clone()).or_default();
        known.open.retain(|connection| !connection.sender.is_closed() && !connection.streams.is_closed());
        for connection in &known.open {
            if let Ok(permit) = Arc::clone(&connection.streams).try_acquire_owned() {
                connection.was_used.store(true, Ordering::Relaxed);
                return StreamSearch::Found(connection.clone(), permit);
            }
        }
        if has_waited && known.open.is_empty() {
            return StreamSearch::Closed;
        }
        let opening = known.opening.as_ref().and_then(WeakShared::upgrade);
        let opening = opening.unwrap_or_else(|| self.clone().add(server.clone()).boxed().shared());
        known.opening = opening.downgrade();
        StreamSearch::Wait(opening)
    }

    async fn add(self, server: OriginServer) -> Result<(), SendError> {
        let opened = Http2Connection::open(&self.dialer, &server).await;
        let mut by_server = self.by_server.lock();
        let known = by_server.entry(server).or_default();
        known.opening = None;
        known.open.push(opened?);
        Ok(())
    }
}

/// The executor for a connection, whose two main tasks take turns.
#[derive(Clone)]
struct ClientExecutor(TaskLock);

impl<F: Future + Send + 'static> hyper::rt::Executor<F> for ClientExecutor {
    fn execute(&self, task: F) {
        if self.0.take_first() {
            tokio::spawn(self.0.around(task));
        } else {
            tokio::spawn(futures::FutureExt::map(task, drop));
        }
    }
}

impl Http2Connection {
    /// Opens a connection, and waits for the origin's limit of streams. Otherwise, a request beyond a low limit would be
    /// refused, or would wait for a stream that never ends.
    async fn open(dialer: &Dialer, server: &OriginServer) -> Result<Self, SendError> {
        let Dialed { stream, reach } = dialer.dial(server, ProxyMode::Tunnel).await?;
        let window =
            u32::try_from(WINDOW_BUFFERS * dialer.buffer_size).unwrap_or(u32::MAX).min(STREAM_WINDOW);
        let lock = TaskLock::default();
        let mut builder = Builder::new(ClientExecutor(lock.clone()));
        builder
            .initial_max_send_streams(0_usize)
            .initial_stream_window_size(window)
            .initial_connection_window_size(2 * u32::from(MAX_STREAMS) * window)
            .max_header_list_size(MAX_HEAD);
        let (sender, mut driver) = builder.handshake::<_, Body>(stream).await.map_err(SendError::unsent)?;
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let [mut pause, longest] = SETTINGS_PAUSES;
        while driver.current_max_send_streams() == 0 {
            if Instant::now() >= deadline {
                let silence = io::Error::new(io::ErrorKind::TimedOut, "the origin does not answer in HTTP/2");
                return Err(SendError::unsent(silence));
            }
            tokio::select! {
                biased;
                _ = &mut driver => return Err(closed()),
                () = sleep(pause) => pause = longest.min(pause * 2),
            }
        }
        let limit = driver.current_max_send_streams().min(MAX_STREAMS.into());
        let streams = Arc::new(Semaphore::new(limit));
        let was_used = Arc::new(AtomicBool::new(true));
        let unused = until_unused(Arc::clone(&streams), limit, Arc::clone(&was_used));
        let driver = lock.around(driver);
        // The end of the driver stops new requests, and the connection closes after its last stream.
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = driver => {}
                () = unused => {}
            }
        });
        Ok(Self { sender, reach, streams, was_used })
    }
}

/// Waits until a connection has no stream, and has got no request for a while.
async fn until_unused(streams: Arc<Semaphore>, limit: usize, was_used: Arc<AtomicBool>) {
    while was_used.swap(false, Ordering::Relaxed) || streams.available_permits() < limit {
        sleep(IDLE_TIMEOUT / 2).await;
    }
}

/// Returns whether the server has said that it has not processed a request (RFC 9113 §8.7). nginx does so for the last requests
/// of each connection.
pub(crate) fn is_refusal(error: &hyper::Error) -> bool {
    remote_cause(error).is_some_and(|cause| {
        cause.reason()
            == Some(if cause.is_go_away() { h2::Reason::NO_ERROR } else { h2::Reason::REFUSED_STREAM })
    })
}

/// Returns whether the origin has read a request and has reset its stream. A refusal does not count, because it shows an origin
/// that takes no requests.
pub(super) fn is_reset(error: &hyper::Error) -> bool {
    remote_cause(error).is_some_and(h2::Error::is_reset) && !is_refusal(error)
}

/// Returns the `RST_STREAM` or `GOAWAY` of the origin that has caused an error.
fn remote_cause(error: &hyper::Error) -> Option<&h2::Error> {
    let cause = std::error::Error::source(error)?.downcast_ref::<h2::Error>()?;
    cause.is_remote().then_some(cause)
}

/// Returns an error that lets the request go to another origin only if its body is still whole.
fn unless_read(error: SendError, replay: &Replay) -> SendError {
    SendError { is_unsent: error.is_unsent && replay.is_untouched(), ..error }
}

fn closed() -> SendError {
    SendError::unsent(io::Error::other("the origin closes new connections, so it may not speak HTTP/2"))
}

/// Moves `Host` to `:authority`, and removes the headers that HTTP/2 forbids (RFC 9113 §8.2.2 and §8.3.1).
fn to_http2(request: &OriginRequest<'_>) -> Result<Parts, SendError> {
    let (mut head, ()) = request.head.to_request(request.url().map_err(SendError::unsent)?).into_parts();
    let host = head.headers.remove(header::HOST).unwrap_or_else(|| request.server.host.clone());
    let mut url = head.uri.into_parts();
    url.authority = Some(Authority::try_from(host.as_bytes()).map_err(SendError::unsent)?);
    head.uri = Uri::from_parts(url).map_err(SendError::unsent)?;
    head.version = Version::HTTP_2;
    let takes_trailers =
        fields::items(&head.headers, header::TE).any(|item| item.eq_ignore_ascii_case(b"trailers"));
    fields::remove_hop_by_hop_except(&mut head.headers, &[header::TRAILER], |_, _| false);
    if takes_trailers {
        head.headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
    Ok(head)
}
