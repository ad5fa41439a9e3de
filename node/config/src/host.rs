//! A host with its routes and its protection, and the one function that changes it, without I/O.
//!
//! [`apply`] refuses a change after which a visitor can read more, unless the change names the protection that ends. It also
//! refuses an entry without effect. [`write()`] adds the checks that concern other hosts.

mod access;
mod conflicts;
mod effect;
mod error;
mod merge;
mod neighbours;
mod notes;
mod origins;
mod previews;
mod rename;
mod short_forms;
#[cfg(test)]
mod tests;
mod zones;

use std::collections::BTreeMap;

use pop_rpc::{AccessEdit, AccessEntry, Error, ErrorCode, HostChange};
use pop_web_rules::{ALL_PREVIEWS, Protection, Source};

pub use self::error::{HostError, HostErrorKind};
pub use self::neighbours::write;
pub use self::notes::notes;
pub use self::previews::apply_to_preview;
pub use self::short_forms::check_short_forms;
use crate::zone::{is_host_pattern, normalize_label};
use crate::{Config, MirrorKind, SiteFolder, Zone, ZonePolicy};

/// What one node knows about a name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Host {
    /// The name of its site or its zones.
    pub name: String,
    /// The zones in the settings of this node.
    pub zones: Vec<HostZone>,
    /// The zones that other members have published.
    pub member_zones: Vec<MemberZone>,
    /// Whether it has a site, or is getting one.
    pub has_site: bool,
    /// The folder of its site, if the settings name one.
    pub folder: Option<SiteFolder>,
    /// The names that redirect to its site.
    pub site_aliases: Vec<String>,
    /// The previews of its site by their host names, each with its own entries.
    pub previews: BTreeMap<String, Vec<AccessEntry>>,
    /// The entries that all its previews have.
    pub all_previews: Vec<AccessEntry>,
    /// Its entries.
    pub protection: Protection,
    /// The members that have declared entries, by their peer IDs.
    pub members: BTreeMap<String, Declarer>,
    /// The reason why this node cannot write shared records.
    pub shared_refusal: Option<Error>,
    /// The reason why this node cannot write its settings.
    pub settings_refusal: Option<Error>,
}

/// A zone of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostZone {
    /// Its path and its first origin.
    pub zone: Zone,
    /// Its options and rules.
    pub policy: ZonePolicy,
}

/// A zone of another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberZone {
    /// The name of the member.
    pub holder: String,
    /// The prefix of its paths, which ends with a slash.
    pub path: String,
    /// Its protocol, if it is a mirror.
    pub kind: Option<MirrorKind>,
}

/// A member whose settings have entries for a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declarer {
    /// Its name.
    pub name: String,
    /// Whether it has a route for the host. Without one, any member can remove its entries.
    pub has_route: bool,
}

impl Host {
    /// Returns what the settings say about a name. A running node adds what its records say, and whether it can write them.
    pub fn from_config(config: &Config, name: &str) -> Self {
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let settings = config.host_settings(&name);
        let stopped = Error::new(ErrorCode::NoDaemon, format!("this change of {name} needs a running node"));
        Self {
            name,
            zones: settings.zones.into_iter().map(|(zone, policy)| HostZone { zone, policy }).collect(),
            has_site: settings.site.is_some(),
            folder: settings.site,
            site_aliases: settings.site_aliases,
            protection: Protection::new(Source::Settings, settings.access),
            shared_refusal: Some(stopped.with_hint("start it with `pop start`")),
            ..Self::default()
        }
    }

    /// Returns whether other members serve it too.
    pub fn is_shared(&self) -> bool {
        self.has_site || !self.member_zones.is_empty() || self.zones.iter().any(|own| own.policy.cluster)
    }

    /// Returns whether a site or a zone answers its requests.
    pub const fn has_routes(&self) -> bool {
        self.has_site || !self.zones.is_empty() || !self.member_zones.is_empty()
    }

    /// Returns whether its name stands for all previews of a site.
    fn is_for_previews(&self) -> bool {
        self.name.starts_with(ALL_PREVIEWS)
    }

    /// Returns the further names of its site and of this node's zones, in alphabetical order.
    pub fn aliases(&self) -> Vec<String> {
        let of_zones = self.zones.iter().flat_map(|own| &own.policy.aliases);
        let mut aliases: Vec<String> = self.site_aliases.iter().chain(of_zones).cloned().collect();
        aliases.sort();
        aliases.dedup();
        aliases
    }

    /// Checks that its routes can enforce its entries.
    ///
    /// # Errors
    /// The first conflict.
    pub fn check(&self) -> Result<(), HostError> {
        conflicts::find(self).into_iter().next().map_or(Ok(()), Err)
    }

