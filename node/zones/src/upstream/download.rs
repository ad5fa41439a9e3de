//! The body of a response from the origin or a member, with a deadline and a check of its length.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, stream};
use http::{HeaderMap, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body as _, Frame};
use pop_server::hosts::Body;
use pop_server::{DenialScreen, DeniedFile, ScreenedFile};
use pop_units::ByteCount;
use pop_web_rules::BodyKey;
use tokio::time::{Instant, timeout_at};

use crate::buffer::held::HeldQueue;
use crate::failure::{Failure, UnconfirmedEnd};
use crate::limits::burst_queue::BurstPermit;
use crate::limits::fair_limiter::PermitGuard;
use crate::origin::RequestBody;
use crate::zone::ActiveZone;
use crate::zone::state::BodyFlow;

/// The pause in a body after which a probe shows whether all bodies of its origin stall.
const LONG_PAUSE: Duration = Duration::from_secs(5);

/// A body that is being received.
pub(crate) struct Download {
    body: Body,
    /// The number of bytes that `body` has yet to return, if it is declared.
    pub(crate) expected: Option<u64>,
    /// Bytes that were read and put back.
    unread: Bytes,
    /// The number of bytes that are dropped first.
    skipped: u64,
    /// The number of bytes after which the rest is ignored.
    wanted: u64,
    /// The key with which the bytes are encrypted, and the offset of the next one that `body` returns.
    cipher: Option<(BodyKey, u64)>,
    trailers: Option<HeaderMap>,
    silence: Duration,
    /// The body of the request. An origin that still takes it is not silent.
    pub(crate) upload: RequestBody,
    /// Whether pauses are normal, as in an event stream.
    is_stream: bool,
    pub(crate) end: BodyEnd,
    sender: BodySender,
    /// Ends the turn of the request in its budget when it is dropped.
    pub(crate) budget_turn: Option<tokio::sync::oneshot::Sender<()>>,
}

/// What is known about the end of a body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum BodyEnd {
    /// An [`UnconfirmedEnd`] is a failure, if the body can have one.
    #[default]
    Strict,
    /// An [`UnconfirmedEnd`] would be its end, here or on the member that sends it.
    Open,
    /// It has had one, so clients get it, but it is not stored.
    Unconfirmed,
}

/// The origin or the member that sends a body.
pub(crate) struct BodySender {
    pub(crate) zone: Arc<ActiveZone>,
    /// `None` for the origin.
    pub(crate) member: Option<u32>,
    /// The permit of the request, which counts while the body arrives at the pace of its sender.
    pub(crate) permit: Option<PermitGuard>,
    pub(crate) burst_permit: Option<Arc<BurstPermit>>,
}

impl Download {
    pub(crate) fn new(
        body: Body,
        expected: Option<u64>,
        silence: Duration,
        is_stream: bool,
        sender: BodySender,
    ) -> Self {
        // A stream is quiet most of the time, and thousands of them begin after a restart.
        if let Some(permit) = sender.burst_permit.as_ref().filter(|_| is_stream) {
            permit.release();
        }
        Self {
            body,
            expected,
            unread: Bytes::new(),
            skipped: 0,
            wanted: u64::MAX,
            cipher: None,
            trailers: None,
            silence,
            upload: RequestBody::default(),
            is_stream,
            end: BodyEnd::Strict,
            sender,
            budget_turn: None,
        }
    }

    /// Encrypts all that has not been returned, if there is a key. `offset` is that of its first byte in the whole body.
    pub(crate) fn encrypt(&mut self, key: Option<BodyKey>, offset: u64) {
        if let Some(key) = key {
            self.unread = key.apply(offset, &self.unread);
            self.cipher = Some((key, offset.saturating_add(ByteCount::of(&self.unread).get())));
        }
    }

    /// Passes a body that is still unread through a screen.
    pub(super) async fn screen(
        &mut self,
        screen: &DenialScreen,
        file: ScreenedFile,
        held: HeldQueue,
    ) -> Result<(), Failure> {
        if !self.body.is_end_stream() {
            self.body = screen.screen(file, std::mem::take(&mut self.body), held).await?;
        }
        Ok(())
    }

    /// Replaces a body that was read to its end.
    pub(crate) fn replace(&mut self, data: Bytes) {
        self.expected = Some(ByteCount::of(&data).get());
        self.body = Body::from(data);
    }

