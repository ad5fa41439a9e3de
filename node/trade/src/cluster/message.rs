//! The form of HTTP messages between members, in which one that is cut off cannot look complete.
//!
//! HTTP/2 lets a sender end a body early without an error, so a complete one ends with a trailer. Its length
//! travels under another name, because HTTP/2 rejects trailers after a 304 that states a length.

use std::future::ready;
use std::io;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::header::CONTENT_LENGTH;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::{Body, Frame};

/// The trailer of a complete body, and the header of a request that promises it.
const COMPLETE: &str = "pop-complete";
/// The name of `Content-Length` between members.
const LENGTH: HeaderName = HeaderName::from_static("pop-content-length");

/// The streamed body of a request to a member, or of its response.
pub type MemberBody = UnsyncBoxBody<Bytes, io::Error>;

/// Prepares a response for the way to a member. If its body fails, it ends without the trailer: a reset would discard what waits
/// to be sent, even the head.
pub(super) fn seal_response(mut response: Response<MemberBody>) -> Response<MemberBody> {
    rename(response.headers_mut(), &CONTENT_LENGTH, LENGTH);
    response.map(|body| {
        let frames = BodyStream::new(seal(body)).take_while(|frame| ready(frame.is_ok()));
        StreamBody::new(frames).boxed_unsync()
    })
}

/// Prepares a request with a streamed body for the way to a member.
pub(super) fn seal_request(mut request: Request<MemberBody>) -> Request<MemberBody> {
    request.headers_mut().remove(COMPLETE);
    if request.body().is_end_stream() {
        return request;
    }
    rename(request.headers_mut(), &CONTENT_LENGTH, LENGTH);
    request.headers_mut().insert(COMPLETE, HeaderValue::from_static("1"));
    request.map(seal)
}

/// Reverses [`seal_request`], and leaves other requests as they are.
pub(super) fn unseal_request(mut request: Request<MemberBody>) -> Request<MemberBody> {
    if request.headers_mut().remove(COMPLETE).is_none() || request.body().is_end_stream() {
        return request;
    }
    rename(request.headers_mut(), &LENGTH, CONTENT_LENGTH);
    request.map(unseal)
}

fn seal(body: MemberBody) -> MemberBody {
    let next = |body: Option<MemberBody>| async move {
        let Some(mut body) = body else { return Ok(None) };
        let mut trailers = loop {
            match body.frame().await.transpose()?.map(Frame::into_trailers) {
                // gRPC ends a request with an empty frame. h2 closes a connection after too many that end no stream.
                Some(Err(data)) if data.data_ref().is_some_and(Bytes::is_empty) => {}
                Some(Err(data)) => return Ok(Some((data, Some(body)))),
                Some(Ok(trailers)) => break trailers,
                None => break HeaderMap::new(),
            }
        };
        trailers.insert(COMPLETE, HeaderValue::from_static("1"));
        io::Result::Ok(Some((Frame::trailers(trailers), None)))
    };
    StreamBody::new(stream::try_unfold(Some(body), next)).boxed_unsync()
}

/// Reverses [`seal_response`]. The body ends with an error unless the member has completed it.
pub(super) fn unseal_response<B>(mut response: Response<B>) -> Response<MemberBody>
where
    B: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + 'static,
{
    rename(response.headers_mut(), &LENGTH, CONTENT_LENGTH);
    response.map(|body| unseal(body.map_err(io::Error::other).boxed_unsync()))
}

fn unseal(body: MemberBody) -> MemberBody {
    let next = |body: Option<MemberBody>| async move {
        let Some(mut body) = body else { return Ok(None) };
        let mut trailers = match body.frame().await.transpose()?.map(Frame::into_trailers) {
            Some(Err(data)) => return Ok(Some((data, Some(body)))),
            Some(Ok(trailers)) => trailers,
            None => HeaderMap::new(),
        };
        let cut_off =
            || io::Error::new(io::ErrorKind::UnexpectedEof, "the message of the member was cut off");
        trailers.remove(COMPLETE).ok_or_else(cut_off)?;
        io::Result::Ok((!trailers.is_empty()).then(|| (Frame::trailers(trailers), None)))
    };
    StreamBody::new(stream::try_unfold(Some(body), next)).boxed_unsync()
}

/// Moves a header to another name, whose own value is dropped.
fn rename(headers: &mut HeaderMap, from: &HeaderName, to: HeaderName) {
    headers.remove(&to);
    if let Some(value) = headers.remove(from) {
        headers.insert(to, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(frames: Vec<io::Result<Frame<Bytes>>>) -> Response<MemberBody> {
        let body = StreamBody::new(stream::iter(frames)).boxed_unsync();
        Response::builder().header(CONTENT_LENGTH, "4").body(body).unwrap()
    }

    fn data() -> io::Result<Frame<Bytes>> {
        Ok(Frame::data(Bytes::from_static(b"ab")))
    }

    #[tokio::test]
    async fn a_complete_response_arrives_unchanged() {
        let trailers = HeaderMap::from_iter([(HeaderName::from_static("root"), HeaderValue::from(7))]);
        for trailers in [None, Some(trailers)] {
            let frames = [data(), data()].into_iter().chain(trailers.clone().map(Frame::trailers).map(Ok));
            let (head, body) = unseal_response(seal_response(response(frames.collect()))).into_parts();
            assert_eq!(head.headers, HeaderMap::from_iter([(CONTENT_LENGTH, HeaderValue::from(4))]));
            let body = body.collect().await.unwrap();
            assert_eq!(body.trailers(), trailers.as_ref());
            assert_eq!(body.to_bytes(), "abab");
        }
    }

    #[tokio::test]
    async fn a_failed_response_does_not_reset_its_stream() {
        let failed = seal_response(response(vec![data(), Err(io::ErrorKind::TimedOut.into())]));
        let sent = failed.into_body().collect().await.unwrap();
        assert_eq!(sent.trailers(), None);
        assert_eq!(sent.to_bytes(), "ab");
    }

    #[tokio::test]
    async fn a_response_that_ends_early_is_an_error() {
        let failed = seal_response(response(vec![data(), Err(io::ErrorKind::TimedOut.into())]));
        for response in [failed, response(vec![data()])] {
            assert!(unseal_response(response).into_body().collect().await.is_err());
        }
    }
}
