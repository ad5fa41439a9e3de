//! Creates the handles of a node that depend on each other.

use std::sync::Arc;

use pop_cluster::hosts::{HostParts, Hosts, RouteReaders};
use pop_sites::Sites;

use super::NodeParts;
use crate::guards::Guards;
use crate::protection::{HostsOfSites, old_terms, settings_of, sites_of};

/// Returns the entries of all hosts, with the settings of the start.
pub(super) fn hosts(node: &NodeParts) -> Hosts {
    let hosts = Hosts::new(HostParts {
        records: node.records.clone(),
        state: node.store.state(),
        pool: node.pool.clone(),
        own: node.roster.own_id().to_string(),
        readers: RouteReaders {
            previews: pop_sites::preview_names,
            old_terms,
            old_zones: pop_zones::migrate::old_entries,
        },
    });
    hosts.set_undeployed(sites_of(&node.config));
    hosts.set_settings(settings_of(&node.config));
    hosts
}

/// Returns the handle through which the gateway and the control API use the sites.
pub(super) fn sites(node: &NodeParts, hosts: &Hosts, guards: &Guards) -> Sites {
    let hosts = HostsOfSites { hosts: hosts.clone(), guards: guards.clone(), records: node.records.clone() };
    Sites::new(pop_sites::Parts {
        store: node.store.clone(),
        private: node.private.clone(),
        pool: node.pool.clone(),
        records: node.records.clone(),
        hosts: Arc::new(hosts),
        retriever: node.retriever.clone(),
        members: Some(node.roster.links().clone()),
        backed: node.backed.clone(),
    })
    .with_temp_dir(node.repo.join("tmp"))
}
