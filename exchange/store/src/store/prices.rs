//! The prices of single roots, and what follows from them for any CID.
//!
//! A request can name any block, and a stranger can make a root that links to any block. So the price belongs to the blocks:
//!
//! 1. A block in roots to which the owner has given a price has the lowest of these prices.
//! 2. Otherwise, it has the node's price if it is in an *unpriced* root: one that is pinned, published, and neither a copy for
//!    somebody else nor a part of priced content. Such a root also keeps that price for its blocks without data.
//! 3. Any other block has the node's price, or the highest floor or kept price of the roots that contain it. Of the copies of one
//!    publisher only the lowest floor counts, as at that publisher.
//!
//! So only an explicit price makes sold data cheaper, whatever is published, and in whatever order. A root with a price is sold at
//! that, and any other CID at the highest price of the blocks below it. A path costs no more than its target. The row of a root does
//! not depend on its ref, so it is written before the root is visible, and outlasts an eviction or a repair.

mod block_index;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use pop_dag::{Audience, Cid};
use pop_units::PricePerByte;
use serde::{Deserialize, Serialize};

use self::block_index::BlockIndex;
use super::{Store, StoreInner};
use crate::error::{Error, KeyValueError};
use crate::reachable::{ReachableBlocks, block_key};
use crate::refs::marks::{self, Extent};
use crate::refs::{self, RefMeta, annotations};
use crate::state::{Batch, KeyValueStore};
use crate::withheld::{Fingerprint, fingerprint};

/// The table of [`RootPrice`]s. Its keys are binary CIDs of version 1.
const TABLE: &str = "prices/root";

/// What is recorded about the price of one root.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootPrice {
    /// The price that the owner has set instead of the node's.
    pub own: Option<PricePerByte>,
    /// The lowest price that the publisher of a copy allows.
    pub floor: Option<PricePerByte>,
    /// The publisher whose lease has set the floor, while it lasts.
    #[serde(default)]
    publisher: Option<Fingerprint>,
    /// Whether the floor is deleted once the root is gone.
    is_floor_ended: bool,
    /// The price that a part of priced content had when the owner pinned it. It stays when that content goes.
    #[serde(default)]
    kept: Option<PricePerByte>,
}

/// A guard that keeps the check of a publication or of a price true until the change is made.
#[must_use]
pub struct PriceHold<'a> {
    _publication: Option<RwLockReadGuard<'a, ()>>,
    _change: Option<RwLockWriteGuard<'a, ()>>,
}

impl RootPrice {
    /// Returns the price of the root on a node whose price is `default`.
    pub fn or(self, default: PricePerByte) -> PricePerByte {
        self.own
            .unwrap_or_else(|| default.max(self.kept.unwrap_or_default()))
            .max(self.floor.unwrap_or_default())
    }

    /// Returns whether the root costs something even on a node without a price.
    pub fn is_for_sale(self) -> bool {
        !self.or(PricePerByte::FREE).is_free()
    }

    /// Returns whether the owner has set a price above 0.
    pub fn is_sold_by_owner(self) -> bool {
        self.own.is_some_and(|own| !own.is_free())
    }

    /// Returns whether the root is a pinned part of priced content.
    pub const fn is_part(self) -> bool {
        self.kept.is_some()
    }

    /// Returns whether the root has no price, and is neither a copy nor a part.
    const fn is_unpriced(self) -> bool {
        self.own.is_none() && self.floor.is_none() && self.kept.is_none()
    }

    /// Returns whether the root matters for the price of its blocks, also if it is not pinned.
    fn is_indexed(self) -> bool {
        self.has_effect() || self.publisher.is_some()
    }

    /// Returns whether the price can differ from the node's.
    fn has_effect(self) -> bool {
        self.own.is_some() || self.is_for_sale()
    }
}

/// The rows of [`TABLE`], and an index of blocks that is filled when a price is asked for. Locks are acquired in the order of the
/// fields, and the first three before those of the store.
#[derive(Default)]
pub(crate) struct Prices {
    hold: RwLock<()>,
    /// Held while a row is read, changed and written.
    writing: Mutex<()>,
    index: Mutex<BlockIndex>,
    rows: RwLock<HashMap<Cid, RootPrice>>,
    /// The roots that the index must read again. `None` until it is filled.
    changed: Mutex<Option<HashSet<Cid>>>,
    /// Whether any row has an effect.
    has_effect: AtomicBool,
    /// The number of changes of rows.
    version: AtomicU64,
}

