//! The ways around access entries, and the entries that cannot work.

mod users;

use std::collections::BTreeMap;
use std::sync::Arc;

use pop_cluster::hosts::HostAccess;
use pop_config::{AUTH_AT_HOLDER, Zone, server_of};
use pop_rpc::{AccessEntry, CheckStatus, Finding, SubjectFinding};
use pop_server::{AccessGuard, LoginScheme};
use pop_web_rules::{AccessRule, Source};
use pop_zones::GuardedZone;

use super::needed_files::{FileFault, NeededFile};
use crate::hosts::{self, model::is_shared};
use crate::node::NodeState;

/// The findings by their messages, because several zones have the entries of one host.
#[derive(Default)]
struct AccessFindings(BTreeMap<String, SubjectFinding>);

/// A host with entries.
struct CheckedHost<'a> {
    name: &'a str,
    access: Arc<HostAccess>,
    guard: Arc<AccessGuard>,
    /// Its active zones.
    zones: Vec<&'a GuardedZone>,
}

/// Returns the findings about all hosts. Cancel safe.
pub(crate) async fn of_all(node: &NodeState) -> Vec<SubjectFinding> {
    let names: Vec<_> = hosts::protected_names(node).into_iter().collect();
    let zones = node.zones.guarded_zones();
    let mut found = AccessFindings::default();
    for zone in &zones {
        found.check_zone(node, zone);
    }
    found.check_hosts(node, &names, &zones);
    found.check_needed_files(node, &names).await;
    names.iter().for_each(|name| found.check_route(node, name));
    found.check_restored_users(node, None);
    found.0.into_values().collect()
}

/// Returns the findings about one host. Cancel safe.
pub(crate) async fn of_host(node: &NodeState, name: &str) -> Vec<SubjectFinding> {
    let has_own = node.settings.borrow().zones.iter().any(|zone| zone.name() == name);
    let has_zones = has_own || !node.cluster_zones.published(Some(name)).is_empty();
    let zones = if has_zones { node.zones.guarded_zones() } else { Vec::new() };
    let names = [name.to_owned()];
    let mut found = AccessFindings::default();
    for zone in zones.iter().filter(|found| found.zone.name() == name) {
        found.check_zone(node, zone);
    }
    found.check_hosts(node, &names, &zones);
    found.check_needed_files(node, &names).await;
    found.check_restored_users(node, Some(name));
    found.0.into_values().collect()
}

/// Returns a warning for each host without a route for which the settings have entries.
pub(crate) fn of_hosts_without_routes(node: &NodeState) -> Vec<SubjectFinding> {
    let names: Vec<_> = node.settings.borrow().host_access.entries().keys().cloned().collect();
    let mut found = AccessFindings::default();
    names.iter().for_each(|name| found.check_route(node, name));
    found.0.into_values().collect()
}

/// Returns a finding with its next step as one line.
pub(crate) fn to_warning(found: &SubjectFinding) -> String {
    format!("{}; {}", found.finding.message, found.finding.next_step.as_deref().unwrap_or_default())
}

impl AccessFindings {
    fn check_hosts(&mut self, node: &NodeState, names: &[String], zones: &[GuardedZone]) {
        let mut by_host = BTreeMap::<&str, Vec<&GuardedZone>>::new();
        zones.iter().for_each(|found| by_host.entry(found.zone.name()).or_default().push(found));
        // The zones of this node through which a stranger reaches every path of their origin.
        let mut open = BTreeMap::<String, Vec<&Zone>>::new();
        for found in zones.iter().filter(|found| !found.is_remote && !found.guard.is_private()) {
            open.entry(server_of(found.zone.origin())).or_default().push(&found.zone);
        }
        for name in names {
            let host = CheckedHost {
                name,
                access: node.hosts.access(name),
                guard: node.guards.of_host(name),
                zones: by_host.remove(name.as_str()).unwrap_or_default(),
            };
            self.check_guard(&host);
            self.check_sources(node, &host);
            self.check_site(node, &host);
            self.check_registry(&host);
            self.check_users(node, &host);
            for own in host.zones.iter().filter(|found| !found.is_remote) {
                self.check_forward_auth(&host, own);
                let others = open.get(&server_of(own.zone.origin()));
                self.check_origin(&host, &own.zone, others.map_or(&[][..], Vec::as_slice));
            }
        }
    }

    fn check_guard(&mut self, host: &CheckedHost<'_>) {
        let name = host.name;
        if let Some(address) = host.guard.single_address() {
            let message = format!(
                "nearly all visitors of {name} have the address {address}, so networks, rates and budgets cannot tell them apart"
            );
            self.add(CheckStatus::Warning, name, message, "a proxy must set X-Forwarded-For and be in gateway_proxies; a TCP forwarder must not be in it, nor in gateway_fetch_for");
        }
        if host.guard.is_closed() {
            let message =
                format!("{name} serves nothing, because an access entry is lost or from a newer release");
            let next_step = format!(
                "update this node, or say who can read it, as with `pop access add {name} '/*' --login`"
            );
            self.add(CheckStatus::Error, name, message, &next_step);
        }
    }

