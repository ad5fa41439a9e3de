//! Starts the tasks that share the records of the node with its cluster and its backing store.

use futures::FutureExt;
use pop_records::BACKING_STORE;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::node::NodeState;

/// Starts the tasks that the node needs.
pub(super) fn start(node: &NodeState, stop: &CancellationToken, tasks: &mut JoinSet<&'static str>) {
    if let Some(members) = node.members.clone() {
        tasks.spawn(members.run().map(|()| "members").boxed());
    }
    if let Some(backed) = node.backed.clone() {
        node.records.on_connected(BACKING_STORE);
        let copy = stop.clone().run_until_cancelled_owned(backed.copy_records(node.records.clone()));
        tasks.spawn(copy.map(|_| "copy of the records").boxed());
    }
}
