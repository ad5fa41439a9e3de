//! The findings about settings, sites and zones that have no effect.

use pop_config::{Config, UnservedJob, check_secret_file, is_only_for_users, matches_wildcard};
use pop_rpc::{CheckStatus, Finding, SubjectFinding};
use pop_server::ProxyFault;
use pop_web_rules::SigningKeys;

use crate::hanging_files::{END_THE_WAIT, hang_error};
use crate::node::NodeState;
use crate::problems;

/// Checks the settings that a restart would use, and the sites and zones. Cancel safe.
pub(crate) async fn check_all(node: &NodeState) -> Vec<Finding> {
    let config = node.stated_settings();
    let checked = node.clone();
    let check = move || {
        let next = config.reload(&checked.repo).map(|change| change.next);
        let next = next.unwrap_or(config);
        let mut findings = next.settings_without_effect(&checked.repo);
        let known = next.jobs_without_clients_given(|_| true);
        let mirrors = jobs_without_clients(&checked, &next).into_iter().filter(|job| !known.contains(job));
        findings.extend(mirrors.map(|job| job.finding(CheckStatus::Warning)));
        findings.extend(crate::certificates::lost_names_warning(&checked, &next));
        findings
    };
    // Fails only if the node is stopping.
    let mut findings = node.pool.run(check).await.unwrap_or_default();
    findings.extend(check_hosts(node).into_iter().map(|found| found.finding));
    findings.extend(crate::sites::check_hidden_folders(node).await.into_iter().map(|found| found.finding));
    findings.extend(
        crate::access::findings::of_hosts_without_routes(node).into_iter().map(|found| found.finding),
    );
    findings.extend(node.sites.halted_findings());
    findings.extend(node.sites.failed_folders().into_iter().map(|(_, finding)| finding));
    findings.extend(node.sites.folder_warnings());
    findings
}

/// Returns the jobs of these settings that refuse all clients, also with the logins that the members share.
pub(crate) fn jobs_without_clients(node: &NodeState, config: &Config) -> Vec<UnservedJob> {
    config.jobs_without_clients_given(|zone| {
        let entries: Vec<_> = node.hosts.access(zone.name()).entries().cloned().collect();
        is_only_for_users(zone, &entries)
    })
}

/// Returns a warning if the file has settings that the node does not use yet. Cancel safe.
pub(crate) async fn check_waiting(node: &NodeState) -> Option<Finding> {
    let config = node.stated_settings();
    let repo = node.repo.clone();
    let compare = move || config.reload(&repo).ok();
    // Fails only if the node is stopping.
    let change = node.pool.run(compare).await.ok()??;
    let next_step = match change.next.missing_requirement() {
        Some((key, needs)) => {
            format!("{key} requires {needs}: set that with `pop config set`, or undo the change")
        }
        None => "run `pop reload`, and `pop restart` if it asks for that".to_owned(),
    };
    (!change.changed.is_empty()).then(|| Finding {
        check: "settings".to_owned(),
        status: CheckStatus::Warning,
        message: format!("saved, but not in effect: {}", change.changed.join(", ")),
        next_step: Some(next_step),
    })
}

/// Checks the files with the keys for signed URLs and with headers for origins. Cancel safe.
pub(crate) async fn check_secrets(node: &NodeState) -> Vec<SubjectFinding> {
    let config = node.stated_settings();
    let signed = crate::hosts::find_signed(node);
    // Fails only if the node is stopping.
    node.pool.run(move || check_secret_files(&config, signed.as_deref())).await.unwrap_or_default()
}

/// Returns an error if the site or zone `name` lacks the keys for signed URLs. Blocks the thread.
pub(crate) fn check_signing_keys(config: &Config, name: &str) -> Option<SubjectFinding> {
    let why = match &config.signing_key_file {
        Some(path) => SigningKeys::read(path).err()?,
        None => "signing_key_file is not set".to_owned(),
    };
    let next = "write a key from `openssl rand -hex 32` to a file, and run `pop config set signing_key_file FILE` and `pop reload`";
    Some(secret_error(name, format!("{name} cannot check signed URLs: {why}"), next))
}

fn secret_error(subject: &str, message: String, next: &str) -> SubjectFinding {
    let finding = Finding {
        check: "secrets".to_owned(),
        status: CheckStatus::Error,
        message,
        next_step: Some(next.to_owned()),
    };
    SubjectFinding::about(subject, finding)
}

/// `signed` is a site or a zone that needs the keys. Blocks the thread.
fn check_secret_files(config: &Config, signed: Option<&str>) -> Vec<SubjectFinding> {
    // The check of the settings reports a file that hangs, and the node keeps the keys that it has read.
    let answers = config.signing_key_file.as_deref().and_then(hang_error).is_none();
    let keys = signed.filter(|_| answers).and_then(|name| check_signing_keys(config, name));
    let headers = config.zone_policy.iter().filter_map(|(zone, policy)| {
        let path = policy.secret_file()?;
        let (content, effect) =
            if policy.kind.is_some() { ("login", "has no login") } else { ("headers", "asks no origin") };
        if let Some(why) = hang_error(path) {
            return Some(secret_error(
                zone,
                format!("the zone {zone} cannot read its {content} again: {why}"),
                END_THE_WAIT,
            ));
        }
        let why = check_secret_file(config.zones.iter().find(|own| own.label() == zone)?, policy).err()?;
        Some(secret_error(
            zone,
            format!("the zone {zone} {effect}: {why}"),
            "correct the file; the node reads it again by itself",
        ))
    });
    keys.into_iter().chain(headers).collect()
}

