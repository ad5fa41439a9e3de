//! The access entries of all hosts: those that the members share, those in the settings of this node, and those that other
//! members have declared from their settings.

mod declaration;
mod parts;
mod renames;
mod stored;
#[cfg(test)]
mod tests;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use parking_lot::RwLock;
use pop_rpc::AccessEntry;
use pop_store::KeyValueStore;
use pop_task::Pool;
use pop_web_rules::{ALL_PREVIEWS, Protection, Source};
use tokio::sync::{Mutex, watch};

pub use self::parts::strictest;
pub use self::renames::FormerEntries;
pub use self::stored::{
    OpenedMark, access_folders, converted_key, entries_by_name, entry_folder, opened_key,
};
use self::stored::{StoredHost, StoredList, WantedHost};
use self::view::View;
pub use self::view::{ChangedNames, HostAccess};
pub use crate::records::entry_keys::{ENTRY_FOLDER, is_shared_entry};
use crate::records::{ClusterRecords, Record, RecordError, Records};

/// What [`Hosts`] needs of a node.
pub struct HostParts {
    /// The records with the entries.
    pub records: Records,
    /// The state in which the node remembers what it has declared.
    pub state: KeyValueStore,
    /// The thread pool for blocking work.
    pub pool: Pool,
    /// The peer ID of the node.
    pub own: String,
    /// The readers for the records of sites and zones.
    pub readers: RouteReaders,
}

/// The functions that read the records of sites and zones. By default, they find nothing.
#[derive(Clone, Copy, Debug)]
pub struct RouteReaders {
    /// Returns the names of the previews of a site.
    pub previews: fn(&Records, &str) -> Vec<String>,
    /// Returns the terms of the encrypted versions of a site or a preview. Reads only keys like `KIND/NAME/…`.
    pub old_terms: fn(&Records, &str) -> Option<OldTerms>,
    /// Returns the entries that the records of zones have.
    pub old_zones: fn(&Records) -> Vec<OldZoneEntries>,
}

/// The password or the signed URLs that belong to encrypted versions. They count as shared entries until they are converted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OldTerms {
    /// The terms as an entry.
    pub entry: AccessEntry,
    /// The text of the stamp of the newest version with these terms.
    pub version: String,
}

/// The entries in the zone records of one holder. They count as its declared entries until they are converted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OldZoneEntries {
    /// The name of the zones.
    pub host: String,
    /// The peer ID of the holder.
    pub peer: String,
    /// The entries, with today's meaning of `public`.
    pub entries: Vec<AccessEntry>,
}

/// What the settings of this node say about the access to a host that they name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingsEntries {
    /// The entries.
    pub entries: Vec<AccessEntry>,
    /// Whether the settings give the host a site, or a zone for the cluster.
    pub is_shared: bool,
    /// Whether they give it a site or any zone.
    pub has_route: bool,
}

/// A handle to the access entries of all hosts. Clones share them.
///
/// Reads do not block, and show a record from the moment at which this node confirms it. Each change of a name is one write
/// of records, so no reader sees a part of it. If the future of a change is dropped, the change may still happen.
#[derive(Clone)]
pub struct Hosts(Arc<SharedHosts>);

pop_os::thread_safe!(Hosts { 0 });

struct SharedHosts {
    parts: HostParts,
    view: RwLock<View>,
    settings_changed: watch::Sender<()>,
    /// Locked from the reading of entries until their change is written. Has the keys that this node has declared, once they are loaded.
    writing: Mutex<Option<BTreeSet<String>>>,
}

impl Hosts {
    /// Creates the handle. It knows no settings yet.
    pub fn new(parts: HostParts) -> Self {
        Self(Arc::new(SharedHosts {
            parts,
            view: RwLock::default(),
            settings_changed: watch::Sender::new(()),
            writing: Mutex::default(),
        }))
    }

    /// Returns who can read a host. For a preview, these are only its own entries. The result is the same `Arc` until it changes.
    pub fn access(&self, name: &str) -> Arc<HostAccess> {
        let known = self.0.view.read().current(&self.0.parts.records, name);
        known.unwrap_or_else(|| self.0.view.write().load(&self.0.parts, name))
    }

