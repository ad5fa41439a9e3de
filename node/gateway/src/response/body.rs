//! Response bodies that are read while they are sent: files and archives.
//!
//! The connection's task reads a file that is in the page cache itself, except for long and fast downloads. Otherwise, a
//! body reads its source in batches on the read pool. For a fast client, it reads the next batch while the previous
//! one is being sent. For a slow client, or if the send budget has no free memory, batches are small and nothing is
//! read ahead. All data comes from verified blocks. After a failure, the body first returns the data that was already
//! read and then an error, so that it never looks complete.

mod batch;
mod file;

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use http::StatusCode;
use http_body::{Frame, SizeHint};
use pop_dag::unixfs::{ExportError, FileReader};
use pop_dag::{BlockSource, Buf, Cid};
use pop_units::ByteCount;

pub(crate) use self::batch::BodyBatch;
pub(crate) use self::file::read_file;
use self::file::{FileSource, locate_span};
use crate::reader::request_blocks::RequestBlocks;
use crate::reader::{ContentReader, ReadError};
use pop_server::{FIRST_BATCH, FileSpans, HttpError, SLOW, SendBuffer};

/// The maximum size of a batch in bytes.
const MAX_BATCH: u64 = 1 << 20;
/// The maximum size of a batch that is read from the page cache by the connection's task, in bytes.
const CACHED_BATCH: u64 = 256 << 10;

/// A trait for sources of the data of a response body.
pub(crate) trait BodySource: Send + 'static {
    /// Appends data to the batch until it is full or the job's quota is used up, and marks the last batch.
    ///
    /// # Errors
    /// A block is missing or invalid. After a missing block, the call is repeated and must continue after the data that
    /// has been appended so far.
    fn fill_batch(&mut self, batch: &mut BodyBatch, blocks: &RequestBlocks<'_>) -> Result<(), ReadError>;
}

/// The limits on how much of a response body is read before the client needs it.
struct ReadAheadPolicy {
    /// The maximum size of a frame in bytes. The connection buffers whole frames until the client has received them.
    max_frame: usize,
    /// The number of batches that are read ahead.
    batches: u64,
}

/// The policy for files.
const FILE: ReadAheadPolicy = ReadAheadPolicy { max_frame: 256 << 10, batches: 1 };
/// The policy for archives. Most of their frames are whole blocks. Producing a batch takes nearly as long as sending
/// it, so two batches are read ahead.
const ARCHIVE: ReadAheadPolicy = ReadAheadPolicy { max_frame: 1 << 20, batches: 2 };

/// A response body whose data is read before the client needs it.
pub(crate) struct ReadAheadBody {
    reader: ContentReader,
    /// The source; `None` while a read job is using it.
    source: Option<Box<dyn BodySource>>,
    job: Option<BoxFuture<'static, Result<ReadResult, HttpError>>>,
    buffer: Arc<SendBuffer>,
    /// The position of the next byte to send.
    position: u64,
    /// The end position of a file; `None` for an archive, whose length is unknown.
    end: Option<u64>,
    /// Whether the source has produced its last batch.
    is_finished: bool,
    /// The error that ends the body after the buffered data.
    error: Option<HttpError>,
    batch_size: u64,
    /// Whether the last batch was in the page cache, so that nothing is read ahead.
    is_cached: bool,
    /// Whether a job has protected the content from eviction.
    is_protected: bool,
    /// When the last read job started.
    job_started: Instant,
    /// The time per batch after which the client is considered slow.
    slow: Duration,
    /// The file, if the connection can send its leaves from the store.
    spans: Option<(Cid, Arc<FileSpans>)>,
}

/// The result of a job that reads data of a response body. The data itself is already in the buffer.
struct ReadResult {
    source: Box<dyn BodySource>,
    len: usize,
    is_last: bool,
    is_cached: bool,
}

impl ReadAheadBody {
    /// Creates the body for a range of a file and reads its first bytes. Cancel safe.
    ///
    /// # Errors
    /// The first bytes cannot be read.
    pub(crate) async fn for_file(
        reader: ContentReader,
        cid: Cid,
        range: Range<u64>,
    ) -> Result<Self, HttpError> {
        let source = Box::new(FileSource { cid, end: range.end });
        Self::open(reader, source, range.start, Some(range.end)).await
    }

    /// Lets the connection send the further leaves of the file `cid` from the store. The body must reach it unchanged.
    pub(crate) fn with_spans(self, cid: Cid, spans: Option<&Arc<FileSpans>>) -> Self {
        Self { spans: spans.map(|spans| (cid, Arc::clone(spans))), ..self }
    }

