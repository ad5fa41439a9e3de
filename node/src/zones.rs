//! The zones of a node as a component, and their purges through the control API and the gateway.

mod members;
pub(crate) mod mirrors;

mod outage;
mod removed;
mod signed;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::FutureExt;
use pop_api_error::ApiError;
use pop_config::{Mark, SettingsChange};
use pop_gateway::HostError;
use pop_rpc::{
    CheckStatus, ErrorCode, Finding, PurgeTarget, SubjectFinding, ZoneEntry, ZonePurge, ZonePurgeParams,
};
use pop_server::admin::Sample;
use pop_server::hosts::PurgeScope;

pub(crate) use self::members::{connect, to_member_body};
use self::signed::SignedZones;
use crate::daemon_error::DaemonError;
use crate::node::{Component, DoctorReport, NodeState};
use crate::problems::{Problem, zone_subject};
use crate::tasks::Tasks;

/// The component for zones.
#[derive(Default)]
pub(crate) struct ZonesComponent {
    signed: SignedZones,
}

impl Component for ZonesComponent {
    /// Activates the configured zones, and starts their tasks. One of them ends only when the zones are closed.
    async fn start(&self, node: &NodeState, tasks: &mut Tasks) -> Result<(), DaemonError> {
        node.zones.configure(&node.config, node.traffic.shaper().clone(), crate::resources::file_limit());
        node.zones.set_temp_dir(node.repo.join("tmp"));
        node.zones.set_policies(node.config.zone_policy.clone());
        node.zones.set_guards(Arc::new(node.guards.clone()));
        removed::start(node, tasks)?;
        tasks.spawn_endless("guards", follow_guards(node.clone()));
        self.signed.start(node).await;
        members::serve(node);
        mirrors::serve(node);
        outage::serve(node);
        tasks.spawn_endless("zones of the cluster", members::follow(node.clone()));
        let zones = node.zones.clone();
        tasks.spawn("zones", async move { zones.run().await });
        // The gateway must load the certificates for these names before its first handshake, and the task may run later.
        update_host_names(node);
        tasks.spawn_endless("host names", follow_host_names(node.clone()));
        Ok(())
    }

    async fn reload(&self, node: &NodeState, change: &SettingsChange) {
        node.zones.configure(&change.next, node.traffic.shaper().clone(), crate::resources::file_limit());
        node.zones.set_policies(change.next.zone_policy.clone());
        node.zones.replace_zones(&change.next.zones).await;
        node.cluster_zones.set_serving(change.next.gateway_listen.is_some());
        members::publish(node).await;
        self.signed.reload(node, &change.next).await;
        if change.has(Mark::Host) {
            crate::settings_check::log_hosts(node);
        }
    }

    async fn metrics(&self, node: &NodeState) -> Vec<Sample> {
        samples(&node.zones.stats())
    }

    async fn diagnose(&self, node: &NodeState, diagnosis: &mut DoctorReport) {
        diagnosis.extend(self.signed.findings(node));
        node.zones.test_doubtful_buckets().await;
        diagnosis.extend(pop_zones::Mirrors(&node.zones).findings().await);
        diagnosis.extend(node.zones.unused_proxy());
        let outages = outage::find(node).await;
        diagnosis.extend(check_origins(crate::problems::zones_with_confirmed_errors(node), &outages));
    }

    async fn close(&self, node: &NodeState) {
        node.zones.close().await;
    }
}

/// Sets the host names of all sites and zones, with the wildcards that have a certificate.
fn update_host_names(node: &NodeState) {
    let mut names = node.sites.host_names().borrow().clone();
    let config = node.settings.borrow().clone();
    names.extend(crate::cluster::wildcards::ordered(&node.records, &config));
    let hosts = [false, true].into_iter().flat_map(|is_for_cluster| node.cluster_zones.hosts(is_for_cluster));
    // The wildcard of a zone is ordered only on request, because it needs a record in the DNS.
    names.extend(hosts.filter(|host| !host.starts_with('*')));
    crate::cluster::own_names::drop_ignored(node, &config, &mut names);
    node.host_names.send_if_modified(|known| std::mem::replace(known, names) != *known);
}

