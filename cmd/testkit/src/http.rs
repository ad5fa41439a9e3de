//! A small HTTP/1 client that detects incomplete responses.
//!
//! [`ResponseHead`] and [`HttpResponse`] parse bytes without I/O, so other clients can use them too.

use std::fmt::Display;
use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::Value;

/// Timeout for reads from a server.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// The status line and the headers of a response.
#[derive(Debug, Clone)]
pub struct ResponseHead {
    /// 0 if the bytes are not an HTTP/1 response.
    pub status: u16,
    /// All lines except the empty line at the end.
    pub text: String,
}

impl ResponseHead {
    /// Parses the head at the start of `bytes`. Returns the head and its length in bytes, or `None` if it is
    /// incomplete.
    pub fn parse(bytes: &[u8]) -> Option<(Self, usize)> {
        let length = bytes.windows(4).position(|window| window == b"\r\n\r\n")?;
        let text = String::from_utf8_lossy(bytes.get(..length)?).into_owned();
        Some((Self { status: parse_status(bytes).unwrap_or(0), text }, length + 4))
    }

    /// Returns the value of the first header with this name, ignoring case.
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut fields = self.text.lines().skip(1).filter_map(|line| line.split_once(':'));
        fields.find(|(field, _)| field.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }

    /// Returns the declared length of the body.
    pub fn content_length(&self) -> Option<u64> {
        self.header("content-length")?.parse().ok()
    }
}

/// Returns the status from the first bytes of a response, or `None` if they are not an HTTP/1 response.
pub fn parse_status(bytes: &[u8]) -> Option<u16> {
    let line = std::str::from_utf8(bytes.get(..12)?).ok()?;
    line.strip_prefix("HTTP/1.1 ").or_else(|| line.strip_prefix("HTTP/1.0 "))?.parse().ok()
}

/// An HTTP response, which may be incomplete.
#[derive(Debug)]
pub struct HttpResponse {
    /// The status line and the headers.
    pub head: ResponseHead,
    /// The body, without chunked encoding.
    pub body: Vec<u8>,
    /// Whether the whole body was received, according to its length, its chunks or the end of the connection.
    pub is_complete: bool,
}

impl HttpResponse {
    /// Parses all bytes received on a connection as one response. `was_reset` is true if the connection ended with an
    /// error. Returns `None` if the head is incomplete.
    pub fn parse(bytes: &[u8], was_reset: bool) -> Option<Self> {
        let (head, length) = ResponseHead::parse(bytes)?;
        let rest = bytes.get(length..)?;
        let (body, is_complete) = match head.content_length() {
            Some(length) => (rest.to_vec(), u64::try_from(rest.len()) == Ok(length)),
            None if head.header("transfer-encoding") == Some("chunked") => decode_chunked(rest),
            None => (rest.to_vec(), !was_reset),
        };
        Some(Self { head, body, is_complete })
    }

    /// Returns the body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Returns the body as JSON.
    ///
    /// # Errors
    /// Fails if the body is not valid JSON.
    pub fn json(&self) -> Result<Value> {
        serde_json::from_slice(&self.body).with_context(|| self.text())
    }

    /// Returns the body, and checks that the response is complete and has status 200.
    ///
    /// # Panics
    /// Panics if the response is incomplete or has a different status.
    #[track_caller]
    pub fn expect_ok(self) -> Vec<u8> {
        assert_eq!(self.head.status, 200, "{}\n{}", self.head.text, self.text());
        assert!(self.is_complete, "incomplete after {} bytes\n{}", self.body.len(), self.head.text);
        self.body
    }
}

/// Decodes a chunked body. Returns false as the second value if the final empty chunk is missing.
fn decode_chunked(mut rest: &[u8]) -> (Vec<u8>, bool) {
    let mut body = Vec::new();
    loop {
        let Some(end) = rest.windows(2).position(|window| window == b"\r\n") else { return (body, false) };
        let (line, after) = rest.split_at(end);
        let line = std::str::from_utf8(line).unwrap_or_default();
        let size = line.split(';').next().and_then(|size| usize::from_str_radix(size.trim(), 16).ok());
        let (Some(size), Some(data)) = (size, after.get(2..)) else { return (body, false) };
        if size == 0 {
            return (body, true);
        }
        body.extend_from_slice(data.get(..size).unwrap_or(data));
        let Some(next) = data.get(size.saturating_add(2)..) else { return (body, false) };
        rest = next;
    }
}

