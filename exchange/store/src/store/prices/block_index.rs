//! The index from blocks to the roots that decide their price, and the price of any CID that follows from it.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use pop_dag::{Cid, DagScope, Scope, Walk};
use pop_units::PricePerByte;

use super::to_v1;
use crate::error::Error;
use crate::reachable::{ReachableBlocks, block_key};
use crate::refs;
use crate::store::{Store, StoreInner};
use crate::withheld::Fingerprint;

/// Maximum number of remembered results of walks. At the limit, all are forgotten.
const MAX_WALKED: usize = 4096;

/// The price of a root or block with all that it links to.
struct DagPrice {
    price: PricePerByte,
    /// False if a missing block could have a higher one.
    is_final: bool,
}

/// The blocks of the roots that are pinned, leased or have a price, in about 30 bytes each.
#[derive(Default)]
pub(super) struct BlockIndex {
    /// Makes fingerprints. Its key is random, so a client cannot construct a block that passes for another one.
    hasher: RandomState,
    /// The fingerprints of each block and of its root.
    blocks: BTreeSet<(u64, u64)>,
    roots: HashMap<u64, Cid>,
    /// The prices of complete DAGs, by their root and the node's price.
    walked: HashMap<(Cid, PricePerByte), PricePerByte>,
}

impl BlockIndex {
    /// Returns the indexed roots that contain a block.
    pub(super) fn roots_of(&self, key: &[u8]) -> impl Iterator<Item = &Cid> + use<'_> {
        let block = self.hasher.hash_one(key);
        self.blocks.range((block, 0)..=(block, u64::MAX)).filter_map(|(_, root)| self.roots.get(root))
    }
}

impl Store {
    /// Returns the price of a root or block with all that it links to, on a node whose price is `default`. Blocks the thread only
    /// if [`Self::has_root_prices`].
    ///
    /// # Errors
    /// An I/O error occurs. The content must not be given away then.
    pub fn price_of(&self, cid: &Cid, default: PricePerByte) -> Result<PricePerByte, Error> {
        if !self.has_root_prices() {
            return Ok(default);
        }
        Ok(self.price_dag(cid, default)?.price)
    }

    /// Like [`Self::price_of`], for the content at a path: the price of its target, if that is below the root's.
    ///
    /// # Errors
    /// As [`Self::price_of`].
    pub fn price_at(
        &self,
        root: &Cid,
        path: &[String],
        default: PricePerByte,
    ) -> Result<PricePerByte, Error> {
        let of_root = self.price_of(root, default)?;
        if path.is_empty() || of_root.is_free() || !self.has_root_prices() {
            return Ok(of_root);
        }
        Ok(self.price_target(root, path, default)?.map_or(of_root, |of_target| of_target.min(of_root)))
    }

    /// Returns the highest price of the target of a path, and of the data in the blocks that lead to it. Names are no data. Returns
    /// `None` if the path does not exist, or a block is missing.
    fn price_target(
        &self,
        root: &Cid,
        path: &[String],
        default: PricePerByte,
    ) -> Result<Option<PricePerByte>, Error> {
        let Ok(mut walk) = Walk::new(*root, &Scope::new(path.to_vec(), DagScope::Block)) else {
            return Ok(None);
        };
        let mut highest = PricePerByte::FREE;
        while let Some(cid) = walk.want().copied().filter(|_| walk.target().is_none()) {
            let Some(data) = self.get(&cid)?.filter(|data| walk.on_block(data).is_ok()) else {
                return Ok(None);
            };
            let has_inline_file = pop_dag::links(&cid, &data)
                .is_ok_and(|links| links.iter().any(|link| pop_dag::identity_data(link).is_some()));
            if has_inline_file || self.inner.has_data(&block_key(&cid)) {
                highest = highest.max(self.price_of_block(&cid, default)?);
            }
        }
        let target = walk.target().map(|target| self.price_dag(target, default)).transpose()?;
        Ok(target.filter(|target| target.is_final).map(|target| target.price.max(highest)))
    }

