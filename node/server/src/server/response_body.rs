//! Outgoing response bodies, which are counted, checked against the declared length, and aborted if they fail.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use axum::BoxError;
use axum::body::Body;
use bytes::Bytes;
use http::{Method, Response, StatusCode, Version, header};
use http_body::{Body as _, Frame, SizeHint};
use pop_os::text::error_chain;
use pop_task::limiter::{Meter, ShapedBody};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::eviction::CountedRequest;
use crate::extensions::Archive;
use crate::headers::{content_length, is_endless};
use crate::metrics::AbortReason;
use crate::server::http2_streams::StreamStats;
use crate::server::metered_stream::ConnectionStats;
use crate::server::metered_stream::request_record::RequestRecord;

/// The maximum number of bytes that are passed to an HTTP/2 stream at once, so that little data is buffered while the
/// client's flow-control window is small.
const MAX_HTTP2_FRAME: usize = 32 * 1024;

/// The body of a response as hyper sends it: checks its length, limits its rate and records how it ends.
pub(super) struct ResponseBody {
    inner: ShapedBody<Body>,
    /// The number of bytes that remain of the declared length.
    remaining: Option<u64>,
    /// The rest of a frame that was too large for an HTTP/2 stream.
    rest: Bytes,
    /// `None` for HTTP/1.
    stream_stats: Option<Arc<StreamStats>>,
    connection_stats: Arc<ConnectionStats>,
    record: Option<Box<RequestRecord>>,
    /// An error that is returned by the next poll. Until then, hyper writes the frames that it already has.
    error: Option<BoxError>,
    is_ended: bool,
    /// The trailers that were found behind the declared length.
    trailers: Option<Frame<Bytes>>,
    /// Whether hyper must not learn the length, because HTTP/1.1 has trailers only after chunks.
    is_chunked: bool,
    /// The shutdown of the server, for the event stream of a GET. That has no end to wait for, and its client connects again.
    stop: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    /// Set for an event stream or an archive, which give way by their own rules.
    _counted: Option<CountedRequest>,
}

/// The properties of a request and its server that determine how the response is sent.
pub(super) struct Delivery<'a> {
    pub(super) method: Method,
    /// Whether the request is HTTP/1.1 with `TE: trailers`.
    pub(super) accepts_trailers: bool,
    pub(super) stop: &'a CancellationToken,
}

