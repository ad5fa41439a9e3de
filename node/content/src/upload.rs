//! Uploads through the gateway (`POST /`): commits the received files as a ref, in one atomic step.
//!
//! The open transaction does not change. An upload that ends before its commit is discarded.

mod tree;

use std::io::{self, Read};

use pop_dag::unixfs::{
    ChunkingOptions, FileInput, ImportError, ImportedRoot, NamedRoot, Profile, add_content, tx_root,
    write_directory,
};
use pop_dag::{BlockSink, Buf, Cid, SinkError};
use pop_rpc::Codec;
use pop_store::{NamedEntry, Ref, Staging, Store};
use pop_task::{Cancel, unix_seconds};
use pop_units::ByteCount;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

pub use self::tree::NameError;
use self::tree::UploadTree;
use crate::price_check::NewPublication;

use super::private_keys::begins_with_private_key;
use super::secrets::MAX_KEY;
use super::staging_writer::{self, StagingError};
use super::survey::is_likely_secret_name;

/// The name prefix of staging areas for uploads.
pub(super) const UPLOAD: &str = "upload:";

/// A message from the HTTP gateway to the thread that stores an upload: the path of a file, its content, the path of
/// the next file, …, the commit.
#[derive(Debug)]
pub enum UploadMessage {
    /// The start of the file with this path.
    File(String),
    /// A part of the file's content.
    Bytes(Buf),
    /// The end of the upload.
    Commit,
}

/// The receiving end of the channel for an upload's messages.
pub struct UploadReceiver {
    /// The messages.
    pub pieces: mpsc::Receiver<UploadMessage>,
    /// Cancels the upload if it has not been committed.
    pub stop: CancellationToken,
    /// The runtime in which the thread waits for them.
    pub runtime: Handle,
}

impl UploadReceiver {
    /// Waits for the next message. Returns `None` if the sender is gone or the node is stopping. Blocks the thread.
    fn next(&mut self) -> Option<UploadMessage> {
        // A message is usually queued already, and reading it without the runtime is cheaper.
        if let Ok(piece) = self.pieces.try_recv() {
            return Some(piece);
        }
        let (pieces, stop) = (&mut self.pieces, &self.stop);
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = stop.cancelled() => None,
                piece = pieces.recv() => piece,
            }
        })
    }
}

/// The root and the entries of an upload that was committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredUpload {
    /// The root of the upload.
    pub root: Cid,
    /// The total size of all files.
    pub size: ByteCount,
    /// The entries of the root directory, sorted by name; empty for a single file.
    pub entries: Vec<NamedRoot>,
}