    /// Returns the place in the store of the bytes from `position` on, if the connection can send them from there.
    fn locate(&self, position: u64) -> Option<(Arc<std::fs::File>, Range<u64>)> {
        locate_span(&self.reader, &self.spans.as_ref().filter(|_| self.is_protected)?.0, position..self.end?)
    }

    /// Returns a placeholder for the next bytes. The buffer must be empty.
    fn next_span(&mut self) -> Option<Buf> {
        let (file, range) = self.locate(self.position)?;
        let span = self.spans.as_ref()?.1.add(file, range)?;
        self.position = self.position.saturating_add(ByteCount::of(&span).get());
        self.buffer.skip_to(self.position);
        Some(span)
    }

    /// Creates the body for an archive and reads its first data. Cancel safe.
    ///
    /// # Errors
    /// The first data cannot be read.
    pub(crate) async fn for_archive(
        reader: ContentReader,
        source: impl BodySource,
    ) -> Result<Self, HttpError> {
        Self::open(reader, Box::new(source), 0, None).await
    }

    /// Creates a body for the data from `position` to `end`, and reads its first data.
    async fn open(
        reader: ContentReader,
        source: Box<dyn BodySource>,
        position: u64,
        end: Option<u64>,
    ) -> Result<Self, HttpError> {
        let buffer = Arc::new(SendBuffer::new(position));
        if end.is_some() {
            reader.state().budget.register(&buffer);
        }
        let mut body = Self {
            reader,
            source: Some(source),
            job: None,
            buffer,
            position,
            end,
            is_finished: false,
            error: None,
            batch_size: FIRST_BATCH,
            is_cached: false,
            is_protected: false,
            job_started: Instant::now(),
            slow: SLOW,
            spans: None,
        };
        // A short response is read in a single batch, so its content does not need protection from eviction.
        let is_short = end.is_some_and(|end| end.saturating_sub(position) <= FIRST_BATCH);
        if end != Some(position) {
            body.start_job(!is_short);
            std::future::poll_fn(|cx| body.poll_job(cx)).await;
            // The time for the first batch does not depend on the client.
            body.job_started = Instant::now();
        }
        match body.error.take() {
            Some(error) => Err(error),
            None => Ok(body),
        }
    }

    /// Starts a job that reads the data after the buffered data, unless one is running.
    fn start_job(&mut self, needs_protection: bool) {
        let Some(source) = self.source.take() else { return };
        let start = self.buffer.end_and_size().0;
        let size = match self.end {
            Some(end) => batch_end(start, self.batch_size).min(end).saturating_sub(start),
            None => self.batch_size,
        };
        if let Some(end) = self.end {
            self.reader.set_unread(start..end);
        }
        let is_droppable = self.end.is_some();
        let protects_content = needs_protection && !std::mem::replace(&mut self.is_protected, true);
        // A long and fast download gains from a second core that reads ahead.
        let is_long =
            self.batch_size == MAX_BATCH && self.end.is_some_and(|end| end.saturating_sub(start) > MAX_BATCH);
        let tries_cache = is_droppable && !protects_content && !is_long;
        let job = ReadJob {
            start,
            size,
            is_droppable,
            protects_content,
            tries_cache,
            buffer: Arc::clone(&self.buffer),
        };
        self.job = Some(job.run(self.reader.clone(), source).boxed());
    }

    /// Starts the next job that reads data, with a larger batch if the client is fast.
    fn start_next_job(&mut self) {
        let now = Instant::now();
        let elapsed = now.saturating_duration_since(self.job_started);
        self.batch_size =
            if elapsed > self.slow { FIRST_BATCH } else { self.batch_size.saturating_mul(2).min(MAX_BATCH) };
        self.job_started = now;
        self.start_job(true);
    }

    /// Polls the running job that reads data, and stores its result. Ready if none is running.
    fn poll_job(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(job) = &mut self.job {
            let result = ready!(job.poll_unpin(cx));
            self.job = None;
            match result {
                Ok(ReadResult { source, is_last, is_cached, .. }) => {
                    (self.source, self.is_finished, self.is_cached) = (Some(source), is_last, is_cached);
                }
                Err(error) => self.error = Some(error),
            }
        }
        Poll::Ready(())
    }

