//! Cuts the bodies for a member into small pieces while its line is slow.
//!
//! The messages on a connection of HTTP/2 take turns frame by frame. A small page has three frames, and at 1 Mbit/s, each would wait
//! for half a second behind a full frame of each download.

use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;

use super::message::MemberBody;

/// The number of pieces that are on their way at once.
const PIECES_ON_LINE: usize = 8;
/// The size of a piece in bytes on a line that is not measured, as with QUIC: the default frame of HTTP/2.
const DEFAULT_PIECE: usize = 16 << 10;

/// Returns a body whose pieces suit the bytes that may be on their way, which `capacity` returns.
pub(super) fn in_pieces(body: MemberBody, capacity: impl Fn() -> usize + Send + 'static) -> MemberBody {
    let frames =
        stream::try_unfold((body, Bytes::new(), capacity), async |(mut body, mut rest, capacity)| {
            if rest.is_empty() {
                match body.frame().await.transpose()?.map(Frame::into_data) {
                    Some(Ok(data)) => rest = data,
                    Some(Err(trailers)) => return Ok(Some((trailers, (body, rest, capacity)))),
                    None => return Ok(None),
                }
            }
            let piece = rest.split_to(piece_size(capacity()).min(rest.len()));
            std::io::Result::Ok(Some((Frame::data(piece), (body, rest, capacity))))
        });
    StreamBody::new(frames).boxed_unsync()
}

/// Returns the largest piece for a line in bytes. HTTP/2 cuts pieces that exceed the member's largest frame.
fn piece_size(capacity: usize) -> usize {
    if capacity == usize::MAX {
        return DEFAULT_PIECE;
    }
    let size = (capacity / PIECES_ON_LINE).max(1);
    // A power of two divides the usual chunks without a small rest.
    if size < DEFAULT_PIECE { size } else { 1 << size.ilog2() }
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;
    use http_body_util::BodyStream;

    use super::*;

    #[tokio::test]
    async fn only_a_slow_line_gets_small_pieces_and_the_trailers_follow_them() {
        for (capacity, expected) in [(32_000, &[4000, 4000, 2000, 5][..]), (usize::MAX, &[10_000, 5])] {
            let data = [10_000, 5].map(|size| Frame::data(Bytes::from(vec![0; size])));
            let frames = data.into_iter().chain([Frame::trailers(http::HeaderMap::new())]).map(Ok);
            let body = in_pieces(StreamBody::new(stream::iter(frames)).boxed_unsync(), move || capacity);
            let mut frames: Vec<_> = BodyStream::new(body).try_collect().await.unwrap();
            assert!(frames.pop().unwrap().is_trailers());
            assert_eq!(Vec::from_iter(frames.iter().map(|frame| frame.data_ref().unwrap().len())), expected);
        }
    }

    #[test]
    fn only_a_line_that_is_known_to_be_fast_gets_large_pieces() {
        for (capacity, expected) in [
            (0, 1),
            (16 << 10, 2 << 10),
            (200 << 10, 16 << 10),
            (600 << 10, 64 << 10),
            (usize::MAX, 16 << 10),
        ] {
            assert_eq!(piece_size(capacity), expected, "{capacity}");
        }
    }
}
