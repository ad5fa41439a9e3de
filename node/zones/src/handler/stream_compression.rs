//! Compresses a response that is not stored, while it is relayed.

#[cfg(test)]
mod tests;

use std::io::{self, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderMap, Response, StatusCode, header};
use hyper::body::{Body as HttpBody, Frame};
use pop_server::hosts::Body;
use pop_server::{CompressionPermit, Encoding};
use pop_web_rules::coding_weight;

use crate::cache::Cache;
use crate::rules::compression::SIZES;
use crate::rules::{compression, entity_tags, fields};

/// The level of gzip. It is low, because each response is compressed anew on an async thread.
const LEVEL: u32 = 2;
/// The number of bytes that are compressed before other tasks get the thread: about a millisecond of work.
const MAX_INPUT: usize = 64 << 10;
/// The output up to which a flush is surely complete. flate2 asks for it only once, even if its buffer of 32 KiB runs full.
const MAX_SURE_FLUSH: usize = 16 << 10;

type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// A body that is compressed with gzip as it arrives.
struct GzipBody {
    /// `None` after the end of the origin's body.
    encoder: Option<StreamEncoder>,
    /// The trailers or the error that follow the last data.
    ending: Option<Result<Frame<Bytes>, BodyError>>,
}

struct StreamEncoder {
    plain: Body,
    /// The rest of the last frame.
    input: Bytes,
    gzip: GzEncoder<Vec<u8>>,
    /// Whether `gzip` has got bytes since its last flush.
    is_dirty: bool,
    _permit: CompressionPermit,
}

/// The reason why an encoder has stopped to read.
enum Pause {
    /// The origin has nothing more yet, and wakes the task.
    Waiting,
    /// The encoder has had its turn.
    Yielded,
    Ended(Option<Result<Frame<Bytes>, BodyError>>),
}

/// Returns the encoding for [`compress_unstored`] from the headers as the client has sent them. It is always gzip, as a
/// stream of brotli needs several times the memory.
pub(crate) fn accepted_encoding(request: &HeaderMap) -> Option<Encoding> {
    let is_accepted = coding_weight(request, "gzip").is_some_and(|weight| weight > 0.0);
    (is_accepted && !request.contains_key(header::RANGE)).then_some(Encoding::Gzip)
}

/// Compresses the body of a response if it is text, the client accepts gzip, and there is memory for an encoder.
pub(crate) fn compress_unstored(
    cache: &Arc<Cache>,
    accepted: Option<Encoding>,
    mut response: Response<Body>,
) -> Response<Body> {
    if !is_compressible(&response) {
        return response;
    }
    compression::add_vary(response.headers_mut());
    if accepted != Some(Encoding::Gzip) {
        return response;
    }
    let Some(permit) = cache.compression.try_reserve(1) else { return response };
    compression::mark_encoded(response.headers_mut(), Encoding::Gzip);
    entity_tags::mark_streamed(response.headers_mut());
    response.map(|plain| {
        let gzip = GzEncoder::new(Vec::new(), Compression::new(LEVEL));
        let encoder = StreamEncoder { plain, input: Bytes::new(), gzip, is_dirty: false, _permit: permit };
        Body::new(GzipBody { encoder: Some(encoder), ending: None })
    })
}

impl StreamEncoder {
    /// Compresses what the origin has sent, up to [`MAX_INPUT`].
    fn encode(&mut self, context: &mut Context<'_>) -> io::Result<Pause> {
        let mut budget = MAX_INPUT;
        while budget > 0 {
            if self.input.is_empty() {
                let Poll::Ready(frame) = Pin::new(&mut self.plain).poll_frame(context) else {
                    self.flush()?;
                    return Ok(Pause::Waiting);
                };
                match frame.map(|frame| frame.map(Frame::into_data)) {
                    Some(Ok(Ok(data))) => self.input = data,
                    Some(Ok(Err(trailers))) => return self.finish(Some(trailers)),
                    None => return self.finish(None),
                    // The stream gets no end, so that a decoder notices the cut too.
                    Some(Err(error)) => {
                        self.flush()?;
                        return Ok(Pause::Ended(Some(Err(error.into_inner()))));
                    }
                }
            }
            let part = self.input.split_to(self.input.len().min(budget));
            self.gzip.write_all(&part)?;
            self.is_dirty |= !part.is_empty();
            // Empty frames count too, so that the loop ends.
            budget -= part.len().max(1);
        }
        Ok(Pause::Yielded)
    }

    fn flush(&mut self) -> io::Result<()> {
        while self.is_dirty {
            let before = self.gzip.get_ref().len();
            self.gzip.flush()?;
            self.is_dirty = self.gzip.get_ref().len() - before > MAX_SURE_FLUSH;
        }
        Ok(())
    }

    fn finish(&mut self, mut trailers: Option<Frame<Bytes>>) -> io::Result<Pause> {
        self.gzip.try_finish()?;
        if let Some(trailers) = trailers.as_mut().and_then(Frame::trailers_mut) {
            compression::remove_digests(trailers);
        }
        Ok(Pause::Ended(trailers.map(Ok)))
    }
}

impl HttpBody for GzipBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let body = self.get_mut();
        let Some(encoder) = &mut body.encoder else { return Poll::Ready(body.ending.take()) };
        let pause = encoder.encode(context).unwrap_or_else(|error| Pause::Ended(Some(Err(error.into()))));
        let output = std::mem::take(encoder.gzip.get_mut());
        match pause {
            Pause::Ended(ending) => {
                body.encoder = None;
                body.ending = ending;
            }
            Pause::Yielded if output.is_empty() => context.waker().wake_by_ref(),
            Pause::Yielded | Pause::Waiting => {}
        }
        if !output.is_empty() {
            Poll::Ready(Some(Ok(Frame::data(output.into()))))
        } else if body.encoder.is_none() {
            Poll::Ready(body.ending.take())
        } else {
            Poll::Pending
        }
    }

    fn is_end_stream(&self) -> bool {
        self.encoder.is_none() && self.ending.is_none()
    }
}

fn is_compressible(response: &Response<Body>) -> bool {
    let headers = response.headers();
    let declared = headers.get(header::CONTENT_LENGTH).and_then(|size| fields::number(size.as_bytes()));
    // A stream is not held in memory, so only the lower limit applies.
    let size = declared.or(response.body().size_hint().exact()).map(|size| size.min(*SIZES.end()));
    let kind = headers.get(header::CONTENT_TYPE).map(|kind| kind.as_bytes().to_ascii_lowercase());
    !response.status().is_informational()
        && !matches!(
            response.status(),
            StatusCode::NO_CONTENT
                | StatusCode::RESET_CONTENT
                | StatusCode::PARTIAL_CONTENT
                | StatusCode::NOT_MODIFIED
        )
        && !kind.is_some_and(|kind| kind.starts_with(b"application/grpc"))
        && compression::is_compressible(headers, size)
}
