//! The body of a request that can be sent again, because an HTTP/2 origin may refuse a request after parts of it are written.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame};
use parking_lot::Mutex;
use pop_gateway::hosts::Body;

/// The number of bytes that are kept. A refusal arrives within a round trip, in which the origin's window lets less pass.
const MAX_KEPT: usize = 1 << 20;

type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// A body with a copy of what its current attempt has read. Dropping it ends the copy.
pub(super) struct Replay(Arc<Mutex<Recording>>);

struct Recording {
    source: Body,
    has_ended: bool,
    attempt: usize,
    /// The frames of earlier attempts that the current one has yet to read.
    ahead: VecDeque<Frame<Bytes>>,
    /// The frames that it has read, unless there are too many or the source has failed.
    read: Option<Vec<Frame<Bytes>>>,
    size: usize,
}

struct AttemptBody {
    recording: Arc<Mutex<Recording>>,
    attempt: usize,
}

impl Replay {
    pub(super) fn new(source: Body) -> Self {
        let read = Some(Vec::new());
        let recording =
            Recording { source, has_ended: false, attempt: 0, ahead: VecDeque::new(), read, size: 0 };
        Self(Arc::new(Mutex::new(recording)))
    }

    /// Returns the body from its start, unless that is lost. The bodies of earlier attempts fail from now on.
    pub(super) fn attempt(&self) -> Option<Body> {
        let mut recording = self.0.lock();
        let read = std::mem::take(recording.read.as_mut()?);
        for frame in read.into_iter().rev() {
            recording.ahead.push_front(frame);
        }
        recording.size = 0;
        recording.attempt += 1;
        Some(Body::new(AttemptBody { recording: Arc::clone(&self.0), attempt: recording.attempt }))
    }

    /// Returns whether no attempt has read anything from the source.
    pub(super) fn is_untouched(&self) -> bool {
        let recording = self.0.lock();
        recording.ahead.is_empty() && recording.read.as_ref().is_some_and(Vec::is_empty)
    }
}

impl Drop for Replay {
    fn drop(&mut self) {
        self.0.lock().read = None;
    }
}

impl Recording {
    fn keep(&mut self, frame: &Frame<Bytes>) {
        // Each frame counts, so that empty ones are bounded too.
        self.size =
            self.size.saturating_add(size_of::<Frame<Bytes>>() + frame.data_ref().map_or(0, Bytes::len));
        let Some(read) = self.read.as_mut().filter(|_| self.size <= MAX_KEPT) else {
            self.read = None;
            return;
        };
        read.extend(frame.data_ref().cloned().map(Frame::data));
        read.extend(frame.trailers_ref().cloned().map(Frame::trailers));
    }
}

impl HttpBody for AttemptBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut recording = self.recording.lock();
        // Otherwise, this attempt would take frames and wake-ups from the next.
        if recording.attempt != self.attempt {
            return Poll::Ready(Some(Err("the request is sent again".into())));
        }
        let next = match recording.ahead.pop_front() {
            Some(frame) => Some(Ok(frame)),
            None if recording.has_ended => None,
            None => ready!(Pin::new(&mut recording.source).poll_frame(context)),
        };
        match &next {
            Some(Ok(frame)) => recording.keep(frame),
            Some(Err(_)) => recording.read = None,
            None => recording.has_ended = true,
        }
        Poll::Ready(next.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        let recording = self.recording.lock();
        recording.attempt == self.attempt
            && recording.ahead.is_empty()
            && (recording.has_ended || recording.source.is_end_stream())
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use http_body_util::BodyExt;

    use super::*;

    fn body(parts: [Vec<u8>; 2]) -> Body {
        Body::from_stream(stream::iter(parts.map(Ok::<_, BodyError>)))
    }

    #[tokio::test]
    async fn each_attempt_gets_the_whole_body_and_ends_the_one_before() {
        let replay = Replay::new(body([b"one".to_vec(), b"two".to_vec()]));
        let mut first = replay.attempt().unwrap();
        first.frame().await.unwrap().unwrap();
        for _ in 0..2 {
            assert_eq!(replay.attempt().unwrap().collect().await.unwrap().to_bytes(), "onetwo");
        }
        assert!(first.frame().await.unwrap().is_err());
    }

    #[tokio::test]
    async fn a_large_body_is_sent_once() {
        let replay = Replay::new(body([vec![0; MAX_KEPT], vec![1]]));
        assert_eq!(replay.attempt().unwrap().collect().await.unwrap().to_bytes().len(), MAX_KEPT + 1);
        assert!(replay.attempt().is_none());
    }
}
