//! Writes a request: its head, and its body with a length or in chunks.

use http::{HeaderMap, HeaderName, HeaderValue, Method, header};

use super::{DeclaredLength, WireError, items};

/// The fields that must not be trailers (RFC 9110 §6.5.1).
const ONLY_IN_HEAD: [HeaderName; 12] = [
    header::AUTHORIZATION,
    header::CACHE_CONTROL,
    header::CONTENT_ENCODING,
    header::CONTENT_LENGTH,
    header::CONTENT_RANGE,
    header::CONTENT_TYPE,
    header::HOST,
    header::MAX_FORWARDS,
    header::SET_COOKIE,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
];

/// The state of one request that is written.
pub(crate) struct RequestEncoder {
    has_title_case: bool,
    /// The number of bytes that the body has yet to have; `None` for chunks.
    remaining: Option<u64>,
    /// The trailers that the head has announced.
    trailers: Vec<HeaderName>,
    is_ended: bool,
}

impl RequestEncoder {
    /// Begins a request with its first line. `target` must be that of a valid URL.
    pub(crate) fn begin(output: &mut Vec<u8>, method: &Method, target: &str, has_title_case: bool) -> Self {
        for part in [method.as_str(), " ", target, " HTTP/1.1\r\n"] {
            output.extend_from_slice(part.as_bytes());
        }
        Self { has_title_case, remaining: Some(0), trailers: Vec::new(), is_ended: false }
    }

    /// Writes the rest of the head. It has at most one header that frames the body, whatever `lines` has.
    pub(crate) fn headers<'a>(
        &mut self,
        output: &mut Vec<u8>,
        lines: impl Iterator<Item = (&'a HeaderName, &'a HeaderValue)>,
        has_body: bool,
    ) {
        let mut length = DeclaredLength::Absent;
        for (name, line) in lines {
            match *name {
                header::CONTENT_LENGTH => length.add(line),
                header::TRANSFER_ENCODING => {}
                header::TRAILER => {
                    self.trailers.extend(items(line).filter_map(|name| HeaderName::from_bytes(name).ok()));
                    self.line(output, name, line.as_bytes());
                }
                _ => self.line(output, name, line.as_bytes()),
            }
        }
        if let DeclaredLength::Bytes(length) = length {
            self.remaining = Some(length);
            self.line(output, &header::CONTENT_LENGTH, itoa::Buffer::new().format(length).as_bytes());
        } else if has_body {
            self.remaining = None;
            self.line(output, &header::TRANSFER_ENCODING, b"chunked");
        }
        output.extend_from_slice(b"\r\n");
        self.is_ended = self.remaining == Some(0);
    }

    /// Returns whether the whole request is in the output.
    pub(crate) const fn is_ended(&self) -> bool {
        self.is_ended
    }

    /// Writes the next bytes of the body.
    pub(crate) fn data(&mut self, output: &mut Vec<u8>, data: &[u8]) -> Result<(), WireError> {
        if let Some(remaining) = &mut self.remaining {
            let rest = u64::try_from(data.len()).ok().and_then(|size| remaining.checked_sub(size));
            *remaining = rest.ok_or(WireError::RequestLength)?;
            self.is_ended = *remaining == 0;
            output.extend_from_slice(data);
        } else if !data.is_empty() {
            for part in [format!("{:X}\r\n", data.len()).as_bytes(), data, b"\r\n"] {
                output.extend_from_slice(part);
            }
        }
        Ok(())
    }

    /// Writes the end of a body that has not [ended](Self::is_ended) by its length.
    pub(crate) fn end(&mut self, output: &mut Vec<u8>, trailers: &HeaderMap) -> Result<(), WireError> {
        if self.remaining.is_some() {
            return Err(WireError::RequestLength);
        }
        output.extend_from_slice(b"0\r\n");
        for (name, line) in trailers {
            if self.trailers.contains(name) && !ONLY_IN_HEAD.contains(name) {
                self.line(output, name, line.as_bytes());
            }
        }
        output.extend_from_slice(b"\r\n");
        self.is_ended = true;
        Ok(())
    }

    fn line(&self, output: &mut Vec<u8>, name: &HeaderName, value: &[u8]) {
        let start = output.len();
        output.extend_from_slice(name.as_ref());
        if self.has_title_case {
            let words = output[start..].split_mut(|byte| *byte == b'-');
            words.filter_map(<[u8]>::first_mut).for_each(u8::make_ascii_uppercase);
        }
        output.extend_from_slice(b": ");
        output.extend_from_slice(value);
        output.extend_from_slice(b"\r\n");
    }
}
