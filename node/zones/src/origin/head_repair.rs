//! The repair of response heads that browsers and other proxies accept, and hyper refuses: a line that is no header, a control
//! character, a loose status line, and HTTP/1.0 with chunks.
//!
//! What was lost may have said `private`. So a repaired response gets `Vary: *`, which no other header overrides.
//! If a line was lost, the end of the body is in doubt, so the response is the last one on its connection.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::Request;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::short_reads::MAX_BUFFER;

const VERSION_PREFIX: &[u8] = b"HTTP/1.";
const OLD_VERSION: &[u8] = b"HTTP/1.0";
/// The headers without which a client would get other bytes than the origin has meant. Damage to them is not repaired.
const FRAMING_HEADERS: [&str; 4] =
    ["content-length", "content-encoding", "content-range", "transfer-encoding"];

/// An extension of a request whose response may be repaired. A mirror or a bucket has none, because it stores files whatever
/// their headers say.
#[derive(Clone, Copy)]
pub(super) struct AllowsRepair;

/// A connection to an origin that repairs the heads of responses.
pub(super) struct HeadRepair<S> {
    stream: S,
    expectation: HeadExpectation,
    /// The beginning of a head whose end has not arrived.
    held: Vec<u8>,
    /// The bytes that are returned next.
    checked: Bytes,
}

/// Whether the next bytes of a connection are the head of a response. Clones share it.
#[derive(Clone, Default)]
pub(super) struct HeadExpectation(Arc<AtomicBool>);

/// What the first bytes of a response are.
#[derive(Debug, PartialEq, Eq)]
enum Start {
    Incomplete,
    NotHttp,
    Head { length: usize, is_valid: bool },
}

impl HeadExpectation {
    /// Call it before each request, when the last response has ended.
    pub(super) fn set_for<B>(&self, request: &Request<B>) {
        self.0.store(request.extensions().get::<AllowsRepair>().is_some(), Ordering::Relaxed);
    }

    fn clear(&self) {
        self.0.store(false, Ordering::Relaxed);
    }

    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl<S> HeadRepair<S> {
    pub(super) fn new(stream: S, expectation: HeadExpectation) -> Self {
        Self { stream, expectation, held: Vec::new(), checked: Bytes::new() }
    }

    /// Returns the held bytes that need not wait for further ones. Whatever has no repair is left to hyper's refusal.
    fn release(&mut self, has_ended: bool) -> Vec<u8> {
        let mut released = Vec::new();
        loop {
            match inspect(&self.held) {
                Start::Incomplete if !has_ended && self.held.len() < MAX_BUFFER => return released,
                Start::Incomplete | Start::NotHttp => break,
                Start::Head { length, is_valid } => {
                    let head = Vec::from_iter(self.held.drain(..length));
                    let repaired = if is_valid { None } else { repair(&head) };
                    released.extend(repaired.as_ref().unwrap_or(&head));
                    if !is_interim(&head) {
                        break;
                    }
                }
            }
        }
        self.expectation.clear();
        released.extend(std::mem::take(&mut self.held));
        released
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HeadRepair<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let own = self.get_mut();
        while own.checked.is_empty() {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut own.stream).poll_read(context, buffer))?;
            let new = &buffer.filled()[start..];
            if !own.expectation.is_set() || (new.is_empty() && own.held.is_empty()) {
                return Poll::Ready(Ok(()));
            }
            // Nearly every head is valid and arrives in one piece, so it is not copied.
            if own.held.is_empty()
                && matches!(inspect(new), Start::Head { is_valid: true, .. })
                && !is_interim(new)
            {
                own.expectation.clear();
                return Poll::Ready(Ok(()));
            }
            own.held.extend_from_slice(new);
            own.checked = own.release(new.is_empty()).into();
            buffer.set_filled(start);
        }
        buffer.put_slice(&own.checked.split_to(own.checked.len().min(buffer.remaining())));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HeadRepair<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(context, data)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(context, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}

fn inspect(data: &[u8]) -> Start {
    if !data.starts_with(VERSION_PREFIX) {
        return if VERSION_PREFIX.starts_with(data) { Start::Incomplete } else { Start::NotHttp };
    }
    let is_old = data.starts_with(OLD_VERSION);
    let mut length = 0;
    let mut is_valid = true;
    for (number, line) in lines(data).take_while(|line| line.ends_with(b"\n")).enumerate() {
        length += line.len();
        let line = without_ending(line);
        if line.is_empty() {
            return Start::Head { length, is_valid };
        }
        let is_in_place = if number == 0 {
            is_status_line(line)
        } else {
            has_name(line) || (number > 1 && is_continuation(line))
        };
        let is_unexpected = is_old && begins_with(line, "transfer-encoding");
        is_valid &= is_in_place && !has_control(line) && !is_unexpected;
    }
    Start::Incomplete
}

/// Returns a complete head without its faults, unless one of them is in a header that frames the body.
fn repair(head: &[u8]) -> Option<Vec<u8>> {
    let code = status(head)?;
    let is_final = !code.starts_with(b"1");
    let mut repaired = [b"HTTP/1.1 ", code, b" \r\n"].concat();
    let mut must_close = head.starts_with(OLD_VERSION);
    let mut is_kept = false;
    for line in lines(head).skip(1).map(without_ending).take_while(|line| !line.is_empty()) {
        if !is_continuation(line) {
            is_kept = has_name(line);
        }
        // It could have the added header removed.
        is_kept &=
            !(begins_with(line, "connection") && line.windows(4).any(|word| begins_with(word, "vary")));
        let is_framing = FRAMING_HEADERS.iter().any(|name| begins_with(line.trim_ascii_start(), name));
        if is_framing && (!is_kept || has_control(line)) {
            return None;
        }
        must_close |= !is_kept;
        if is_kept {
            repaired.extend(line.iter().map(|byte| if is_control(*byte) { b' ' } else { *byte }));
            repaired.extend(b"\r\n");
        }
    }
    if is_final {
        repaired.extend(b"vary: *\r\n");
    }
    if is_final && must_close {
        repaired.extend(b"connection: close\r\n");
    }
    repaired.extend(b"\r\n");
    Some(repaired)
}

/// Returns the three digits after the version.
fn status(head: &[u8]) -> Option<&[u8]> {
    let rest = lines(head).next()?.get(OLD_VERSION.len()..)?.strip_prefix(b" ")?.trim_ascii_start();
    rest.get(..3).filter(|_| rest.iter().take_while(|byte| byte.is_ascii_digit()).count() == 3)
}

fn is_status_line(line: &[u8]) -> bool {
    matches!(
        line.get(OLD_VERSION.len()..),
        Some([b' ', b'0'..=b'9', _, _] | [b' ', b'0'..=b'9', _, _, b' ', ..])
    )
}

/// Returns whether another head follows this one.
fn is_interim(head: &[u8]) -> bool {
    status(head).is_some_and(|status| status.starts_with(b"1") && status != b"101")
}

fn lines(mut data: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || data.split_off(..=memchr::memchr(b'\n', data).or(data.len().checked_sub(1))?))
}

