//! The hosts of a node: the component that gives their entries the settings, and the way from any name to its host.

mod copies;
pub(crate) mod list;
pub(crate) mod model;
pub(crate) mod takeover;
pub(crate) mod undeclared;

use std::collections::BTreeSet;
use std::sync::Arc;

use pop_cluster::hosts::{HostAccess, Hosts};
use pop_cluster::records::ClusterRecords;
use pop_config::{Config, Mark, SettingsChange};

use crate::daemon_error::DaemonError;
use crate::node::{Component, NodeState};
use crate::protection::{convert, old_terms, settings_of, sites_of};
use crate::tasks::Tasks;

/// The component that applies new restrictions. It comes before the sites and zones, and [`finish_reload`] after them.
pub(crate) struct HostsComponent;

/// What a name stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// The name of the site or the zones.
    pub(crate) host: String,
    /// The name of the preview, if it is that of one.
    pub(crate) preview: Option<String>,
}

impl Component for HostsComponent {
    async fn start(&self, node: &NodeState, tasks: &mut Tasks) -> Result<(), DaemonError> {
        node.hosts.set_undeployed(with_folders(node, &node.config));
        let written = copies::restore(node).await;
        tasks.spawn_endless("private hosts", copies::follow(node.clone(), written));
        tasks.spawn_endless("undone entries", repeat_undone(node.clone()));
        tasks.spawn_endless("deployed hosts", follow_deploys(node.clone()));
        node.claims.serve(&node.roster, node.records.clone());
        model::serve(node);
        undeclared::serve(node);
        Ok(())
    }

    async fn reload(&self, node: &NodeState, change: &SettingsChange) {
        if change.has(Mark::Host) {
            node.hosts.set_undeployed(with_folders(node, &change.next));
            node.hosts.add_settings(settings_of(&change.next));
        }
    }
}

impl Target {
    /// Returns the host with a name, an alias or a preview. An unknown name is a host without routes.
    pub(crate) fn find(node: &NodeState, text: &str) -> Self {
        let literal = Self::literal(text);
        let name = literal.host.as_str();
        if let Some((site, _)) = node.sites.preview_details(name) {
            return Self { host: site.to_owned(), preview: Some(name.to_owned()) };
        }
        if has_routes(node, name) {
            return literal;
        }
        if let Some(host) = alias_target(node, name) {
            return Self { host, preview: None };
        }
        match pop_sites::site_of(name).filter(|site| node.sites.is_site(site)) {
            Some(site) => Self { host: site.to_owned(), preview: Some(name.to_owned()) },
            None => literal,
        }
    }

    /// Returns the host with exactly this name.
    pub(crate) fn literal(text: &str) -> Self {
        Self { host: text.trim_end_matches(['/', '.']).to_ascii_lowercase(), preview: None }
    }

    /// Returns the name under which its own entries are stored.
    pub(crate) fn name(&self) -> &str {
        self.preview.as_deref().unwrap_or(&self.host)
    }

    /// Returns who can read it.
    pub(crate) fn access(&self, hosts: &Hosts) -> Arc<HostAccess> {
        match &self.preview {
            Some(preview) => hosts.preview_access(preview, &self.host),
            None => hosts.access(&self.host),
        }
    }
}

/// Ends the entries that changed settings no longer have, once the routes have changed.
pub(crate) async fn finish_reload(node: &NodeState, change: &SettingsChange) {
    if !change.has(Mark::Host) {
        return;
    }
    node.hosts.set_settings(settings_of(&change.next));
    declare(node).await;
    convert_sites_with_zones(node).await;
}

/// Writes records for the passwords in encrypted versions on which zones of this node rely, so that they outlast those versions.
async fn convert_sites_with_zones(node: &NodeState) {
    let has_terms = |name: &&str| node.sites.is_site(name) && old_terms(&node.records, name).is_some();
    let names: BTreeSet<_> = node
        .settings
        .borrow()
        .zones
        .iter()
        .map(|zone| zone.name())
        .filter(has_terms)
        .map(str::to_owned)
        .collect();
    for name in names.iter().filter(|name| !node.hosts.access(name).is_converted()) {
        if ClusterRecords(&node.records).check_rights().is_ok()
            && let Err(error) = convert(&node.hosts, &node.records, name).await
        {
            tracing::warn!(host = name, %error, "cannot write the access entries of a site");
        }
    }
}

/// Returns the sites that have a directory in these settings, or still have the files of one.
fn with_folders(node: &NodeState, config: &Config) -> BTreeSet<String> {
    &sites_of(config) | &node.sites.deployed_from_folders()
}

