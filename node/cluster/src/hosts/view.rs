//! The entries of each name in memory. A change of the records or the settings outdates only the names that it concerns.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::SystemTime;

use pop_rpc::AccessEntry;
use pop_web_rules::{Protection, Source};

use super::parts::{declare, join};
use super::renames::linked_names;
use super::stored::{LinkedFolders, LostRecords, Remembered, StoredHost, lost_in, name_in, restrictions_in};
use super::{HostParts, OldZoneEntries, SettingsEntries};
use crate::records::{MEMBER_FOLDER, Record, Records};

/// The number of names in memory at which all are read again. Previews come and go without end.
const MAX_NAMES: usize = 200_000;
/// The folders from which [`super::RouteReaders::old_zones`] reads.
const ZONE_FOLDERS: [&str; 4] = ["zone/", "zone-access/", "zone-entries/", "retired/"];

/// Who can read a host or a preview.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostAccess {
    /// The entries that a request must pass.
    pub protection: Protection,
    /// The same without the copies that this node has declared of the entries in its settings.
    pub distinct: Protection,
    pub(super) stored: StoredHost,
}

/// The names whose records have changed.
#[derive(Debug, Default)]
pub struct ChangedNames {
    /// Whether any name can have changed, because the members have.
    pub are_all: bool,
    /// Otherwise, these names. Not each of them is that of a host.
    pub names: BTreeSet<String>,
    has_zones: bool,
}

#[derive(Default)]
pub(super) struct View {
    /// The version of the records up to which `hosts` are marked, once they were read.
    cursor: Option<u64>,
    hosts: HashMap<String, KnownHost>,
    previews: HashMap<String, JoinedPreview>,
    settings: Arc<BTreeMap<String, SettingsEntries>>,
    old_zones: BTreeMap<String, Vec<OldZoneEntries>>,
    lost: BTreeMap<String, LostRecords>,
    /// The restrictions that were last read for each name to which the settings give a route.
    relied_on: BTreeMap<String, Vec<Arc<Record>>>,
    /// The names among these that have [outlasted their removal](StoredHost::outlasts_removal).
    outlasting: BTreeSet<String>,
    /// The sites whose declared restrictions cannot end yet.
    pub(super) undeployed: BTreeSet<String>,
}

struct KnownHost {
    access: Arc<HostAccess>,
    is_outdated: bool,
}

struct JoinedPreview {
    /// The entries of its site, those of all previews of that site, and its own.
    sources: [Arc<HostAccess>; 3],
    access: Arc<HostAccess>,
}

impl HostAccess {
    fn new(stored: StoredHost, settings: &[AccessEntry], own: &str) -> Self {
        let mut distinct = Protection::new(Source::Shared, join(stored.shared.parts.clone()));
        distinct.is_unreadable = stored.is_unreadable();
        distinct.add(Source::Settings, settings.iter().cloned());
        for (peer, list) in stored.declared.iter().filter(|(peer, _)| *peer != own) {
            distinct.add(Source::Member(peer.clone()), join(list.parts.clone()));
        }
        let mut protection = distinct.clone();
        if let Some(list) = stored.declared.get(own) {
            let in_settings = declare(settings);
            let mut left_over = list.parts.clone();
            left_over.retain(|part| !part.public && !in_settings.contains(part));
            // This node admits no visitor whom the other members refuse because of its declaration.
            if !left_over.is_empty()
                || in_settings.iter().any(|part| part.public && !list.parts.contains(part))
            {
                protection.add(Source::Member(own.to_owned()), join(list.parts.clone()));
            }
            distinct.add(Source::Member(own.to_owned()), join(left_over));
        }
        Self { protection, distinct, stored }
    }

    /// Returns whether any path is kept from strangers.
    pub fn is_private(&self) -> bool {
        self.protection.is_private()
    }

    /// Returns whether the owner has ended the last private entry. The mark of a site does not count for its previews.
    pub fn is_opened(&self) -> bool {
        self.stored.is_opened && !self.is_private()
    }

    /// Returns whether the shared entries were ever changed as those of a host, and not only as those of its site.
    pub const fn is_converted(&self) -> bool {
        self.stored.shared.converted.is_some()
    }

    /// Returns whether restrictions apply only on this node, because it still has a route of a host that was removed.
    pub const fn outlasts_removal(&self) -> bool {
        self.stored.outlasts_removal
    }