/// A response that has not been read yet.
#[derive(Debug)]
pub struct PendingResponse(TcpStream);

/// Sends a GET request for `target` with additional `headers`, each of which ends with CRLF.
///
/// # Errors
/// Fails if the connection fails.
pub fn send(address: impl ToSocketAddrs + Display, target: &str, headers: &str) -> Result<PendingResponse> {
    send_to_host(&address, &address.to_string(), target, headers)
}

/// Like [`send`], with another `Host`.
///
/// # Errors
/// Fails if the connection fails.
pub fn send_to_host(
    address: impl ToSocketAddrs + Display,
    host: &str,
    target: &str,
    headers: &str,
) -> Result<PendingResponse> {
    let mut stream = TcpStream::connect(&address).with_context(|| address.to_string())?;
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    let request = format!("GET {target} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n{headers}\r\n");
    stream.write_all(request.as_bytes())?;
    Ok(PendingResponse(stream))
}

/// Sends a GET request for `target` and reads the response.
///
/// # Errors
/// Fails if the connection fails before the head is complete.
pub fn get(address: impl ToSocketAddrs + Display, target: &str) -> Result<HttpResponse> {
    send(address, target, "")?.read_response()
}

impl PendingResponse {
    /// Waits for the first bytes and returns them. [`PendingResponse::read_response`] does not return them again.
    ///
    /// # Errors
    /// Fails if the connection is reset or the server sends nothing for a minute.
    pub fn read_first_bytes(&mut self) -> Result<Vec<u8>> {
        let mut first = vec![0; 1024];
        let length = self.0.read(&mut first)?;
        first.truncate(length);
        Ok(first)
    }

    /// Reads the response until the connection ends.
    ///
    /// # Errors
    /// Fails if the connection ends before the head is complete.
    pub fn read_response(mut self) -> Result<HttpResponse> {
        let mut bytes = Vec::new();
        let end = self.0.read_to_end(&mut bytes);
        let response = HttpResponse::parse(&bytes, end.is_err());
        response.with_context(|| format!("no head: {end:?} {}", String::from_utf8_lossy(&bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_is_parsed_without_its_body() {
        let bytes = b"HTTP/1.1 206 Partial Content\r\nserver: x\r\nContent-LENGTH: 12\r\n\r\nab";
        let (head, length) = ResponseHead::parse(bytes).unwrap();
        assert_eq!((head.status, head.content_length(), &bytes[length..]), (206, Some(12), b"ab".as_slice()));
        assert_eq!(head.header("Server"), Some("x"));
        assert!(ResponseHead::parse(b"HTTP/1.1 200 OK\r\n").is_none());
        assert_eq!(ResponseHead::parse(b"SSH-2.0-OpenSSH\r\n\r\n").unwrap().0.status, 0);
    }

    #[test]
    fn a_response_is_complete_only_with_its_whole_body() {
        let complete = |text: &str, was_reset| {
            let response = HttpResponse::parse(text.as_bytes(), was_reset).unwrap();
            (response.text(), response.is_complete)
        };
        let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
        for (text, was_reset, body, is_complete) in [
            ("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nab", false, "ab", true),
            ("HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nab", false, "ab", false),
            ("HTTP/1.0 200 OK\r\n\r\nab", false, "ab", true),
            ("HTTP/1.0 200 OK\r\n\r\nab", true, "ab", false),
            (&format!("{chunked}2\r\nab\r\n1;x=y\r\nc\r\n0\r\n\r\n"), false, "abc", true),
            (&format!("{chunked}2\r\nab\r\n"), false, "ab", false),
            (&format!("{chunked}5\r\nab"), false, "ab", false),
        ] {
            assert_eq!(complete(text, was_reset), (body.to_owned(), is_complete), "{text}");
        }
    }
}