    /// Finds the entries that this node has declared, and that its settings no longer have.
    fn check_sources(&mut self, node: &NodeState, host: &CheckedHost<'_>) {
        let name = host.name;
        let left_over = host.access.distinct.of(&Source::Member(node.roster.own_id().to_string()));
        if host.access.outlasts_removal() {
            let message = format!(
                "{name} was removed, but this node still has a route for it, and so keeps its restrictions"
            );
            self.add(
                CheckStatus::Warning,
                name,
                message,
                "remove that zone or folder here; `pop host` shows it",
            );
        }
        if !left_over.is_empty() && node.hosts.is_undeployed(name) {
            let message =
                format!("{name} keeps its earlier access entries, because it still has its earlier files");
            self.add(
                CheckStatus::Warning,
                name,
                message,
                "they end when its directory is deployed, or with `pop site rm`",
            );
        } else if !left_over.is_empty() {
            let entries: Vec<_> = left_over.iter().map(|entry| format!("{} {entry}", entry.path)).collect();
            let message = format!(
                "the settings of this node have lost access entries of {name}, and all members still apply these: {}",
                entries.join("; ").replace(AUTH_AT_HOLDER, "with the URL of its auth server")
            );
            self.add(
                CheckStatus::Warning,
                name,
                message,
                "put them back into the settings, or end them with `pop access rm`",
            );
        }
    }

    /// Finds the entries in the settings whose host has no route. A misspelt name protects nothing.
    fn check_route(&mut self, node: &NodeState, name: &str) {
        let is_in_settings = !node.hosts.access(name).distinct.of(&Source::Settings).is_empty();
        let is_preview = pop_sites::site_of(name).is_some_and(|site| hosts::has_routes(node, site));
        if is_in_settings
            && !hosts::has_routes(node, name)
            && !is_preview
            && !hosts::is_for_previews(node, name)
        {
            let message =
                format!("the settings have access entries for {name}, which has no site and no zone");
            let next_step = format!("correct the name, or remove them with `pop host rm {name}`");
            self.add(CheckStatus::Warning, name, message, &next_step);
        }
    }

    /// Finds the entries that close the paths of a site for all, and the zones that are closed by entries which were written for
    /// the site alone.
    fn check_site(&mut self, node: &NodeState, host: &CheckedHost<'_>) {
        let name = host.name;
        if !node.sites.is_site(name) {
            return;
        }
        for rule in host.guard.rules.all() {
            let path = &rule.entry.path;
            if rule.entry.forward_auth.is_some()
                && !host.zones.iter().any(|found| rule.is_below(found.zone.path()))
            {
                let message =
                    format!("the site {name} answers 503 for {path}, because forward auth needs a zone");
                self.add(
                    CheckStatus::Error,
                    name,
                    message,
                    "replace that entry by --login, or by a pattern below the path of a zone",
                );
            }
            let is_old =
                rule.source == Source::Shared && rule.entry.makes_private() && !host.access.is_converted();
            let was_closed = |path: &str| {
                let covering = host.guard.rules.covering(&format!("{path}*"));
                covering.iter().any(|own| own.source != Source::Shared && own.entry.makes_private())
            };
            let reaches = |found: &&&GuardedZone| {
                is_old && rule.reaches_below(found.zone.path()) && !was_closed(found.zone.path())
            };
            for GuardedZone { zone, .. } in host.zones.iter().filter(reaches) {
                let message =
                    format!("the entry {path} of the site {name} now protects the zone {} too", zone.label());
                let next_step = format!(
                    "if the zone is meant to be public, run `pop access add {name} '{}*' --public`; the next deploy ends this warning",
                    zone.path()
                );
                self.add(CheckStatus::Warning, name, message, &next_step);
            }
        }
    }

    /// Finds the gateways that cannot check the countries or the signatures of a host that they serve.
    async fn check_needed_files(&mut self, node: &NodeState, names: &[String]) {
        for file in [NeededFile::Countries, NeededFile::SigningKeys] {
            let needs_it = |rule: &AccessRule| match file {
                NeededFile::Countries => rule.has_countries(),
                NeededFile::SigningKeys => rule.entry.signed,
            };
            let mut hosts = names.to_vec();
            hosts.retain(|name| node.guards.of_host(name).rules.all().iter().any(needs_it));
            // The check of the settings reports the keys of this node.
            if file == NeededFile::Countries
                && !hosts.is_empty()
                && let Some(fault) = file.own_fault(node, None).await
            {
                hosts.iter().for_each(|name| self.add_fault("this node", name, file, fault));
            }
            hosts.retain(|name| is_shared(node, name));
            if !hosts.is_empty() {
                for (member, fault) in file.member_faults(node).await {
                    hosts.iter().for_each(|name| self.add_fault(&member, name, file, fault));
                }
            }
        }
    }

    fn add_fault(&mut self, member: &str, host: &str, file: NeededFile, fault: FileFault) {
        let message = match fault {
            FileFault::Missing => {
                format!("{member} answers 503 for {host}, because it has no usable {}", file.setting())
            }
            FileFault::OtherKeys => {
                format!(
                    "{member} refuses the URLs that this node signs for {host}, because their signing keys differ"
                )
            }
        };
        self.add(CheckStatus::Error, host, message, file.next_step());
    }

