//! The screen that keeps denied files out of responses that this node has not stored.
//!
//! The deny list has only the CIDs of blocks, so a response shows what it is chunk by chunk. Its bytes are held back until their
//! chunk has passed.

mod held_body;
mod recognizer;
mod seen_parts;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderValue;
use pop_dag::Cid;
use pop_dag::hash::{Digest, sha256};

use self::recognizer::Recognizer;
use self::seen_parts::SeenFiles;
use crate::compression::Encoding;
use crate::hosts::Body;

/// The times for a response that may be a stream, whose client waits for each message.
const FOR_STREAM: Hold = Hold { head: Duration::from_millis(250), data: Duration::from_millis(250) };
/// The same for a file. A sender with 3 Mbit/s completes a chunk in time.
const FOR_FILE: Hold = Hold { head: Duration::from_secs(1), data: Duration::from_secs(3) };
/// The same for a URL that has had a denied file.
const FOR_MARKED: Hold = Hold { head: Duration::from_secs(10), data: Duration::from_secs(10) };
/// The number of marks of denied responses. Beyond it, rarely used ones are forgotten.
const MAX_MARKS: usize = 16_384;

/// A deny list, with the marks of the responses that it has refused. Clones share them.
#[derive(Clone)]
pub struct DenialScreen {
    is_denied: Arc<dyn Fn(&Cid) -> bool + Send + Sync>,
    /// The denied block that each mark has led to. A mark holds as long as that is denied.
    marks: Arc<quick_cache::sync::Cache<Digest, Cid>>,
    seen: Arc<SeenFiles>,
}

/// How long the parts of a response wait for the rest of their chunk.
#[derive(Clone, Copy)]
struct Hold {
    head: Duration,
    data: Duration,
}

/// The place for the bytes that a screen holds back.
pub trait HeldBytes: Send + 'static {
    /// Appends bytes.
    fn push(&mut self, data: Bytes) -> impl Future<Output = ()> + Send;

    /// Removes from one to `limit` of the oldest bytes. There are some.
    fn pop(&mut self, limit: usize) -> impl Future<Output = io::Result<Bytes>> + Send;
}

/// What the head of a response says about its body.
#[derive(Clone, Debug)]
pub struct ScreenedFile {
    /// The hash of its URL.
    pub url: Digest,
    /// The same without the query, which a signature changes for each client.
    pub path: Digest,
    /// Its `ETag` or `Last-Modified`.
    pub validator: Option<HeaderValue>,
    /// The size of the whole file, if it is declared.
    pub size: Option<u64>,
    /// The offsets of the body, unless it is the whole file.
    pub part: Option<Range<u64>>,
    /// The offsets that the reader gets, if the body has more so that its chunks are whole.
    pub wanted: Option<Range<u64>>,
    /// Its content coding. An unknown one counts as none.
    pub encoding: Encoding,
    /// Whether the held bytes are dropped if the body fails. A client of a cutting origin needs them to get on.
    pub drops_on_error: bool,
}

/// The error of a body that is a denied file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this file was removed")]
pub struct DeniedFile;

impl DenialScreen {
    /// The size of the chunks that it recognizes. They begin at its multiples.
    pub const CHUNK: u64 = recognizer::CHUNK;

    /// Returns the screen for a list. The function must not block.
    pub fn new(is_denied: impl Fn(&Cid) -> bool + Send + Sync + 'static) -> Self {
        let marks = Arc::new(quick_cache::sync::Cache::new(MAX_MARKS));
        Self { is_denied: Arc::new(is_denied), marks, seen: Arc::new(SeenFiles::new()) }
    }

    /// Waits until the first bytes of a body have passed or are due, and returns the body. That fails with [`DeniedFile`] if later
    /// bytes do not pass. It has an empty frame for each one that it holds back, which shows that its sender is alive.
    ///
    /// # Errors
    /// The body is a denied file, or a part of one that this URL has had.
    pub async fn screen(
        &self,
        file: ScreenedFile,
        body: Body,
        held: impl HeldBytes,
    ) -> Result<Body, DeniedFile> {
        let is_marked = self.marked(&file.url_mark()).is_some();
        if is_marked && file.part.is_some() {
            return Err(DeniedFile);
        }
        let hold = match file.size {
            _ if is_marked => FOR_MARKED,
            Some(_) => FOR_FILE,
            None => FOR_STREAM,
        };
        held_body::open(Recognizer::new(self.clone(), file), body, held, hold).await
    }

    /// Returns whether a response for a path has ended at this offset inside of a chunk. The next one can go on from there.
    pub fn can_resume(&self, path: &Digest, offset: u64) -> bool {
        self.seen.open_chunk(path, offset).is_some()
    }

    /// Reads a stored body, and returns the number of bytes that it has checked. Blocks the thread.
    ///
    /// # Errors
    /// The body is a denied file.
    pub fn check_stored(&self, file: ScreenedFile, body: &mut dyn Read) -> Result<u64, DeniedFile> {
        let mut recognizer = Recognizer::new(self.clone(), file);
        // The result of a denial stays, and what cannot be read cannot be sent either.
        let _ = io::copy(body, &mut recognizer);
        recognizer.finish().map(|()| recognizer.checked())
    }

    fn marked(&self, mark: &Digest) -> Option<Cid> {
        self.marks.get(mark).filter(|block| (self.is_denied)(block))
    }
}

impl ScreenedFile {
    /// Returns the mark by which parts of the file are known, which need not contain a whole chunk.
    fn url_mark(&self) -> Digest {
        sha256(&[&self.url[..], &self.version().unwrap_or_default()].concat())
    }

    /// Returns the key under which its parts are joined.
    fn path_mark(&self) -> Digest {
        sha256(&[&self.path[..], &self.version().unwrap_or_default()].concat())
    }

    /// Returns the mark by which the file is known at its first chunk, if the list has only its root.
    fn beginning_mark(&self, first_chunk: &Digest) -> Digest {
        sha256(&[&first_chunk[..], &self.path, &self.version().unwrap_or_default()].concat())
    }

    /// Returns what tells the file from others with its URL.
    fn version(&self) -> Option<Vec<u8>> {
        let validator = self.validator.as_ref().map(|validator| validator.as_bytes().to_vec());
        validator.or_else(|| self.size.map(|size| size.to_be_bytes().to_vec()))
    }
}

/// Memory, for callers that limit the number of their bodies.
impl HeldBytes for VecDeque<Bytes> {
    async fn push(&mut self, data: Bytes) {
        self.push_back(data);
    }

    async fn pop(&mut self, limit: usize) -> io::Result<Bytes> {
        let front = self.front_mut().ok_or(io::ErrorKind::UnexpectedEof)?;
        let data = front.split_to(limit.min(front.len()));
        self.pop_front_if(|front| front.is_empty());
        Ok(data)
    }
}
