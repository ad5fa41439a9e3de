//! The parts of a site that a volunteer must send to pass a check.

use std::sync::OnceLock;

use pop_dag::unixfs::{self, EntryKind, ExportError, Listing, raw_leaves};
use pop_dag::{BlockSource, Cid};
use pop_gateway::MIN_VOLUNTEER_FILE;
use pop_upstream::BlockSample;
use rand::seq::IndexedRandom;

/// The size of a sample.
const SAMPLE: usize = 4096;
/// The maximum number of files from which samples are taken.
const MAX_FILES: usize = 1024;

/// The reason why a site has no sample.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SampleError {
    #[error("the site has no file of at least {MIN_VOLUNTEER_FILE} in the default format")]
    NoLargeFile,
    #[error("this node cannot read the site")]
    Read(#[from] ExportError),
}

/// The large files of a version with their sizes, which are found at the first check.
pub(crate) struct LargeFiles {
    pub(crate) root: Cid,
    found: OnceLock<Vec<(Cid, u64)>>,
}

impl LargeFiles {
    pub(crate) const fn new(root: Cid) -> Self {
        Self { root, found: OnceLock::new() }
    }

    /// Returns a part of the root, which a follower serves only with the whole version, and a random part of a large file. Blocks
    /// the thread.
    pub(crate) fn choose_samples(&self, source: &dyn BlockSource) -> Result<[BlockSample; 2], SampleError> {
        let files = match self.found.get() {
            Some(files) => files,
            None => find(self.root, source).map(|files| self.found.get_or_init(|| files))?,
        };
        let (file, size) = files.choose(&mut rand::rng()).ok_or(SampleError::NoLargeFile)?;
        let leaves = raw_leaves(file, rand::random_range(0..*size), 1, source)?;
        let leaf = leaves.into_iter().flatten().next().ok_or(SampleError::NoLargeFile)?;
        Ok([sample(self.root, source)?, sample(leaf.cid, source)?])
    }
}

fn sample(cid: Cid, source: &dyn BlockSource) -> Result<BlockSample, ExportError> {
    let data = source.block(&cid)?.ok_or(ExportError::Missing { cid })?;
    let size = data.len().min(SAMPLE);
    let start = rand::random_range(0..=data.len() - size);
    Ok(BlockSample { cid, start, bytes: data.slice(start..start + size) })
}

/// Returns the large files below a directory that browsers can check. Small directories are not read.
fn find(root: Cid, source: &dyn BlockSource) -> Result<Vec<(Cid, u64)>, ExportError> {
    let mut files = Vec::new();
    let mut directories = vec![root];
    while let Some(directory) = directories.pop().filter(|_| files.len() < MAX_FILES) {
        for entry in Listing::open(&directory, source)? {
            let entry = entry?;
            // A denied file is missing.
            let large =
                (entry.tsize >= MIN_VOLUNTEER_FILE).then(|| unixfs::resolve(&entry.cid, &[], source).ok());
            let Some(found) = large.flatten() else { continue };
            if found.kind == EntryKind::Directory {
                directories.push(found.cid);
            } else if found.kind == EntryKind::File
                && found.size >= MIN_VOLUNTEER_FILE
                && raw_leaves(&found.cid, 0, 1, source)?.is_some()
            {
                files.push((found.cid, found.size.get()));
            }
        }
    }
    files.truncate(MAX_FILES);
    Ok(files)
}
