//! The check of a commit for denied files in other chunks. A put sees only one of their blocks, which the list does not have.

use std::collections::HashSet;
use std::io::Read;

use pop_dag::unixfs::{FileNode, FileReader};
use pop_dag::{BlockSource, Buf, Cid, SourceError};

use super::StoreInner;
use crate::default_chunks::{DEFAULT_CHUNK, has_default_chunks, read_in_default_chunks};
use crate::error::Error;
use crate::reachable::{ReachableBlocks, block_key};

/// The blocks that a commit can make visible: those of all refs and all staging areas.
struct AllBlocks<'a>(&'a StoreInner);

impl StoreInner {
    /// Fails if a file below some roots would get visible blocks, and is denied in the default chunks.
    pub(super) fn check_files_not_denied(&self, mut waiting: Vec<Cid>) -> Result<(), Error> {
        if self.denials().is_empty() {
            return Ok(());
        }
        let mut seen = HashSet::new();
        while let Some(cid) = waiting.pop() {
            if pop_dag::is_leaf(&cid) || !seen.insert(cid) {
                continue;
            }
            // The commit reports a block that it cannot read.
            let Ok(Some(data)) = self.read_cid(&cid, |_, _| true) else { continue };
            match FileNode::decode(&cid, &data, None).map(|file| file.child_count()) {
                Ok(0) => {}
                Ok(_) => self.check_file_not_denied(&cid)?,
                Err(_) => waiting.extend(pop_dag::links(&cid, &data).unwrap_or_default()),
            }
        }
        Ok(())
    }

    /// Of an incomplete file, it reads only the first chunk. Each of its ranges can be a commit.
    fn check_file_not_denied(&self, file: &Cid) -> Result<(), Error> {
        let blocks = AllBlocks(self);
        if has_default_chunks(&blocks, file) {
            return Ok(());
        }
        let reached = ReachableBlocks::find(&[*file], self)?;
        if !reached.blocks.keys().any(|key| self.index.get(key).is_some_and(|entry| entry.refs == 0)) {
            return Ok(());
        }
        let Ok(reader) = FileReader::open(file, &blocks) else { return Ok(()) };
        let limit = if reached.is_complete() { u64::MAX } else { DEFAULT_CHUNK.get() };
        let mut denied = None;
        read_in_default_chunks(&mut reader.take(limit), |block| {
            denied = denied.or_else(|| self.denials().find(&block_key(block.cid())));
        });
        denied.map_or(Ok(()), |cid| Err(Error::Denied { cid }))
    }
}

impl BlockSource for AllBlocks<'_> {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        self.0.read_cid(cid, |_, _| true).map_err(SourceError::new)
    }
}