impl Prices {
    /// Reads all rows.
    pub(crate) fn load(state: &KeyValueStore) -> Result<Self, KeyValueError> {
        let mut rows = HashMap::new();
        for (key, value) in state.scan(TABLE, &[])? {
            let root = Cid::try_from(key).map_err(row_error)?;
            rows.insert(root, serde_ipld_dagcbor::from_slice::<RootPrice>(&value).map_err(row_error)?);
        }
        let has_effect = AtomicBool::new(rows.values().any(|row| row.has_effect()));
        Ok(Self { rows: RwLock::new(rows), has_effect, ..Self::default() })
    }

    /// Tells the index that the row of a ref was written. The blocks that a commit adds must not be visible yet.
    pub(crate) fn note_ref(&self, old: Option<&RefMeta>, new: Option<&RefMeta>) {
        let Some(root) = new.or(old).map(|meta| to_v1(&meta.root)) else { return };
        let relevant = |meta: &RefMeta| (meta.pinned, meta.complete, meta.size);
        let is_pinned = old.into_iter().chain(new).any(|meta| meta.pinned);
        if old.map(relevant) != new.map(relevant) && (is_pinned || self.row(&root).is_indexed()) {
            self.note_change(root);
        }
    }

    fn note_change(&self, root: Cid) {
        if let Some(changed) = self.changed.lock().as_mut() {
            changed.insert(root);
        }
    }

    fn row(&self, root: &Cid) -> RootPrice {
        self.rows.read().get(root).copied().unwrap_or_default()
    }
}

impl Store {
    /// Returns what is recorded about the price of exactly this root. Does not block.
    pub fn root_price(&self, root: &Cid) -> RootPrice {
        self.inner.prices.row(&to_v1(root))
    }

    /// Returns the roots whose price can differ from the node's, as sorted CIDs of version 1. Does not block.
    pub fn root_prices(&self) -> Vec<(Cid, RootPrice)> {
        let rows = self.inner.prices.rows.read();
        let mut listed: Vec<_> =
            rows.iter().filter(|(_, row)| row.has_effect()).map(|(root, row)| (*root, *row)).collect();
        listed.sort_by_key(|(root, _)| *root);
        listed
    }

    /// Returns a number that changes with the result of [`Self::root_prices`]. Does not block.
    pub fn prices_version(&self) -> u64 {
        self.inner.prices.version.load(Ordering::Acquire)
    }

    /// Returns whether the price of any content can differ from the node's. Does not block.
    pub fn has_root_prices(&self) -> bool {
        self.inner.prices.has_effect.load(Ordering::Acquire)
    }