/// Checks that the gateway serves all sites and zones, and that the rules of zones can apply.
pub(crate) fn check_hosts(node: &NodeState) -> Vec<SubjectFinding> {
    let sites = node.sites.host_names().borrow().clone();
    let config = node.settings.borrow().clone();
    let zones = &config.zones;
    let hosts = zones.iter().filter(|zone| zone.path() == "/");
    let hosts = hosts.flat_map(|zone| config.zone_policy.hosts(zone).map(|host| (zone.name(), host)));
    let hidden = hosts.filter(|(_, host)| sites.contains(*host)).map(|(zone, site)| {
        let finding = Finding {
            check: "sites".to_owned(),
            status: CheckStatus::Warning,
            message: format!("the zone {zone} hides the site {site}, so no version of the site is served"),
            next_step: Some(format!("remove one of them: `pop zone rm {zone}` or `pop site rm {site}`")),
        };
        SubjectFinding::new(vec![zone.to_owned(), site.to_owned()], finding)
    });
    let unserved = problems::of_gateway(node).and_then(|problem| problem.finding());
    let unserved = unserved.map(|finding| SubjectFinding::new(Vec::new(), finding));
    let rules = node
        .zones
        .unmatched_rules()
        .into_iter()
        .chain(node.cluster_zones.holder_conflicts())
        .chain(crate::maintenance::findings(node));
    hidden.chain(crate::cluster::own_names::findings(node, &config)).chain(unserved).chain(rules).collect()
}

/// Returns a warning if `default_host` names no site and no zone.
pub(crate) fn check_default_host(node: &NodeState) -> Option<Finding> {
    let name = node.settings.borrow().default_host.as_deref()?.to_ascii_lowercase();
    let is_site = node.sites.host_names().borrow().contains(name.as_str());
    let mut hosts = node.cluster_zones.hosts(true).into_iter().chain(node.cluster_zones.hosts(false));
    let is_known = is_site || hosts.any(|host| host == name || matches_wildcard(&host, &name));
    (!is_known).then(|| Finding {
        check: "settings".to_owned(),
        status: CheckStatus::Warning,
        message: format!("default_host has no effect, because {name} is no site or zone"),
        next_step: Some(
            "set it to a name from `pop websites`, or run `pop config unset default_host`".to_owned(),
        ),
    })
}

/// Returns a finding if the gateway has got forwarded headers that it could not use.
pub(crate) fn check_proxy(node: &NodeState) -> Option<Finding> {
    let fault = node.recorder.gateway()?.proxy_fault()?;
    let (ProxyFault::Unnamed(proxy) | ProxyFault::NamesNoClient(proxy)) = fault;
    let is_named = node.settings.borrow().gateway_proxies.iter().any(|network| network.0.contains(&proxy));
    let (message, next_step) = match fault {
        ProxyFault::Unnamed(_) if is_named => return None,
        ProxyFault::Unnamed(_) => (
            "sends forwarded headers, but is not in gateway_proxies",
            format!(
                "if it is your HTTP proxy, and sets X-Forwarded-For itself, run `pop config add gateway_proxies {proxy}`"
            ),
        ),
        ProxyFault::NamesNoClient(_) => (
            "has forwarded a request without X-Forwarded-For in the last ten minutes",
            "let the proxy set that header; while it does not, and is in gateway_proxies, a visitor can claim any address"
                .to_owned(),
        ),
    };
    Some(Finding {
        check: "proxy".to_owned(),
        status: if is_named { CheckStatus::Error } else { CheckStatus::Warning },
        message: format!(
            "{proxy} {message}: its visitors share one address, and --allow, --deny and mirrors refuse them"
        ),
        next_step: Some(next_step),
    })
}

/// Returns a note if the gateway answers requests by CID with a price.
pub(crate) fn check_priced_gateway(node: &NodeState) -> Option<Finding> {
    let config = node.settings.borrow();
    let serves_cids = config.gateway_listen.is_some() && !config.serves_only_hosts();
    (serves_cids && !config.price.is_free()).then(|| Finding {
        check: "http price".to_owned(),
        status: CheckStatus::Ok,
        message: "content by CID gets 402 over HTTP, because price is not 0; sites and zones are free"
            .to_owned(),
        next_step: None,
    })
}

/// Logs the sites and zones that the gateway does not serve.
pub(crate) fn log_hosts(node: &NodeState) {
    for SubjectFinding { finding, .. } in check_hosts(node) {
        tracing::warn!(next = finding.next_step, "{}", finding.message);
    }
}