    /// Returns when an entry was last ended or lifted.
    pub fn last_opening(&self) -> Option<SystemTime> {
        self.stored.last_opening()
    }

    /// Returns the entries of all sources.
    pub fn entries(&self) -> impl Iterator<Item = &AccessEntry> {
        self.protection.all()
    }
}

impl ChangedNames {
    pub(super) fn since(records: &Records, cursor: &mut u64) -> Self {
        let replica = records.0.replica.read();
        let start = std::mem::replace(cursor, replica.view.last_change());
        let mut changed = Self { are_all: start == 0, ..Self::default() };
        for (_, record) in replica.view.changes_after(start).filter(|(_, record)| !record.is_purge()) {
            // Records begin or cease to count without a trace of their own, but the profiles of the members then come again.
            let is_of_members = record.key.starts_with(MEMBER_FOLDER) || record.defines_members();
            match name_in(&record.key).filter(|_| !is_of_members && !changed.are_all) {
                Some(name) => _ = changed.names.insert(name.to_owned()),
                None => {
                    changed.are_all = true;
                    break;
                }
            }
            changed.has_zones |= ZONE_FOLDERS.iter().any(|folder| record.key.starts_with(*folder));
        }
        drop(replica);
        let linked: Vec<_> = changed.names.iter().flat_map(|name| linked_names(records, name)).collect();
        changed.names.extend(linked);
        changed
    }
}

impl View {
    /// Returns the entries of a name, unless they must be read.
    pub(super) fn current(&self, records: &Records, name: &str) -> Option<Arc<HostAccess>> {
        let known = self.hosts.get(name).filter(|known| !known.is_outdated)?;
        (self.cursor == Some(records.version())).then(|| Arc::clone(&known.access))
    }

    pub(super) fn load(&mut self, parts: &HostParts, name: &str) -> Arc<HostAccess> {
        self.follow(parts);
        if let Some(known) = self.hosts.get(name).filter(|known| !known.is_outdated) {
            return Arc::clone(&known.access);
        }
        let terms = (parts.readers.old_terms)(&parts.records, name);
        let zones = self.old_zones.get(name).map_or(&[][..], Vec::as_slice);
        let linked = LinkedFolders::of(&parts.records, name, self.settings.contains_key(name));
        let relied_on = self.relied_on.get(name).map_or(&[][..], Vec::as_slice);
        let remembered = Remembered { lost: self.lost.get(name), relied_on };
        let stored = StoredHost::read(&parts.records, name, terms, zones, remembered, &linked);
        if let Some(relied_on) = self.relied_on.get_mut(name) {
            *relied_on = stored.restrictions();
        }
        if stored.outlasts_removal {
            self.outlasting.insert(name.to_owned());
        } else {
            self.outlasting.remove(name);
        }
        let settings = self.settings.get(name).map_or(&[][..], |settings| settings.entries.as_slice());
        let new = HostAccess::new(stored, settings, &parts.own);
        let known = self.hosts.remove(name).map(|known| known.access).filter(|known| **known == new);
        let access = known.unwrap_or_else(|| Arc::new(new));
        if self.hosts.len() >= MAX_NAMES {
            self.hosts.clear();
            self.previews.clear();
        }
        self.hosts.insert(name.to_owned(), KnownHost { access: Arc::clone(&access), is_outdated: false });
        access
    }

    /// Returns the result of [`Self::join`], if it was made from these sources.
    pub(super) fn joined(&self, preview: &str, sources: &[Arc<HostAccess>; 3]) -> Option<Arc<HostAccess>> {
        let known = self.previews.get(preview)?;
        let is_current = known.sources.iter().zip(sources).all(|(old, new)| Arc::ptr_eq(old, new));
        is_current.then(|| Arc::clone(&known.access))
    }

    /// Returns the entries of a preview from those of its site, those of all its previews, and its own.
    pub(super) fn join(&mut self, preview: &str, sources: [Arc<HostAccess>; 3]) -> Arc<HostAccess> {
        let [site, all, own] = &sources;
        let [of_all, entries] = [all, own].map(|access| Vec::from_iter(access.distinct.all().cloned()));
        let [protection, distinct] = [&site.protection, &site.distinct].map(|of_site| Protection {
            is_unreadable: sources.iter().any(|source| source.protection.is_unreadable),
            ..of_site.for_preview(&of_all).for_preview(&entries)
        });
        let mut stored = own.stored.clone();
        stored.is_opened |= all.stored.is_opened;
        let access = Arc::new(HostAccess { protection, distinct, stored });
        self.previews.insert(preview.to_owned(), JoinedPreview { sources, access: Arc::clone(&access) });
        access
    }