    /// Like [`Self::access`], for a preview with the entries of its site, and those of all its previews.
    pub fn preview_access(&self, preview: &str, site: &str) -> Arc<HostAccess> {
        let sources =
            [self.access(site), self.access(&format!("{ALL_PREVIEWS}{site}")), self.access(preview)];
        let known = self.0.view.read().joined(preview, &sources);
        known.unwrap_or_else(|| self.0.view.write().join(preview, sources))
    }

    /// Returns all names that may have entries, apart from sites that have only the terms of encrypted versions.
    pub fn protected_names(&self) -> BTreeSet<String> {
        let mut names = stored::names(&self.0.parts.records);
        names.extend(stored::undone_names(&self.0.parts.records));
        names.extend(self.0.view.write().names(&self.0.parts));
        names
    }

    /// Returns a receiver that is marked after each change of the settings. [`Records::subscribe_lasting`] tells of other changes.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.0.settings_changed.subscribe()
    }

    /// Returns the names whose records have changed since `cursor`, and advances it. A cursor starts at 0.
    pub fn changed_names(&self, cursor: &mut u64) -> ChangedNames {
        ChangedNames::since(&self.0.parts.records, cursor)
    }

    /// Applies the settings for all hosts that they name.
    pub fn set_settings(&self, settings: BTreeMap<String, SettingsEntries>) {
        if self.0.view.write().set_settings(&self.0.parts, settings) {
            self.0.settings_changed.send_replace(());
        }
    }

    /// Names the sites whose directories in the settings are not deployed yet. They still serve earlier files, so
    /// [`Self::declare`] ends none of their restrictions. Returns whether that frees a site.
    pub fn set_undeployed(&self, sites: BTreeSet<String>) -> bool {
        let mut view = self.0.view.write();
        let earlier = std::mem::replace(&mut view.undeployed, sites);
        !earlier.is_subset(&view.undeployed)
    }

    /// Returns whether a site is among those of [`Self::set_undeployed`].
    pub fn is_undeployed(&self, site: &str) -> bool {
        self.0.view.read().undeployed.contains(site)
    }

    /// Applies the restrictions of new settings beside the current ones, for the time in which the routes change.
    pub fn add_settings(&self, mut settings: BTreeMap<String, SettingsEntries>) {
        let current = self.0.view.read().settings();
        for (name, old) in current.iter().filter(|(_, old)| !old.entries.is_empty()) {
            let new = settings.entry(name.clone()).or_default();
            new.has_route |= old.has_route;
            if new.entries != old.entries {
                new.entries = strictest(&old.entries, &new.entries);
            }
        }
        self.set_settings(settings);
    }

    /// Returns what keeps a name private if the records are lost, or `None` if no record makes it private.
    pub fn copy(&self, name: &str) -> Option<Vec<u8>> {
        self.access(name).stored.to_copy()
    }

    /// Applies the restrictions in earlier results of [`Self::copy`] that the records have lost. An empty or damaged copy closes
    /// its site while that has no history.
    pub fn restore(&self, copies: BTreeMap<String, Vec<u8>>) {
        self.0.view.write().restore(&self.0.parts.records, &copies);
        self.0.settings_changed.send_replace(());
    }

    /// Writes the difference between two protections of a name, without a check. Entries that arrive in the meantime stay. Of
    /// the settings, it writes only that declared entries end.
    ///
    /// # Errors
    /// This member only serves, or the records cannot be written.
    pub async fn store(
        &self,
        name: &str,
        before: &Protection,
        after: &Protection,
        mark: OpenedMark,
    ) -> Result<(), RecordError> {
        let own = &self.0.parts.own;
        let may_write = ClusterRecords(&self.0.parts.records).check_rights().is_ok();
        let clears = before.is_unreadable && !after.is_unreadable;
        let mark = if clears && mark == OpenedMark::IfEnded { OpenedMark::Always } else { mark };
        let edit = |stored: &StoredHost| {
            let mut wanted = WantedHost { clears, mark, ..WantedHost::default() };
            let change = |list: &[AccessEntry], source: &Source| {
                parts::change(list, &before.of(source), &after.of(source))
            };
            let shared = change(&stored.shared.parts, &Source::Shared);
            let converts = may_write && (clears || !stored.is_unreadable());
            wanted.shared = (converts || shared != stored.shared.parts).then_some(shared);
            let empty = StoredList::default();
            let mut lists: BTreeMap<_, _> = stored.declared.iter().collect();
            for known in &after.entries {
                if let Source::Member(peer) = &known.source {
                    lists.entry(peer).or_insert(&empty);
                }
            }
            for (peer, list) in lists {
                let mut next = change(&list.parts, &Source::Member(peer.clone()));
                if peer == own && may_write {
                    let [old, new] = [before, after].map(|all| parts::declare(&all.of(&Source::Settings)));
                    next.retain(|part| new.contains(part) || !old.contains(part));
                }
                if next != list.parts || (clears && list.is_unreadable) {
                    wanted.declared.insert(peer.clone(), next);
                }
            }
            wanted
        };
        let _writing = self.0.writing.lock().await;
        self.write(name, edit).await.map(drop)
    }

    /// Writes records for the entries of a name that apply without one: the terms of encrypted versions, restrictions that the
    /// removal of their writer has undone, and those from a copy.
    ///
    /// # Errors
    /// As [`Self::store`].
    pub async fn convert(&self, name: &str, mark: OpenedMark) -> Result<(), RecordError> {
        let _writing = self.0.writing.lock().await;
        self.write(name, |stored| stored.converted(mark)).await.map(drop)
    }

    /// Writes the restrictions again that the removal of their writer has undone, so that the members which have missed them
    /// apply them too. So it does with those of a removed host of which this node still has a route. A member that only serves writes nothing.
    ///
    /// # Errors
    /// The records cannot be written.
    pub async fn repeat_undone(&self) -> Result<(), RecordError> {
        let records = &self.0.parts.records;
        if ClusterRecords(records).check_rights().is_ok() {
            let outlasting = self.0.view.write().outlasting(&self.0.parts);
            for name in stored::undone_names(records).into_iter().chain(outlasting) {
                self.convert(&name, OpenedMark::IfEnded).await?;
                // From now on, a route relies on the new records.
                self.access(&name);
            }
        }
        Ok(())
    }

    /// Deletes all entries of a name that are records, and its former names. Private versions that arrive later stay closed, and
    /// so do the routes of members that are away or are restored.
    ///
    /// # Errors
    /// As [`Self::store`].
    pub async fn remove(&self, name: &str) -> Result<(), RecordError> {
        let edit = |stored: &StoredHost| WantedHost {
            shared: Some(Vec::new()),
            declared: stored.declared.keys().map(|peer| (peer.clone(), Vec::new())).collect(),
            clears: stored.is_unreadable(),
            mark: OpenedMark::Never,
        };
        let records = &self.0.parts.records;
        let _writing = self.0.writing.lock().await;
        let former = self.former_names(name);
        let names = former.iter().map(String::as_str).chain([name]);
        records.write_many(self.access(name).stored.removal_marks(names)).await?;
        self.write(name, edit).await?;
        records.write_many(renames::deletions(records, name)).await
    }

    /// Changes the records of a name, and returns whether there was anything to write. The caller holds the lock.
    async fn write(&self, name: &str, edit: impl Fn(&StoredHost) -> WantedHost) -> Result<bool, RecordError> {
        let records = &self.0.parts.records;
        let access = self.access(name);
        let wanted = edit(&access.stored);
        // With a new stamp, it would replace a password that another member has set in the meantime.
        let old_password: Vec<Arc<Record>> = access.stored.old_password(name, &wanted).into_iter().collect();
        let (access, wanted) = if old_password.is_empty() {
            (access, wanted)
        } else {
            ClusterRecords(records).adopt(old_password).await?;
            let access = self.access(name);
            let wanted = edit(&access.stored);
            (access, wanted)
        };
        let changes = access.stored.changes(name, &wanted);
        let has_changes = !changes.is_empty();
        records.write_many(changes).await?;
        Ok(has_changes)
    }
}

impl fmt::Debug for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hosts").finish_non_exhaustive()
    }
}

impl Default for RouteReaders {
    fn default() -> Self {
        Self { previews: |_, _| Vec::new(), old_terms: |_, _| None, old_zones: |_| Vec::new() }
    }
}
