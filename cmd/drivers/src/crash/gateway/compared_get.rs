//! A GET request whose body is compared with a file as it arrives, so that it does not have to fit in memory.

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use pop_testkit::http::ResponseHead;

use crate::raw_http::ResponseEnd;

/// Timeout for reads from the gateway.
const READ_TIMEOUT: Duration = Duration::from_secs(120);
const BUFFER: usize = 256 << 10;

/// The head of a response, and the result of comparing its body with a file.
#[derive(Debug)]
pub(super) struct ComparedResponse {
    /// 0 if the connection ended before the head was complete.
    pub(super) status: u16,
    content_length: Option<u64>,
    /// Number of body bytes received.
    pub(super) body_size: u64,
    /// Whether the received bytes match the file.
    pub(super) is_equal: bool,
    pub(super) end: ResponseEnd,
}

impl ComparedResponse {
    /// Returns whether a client would consider the response successful and complete.
    pub(super) fn is_success(&self) -> bool {
        let complete =
            if self.content_length.is_some() { ResponseEnd::Complete } else { ResponseEnd::Closed };
        self.status == 200 && self.end == complete
    }

    /// Returns whether the response is the whole file.
    pub(super) fn is_whole_file(&self, file: &Path) -> Result<bool> {
        Ok(self.is_success() && self.is_equal && self.body_size == file.metadata()?.len())
    }

    /// Fails if a client could mistake this interrupted response for a complete one, or had to wait for its own
    /// timeout.
    pub(super) fn check_interrupted(&self) -> Result<()> {
        ensure!(!self.is_success(), "an incomplete response looks complete: {self:?}");
        ensure!(self.status != 200 || self.is_equal, "the body differs from the file: {self:?}");
        ensure!(self.end != ResponseEnd::TimedOut, "the connection stayed open: {self:?}");
        ensure!(matches!(self.status, 0 | 200 | 404 | 502 | 504), "unexpected status: {self:?}");
        Ok(())
    }
}

/// Requests `path` from a gateway with an HTTP version such as `1.1`, and compares the body with `file` if it is given.
pub(super) fn get_and_compare(
    gateway: SocketAddr,
    path: &str,
    version: &str,
    file: Option<&Path>,
) -> Result<ComparedResponse> {
    let mut response = ComparedResponse {
        status: 0,
        content_length: None,
        body_size: 0,
        is_equal: true,
        end: ResponseEnd::Closed,
    };
    let mut stream = TcpStream::connect(gateway)?;
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    let request = format!("GET {path} HTTP/{version}\r\nHost: {gateway}\r\nConnection: close\r\n\r\n");
    let mut file = file.map(File::open).transpose()?;
    let (mut head, mut buffer, mut expected) = (Vec::new(), vec![0; BUFFER], Vec::new());
    if stream.write_all(request.as_bytes()).is_err() {
        response.end = ResponseEnd::Reset;
        return Ok(response);
    }
    loop {
        let mut part = match stream.read(&mut buffer) {
            Ok(0) => return Ok(response),
            Ok(read) => buffer[..read].to_vec(),
            Err(error) => {
                let is_timeout = error.kind() == ErrorKind::WouldBlock;
                response.end = if is_timeout { ResponseEnd::TimedOut } else { ResponseEnd::Reset };
                return Ok(response);
            }
        };
        if response.status == 0 {
            head.extend(part);
            let Some((parsed, length)) = ResponseHead::parse(&head) else { continue };
            part = head.split_off(length);
            response.status = parsed.status;
            response.content_length = parsed.content_length();
        }
        response.body_size += u64::try_from(part.len())?;
        if let Some(file) = &mut file {
            expected.resize(part.len(), 0);
            response.is_equal &= file.read_exact(&mut expected).is_ok() && expected == part;
        }
        if response.content_length.is_some_and(|length| response.body_size >= length) {
            response.end = ResponseEnd::Complete;
            return Ok(response);
        }
    }
}