    /// Returns the paths of the zones of all members, each with its protocol if it is a mirror.
    fn zone_paths(&self) -> impl Iterator<Item = (&str, Option<MirrorKind>)> {
        let own = self.zones.iter().map(|own| (own.zone.path(), own.policy.kind));
        own.chain(self.member_zones.iter().map(|other| (other.path.as_str(), other.kind)))
    }

    /// Returns the member behind a source, if only that member can change its entries.
    fn holder_of(&self, source: &Source) -> Option<&str> {
        let Source::Member(peer) = source else { return None };
        self.members.get(peer).filter(|member| member.has_route).map(|member| member.name.as_str())
    }

    /// Fails if this node cannot store the difference to a changed host.
    fn check_rights(&self, after: &Self) -> Result<(), HostError> {
        let in_records = |host: &Self| {
            let mut protection = host.protection.clone();
            protection.entries.retain(|known| known.source != Source::Settings);
            protection
        };
        let changes_records = in_records(self) != in_records(after) || self.previews != after.previews;
        let changes_settings = self.zones != after.zones
            || self.folder != after.folder
            || self.protection.of(&Source::Settings) != after.protection.of(&Source::Settings);
        let refusal = self.shared_refusal.as_ref().filter(|_| changes_records);
        let refusal = refusal.or(self.settings_refusal.as_ref().filter(|_| changes_settings));
        refusal.map_or(Ok(()), |error| Err(error.clone().into()))
    }
}

/// Returns the host that the settings have for a name, the label of a zone, or an alias.
pub fn find_name(config: &Config, text: &str) -> Option<String> {
    let wanted = normalize_label(text);
    let zones = || config.zones.iter();
    let named = zones().find(|zone| zone.name() == wanted || zone.label() == wanted);
    let zone =
        named.or_else(|| zones().find(|zone| config.zone_policy.hosts(zone).any(|host| host == wanted)));
    let site = || config.site_aliases.iter().find(|alias| alias.alias() == wanted).map(|alias| alias.site());
    let name = zone.map(Zone::name).or_else(site).map(str::to_owned);
    name.or_else(|| config.host_names().take(&wanted))
}

/// Returns a host after some steps. Passwords in them are hashes.
///
/// # Errors
/// A step is invalid, has no effect, or widens access without naming what ends; or this node cannot store the result.
pub fn apply(host: &Host, changes: &[HostChange]) -> Result<Host, HostError> {
    check_name(&host.name)?;
    let after = match changes {
        [HostChange::Rename { to, .. }] => rename::rename(host, to)?,
        [HostChange::Remove] => rename::remove(host)?,
        _ => edit(host, changes)?,
    };
    host.check_rights(&after)?;
    Ok(after)
}

/// Applies steps after which the host still has its name.
fn edit(host: &Host, changes: &[HostChange]) -> Result<Host, HostError> {
    let mut after = host.clone();
    for change in changes {
        match change {
            HostChange::Access { edit, entry } => access::change(&mut after, *edit, entry, changes)?,
            HostChange::Zone(edit) => zones::change(&mut after, edit)?,
            HostChange::RemoveZone { path } => zones::remove(&mut after, path.as_deref())?,
            HostChange::Rule(edit) => zones::change_rule(&mut after, edit)?,
            HostChange::RemoveRule { zone_path, path } => {
                zones::remove_rule(&mut after, zone_path.as_deref(), path)?
            }
            HostChange::Rename { .. } | HostChange::Remove => {
                let message = "a change that renames or removes a host can have no other step";
                return Err(HostError::invalid(message));
            }
        }
    }
    // A host with conflicts can be repaired step by step.
    let known = conflicts::find(host);
    if let Some(conflict) = conflicts::find(&after).into_iter().find(|conflict| !known.contains(conflict)) {
        return Err(conflict);
    }
    for entry in added_entries(changes) {
        effect::check_reach(host, &after, entry)?;
        effect::check(&after, &host.protection, &after.protection, entry)?;
    }
    origins::check_within(host, &after, changes)?;
    Ok(after)
}

/// Returns the entries that steps add, or put in the place of others.
fn added_entries(changes: &[HostChange]) -> impl Iterator<Item = &AccessEntry> {
    changes.iter().filter_map(|change| {
        let HostChange::Access { edit, entry } = change else { return None };
        (*edit != AccessEdit::Remove).then_some(entry)
    })
}

fn check_name(name: &str) -> Result<(), HostError> {
    if is_host_pattern(name) {
        return Ok(());
    }
    let error = HostError::invalid(format!("invalid host name {name:?}"));
    Err(error.with_hint("write it like www.example.org, in ASCII and without scheme or port"))
}