    pub(super) fn settings(&self) -> Arc<BTreeMap<String, SettingsEntries>> {
        Arc::clone(&self.settings)
    }

    /// Replaces the settings, and returns whether their hosts or the entries of any differ.
    pub(super) fn set_settings(
        &mut self,
        parts: &HostParts,
        settings: BTreeMap<String, SettingsEntries>,
    ) -> bool {
        let old = std::mem::replace(&mut self.settings, Arc::new(settings));
        let new = self.settings();
        let mut has_changed = false;
        for name in old.keys().chain(new.keys()) {
            let [before, after] = [&old, &new].map(|all| all.get(name).map(|known| known.entries.as_slice()));
            if before != after {
                has_changed = true;
                self.outdate(name);
            }
        }
        let has_route = |name: &String| new.get(name).is_some_and(|own| own.has_route);
        for (name, _) in Vec::from_iter(self.relied_on.extract_if(.., |name, _| !has_route(name))) {
            has_changed |= self.outlasting.remove(&name);
            self.outdate(&name);
        }
        for (name, _) in new.iter().filter(|(_, own)| own.has_route) {
            if !self.relied_on.contains_key(name) {
                // The next records can be those of a removal.
                self.relied_on.insert(name.clone(), Vec::new());
                self.outdate(name);
                self.load(parts, name);
            }
        }
        has_changed
    }

    /// Returns the names whose restrictions apply only because a route has outlasted the removal of its host.
    pub(super) fn outlasting(&mut self, parts: &HostParts) -> BTreeSet<String> {
        self.follow(parts);
        let is_outdated = |name: &&String| self.hosts.get(*name).is_none_or(|known| known.is_outdated);
        for name in Vec::from_iter(self.relied_on.keys().filter(is_outdated).cloned()) {
            self.load(parts, &name);
        }
        self.outlasting.clone()
    }

    /// Takes what the `copies` have beside the records.
    pub(super) fn restore(&mut self, records: &Records, copies: &BTreeMap<String, Vec<u8>>) {
        let lost_of = |(name, copy): (&String, &Vec<u8>)| Some((name.clone(), lost_in(records, name, copy)?));
        self.lost = copies.iter().filter_map(lost_of).collect();
        for (name, relied_on) in &mut self.relied_on {
            relied_on.extend(copies.get(name).into_iter().flat_map(|copy| restrictions_in(copy)));
        }
        self.hosts.values_mut().for_each(|known| known.is_outdated = true);
    }

    /// Returns the names that can have entries without a record of their own.
    pub(super) fn names(&mut self, parts: &HostParts) -> Vec<String> {
        self.follow(parts);
        let with_entries = self.settings.iter().filter(|(_, settings)| !settings.entries.is_empty());
        let names = with_entries.map(|(name, _)| name).chain(self.old_zones.keys()).chain(self.lost.keys());
        names.cloned().collect()
    }

    /// Returns the names for which zone records of this node have entries.
    pub(super) fn own_old_zones(&mut self, parts: &HostParts) -> Vec<String> {
        self.follow(parts);
        let own = self.old_zones.values().flatten().filter(|old| old.peer == parts.own);
        own.map(|old| old.host.clone()).collect()
    }

    /// Marks the names whose records have changed.
    fn follow(&mut self, parts: &HostParts) {
        if self.cursor == Some(parts.records.version()) {
            return;
        }
        let changed = ChangedNames::since(&parts.records, self.cursor.get_or_insert(0));
        if changed.are_all {
            self.hosts.values_mut().for_each(|known| known.is_outdated = true);
        }
        changed.names.iter().for_each(|name| self.outdate(name));
        if changed.are_all || changed.has_zones {
            let mut zones = BTreeMap::<_, Vec<_>>::new();
            for old in (parts.readers.old_zones)(&parts.records) {
                zones.entry(old.host.clone()).or_default().push(old);
            }
            let earlier = std::mem::take(&mut self.old_zones);
            for name in earlier.keys().chain(zones.keys()) {
                if earlier.get(name) != zones.get(name) {
                    self.outdate(name);
                }
            }
            self.old_zones = zones;
        }
    }

    fn outdate(&mut self, name: &str) {
        if let Some(known) = self.hosts.get_mut(name) {
            known.is_outdated = true;
        }
    }
}