    fn check_zone(&mut self, node: &NodeState, found: &GuardedZone) {
        let zone = &found.zone;
        if found.keeps_refusing {
            let message = format!(
                "--protect of {} keeps refusing or delaying requests that cannot run the challenge",
                zone.label()
            );
            let next_step = "unless these are crawlers, exempt long polls and slow APIs with `pop zone rule add ZONE PATH --unprotected`";
            self.add(CheckStatus::Warning, zone.name(), message, next_step);
        }
        // The check of the settings covers the mirrors of this node.
        let config = node.settings.borrow();
        if found.is_remote
            && found.is_only_for_trusted
            && config.gateway_listen.is_some()
            && config.gateway_fetch_for.is_empty()
        {
            let message = format!("the mirror {} has no clients on this node", zone.label());
            let next_step = pop_config::UnservedJob::Mirror(zone.label()).next_step();
            self.add(CheckStatus::Error, zone.name(), message, next_step);
        }
    }

    /// Finds the entries of a registry's mirror that match no request.
    fn check_registry(&mut self, host: &CheckedHost<'_>) {
        let name = host.name;
        if matches!(host.zones[..], [only] if only.guard.realm.scheme == LoginScheme::Registry) {
            for rule in host.guard.rules.all().iter().filter(|rule| !rule.reaches_registry(name)) {
                let message = format!("the entry {} of {name} matches no request", rule.entry.path);
                self.add(
                    CheckStatus::Error,
                    name,
                    message,
                    "replace it by the path at the registry, like /v2/team/*",
                );
            }
        }
    }

    /// Finds the `open` zones of other hosts that lead to the files which a zone protects.
    fn check_origin(&mut self, host: &CheckedHost<'_>, own: &Zone, open: &[&Zone]) {
        let protects = |rule: &AccessRule| rule.entry.makes_private() && rule.reaches_below(own.path());
        if host.guard.rules.all().iter().any(protects) {
            for other in open.iter().filter(|other| shares_paths(own, other)) {
                let message = format!(
                    "the zone {} has the origin of {}, but no restriction",
                    other.label(),
                    own.label()
                );
                self.add(
                    CheckStatus::Warning,
                    host.name,
                    message,
                    "if it serves the same content, give it entries too, or remove it",
                );
            }
        }
    }

    fn check_forward_auth(&mut self, host: &CheckedHost<'_>, own: &GuardedZone) {
        let name = host.name;
        let is_own = |rule: &&AccessRule| rule.reaches_below(own.zone.path());
        let entries: Vec<&AccessEntry> =
            host.guard.rules.all().iter().filter(is_own).map(|rule| &rule.entry).collect();
        for url in entries.iter().filter_map(|entry| entry.forward_auth.as_deref()) {
            let has_pages = |pages: &&&GuardedZone| {
                server_of(pages.zone.origin()) == server_of(url)
                    && pages.guard.realm.is_own
                    && !own.guard.realm.is_own
            };
            if url == AUTH_AT_HOLDER && !pop_config::LOGIN_PAGES.contains(&own.zone.path()) {
                let message =
                    format!("{name} needs forward auth, but only its other holder has a server for that");
                self.add(
                    CheckStatus::Error,
                    name,
                    message,
                    "run `pop access add` with --forward-auth here too",
                );
            } else if let Some(pages) = host.zones.iter().find(has_pages) {
                let message = format!("the members do not serve the login pages {}", pages.zone.label());
                self.add(CheckStatus::Warning, name, message, "add that zone again with --cluster");
            }
            if let Some(error) = &own.auth_error {
                let message = format!("the last request for the forward auth of {name} has failed: {error}");
                self.add(CheckStatus::Error, name, message, "check that server and its URL");
            }
        }
    }

    fn add(&mut self, status: CheckStatus, host: &str, message: String, next_step: &str) {
        let finding = Finding {
            check: "access".to_owned(),
            status,
            message: message.clone(),
            next_step: Some(next_step.to_owned()),
        };
        self.0.insert(message, SubjectFinding::about(host, finding));
    }
}

/// Returns whether the origins of two zones on one server have paths in common.
fn shares_paths(one: &Zone, other: &Zone) -> bool {
    let [one, other] = [one, other].map(|zone| {
        let path = zone.origin().split_once("://").and_then(|(_, rest)| rest.split_once('/'));
        path.map_or_else(String::new, |(_, path)| format!("{path}/"))
    });
    one.starts_with(&other) || other.starts_with(&one)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_for_different_folders_of_one_server_share_no_paths() {
        for (one, other, expected) in [
            ("", "", true),
            ("", "/a", true),
            ("/a/b", "/a", true),
            ("/a", "/ab", false),
            ("/a", "/b", false),
        ] {
            let zone =
                |path: &str| Zone::new("a.example", &format!("http://o.example{path}"), None, false).unwrap();
            assert_eq!(shares_paths(&zone(one), &zone(other)), expected, "{one} {other}");
        }
    }
}