    /// Returns the whole body if it has at most `limit` bytes and arrives in time. Otherwise it stays unread.
    pub(crate) async fn read_whole(
        &mut self,
        limit: u64,
        deadline: Instant,
    ) -> Result<Option<Bytes>, Failure> {
        let mut data = Vec::with_capacity(ByteCount::new(self.expected.unwrap_or(0).min(limit)).as_usize());
        while ByteCount::of(&data).get() <= limit {
            let Ok(next) = timeout_at(deadline, self.next(limit)).await else { break };
            let Some(next) = next? else { return Ok(Some(data.into_boxed_slice().into())) };
            data.extend_from_slice(&next);
        }
        self.unread(data.into());
        Ok(None)
    }

    /// Drops the next `skipped` bytes, and ends after `wanted` further ones.
    pub(crate) fn narrow(mut self, skipped: u64, wanted: u64) -> Self {
        (self.skipped, self.wanted) = (self.skipped.saturating_add(skipped), wanted);
        self
    }

    /// Returns the number of bytes that have not been returned, if it is declared.
    pub(crate) fn size(&self) -> Option<u64> {
        self.expected.map(|expected| expected + self.unread_size())
    }

    /// Returns the number of bytes that were put back.
    pub(crate) fn unread_size(&self) -> u64 {
        ByteCount::of(&self.unread).get()
    }

    /// Puts back the last bytes that were read.
    pub(crate) fn unread(&mut self, data: Bytes) {
        self.wanted = self.wanted.saturating_add(ByteCount::of(&data).get());
        self.unread = if self.unread.is_empty() { data } else { [data, self.unread.clone()].concat().into() };
    }

    /// Returns from one to `limit` bytes, or `None` at the end. Cancel safe.
    pub(crate) async fn next(&mut self, limit: u64) -> Result<Option<Bytes>, Failure> {
        while self.wanted > 0 {
            self.skipped -= ByteCount::of(&take(&mut self.unread, self.skipped)).get();
            if !self.unread.is_empty() {
                let data = take(&mut self.unread, limit.min(self.wanted));
                self.wanted -= ByteCount::of(&data).get();
                return Ok(Some(data));
            }
            let received = self.receive().await.map_err(|failure| self.sender.on_failure(failure))?;
            if (received.is_none() || self.expected == Some(0)) && self.sender.member.is_none() {
                self.sender.zone.state.cuts_in_a_row.store(0, Ordering::Relaxed);
                *self.sender.zone.state.bodies.lock() = BodyFlow::Normal;
            }
            let Some(data) = received else { break };
            self.unread = data;
        }
        Ok(None)
    }

    /// Releases the zone's permit, because a client sets the pace from here on.
    pub(crate) fn release_permit(&self) {
        if let Some(permit) = &self.sender.permit {
            permit.release();
        }
    }

    /// Returns the rest as the body for a client, with its trailers.
    pub(crate) fn into_body(mut self) -> Body {
        self.release_permit();
        // A gRPC client takes the status from the head only if the response ends with it.
        let is_over = self.body.is_end_stream() && self.trailers.is_none();
        let may_have_trailers = !is_over && self.sender.member.is_none() && self.sender.zone.policy.http2;
        let has_ended = self.expected.map_or(is_over, |rest| rest == 0 && !may_have_trailers);
        if has_ended && self.unread.is_empty() {
            return Body::empty();
        }
        // Most bodies arrive with their head. Such a one needs no deadline, and ends with its only frame.
        if self.expected.is_some_and(|rest| rest > 0) {
            match self.next(u64::MAX).now_or_never() {
                Some(Ok(Some(data))) if self.is_drained() => return data.into(),
                Some(Ok(Some(data))) => self.unread(data),
                Some(Err(failure)) => return Body::from_stream(stream::iter([Err::<Bytes, _>(failure)])),
                Some(Ok(None)) => self.wanted = 0,
                None => {}
            }
        }
        let frames = stream::try_unfold(Some(self), |download| async move {
            let Some(mut download) = download else { return Ok::<_, Failure>(None) };
            Ok(match download.next(u64::MAX).await? {
                Some(data) => Some((Frame::data(data), Some(download))),
                None => download.trailers.map(|trailers| (Frame::trailers(trailers), None)),
            })
        });
        Body::new(StreamBody::new(frames))
    }

    /// Returns whether the declared bytes were returned, and no trailers can follow.
    fn is_drained(&self) -> bool {
        self.expected == Some(0)
            && self.unread.is_empty()
            && self.trailers.is_none()
            && self.body.is_end_stream()
    }