/// The reason why an upload was not stored.
#[derive(Debug, thiserror::Error)]
pub enum UploadFailure {
    /// The blocks could not be staged.
    #[error(transparent)]
    Staging(#[from] StagingError),
    /// The commit failed.
    #[error(transparent)]
    Store(#[from] pop_store::Error),
    /// A file or directory cannot be encoded.
    #[error(transparent)]
    Import(#[from] ImportError),
    /// A file has an invalid or repeated name.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The path or the content of a file suggests secrets.
    #[error("{0} may contain secrets")]
    LikelySecret(String),
    /// The upload would give the node's price to blocks that have their own.
    #[error("it shares data with content that has its own price; add it with `pop add --price`")]
    SharesPricedData,
    /// A message arrived in the wrong order.
    #[error("{0}")]
    UnexpectedPiece(&'static str),
    /// The client disconnected, or the node is stopping.
    #[error("the upload was interrupted")]
    Interrupted,
}

impl From<SinkError> for UploadFailure {
    fn from(error: SinkError) -> Self {
        Self::Staging(error.into())
    }
}

/// Receives an upload and commits it; on failure, nothing is stored. `codec` is the codec of the root directory, or
/// `None` if the upload is a single file. Blocks the thread.
pub fn store_upload(
    store: &Store,
    codec: Option<Codec>,
    incoming: &mut UploadReceiver,
    cancel: &Cancel,
) -> Result<StoredUpload, UploadFailure> {
    let staging = store.stage(&format!("{UPLOAD}{}", super::random_name()))?;
    let made = staging_writer::write_with_sink(&staging, cancel, |sink| receive_files(codec, incoming, sink));
    let kept = made.and_then(|kept| commit_upload(store, &staging, &kept).map(|()| kept));
    if kept.is_err() {
        super::discard_staging(staging);
    }
    kept
}

/// Receives the files of an upload and sends their blocks to `sink`.
fn receive_files(
    codec: Option<Codec>,
    incoming: &mut UploadReceiver,
    sink: &mut dyn BlockSink,
) -> Result<StoredUpload, UploadFailure> {
    match codec {
        None => receive_file(incoming, sink),
        Some(codec) => receive_directory(codec, incoming, sink),
    }
}

/// Receives an upload of a single file.
fn receive_file(
    incoming: &mut UploadReceiver,
    sink: &mut dyn BlockSink,
) -> Result<StoredUpload, UploadFailure> {
    match incoming.next() {
        Some(UploadMessage::File(_)) => {}
        Some(UploadMessage::Bytes(_) | UploadMessage::Commit) => {
            return Err(UploadFailure::UnexpectedPiece("there is no file"));
        }
        None => return Err(UploadFailure::Interrupted),
    }
    match receive_content(incoming, None, sink)? {
        (added, NextMessage::Commit) => {
            Ok(StoredUpload { root: added.cid, size: added.size, entries: Vec::new() })
        }
        (_, NextMessage::File(_)) => Err(UploadFailure::UnexpectedPiece("one file was announced")),
    }
}

/// Receives an upload of files in a root directory.
fn receive_directory(
    codec: Codec,
    incoming: &mut UploadReceiver,
    sink: &mut dyn BlockSink,
) -> Result<StoredUpload, UploadFailure> {
    let mut tree = UploadTree::default();
    let mut next = match incoming.next() {
        Some(UploadMessage::File(name)) => NextMessage::File(name),
        Some(UploadMessage::Commit) => NextMessage::Commit,
        Some(UploadMessage::Bytes(_)) => return Err(UploadFailure::UnexpectedPiece("there is no file")),
        None => return Err(UploadFailure::Interrupted),
    };
    while let NextMessage::File(name) = next {
        tree.check_new_path(&name)?;
        if name.split('/').any(is_likely_secret_name) {
            return Err(UploadFailure::LikelySecret(name));
        }
        let (added, after) = receive_content(incoming, Some(&name), sink)?;
        tree.insert(&name, added)?;
        next = after;
    }
    let profile = Profile::default();
    let entries = tree.write_directories(&profile, sink)?;
    let links = entries.iter().map(Into::into);
    let (block, _) = match codec {
        Codec::DagPb => write_directory(links.collect(), &profile, sink)?,
        Codec::DagCbor => tx_root::build_root(links.collect())?,
    };
    let root = *block.cid();
    if codec == Codec::DagCbor {
        sink.accept(block)?;
    }
    let size = entries.iter().fold(ByteCount::ZERO, |sum, named| sum.saturating_add(named.size));
    Ok(StoredUpload { root, size, entries })
}

/// The message after a file's content: the next file, or the commit.
enum NextMessage {
    File(String),
    Commit,
}

/// Receives the content of one file, and the message after it. A file with a `name` must not be a private key.
fn receive_content(
    incoming: &mut UploadReceiver,
    name: Option<&str>,
    sink: &mut dyn BlockSink,
) -> Result<(ImportedRoot, NextMessage), UploadFailure> {
    let mut reader = FileReader { incoming, piece: Buf::new(), next: None };
    let mut start = Vec::new();
    if let Some(name) = name {
        reader.by_ref().take(MAX_KEY).read_to_end(&mut start).map_err(|_| UploadFailure::Interrupted)?;
        if begins_with_private_key(name, &start) {
            return Err(UploadFailure::LikelySecret(name.to_owned()));
        }
    }
    let added = {
        let mut whole = start.as_slice().chain(&mut reader);
        let content = FileInput { reader: &mut whole, name: None, size: None };
        add_content(content, &ChunkingOptions::default(), sink, &mut |_| {})
    };
    match (added, reader.next) {
        (Ok(added), Some(next)) => Ok((added, next)),
        // The reader fails only if the upload was interrupted.
        (Err(ImportError::Read(_)), _) | (Ok(_), None) => Err(UploadFailure::Interrupted),
        (Err(ImportError::Sink(sink)), _) => Err(sink.into()),
        (Err(error), _) => Err(error.into()),
    }
}

/// A reader of the content of one file.
struct FileReader<'a> {
    incoming: &'a mut UploadReceiver,
    piece: Buf,
    next: Option<NextMessage>,
}

impl Read for FileReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            if self.next.is_some() {
                return Ok(0);
            }
            match self.incoming.next() {
                Some(UploadMessage::Bytes(piece)) => self.piece = piece,
                Some(UploadMessage::File(name)) => self.next = Some(NextMessage::File(name)),
                Some(UploadMessage::Commit) => self.next = Some(NextMessage::Commit),
                // Callers retry a read after some kinds of errors, but not after this one.
                None => return Err(io::ErrorKind::ConnectionAborted.into()),
            }
        }
        let length = self.piece.len().min(into.len());
        into[..length].copy_from_slice(&self.piece.split_to(length));
        Ok(length)
    }
}

/// Commits the upload as a pinned ref.
fn commit_upload(store: &Store, staging: &Staging, stored: &StoredUpload) -> Result<(), UploadFailure> {
    let _hold = store.hold_prices(false);
    let publication = NewPublication { blocks: staging, ..NewPublication::pinned(&stored.root, store, None) };
    if publication.find_undercut()?.is_some() {
        return Err(UploadFailure::SharesPricedData);
    }
    let key = |named: &NamedRoot| NamedEntry::new(named.name.clone(), named.cid, named.size);
    let keys = stored.entries.iter().map(key).collect();
    let found =
        Ref { keys, complete: true, pinned: true, last_used: unix_seconds(), ..Ref::new(stored.root) };
    staging.clone().commit_published(vec![found]).map_err(UploadFailure::Store)
}

#[cfg(test)]
mod tests;
