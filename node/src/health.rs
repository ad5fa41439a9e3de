//! The problems of the node's job that are cheap to find. They become events and metrics; `pop doctor` has the next steps.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use async_trait::async_trait;
use pop_gateway::admin::Sample;
use pop_net::PeerId;
use pop_rpc::{CheckStatus, Diagnosis, ZoneEntry};
use pop_store::Batch;
use pop_task::unix_seconds;
use pop_trade::internal::RosterEntry;

use crate::daemon_error::DaemonError;
use crate::node::{Component, NodeState};
use crate::tasks::Tasks;

/// The time between two checks. A problem is an event when two checks in a row find it.
const INTERVAL: Duration = Duration::from_secs(3);
/// The table with the times at which members were last seen.
const SEEN_TABLE: &str = "member-seen";
/// How long a member with the seed of this node counts as missing. The cluster may have been made smaller.
const SEED_MEMBER_ABSENCE_S: u64 = 86_400;
/// The number of errors in a row from which an origin that answers counts as failing.
const ERRORS_IN_A_ROW: u64 = 3;

/// The component that watches the job of the node.
pub(crate) struct HealthComponent;

/// Something that keeps the node from doing its job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Problem {
    /// `origin`, `certificate`, `site`, `gateway` or `member`.
    pub(crate) kind: &'static str,
    name: String,
}

/// The times at which the members were last seen, in seconds since 1970.
pub(crate) type SeenMembers = std::sync::Mutex<HashMap<PeerId, u64>>;

impl Problem {
    /// Returns whether it is one of the site or zone with this name and host.
    pub(crate) fn concerns(&self, name: &str, host: &str) -> bool {
        self.kind != "member" && (self.name == name || (self.kind == "certificate" && self.name == host))
    }

    fn log(&self) {
        let name = self.name.as_str();
        match self.kind {
            "origin" => tracing::warn!(zone = name, "the origin is failing"),
            "certificate" => {
                tracing::warn!(domains = name, "the certificate is missing, invalid or expires soon")
            }
            "site" => tracing::warn!(site = name, "the node lacks the files of a site"),
            "member" => tracing::warn!(member = name, "a member of the cluster is not connected"),
            _ => tracing::warn!("this node has no gateway, so it does not serve its sites and zones"),
        }
    }
}

#[async_trait]
impl Component for HealthComponent {
    async fn start(&self, node: &NodeState, tasks: &mut Tasks) -> Result<(), DaemonError> {
        crate::websites::serve(node);
        crate::api::cluster::serve(node);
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
        find(node)
            .into_iter()
            .map(problem)
            .chain([needs_peers])
            .chain(crate::websites::samples(node))
            .collect()
    }

    /// Withdraws the findings about other nodes that do not concern a web server.
    async fn diagnose(&self, node: &NodeState, diagnosis: &mut Diagnosis) {
        let is_alone = !needs_peers(node);
        for finding in diagnosis.findings.iter_mut().filter(|finding| finding.status != CheckStatus::Ok) {
            let message = match finding.check.as_str() {
                "peers" if is_alone => "no other node is connected, and a web server needs none",
                "ports" if is_alone => "a web server needs no open port for other nodes",
                "ports" if is_web_server(node) && finding.message == crate::doctor::ONLY_THIS_MACHINE => {
                    crate::doctor::ONLY_THIS_MACHINE
                }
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

/// Returns the current problems.
pub(crate) fn find(node: &NodeState) -> BTreeSet<Problem> {
    let of = |kind| move |name| Problem { kind, name };
    let name = |zone: ZoneEntry| {
        if zone.path != "/" && zone.zone.contains('.') { zone.zone + &zone.path } else { zone.zone }
    };
    let origins = node.zones.stats().into_iter().filter(is_failing).map(name);
    let certificates =
        crate::certificates::list(node).into_iter().filter(|entry| entry.problem(unix_seconds()).is_some());
    let lacks_gateway = node.config.gateway_listen.is_none()
        && crate::settings_check::check_hosts(node).iter().any(|finding| finding.check == "gateway");
    let problems =
        origins.map(of("origin")).chain(certificates.map(|entry| entry.name).map(of("certificate")));
    problems
        .chain(node.sites.failing().into_iter().map(of("site")))
        .chain(lacks_gateway.then(String::new).map(of("gateway")))
        .chain(missing_members(node).into_iter().map(|member| member.profile.name).map(of("member")))
        .collect()
}

/// Returns whether the last request to the origin of a zone got no response, or the last few got errors.
pub(crate) const fn is_failing(zone: &ZoneEntry) -> bool {
    zone.origin_error.is_some() || zone.origin_errors_in_a_row >= ERRORS_IN_A_ROW
}

/// Returns the members that should be connected, but are not.
pub(crate) fn missing_members(node: &NodeState) -> Vec<RosterEntry> {
    let mut members = node.roster.members();
    let has_address = members.iter().any(|member| member.is_own && !member.profile.addresses.is_empty());
    let is_expected = |member: &RosterEntry| {
        if member.relation.has_seed {
            return last_seen(node, &member.peer)
                .is_some_and(|seen| unix_seconds().saturating_sub(seen) < SEED_MEMBER_ABSENCE_S);
        }
        // Two homes cannot reach each other, and need not.
        has_address || !member.profile.addresses.is_empty()
    };
    members.retain(|member| !member.is_own && !member.is_reachable && is_expected(member));
    members
}

/// Returns when a member was last connected, in seconds since 1970.
pub(crate) fn last_seen(node: &NodeState, member: &PeerId) -> Option<u64> {
    node.seen_members.lock().ok()?.get(member).copied()
}

fn is_web_server(node: &NodeState) -> bool {
    node.config.gateway_listen.is_some() && !crate::websites::list(&node.sites, &node.zones).is_empty()
}

/// Returns false for a node that only serves its own sites and zones.
fn needs_peers(node: &NodeState) -> bool {
    !is_web_server(node)
        || !node.config.bootstrap.is_empty()
        || !node.price.is_free()
        || node.roster.members().len() > 1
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

/// Notes that the connected members are seen now.
pub(crate) fn note_connected(node: &NodeState) {
    let connected = node.roster.members().into_iter().filter(|member| member.is_reachable);
    note_seen(node, connected.map(|member| (member.peer, unix_seconds())));
}

fn note_seen(node: &NodeState, times: impl Iterator<Item = (PeerId, u64)>) {
    if let Ok(mut seen) = node.seen_members.lock() {
        seen.extend(times);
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
