//! The checks of a changed host against the other hosts of a node, and its way back into the settings.

use std::cell::OnceCell;

use pop_rpc::{AccessEntry, ErrorCode, HostChange};
use pop_web_rules::{AccessRules, Protection, Source};

use super::error::{HostError, HostErrorKind, quoted};
use super::origins::{OriginRoute, Overlap, exposure, is_public};
use super::{Host, added_entries, find_name};
use crate::{Config, HostEntries, HostSettings, Zone, matches_wildcard};

/// The hosts of a node beside one that changes.
struct Neighbours<'a> {
    config: &'a Config,
    protection_of: &'a dyn Fn(&str) -> Option<Protection>,
    before: &'a Host,
    after: &'a Host,
    /// The rules of the host after the change.
    rules: AccessRules,
    /// The entries in the settings, once they are needed.
    in_settings: OnceCell<HostEntries>,
}

/// Checks a result of [`apply`](super::apply) against the other hosts, and puts it into the settings.
///
/// `protection_of` returns the entries of another host from all sources. If it returns `None`, those of the settings count.
///
/// # Errors
/// The host would lead around the protection of another one, or take its name.
pub fn write(
    config: &mut Config,
    before: &Host,
    after: &Host,
    changes: &[HostChange],
    protection_of: impl Fn(&str) -> Option<Protection>,
) -> Result<(), HostError> {
    let neighbours = Neighbours::new(config, before, after, &protection_of);
    let is_renamed = after.name != before.name;
    if is_renamed {
        neighbours.check_new_name()?;
    } else {
        neighbours.check_origins(changes)?;
        neighbours.check_aliases(changes)?;
        neighbours.check_wildcards()?;
        neighbours.check_not_answered(changes)?;
    }
    let old = config.host_settings(&before.name);
    // The other aliases of a site are records.
    let mut site_aliases = old.site_aliases.clone();
    site_aliases.retain(|alias| after.site_aliases.contains(alias));
    let settings = HostSettings {
        site: after.folder.clone(),
        site_aliases,
        zones: after.zones.iter().map(|own| (own.zone.clone(), own.policy.clone())).collect(),
        access: after.protection.of(&Source::Settings),
    };
    if is_renamed {
        config.set_host_settings(&before.name, &HostSettings::default()).map_err(HostError::invalid)?;
    }
    if is_renamed || settings != old {
        config.set_host_settings(&after.name, &settings).map_err(HostError::invalid)?;
    }
    Ok(())
}

/// Fails if a new route of a host leads around the protection of another one. The arguments are those of [`write`].
pub(super) fn check_routes(
    config: &Config,
    before: &Host,
    after: &Host,
    protection_of: &dyn Fn(&str) -> Option<Protection>,
) -> Result<(), HostError> {
    let neighbours = Neighbours::new(config, before, after, protection_of);
    neighbours.check_origins(&[])?;
    neighbours.check_aliases(&[])
}

impl<'a> Neighbours<'a> {
    fn new(
        config: &'a Config,
        before: &'a Host,
        after: &'a Host,
        protection_of: &'a dyn Fn(&str) -> Option<Protection>,
    ) -> Self {
        let rules = AccessRules::of(&after.protection);
        Self { config, protection_of, before, after, rules, in_settings: OnceCell::new() }
    }

    fn protection(&self, name: &str) -> Protection {
        (self.protection_of)(name).unwrap_or_else(|| {
            let all = self.in_settings.get_or_init(|| self.config.host_entries());
            Protection::new(Source::Settings, all.get(name).into_iter().flatten().cloned())
        })
    }

    fn rules_of(&self, name: &str) -> AccessRules {
        AccessRules::of(&self.protection(name))
    }

    /// Returns the zones of the other hosts.
    fn zones(&self) -> impl Iterator<Item = &Zone> {
        self.config.zones.iter().filter(|zone| zone.name() != self.before.name)
    }

    /// Returns the zones of other hosts that answer the name of this one where it has no route.
    fn wildcards(&self) -> impl Iterator<Item = &Zone> {
        self.zones().filter(|zone| {
            self.config.zone_policy.hosts(zone).any(|wildcard| matches_wildcard(wildcard, &self.after.name))
        })
    }

