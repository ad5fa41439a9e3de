//! The peers that may get copies of a root.

use std::collections::HashSet;

use pop_dag::Cid;
use pop_net::PeerId;
use pop_task::error_chain;

use super::error::DispatchError;
use crate::shared::Shared;

/// The name of the annotation of roots whose copies may go to any peer.
const ANY_PEER: &str = "any-peer";

/// The peers that may get copies of a root, besides those that were listed for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipients {
    /// Peers that the operator has named, and those that the named ones know.
    Named,
    /// All connected peers, because the owner has asked for a number of copies.
    Any,
}

impl Recipients {
    /// Records the recipients of a root. If the disk is full, [`Self::Any`] is not recorded, and fewer peers are asked.
    pub(crate) async fn store(self, shared: &Shared, root: Cid) -> Result<(), DispatchError> {
        let (store, value) = (shared.store.clone(), (self == Self::Any).then_some(&[][..]));
        let write = move || {
            let is_stored = store.get_annotation(&root, ANY_PEER)?.as_deref() == value;
            if is_stored { Ok(true) } else { store.set_annotation(&root, ANY_PEER, value) }
        };
        if let Err(error) = shared.pool.run(write).await? {
            tracing::warn!(%root, error = %error_chain(&error), "cannot record which peers may get copies");
        }
        Ok(())
    }
}

/// Returns the connected peers that may get copies of a root, or `None` if all may.
pub(super) async fn allowed_peers(
    shared: &Shared,
    root: Cid,
) -> Result<Option<HashSet<PeerId>>, DispatchError> {
    if let Ok(Ok(Some(_))) = shared.with_store(move |store| store.get_annotation(&root, ANY_PEER)).await {
        return Ok(None);
    }
    shared.net.named_and_introduced_peers().await.map(Some).map_err(|_| DispatchError::Stopped)
}
