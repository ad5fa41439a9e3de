//! API methods for the prices of roots.

use std::collections::BTreeSet;

use pop_api_error::{ApiError, Result};
use pop_billing::money::root_prices::RootPrices;
use pop_content::price_check::{ComparedRoot, refuse_unpriced, undercut_error};
use pop_content::private::PrivateContent;
use pop_dag::Cid;
use pop_rpc::{ErrorCode, PriceSetParams, PricedRoot, RootParams};
use pop_store::Store;
use pop_units::PricePerByte;

use crate::follow::update_all;
use crate::node::NodeState;

/// The number of cheaper roots that a result names.
const MAX_CHEAPER: usize = 20;

/// What the methods read and change. Its functions block the thread.
struct PriceBook {
    prices: RootPrices,
    store: Store,
    private: PrivateContent,
}

impl PriceBook {
    fn entry(&self, root: Cid) -> Result<PricedRoot> {
        let recorded = self.store.root_price(&root);
        let text = |price: Option<PricePerByte>| price.map(|price| price.to_string());
        Ok(PricedRoot {
            root: root.into(),
            price: text(self.prices.price_of(&root)),
            own: text(recorded.own),
            floor: text(recorded.floor),
            stored: self.store.has(&root)? || self.private.contains(&root)?,
            cheaper: None,
        })
    }

    /// Like [`Self::entry`], with the roots that have its data for less.
    fn full_entry(&self, root: Cid) -> Result<PricedRoot> {
        let mut cheaper = BTreeSet::new();
        if let Some(price) = self.store.root_price(&root).own.filter(|price| !price.is_free()) {
            cheaper = self.store.roots_with_blocks_of(&root, &self.store)?;
            cheaper.retain(|other| self.store.root_price(other).own.is_some_and(|own| own < price));
        }
        let cheaper = Some(cheaper.into_iter().take(MAX_CHEAPER).map(Into::into).collect());
        Ok(PricedRoot { cheaper, ..self.entry(root)? })
    }

    /// Returns the entry of content that is stored or has a price.
    fn known_entry(&self, root: Cid) -> Result<PricedRoot> {
        let entry = self.full_entry(root)?;
        if entry.stored || entry.own.is_some() || entry.floor.is_some() {
            Ok(entry)
        } else {
            Err(pop_store::Error::NoRef { root }.into())
        }
    }

    /// Gives all roots a price, or none of them.
    fn set(&self, roots: &[Cid], price: PricePerByte) -> Result<()> {
        let _hold = self.store.hold_prices(true);
        let mut unpriced = BTreeSet::new();
        for root in roots {
            self.check_can_have(*root, price)?;
            unpriced.extend(self.compare(root)?.find_unpriced(price)?);
        }
        unpriced.retain(|other| roots.iter().all(|root| root.hash() != other.hash()));
        refuse_unpriced(&unpriced, self.prices.node_price(), |first, others| {
            format!("repeat the command with `--also {first}{others}`")
        })?;
        roots.iter().try_for_each(|root| Ok(self.prices.set(root, Some(price))?))
    }

    /// Fails if a published root without a price would share data with one that is sold.
    fn check_unset(&self, root: Cid) -> Result<()> {
        let default = self.prices.node_price();
        let is_sold = |root: &Cid| self.store.root_price(root).is_sold_by_owner();
        let row = self.store.root_price(&root);
        if row.own.is_none() || row.floor.is_some() || row.is_part() || !self.store.is_published(&root) {
            return Ok(());
        }
        let sold = self.store.root_prices().into_iter().map(|(other, _)| other).filter(is_sold).collect();
        let Some(sold) = self.compare(&root)?.find_sharing(sold)?.pop_first() else { return Ok(()) };
        Err(undercut_error(&sold)
            .with_hint(format!("to give the shared data away, run `pop price set {root} \"{default}\"`")))
    }

    fn compare<'a>(&'a self, root: &'a Cid) -> Result<ComparedRoot<'a>> {
        let source = if self.private.contains(root)? { self.private.store() } else { None };
        let source = source.unwrap_or(&self.store);
        Ok(ComparedRoot { root, source, blocks: source, public: &self.store })
    }

    fn check_can_have(&self, root: Cid, price: PricePerByte) -> Result<()> {
        let has_own = self.known_entry(root)?.own.is_some();
        if !has_own && self.store.ref_meta(&root)?.is_none() && !self.private.contains(&root)? {
            return Err(ApiError::new(ErrorCode::Usage, format!("{root} is only a part of a root"))
                .with_hint("set the price of a root that `pop list` shows, or add this part with --price"));
        }
        if let Some(floor) = self.store.floor_of(&root)?.filter(|floor| price < *floor) {
            let message =
                format!("{root} belongs to a copy, and its publisher allows no price below {floor}");
            return Err(
                ApiError::new(ErrorCode::Refused, message).with_hint("set that price or a higher one")
            );
        }
        Ok(())
    }
}

/// Runs blocking work with the prices in the thread pool.
async fn with_prices<T: Send + 'static>(
    node: &NodeState,
    work: impl FnOnce(&PriceBook) -> Result<T> + Send + 'static,
) -> Result<T> {
    let book =
        PriceBook { prices: node.trade.prices(), store: node.store.clone(), private: node.private.clone() };
    node.pool.run(move || work(&book)).await?
}

/// Tells the followers and the other holders of roots their current prices.
async fn tell_holders(node: &NodeState, roots: &[Cid]) -> Result<()> {
    update_all(node).await;
    for root in roots {
        node.trade.send_price(*root).await?;
    }
    Ok(())
}

/// Lists the roots whose price can differ from the node's.
pub(super) async fn list(node: &NodeState) -> Result<Vec<PricedRoot>> {
    with_prices(node, |book| book.store.root_prices().into_iter().map(|(root, _)| book.entry(root)).collect())
        .await
}

/// Returns the price of a root or block.
pub(super) async fn show(node: &NodeState, params: RootParams) -> Result<PricedRoot> {
    with_prices(node, move |book| book.known_entry(params.root.0)).await
}

/// Gives a root a price of its own.
pub(super) async fn set(node: &NodeState, params: PriceSetParams) -> Result<PricedRoot> {
    let root = params.root.0;
    let roots = Vec::from_iter([root].into_iter().chain(params.also.iter().map(|other| other.0)));
    let changed = roots.clone();
    let set = move |book: &PriceBook| book.set(&roots, params.price).and_then(|()| book.full_entry(root));
    let priced = with_prices(node, set).await?;
    tell_holders(node, &changed).await?;
    Ok(priced)
}

/// Gives a root the node's price again.
pub(super) async fn unset(node: &NodeState, params: RootParams) -> Result<PricedRoot> {
    let root = params.root.0;
    let unset = move |book: &PriceBook| {
        let _hold = book.store.hold_prices(true);
        book.known_entry(root)?;
        book.check_unset(root)?;
        book.prices.set(&root, None)?;
        book.entry(root)
    };
    let priced = with_prices(node, unset).await?;
    tell_holders(node, &[root]).await?;
    Ok(priced)
}
