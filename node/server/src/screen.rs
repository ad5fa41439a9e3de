//! The screen that keeps denied files out of responses that this node has not stored.
//!
//! The deny list has only the CIDs of blocks, so a response shows what it is chunk by chunk. Its bytes are held back until their
//! chunk has passed.

mod held_body;
mod recognizer;
#[cfg(test)]
mod tests;

use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use pop_dag::Cid;
use pop_dag::hash::{Digest, sha256};

use self::recognizer::Recognizer;
use crate::compression::Encoding;
use crate::hosts::Body;

/// How long bytes are held back if the response may be a stream, whose client waits for each message.
const HOLD_STREAM: Duration = Duration::from_millis(250);
/// How long those of a file are. A sender with more than 110 KiB/s completes a chunk earlier.
const HOLD_FILE: Duration = Duration::from_secs(10);
/// The number of marks of denied responses. Beyond it, rarely used ones are forgotten.
const MAX_MARKS: usize = 16_384;

/// A deny list, with the marks of the responses that it has refused. Clones share them.
#[derive(Clone)]
pub struct DenialScreen {
    is_denied: Arc<dyn Fn(&Cid) -> bool + Send + Sync>,
    /// The denied block that each mark has led to. A mark holds as long as that is denied.
    marks: Arc<quick_cache::sync::Cache<Digest, Cid>>,
}

/// What the head of a response says about its body.
#[derive(Clone, Debug)]
pub struct ScreenedFile {
    /// The hash of its URL.
    pub url: Digest,
    /// Its `ETag` or `Last-Modified`.
    pub validator: Option<HeaderValue>,
    /// The size of the whole file, if it is declared.
    pub size: Option<u64>,
    /// The offsets of the body, unless it is the whole file.
    pub part: Option<Range<u64>>,
    /// Its content coding. An unknown one counts as none.
    pub encoding: Encoding,
}

/// The error of a body that is a denied file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this file was removed")]
pub struct DeniedFile;

impl DenialScreen {
    /// Returns the screen for a list. The function must not block.
    pub fn new(is_denied: impl Fn(&Cid) -> bool + Send + Sync + 'static) -> Self {
        Self { is_denied: Arc::new(is_denied), marks: Arc::new(quick_cache::sync::Cache::new(MAX_MARKS)) }
    }

    /// Waits until the first bytes of a body have passed or are due, and returns the body. That fails with [`DeniedFile`] if later
    /// bytes do not pass. It has an empty frame for each one that it holds back, which shows that its sender is alive.
    ///
    /// # Errors
    /// The body is a denied file, or a part of one that this URL has had.
    pub async fn screen(&self, file: ScreenedFile, body: Body) -> Result<Body, DeniedFile> {
        let is_marked = self.marked(&file.url_mark()).is_some();
        if is_marked && file.part.is_some() {
            return Err(DeniedFile);
        }
        let hold = if is_marked || file.size.is_some() { HOLD_FILE } else { HOLD_STREAM };
        held_body::open(Recognizer::new(self.clone(), file), body, hold).await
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

    /// Returns the mark by which the file is known at its first chunk, if the list has only its root.
    fn beginning_mark(&self, first_chunk: &Cid) -> Digest {
        sha256(&[first_chunk.to_bytes(), self.version().unwrap_or_else(|| self.url.to_vec())].concat())
    }

    /// Returns what tells the file from others with its URL or its beginning.
    fn version(&self) -> Option<Vec<u8>> {
        let validator = self.validator.as_ref().map(|validator| validator.as_bytes().to_vec());
        validator.or_else(|| self.size.map(|size| size.to_be_bytes().to_vec()))
    }
}