/// Keeps the host names up to date. Never returns.
async fn follow_host_names(node: NodeState) {
    let (mut zones, mut sites) = (node.cluster_zones.subscribe(), node.sites.host_names());
    let mut records = node.records.subscribe_lasting();
    let mut settings = node.settings.subscribe();
    loop {
        sites.mark_unchanged();
        records.mark_unchanged();
        settings.mark_unchanged();
        zones.mark_unchanged();
        update_host_names(&node);
        let changes = [
            zones.changed().boxed(),
            sites.changed().boxed(),
            records.changed().boxed(),
            settings.changed().boxed(),
        ];
        // The node has the senders, so no channel is closed.
        let _ = futures::future::select_all(changes).await;
    }
}

/// Removes responses of a zone for a call of the control API.
pub(crate) async fn purge(node: &NodeState, params: ZonePurgeParams) -> Result<ZonePurge, ApiError> {
    let scopes = match params.what {
        PurgeTarget::Path(path) => vec![PurgeScope::Path(path)],
        PurgeTarget::Paths(paths) => paths.into_iter().map(PurgeScope::Path).collect(),
        PurgeTarget::Prefix(prefix) => vec![PurgeScope::Prefix(prefix)],
        PurgeTarget::Group(group) => vec![PurgeScope::Group(group)],
        PurgeTarget::All => vec![PurgeScope::All],
    };
    node.zones.purge(&params.zone, &scopes).await
}

/// Removes responses of a zone for an HTTP client, and returns the JSON of `pop zone purge`.
pub(crate) async fn purge_for_client(
    node: &NodeState,
    zone: &str,
    scopes: &[PurgeScope],
) -> Result<serde_json::Value, HostError> {
    match node.zones.purge(zone, scopes).await {
        Ok(purged) => {
            serde_json::to_value(purged).map_err(|error| HostError::Failed { why: error.to_string() })
        }
        Err(ApiError(error)) if error.code == ErrorCode::NotFound => {
            Err(HostError::NotFound { name: zone.to_owned() })
        }
        Err(ApiError(error)) if error.code == ErrorCode::Usage => {
            Err(HostError::Invalid { why: error.message })
        }
        Err(ApiError(error)) => {
            tracing::warn!(zone, error = error.message, "cannot record a purge");
            Err(HostError::Failed {
                why: "cannot record the purge; the log of the node has the cause".to_owned(),
            })
        }
    }
}

/// Returns a finding of `pop doctor` for each zone whose origin is failing, or that has reached a limit. The failure is an error for
/// the zones in `outages`.
fn check_origins(zones: Vec<ZoneEntry>, outages: &BTreeSet<String>) -> impl Iterator<Item = SubjectFinding> {
    zones.into_iter().filter_map(move |mut zone| {
        let is_outage = outages.contains(&zone_subject(&zone));
        // A holder knows of an origin that hangs before a request of this node has timed out.
        if is_outage && zone.origin_error.is_none() && !zone.holders.is_empty() {
            let holders = zone.holders.join(", ");
            zone.origin_error = Some(format!("its holder {holders} cannot get a response from the origin"));
        }
        let finding = match Problem::of_origin(&zone) {
            Some(problem) if is_outage => {
                problem.finding().map(|finding| Finding { status: CheckStatus::Error, ..finding })
            }
            Some(problem) => problem.finding(),
            None => check_limits(&zone),
        };
        Some(SubjectFinding::about(&zone.label, finding?))
    })
}

/// Returns a warning if a mirror has relayed files without storing them.
fn check_limits(zone: &ZoneEntry) -> Option<Finding> {
    let name = &zone.label;
    let warning = |message: String, next_step: &str| Finding {
        check: "origin".to_owned(),
        status: CheckStatus::Warning,
        message,
        next_step: Some(next_step.to_owned()),
    };
    (zone.too_large > Some(0)).then(|| {
        warning(
            format!("the mirror {name} has relayed files that are too large for its store"),
            "set capacity to twice the size of the largest model or image, plus what is pinned; a restart ends this warning",
        )
    })
}

