//! The checks that a root without a price shares no data with one that is sold, whichever comes first. It would get that price by
//! surprise if it has the same blocks, and give the data away if it has other chunks.

use std::cell::RefCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::File;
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

/// The files below a root, by their sizes.
type Files = BTreeMap<ByteCount, Vec<Cid>>;

/// A source that keeps the first error of the disk, or of a file that was added in place. Such an error can pass, and the block would then be sent after all.
struct CheckedReads<'a> {
    blocks: &'a dyn BlockSource,
    error: RefCell<Option<pop_store::Error>>,
}

/// A root that is about to become public.
#[derive(Clone, Copy)]
pub struct NewPublication<'a> {
    /// The root.
    pub root: &'a Cid,
    /// Whether it is or gets pinned. Only then are its blocks compared, and not just its files.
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

/// A root that is compared with others.
#[derive(Clone, Copy)]
pub struct ComparedRoot<'a> {
    /// The root.
    pub root: &'a Cid,
    /// The store in which it is stored or staged.
    pub source: &'a Store,
    /// Its blocks in that store.
    pub blocks: &'a dyn BlockSource,
    /// The public store, which has all prices and the other roots.
    pub public: &'a Store,
}

impl ComparedRoot<'_> {
    /// Returns the published roots without a price that have its data, or data of each other, unless `price` is 0. Blocks the thread.
    pub fn find_unpriced(&self, price: PricePerByte) -> Result<BTreeSet<Cid>> {
        if price.is_free() {
            return Ok(BTreeSet::new());
        }
        let public = self.public;
        let mut unpriced = public.unpriced_roots()?;
        unpriced.retain(|other| other.hash() != self.root.hash());
        let mut found = BTreeSet::new();
        for other in self.find_sharing(unpriced.clone())? {
            // A version of a site can have sold blocks, and their price with them.
            if public.price_of(&other, PricePerByte::FREE)?.is_free() {
                found.insert(other);
            } else {
                unpriced.remove(&other);
            }
        }
        let mut waiting = found.clone();
        while let Some(next) = waiting.pop_first() {
            let compared = ComparedRoot { root: &next, source: public, blocks: public, public };
            let further = compared.find_sharing(&unpriced - &found)?;
            found.extend(&further);
            waiting.extend(further);
        }
        Ok(found)
    }

    /// Returns those of some roots of the owner that have any of its blocks, or one of its files in whatever chunks. Blocks the thread.
    pub fn find_sharing(&self, mut others: BTreeSet<Cid>) -> Result<BTreeSet<Cid>> {
        let Self { root, source, blocks, public } = *self;
        others.retain(|other| other.hash() != root.hash());
        if others.is_empty() {
            return Ok(others);
        }
        let mut sharing = &public.roots_with_blocks_of(root, source)? & &others;
        let files = list_files(public, blocks, root)?;
        let mut digests = BTreeMap::new();
        for other in &others - &sharing {
            for (size, theirs) in list_files(public, public, &other)? {
                let Some(own) = files.get(&size) else { continue };
                let own = match digests.entry(size) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(place) => place.insert(digest_all(blocks, own)?),
                };
                if !own.is_disjoint(&digest_all(public, &theirs)?) {
                    sharing.insert(other);
                    break;
                }
            }
        }
        Ok(sharing)
    }
}

/// Fails if there are `unpriced` roots, which have the price `default`. `same_price` makes the step that prices the first one, and
/// with its second argument the others.
pub fn refuse_unpriced(
    unpriced: &BTreeSet<Cid>,
    default: PricePerByte,
    same_price: impl FnOnce(&Cid, &str) -> String,
) -> Result<()> {
    let Some(first) = unpriced.first() else { return Ok(()) };
    let others: String = unpriced.iter().skip(1).map(|root| format!(" --also {root}")).collect();
    let roots = list_roots(unpriced);
    let message = format!("some of these files are also in {roots}, without a price of their own");
    Err(ApiError::new(ErrorCode::Refused, message).with_hint(format!(
        "nothing was changed; to sell these files, {}; to leave them as they are, first run `pop price set {first} \"{default}\"{others}`; or remove such a root with `pop rm`",
        same_price(first, &others)
    )))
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
                // Other files keep their price.
                if public.price_of_block(&file, PricePerByte::FREE)?.is_free() {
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
            if !digest_all(store, &own)?.is_disjoint(&digest_all(self.blocks, others)?) {
                return Ok(true);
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

/// Returns the error for a change that would give away data of the root `sold`.
pub fn undercut_error(sold: &Cid) -> ApiError {
    ApiError::new(
        ErrorCode::Refused,
        format!("this content shares data with {sold}, which has its own price"),
    )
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

fn digest_all(blocks: &dyn BlockSource, files: &[Cid]) -> Result<HashSet<u64>, pop_store::Error> {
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
