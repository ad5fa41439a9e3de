//! The price at which this node sells a given root or block. Every way out of the node asks here.

use std::time::Instant;

use pop_dag::Cid;
use pop_store::{Error, Store};
use pop_units::{AttoFil, PricePerByte};

use super::price::CurrentPrice;

/// Stands for the node's price while its exchange rate is unknown. It is above every other price.
const UNKNOWN: PricePerByte = PricePerByte::per_gib(AttoFil::new(u128::MAX));

/// The node's price together with those of single roots, which the store of public content keeps. [`Store::price_of`] has the rule.
#[derive(Clone, Debug)]
pub struct RootPrices {
    store: Store,
    node: CurrentPrice,
}

impl RootPrices {
    /// Creates a handle. Does not block.
    pub fn new(store: &Store, node: &CurrentPrice) -> Self {
        Self { store: store.clone(), node: node.clone() }
    }

    /// Returns the price of a root or block with all that it links to. `None` means that it is unknown, because the exchange rate
    /// is out of date or the store fails. Nothing must be sold or given away then. Blocks the thread.
    pub fn price_of(&self, root: &Cid) -> Option<PricePerByte> {
        self.price_at(root, &[])
    }

    /// Like [`Self::price_of`], for the content at a path.
    pub fn price_at(&self, root: &Cid, path: &[String]) -> Option<PricePerByte> {
        self.store.price_at(root, path, self.node_price()).ok().filter(|price| *price != UNKNOWN)
    }

    /// Like [`Self::price_of`], for the floor of copies at other nodes. Nothing is known of a root that is gone with its row.
    pub fn price_for_copies(&self, root: &Cid) -> Option<PricePerByte> {
        let is_known = self.store.root_price(root).is_for_sale()
            || self.store.root_price(root).own.is_some()
            || self.store.ref_meta(root).ok()?.is_some()
            || self.store.has(root).ok()?;
        self.price_of(root).filter(|_| is_known)
    }

    /// Returns whether everyone who may read a root or block gets it without paying. Blocks the thread.
    pub fn is_free(&self, root: &Cid) -> bool {
        self.is_free_at(root, &[])
    }

    /// Like [`Self::is_free`], for the content at a path.
    pub fn is_free_at(&self, root: &Cid, path: &[String]) -> bool {
        self.price_at(root, path).is_some_and(PricePerByte::is_free)
    }

    /// Like [`Self::is_free`], but without the blocks that this one links to.
    pub fn is_block_free(&self, block: &Cid) -> bool {
        self.store.price_of_block(block, self.node_price()).is_ok_and(PricePerByte::is_free)
    }

    /// Returns whether no content can have a price. Does not block.
    pub fn is_all_free(&self) -> bool {
        self.node.is_free() && !self.store.has_root_prices()
    }

    /// Returns whether any content can be free. Does not block.
    pub fn may_be_free(&self) -> bool {
        self.node.is_free() || self.store.has_root_prices()
    }

    /// Durably sets or removes the owner's price for a root. Blocks the thread.
    ///
    /// # Errors
    /// The store fails.
    pub fn set(&self, root: &Cid, price: Option<PricePerByte>) -> Result<(), Error> {
        self.store.set_price(root, price).inspect(|()| self.note_sales())
    }

    /// Durably records the lowest price of a copy for somebody else. Call it before the copy is committed, also if it is free: a
    /// copy then never makes other content cheaper, except that of its own `publisher`. Blocks the thread.
    ///
    /// # Errors
    /// The store fails.
    pub fn set_floor(&self, root: &Cid, floor: PricePerByte, publisher: Option<&[u8]>) -> Result<(), Error> {
        self.store.set_price_floor(root, floor, publisher)?;
        self.node.note_priced_root(!floor.is_free());
        Ok(())
    }

    /// Ends the floor of a copy. It holds for as long as the root stays stored. Blocks the thread.
    ///
    /// # Errors
    /// The store fails.
    pub fn clear_floor(&self, root: &Cid) -> Result<(), Error> {
        self.store.end_price_floor(root)
    }

    /// Starts the checks that a seller needs, if any root has a price. Call it at the start, and after a commit with a price.
    pub fn note_sales(&self) {
        self.node.note_priced_root(self.store.root_prices().iter().any(|(_, price)| price.is_for_sale()));
    }

    /// Returns the price of the node in FIL, or the highest possible one while its exchange rate is unknown.
    pub fn node_price(&self) -> PricePerByte {
        self.node.in_fil(Instant::now()).unwrap_or(UNKNOWN)
    }
}
