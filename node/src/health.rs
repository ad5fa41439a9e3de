//! The component that makes events and metrics of the problems of a node, and fits `pop doctor` to its job.

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use pop_config::FetchChoice;
use pop_gateway::admin::Sample;
use pop_net::PeerId;
use pop_rpc::{CheckStatus, Diagnosis};
use pop_store::Batch;

use crate::daemon_error::DaemonError;
use crate::node::{Component, NodeState, list_websites};
use crate::problems::{ONLY_THIS_MACHINE, Problem, find, note_connected, note_seen};
use crate::tasks::Tasks;

/// The time between two checks. A problem is an event when two checks in a row find it.
const INTERVAL: Duration = Duration::from_secs(3);
/// The table with the times at which members were last seen.
const SEEN_TABLE: &str = "member-seen";

/// The component that watches the job of the node.
pub(crate) struct HealthComponent;

#[async_trait]
impl Component for HealthComponent {
    async fn start(&self, node: &NodeState, tasks: &mut Tasks) -> Result<(), DaemonError> {
        crate::websites::serve(node);
        tasks.spawn_endless("health", watch(node.clone()));
        Ok(())
    }

    async fn metrics(&self, node: &NodeState) -> Vec<Sample> {
        let problem = |Problem { kind, name }| {
            Sample::gauge("pop_problem", "A problem for which `pop doctor` has the next step", 1)
                .with_label("kind", kind)
                .with_label("name", &name)
        };
        let needs_peers = Sample::gauge(
            "pop_needs_peers",
            "Whether the job of the node needs other nodes",
            needs_peers(node).into(),
        );
        let faults = node.store_faults.list().into_iter();
        find(node)
            .into_iter()
            .chain(faults.map(|fault| Problem { kind: "store", name: fault.store.name().to_owned() }))
            .chain(crate::key_files::problem(node).await)
            .map(problem)
            .chain([needs_peers])
            .chain(crate::websites::samples(node))
            .collect()
    }

    /// Withdraws the findings about other nodes that do not concern a web server.
    async fn diagnose(&self, node: &NodeState, diagnosis: &mut Diagnosis) {
        let is_alone = !needs_peers(node);
        let uses_only_ipfs =
            !expects_peers(node) && node.dht.as_ref().is_some_and(|dht| dht.status().servers > 0);
        for finding in diagnosis.findings.iter_mut().filter(|finding| finding.status != CheckStatus::Ok) {
            let message = match finding.check.as_str() {
                "peers" if is_alone => "no other node is connected, and a web server needs none",
                "peers" if uses_only_ipfs => "no other pop node is connected, and IPFS needs none",
                "ports" if is_alone => "a web server needs no open port for other nodes",
                "ports" if is_web_server(node) && finding.message == ONLY_THIS_MACHINE => ONLY_THIS_MACHINE,
                _ => continue,
            };
            (finding.status, finding.message, finding.next_step) =
                (CheckStatus::Ok, message.to_owned(), None);
        }
    }

    async fn close(&self, node: &NodeState) {
        store_seen(node).await;
    }
}

/// Returns whether the node has sites or zones, or a gateway that asks no other nodes.
fn is_web_server(node: &NodeState) -> bool {
    (node.config.gateway_listen.is_some() && node.config.gateway_fetch == FetchChoice::Off)
        || !list_websites(&node.sites, &node.zones).is_empty()
}

/// Returns false for a node that only serves its own sites and zones.
fn needs_peers(node: &NodeState) -> bool {
    !is_web_server(node) || expects_peers(node)
}

/// Returns whether the settings name or imply other nodes.
fn expects_peers(node: &NodeState) -> bool {
    !node.config.bootstrap.is_empty() || !node.price.is_free() || node.roster.members().len() > 1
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
    let (mut earlier, mut logged) = (BTreeSet::new(), BTreeSet::new());
    loop {
        note_connected(&node);
        let current = find(&node);
        let lasting: BTreeSet<_> = current.intersection(&earlier).cloned().collect();
        lasting.difference(&logged).for_each(Problem::log);
        if lasting.difference(&logged).any(|problem| problem.kind == "member") {
            store_seen(&node).await;
        }
        (earlier, logged) = (current, lasting);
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
