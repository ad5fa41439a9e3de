//! The task that sizes the caches while the gateway runs.

use std::sync::Arc;

use pop_units::ByteCount;
use tokio_util::sync::CancellationToken;

use crate::state::GatewayState;

/// The size of each cache of a gateway that was replaced, and only finishes its connections.
const REPLACED_SIZE: ByteCount = ByteCount::MIB;

/// The caches of a gateway. If it was replaced, dropping this leaves their memory to its successor.
struct FollowedCaches {
    state: Arc<GatewayState>,
    replaced: CancellationToken,
}

/// Sizes the caches whenever the node changes their shares. Returns at once if it sets none. Cancel safe.
pub(crate) async fn follow_shares(state: Arc<GatewayState>, replaced: CancellationToken) {
    let Some(mut changes) = state.router.memory_shares() else { return };
    let caches = FollowedCaches { state, replaced };
    loop {
        let shares = *changes.borrow_and_update();
        caches.state.prepared.resize(shares.prepared);
        caches.state.cache.resize(shares.content);
        if changes.changed().await.is_err() {
            return;
        }
    }
}

impl Drop for FollowedCaches {
    fn drop(&mut self) {
        if self.replaced.is_cancelled() {
            self.state.prepared.resize(REPLACED_SIZE);
            self.state.cache.resize(REPLACED_SIZE);
        }
    }
}
