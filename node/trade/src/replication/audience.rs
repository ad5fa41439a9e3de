//! The audience of copies between members: a copy of a published root is published, so it stays readable without its owner.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use pop_dag::Cid;
use pop_net::PeerId;
use pop_store::Store;
use tokio::time::sleep;

use super::ReplicationState;
use super::summary::COPY_ANNOTATION;
use crate::shared::ask_published;

/// The interval at which the node looks for members that it has not asked since its start.
const INTERVAL: Duration = Duration::from_secs(5);

/// Publishes a stored copy if `member` has published its root. Returns false if the member has not answered, or the result
/// cannot be stored.
pub(super) async fn adopt(state: &ReplicationState, member: PeerId, root: Cid) -> bool {
    let has_price = !state.provider.offers.price.is_free();
    let Some(is_published) = ask_published(&state.shared, member, root, has_price).await else {
        return false;
    };
    !is_published || matches!(state.shared.with_store(move |store| store.publish(&root)).await, Ok(Ok(_)))
}

/// Asks each member once about the copies that are not published, such as those of an earlier release. Never returns.
pub(crate) async fn adopt_stored(state: Arc<ReplicationState>) {
    let mut asked = HashSet::new();
    loop {
        sleep(INTERVAL).await;
        for member in state.shared.connected_members() {
            if !asked.contains(&member) && adopt_all(&state, member).await {
                asked.insert(member);
            }
        }
    }
}

/// Asks a member about the copies that it may have sent. Returns whether it has answered all questions.
async fn adopt_all(state: &ReplicationState, member: PeerId) -> bool {
    let Ok(Ok(roots)) = state.shared.with_store(move |store| closed_copies(store, member)).await else {
        return false;
    };
    for root in roots {
        if !adopt(state, member, root).await {
            return false;
        }
    }
    true
}

/// Returns the copies that are not published, and whose sender is `member` or unknown. Blocks the thread.
fn closed_copies(store: &Store, member: PeerId) -> Result<Vec<Cid>, pop_store::Error> {
    let member = member.to_bytes();
    let mut copies = store.list_annotations(COPY_ANNOTATION)?;
    copies.retain(|(root, sender)| (sender.is_empty() || *sender == member) && !store.is_published(root));
    Ok(copies.into_iter().map(|(root, _)| root).collect())
}
