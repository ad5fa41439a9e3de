//! The protection of hosts as the settings state it, and as the sites see it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use futures::FutureExt;
use futures::future::BoxFuture;
use pop_api_error::Result;
use pop_cluster::hosts::{Hosts, OldTerms, OpenedMark, SettingsEntries};
use pop_cluster::records::Records;
use pop_config::Config;
use pop_rpc::AccessEntry;
use pop_server::AccessGuard;
use pop_sites::migrate::{needs_entries, stored_terms};
use pop_sites::{Privacy, Secrecy, SiteHosts, preview_names, site_of};
use pop_trade::record_error;
use pop_web_rules::ALL_PREVIEWS;

use crate::guards::Guards;

/// The pattern of all paths.
pub(crate) const ALL_PATHS: &str = "/*";

/// The answers to the questions of the sites.
pub(crate) struct HostsOfSites {
    pub(crate) hosts: Hosts,
    pub(crate) guards: Guards,
    pub(crate) records: Records,
}

impl SiteHosts for HostsOfSites {
    fn privacy(&self, name: &str) -> Privacy {
        let site = site_of(name);
        let access =
            site.map_or_else(|| self.hosts.access(name), |site| self.hosts.preview_access(name, site));
        if access.protection.is_unreadable {
            Privacy::Lost
        } else if access.is_private() {
            Privacy::Private(Secrecy::of(&access.protection))
        } else if access.is_opened()
            || is_encrypted_but_public(&self.hosts, &self.records, name, site.unwrap_or(name))
        {
            Privacy::Opened
        } else {
            Privacy::Public
        }
    }

    fn is_opened_since(&self, preview: &str, time: SystemTime) -> bool {
        let Some(site) = site_of(preview) else { return true };
        let mut names = self.hosts.former_names(preview);
        // A rename writes the version again.
        let since = if names.is_empty() { time } else { UNIX_EPOCH };
        names.extend([preview.to_owned(), format!("{ALL_PREVIEWS}{site}")]);
        names.iter().any(|name| self.hosts.access(name).last_opening() >= Some(since))
            || is_encrypted_but_public(&self.hosts, &self.records, preview, site)
    }

    fn guard(&self, name: &str) -> Option<Arc<AccessGuard>> {
        let guard = match site_of(name) {
            Some(site) => self.guards.of_preview(name, site),
            None => self.guards.of_host(name),
        };
        guard.is_active().then_some(guard)
    }

    fn convert<'a>(&'a self, site: &'a str) -> BoxFuture<'a, Result<()>> {
        convert(&self.hosts, &self.records, site).boxed()
    }
}

/// Returns what the settings say about each host that they name.
pub(crate) fn settings_of(config: &Config) -> BTreeMap<String, SettingsEntries> {
    let mut all: BTreeMap<String, SettingsEntries> =
        config.host_names().into_iter().map(|name| (name, SettingsEntries::default())).collect();
    for (name, entries) in config.host_entries() {
        all.entry(name).or_default().entries = entries;
    }
    let zones = config.zones.iter();
    let published =
        zones.filter(|zone| config.zone_policy.get(&zone.label()).is_some_and(|policy| policy.cluster));
    for name in published.map(|zone| zone.name()).chain(config.sites.iter().map(|site| site.name())) {
        all.entry(name.to_owned()).or_default().is_shared = true;
    }
    for name in config.zones.iter().map(|zone| zone.name()).chain(config.sites.iter().map(|site| site.name()))
    {
        all.entry(name.to_owned()).or_default().has_route = true;
    }
    for (name, own) in &mut all {
        own.is_shared |= name.starts_with(ALL_PREVIEWS);
    }
    all
}

/// Returns the names of the sites that have a directory in the settings.
pub(crate) fn sites_of(config: &Config) -> BTreeSet<String> {
    config.sites.iter().map(|site| site.name().to_owned()).collect()
}

/// Writes records for all that protects a site and its previews. If the future is dropped, the next call continues.
pub(crate) async fn convert(hosts: &Hosts, records: &Records, site: &str) -> Result<()> {
    records.caught_up().await;
    let mut names = preview_names(records, site);
    // The site comes last, because its conversion ends the rule for previews in `is_encrypted_but_public`.
    names.push(site.to_owned());
    for name in names {
        let is_public = is_encrypted_but_public(hosts, records, &name, site);
        let mark = if is_public { OpenedMark::Always } else { OpenedMark::IfEnded };
        hosts.convert(&name, mark).await.map_err(record_error)?;
    }
    hosts.declare_site(site).await.map(drop).map_err(record_error)
}

/// Returns the terms of the encrypted versions of a site or a preview.
pub(crate) fn old_terms(records: &Records, name: &str) -> Option<OldTerms> {
    let terms = stored_terms(records, name)?;
    let entry = AccessEntry {
        path: ALL_PATHS.to_owned(),
        password: terms.password.map(|hash| hash.to_string()),
        signed: terms.is_signed,
        ..AccessEntry::default()
    };
    Some(OldTerms { entry, version: terms.version })
}

/// Returns whether a site or its preview was encrypted only for a ban, or for entries that the owner has ended since.
fn is_encrypted_but_public(hosts: &Hosts, records: &Records, name: &str, site: &str) -> bool {
    let access = hosts.access(site);
    !access.is_converted()
        && !access.is_private()
        && (access.is_opened() || access.entries().any(AccessEntry::restricts))
        && needs_entries(records, name)
}
