//! The part of a restart in which the node still serves: everything slow happens here, and not while clients wait.

use std::time::{Duration, Instant};

use super::{check_start, fallback};
use crate::node::NodeState;

/// The end of the wait for a hand-over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handover {
    /// The gateway has stopped accepting.
    Ready,
    /// There is a request to stop for good.
    Stop,
}

/// Prepares the requested stop or restart. Returns `None` if the restart is called off, and the node serves as usual.
pub(super) async fn follow_request(node: &NodeState) -> Option<Handover> {
    let drain = node.stop.borrow().map_or(Duration::ZERO, |request| request.drain);
    if wait_for_handover(node, drain).await == Handover::Stop {
        return Some(Handover::Stop);
    }
    // The settings or the program can have changed during the wait.
    let Err(error) = check_start::check_restart(node).await else { return Some(Handover::Ready) };
    node.trade.cancel_restart();
    if let Some(gateway) = node.recorder.gateway() {
        pop_gateway::internal::cancel_hand_over(gateway);
    }
    // A request to stop that has come during the check stays.
    node.stop.send_if_modified(|request| request.take_if(|request| request.restart).is_some());
    tracing::error!(%error, "the restart is called off, because the node would not start");
    fallback::record_cancelled_restart(node, error).await;
    None
}

/// Serves until deals and responses with an end have finished, for about `drain` at most.
pub(super) async fn wait_for_handover(node: &NodeState, drain: Duration) -> Handover {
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
        _ = requests.wait_for(|request| request.is_some_and(|request| !request.restart)) => Handover::Stop,
        () = search => Handover::Ready,
    }
}
