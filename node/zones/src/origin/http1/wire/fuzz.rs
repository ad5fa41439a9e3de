//! The properties of the reader of responses, for the fuzz target `http1` and for seeded tests.
//!
//! Whatever the bytes are, the result does not depend on the pieces in which they arrive. A response whose connection is kept
//! is the same whatever follows it, leaves all of that, and is incomplete without its last byte.

use bytes::BytesMut;
use http::{HeaderMap, StatusCode};

use super::body_decoder::Decoded;
use super::response::HeadParser;

/// The kind of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asked {
    pub(crate) is_head: bool,
    pub(crate) may_repair: bool,
}

/// A whole final response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
    pub(crate) trailers: HeaderMap,
    pub(crate) keeps_alive: bool,
    /// The number of bytes up to its end.
    pub(crate) length: usize,
}

/// Checks the properties. The first byte selects the request and the size of the pieces.
pub(crate) fn check(bytes: &[u8]) {
    let Some((choice, data)) = bytes.split_first() else { return };
    let asked = Asked { is_head: choice & 1 == 1, may_repair: choice & 2 == 2 };
    let whole = read(asked, data, usize::MAX);
    assert_eq!(read(asked, data, usize::from(choice >> 2) + 1), whole);
    if let Some(message) = whole.filter(|message| message.keeps_alive) {
        let own = &data[..message.length];
        assert_eq!(read(asked, &own[..own.len() - 1], usize::MAX), None);
        assert_eq!(
            read(asked, &[own, b"0\r\n\r\nHTTP/1.1 200 OK\r\n\r\n"].concat(), usize::MAX),
            Some(message)
        );
    }
}

/// Returns the first response of a connection that is closed after `data`, unless it is invalid or incomplete.
pub(crate) fn read(asked: Asked, data: &[u8], piece: usize) -> Option<Message> {
    let mut pieces = data.chunks(piece);
    let mut input = BytesMut::new();
    let mut parser = HeadParser::new(asked.is_head, asked.may_repair);
    let mut head = loop {
        match parser.parse(&mut input).ok()? {
            Some(head) if head.is_interim() => {}
            Some(head) => break head,
            None => input.extend_from_slice(pieces.next()?),
        }
    };
    let mut body = Vec::new();
    let mut trailers = HeaderMap::new();
    loop {
        match head.body.decode(&mut input).ok()? {
            Some(Decoded::Data(data)) => body.extend_from_slice(&data),
            Some(Decoded::Trailers(found)) => trailers = found,
            Some(Decoded::End) => break,
            None => match pieces.next() {
                Some(piece) => input.extend_from_slice(piece),
                None => head.body.on_close().ok()?,
            },
        }
    }
    let length = data.len() - input.len() - pieces.map(<[u8]>::len).sum::<usize>();
    let keeps_alive = head.keeps_alive;
    Some(Message { status: head.status, headers: head.headers, body, trailers, keeps_alive, length })
}
