//! Sources and sinks of blocks.

use std::collections::HashMap;
use std::error::Error;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes as Buf;
use pop_units::ByteCount;

use crate::Cid;
use crate::block::Block;
use crate::hash::Hasher;

/// A trait for sources of verified blocks, such as a block store.
pub trait BlockSource {
    /// Returns the verified data of a block; `None` if the source does not have it.
    ///
    /// Never called with identity CIDs: the functions of this crate resolve them.
    ///
    /// # Errors
    /// The source cannot be read.
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError>;

    /// Returns a file on disk that has the content of a UnixFS file, and that an export may take instead of writing a copy.
    /// That is only for the crates of this workspace.
    #[doc(hidden)]
    fn finished_file(&self, _root: &Cid) -> Option<std::path::PathBuf> {
        None
    }

    /// Returns a copy of the bytes of a block in `range`; `None` if the source does not have the block.
    ///
    /// Only for blocks that the caller has already read in full, because a source that verifies checksums of whole
    /// blocks may skip this here. Override this if reading a part is cheaper.
    ///
    /// # Errors
    /// The source cannot be read.
    fn read_range(&self, cid: &Cid, range: Range<u64>) -> Result<Option<Buf>, SourceError> {
        Ok(self.block(cid)?.map(|block| {
            let [start, end] =
                [range.start, range.end].map(|at| ByteCount::new(at).as_usize().min(block.len()));
            Buf::copy_from_slice(&block[start.min(end)..end])
        }))
    }

    /// Returns the same as [`Self::read_range`] if that needs no wait for a disk, and otherwise `None`. Async tasks may call
    /// it.
    fn try_read_range(&self, _cid: &Cid, _range: Range<u64>) -> Option<Buf> {
        None
    }

    /// Returns true if the source has the block. Override this if there is a cheaper way than reading the block.
    ///
    /// # Errors
    /// The source cannot be read.
    fn has(&self, cid: &Cid) -> Result<bool, SourceError> {
        Ok(self.block(cid)?.is_some())
    }
}

/// A trait for sinks that store new blocks, such as a staging area of the store.
pub trait BlockSink {
    /// Stores one block.
    ///
    /// # Errors
    /// The block cannot be stored.
    fn accept(&mut self, block: Block) -> Result<(), SinkError>;

    /// Announces a file on disk, whose leaves follow those of the files before it. That is only for the crates of this workspace.
    #[doc(hidden)]
    fn begin_file(&mut self, _path: &std::path::Path, _metadata: &std::fs::Metadata) {}

    /// Returns the hasher for blocks that are written to this sink. Override this to hash on other threads.
    fn hasher(&self) -> Hasher {
        Hasher::default()
    }
}

/// An error from a [`BlockSource`].
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct SourceError(pub Box<dyn Error + Send + Sync>);

/// An error from a [`BlockSink`] or from the visitor of a walk.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct SinkError(pub Box<dyn Error + Send + Sync>);

impl SourceError {
    /// Wraps an error from a source.
    pub fn new(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self(error.into())
    }
}

impl SinkError {
    /// Wraps an error from a sink.
    pub fn new(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self(error.into())
    }
}

impl<S: BlockSource + ?Sized> BlockSource for &S {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        (**self).block(cid)
    }

    fn read_range(&self, cid: &Cid, range: Range<u64>) -> Result<Option<Buf>, SourceError> {
        (**self).read_range(cid, range)
    }

    fn try_read_range(&self, cid: &Cid, range: Range<u64>) -> Option<Buf> {
        (**self).try_read_range(cid, range)
    }

    fn has(&self, cid: &Cid) -> Result<bool, SourceError> {
        (**self).has(cid)
    }
}

impl<S: BlockSource + ?Sized> BlockSource for Arc<S> {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        (**self).block(cid)
    }

    fn read_range(&self, cid: &Cid, range: Range<u64>) -> Result<Option<Buf>, SourceError> {
        (**self).read_range(cid, range)
    }

    fn try_read_range(&self, cid: &Cid, range: Range<u64>) -> Option<Buf> {
        (**self).try_read_range(cid, range)
    }

    fn has(&self, cid: &Cid) -> Result<bool, SourceError> {
        (**self).has(cid)
    }
}

impl<S: BlockSink + ?Sized> BlockSink for &mut S {
    fn accept(&mut self, block: Block) -> Result<(), SinkError> {
        (**self).accept(block)
    }

    fn hasher(&self) -> Hasher {
        (**self).hasher()
    }
}

/// An in-memory source and sink for tests and small DAGs, with blocks keyed by multihash.
#[derive(Clone, Debug, Default)]
pub struct MemoryBlocks(HashMap<Vec<u8>, Buf>);

impl MemoryBlocks {
    /// Returns an empty block source.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a block to this in-memory source.
    pub fn insert(&mut self, block: Block) {
        let (cid, data) = block.into_parts();
        self.0.insert(cid.hash().to_bytes(), data);
    }

    /// Removes a block; returns false if there was none.
    pub fn remove(&mut self, cid: &Cid) -> bool {
        self.0.remove(&cid.hash().to_bytes()).is_some()
    }

    /// Returns the number of blocks in this source.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns true if this source has no blocks.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl BlockSource for MemoryBlocks {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        Ok(self.0.get(&cid.hash().to_bytes()).cloned())
    }
}

impl BlockSink for MemoryBlocks {
    fn accept(&mut self, block: Block) -> Result<(), SinkError> {
        self.insert(block);
        Ok(())
    }
}
