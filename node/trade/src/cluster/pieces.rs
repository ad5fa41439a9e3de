//! The pieces of a body for a member: small ones while its line is slow, and large ones while it is fast.
//!
//! The messages on a connection of HTTP/2 take turns frame by frame. A small page has three frames, and at 1 Mbit/s, each would wait
//! for half a second behind a full frame of each download.

use bytes::Bytes;
use futures::{StreamExt, stream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Frame;

use super::message::MemberBody;

/// The number of pieces that are on their way at once.
const PIECES_ON_LINE: usize = 8;
/// The size of a piece in bytes on a line that is not measured, as with QUIC: the default frame of HTTP/2.
const DEFAULT_PIECE: usize = 16 << 10;
/// The number of frames of an upload that are joined.
const JOINED_FRAMES: usize = 4;

/// Returns an upload whose small frames are joined if they have arrived together. Each would cost both members a system call.
pub(super) fn joined(body: MemberBody) -> MemberBody {
    let join = |mut frames: Vec<std::io::Result<Frame<Bytes>>>| {
        let data = frames.iter().map_while(|frame| frame.as_ref().ok()?.data_ref().map(|data| &data[..]));
        let small = Vec::from_iter(data.take_while(|data| data.len() <= DEFAULT_PIECE));
        if small.len() > 1 {
            let count = small.len();
            let data = small.concat();
            frames.splice(..count, [Ok(Frame::data(data.into()))]);
        }
        stream::iter(frames)
    };
    StreamBody::new(BodyStream::new(body).ready_chunks(JOINED_FRAMES).flat_map(join)).boxed_unsync()
}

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

    #[tokio::test]
    async fn small_frames_are_joined_in_their_order_and_an_error_follows_them() {
        let sizes = [3, 4, 20_000, 5, 6, 7];
        let data = sizes.iter().zip(0..).map(|(size, byte)| Bytes::from(vec![byte; *size]));
        let frames = data.clone().map(Frame::data).map(Ok).chain([Err(std::io::Error::other("reset"))]);
        let body = joined(StreamBody::new(stream::iter(Vec::from_iter(frames))).boxed_unsync());
        let mut frames: Vec<_> = StreamExt::collect(BodyStream::new(body)).await;
        assert!(frames.pop().unwrap().is_err());
        let pieces = Vec::from_iter(frames.into_iter().map(|frame| frame.unwrap().into_data().unwrap()));
        assert_eq!(Vec::from_iter(pieces.iter().map(Bytes::len)), [7, 20_000, 5, 13]);
        assert_eq!(pieces.concat(), Vec::from_iter(data).concat());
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