/// Ends the entries that the settings no longer have for the sites whose directories are deployed by now. Cancel safe.
pub(crate) async fn finish_deploys(node: &NodeState) {
    let reloading = node.reloading.lock().await;
    let mut undeployed = with_folders(node, &node.settings.borrow());
    undeployed.retain(|site| !node.sites.has_deployed_folder(site));
    let is_any_free = node.hosts.set_undeployed(undeployed);
    drop(reloading);
    if is_any_free {
        declare(node).await;
    }
}

/// Calls [`finish_deploys`] for the deploys that no reload waits for. Never returns. Cancel safe.
async fn follow_deploys(node: NodeState) {
    let mut changes = node.sites.subscribe_served();
    loop {
        finish_deploys(&node).await;
        // The node has the sender, so the channel is not closed.
        let _ = changes.changed().await;
    }
}

/// Makes the entries that this node has declared follow its settings.
async fn declare(node: &NodeState) {
    let declared = node.hosts.declare().await;
    // Otherwise the sites learn of the change from the records.
    if declared.is_err() || ClusterRecords(&node.records).check_rights().is_err() {
        node.sites.on_privacy_change();
    }
    match declared {
        Ok(true) => drop(node.records.replicated().await),
        Ok(false) => {}
        Err(error) => tracing::warn!(%error, "cannot tell the members of the access entries in the settings"),
    }
}

/// Returns whether a site, or a zone of any member, has exactly this name.
pub(crate) fn has_routes(node: &NodeState, name: &str) -> bool {
    node.sites.is_site(name)
        || node.sites.is_declared(name)
        || node.settings.borrow().zones.iter().any(|zone| zone.name() == name)
        || !node.cluster_zones.published(Some(name)).is_empty()
}

/// Returns whether a name stands for all previews of a site.
pub(crate) fn is_for_previews(node: &NodeState, name: &str) -> bool {
    let site = name.strip_prefix(pop_web_rules::ALL_PREVIEWS);
    site.is_some_and(|site| node.sites.is_site(site) || node.sites.is_declared(site))
}

/// Returns whether a name has routes, entries or users.
pub(crate) fn exists(node: &NodeState, name: &str) -> bool {
    has_routes(node, name) || has_protection(node, name)
}

/// Returns whether a name has entries or users of its own.
pub(crate) fn has_protection(node: &NodeState, name: &str) -> bool {
    !node.hosts.access(name).protection.is_empty() || !node.users.names(name).is_empty()
}

/// Returns the names of all hosts and previews that have entries of their own.
pub(crate) fn protected_names(node: &NodeState) -> BTreeSet<String> {
    let mut names = node.hosts.protected_names();
    names.extend(node.sites.served_names());
    names.retain(|name| !node.hosts.access(name).protection.is_empty());
    names
}

/// Returns a site, a preview or a zone of this node that needs the keys for signed URLs.
pub(crate) fn find_signed(node: &NodeState) -> Option<String> {
    let has_gateway = node.settings.borrow().gateway_listen.is_some();
    let is_here = |name: &str| {
        node.sites.is_site(name)
            || node.settings.borrow().zones.iter().any(|zone| zone.name() == name)
            || (has_gateway && has_routes(node, name))
    };
    let is_signed = |name: &str| node.hosts.access(name).entries().any(|entry| entry.signed);
    protected_names(node).into_iter().find(|name| is_signed(name) && is_here(name))
}

/// Returns the host of which a name is an alias.
fn alias_target(node: &NodeState, name: &str) -> Option<String> {
    node.sites.alias_target(name).or_else(|| node.zones.alias_target(name)).or_else(|| {
        // A node without a gateway has no active zone for those of other members.
        let has_gateway = node.settings.borrow().gateway_listen.is_some();
        let label = (!has_gateway).then(|| node.cluster_zones.published_aliases().remove(name))??;
        label.split('/').next().map(str::to_owned)
    })
}

/// Tells the members of the restrictions that the removal of their writer has undone. Never returns. Cancel safe.
async fn repeat_undone(node: NodeState) {
    let mut changes = node.records.subscribe_lasting();
    node.records.caught_up().await;
    convert_sites_with_zones(&node).await;
    loop {
        if let Err(error) = node.hosts.repeat_undone().await {
            tracing::warn!(%error, "cannot repeat the access entries of a removed member");
        }
        // The node has the sender, so the channel is not closed.
        let _ = changes.changed().await;
    }
}