/// An error after which the rest of a response cannot be sent.
#[derive(Debug, thiserror::Error)]
pub(super) enum BodyError {
    /// The content could not be read.
    #[error("the content failed")]
    Content(#[source] BoxError),
    /// The body is longer than declared.
    #[error("the body is longer than its declared length")]
    TooLong,
    /// The body is shorter than declared.
    #[error("the body is {missing} bytes shorter than its declared length")]
    TooShort {
        /// The number of missing bytes.
        missing: u64,
    },
}

/// The data of an HTTP/2 frame, which is counted until h2 has sent and dropped it. h2 offers no other way to learn that.
struct BufferedFrame {
    data: Bytes,
    _counted: CountedRequest,
}

impl AsRef<[u8]> for BufferedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

type PollFrame = Poll<Option<Result<Frame<Bytes>, BodyError>>>;

impl ResponseBody {
    /// Wraps the body of a response, and reports to `record` how it ends. `meter` limits its data rate.
    pub(super) fn wrap(
        response: Response<Body>,
        delivery: &Delivery<'_>,
        stream_stats: Option<Arc<StreamStats>>,
        mut record: Box<RequestRecord>,
        meter: Option<Meter>,
    ) -> Response<Self> {
        let status = response.status();
        let has_no_body = delivery.method == Method::HEAD
            || status.is_informational()
            || matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
        let length = content_length(response.headers()).map(pop_units::ByteCount::get);
        let (mut head, body) = response.into_parts();
        // The version of an origin is not that of this hop. hyper lowers it for a client that needs that.
        head.version = Version::HTTP_11;
        let is_chunked =
            delivery.accepts_trailers && !has_no_body && head.headers.contains_key(header::TRAILER);
        // Over HTTP/2, a 204 that announces content is malformed.
        let has_false_length = status == StatusCode::NO_CONTENT && length != Some(0);
        if is_chunked || has_false_length {
            head.headers.remove(header::CONTENT_LENGTH);
        }
        let is_stream = length.is_none() && is_endless(&head.headers, &body);
        // The events after a POST are one answer, which the client cannot ask for again.
        let is_endless = is_stream && delivery.method == Method::GET;
        let counted = if is_stream {
            Some(record.connection_stats().open_streams.enter())
        } else {
            let is_archive = length.is_none() && head.extensions.get::<Archive>().is_some();
            is_archive.then(|| record.connection_stats().archives.enter())
        };
        if is_endless {
            record.connection_stats().endless_responses.fetch_add(1, Ordering::Relaxed);
        }
        // A closed window, or the responses before this one, can keep hyper from ever polling the body.
        if !has_no_body && (stream_stats.is_some() || record.connection_stats().has_unwritten_responses()) {
            record.lend_permits();
        }
        let (inner, remaining) = if has_no_body {
            drop(body);
            record.connection_stats().spans.forget_lost();
            (Body::empty(), None)
        } else {
            (body, length)
        };
        let body = Self {
            inner: ShapedBody::outbound(inner, meter),
            remaining,
            rest: Bytes::new(),
            stream_stats,
            connection_stats: Arc::clone(record.connection_stats()),
            record: Some(record),
            error: None,
            is_ended: false,
            trailers: None,
            is_chunked,
            stop: is_endless.then(|| Box::pin(delivery.stop.clone().cancelled_owned())),
            _counted: counted,
        };
        Response::from_parts(head, body)
    }

