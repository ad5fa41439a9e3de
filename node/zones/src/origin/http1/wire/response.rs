//! Reads the head of a response, and decides where its body ends.

use std::mem::MaybeUninit;

use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use httparse::{ParserConfig, Status};

use super::body_decoder::BodyDecoder;
use super::{DeclaredLength, MAX_HEAD, MAX_HEADERS, WireError, items, repair};

/// The number of headers that a response gets on its way to the client.
const ADDED_HEADERS: usize = 4;

/// The parser for the heads that answer one request.
pub(crate) struct HeadParser {
    /// Whether the request is a `HEAD`.
    is_head: bool,
    may_repair: bool,
    /// The number of bytes that are known to be an incomplete head.
    searched: usize,
}

/// The head of an interim or a final response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ResponseHead {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: BodyDecoder,
    /// Whether another response can follow this one.
    pub(crate) keeps_alive: bool,
    /// Whether `Connection` says so.
    pub(crate) says_keep_alive: bool,
    /// Whether it has no body, but describes one. Careless origins send that anyway, and it would pass for the next response.
    pub(crate) describes_absent_body: bool,
}

/// What the headers say about the body and the connection.
#[derive(Default)]
struct Framing {
    length: DeclaredLength,
    /// Whether the last transfer coding is `chunked`, if there is any.
    is_chunked: Option<bool>,
    has_content_type: bool,
    says_close: bool,
    says_keep_alive: bool,
}

impl HeadParser {
    pub(crate) const fn new(is_head: bool, may_repair: bool) -> Self {
        Self { is_head, may_repair, searched: 0 }
    }

    /// Takes the next head from the input, or returns `None` if it is incomplete.
    pub(crate) fn parse(&mut self, input: &mut BytesMut) -> Result<Option<ResponseHead>, WireError> {
        let data = &input[..input.len().min(MAX_HEAD)];
        // Only a new line can complete a head, so one that arrives byte by byte is not parsed for each.
        let is_worth_parsing = self.searched == 0 || data[self.searched..].contains(&b'\n');
        let parsed = match is_worth_parsing.then(|| self.parse_valid(data)) {
            Some(Err(error)) if self.may_repair && repair::may_apply(data) => {
                self.parse_repaired(data, error)?
            }
            parsed => parsed.transpose()?.flatten(),
        };
        let Some((length, head)) = parsed else {
            self.searched = data.len();
            return if data.len() < MAX_HEAD { Ok(None) } else { Err(WireError::HeadTooLarge) };
        };
        self.searched = 0;
        input.advance(length);
        Ok(Some(head))
    }

    fn parse_repaired(
        &self,
        data: &[u8],
        error: WireError,
    ) -> Result<Option<(usize, ResponseHead)>, WireError> {
        let Some(length) = repair::head_length(data) else { return Ok(None) };
        let repaired = repair::repair(&data[..length]).ok_or(error)?;
        let (_, head) = self.parse_valid(&repaired)?.ok_or(error)?;
        Ok(Some((length, head)))
    }

