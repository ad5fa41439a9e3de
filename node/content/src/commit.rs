//! `commit`: turns the open transaction into a ref, in one atomic step.

use pop_api_error::{ApiError, Result};
use pop_dag::Cid;
use pop_dag::unixfs::NamedRoot;
use pop_rpc::ErrorCode;
use pop_store::{NamedEntry, PriceHold, Ref, Staging, Store};
use pop_task::unix_seconds;
use pop_units::{ByteCount, PricePerByte};

use super::open_tx::{OpenTx, TxSelector};
use crate::price_check::{ComparedRoot, NewPublication, refuse_unpriced, undercut_error};
use crate::private::PrivateContent;

/// Options for committing content as a new root.
pub struct CommitOptions {
    /// Whether to pin the root.
    pub pin: bool,
    /// The price of the root instead of the node's. `None` keeps the price that it has.
    pub price: Option<PricePerByte>,
    /// The price of the node.
    pub node_price: PricePerByte,
    /// The content of this node with the other audience. No root changes its audience without an explicit request.
    pub other: Option<OtherAudience>,
}

/// The content that a commit does not write to.
pub enum OtherAudience {
    /// The private content, for a public commit.
    Private(PrivateContent),
    /// The public store, for a private commit.
    Public(Store),
}

impl CommitOptions {
    /// Returns the guard that is needed from [`Self::record_price`] until the commit to `store`. Blocks the thread.
    pub(super) fn hold_prices<'a>(&'a self, store: &'a Store) -> PriceHold<'a> {
        self.public_store(store).hold_prices(self.price.is_some())
    }

    const fn public_store<'a>(&'a self, store: &'a Store) -> &'a Store {
        if let Some(OtherAudience::Public(public)) = &self.other { public } else { store }
    }

    /// Records the price of a root before it is committed to `store`. The public store has all prices. Without a price, fails
    /// if another root sells data of it. Blocks the thread.
    pub(super) fn record_price(&self, store: &Store, staging: &Staging, root: &Cid) -> Result<()> {
        let public = self.public_store(store);
        let private =
            if let Some(OtherAudience::Private(private)) = &self.other { private.store() } else { None };
        let publication = NewPublication { blocks: staging, ..NewPublication::pinned(root, store, private) };
        if let Some(price) = self.price {
            let compared = ComparedRoot { root, source: store, blocks: staging, public };
            let step =
                |first: &Cid, others: &str| format!("first run `pop price set {first} \"{price}\"{others}`");
            refuse_unpriced(&compared.find_unpriced(price)?, self.node_price, step)?;
        }
        // Without a price, a stored copy keeps its floor, so that a mistake does not give it away.
        if self.price.is_some() || !public.has(root)? {
            public.set_price_without_floor(root, self.price.or(public.root_price(root).own))?;
        }
        if let Some(sold) = publication.find_undercut()? {
            return Err(undercut_error(&sold).with_hint(
                "give `--price PRICE` to add, commit or import, or `--price 0` to give the shared data away",
            ));
        }
        Ok(())
    }

    /// Fails if the node has the root for the other audience.
    pub(super) fn check_audience(&self, root: &Cid) -> Result<()> {
        match &self.other {
            Some(OtherAudience::Private(private)) if private.contains(root)? => Err(private_error(root)),
            Some(OtherAudience::Public(public))
                if public.ref_meta(root)?.is_some() && public.is_public(root) =>
            {
                Err(ApiError::new(ErrorCode::Refused, format!("this content is public: {root}")).with_hint(
                    format!(
                        "`pop share {root}` prints its public ticket, and with --private it becomes private"
                    ),
                ))
            }
            Some(OtherAudience::Private(_) | OtherAudience::Public(_)) | None => Ok(()),
        }
    }
}

/// Returns the error for an operation on private content that would make it public.
pub fn private_error(root: &Cid) -> ApiError {
    ApiError::new(ErrorCode::Refused, format!("this content is private: {root}")).with_hint(format!(
        "`pop share {root}` prints its private ticket, and with --public it becomes public"
    ))
}

/// Commits an open transaction and returns its root. Blocks the thread.
pub fn commit_open_tx(store: &Store, selector: &TxSelector, options: &CommitOptions) -> Result<Cid> {
    let state = store.state();
    let tx = OpenTx::load(&state, selector)?.ok_or_else(|| selector.not_open_error())?;
    let root = commit_tx(&tx, store, store.stage(&selector.staging_name())?, options)?;
    tx.delete(&state)?;
    Ok(root)
}

/// Builds the root directory of a transaction and commits it as a ref. `staging` contains the blocks of the entries.
/// Blocks the thread.
pub(super) fn commit_tx(
    tx: &OpenTx,
    store: &Store,
    mut staging: Staging,
    options: &CommitOptions,
) -> Result<Cid> {
    let block = tx.build_root(&mut staging)?;
    let root = *block.cid();
    options.check_audience(&root)?;
    staging.put(&block)?;
    let key = |entry: &NamedRoot| NamedEntry::new(entry.name.as_str(), entry.cid, entry.size);
    let keys = tx.entries().map(key).collect();
    let new_ref =
        Ref { keys, complete: true, pinned: options.pin, last_used: unix_seconds(), ..Ref::new(root) };
    let _hold = options.hold_prices(store);
    options.record_price(store, &staging, &root)?;
    staging.commit_published(vec![new_ref])?;
    Ok(root)
}

/// Returns the size of a root that is stored locally. Blocks the thread.
pub fn ref_size(store: &Store, root: &Cid) -> Result<ByteCount> {
    let found = store.ref_meta(root)?;
    found.map(|found| found.size).ok_or_else(|| pop_store::Error::NoRef { root: *root }.into())
}