    async fn receive(&mut self) -> Result<Option<Bytes>, Failure> {
        let pause = if self.is_stream { self.silence } else { self.silence.min(LONG_PAUSE) };
        let early = self.upload.while_active(pause, self.body.frame()).await;
        let frame = match early {
            Some(frame) => frame,
            None if pause == self.silence => return Err(Failure::TimedOut),
            None => {
                self.sender.on_pause();
                let rest = self.silence.saturating_sub(pause);
                self.upload.while_active(rest, self.body.frame()).await.ok_or(Failure::TimedOut)?
            }
        };
        let frame = match frame.transpose() {
            Ok(frame) => frame,
            Err(error) if self.end == BodyEnd::Open && find_cause::<UnconfirmedEnd>(&error).is_some() => {
                self.end = BodyEnd::Unconfirmed;
                self.body = Body::empty();
                None
            }
            Err(error) => return Err(to_failure(&error)),
        };
        let Some(frame) = frame else {
            return if self.expected.unwrap_or(0) == 0 { Ok(None) } else { Err(Failure::WrongLength) };
        };
        let data = frame.into_data().unwrap_or_else(|frame| {
            self.trailers = frame.into_trailers().ok();
            // A client with HTTP/2 would reset the stream.
            self.trailers.iter_mut().for_each(|trailers| _ = trailers.remove(header::CONTENT_LENGTH));
            Bytes::new()
        });
        if self.sender.member.is_none() {
            let counters = &self.sender.zone.counters;
            counters
                .count_origin(|counts| counts.fetched = counts.fetched.saturating_add(ByteCount::of(&data)));
        }
        if let Some(expected) = &mut self.expected {
            *expected = expected.checked_sub(ByteCount::of(&data).get()).ok_or(Failure::WrongLength)?;
        }
        let Some((key, offset)) = &mut self.cipher else { return Ok(Some(data)) };
        let start = std::mem::replace(offset, offset.saturating_add(ByteCount::of(&data).get()));
        Ok(Some(key.apply(start, &data)))
    }
}

impl BodySender {
    /// Notes a long pause in a body, if a probe can ask its origin for another.
    fn on_pause(&self) {
        let mut bodies = self.zone.state.bodies.lock();
        if self.member.is_none() && self.zone.behaviour.is_proxy && *bodies == BodyFlow::Normal {
            *bodies = BodyFlow::Paused;
        }
    }

    /// Counts the failure of a body, and returns it. After that of a member, another source is worth a try, as after a cut.
    fn on_failure(&self, failure: Failure) -> Failure {
        if matches!(failure, Failure::Denied { .. }) {
            return failure;
        }
        let Some(member) = self.member else {
            self.zone.counters.count_origin(|counts| counts.origin_errors += 1);
            self.zone.state.cuts_in_a_row.fetch_add(1, Ordering::Relaxed);
            return failure;
        };
        self.zone.pause_member(member);
        Failure::WrongLength
    }
}

/// Returns the failure for the error of a body.
fn to_failure(error: &(dyn Error + 'static)) -> Failure {
    if let Some(denied) = find_cause::<DeniedFile>(error) {
        return (*denied).into();
    }
    if find_cause(error) == Some(&Failure::WrongDigest) { Failure::WrongDigest } else { Failure::WrongLength }
}

/// Returns the cause of a body's error that has a type. Each body around the one that has failed wraps its error once more.
fn find_cause<'a, E: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a E> {
    std::iter::successors(Some(error), |&error| error.source()).find_map(|cause| cause.downcast_ref())
}

/// Removes and returns at most `limit` bytes from the front.
fn take(data: &mut Bytes, limit: u64) -> Bytes {
    data.split_to(data.len().min(ByteCount::new(limit).as_usize()))
}

#[cfg(test)]
mod tests {
    use pop_task::limiter::GuardedBody;

    use super::*;

    #[tokio::test]
    async fn a_wrong_digest_is_recognized_through_the_guard_of_a_pool() {
        for (cause, expected) in
            [(Failure::WrongDigest, Failure::WrongDigest), (Failure::Busy, Failure::WrongLength)]
        {
            let body = Body::from_stream(stream::iter([Err::<Bytes, _>(cause)]));
            let error = Body::new(GuardedBody::new(body, ())).frame().await.unwrap().unwrap_err();
            assert_eq!(to_failure(&error), expected);
        }
    }
}
