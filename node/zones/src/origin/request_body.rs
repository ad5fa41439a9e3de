//! The body of a client's request on its way to an origin or a holder.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use http_body_util::StreamBody;
use hyper::body::{Body as HttpBody, Frame};
use parking_lot::Mutex;
use pop_server::hosts::Body;
use pop_units::ByteCount;
use tokio::time::{Instant, timeout, timeout_at};

use super::replay::Replay;
use crate::failure::Failure;
use crate::limits::fair_limiter::FairPermit;
use crate::rules::range::content_length;

/// The size up to which a body is written together with its head. Origins read no more than that at once.
const SMALL_BODY: u64 = 16 << 10;
/// How long the head waits for such a body, which Nagle's algorithm can delay by a round trip.
const SMALL_BODY_WAIT: Duration = Duration::from_millis(250);

type PolledFrame = Poll<Option<Result<Frame<Bytes>, <Body as HttpBody>::Error>>>;

/// The body of a request. Clones share it, so it is still there if a connection could not be opened. The default is empty.
#[derive(Clone, Default)]
pub(crate) struct RequestBody(Option<Arc<Mutex<Sending>>>);

struct Sending {
    body: Body,
    /// The frames that were read ahead, or that a holder has refused. They come before the rest of `body`.
    returned: VecDeque<Frame<Bytes>>,
    /// When the origin has last got something.
    active: Option<Instant>,
    state: BodyState,
    /// The place of the request in the share of its zone. It does not count while the client is awaited, or slow uploads
    /// could use up that share.
    permit: Option<Arc<FairPermit>>,
}

/// The result of the last read from the client.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BodyState {
    Flowing,
    Awaited,
    Failed,
    Ended,
}

impl RequestBody {
    pub(crate) fn new(body: Body) -> Self {
        Self::with_permit(body, None)
    }

    /// Creates a body that suspends a permit while it waits for the client.
    pub(crate) fn with_permit(body: Body, permit: Option<&Arc<FairPermit>>) -> Self {
        Self((!body.is_end_stream()).then(|| {
            let permit = permit.cloned();
            let returned = VecDeque::new();
            Arc::new(Mutex::new(Sending { body, returned, active: None, state: BodyState::Flowing, permit }))
        }))
    }

    /// Waits briefly for a small body, so that one write has the whole request. An origin that answers without reading a later
    /// write resets the connection, which can discard its response. If the future is dropped, the body is incomplete.
    pub(crate) async fn read_ahead_if_small(&self, headers: &HeaderMap) {
        let Some(sending) = &self.0 else { return };
        let Some(length) = content_length(headers).filter(|length| (1..=SMALL_BODY).contains(length)) else {
            return;
        };
        let read = poll_fn(|context| sending.lock().poll_ahead(context, length));
        let _ = timeout(SMALL_BODY_WAIT, read).await;
    }

    /// Ends the attempt that `replay` has recorded, and takes back what it has read. Returns whether the body is whole again.
    pub(crate) fn rewind(&self, replay: &Replay) -> bool {
        let Some(read) = replay.take_read() else { return false };
        let Some(mut sending) = self.0.as_ref().map(|sending| sending.lock()) else { return true };
        for frame in read.into_iter().rev() {
            sending.returned.push_front(frame);
        }
        sending.stop_awaiting();
        true
    }

    /// Returns when the origin has got the last part of the body, or the start of the request if that is later.
    pub(crate) fn active_since(&self, started: Instant) -> Instant {
        self.0.as_ref().and_then(|sending| sending.lock().active).map_or(started, |sent| sent.max(started))
    }

    /// Waits for a future, unless the origin gets no part of the body for `silence`. As cancel safe as the future.
    pub(crate) async fn while_active<F: Future>(&self, silence: Duration, future: F) -> Option<F::Output> {
        let mut future = pin!(future);
        let mut since = Instant::now();
        loop {
            match timeout_at(since + silence, &mut future).await {
                Ok(output) => return Some(output),
                Err(_) if self.active_since(since) == since => return None,
                Err(_) => since = self.active_since(since),
            }
        }
    }

    /// Notes that the origin takes no bytes, so that a timeout is not the client's fault.
    pub(super) fn on_blocked_receiver(&self) {
        if let Some(sending) = &self.0 {
            sending.lock().stop_awaiting();
        }
    }

    /// Returns the failure for the client if a request has failed because the client has cut off its body, or has stalled.
    pub(crate) fn client_failure(&self, failure: &Failure) -> Option<Failure> {
        let status = match self.0.as_ref()?.lock().state {
            BodyState::Failed => StatusCode::BAD_REQUEST,
            BodyState::Awaited if *failure == Failure::TimedOut => StatusCode::REQUEST_TIMEOUT,
            BodyState::Flowing | BodyState::Awaited | BodyState::Ended => return None,
        };
        Some(Failure::Denied { status, why: "the body of the request is incomplete".to_owned() })
    }

    /// Returns whether the client has sent all of it.
    pub(super) fn is_complete(&self) -> bool {
        let Some(sending) = self.0.as_ref().map(|sending| sending.lock()) else { return true };
        sending.state == BodyState::Ended || sending.body.is_end_stream()
    }
}