    /// Keeps other threads from changing a price, and with `changes_price` also from publishing. Blocks the thread.
    pub fn hold_prices(&self, changes_price: bool) -> PriceHold<'_> {
        let hold = &self.inner.prices.hold;
        PriceHold {
            _publication: (!changes_price).then(|| hold.read()),
            _change: changes_price.then(|| hold.write()),
        }
    }

    /// Durably sets or removes the owner's price for a root, which need not be committed yet. A part no longer keeps its old price.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn set_price(&self, root: &Cid, own: Option<PricePerByte>) -> Result<(), Error> {
        self.inner.change_price(to_v1(root), |row| RootPrice {
            own,
            kept: row.kept.and(Some(PricePerByte::FREE)),
            ..row
        })
    }

    /// Like [`Self::set_price`], for a root that the owner adds with its bytes. It then has no floor, because it is no copy.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn set_price_without_floor(&self, root: &Cid, own: Option<PricePerByte>) -> Result<(), Error> {
        self.inner.change_price(to_v1(root), |_| RootPrice { own, ..RootPrice::default() })
    }

    /// Durably records that a CID is a pinned part, if it is one of priced content. Call it before the pin, which would otherwise make
    /// it an unpriced root. A part follows the prices of the roots that contain it, and keeps the one that it has now when they go.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn keep_price(&self, cid: &Cid) -> Result<(), Error> {
        if self.root_price(cid) != RootPrice::default() {
            return Ok(());
        }
        let kept = Some(self.price_of_block(cid, PricePerByte::FREE)?).filter(|price| !price.is_free());
        self.inner.change_price(to_v1(cid), |row| RootPrice { kept, ..row })
    }

    /// Durably removes the owner's price and the kept price of a root that was removed. Its floor stays.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn forget_price(&self, root: &Cid) -> Result<(), Error> {
        self.inner.change_price(to_v1(root), |row| RootPrice { own: None, kept: None, ..row })
    }

    /// Returns the highest floor of a root, or of the copies that contain it as a pinned part. Blocks the thread.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn floor_of(&self, root: &Cid) -> Result<Option<PricePerByte>, Error> {
        let row = self.root_price(root);
        if !row.is_part() || !self.has_root_prices() {
            return Ok(row.floor);
        }
        let mut index = self.inner.prices.index.lock();
        self.inner.update_price_index(&mut index)?;
        Ok(index.roots_of(&block_key(root)).filter_map(|other| self.inner.prices.row(other).floor).max())
    }

    /// Returns a root with a price of the owner that sells data of `root`, unless that has a price too. The
    /// same chunk in another encoding counts too. The blocks of `root` must be stored or staged in `source`. Blocks the thread only
    /// if [`Self::has_root_prices`].
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn undercut_root(&self, root: &Cid, source: &Self) -> Result<Option<Cid>, Error> {
        if !self.has_root_prices() || self.root_price(root) != RootPrice::default() {
            return Ok(None);
        }
        let inner = &self.inner;
        if !inner.prices.rows.read().values().any(|row| row.is_sold_by_owner()) {
            return Ok(None);
        }
        let reachable = ReachableBlocks::find(&[*root], &*source.inner)?;
        for key in reachable.blocks.keys() {
            // The block is read without the lock, which every request for content needs.
            let twins = source.inner.twin_keys(key);
            let mut index = inner.prices.index.lock();
            inner.update_price_index(&mut index)?;
            let forms = std::iter::once(key).chain(twins.iter().map(|twin| &**twin));
            let mut roots = forms.flat_map(|form| index.roots_of(form));
            let sold = roots.find(|root| inner.prices.row(root).is_sold_by_owner()).copied();
            drop(roots);
            drop(index);
            if sold.is_some() && source.inner.has_data(key) {
                return Ok(sold);
            }
        }
        Ok(None)
    }

    /// Returns the other roots of the owner that have data blocks of `root`, which must be stored or staged in `source`. Blocks the thread.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn roots_with_blocks_of(&self, root: &Cid, source: &Self) -> Result<BTreeSet<Cid>, Error> {
        let inner = &*self.inner;
        let mut found = BTreeSet::new();
        for key in ReachableBlocks::find(&[*root], &*source.inner)?.blocks.keys() {
            let mut index = inner.prices.index.lock();
            inner.update_price_index(&mut index)?;
            let others =
                index.roots_of(key).filter(|other| **other != to_v1(root) && !found.contains(*other));
            let others: Vec<Cid> = others.copied().collect();
            drop(index);
            for other in others {
                let is_owners = inner.prices.row(&other).own.is_some() || inner.is_unpriced(&other)?;
                if is_owners && source.inner.has_data(key) {
                    found.insert(other);
                }
            }
        }
        Ok(found)
    }

    /// Returns the published roots without a price that are neither copies nor parts of priced content, whether or not they are
    /// pinned, in CID version 1. Reads all refs, and blocks the thread.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn unpriced_roots(&self) -> Result<BTreeSet<Cid>, Error> {
        let mut roots = BTreeSet::new();
        for meta in refs::metas(&self.inner.state) {
            let root = to_v1(&meta?.root);
            if self.root_price(&root).is_unpriced()
                && self.inner.is_published_root(&root)?
                && self.price_of_block(&root, PricePerByte::FREE)?.is_free()
            {
                roots.insert(root);
            }
        }
        Ok(roots)
    }

    /// Durably records that a root is a copy for somebody else, with its lowest price. Call it before the commit, also for a free
    /// copy. A root that the owner has published and pinned keeps its price. `publisher` is an ID, if the floor is that of one alone.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn set_price_floor(
        &self,
        root: &Cid,
        floor: PricePerByte,
        publisher: Option<&[u8]>,
    ) -> Result<(), Error> {
        let root = to_v1(root);
        let row = self.inner.prices.row(&root);
        if row.floor.is_none() && !row.is_part() && self.inner.is_published_pin(&root)? {
            return Ok(());
        }
        self.inner.change_price(root, |row| RootPrice {
            floor: Some(floor),
            publisher: publisher.map(fingerprint),
            is_floor_ended: false,
            ..row
        })
    }

    /// Ends the floor of a root. It holds for as long as the root stays stored or can come back, and a later call deletes it.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn end_price_floor(&self, root: &Cid) -> Result<(), Error> {
        let inner = &self.inner;
        inner.change_price(to_v1(root), |row| RootPrice {
            is_floor_ended: row.floor.is_some(),
            publisher: None,
            ..row
        })?;
        let ended: Vec<Cid> = inner
            .prices
            .rows
            .read()
            .iter()
            .filter(|(_, row)| row.is_floor_ended)
            .map(|(root, _)| *root)
            .collect();
        for root in ended {
            // A restored backup has the annotations of its pinned roots before their blocks are back.
            let is_awaited = || inner.state.scan_first(annotations::TABLE, &refs::ref_id(&root), 1);
            // A root that was made private is withheld, and can come back without a lease.
            let may_return = self.root_price(&root).is_for_sale() && self.is_withheld(&root);
            if !self.has(&root)? && !may_return && is_awaited()?.is_empty() {
                let without_floor =
                    |row: RootPrice| RootPrice { own: row.own, kept: row.kept, ..RootPrice::default() };
                inner.change_price(root, |row| if row.is_floor_ended { without_floor(row) } else { row })?;
            }
        }
        Ok(())
    }
}