    /// Counts response data and passes it to hyper.
    fn send_data(&mut self, mut data: Bytes) -> PollFrame {
        let size = u64::try_from(data.len()).unwrap_or(u64::MAX);
        if let Some(record) = &mut self.record {
            record.add_sent(size);
            if self.remaining != Some(0) && !self.inner.is_end_stream() {
                record.lend_permits();
            }
        }
        match &self.stream_stats {
            Some(stream_stats) => {
                stream_stats.add_sent(size);
                // An event stream gives way by its own rule, and no restart waits for it.
                if self.stop.is_none() {
                    let counted = self.connection_stats.buffered_frames.enter();
                    data = Bytes::from_owner(BufferedFrame { data, _counted: counted });
                }
            }
            None => self.connection_stats.add_unwritten(size),
        }
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    /// Tells the periodic checks that the response waits for the rate limit.
    fn set_throttled(&mut self) {
        if let Some(record) = &mut self.record {
            record.lend_permits();
        }
        match &self.stream_stats {
            Some(stream_stats) => stream_stats.was_throttled.store(true, Ordering::Relaxed),
            None => self.connection_stats.was_throttled.store(true, Ordering::Relaxed),
        }
    }

    /// Checks that the data does not exceed the declared length of the response, and sends it.
    fn check_and_send(&mut self, context: &mut Context<'_>, mut data: Bytes) -> PollFrame {
        if let Some(remaining) = &mut self.remaining {
            let size = u64::try_from(data.len()).unwrap_or(u64::MAX);
            let Some(less) = remaining.checked_sub(size) else { return self.abort(BodyError::TooLong) };
            *remaining = less;
            if less == 0 && self.has_more_data(context) {
                return self.abort(BodyError::TooLong);
            }
        }
        if self.stream_stats.is_some() && data.len() > MAX_HTTP2_FRAME {
            self.rest = data.split_off(MAX_HTTP2_FRAME);
        }
        self.send_data(data)
    }

    /// Returns whether the response has data beyond its declared length. hyper stops polling once it has the declared
    /// number of bytes, so this is the only opportunity to detect it.
    fn has_more_data(&mut self, context: &mut Context<'_>) -> bool {
        if self.inner.is_end_stream() {
            return false;
        }
        match Pin::new(&mut self.inner).poll_frame(context) {
            Poll::Ready(Some(Ok(frame))) if frame.is_trailers() => {
                self.trailers = Some(frame);
                false
            }
            Poll::Ready(Some(Ok(frame))) => frame.data_ref().is_some_and(|more| !more.is_empty()),
            Poll::Ready(Some(Err(_)) | None) => false,
            // Data that waits because of the rate limit counts as remaining.
            Poll::Pending => self.inner.size_hint().lower() > 0,
        }
    }

    /// Aborts the response with an error.
    fn abort(&mut self, error: BodyError) -> PollFrame {
        self.is_ended = true;
        if let Some(record) = self.record.take() {
            tracing::debug!(id = record.id(), error = %error_chain(&error), "response aborted");
            record.abort(AbortReason::Content, &error.to_string());
        }
        Poll::Ready(Some(Err(error)))
    }

    /// Ends the body after its last data, with the trailers if there are any. The record of the response ends when the
    /// data has been written.
    fn finish(&mut self, trailers: Option<Frame<Bytes>>) -> PollFrame {
        if let Some(missing) = self.remaining.filter(|missing| *missing > 0) {
            return self.abort(BodyError::TooShort { missing });
        }
        self.is_ended = true;
        if let Some(record) = self.record.take() {
            record.end_when_written();
        }
        Poll::Ready(trailers.map(Ok))
    }
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> PollFrame {
        if self.is_ended {
            return Poll::Ready(None);
        }
        if let Some(error) = self.error.take() {
            return self.abort(BodyError::Content(error));
        }
        if !self.rest.is_empty() {
            let mut data = std::mem::take(&mut self.rest);
            if data.len() > MAX_HTTP2_FRAME {
                self.rest = data.split_off(MAX_HTTP2_FRAME);
            }
            return self.send_data(data);
        }
        if let Some(trailers) = self.trailers.take() {
            return self.finish(Some(trailers));
        }
        if self.stop.as_mut().is_some_and(|stop| stop.as_mut().poll(context).is_ready()) {
            return self.finish(None);
        }
        match &self.stream_stats {
            Some(stream_stats) => stream_stats.set_waiting_for_content(),
            None if !self.connection_stats.has_write_capacity(context) => return Poll::Pending,
            None => {}
        }
        let polled = Pin::new(&mut self.inner).poll_frame(context);
        if polled.is_pending() && self.inner.is_throttled() {
            self.set_throttled();
        }
        match ready!(polled) {
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => self.check_and_send(context, data),
                Err(trailers) => self.finish(Some(trailers)),
            },
            Some(Err(error)) => {
                // hyper closes the connection as soon as it receives the error, even if it has not written the head
                // yet.
                self.error = Some(error);
                context.waker().wake_by_ref();
                Poll::Pending
            }
            None => self.finish(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.is_ended
            || (self.error.is_none()
                && self.rest.is_empty()
                && self.trailers.is_none()
                && self.remaining.unwrap_or_default() == 0
                && self.inner.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        match self.remaining {
            _ if self.is_chunked => SizeHint::default(),
            Some(remaining) => SizeHint::with_exact(remaining),
            None => self.inner.size_hint(),
        }
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        if self.stop.is_some() {
            self.connection_stats.endless_responses.fetch_sub(1, Ordering::Relaxed);
        }
        let Some(record) = self.record.take() else { return };
        let is_complete = self.error.is_none()
            && self.rest.is_empty()
            && match self.remaining {
                Some(remaining) => remaining == 0,
                None => self.inner.is_end_stream(),
            };
        if is_complete {
            record.end_when_written();
        } else {
            // Dropping the record reports that the response was aborted.
            drop(record);
        }
    }
}
