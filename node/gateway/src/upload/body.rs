//! The body of an upload, checked against the limits as it arrives.

use std::pin::pin;
use std::time::{Duration, Instant};

use axum::body::Body;
use bytes::Bytes as Buf;
use http::{HeaderValue, StatusCode, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use pop_server::HttpError;
use pop_units::ByteCount;
use tokio::time::{sleep, timeout};

use crate::admission::{UploadLimiter, UploadPermit};

/// The maximum number of bytes of a rejected body that are read and discarded, so that the client can read the
/// response.
const MAX_DISCARDED: ByteCount = ByteCount::new(64 << 20);
/// The time limit for reading a rejected body.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The size of the largest form.
const MAX_FORM: ByteCount = ByteCount::new(2 << 20);

/// The limits on the size and the duration of an upload's body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BodyLimits {
    pub(crate) max_size: ByteCount,
    /// The maximum time between two pieces of data.
    pub(crate) stall_timeout: Duration,
    /// The time by which the whole body has to arrive.
    pub(crate) deadline: Instant,
}

/// The body of an upload request, which fails if it exceeds its limits.
#[derive(Debug)]
pub(crate) struct UploadBody {
    body: Body,
    limits: BodyLimits,
    /// Whether the client is waiting for `100 Continue`, which is sent when the body is first read.
    awaits_continue: bool,
    received: ByteCount,
}

impl UploadBody {
    pub(crate) fn new(body: Body, awaits_continue: bool, limits: BodyLimits) -> Self {
        Self { body, limits, awaits_continue, received: ByteCount::ZERO }
    }

    /// Returns the next piece and counts it toward the quota; `None` at the end. Cancel safe.
    ///
    /// # Errors
    /// A limit is exceeded, or the connection is lost.
    pub(crate) async fn next(&mut self, permit: &mut UploadPermit) -> Result<Option<Buf>, HttpError> {
        self.awaits_continue = false;
        loop {
            let remaining = self.limits.deadline.saturating_duration_since(Instant::now());
            let frame = timeout(self.limits.stall_timeout.min(remaining), self.body.frame()).await;
            let Some(frame) = frame.map_err(|_| body_timeout_error())? else { return Ok(None) };
            // This error appears only in the log, because the connection is lost.
            let frame =
                frame.map_err(|error| HttpError::bad_request(format!("the body is incomplete: {error}")))?;
            // Trailers are ignored.
            let Ok(data) = frame.into_data() else { continue };
            if data.is_empty() {
                continue;
            }
            self.received = self.received.saturating_add(ByteCount::of(&data));
            if self.received > self.limits.max_size {
                return Err(body_too_large_error(self.limits.max_size));
            }
            permit.add_received(ByteCount::of(&data), Instant::now())?;
            return Ok(Some(data));
        }
    }

    /// Returns the whole body of a form, which is no upload and counts toward no quota.
    ///
    /// # Errors
    /// It is too large or too slow, or the connection is lost.
    pub(crate) async fn read_form(&mut self) -> Result<Vec<u8>, HttpError> {
        self.awaits_continue = false;
        let whole = Limited::new(&mut self.body, MAX_FORM.as_usize()).collect();
        match timeout(self.limits.stall_timeout, whole).await.map_err(|_| body_timeout_error())? {
            Ok(whole) => Ok(whole.to_bytes().into()),
            Err(error) if error.is::<LengthLimitError>() => {
                Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, format!("a form has at most {MAX_FORM}")))
            }
            Err(error) => Err(HttpError::bad_request(format!("the body is incomplete: {error}"))),
        }
    }

    /// Reads and discards the rest of a rejected body in the background, up to a limit.
    ///
    /// Closing a connection with unread input resets it, and the client might lose the response. A client that is
    /// waiting for `100 Continue` sends nothing, and reading would ask it to send the body.
    pub(crate) fn discard_rest(self, admission: &UploadLimiter) {
        let mut body = self.body;
        if self.awaits_continue || http_body::Body::is_end_stream(&body) {
            return;
        }
        admission.discarding.spawn(async move {
            let discard = async {
                let mut remaining = MAX_DISCARDED;
                while let Some(Ok(frame)) = body.frame().await {
                    let size = frame.data_ref().map_or(ByteCount::ZERO, |data| ByteCount::of(data));
                    remaining = remaining.saturating_sub(size);
                    if remaining.is_zero() {
                        break;
                    }
                }
            };
            let (discard, end) = (pin!(discard), pin!(sleep(DISCARD_TIMEOUT)));
            futures::future::select(discard, end).await;
        });
    }
}

/// Returns the error for a body that exceeds the size limit.
pub(crate) fn body_too_large_error(max_size: ByteCount) -> HttpError {
    let message = format!("the upload is larger than {max_size}");
    let error = HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, message);
    error.with_hint("add it with `pop put`, or send it in several uploads")
}

/// Returns the error for a body that did not arrive in time (408).
fn body_timeout_error() -> HttpError {
    let error = HttpError::new(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time");
    error.with_header(header::CONNECTION, HeaderValue::from_static("close"))
}