impl StoreInner {
    /// Durably changes the row of a root.
    fn change_price(&self, root: Cid, change: impl FnOnce(RootPrice) -> RootPrice) -> Result<(), Error> {
        let prices = &self.prices;
        let _writing = prices.writing.lock();
        let old = prices.row(&root);
        let new = change(old);
        if new == old {
            return Ok(());
        }
        let is_empty = new == RootPrice::default();
        self.state.apply(if is_empty {
            Batch::new().delete(TABLE, root.to_bytes()).use_reserve()
        } else {
            Batch::new().put(TABLE, root.to_bytes(), serde_ipld_dagcbor::to_vec(&new).map_err(row_error)?)
        })?;
        let mut rows = prices.rows.write();
        if is_empty {
            rows.remove(&root);
        } else {
            rows.insert(root, new);
        }
        prices.note_change(root);
        prices.version.fetch_add(1, Ordering::Release);
        let has_effect = new.has_effect() || rows.values().any(|row| row.has_effect());
        prices.has_effect.store(has_effect, Ordering::Release);
        if !has_effect {
            // Nothing reads the changes until there is a price again.
            *prices.changed.lock() = None;
        }
        Ok(())
    }

    fn pinned_roots(&self) -> impl Iterator<Item = Cid> + use<> {
        let pinned: Vec<_> = self.cache.lock().totals.pinned_ids.iter().cloned().collect();
        pinned.into_iter().filter_map(|id| Some(to_v1(&Cid::try_from(id.as_bytes()).ok()?)))
    }

    fn is_published_root(&self, root: &Cid) -> Result<bool, Error> {
        Ok(marks::load(&self.state, root, Audience::Everyone)? == Some(Extent::Whole))
    }

    /// Returns whether a root is pinned, and published as a whole.
    fn is_published_pin(&self, root: &Cid) -> Result<bool, Error> {
        Ok(refs::load_meta(&self.state, root)?.is_some_and(|meta| meta.pinned)
            && self.is_published_root(root)?)
    }

    fn is_unpriced(&self, root: &Cid) -> Result<bool, Error> {
        Ok(self.prices.row(root).is_unpriced() && self.is_published_pin(root)?)
    }
}

/// Both versions of a CID name the same root.
fn to_v1(root: &Cid) -> Cid {
    Cid::new_v1(root.codec(), *root.hash())
}

fn row_error(error: impl std::fmt::Display) -> KeyValueError {
    KeyValueError::Row { table: TABLE, what: error.to_string() }
}
