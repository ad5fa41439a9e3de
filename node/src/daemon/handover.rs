//! The part of a restart in which the node still serves: everything slow happens here, and not while clients wait.

use std::time::{Duration, Instant};

use crate::node::NodeState;

/// Serves until deals and responses with an end have finished, for about `drain` at most. Returns whether the gateway has
/// stopped accepting, or `false` if a request to stop has replaced the restart.
pub(super) async fn wait_for_handover(node: &NodeState, drain: Duration) -> bool {
    let began = Instant::now();
    let search = async {
        tracing::info!(drain = %pop_units::HumanDuration::new(drain), "restarting");
        // The stop ends the transfers that take longer.
        let _ = tokio::time::timeout(drain, node.trade.finish_transfers()).await;
        if let Some(gateway) = node.recorder.gateway() {
            pop_gateway::internal::hand_over(gateway, drain.saturating_sub(began.elapsed())).await;
        }
    };
    let mut requests = node.stop.subscribe();
    tokio::select! {
        biased;
        _ = requests.wait_for(|request| request.is_some_and(|request| !request.restart)) => false,
        () = search => true,
    }
}