    /// Starts the next read job before its data is needed, if the client is fast and there is free memory.
    fn start_reading_ahead(&mut self, cx: &mut Context<'_>) {
        let _ = self.poll_job(cx);
        let (end, buffered) = self.buffer.end_and_size();
        let has_more = self.end.map_or(!self.is_finished, |file_end| end < file_end);
        let limit = self.batch_size.saturating_mul(self.read_ahead_policy().batches);
        if self.source.is_some()
            && has_more
            && !self.is_cached
            && buffered < limit
            && self.job_started.elapsed() <= self.slow
            && self.reader.state().budget.has_capacity(self.batch_size, self.end.is_some())
            && self.locate(end).is_none()
        {
            self.start_next_job();
            // A future does nothing until it is polled.
            let _ = self.poll_job(cx);
        }
    }

    /// Returns the limits on reading ahead for files, or for archives, whose size is unknown.
    const fn read_ahead_policy(&self) -> &'static ReadAheadPolicy {
        if self.end.is_some() { &FILE } else { &ARCHIVE }
    }
}

impl http_body::Body for ReadAheadBody {
    type Data = Buf;
    type Error = axum::BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Buf>, axum::BoxError>>> {
        let body = self.get_mut();
        loop {
            if body.is_end_stream() {
                return Poll::Ready(None);
            }
            if let Some(frame) = body.buffer.pop_frame(body.read_ahead_policy().max_frame) {
                body.position = body.position.saturating_add(ByteCount::of(&frame).get());
                body.start_reading_ahead(cx);
                return Poll::Ready(Some(Ok(Frame::data(frame))));
            }
            if let Some(error) = &body.error {
                return Poll::Ready(Some(Err(error.message.clone().into())));
            }
            if body.job.is_none() {
                if let Some(span) = body.next_span() {
                    return Poll::Ready(Some(Ok(Frame::data(span))));
                }
                body.start_next_job();
            }
            ready!(body.poll_job(cx));
        }
    }

    fn is_end_stream(&self) -> bool {
        match self.end {
            Some(end) => self.position >= end,
            None => self.is_finished && self.buffer.end_and_size().1 == 0,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self.end {
            Some(end) => SizeHint::with_exact(end.saturating_sub(self.position)),
            None => SizeHint::default(),
        }
    }
}

/// Returns the end of a batch that starts at `start`. After the first batch, it is a multiple of the batch size, so
/// that leaves, whose sizes are usually powers of two, are not split.
fn batch_end(start: u64, size: u64) -> u64 {
    let end = start.saturating_add(size);
    let aligned = end.saturating_sub(end.checked_rem(size).unwrap_or_default());
    if size > FIRST_BATCH && aligned > start { aligned } else { end }
}

/// A job that reads one batch of a response body into a buffer.
#[derive(Clone)]
struct ReadJob {
    /// The position of the batch in the body.
    start: u64,
    /// The size of the batch in bytes, which is reduced if too little memory is free.
    size: u64,
    /// Whether the buffered data can be dropped and read again.
    is_droppable: bool,
    /// Whether to protect the content from eviction until the response has ended.
    protects_content: bool,
    /// Whether the connection's task reads the batch itself if it is in the page cache.
    tries_cache: bool,
    buffer: Arc<SendBuffer>,
}

impl ReadJob {
    /// Reads one batch of the body, and tries again if its quota is used up before any data was read.
    async fn run(
        self,
        reader: ContentReader,
        mut source: Box<dyn BodySource>,
    ) -> Result<ReadResult, HttpError> {
        // Another thread would take longer than the page cache, and would leave the data in the cache of another core.
        if self.tries_cache {
            let (job, mut source_slot) =
                (Self { size: self.size.min(CACHED_BATCH), ..self.clone() }, Some(source));
            source = match job.fill(&mut source_slot, &RequestBlocks::from_cache(&reader)) {
                Ok(result) => return Ok(result),
                Err(ReadError::Failed(error)) => return Err(error),
                Err(ReadError::Missing(_)) => source_slot.ok_or_else(repeated_job_error)?,
            };
        }
        loop {
            let (job, mut source_slot) = (self.clone(), Some(source));
            let result = reader.read(move |blocks| job.fill(&mut source_slot, blocks)).await?;
            if result.len > 0 || result.is_last {
                return Ok(result);
            }
            source = result.source;
        }
    }