fn without_ending(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}

/// Returns whether a line begins with the name of a header and a colon.
fn has_name(line: &[u8]) -> bool {
    let is_in_token = |byte: &&u8| matches!(byte, b'^'..=b'z' | b'A'..=b'Z' | b'-' | b'0'..=b'9' | b'!' | b'#'..=b'\'' | b'*' | b'+' | b'.' | b'|' | b'~');
    let (name, rest) = line.split_at(line.iter().take_while(is_in_token).count());
    !name.is_empty() && rest.iter().find(|byte| !matches!(byte, b' ' | b'\t')) == Some(&b':')
}

fn begins_with(line: &[u8], name: &str) -> bool {
    line.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name.as_bytes()))
}

const fn is_continuation(line: &[u8]) -> bool {
    matches!(line, [b' ' | b'\t', ..])
}

fn has_control(line: &[u8]) -> bool {
    // Without an early end, the compiler checks many bytes at once.
    line.iter().fold(false, |found, byte| found | is_control(*byte))
}

const fn is_control(byte: u8) -> bool {
    byte.is_ascii_control() && byte != b'\t'
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Returns what a response becomes if it arrives in pieces of a size. `|` stands for the end of a line.
    async fn read(response: &str, piece: usize) -> String {
        let (mut origin, stream) = tokio::io::duplex(piece);
        let expectation = HeadExpectation::default();
        expectation.set_for(&Request::builder().extension(AllowsRepair).body(()).unwrap());
        let response = response.replace('|', "\r\n");
        tokio::spawn(async move { origin.write_all(response.as_bytes()).await.unwrap() });
        let mut text = String::new();
        HeadRepair::new(stream, expectation).read_to_string(&mut text).await.unwrap();
        text.replace("\r\n", "|").replace("vary: *|connection: close|", "+|")
    }

    #[tokio::test]
    async fn only_invalid_heads_change_however_they_arrive() {
        let unchanged = |response| (response, response);
        for (response, expected) in [
            ("HTTP/1.0 200 OK|a: 1|stray| more|b: 2||body", "HTTP/1.1 200 |a: 1|b: 2|+||body"),
            ("HTTP/1.1 200 OK| first|: 1|a b: 2|ä: 3||", "HTTP/1.1 200 |+||"),
            ("HTTP/1.1 200 OK\na: 1\x012\r3\0\n\n\x01", "HTTP/1.1 200 |a: 1 2 3 |vary: *||\x01"),
            ("HTTP/1.1  200  OK||", "HTTP/1.1 200 |vary: *||"),
            ("HTTP/1.1 404.3 Not Found||", "HTTP/1.1 404 |vary: *||"),
            ("HTTP/1.1 200 O\x01K||", "HTTP/1.1 200 |vary: *||"),
            unchanged("HTTP/1.1 2000 OK||"),
            unchanged("HTTP/1.1 200||"),
            ("HTTP/1.1 200 OK|Connection: Vary|stray||", "HTTP/1.1 200 |+||"),
            (
                "HTTP/1.0 200 OK|Transfer-Encoding: chunked||0||",
                "HTTP/1.1 200 |Transfer-Encoding: chunked|+||0||",
            ),
            ("HTTP/1.1 103 X|stray||HTTP/1.1 200 X|stray||", "HTTP/1.1 103 ||HTTP/1.1 200 |+||"),
            unchanged("HTTP/1.0 200 OK|a : ä\t1| more||HTTP/1.1 200 OK|stray||"),
            unchanged("HTTP/1.1 101 X||HTTP/1.1 200 OK|stray||"),
            unchanged("HTTP/1.1 200 OK|Transfer-Encoding chunked||0||"),
            unchanged("HTTP/1.1 200 OK|Content-Length: 1\x012||"),
            unchanged("HTTP/1.1 200 OK| Content-Encoding: gzip||"),
            unchanged("HTTP/1.1 200 OK|stray|a: "),
            unchanged("SSH-2.0|stray||"),
            unchanged(""),
        ] {
            for piece in [1, 7, 1000] {
                assert_eq!(read(response, piece).await, expected, "{piece}");
            }
        }
    }
}
