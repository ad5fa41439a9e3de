//! The body that is read from a spool.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use pop_units::ByteCount;

use crate::failure::Failure;

/// An error of the sender of a body, or of the disk.
pub(super) type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// The result of one read from a spool.
pub(super) struct Piece {
    pub(super) frame: Option<Result<Frame<Bytes>, BodyError>>,
    /// Whether nothing follows. hyper does not poll a body beyond its declared length, so the last data must tell that.
    pub(super) is_last: bool,
}

/// A body that consists of pieces.
pub(super) struct SpooledBody {
    /// `None` after the last piece, so that the file is closed early.
    pieces: Option<BoxStream<'static, Piece>>,
    remaining: Option<u64>,
}

impl SpooledBody {
    pub(super) fn new(pieces: BoxStream<'static, Piece>, length: Option<u64>) -> Self {
        Self { pieces: Some(pieces), remaining: length }
    }
}

impl HttpBody for SpooledBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Some(pieces) = &mut self.pieces else { return Poll::Ready(None) };
        // A task that was stopped must not look like the end of the body.
        let piece = ready!(pieces.poll_next_unpin(context))
            .unwrap_or_else(|| Piece { frame: Some(Err(Failure::Busy.into())), is_last: true });
        if piece.is_last {
            self.pieces = None;
        }
        if let Some(Ok(frame)) = &piece.frame
            && let Some(data) = frame.data_ref()
        {
            self.remaining = self.remaining.map(|bytes| bytes.saturating_sub(ByteCount::of(data).get()));
        }
        Poll::Ready(piece.frame)
    }

    fn is_end_stream(&self) -> bool {
        self.pieces.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map(SizeHint::with_exact).unwrap_or_default()
    }
}