    /// Reads one batch of the body into the buffer. After an error, the source is back in `source_slot`, so that the
    /// job can be repeated.
    fn fill(
        &self,
        source_slot: &mut Option<Box<dyn BodySource>>,
        blocks: &RequestBlocks<'_>,
    ) -> Result<ReadResult, ReadError> {
        if self.protects_content {
            blocks.protect();
        }
        let Some(mut source) = source_slot.take() else { return Err(repeated_job_error().into()) };
        let (memory, size) = blocks.state().budget.reserve(self.size, self.is_droppable);
        let mut batch = BodyBatch::new(self.start, size, memory.is_some());
        match source.fill_batch(&mut batch, blocks) {
            // The data before a missing block is sent before waiting for the block.
            Err(ReadError::Missing(_)) if batch.len() > 0 => {}
            Err(error) => {
                *source_slot = Some(source);
                return Err(error);
            }
            Ok(()) => {}
        }
        let (len, is_last) = (batch.len(), batch.is_last());
        self.buffer.push(self.start, batch.into_pieces(memory));
        Ok(ReadResult { source, len, is_last, is_cached: !blocks.may_block() })
    }
}

/// Returns the error for a job that runs again after it has returned its source.
fn repeated_job_error() -> HttpError {
    HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, "a read job was repeated after its end")
}

/// Returns a range of a stored file if it is short and in the page cache, and memory is free for it. Does not block.
pub(crate) fn read_short_range(reader: &ContentReader, cid: &Cid, range: Range<u64>) -> Option<Buf> {
    let len = range.end.checked_sub(range.start).filter(|len| (1..=FIRST_BATCH).contains(len))?;
    let memory = reader.state().budget.reserve(len, true).0?;
    let mut batch = BodyBatch::new(range.start, len, true);
    read_file(&RequestBlocks::from_cache(reader), cid, range, &mut batch).ok().filter(|read| *read == len)?;
    let mut pieces = batch.into_pieces(None);
    Some(memory.attach(if pieces.len() == 1 { pieces.pop()? } else { pieces.concat().into() }))
}

/// Returns a placeholder for a range that lies in one large leaf of a file, if the connection can send it from the store. The open
/// file outlasts an eviction. Does not block.
pub(crate) fn span_of_leaf(
    reader: &ContentReader,
    cid: &Cid,
    range: Range<u64>,
    spans: &Arc<FileSpans>,
) -> Option<Buf> {
    let (file, place) = locate_span(reader, cid, range.clone())?;
    (place.end - place.start == range.end - range.start).then(|| spans.add(file, place))?
}

/// Reads a range of a file and returns one piece for each block.
///
/// # Errors
/// A block is missing or malformed, or the file ends before the range.
pub(crate) fn read_range(
    blocks: &dyn BlockSource,
    cid: &Cid,
    range: Range<u64>,
) -> Result<Vec<Buf>, ReadError> {
    let mut reader = FileReader::open(cid, blocks).map_err(read_error)?;
    reader.seek_to(ByteCount::new(range.start));
    let mut pieces = Vec::new();
    while reader.position().get() < range.end {
        let left = ByteCount::new(range.end.saturating_sub(reader.position().get()));
        let piece = reader.read_chunk(left.as_usize()).map_err(read_error)?;
        if piece.is_empty() {
            return Err(malformed_file_error(format!("{cid} is shorter than its stated size")));
        }
        pieces.push(piece);
    }
    Ok(pieces)
}

/// Reads the first bytes of a file, at most `max`, and returns whether they are the whole file.
///
/// # Errors
/// A block is missing or malformed.
pub(crate) fn read_head(
    blocks: &dyn BlockSource,
    cid: &Cid,
    max: ByteCount,
) -> Result<(Vec<u8>, bool), ReadError> {
    let mut reader = FileReader::open(cid, blocks).map_err(read_error)?;
    let mut head = Vec::new();
    loop {
        let piece = reader.read_chunk(max.as_usize().saturating_sub(head.len())).map_err(read_error)?;
        if piece.is_empty() {
            return Ok((head, reader.position() >= reader.size()));
        }
        head.extend_from_slice(&piece);
    }
}

/// Converts an error from a UnixFS function, distinguishing missing blocks from malformed ones.
pub(crate) fn read_error(error: ExportError) -> ReadError {
    match error {
        ExportError::Missing { cid } => ReadError::Missing(cid),
        ExportError::Source(error) => error.into(),
        error => match std::error::Error::source(&error) {
            Some(source) => malformed_file_error(format!("{error}: {source}")),
            None => malformed_file_error(error.to_string()),
        },
    }
}

/// Returns the error for a file that cannot be decoded (422).
fn malformed_file_error(message: String) -> ReadError {
    ReadError::Failed(HttpError::new(StatusCode::UNPROCESSABLE_ENTITY, message))
}

#[cfg(test)]
mod tests;
