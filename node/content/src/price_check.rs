//! The checks that a root without a price shares no data with one that is sold, whichever comes first. It would get that price by
//! surprise if it has the same blocks, and give the data away if it has other chunks.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use pop_api_error::{ApiError, Result};
use pop_dag::{BlockSource, Cid};
use pop_rpc::ErrorCode;
use pop_store::{RootPrice, Store};
use pop_units::PricePerByte;

use crate::files_by_size::{Files, digest_all, list_files};
use crate::remove::list_roots;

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

/// Returns the error for a change that would give away data of the root `sold`.
pub fn undercut_error(sold: &Cid) -> ApiError {
    ApiError::new(
        ErrorCode::Refused,
        format!("this content shares data with {sold}, which has its own price"),
    )
}
