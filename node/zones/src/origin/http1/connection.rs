//! One HTTP/1.1 connection to an origin, with its buffers. It has no task: the request that uses it polls it.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures::FutureExt;
use hyper_rustls::MaybeHttpsStream;
use hyper_util::rt::TokioIo;
use pop_server::OriginSocket;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::runtime::{self, Handle};
use tokio::task::coop::unconstrained;
use tokio::time::Instant;
use tokio_util::io::poll_read_buf;

use super::wire::response::ResponseHead;
use crate::origin::connection::{OriginConnection, Reach};
use crate::origin::dialer::Dialed;
use crate::rules::fields;
use crate::zone::server::OriginServer;

/// The largest size of a buffer in bytes, on a machine with enough memory.
pub(in crate::origin) const MAX_BUFFER: usize = 64 << 10;
/// The size with which a buffer begins, and which it has between requests.
pub(in crate::origin) const MIN_BUFFER: usize = 8 << 10;
/// How long an unused connection is kept.
pub(in crate::origin) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long before the end of an announced timeout a connection gets its last request, which needs time to arrive.
const MARGIN: Duration = Duration::from_secs(1);
/// How long a connection is taken to stay open if the origin announces no timeout. gunicorn closes one after 2 s.
const JUST_USED: Duration = Duration::from_secs(1);

/// An open connection. Dropping it closes it.
pub(in crate::origin) struct Http1Connection {
    stream: TokioIo<MaybeHttpsStream<TokioIo<OriginConnection>>>,
    /// The bytes that were read and not yet decoded.
    pub(super) input: BytesMut,
    /// The size of the next buffer for them. It doubles whenever a read fills one.
    read_size: usize,
    /// The limit of that size, and that of the output.
    pub(super) buffer_size: usize,
    pub(super) output: Vec<u8>,
    /// The number of its bytes that the stream has taken.
    written: usize,
    pub(super) server: OriginServer,
    /// The runtime that watches its socket. A request on another one wakes a further thread.
    pub(super) home: runtime::Id,
    pub(super) reach: Reach,
    /// When the last response began. The origin's timer can start then, long before a slow client has read the body.
    answered: Option<Instant>,
    /// The timeout in `Keep-Alive` of the last response.
    announced: Option<Duration>,
    /// Whether the origin has said that it keeps the connection, or has answered a second request on it.
    pub(super) is_persistent: bool,
}

impl Http1Connection {
    pub(in crate::origin) fn new(dialed: Dialed, server: OriginServer, buffer_size: usize) -> Box<Self> {
        Box::new(Self {
            stream: TokioIo::new(dialed.stream),
            input: BytesMut::new(),
            read_size: MIN_BUFFER,
            buffer_size,
            output: Vec::new(),
            written: 0,
            server,
            home: Handle::current().id(),
            reach: dialed.reach,
            answered: None,
            announced: None,
            is_persistent: false,
        })
    }

    pub(super) fn has_tls(&self) -> bool {
        matches!(self.stream.inner(), MaybeHttpsStream::Https(_))
    }

    /// Adds bytes to the input, and returns their number. That is zero if the origin has closed the connection.
    pub(super) fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.input.capacity() - self.input.len() < self.read_size / 2 {
            self.input.reserve(self.read_size);
        }
        let room = self.input.capacity() - self.input.len();
        let count = ready!(poll_read_buf(Pin::new(&mut self.stream), context, &mut self.input))?;
        if count == room {
            self.read_size = self.buffer_size.min(self.read_size * 2);
        }
        Poll::Ready(Ok(count))
    }

    /// Writes the whole output, and empties it.
    pub(super) fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.output.is_empty() {
            return Poll::Ready(Ok(()));
        }
        while self.written < self.output.len() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.output[self.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.written += count,
            }
        }
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.output.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    /// Returns whether bytes can join the output, because the stream has taken none of it.
    pub(super) const fn takes_output(&self) -> bool {
        self.written == 0
    }

    /// Notes the head of a final response.
    pub(super) fn on_response(&mut self, head: &ResponseHead) {
        self.announced = fields::items(&head.headers, "keep-alive").find_map(announced_timeout);
        self.is_persistent |= self.answered.is_some() || self.announced.is_some() || head.says_keep_alive;
        self.answered = Some(Instant::now());
    }

    /// Frees the memory that a large message has needed.
    pub(super) fn shrink(&mut self) {
        if std::mem::replace(&mut self.read_size, MIN_BUFFER) > MIN_BUFFER {
            self.input = BytesMut::new();
        }
        self.output.shrink_to(MIN_BUFFER);
    }

    /// Returns whether the origin has neither closed the connection nor sent anything since its last response. That needs no
    /// system call, unless the runtime has seen an event. After false, the connection must be dropped.
    pub(in crate::origin) fn is_quiet(&mut self) -> bool {
        let mut byte = [0];
        let read =
            poll_fn(|context| Pin::new(&mut self.stream).poll_read(context, &mut ReadBuf::new(&mut byte)));
        // A task that has used up its budget would otherwise see no event.
        unconstrained(read).now_or_never().is_none()
    }

    /// Returns how long the connection may stay unused.
    pub(in crate::origin) fn idle_timeout(&self) -> Duration {
        usable_time(self.announced, true)
    }

    /// Returns whether the origin is not about to close it, so that it suits a request that cannot be repeated.
    pub(super) fn is_recent(&self, now: Instant) -> bool {
        self.answered.is_some_and(|answered| now < answered + usable_time(self.announced, false))
    }

    /// Returns the stream after an upgrade, with the bytes that have arrived with its head.
    pub(super) fn into_socket(self) -> OriginSocket {
        let early = io::Cursor::new(self.input.chunk().to_vec());
        let (reader, writer) = tokio::io::split(self.stream);
        OriginSocket::new(tokio::io::join(AsyncReadExt::chain(early, reader), writer))
    }
}

/// Parses a parameter of `Keep-Alive`, if it is the timeout.
fn announced_timeout(parameter: &[u8]) -> Option<Duration> {
    let (name, seconds) = str::from_utf8(parameter).ok()?.split_once('=')?;
    let seconds = fields::number(seconds.trim().trim_matches('"').as_bytes())?;
    name.trim().eq_ignore_ascii_case("timeout").then_some(Duration::from_secs(seconds))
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
            let announced = fields::items_in(value.as_bytes()).find_map(announced_timeout);
            let seconds = |may_repeat| usable_time(announced, may_repeat).as_secs();
            assert_eq!([seconds(true), seconds(false)], [for_read, for_change], "{value}");
        }
    }
}
