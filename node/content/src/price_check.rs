//! The check that publishing a root gives away no blocks and no files that another root sells.

use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hasher};

use pop_api_error::{ApiError, Result};
use pop_dag::unixfs::{FileNode, FileReader};
use pop_dag::{BlockSource, Cid, Codec};
use pop_rpc::ErrorCode;
use pop_store::{RootPrice, Store};
use pop_units::{ByteCount, PricePerByte};

/// The size of the largest file that gives nothing away.
const TRIVIAL: ByteCount = ByteCount::new(4);

/// The files below a root, by their sizes.
type Files = BTreeMap<ByteCount, Vec<Cid>>;

/// Fails if a root in `source` would give the node's price to blocks that have their own, once it is pinned and published in
/// `public`. Blocks the thread.
pub fn check_keeps_prices(public: &Store, source: &Store, root: &Cid) -> Result<()> {
    let Some(sold) = find_undercut(public, source, source, root)? else { return Ok(()) };
    Err(undercut_error(&sold).with_hint(format!(
        "run `pop price set {root} PRICE` first; a price of 0 gives the shared data away"
    )))
}

pub(crate) fn undercut_error(sold: &Cid) -> ApiError {
    ApiError::new(
        ErrorCode::Refused,
        format!("this content shares data with {sold}, which has its own price"),
    )
}

/// Returns a root that `public` sells at its own price, and whose data a `root` without one would give away. The `blocks` of that
/// root are stored or staged in `source`. Blocks the thread.
pub(crate) fn find_undercut(
    public: &Store,
    source: &Store,
    blocks: &dyn BlockSource,
    root: &Cid,
) -> Result<Option<Cid>> {
    if let Some(sold) = public.undercut_root(root, source)? {
        return Ok(Some(sold));
    }
    let mut sold = public.root_prices();
    sold.retain(|(_, price)| price.is_sold_by_owner());
    if sold.is_empty() || public.root_price(root) != RootPrice::default() {
        return Ok(None);
    }
    let mut files = list_files(public, blocks, root)?;
    // A published file keeps its price, or is free already.
    files.values_mut().for_each(|same| same.retain(|file| !public.is_published(file)));
    files.retain(|_, same| !same.is_empty());
    for (sold, _) in sold {
        if has_file_of(public, &sold, blocks, &files)? {
            return Ok(Some(sold));
        }
    }
    Ok(None)
}

/// Returns whether a root sells the bytes of one of the `files` in `blocks`, in whatever chunks. Reads only files of equal sizes.
fn has_file_of(public: &Store, sold: &Cid, blocks: &dyn BlockSource, files: &Files) -> Result<bool> {
    for (size, own) in list_files(public, public, sold)? {
        let Some(others) = files.get(&size) else { continue };
        let mut digests = HashSet::new();
        for file in own {
            if !public.price_of_block(&file, PricePerByte::FREE)?.is_free() {
                digests.extend(digest(public, &file));
            }
        }
        if others.iter().filter_map(|file| digest(blocks, file)).any(|other| digests.contains(&other)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the files below a root, apart from trivial ones and those whose first block is missing. A raw block that `public` has
/// is not read.
fn list_files(public: &Store, blocks: &dyn BlockSource, root: &Cid) -> Result<Files> {
    let mut files = Files::new();
    let mut seen = HashSet::from([*root]);
    let mut waiting = vec![*root];
    while let Some(cid) = waiting.pop() {
        if let Some(size) = public.size(&cid)?.filter(|_| cid.codec() == Codec::Raw.code()) {
            files.entry(size).or_default().push(cid);
            continue;
        }
        let Some(data) = blocks.block(&cid).map_err(|error| ApiError::of(ErrorCode::Storage, &error))? else {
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

/// Returns the hash of the bytes of a file, or `None` if they cannot all be read, and so cannot be sent either.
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
