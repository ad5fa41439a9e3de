//! One request to one origin, with its deadline.

use std::error::Error;
use std::io;
use std::pin::pin;
use std::time::Duration;

use http::{Request, Response, StatusCode, header};
use parking_lot::Mutex;
use pop_rpc::OriginCause;
use pop_server::hosts::Body;
use tokio::time::{Instant, timeout_at};

use super::dialer::SendError;
use super::http2;
use super::pool::ConnectionPool;
use super::request::OriginRequest;
use super::request_body::RequestBody;
use super::tls::RefusedCertificate;
use crate::failure::Failure;
use crate::request::head::Head;
use crate::zone::server::OriginServer;
use crate::zone::state::ZoneState;

/// How long interim responses can prolong the wait for the final one. It is the longest timeout of a zone.
pub(crate) const MAX_INTERIM_TIME: Duration = Duration::from_secs(3600);

/// How a request waits for its response.
#[derive(Clone, Copy)]
pub(super) struct Patience<'a> {
    pub(super) started: Instant,
    /// The time after its last byte or an interim response.
    pub(super) silence: Duration,
    /// Whether it may be sent again if its connection fails.
    pub(super) may_repeat: bool,
    /// The zone whose [`ZoneState::last_interim`] it sets.
    pub(super) zone: Option<&'a ZoneState>,
}

/// The reason why an origin has sent no response.
pub(crate) struct NoResponse {
    pub(crate) failure: Failure,
    pub(crate) cause: OriginCause,
    /// The details, for the operator.
    pub(crate) message: String,
    /// Whether the origin cannot have got any of the request.
    pub(crate) is_unsent: bool,
    /// Whether nothing listens at its address.
    pub(crate) is_refused: bool,
    /// Whether the origin has read the request and has reset its HTTP/2 stream.
    pub(crate) is_reset: bool,
}

impl NoResponse {
    /// Returns the error for a request that the origin may have got.
    pub(crate) fn new(cause: OriginCause, message: impl Into<String>) -> Self {
        Self {
            failure: Failure::Unreachable,
            cause,
            message: message.into(),
            is_unsent: false,
            is_refused: false,
            is_reset: false,
        }
    }

    /// Returns the error for a response that is of no use to a mirror.
    pub(crate) fn of_mirror(message: impl Into<String>) -> Self {
        Self::new(OriginCause::MirrorOrigin, message)
    }
}

/// Sends a request with a whole URL, and waits for at most `silence` after its last byte or an interim response.
pub(crate) async fn exchange_at_url(
    client: &ConnectionPool,
    request: &Request<()>,
    body: &RequestBody,
    may_repeat: bool,
    silence: Duration,
) -> Result<Response<Body>, NoResponse> {
    let server = server_of(request)?;
    let head = Head::of(request);
    let patience = Patience { started: Instant::now(), silence, may_repeat, zone: None };
    Box::pin(exchange(client, OriginRequest::of(request, &head, &server), body, patience)).await
}

/// Returns the server of a request with a whole URL.
pub(super) fn server_of(request: &Request<()>) -> Result<OriginServer, NoResponse> {
    OriginServer::of(request).ok_or_else(|| to_no_response(&SendError::unsent("the URL is not one of HTTP")))
}

/// Sends a request, and waits for the head of its response.
pub(super) async fn exchange(
    client: &ConnectionPool,
    request: OriginRequest<'_>,
    body: &RequestBody,
    Patience { started, silence, mut may_repeat, zone }: Patience<'_>,
) -> Result<Response<Body>, NoResponse> {
    let interim = Mutex::new(started);
    let on_interim = || {
        let now = Instant::now();
        *interim.lock() = now;
        if let Some(zone) = zone {
            *zone.last_interim.lock() = Some(now);
        }
    };
    let last_activity = || {
        let sent = body.active_since(started);
        Instant::clamp(*interim.lock(), sent, sent + MAX_INTERIM_TIME)
    };
    let mut response = pin!(async {
        loop {
            match client.send(&request, body, may_repeat, &on_interim).await {
                // The origin may have closed a connection of the pool while the request was on its way.
                Err(error) if may_repeat && !error.is_unsent => may_repeat = false,
                result => return result,
            }
        }
    });
    let is_final = |status: StatusCode| {
        !status.is_informational()
            || (status == StatusCode::SWITCHING_PROTOCOLS && request.head.get(&header::UPGRADE).is_some())
    };
    loop {
        let since = last_activity();
        return match timeout_at(since + silence, &mut response).await {
            Ok(Ok(response)) if is_final(response.status()) => Ok(response),
            Ok(Ok(response)) => {
                Err(NoResponse::new(OriginCause::Other, format!("unexpected status {}", response.status())))
            }
            Ok(Err(error)) => Err(to_no_response(&error)),
            Err(_) if last_activity() == since => {
                let message = format!("no response within {} s", silence.as_secs());
                Err(NoResponse {
                    failure: Failure::TimedOut,
                    ..NoResponse::new(OriginCause::Unreachable, message)
                })
            }
            Err(_) => continue,
        };
    }
}

pub(super) fn to_no_response(error: &SendError) -> NoResponse {
    let reason: &(dyn Error + 'static) = &*error.reason;
    let mut sources = std::iter::successors(Some(reason), |&error| error.source());
    let kind = sources.find_map(|source| source.downcast_ref().map(io::Error::kind));
    // A Unix socket vanishes with its server.
    let is_refused =
        error.is_unsent && matches!(kind, Some(io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound));
    let failure = match kind {
        Some(io::ErrorKind::TimedOut) => Failure::TimedOut,
        Some(io::ErrorKind::QuotaExceeded) => Failure::TrafficCap,
        _ => Failure::Unreachable,
    };
    let described = match RefusedCertificate::find(reason) {
        Some(refused) => NoResponse::new(OriginCause::UntrustedCertificate, refused.to_string()),
        None => NoResponse::new(OriginCause::Unreachable, pop_task::error_chain(reason)),
    };
    let is_reset = reason.downcast_ref::<hyper::Error>().is_some_and(http2::is_reset);
    NoResponse { failure, is_unsent: error.is_unsent, is_refused, is_reset, ..described }
}
