//! Takes the body of a response from the bytes of its connection.

use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue};
use httparse::Status;

use super::{MAX_HEADERS, WireError};

/// The size in bytes of the line before a chunk, and that of all trailers.
const MAX_LINES: usize = 16 << 10;

/// What comes next in a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyDecoder {
    /// This many bytes, at least one, and then the end.
    Length(u64),
    UntilClose,
    ChunkSize,
    /// This many bytes of a chunk, at least one.
    Chunk(u64),
    ChunkEnd,
    Trailers,
    Ended,
}

/// A part of a body.
#[derive(Debug)]
pub(crate) enum Decoded {
    Data(Bytes),
    Trailers(HeaderMap),
    End,
}

impl BodyDecoder {
    /// Takes the next part from the input, or returns `None` if that is incomplete. Takes no byte behind the end.
    pub(crate) fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Decoded>, WireError> {
        loop {
            match *self {
                Self::Ended => return Ok(Some(Decoded::End)),
                _ if input.is_empty() => return Ok(None),
                Self::UntilClose => return Ok(Some(Decoded::Data(input.split().freeze()))),
                Self::Length(size) => return Ok(Some(self.take(input, size, Self::Length, Self::Ended))),
                Self::Chunk(size) => return Ok(Some(self.take(input, size, Self::Chunk, Self::ChunkEnd))),
                Self::ChunkSize => {
                    let Some(end) = find(input, b"\n")? else { return Ok(None) };
                    let size = chunk_size(&input[..end]).ok_or(WireError::Chunk)?;
                    input.advance(end);
                    *self = if size == 0 { Self::Trailers } else { Self::Chunk(size) };
                }
                Self::ChunkEnd | Self::Trailers if input.starts_with(b"\r\n") => {
                    input.advance(2);
                    *self = if *self == Self::ChunkEnd { Self::ChunkSize } else { Self::Ended };
                }
                Self::ChunkEnd if input[..] == *b"\r" => return Ok(None),
                Self::ChunkEnd => return Err(WireError::Chunk),
                Self::Trailers => {
                    let Some(end) = find(input, b"\r\n\r\n")? else { return Ok(None) };
                    let trailers = trailers(&input.split_to(end)).ok_or(WireError::Chunk)?;
                    *self = Self::Ended;
                    return Ok(Some(Decoded::Trailers(trailers)));
                }
            }
        }
    }

    /// Notes that the connection has no further bytes.
    pub(crate) fn on_close(&mut self) -> Result<(), WireError> {
        if *self != Self::UntilClose {
            return Err(WireError::Closed);
        }
        *self = Self::Ended;
        Ok(())
    }

    /// Takes at most `size` bytes. The state becomes `partial` with the rest, or else `whole`.
    fn take(&mut self, input: &mut BytesMut, size: u64, partial: fn(u64) -> Self, whole: Self) -> Decoded {
        let data = input.split_to(input.len().min(size.try_into().unwrap_or(usize::MAX)));
        let rest = size.saturating_sub(data.len().try_into().unwrap_or(u64::MAX));
        *self = if rest == 0 { whole } else { partial(rest) };
        Decoded::Data(data.freeze())
    }
}

/// Returns the number of bytes up to the end of the first `ending`.
fn find(input: &[u8], ending: &[u8]) -> Result<Option<usize>, WireError> {
    match memchr::memmem::find(&input[..input.len().min(MAX_LINES)], ending) {
        Some(start) => Ok(Some(start + ending.len())),
        None if input.len() < MAX_LINES => Ok(None),
        None => Err(WireError::Chunk),
    }
}

/// Parses the line before a chunk. httparse would take an empty one for the last, and allows line feeds in an extension.
fn chunk_size(line: &[u8]) -> Option<u64> {
    let line = line.strip_suffix(b"\r\n").filter(|line| !line.contains(&b'\r'))?;
    let (digits, rest) = line.split_at(line.iter().take_while(|byte| byte.is_ascii_hexdigit()).count());
    let is_extension = matches!(rest.iter().find(|byte| !matches!(byte, b' ' | b'\t')), None | Some(b';'));
    u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok().filter(|_| is_extension)
}

/// Parses the trailers with their empty line. Each line must end with both characters.
fn trailers(data: &[u8]) -> Option<HeaderMap> {
    let count = data
        .split_inclusive(|byte| *byte == b'\n')
        .try_fold(0, |count, line| (line.ends_with(b"\r\n") && count <= MAX_HEADERS).then_some(count + 1))?;
    let mut lines = vec![httparse::EMPTY_HEADER; count];
    let Status::Complete((_, lines)) = httparse::parse_headers(data, &mut lines).ok()? else { return None };
    let parse = |line: &httparse::Header<'_>| {
        Some((HeaderName::try_from(line.name).ok()?, HeaderValue::from_bytes(line.value).ok()?))
    };
    lines.iter().map(parse).collect()
}