    /// Returns a complete head with its length.
    fn parse_valid(&self, data: &[u8]) -> Result<Option<(usize, ResponseHead)>, WireError> {
        let mut lines = [const { MaybeUninit::uninit() }; MAX_HEADERS];
        let mut response = httparse::Response::new(&mut []);
        let parsed = ParserConfig::default()
            // A proxy repairs these two forms (RFC 9112 §5.1 and §5.2).
            .allow_spaces_after_header_name_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .parse_response_with_uninit_headers(&mut response, data, &mut lines)?;
        let Status::Complete(length) = parsed else { return Ok(None) };
        let status = response.code.and_then(|code| StatusCode::from_u16(code).ok());
        let status = status.ok_or(httparse::Error::Status)?;
        // The values share one copy, so that none of them keeps the buffer of the connection.
        let copy = Bytes::copy_from_slice(&data[..length]);
        let mut headers = HeaderMap::with_capacity(response.headers.len() + ADDED_HEADERS);
        let mut framing = Framing::default();
        for line in &*response.headers {
            let name =
                HeaderName::from_bytes(line.name.as_bytes()).map_err(|_| httparse::Error::HeaderName)?;
            let start = line.value.first().and_then(|first| data.element_offset(first)).unwrap_or_default();
            let value = HeaderValue::from_maybe_shared(copy.slice(start..start + line.value.len()));
            let value = value.or_else(|_| unfold(line.value))?;
            framing.add(&name, &value);
            headers.append(name, value);
        }
        if framing.is_chunked.is_some() {
            headers.remove(header::CONTENT_LENGTH);
        }
        let is_old = response.version == Some(0);
        let has_no_body = self.is_head || forbids_body(status);
        let body = if has_no_body { BodyDecoder::Ended } else { framing.decoder(is_old)? };
        let is_ambiguous = framing.is_chunked.is_some() && !matches!(framing.length, DeclaredLength::Absent);
        let keeps_alive = !framing.says_close
            && (!is_old || framing.says_keep_alive)
            && !is_ambiguous
            && body != BodyDecoder::UntilClose;
        let describes_absent_body = has_no_body && framing.describes_body(status);
        let says_keep_alive = framing.says_keep_alive;
        let head =
            ResponseHead { status, headers, body, keeps_alive, says_keep_alive, describes_absent_body };
        Ok(Some((length, head)))
    }
}

impl ResponseHead {
    /// Returns whether another head follows this one.
    pub(crate) fn is_interim(&self) -> bool {
        self.status.is_informational() && self.status != StatusCode::SWITCHING_PROTOCOLS
    }
}

impl Framing {
    fn add(&mut self, name: &HeaderName, line: &HeaderValue) {
        match *name {
            header::CONTENT_LENGTH => self.length.add(line),
            header::CONTENT_TYPE => self.has_content_type = true,
            // RFC 2616 had this name for no coding.
            header::TRANSFER_ENCODING if line.as_bytes().eq_ignore_ascii_case(b"identity") => {}
            header::TRANSFER_ENCODING => {
                self.is_chunked = items(line)
                    .next_back()
                    .map(|last| last.eq_ignore_ascii_case(b"chunked") && line.as_bytes().is_ascii());
            }
            header::CONNECTION => {
                for item in items(line) {
                    self.says_close |= item.eq_ignore_ascii_case(b"close");
                    self.says_keep_alive |= item.eq_ignore_ascii_case(b"keep-alive");
                }
            }
            _ => {}
        }
    }

    /// Returns whether the headers are those of a body that is not empty.
    const fn describes_body(&self, status: StatusCode) -> bool {
        match (self.is_chunked, self.length) {
            (None, DeclaredLength::Bytes(0)) => false,
            (None, DeclaredLength::Absent) => self.has_content_type || !forbids_body(status),
            _ => true,
        }
    }

    /// Returns the decoder for a response that has a body (RFC 9112 §6.3).
    const fn decoder(&self, is_old: bool) -> Result<BodyDecoder, WireError> {
        match (self.is_chunked, self.length) {
            (Some(_), _) if is_old => Err(WireError::OldChunks),
            (Some(true), _) => Ok(BodyDecoder::ChunkSize),
            (Some(false), _) | (None, DeclaredLength::Absent) => Ok(BodyDecoder::UntilClose),
            (None, DeclaredLength::Bytes(0)) => Ok(BodyDecoder::Ended),
            (None, DeclaredLength::Bytes(length)) => Ok(BodyDecoder::Length(length)),
            (None, DeclaredLength::Invalid) => Err(WireError::Length),
        }
    }
}

const fn forbids_body(status: StatusCode) -> bool {
    matches!(status.as_u16(), ..200 | 204 | 304)
}

/// Joins the lines of a value with spaces.
fn unfold(value: &[u8]) -> Result<HeaderValue, httparse::Error> {
    let lines = Vec::from_iter(value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii));
    lines.join(&b' ').try_into().map_err(|_| httparse::Error::HeaderValue)
}