    /// Fails if a name without a route gets an entry while a wildcard answers it, with the entries of its own host.
    fn check_not_answered(&self, changes: &[HostChange]) -> Result<(), HostError> {
        if self.after.has_routes() || self.after.is_for_previews() || added_entries(changes).next().is_none()
        {
            return Ok(());
        }
        let Some(wildcard) = self.wildcards().next() else { return Ok(()) };
        let name = &self.after.name;
        let message = format!("the zone {} answers {name}, so the entry would not apply", wildcard.name());
        Err(HostError::new(HostErrorKind::NoEffect, message).with_hint(format!(
            "add it to {}, or first give {name} a zone of its own",
            quoted(wildcard.name())
        )))
    }

    /// Fails if the new name of a host is in use. It may have entries of the host, which an interrupted rename has copied.
    fn check_new_name(&self) -> Result<(), HostError> {
        let name = &self.after.name;
        let other = self.protection(name);
        let is_own = |entry: &AccessEntry| self.before.protection.all().any(|own| own == entry);
        let is_free = find_name(self.config, name).is_none_or(|found| found == self.before.name);
        if is_free && !other.is_unreadable && other.all().all(is_own) {
            return Ok(());
        }
        let error = HostError::of(ErrorCode::Refused, format!("{name} is already a name of another host"));
        Err(error.with_hint(format!("`pop host {}` shows it, and `pop host rm` removes it", quoted(name))))
    }

    fn check_origins(&self, changes: &[HostChange]) -> Result<(), HostError> {
        for new in OriginRoute::added(self.before, self.after, changes) {
            for zone in self.zones() {
                let routes = OriginRoute::of(zone, self.config.zone_policy.get(&zone.label()));
                let overlaps: Vec<_> = routes.filter_map(|other| new.overlap(other)).collect();
                if overlaps.iter().any(|both| both.is_exposed(&self.rules, &self.rules_of(zone.name()))) {
                    return Err(exposure(new.zone, zone));
                }
            }
        }
        Ok(())
    }

    /// Fails if a name that another host protects gets an open route, as a new alias or as the name of a new zone.
    fn check_aliases(&self, changes: &[HostChange]) -> Result<(), HostError> {
        for own in self.after.zones.iter().filter(|_| !is_public(changes)) {
            let path = own.zone.path();
            let old = self.before.zones.iter().find(|old| old.zone.path() == path);
            let is_new = |alias: &&String| old.is_none_or(|old| !old.policy.aliases.contains(alias));
            let mut others: Vec<&str> =
                own.policy.aliases.iter().filter(is_new).map(String::as_str).collect();
            if old.is_none() {
                let has_name =
                    |zone: &&Zone| self.config.zone_policy.hosts(zone).any(|name| name == self.after.name);
                others.extend(self.zones().filter(has_name).map(Zone::name));
            }
            let is_exposed = |other: &&str| Overlap::at(path).is_exposed(&self.rules, &self.rules_of(other));
            if let Some(other) = others.into_iter().find(is_exposed) {
                let message =
                    format!("{} would answer everyone under a name that {other} protects", own.zone.label());
                return Err(HostError::new(HostErrorKind::Widens, message)
                    .with_hint("add --login, or --public if that is intended"));
            }
        }
        Ok(())
    }

    /// Fails if a wildcard would begin to answer some paths of a name while only one of the two hosts protects them.
    fn check_wildcards(&self) -> Result<(), HostError> {
        let is_partial = |host: &Host| {
            !host.has_site && host.has_routes() && host.zone_paths().all(|(path, _)| path != "/")
        };
        let was_partial = is_partial(self.before);
        let is_first_entry = self.rules.is_private() && !self.before.protection.is_private();
        let is_first_route = !self.before.has_routes();
        if !is_partial(self.after) || (was_partial && !is_first_entry) {
            return Ok(());
        }
        let name = &self.after.name;
        let is_private = |zone: &&Zone| {
            self.rules.is_private() || (is_first_route && self.protection(zone.name()).is_private())
        };
        let Some(wildcard) = self.wildcards().find(is_private) else { return Ok(()) };
        let message = format!("{name} and {} cannot share a restriction", wildcard.name());
        Err(HostError::new(HostErrorKind::Conflict, message)
            .with_hint(format!("{name} needs a zone without a path too")))
    }
}
