//! The table of the active zones: those of this node's settings, and those that other members hold.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use pop_config::internal::matches_wildcard;
use pop_config::{Zone, ZonePolicies};

use super::Zones;
use crate::entry::Entry;
use crate::handler::Handler;
use crate::key::short_hash;
use crate::published::HeldZone;
use crate::zone::{ActiveZone, Role};

impl Zones {
    /// Makes a new table from these zones of this node, or from its current ones, and from those of other members.
    pub(super) fn activate(&self, own: Option<&[Zone]>) {
        let mut handlers = self.handlers.write();
        let current =
            handlers.iter().filter(|known| !known.zone.is_remote()).map(|known| known.zone.config.clone());
        let own = own.map_or_else(|| current.collect(), <[Zone]>::to_vec);
        let (policies, held) = (self.policies.read().clone(), self.held.read().clone());
        let remote: Vec<_> =
            held.iter().filter(|held| !own.iter().any(|zone| takes_from(held, zone, &policies))).collect();
        let (mut all, mut all_policies, mut labels) = (own.clone(), policies.clone(), Vec::new());
        for HeldZone { zone, policy, .. } in &remote {
            all.extend(all_policies.set(&zone.label(), policy.clone()).is_ok().then(|| zone.clone()));
        }
        labels.extend(all.iter().map(|zone| format!("{zone:?} {:?}", all_policies.get(&zone.label()))));
        labels.sort();
        let is_first =
            self.cache.settings.swap(short_hash(labels.concat().as_bytes()), Ordering::Relaxed) == 0;
        let now = if is_first { SystemTime::UNIX_EPOCH } else { self.cache.records.now() };
        let handler = |zone: &Zone| {
            let known = handlers.iter().find(|known| known.zone.config.label() == zone.label());
            let mut active = ActiveZone::new(zone.clone(), all_policies.get(&zone.label()));
            active.added =
                known.filter(|known| known.zone.id == active.id).map_or(now, |known| known.zone.added);
            if !own.contains(zone) {
                active.role = Role::Remote;
            }
            active.inherited =
                inherited_aliases(zone, if active.policy.cluster { &all } else { &own }, &all_policies);
            if let Some(held) =
                held.iter().find(|held| active.policy.cluster && held.zone.label() == zone.label())
            {
                active.holders.clone_from(&held.holders);
                if active.is_remote() && !held.has_origin() {
                    active.origins.clear();
                }
            }
            if let Some(known) = known {
                active.take_over(&known.zone);
            }
            Arc::new(Handler { cache: Arc::clone(&self.cache), zone: Arc::new(active) })
        };
        let mut new: Vec<_> = all.iter().map(handler).collect();
        new.sort_by_key(|handler| {
            (handler.zone.config.host().is_none(), std::cmp::Reverse(handler.zone.config.path().len()))
        });
        for old in handlers
            .iter()
            .filter(|old| !new.iter().any(|new| Arc::ptr_eq(&new.zone.counters, &old.zone.counters)))
        {
            self.removed_counts.lock().add_counts(&old.zone.counters.total());
        }
        *handlers = new;
        drop(handlers);
        for entry in self.cache.entries.in_memory().iter().filter(|entry| self.find_entry(entry).is_none()) {
            self.cache.entries.remove(entry);
        }
        self.changed.send_replace(());
    }

    /// Returns the zone of an entry, unless that is removed, or has other terms for its path.
    pub(crate) fn find_entry(&self, entry: &Entry) -> Option<Arc<Handler>> {
        self.find(|zone| zone.id == entry.zone && zone.key(&entry.alias, &entry.target) == entry.key)
    }

    pub(super) fn find_url(&self, host: &str, path: &str) -> Option<Arc<Handler>> {
        // A client can send the wildcard itself as its host.
        let is_named = |zone: &ActiveZone| zone.hosts().any(|own| own == host && !own.starts_with('*'));
        self.find(|zone| {
            (zone.config.host().is_none() || is_named(zone))
                && zone.covers(path)
                && !zone.policy.is_registry()
        })
    }

    pub(super) fn find_wildcard(&self, host: &str, path: &str) -> Option<Arc<Handler>> {
        let length = |handler: &Handler| {
            handler.zone.hosts().filter(|name| matches_wildcard(name, host)).map(str::len).max()
        };
        let handlers = self.handlers.read();
        let matching =
            handlers.iter().filter(|handler| length(handler).is_some() && handler.zone.covers(path));
        matching.rev().max_by_key(|handler| length(handler)).cloned()
    }

    pub(super) fn find(&self, is_wanted: impl Fn(&ActiveZone) -> bool) -> Option<Arc<Handler>> {
        self.handlers.read().iter().find(|handler| is_wanted(&handler.zone)).cloned()
    }
}

/// Returns whether a zone of another member would get requests of one of this node, which comes first. Zones for the cluster
/// can divide a host among them.
fn takes_from(held: &HeldZone, own: &Zone, policies: &ZonePolicies) -> bool {
    let hosts = || [held.zone.name()].into_iter().chain(held.policy.aliases.iter().map(String::as_str));
    let has_host =
        policies.hosts(own).any(|name| hosts().any(|host| host == name || matches_wildcard(name, host)));
    let is_published = policies.get(&own.label()).is_some_and(|policy| policy.cluster);
    own.label() == held.zone.label()
        || (has_host && !is_published && held.zone.path().starts_with(own.path()))
}

/// Returns the aliases of the zones that a zone has taken its path from, unless they have a zone for that path themselves.
fn inherited_aliases(zone: &Zone, all: &[Zone], policies: &ZonePolicies) -> Vec<String> {
    let outer =
        all.iter().filter(|other| other.name() == zone.name() && zone.path().starts_with(other.path()));
    let is_taken = |host: &str| {
        all.iter().any(|other| other.path() == zone.path() && policies.hosts(other).any(|own| own == host))
    };
    outer.flat_map(|other| policies.hosts(other)).filter(|host| !is_taken(host)).map(str::to_owned).collect()
}
