//! The part of a session that applies a [`SendLimit`] to its streams.

use std::task::{Context, Poll};
use std::time::Instant;

use super::{Session, wait, wake};
use crate::muxer::header::{FrameHeader, FrameKind, SYN, StreamId};
use crate::muxer::send_limit::SendLimit;
use crate::paced_peers::LineCapacity;

impl Session {
    /// Returns whether the bytes on their way are limited.
    pub(in crate::muxer) const fn is_paced(&self) -> bool {
        self.send_limit.is_some()
    }

    /// Limits the bytes on their way from now on.
    pub(in crate::muxer) fn start_pacing(&mut self, capacity: LineCapacity, now: Instant) {
        self.send_limit = Some(SendLimit::new(now));
        self.capacity = Some(capacity);
    }

    /// Returns how many of `size` bytes a stream may send now, or waits for the answer to a ping.
    pub(in crate::muxer) fn poll_room(
        &mut self,
        id: StreamId,
        size: usize,
        context: &Context<'_>,
        now: Instant,
    ) -> Poll<usize> {
        // A write to a closed stream must fail at once.
        let stream = self.streams.get_mut(&id).filter(|stream| !stream.is_send_closed && !self.is_closed);
        let (Some(limit), Some(stream)) = (&mut self.send_limit, stream) else { return Poll::Ready(size) };
        match limit.room(&mut stream.burst, now) {
            0 => wait(&mut stream.writer, context),
            room => Poll::Ready(size.min(room)),
        }
    }

    /// Records a data frame that is sent or queued. Returns whether a ping was queued behind it.
    pub(in crate::muxer) fn on_sent(&mut self, header: FrameHeader, now: Instant) -> bool {
        if let (Some(limit), Some(stream)) = (&mut self.send_limit, self.streams.get_mut(&header.stream)) {
            limit.on_sent(&mut stream.burst, header.size(), now);
        }
        self.queue_ping(now)
    }

    /// Handles the answer to a ping. Returns false if it is not for the limit.
    pub(super) fn on_limit_pong(&mut self, header: FrameHeader, now: Instant) -> bool {
        if !self.send_limit.as_mut().is_some_and(|limit| limit.on_pong(header.length, now)) {
            return false;
        }
        if let (Some(capacity), Some(limit)) = (&self.capacity, &self.send_limit) {
            capacity.set(limit.get());
        }
        // The limit may have become less than the bytes without a ping.
        self.queue_ping(now);
        self.streams.values_mut().for_each(|stream| wake(&mut stream.writer));
        true
    }

    fn queue_ping(&mut self, now: Instant) -> bool {
        let Some(length) = self.send_limit.as_mut().and_then(|limit| limit.start_ping(now)) else {
            return false;
        };
        self.queued
            .push_back((FrameHeader { length, ..FrameHeader::new(FrameKind::Ping, SYN, 0, 0) }, Vec::new()));
        true
    }
}
