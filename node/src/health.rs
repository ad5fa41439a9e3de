//! The component that makes events and metrics of the problems of a node.

use std::collections::BTreeSet;
use std::time::Duration;

use pop_gateway::admin::Sample;
use pop_net::PeerId;
use pop_store::Batch;

use crate::daemon_error::DaemonError;
use crate::node::{Component, NodeState};
use crate::problems::{Problem, ProblemCause, find, note_connected, note_seen};
use crate::role::Role;
use crate::tasks::Tasks;

/// The time between two checks. A problem is an event when two checks in a row find it.
const INTERVAL: Duration = Duration::from_secs(3);
/// The table with the times at which members were last seen.
const SEEN_TABLE: &str = "member-seen";

/// The component that watches the job of the node.
pub(crate) struct HealthComponent;

impl Component for HealthComponent {
    async fn start(&self, node: &NodeState, tasks: &mut Tasks) -> Result<(), DaemonError> {
        crate::websites::serve(node);
        tasks.spawn_endless("health", watch(node.clone()));
        Ok(())
    }

    async fn metrics(&self, node: &NodeState) -> Vec<Sample> {
        let problem = |problem: Problem| {
            Sample::gauge("pop_problem", "A problem for which `pop doctor` has the next step", 1)
                .with_label("kind", problem.label())
                .with_label("name", &problem.subject)
        };
        let needs_peers = Sample::gauge(
            "pop_needs_peers",
            "Whether the job of the node needs other nodes",
            Role::of(node).needs_peers().into(),
        );
        find(node)
            .into_iter()
            .chain(crate::key_files::problem(node).await)
            .map(problem)
            .chain([needs_peers])
            .chain(crate::websites::samples(node))
            .collect()
    }

    async fn close(&self, node: &NodeState) {
        store_seen(node).await;
    }
}

/// Logs each new problem, and notes when the members are seen. Never returns.
async fn watch(node: NodeState) {
    let store = node.store.clone();
    let rows =
        node.pool.run(move || store.state().scan(SEEN_TABLE, &[])).await.into_iter().flatten().flatten();
    note_seen(
        &node,
        rows.filter_map(|(peer, time)| {
            Some((PeerId::from_bytes(&peer).ok()?, u64::from_be_bytes(time.try_into().ok()?)))
        }),
    );
    let mut earlier: BTreeSet<(&str, String)> = BTreeSet::new();
    let mut logged: BTreeSet<(&str, String)> = BTreeSet::new();
    loop {
        note_connected(&node);
        let current = find(&node);
        let lasting: Vec<&Problem> =
            current.iter().filter(|problem| earlier.contains(&problem.key())).collect();
        let mut has_lost_member = false;
        for problem in lasting.iter().filter(|problem| !logged.contains(&problem.key())) {
            problem.log();
            has_lost_member |= matches!(problem.cause, ProblemCause::MissingMember { .. });
        }
        logged = lasting.into_iter().map(Problem::key).collect();
        earlier = current.iter().map(Problem::key).collect();
        if has_lost_member {
            store_seen(&node).await;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Stores when the members were last seen, so that a restart does not forget a missing one.
async fn store_seen(node: &NodeState) {
    let seen = node.seen_members.lock().map(|seen| seen.clone()).unwrap_or_default();
    let batch = seen
        .iter()
        .fold(Batch::new(), |batch, (peer, time)| batch.put(SEEN_TABLE, peer.to_bytes(), time.to_be_bytes()));
    let store = node.store.clone();
    if !batch.is_empty() {
        // On a full disk, the times are only in memory.
        let _ = node.pool.run(move || store.state().apply(batch)).await;
    }
}
