//! The files below a root, and the comparison of their bytes, which finds the same file in other chunks.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::hash::{DefaultHasher, Hasher};

use pop_dag::unixfs::{FileNode, FileReader};
use pop_dag::{BlockSource, Buf, Cid, Codec, SourceError};
use pop_store::Store;
use pop_units::ByteCount;

/// The size of the largest file that gives nothing away.
const TRIVIAL: ByteCount = ByteCount::new(4);

/// The files below a root, by their sizes.
pub(crate) type Files = BTreeMap<ByteCount, Vec<Cid>>;

/// A source that keeps the first error of the disk, or of a file that was added in place. Such an error can pass, and the block would then be sent after all.
struct CheckedReads<'a> {
    blocks: &'a dyn BlockSource,
    error: RefCell<Option<pop_store::Error>>,
}

impl<'a> CheckedReads<'a> {
    /// Runs work with `blocks`, and fails if the disk has failed meanwhile.
    fn run<T>(
        blocks: &'a dyn BlockSource,
        work: impl FnOnce(&dyn BlockSource) -> T,
    ) -> Result<T, pop_store::Error> {
        let checked = Self { blocks, error: RefCell::default() };
        let result = work(&checked);
        checked.error.into_inner().map_or(Ok(result), Err)
    }
}

impl BlockSource for CheckedReads<'_> {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        self.blocks.block(cid).or_else(|error| {
            if let Ok(error) = error.0.downcast::<pop_store::Error>()
                && may_pass(&error)
            {
                self.error.borrow_mut().get_or_insert(*error);
            }
            Ok(None)
        })
    }
}

/// Returns whether a block that cannot be read now may be sent later. A file in place that has other bytes will not get them back.
fn may_pass(error: &pop_store::Error) -> bool {
    matches!(error, pop_store::Error::Io { .. })
        || matches!(error, pop_store::Error::FileChanged { path, .. } if File::open(path).is_err())
}

/// Returns the files below a root, apart from trivial ones and those whose first block is missing. A raw block that `store` has
/// is not read.
pub(crate) fn list_files(
    store: &Store,
    blocks: &dyn BlockSource,
    root: &Cid,
) -> Result<Files, pop_store::Error> {
    let mut files = Files::new();
    let mut seen = HashSet::from([*root]);
    let mut waiting = vec![*root];
    while let Some(cid) = waiting.pop() {
        if let Some(size) = store.size(&cid)?.filter(|_| cid.codec() == Codec::Raw.code()) {
            files.entry(size).or_default().push(cid);
            continue;
        }
        let Ok(Some(data)) = CheckedReads::run(blocks, |blocks| blocks.block(&cid))? else { continue };
        let is_unixfs = [Codec::Raw, Codec::DagPb].iter().any(|codec| codec.code() == cid.codec());
        match FileNode::decode(&cid, &data, None).ok().filter(|_| is_unixfs) {
            Some(file) => files.entry(file.size()).or_default().push(cid),
            None => waiting
                .extend(pop_dag::links(&cid, &data).into_iter().flatten().filter(|link| seen.insert(*link))),
        }
    }
    files.retain(|size, _| *size > TRIVIAL);
    Ok(files)
}

/// Returns the hashes of the files that are complete.
pub(crate) fn digest_all(blocks: &dyn BlockSource, files: &[Cid]) -> Result<HashSet<u64>, pop_store::Error> {
    CheckedReads::run(blocks, |blocks| files.iter().filter_map(|file| digest(blocks, file)).collect())
}

/// Returns the hash of the bytes of a file, or `None` if some are missing, and so cannot be sent either.
fn digest(blocks: &dyn BlockSource, file: &Cid) -> Option<u64> {
    let mut reader = FileReader::open(file, blocks).ok()?;
    let mut hasher = DefaultHasher::new();
    loop {
        let chunk = reader.read_chunk(usize::MAX).ok()?;
        if chunk.is_empty() {
            return Some(hasher.finish());
        }
        hasher.write(&chunk);
    }
}

#[cfg(test)]
mod tests {
    use pop_dag::Block;

    use super::*;

    struct FailingDisk;

    impl BlockSource for FailingDisk {
        fn block(&self, _: &Cid) -> Result<Option<Buf>, SourceError> {
            Err(SourceError::new(pop_store::Error::Io {
                doing: "reading",
                source: std::io::Error::other("EIO"),
            }))
        }
    }

    #[test]
    fn a_read_error_fails_the_check_and_a_missing_block_does_not() {
        let file = *Block::of(Codec::Raw, Buf::from_static(b"a lesson")).cid();
        let read = |blocks: &dyn BlockSource| CheckedReads::run(blocks, |blocks| digest(blocks, &file)).ok();
        assert_eq!([read(&FailingDisk), read(&pop_dag::MemoryBlocks::new())], [None, Some(None)]);
    }
}