/// Returns the counters of all zones.
fn samples(zones: &[ZoneEntry]) -> Vec<Sample> {
    let samples = |zone: &ZoneEntry| {
        let latency = "Time until the responses of the origin began, in total";
        [
            Sample::counter("pop_zone_requests_total", "Requests of clients for a zone", zone.requests),
            Sample::counter("pop_zone_hits_total", "Requests that needed no fetch of their own", zone.hits),
            Sample::counter("pop_zone_saved_bytes_total", "Bytes of the bodies of hits", zone.saved.get()),
            Sample::counter("pop_zone_origin_requests_total", "Requests to the origin", zone.origin_requests),
            Sample::counter(
                "pop_zone_origin_errors_total",
                "Failed requests to the origin",
                zone.origin_errors,
            ),
            Sample::counter("pop_zone_rejected_total", "Requests that got 503 from the zone", zone.rejected),
            Sample::gauge(
                "pop_zone_origin_silent",
                "Whether the origin is silent",
                zone.origin_silent.into(),
            ),
            Sample {
                value: zone.origin_time_s,
                ..Sample::counter("pop_zone_origin_seconds_total", latency, 0)
            },
        ]
        .into_iter()
        .chain(zone.saved_pulls.map(|pulls| {
            Sample::counter(
                "pop_zone_saved_pulls_total",
                "Images or files that a mirror sent without a fetch",
                pulls,
            )
        }))
        .map(|sample| sample.with_label("zone", &zone.label))
        .collect::<Vec<_>>()
    };
    let mut samples: Vec<_> = zones.iter().flat_map(samples).collect();
    samples.sort_by_key(|sample| sample.name);
    samples
}

/// Applies each change of a protection without a request, so that it also ends the open streams. Never returns.
async fn follow_guards(node: NodeState) {
    let mut settings = node.hosts.subscribe();
    let mut records = node.records.subscribe_lasting();
    loop {
        settings.mark_unchanged();
        records.mark_unchanged();
        node.zones.follow_guards();
        drop(node.guards.all());
        node.guards.forget_unused(|preview| node.sites.is_site(preview));
        // The node has the senders, so no channel is closed.
        let _ = futures::future::select_all([settings.changed().boxed(), records.changed().boxed()]).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_an_error_also_before_a_request_to_the_holder_has_failed() {
        let outages = BTreeSet::from(["a.example/shop/".to_owned()]);
        for (path, error, expected) in [
            ("/shop/", Some("refused"), Some(CheckStatus::Error)),
            ("/shop/", None, Some(CheckStatus::Error)),
            ("/", Some("refused"), Some(CheckStatus::Warning)),
            ("/", None, None),
        ] {
            let zone = ZoneEntry {
                zone: "a.example".to_owned(),
                path: path.to_owned(),
                holders: vec!["home".to_owned()],
                origin_error: error.map(str::to_owned),
                ..ZoneEntry::default()
            };
            let status = check_origins(vec![zone], &outages).next().map(|found| found.finding.status);
            assert_eq!(status, expected, "{path} {error:?}");
        }
    }

    #[test]
    fn a_failing_origin_is_a_warning_but_earlier_rejections_are_not() {
        for (rejected, error, expected) in [
            (0, None, None),
            (3, None, None),
            (
                3,
                Some("refused"),
                Some(("the origin of the zone a.example has failed: refused", "http://origin.example")),
            ),
        ] {
            let zone = ZoneEntry {
                label: "a.example".to_owned(),
                origin: "http://origin.example".to_owned(),
                rejected,
                origin_error: error.map(str::to_owned),
                ..ZoneEntry::default()
            };
            let findings: Vec<_> =
                check_origins(vec![zone], &BTreeSet::new()).map(|found| found.finding).collect();
            assert_eq!(findings.len(), expected.iter().len(), "{findings:?}");
            for (finding, (message, step)) in findings.iter().zip(expected) {
                assert_eq!(
                    (&*finding.check, finding.status, &*finding.message),
                    ("origin", CheckStatus::Warning, message)
                );
                assert!(finding.next_step.as_ref().unwrap().contains(step), "{finding:?}");
            }
        }
    }
}