impl Sending {
    fn stop_awaiting(&mut self) {
        if self.state == BodyState::Awaited {
            self.state = BodyState::Flowing;
        }
    }

    /// Reads until `length` bytes wait in `returned`. An earlier end stays in `body`.
    fn poll_ahead(&mut self, context: &mut Context<'_>, length: u64) -> Poll<()> {
        let size = |frame: &Frame<Bytes>| frame.data_ref().map_or(0, |data| ByteCount::of(data).get());
        let mut read: u64 = self.returned.iter().map(size).sum();
        while read < length {
            match ready!(self.poll_client(context)) {
                Some(Ok(frame)) if frame.is_data() => {
                    read += size(&frame);
                    self.returned.extend((size(&frame) > 0).then_some(frame));
                }
                end => {
                    self.body = Body::new(StreamBody::new(futures::stream::iter(end)));
                    break;
                }
            }
        }
        Poll::Ready(())
    }

    fn poll_client(&mut self, context: &mut Context<'_>) -> PolledFrame {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        match &self.permit {
            Some(permit) if frame.is_pending() => permit.suspend(),
            Some(permit) => permit.resume(),
            None => {}
        }
        frame
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = <Body as HttpBody>::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> PolledFrame {
        let Some(mut sending) = self.0.as_ref().map(|sending| sending.lock()) else {
            return Poll::Ready(None);
        };
        if let Some(frame) = sending.returned.pop_front() {
            sending.active = Some(Instant::now());
            return Poll::Ready(Some(Ok(frame)));
        }
        if sending.state == BodyState::Ended {
            return Poll::Ready(None);
        }
        sending.state = BodyState::Awaited;
        let frame = ready!(sending.poll_client(context));
        sending.active = Some(Instant::now());
        sending.state = match &frame {
            Some(Ok(_)) => BodyState::Flowing,
            Some(Err(_)) => BodyState::Failed,
            None => BodyState::Ended,
        };
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        let Some(sending) = self.0.as_ref().map(|sending| sending.lock()) else { return true };
        sending.returned.is_empty() && sending.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use futures::{FutureExt, StreamExt, stream};
    use http::header;
    use http_body_util::BodyExt;

    use super::*;
    use crate::origin::replay::ReplayBudget;

    #[tokio::test(start_paused = true)]
    async fn only_a_small_and_prompt_body_is_read_ahead() {
        for (length, pause, first) in [(4, 10, "abcd"), (4, 200, "ab"), (SMALL_BODY + 1, 10, "")] {
            let parts = stream::iter([b"ab".to_vec(), b"cd".to_vec()]).then(move |part| async move {
                tokio::time::sleep(Duration::from_millis(pause)).await;
                Ok::<_, io::Error>(part)
            });
            let mut body = RequestBody::new(Body::from_stream(parts));
            body.read_ahead_if_small(&HeaderMap::from_iter([(header::CONTENT_LENGTH, length.into())])).await;
            let mut ready = Vec::new();
            while let Some(Some(frame)) = body.frame().now_or_never() {
                ready.extend(frame.unwrap().into_data().unwrap());
            }
            assert_eq!(ready, first.as_bytes());
            assert_eq!(BodyExt::collect(body).await.unwrap().to_bytes(), "abcd"[first.len()..]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_only_after_a_pause_in_the_upload() {
        let parts = stream::iter(0..10).then(async |_| {
            tokio::time::sleep(Duration::from_secs(2)).await;
            Ok::<_, io::Error>("a")
        });
        let body = RequestBody::new(Body::from_stream(parts));
        tokio::spawn(body.clone().collect());
        let started = Instant::now();
        assert_eq!(body.while_active(Duration::from_secs(3), std::future::pending::<()>()).await, None);
        assert_eq!(started.elapsed().as_secs(), 23);
    }

    #[tokio::test]
    async fn a_small_body_that_breaks_off_stays_the_fault_of_its_client() {
        let parts = [Ok(b"ab".to_vec()), Err(io::Error::other("reset"))];
        let body = RequestBody::new(Body::from_stream(stream::iter(parts)));
        body.read_ahead_if_small(&HeaderMap::from_iter([(header::CONTENT_LENGTH, 4.into())])).await;
        assert!(BodyExt::collect(body.clone()).await.is_err());
        assert!(body.client_failure(&Failure::Unreachable).is_some());
    }

    #[tokio::test]
    async fn a_refused_body_is_whole_again_and_its_attempt_gets_no_more() {
        let parts = [b"one".to_vec(), b"two".to_vec()].map(Ok::<_, io::Error>);
        let body = RequestBody::new(Body::from_stream(stream::iter(parts)));
        let budget = ReplayBudget::default();
        // The third poll finds the end.
        for polls in [0, 1, 3, 1] {
            let (replay, mut refused) = budget.record(Body::new(body.clone()));
            for _ in 0..polls {
                refused.frame().await.transpose().unwrap();
            }
            assert!(body.rewind(&replay));
            assert!(refused.frame().await.unwrap().is_err());
            assert!(!body.is_end_stream());
        }
        assert_eq!(body.collect().await.unwrap().to_bytes(), "onetwo");
    }
}
