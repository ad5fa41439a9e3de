//! The bytes of HTTP/1.1 between a client and a server (RFC 9112), without I/O.
//!
//! A wrong end of a message would give one visitor the response for another. So whatever leaves the end in doubt is an error,
//! or the last message of its connection. The module uses nothing of this crate, so that its fuzz target builds it alone.

pub(crate) mod body_decoder;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod repair;
pub(crate) mod request;
pub(crate) mod response;

use http::HeaderValue;

/// The size of the head of a response in bytes.
const MAX_HEAD: usize = 64 << 10;
/// The number of its header lines, and that of trailers.
const MAX_HEADERS: usize = 1000;

/// The reason why a message cannot be read or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WireError {
    #[error("the head of the response is invalid")]
    Head(#[from] httparse::Error),
    #[error("the head of the response is larger than 64 KiB")]
    HeadTooLarge,
    #[error("the length of the response is invalid")]
    Length,
    #[error("the response has HTTP/1.0 and `Transfer-Encoding`")]
    OldChunks,
    #[error("a chunk of the response is invalid")]
    Chunk,
    #[error("the connection was closed before the end of the response")]
    Closed,
    #[error("the body of the request has another length than it has declared")]
    RequestLength,
}

/// The lines of `Content-Length` in a head.
#[derive(Clone, Copy, Default)]
enum DeclaredLength {
    #[default]
    Absent,
    Bytes(u64),
    /// A value is no number, or differs from another.
    Invalid,
}

impl DeclaredLength {
    fn add(&mut self, line: &HeaderValue) {
        for item in items(line) {
            let digits = str::from_utf8(item).ok().filter(|_| item.first().is_some_and(u8::is_ascii_digit));
            *self = match (*self, digits.and_then(|digits| digits.parse().ok())) {
                (Self::Absent, Some(length)) => Self::Bytes(length),
                (Self::Bytes(known), Some(length)) if known == length => *self,
                (Self::Absent | Self::Bytes(_) | Self::Invalid, _) => Self::Invalid,
            };
        }
    }
}

/// Returns the members of a list of tokens, also empty ones.
fn items(line: &HeaderValue) -> impl DoubleEndedIterator<Item = &[u8]> {
    line.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii)
}