    fn price_dag(&self, cid: &Cid, default: PricePerByte) -> Result<DagPrice, Error> {
        let inner = &self.inner;
        let cid = to_v1(cid);
        let row = inner.prices.row(&cid);
        let least = row.or(default);
        if row.own.is_some() {
            return Ok(DagPrice { price: least, is_final: true });
        }
        {
            let mut index = inner.prices.index.lock();
            inner.update_price_index(&mut index)?;
            if let Some(price) = index.walked.get(&(cid, default)) {
                return Ok(DagPrice { price: *price, is_final: true });
            }
        }
        let reachable = ReachableBlocks::find(&[cid], &**inner)?;
        let mut index = inner.prices.index.lock();
        inner.update_price_index(&mut index)?;
        let mut known = HashMap::new();
        let mut highest = None;
        for key in reachable.blocks.keys() {
            highest = highest.max(Some(inner.block_price(&index, key, default, &mut known)?));
        }
        // The price of a stored root block has the root's row in it. A missing one, or one inside its CID, has no price.
        let is_stored = reachable.blocks.contains_key(&block_key(&cid));
        let price = if is_stored { highest.unwrap_or(least) } else { highest.unwrap_or(least).max(least) };
        if reachable.is_complete() {
            if index.walked.len() >= MAX_WALKED {
                index.walked.clear();
            }
            index.walked.insert((cid, default), price);
        }
        Ok(DagPrice { price, is_final: reachable.is_complete() })
    }

    /// Returns the price of one block without those that it links to, on a node whose price is `default`. Blocks the thread only
    /// if [`Self::has_root_prices`].
    ///
    /// # Errors
    /// As [`Self::price_of`].
    pub fn price_of_block(&self, cid: &Cid, default: PricePerByte) -> Result<PricePerByte, Error> {
        if !self.has_root_prices() {
            return Ok(default);
        }
        let mut index = self.inner.prices.index.lock();
        self.inner.update_price_index(&mut index)?;
        self.inner.block_price(&index, &block_key(cid), default, &mut HashMap::new())
    }
}

impl StoreInner {
    /// Returns the price of a block. `known` keeps the results of [`Self::is_unpriced`] for the next blocks.
    fn block_price(
        &self,
        index: &BlockIndex,
        key: &[u8],
        default: PricePerByte,
        known: &mut HashMap<Cid, bool>,
    ) -> Result<PricePerByte, Error> {
        let mut explicit = None::<PricePerByte>;
        let mut is_in_unpriced = false;
        let mut of_others = default;
        let mut of_publishers = HashMap::<Fingerprint, PricePerByte>::new();
        for root in index.roots_of(key) {
            let row = self.prices.row(root);
            if row.own.is_some() {
                explicit = Some(explicit.map_or(row.or(default), |lowest| lowest.min(row.or(default))));
                continue;
            }
            let is_unpriced = known.get(root).copied().map_or_else(|| self.is_unpriced(root), Ok)?;
            known.insert(*root, is_unpriced);
            is_in_unpriced |= is_unpriced;
            match row.publisher {
                Some(publisher) => {
                    let lowest = of_publishers.entry(publisher).or_insert(row.or(default));
                    *lowest = row.or(default).min(*lowest);
                }
                None => of_others = of_others.max(row.or(default)),
            }
        }
        Ok(match explicit {
            Some(price) if is_in_unpriced && price > default && !self.has_data(key) => default,
            Some(price) => price,
            None if is_in_unpriced => default,
            None => of_publishers.into_values().fold(of_others, Ord::max),
        })
    }

    /// Brings the index up to date. After an error, the next call starts again.
    pub(super) fn update_price_index(&self, index: &mut BlockIndex) -> Result<(), Error> {
        // From here on, changes are noted, so none is missed while the roots are read.
        let changed = self.prices.changed.lock().replace(HashSet::new());
        let roots = changed.unwrap_or_else(|| {
            *index = BlockIndex::default();
            let with_row: Vec<Cid> = self.prices.rows.read().keys().copied().collect();
            self.pinned_roots().chain(with_row).collect()
        });
        if roots.is_empty() {
            return Ok(());
        }
        index.walked.clear();
        self.index_priced_roots(index, roots).inspect_err(|_| *self.prices.changed.lock() = None)
    }

    /// Replaces what the index has of some roots. It has only those that are pinned, leased or have a price.
    fn index_priced_roots(&self, index: &mut BlockIndex, roots: HashSet<Cid>) -> Result<(), Error> {
        let known = index.roots.len();
        index.roots.retain(|_, root| !roots.contains(root));
        if index.roots.len() < known {
            index.blocks.retain(|(_, root)| index.roots.contains_key(root));
        }
        for root in roots {
            if self.prices.row(&root).is_indexed()
                || refs::load_meta(&self.state, &root)?.is_some_and(|meta| meta.pinned)
            {
                let id = index.hasher.hash_one(root);
                let reachable = ReachableBlocks::find(&[root], self)?;
                index.blocks.extend(reachable.blocks.keys().map(|key| (index.hasher.hash_one(key), id)));
                index.roots.insert(id, root);
            }
        }
        Ok(())
    }
}
