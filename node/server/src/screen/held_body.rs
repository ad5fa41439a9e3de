//! A body that lags one chunk behind its sender, so that its bytes have passed the recognizer when they leave.

use std::collections::VecDeque;
use std::ops::Range;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures::future::OptionFuture;
use futures::{FutureExt, StreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use pop_units::ByteCount;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::recognizer::{CHUNK, Recognizer};
use super::{DeniedFile, HeldBytes, Hold};
use crate::hosts::Body;

/// The number of bytes that are held back: a chunk, which compression can make slightly larger.
const LAG: u64 = CHUNK + (64 << 10);
/// The number of bytes that are decoded at once.
const PIECE: usize = 8 << 10;
/// The number of bytes that are hashed before other tasks get the thread.
const TURN: u64 = 256 << 10;
/// The time between the held bytes and an error behind them, at which a server closes the connection without a flush.
const FLUSH_TIME: Duration = Duration::from_millis(100);

struct HeldBody<H> {
    body: Body,
    /// `None` once the body has passed.
    recognizer: Option<Recognizer>,
    hold: Hold,
    bytes: H,
    /// The frames that these were.
    frames: VecDeque<HeldFrame>,
    size: u64,
    /// The offset in the file of the oldest one.
    position: u64,
    wanted: Range<u64>,
    /// The trailers or the error that follow the data.
    last: Option<Result<Frame<Bytes>, BodyError>>,
}

struct HeldFrame {
    size: ByteCount,
    /// When it leaves unchecked.
    due: Instant,
}

#[derive(Debug, thiserror::Error)]
enum BodyError {
    #[error("the body is denied")]
    Denied(#[from] DeniedFile),
    #[error("the body has failed")]
    Failed(#[from] axum::Error),
}

/// See [`super::DenialScreen::screen`].
pub(super) async fn open<H: HeldBytes>(
    recognizer: Recognizer,
    body: Body,
    bytes: H,
    hold: Hold,
) -> Result<Body, DeniedFile> {
    let file = recognizer.file();
    let position = file.part.as_ref().map_or(0, |part| part.start);
    let wanted = file.wanted.clone().unwrap_or(0..u64::MAX);
    let recognizer = Some(recognizer);
    let held = HeldBody {
        body,
        recognizer,
        hold,
        bytes,
        frames: VecDeque::new(),
        size: 0,
        position,
        wanted,
        last: None,
    };
    let next =
        |mut held: HeldBody<H>| async { Ok::<_, BodyError>(held.next().await?.map(|frame| (frame, held))) };
    let mut frames = stream::try_unfold(held, next).boxed().peekable();
    let is_held = |frame: &Result<Frame<Bytes>, BodyError>| {
        frame.as_ref().is_ok_and(|frame| frame.data_ref().is_some_and(Bytes::is_empty))
    };
    let _ =
        timeout(hold.head, async { while Pin::new(&mut frames).next_if(is_held).await.is_some() {} }).await;
    match Pin::new(&mut frames).peek().now_or_never().flatten() {
        Some(Err(BodyError::Denied(denied))) => Err(*denied),
        Some(_) | None => Ok(Body::new(StreamBody::new(frames))),
    }
}

impl<H: HeldBytes> HeldBody<H> {
    async fn next(&mut self) -> Result<Option<Frame<Bytes>>, BodyError> {
        if self.position >= self.wanted.end {
            return Ok(None);
        }
        let mut is_due = false;
        if self.recognizer.is_some() && !self.has_surplus() {
            let due = OptionFuture::from(self.frames.front().map(|frame| sleep_until(frame.due)));
            tokio::select! {
                biased;
                frame = self.body.frame() => self.on_frame(frame).await?,
                Some(()) = due => is_due = true,
            }
        }
        if self.recognizer.is_some() && !self.has_surplus() && !is_due {
            return Ok(Some(Frame::data(Bytes::new())));
        }
        if let Some(frame) = self.frames.front_mut() {
            let data = self.bytes.pop(frame.size.as_usize()).await.map_err(axum::Error::new)?;
            frame.size = frame.size.saturating_sub(ByteCount::of(&data));
            self.size -= ByteCount::of(&data).get();
            self.frames.pop_front_if(|frame| frame.size.is_zero());
            return Ok(Some(Frame::data(self.narrow(&data))));
        }
        match self.last.take() {
            Some(Err(error)) => sleep(FLUSH_TIME).map(|()| Err(error)).await,
            Some(last) => last.map(Some),
            None => Ok(self.body.frame().await.transpose()?),
        }
    }

    /// Returns the wanted ones of the next bytes.
    fn narrow(&mut self, data: &Bytes) -> Bytes {
        let index =
            |offset: u64| ByteCount::new(offset.saturating_sub(self.position)).as_usize().min(data.len());
        let wanted = data.slice(index(self.wanted.start)..index(self.wanted.end));
        self.position += ByteCount::of(data).get();
        wanted
    }

    /// Returns whether the oldest frame is so far behind that its chunk has passed.
    fn has_surplus(&self) -> bool {
        self.frames.front().is_some_and(|frame| self.size - frame.size.get() >= LAG)
    }

    async fn on_frame(&mut self, frame: Option<Result<Frame<Bytes>, axum::Error>>) -> Result<(), BodyError> {
        let Some(recognizer) = &mut self.recognizer else { return Ok(()) };
        match frame.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) if data.is_empty() => return Ok(()),
            Some(Ok(Ok(data))) => {
                for piece in data.chunks(PIECE) {
                    let turn = recognizer.checked() / TURN;
                    recognizer.push(piece)?;
                    if recognizer.checked() / TURN != turn {
                        tokio::task::yield_now().await;
                    }
                }
                let size = ByteCount::of(&data);
                self.size += size.get();
                self.frames.push_back(HeldFrame { size, due: Instant::now() + self.hold.data });
                self.bytes.push(data).await;
                if !recognizer.is_complete() {
                    return Ok(());
                }
            }
            Some(Err(error)) if recognizer.file().drops_on_error => return Err(error.into()),
            Some(Err(error)) => self.last = Some(Err(error.into())),
            Some(Ok(Err(trailers))) => self.last = Some(Ok(trailers)),
            None => self.body = Body::empty(),
        }
        recognizer.finish()?;
        self.recognizer = None;
        Ok(())
    }
}
