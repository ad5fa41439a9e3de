//! The reasons why a request gets no response from the cache or the origin.

use http::{HeaderValue, Response, StatusCode, header};
use pop_server::hosts::Body;
use pop_server::{Declined, DeniedFile, RefusedAtLimit, text_error};

/// The `Retry-After` value for a request that a zone has rejected, in seconds.
const RETRY_AFTER: u64 = 5;

/// The reason why a response or its body is missing. Clients see the message, so it does not name the origin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    #[error("the origin cannot be reached, or sent no valid response")]
    Unreachable,
    #[error("the origin did not answer in time")]
    TimedOut,
    #[error("the response of the origin is shorter or longer than it has declared")]
    WrongLength,
    #[error("the origin sent content that does not match its digest")]
    WrongDigest,
    #[error("the origin sent a range that was not requested")]
    WrongRange,
    /// An error for which a stale response is served.
    #[error("the origin answered with {0}")]
    Status(StatusCode),
    /// The entry is useless, but a new request can work.
    #[error("the file has changed at the origin, or was evicted while it was sent")]
    Gone,
    #[error("the request runs in a circle: the origin of this zone leads back to it")]
    Loop,
    #[error("the path leaves the zone")]
    Path,
    #[error("this zone waits for too many responses, or the node is stopping")]
    Busy,
    #[error("the origin has not answered the last requests")]
    Silent,
    #[error("the monthly traffic cap of this node is reached")]
    TrafficCap,
    #[error("this site is busy; try again later")]
    OverBudget { is_for_page: bool },
    #[error("{why}")]
    Denied { status: StatusCode, why: String },
}

/// The error of a body that only the end of its connection delimits, if TLS has not confirmed that end. Clients take such a body
/// as whole. A cache must not, because the origin may have crashed (RFC 9112 §9.8).
#[derive(Debug, thiserror::Error)]
#[error("the origin has closed its connection without close_notify")]
pub(crate) struct UnconfirmedEnd;

/// An extension of a response whose body may turn out to have an [`UnconfirmedEnd`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenEnd;

impl Failure {
    /// Returns the response for the client.
    pub(crate) fn to_response(&self) -> Response<Body> {
        let status = match self {
            Self::Unreachable | Self::WrongLength | Self::WrongDigest | Self::WrongRange | Self::Gone => {
                StatusCode::BAD_GATEWAY
            }
            Self::TimedOut => StatusCode::GATEWAY_TIMEOUT,
            Self::Loop => StatusCode::LOOP_DETECTED,
            Self::Path => StatusCode::BAD_REQUEST,
            Self::Busy | Self::Silent | Self::TrafficCap | Self::OverBudget { .. } => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::Status(status) | Self::Denied { status, .. } => *status,
        };
        let is_rejected = matches!(self, Self::Busy | Self::Silent | Self::OverBudget { .. });
        let mut response = text_error(status, self.to_string(), is_rejected.then_some(RETRY_AFTER));
        if matches!(self, Self::Busy) {
            response.extensions_mut().insert(RefusedAtLimit);
        }
        if let Self::OverBudget { is_for_page } = self {
            response.extensions_mut().insert(Declined::Budget);
            if *is_for_page {
                crate::access::challenge::add_page(&mut response, pop_task::unix_seconds());
            }
        }
        let headers = response.headers_mut();
        if matches!(self, Self::Denied { status: StatusCode::METHOD_NOT_ALLOWED, .. }) {
            headers.insert(header::ALLOW, HeaderValue::from_static("GET, HEAD, OPTIONS"));
        }
        if is_rejected {
            // The idle connections of all rejected clients would use up those of the gateway.
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

impl From<pop_task::PoolClosed> for Failure {
    fn from(_: pop_task::PoolClosed) -> Self {
        Self::Busy
    }
}

impl From<DeniedFile> for Failure {
    fn from(denied: DeniedFile) -> Self {
        Self::Denied { status: StatusCode::GONE, why: denied.to_string() }
    }
}
