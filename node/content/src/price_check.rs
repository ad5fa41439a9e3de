//! The checks that no data are given away by mistake. A block has the lowest price of its roots, so a root without a price of its
//! own must not share data with one that is sold for more, whichever comes first.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{DefaultHasher, Hasher};

use pop_api_error::{ApiError, Result};
use pop_dag::unixfs::{FileNode, FileReader};
use pop_dag::{BlockSource, Buf, Cid, Codec, SourceError};
use pop_rpc::ErrorCode;
use pop_store::{RootPrice, Store};
use pop_units::{ByteCount, PricePerByte};

use crate::remove::list_roots;

/// The size of the largest file that gives nothing away.
const TRIVIAL: ByteCount = ByteCount::new(4);

/// The number of cheaper roots that an error or a result names.
pub const MAX_CHEAPER: usize = 20;

/// The files below a root, by their sizes.
type Files = BTreeMap<ByteCount, Vec<Cid>>;

/// A source that keeps the first error of the disk. Such an error can pass, and the block would then be sent after all.
struct CheckedReads<'a> {
    blocks: &'a dyn BlockSource,
    error: RefCell<Option<pop_store::Error>>,
}

/// A root that is about to become public.
#[derive(Clone, Copy)]
pub struct NewPublication<'a> {
    /// The root.
    pub root: &'a Cid,
    /// Whether it is or gets pinned. Only then does its price apply to the blocks that other roots have too.
    pub is_pinned: bool,
    /// The store in which it is stored or staged.
    pub source: &'a Store,
    /// Its blocks in that store.
    pub blocks: &'a dyn BlockSource,
    /// The public store, which has all prices.
    pub public: &'a Store,
    /// The private store, whose roots can have prices too.
    pub private: Option<&'a Store>,
}

/// A price that roots are about to get.
#[derive(Clone, Copy)]
pub struct NewPrice<'a> {
    /// The roots.
    pub roots: &'a [Cid],
    /// Their price.
    pub price: PricePerByte,
    /// The price of the node.
    pub default: PricePerByte,
    /// The public store, which has all prices.
    pub public: &'a Store,
}

impl NewPrice<'_> {
    /// Returns the other roots without a price of their own that would still give data of `root` away for less. Its blocks are
    /// stored or staged in `source`. Blocks the thread.
    pub fn find_cheaper(&self, root: &Cid, source: &Store) -> Result<BTreeSet<Cid>> {
        let mut cheaper = self.public.cheaper_roots(root, source, self.price, self.default)?;
        let is_named = |other: &Cid| self.roots.iter().any(|own| own.hash() == other.hash());
        cheaper.retain(|other| self.public.root_price(other).own.is_none() && !is_named(other));
        Ok(cheaper)
    }

    /// Fails if there are `cheaper` roots. `same_price` makes the step that gives the first one, and the others, this price.
    pub fn refuse(
        &self,
        cheaper: &BTreeSet<Cid>,
        same_price: impl FnOnce(&Cid, &str) -> String,
    ) -> Result<()> {
        let Some(first) = cheaper.first() else { return Ok(()) };
        let others: String =
            cheaper.iter().skip(1).take(MAX_CHEAPER).map(|root| format!(" --also {root}")).collect();
        let message = format!(
            "the price would not apply to all files, because some are in {}, at the price of the node",
            list_roots(cheaper)
        );
        Err(ApiError::new(ErrorCode::Refused, message).with_hint(format!(
            "nothing was changed; to sell these files, {}; to leave them as they are, first run `pop price set {first} \"{}\"{others}`",
            same_price(first, &others),
            self.default
        )))
    }
}

impl<'a> NewPublication<'a> {
    /// Describes the pin of a root in the public store.
    pub const fn pinned(root: &'a Cid, public: &'a Store, private: Option<&'a Store>) -> Self {
        Self { root, is_pinned: true, source: public, blocks: public, public, private }
    }

    /// Fails if it has no price, and would give away data that another root sells at its own. Blocks the thread.
    pub fn check_keeps_prices(&self) -> Result<()> {
        let Some(sold) = self.find_undercut()? else { return Ok(()) };
        Err(undercut_error(&sold).with_hint(format!(
            "run `pop price set {} PRICE` first; a price of 0 gives the shared data away",
            self.root
        )))
    }

    /// Returns the root for which [`Self::check_keeps_prices`] fails.
    pub(crate) fn find_undercut(&self) -> Result<Option<Cid>, pop_store::Error> {
        let public = self.public;
        let mut sold = public.root_prices();
        sold.retain(|(_, price)| price.is_sold_by_owner());
        if sold.is_empty() || public.root_price(self.root) != RootPrice::default() {
            return Ok(None);
        }
        if self.is_pinned
            && let Some(sold) = public.undercut_root(self.root, self.source)?
        {
            return Ok(Some(sold));
        }
        let mut files = Files::new();
        for (size, same) in list_files(public, self.blocks, self.root)? {
            for file in same {
                // Other files keep their price, or are free already.
                if !public.is_published(&file) && public.price_of_block(&file, PricePerByte::FREE)?.is_free()
                {
                    files.entry(size).or_default().push(file);
                }
            }
        }
        for (sold, _) in sold.into_iter().filter(|_| !files.is_empty()) {
            if self.has_file_of(&sold, &files)? {
                return Ok(Some(sold));
            }
        }
        Ok(None)
    }

    /// Returns whether a root sells the bytes of one of these `files`, in whatever chunks. Reads only files of equal sizes.
    fn has_file_of(&self, sold: &Cid, files: &Files) -> Result<bool, pop_store::Error> {
        let public = self.public;
        let store = if public.has(sold)? { public } else { self.private.unwrap_or(public) };
        for (size, own) in list_files(store, store, sold)? {
            let Some(others) = files.get(&size) else { continue };
            let mut digests = HashSet::new();
            for file in own {
                if !(public.is_published(&file)
                    && public.price_of_block(&file, PricePerByte::FREE)?.is_free())
                {
                    digests.extend(CheckedReads::run(store, |blocks| digest(blocks, &file))?);
                }
            }
            for file in others {
                let found = CheckedReads::run(self.blocks, |blocks| digest(blocks, file))?;
                if found.is_some_and(|other| digests.contains(&other)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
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
                && matches!(*error, pop_store::Error::Io { .. })
            {
                self.error.borrow_mut().get_or_insert(*error);
            }
            Ok(None)
        })
    }
}

pub(crate) fn undercut_error(sold: &Cid) -> ApiError {
    ApiError::new(
        ErrorCode::Refused,
        format!("this content shares data with {sold}, which has its own price"),
    )
}

/// Returns the files below a root, apart from trivial ones and those whose first block is missing. A raw block that `store` has
/// is not read.
fn list_files(store: &Store, blocks: &dyn BlockSource, root: &Cid) -> Result<Files, pop_store::Error> {
    let mut files = Files::new();
    let mut seen = HashSet::from([*root]);
    let mut waiting = vec![*root];
    while let Some(cid) = waiting.pop() {
        if let Some(size) = store.size(&cid)?.filter(|_| cid.codec() == Codec::Raw.code()) {
            files.entry(size).or_default().push(cid);
            continue;
        }
        let Ok(Some(data)) = CheckedReads::run(blocks, |blocks| blocks.block(&cid))? else {
            continue;
        };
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
