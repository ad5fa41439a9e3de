//! The records with the entries of one name, and the writes that change them.
//!
//! Each [part](super::parts) of an entry has a record whose key is its hash. So if two members change one path without knowing
//! of each other, both entries apply. A long part is in the folder with the name of that key, and its record refuses all
//! visitors while a piece is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use pop_rpc::AccessEntry;
use pop_web_rules::upgrade_entries;
use sha2::{Digest, Sha256};

use super::parts::{join, split};
use super::{OldTerms, OldZoneEntries};
use crate::records::entry_keys::{CONVERTED, ENTRY_FOLDER, OPENED, REMOVED, is_entry_part, last_name};
use crate::records::{ClusterRecords, MAX_VALUE, MissedChange, Record, Records, Stamp};

/// The folder of the entries that members have in their settings. A key goes on with `NAME/PEER/HASH`.
const DECLARED_FOLDER: &str = "host-access/";
/// The end of the key of a public part. In a record without it, `public` lifts only a login and forward auth.
const PUBLIC_ENDING: &str = "-public";

/// The writes and deletions of records.
type Changes = Vec<(String, Option<Vec<u8>>)>;

/// What becomes of the record which says that the owner has made a name public. A private entry always deletes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OpenedMark {
    /// It is written if the change ends the last private entry.
    #[default]
    IfEnded,
    /// It is written.
    Always,
    /// It is deleted.
    Never,
}

/// What a copy has, and the records have lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LostRecords {
    /// These records.
    Known(Vec<Arc<Record>>),
    /// The versions of a site, with their terms.
    Unknown,
}

/// What this node knows of the restrictions of a name beside its records.
#[derive(Clone, Copy, Default)]
pub(super) struct Remembered<'a> {
    pub(super) lost: Option<&'a LostRecords>,
    /// The restrictions behind which a route in the settings of this node has run.
    pub(super) relied_on: &'a [Arc<Record>],
}

/// The entries of a name that are not in this node's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StoredHost {
    pub(super) shared: StoredList,
    /// By the peer IDs of their members.
    pub(super) declared: BTreeMap<String, StoredList>,
    pub(super) is_opened: bool,
    /// The terms that count as shared entries.
    terms: Option<OldTerms>,
    is_lost: bool,
    /// Whether restrictions apply only because a route of this node has outlasted the removal of its host.
    pub(super) outlasts_removal: bool,
    /// The records from which all this was read.
    records: Vec<Arc<Record>>,
}

/// The entries in one folder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StoredList {
    /// The parts that apply.
    pub(super) parts: Vec<AccessEntry>,
    pub(super) is_unreadable: bool,
    /// Whether a record counts that is undone, lost or of another name.
    pub(super) has_extra: bool,
    /// Whether older records of sites or zones add to it.
    pub(super) has_old: bool,
    /// The value of the record [`CONVERTED`].
    pub(super) converted: Option<Vec<u8>>,
    /// The keys of all readable parts, also of those that no longer apply.
    keys: BTreeSet<String>,
    /// The keys of the parts that have a valid record.
    recorded: BTreeSet<String>,
    unreadable: BTreeSet<String>,
}

/// The parts that a name should have. Lists that it does not name stay as they are.
#[derive(Debug, Default)]
pub(super) struct WantedHost {
    pub(super) shared: Option<Vec<AccessEntry>>,
    pub(super) declared: BTreeMap<String, Vec<AccessEntry>>,
    /// Whether the owner has replaced the entries that are lost or cannot be read.
    pub(super) clears: bool,
    pub(super) mark: OpenedMark,
}

/// The folders of other names whose restrictions count for a name, each with the folder of that name in which they count.
pub(super) struct LinkedFolders {
    /// Those of its former names. A later deletion under the name ends a restriction.
    pub(super) former: Vec<(String, String)>,
    /// Those of the host that has had the name.
    pub(super) renamed: Vec<(String, String)>,
}

/// The records of a name at one moment.
#[derive(Default)]
struct Snapshot {
    /// The values by their keys.
    values: BTreeMap<String, Value>,
    /// The keys and times of the deletions.
    deletions: Vec<(String, SystemTime)>,
    /// Those of them that are undone or lost.
    extra_deletions: Vec<(String, SystemTime)>,
    all: Vec<Arc<Record>>,
}

struct Value {
    record: Arc<Record>,
    time: SystemTime,
    /// Whether it is undone, lost or of another name. Such a record can only close.
    is_extra: bool,
}

/// Returns the folder with the shared entries of a name.
pub fn entry_folder(name: &str) -> String {
    format!("{ENTRY_FOLDER}{name}/")
}

/// Returns the folders with all records of a name: its shared entries, and those that members have declared.
pub fn access_folders(name: &str) -> [String; 2] {
    [entry_folder(name), format!("{DECLARED_FOLDER}{name}/")]
}

/// Returns the key of the record which says that the owner has ended the last private entry of a name.
pub fn opened_key(name: &str) -> String {
    format!("{}{OPENED}", entry_folder(name))
}

/// Returns the key of the record which says that the shared entries of a name have today's form.
pub fn converted_key(name: &str) -> String {
    format!("{}{CONVERTED}", entry_folder(name))
}

/// Returns whether a record in the [`access_folders`] of a name keeps visitors out.
fn is_restriction(record: &Record) -> bool {
    !record.is_deleted
        && ![OPENED, CONVERTED, REMOVED].contains(&last_name(record))
        && !record.key.ends_with(PUBLIC_ENDING)
}

/// Returns a hash of the shared entries of each name that has any. Members with the same entries have the same hash.
pub fn entries_by_name(records: &Records) -> BTreeMap<String, String> {
    let mut hashes = BTreeMap::<String, Sha256>::new();
    for record in records.list(ENTRY_FOLDER).iter().filter(|record| is_entry_part(record)) {
        hashes.entry(name_in(&record.key).unwrap_or_default().to_owned()).or_default().update(&record.key);
    }
    hashes.into_iter().map(|(name, hash)| (name, hex::encode(&hash.finalize()[..8]))).collect()
}

/// Returns the restrictions in a result of [`StoredHost::to_copy`].
pub(super) fn restrictions_in(copy: &[u8]) -> Vec<Arc<Record>> {
    let mut saved: Vec<Arc<Record>> = serde_ipld_dagcbor::from_slice(copy).unwrap_or_default();
    saved.retain(|record| is_restriction(record));
    saved
}

/// Returns the folder with the entries that a member has declared for a name.
pub(super) fn declared_folder(name: &str, peer: &str) -> String {
    format!("{DECLARED_FOLDER}{name}/{peer}/")
}

/// Returns the key of the record of a part.
pub(super) fn key_of(folder: &str, part: &AccessEntry) -> String {
    hashed_key(folder, part) + if part.public { PUBLIC_ENDING } else { "" }
}

fn hashed_key(folder: &str, part: &AccessEntry) -> String {
    format!("{folder}{}", hex::encode(&Sha256::digest(encode(part))[..16]))
}

/// Returns the name in a key like `KIND/NAME/…`.
pub(super) fn name_in(key: &str) -> Option<&str> {
    key.split('/').nth(1).filter(|name| !name.is_empty())
}

/// Returns the names that have records.
pub(super) fn names(records: &Records) -> BTreeSet<String> {
    let last = [ENTRY_FOLDER, DECLARED_FOLDER].into_iter().flat_map(|folder| records.last_of_each(folder));
    last.filter_map(|record| name_in(&record.key).map(str::to_owned)).collect()
}

/// Returns the names with records that the removal of their writer has undone.
pub(super) fn undone_names(records: &Records) -> BTreeSet<String> {
    let folders = [ENTRY_FOLDER, DECLARED_FOLDER].into_iter();
    let missed = folders.flat_map(|folder| ClusterRecords(records).missed_changes(folder));
    missed.filter_map(|change| name_in(&change.record.key).map(str::to_owned)).collect()
}

/// Returns what a result of [`StoredHost::to_copy`] has that the records lack, if anything.
pub(super) fn lost_in(records: &Records, name: &str, copy: &[u8]) -> Option<LostRecords> {
    let Ok(mut saved) = serde_ipld_dagcbor::from_slice::<Vec<Arc<Record>>>(copy) else {
        return (!has_history(records, name)).then_some(LostRecords::Unknown);
    };
    let replica = records.0.replica.read();
    saved.retain(|record| replica.view.is_new(record));
    (!saved.is_empty()).then_some(LostRecords::Known(saved))
}

impl StoredHost {
    /// Reads the records of a name. The caller has read `terms` and `zones` before, because a conversion replaces them.
    pub(super) fn read(
        records: &Records,
        name: &str,
        terms: Option<OldTerms>,
        zones: &[OldZoneEntries],
        Remembered { lost, relied_on }: Remembered<'_>,
        linked: &LinkedFolders,
    ) -> Self {
        let mut snapshot = Snapshot::take(records, name, lost);
        let outlasts_removal = snapshot.add_removed(name, relied_on);
        snapshot.add_linked(records, linked);
        let mut shared = snapshot.list(&entry_folder(name));
        let terms = terms
            .filter(|terms| shared.converted.as_deref().is_none_or(|mark| terms.version.as_bytes() > mark));
        keep_latest_passwords(&mut shared.parts, terms.as_ref());
        shared.has_old = terms.is_some() || (shared.converted.is_none() && !shared.parts.is_empty());
        shared.upgrade(&entry_folder(name), terms.as_ref());
        let prefix = format!("{DECLARED_FOLDER}{name}/");
        let peers = snapshot.values.keys().filter_map(|key| key.strip_prefix(&prefix)?.split('/').next());
        let peers: BTreeSet<_> = peers.chain(zones.iter().map(|old| old.peer.as_str())).collect();
        let mut declared = BTreeMap::new();
        for peer in peers {
            let mut list = snapshot.list(&declared_folder(name, peer));
            if list.converted.is_none() {
                let old = zones.iter().filter(|old| old.peer == peer).flat_map(|old| old.entries.clone());
                let old: Vec<_> = old.collect();
                list.has_old = !old.is_empty();
                list.parts = split(&[list.parts, old].concat());
            }
            declared.insert(peer.to_owned(), list);
        }
        let opened = snapshot.values.get(&opened_key(name));
        Self {
            is_opened: opened.is_some_and(|mark| snapshot.may_open(mark)),
            is_lost: lost == Some(&LostRecords::Unknown)
                && shared.converted.is_none()
                && !has_history(records, name),
            outlasts_removal,
            shared,
            declared,
            terms,
            records: snapshot.all,
        }
    }

    /// Returns whether an entry is lost or cannot be read.
    pub(super) fn is_unreadable(&self) -> bool {
        self.is_lost || self.lists().any(|list| list.is_unreadable)
    }

    /// Returns when an entry was last ended or lifted.
    pub(super) fn last_opening(&self) -> Option<SystemTime> {
        let opens = |record: &&Arc<Record>| {
            let is_lifting = last_name(record) == OPENED || record.key.ends_with(PUBLIC_ENDING);
            is_lifting != record.is_deleted
        };
        self.records.iter().filter(opens).map(|record| record.stamp.time()).max()
    }

    /// Returns the records that keep visitors out.
    pub(super) fn restrictions(&self) -> Vec<Arc<Record>> {
        self.records.iter().filter(|record| is_restriction(record)).cloned().collect()
    }

    /// Returns the writes which tell the members that the removal of the host ends its restrictions under these `names`, if it has any.
    pub(super) fn removal_marks<'a>(&self, names: impl Iterator<Item = &'a str>) -> Changes {
        let Some(newest) = self.restrictions().iter().map(|record| record.stamp.time).max() else {
            return Changes::new();
        };
        names
            .map(|name| (format!("{}{REMOVED}", entry_folder(name)), Some(newest.to_be_bytes().to_vec())))
            .collect()
    }

    /// Returns the change that gives each entry which applies a record under this name.
    pub(super) fn converted(&self, mark: OpenedMark) -> WantedHost {
        if self.is_unreadable() {
            return WantedHost::default();
        }
        let declared = self.declared.iter().filter(|(_, list)| list.has_extra);
        WantedHost {
            shared: Some(self.shared.parts.clone()),
            declared: declared.map(|(peer, list)| (peer.clone(), list.parts.clone())).collect(),
            clears: false,
            mark,
        }
    }

    fn is_private(&self) -> bool {
        self.is_unreadable() || self.lists().flat_map(|list| &list.parts).any(AccessEntry::makes_private)
    }

    fn lists(&self) -> impl Iterator<Item = &StoredList> {
        std::iter::once(&self.shared).chain(self.declared.values())
    }

    /// Returns the records of a private name, or nothing in their place if they do not have all its entries.
    pub(super) fn to_copy(&self) -> Option<Vec<u8>> {
        if self.is_lost || self.terms.is_some() {
            return Some(Vec::new());
        }
        self.is_private().then(|| serde_ipld_dagcbor::to_vec(&self.records).unwrap_or_default())
    }

    /// Returns the record for the password of encrypted versions, with their stamp, if a change keeps that password.
    pub(super) fn old_password(&self, name: &str, wanted: &WantedHost) -> Option<Arc<Record>> {
        let OldTerms { entry, version } = self.terms.as_ref()?;
        let part = split(std::slice::from_ref(entry)).into_iter().find(|part| part.password.is_some())?;
        let (time, writer) = version.split_at_checked(16)?;
        let stamp = Stamp {
            time: u64::from_str_radix(time, 16).ok()?,
            writer: u32::from_str_radix(writer, 16).ok()?,
        };
        let record = Record::new(key_of(&entry_folder(name), &part), stamp, Some(encode(&part)));
        wanted.shared.as_ref()?.contains(&part).then(|| Arc::new(record))
    }

    /// Returns the writes that give the name these parts.
    pub(super) fn changes(&self, name: &str, wanted: &WantedHost) -> Changes {
        let mut changes = Changes::new();
        if let Some(parts) = &wanted.shared {
            let folder = entry_folder(name);
            changes = self.shared.changes(&folder, parts, wanted.clears);
            let is_first = self.shared.converted.is_none() && (!changes.is_empty() || wanted.clears);
            if is_first || self.shared.has_old {
                let version = self.terms.as_ref().map(|terms| terms.version.clone().into_bytes());
                changes.push((format!("{folder}{CONVERTED}"), Some(version.unwrap_or_default())));
            }
        }
        let empty = StoredList::default();
        for (peer, parts) in &wanted.declared {
            let folder = declared_folder(name, peer);
            let list = self.declared.get(peer).unwrap_or(&empty);
            changes.extend(list.changes(&folder, parts, wanted.clears));
            changes.extend(list.has_old.then(|| (format!("{folder}{CONVERTED}"), Some(Vec::new()))));
        }
        let kept = self.declared.iter().filter(|(peer, _)| !wanted.declared.contains_key(*peer));
        let mut parts = (wanted.declared.values().chain(kept.map(|(_, list)| &list.parts)))
            .chain([wanted.shared.as_ref().unwrap_or(&self.shared.parts)])
            .flatten();
        let is_private = (self.is_unreadable() && !wanted.clears) || parts.any(AccessEntry::makes_private);
        let is_opened = !is_private
            && match wanted.mark {
                OpenedMark::IfEnded => self.is_opened || self.is_private(),
                OpenedMark::Always => true,
                OpenedMark::Never => false,
            };
        // A private name can have the mark from a simultaneous change. That alone is no reason to write.
        if is_opened != self.is_opened && (!is_private || !changes.is_empty()) {
            changes.push((opened_key(name), is_opened.then(Vec::new)));
        }
        // Members can get the records in several updates, so public paths end first, and other parts after all that replaces them.
        changes.sort_by_key(|(key, value)| {
            let ends_public = value.is_none() && key.ends_with(PUBLIC_ENDING);
            (!ends_public, value.is_none(), key.ends_with(CONVERTED))
        });
        changes
    }
}

impl StoredList {
    /// Returns whether the part with this key has a valid record.
    pub(super) fn has_record(&self, key: &str) -> bool {
        self.recorded.contains(key)
    }

    /// Adds the `terms`, and gives the public paths what they did not lift when they were written. Such a record can arrive at any
    /// time, and the terms have applied to all paths.
    fn upgrade(&mut self, folder: &str, terms: Option<&OldTerms>) {
        let is_new =
            |part: &AccessEntry| part.public && terms.is_none() && self.has_record(&key_of(folder, part));
        let (new, mut old): (Vec<_>, Vec<_>) = self.parts.iter().cloned().partition(is_new);
        if terms.is_some() || old.iter().any(|part| part.public) {
            old.extend(terms.map(|terms| terms.entry.clone()));
            self.parts = split(&[upgrade_entries(join(split(&old))), new].concat());
        }
    }

    fn changes(&self, folder: &str, parts: &[AccessEntry], clears: bool) -> Changes {
        // Another member may have removed entries without this one knowing, and a new restriction must not be the only one left.
        let renews = parts.iter().any(|part| part.restricts() && !self.parts.contains(part));
        let mut ended: BTreeMap<_, _> = self.keys.iter().map(|key| (key.clone(), false)).collect();
        ended.extend(self.unreadable.iter().filter(|_| clears).map(|key| (key.clone(), false)));
        ended.extend(self.parts.iter().map(|part| (key_of(folder, part), encode(part).len() > MAX_VALUE)));
        let mut changes = Changes::new();
        let mut public = Changes::new();
        for part in parts {
            let key = key_of(folder, part);
            ended.remove(&key);
            if !self.has_record(&key) || (renews && part.restricts() && part.password.is_none()) {
                let list = if part.public { &mut public } else { &mut changes };
                list.extend(to_records(key, part));
            }
        }
        changes.extend(public);
        for (key, is_long) in ended {
            let pieces = is_long.then(|| (format!("{key}/"), None));
            changes.extend([(key, None)].into_iter().chain(pieces));
        }
        changes
    }
}

impl Snapshot {
    fn take(records: &Records, name: &str, lost: Option<&LostRecords>) -> Self {
        let mut snapshot = Self::default();
        let mut extra = Vec::new();
        let replica = records.0.replica.read();
        for folder in access_folders(name) {
            snapshot.all.extend(replica.view.list(&folder).cloned());
            extra.extend(replica.missed_changes(&folder));
        }
        if let Some(LostRecords::Known(saved)) = lost {
            extra.extend(saved.iter().filter(|record| replica.view.is_new(record)).map(|record| {
                MissedChange {
                    record: Arc::clone(record),
                    is_deletion: record.is_deleted,
                    time: record.stamp.time(),
                }
            }));
        }
        drop(replica);
        for record in &snapshot.all {
            let time = record.stamp.time();
            if record.is_deleted {
                snapshot.deletions.push((record.key.clone(), time));
            } else {
                let value = Value { record: Arc::clone(record), time, is_extra: false };
                snapshot.values.insert(record.key.clone(), value);
            }
        }
        let deletions = extra.iter().filter(|change| change.is_deletion);
        snapshot.extra_deletions = deletions.map(|change| (change.record.key.clone(), change.time)).collect();
        snapshot.deletions.extend(snapshot.extra_deletions.clone());
        for MissedChange { record, is_deletion, time } in extra {
            if !is_deletion && !is_deleted(&snapshot.deletions, &record.key, time) {
                let value = Value { record: Arc::clone(&record), time, is_extra: true };
                snapshot.values.entry(record.key.clone()).or_insert(value);
            }
            snapshot.all.push(record);
        }
        snapshot
    }

    /// Adds the restrictions that a route has `relied_on`, and that the removal of its host has ended. That removal was to end the
    /// route too, and not to open it. Returns whether there are any.
    fn add_removed(&mut self, name: &str, relied_on: &[Arc<Record>]) -> bool {
        let mark = self.values.get(&format!("{}{REMOVED}", entry_folder(name)));
        let newest = mark.and_then(|mark| mark.record.value[..].try_into().ok()).map(u64::from_be_bytes);
        let mut has_added = false;
        for record in relied_on.iter().filter(|record| Some(record.stamp.time) <= newest) {
            if !self.values.contains_key(&record.key) {
                let value = Value { record: Arc::clone(record), time: record.stamp.time(), is_extra: true };
                self.values.insert(record.key.clone(), value);
                self.all.push(Arc::clone(record));
                has_added = true;
            }
        }
        has_added
    }

    /// Adds the records of other names, which can only close.
    fn add_linked(&mut self, records: &Records, linked: &LinkedFolders) {
        for (folders, can_end) in [(&linked.former, true), (&linked.renamed, false)] {
            for (from, to) in folders {
                for other in records.list(from) {
                    let key = other.key.replacen(from.as_str(), to, 1);
                    let time = other.stamp.time();
                    if !(can_end && is_deleted(&self.deletions, &key, time)) {
                        let record =
                            Arc::new(Record::new(key.clone(), other.stamp, Some(other.value.clone())));
                        self.values.entry(key).or_insert(Value { record, time, is_extra: true });
                    }
                }
            }
        }
    }

    /// Returns whether a record counts that would let more visitors in.
    fn may_open(&self, value: &Value) -> bool {
        !value.is_extra && !is_deleted(&self.extra_deletions, &value.record.key, value.time)
    }

    /// Reads the parts in a folder. The passwords come last, the latest one at the end.
    fn list(&self, folder: &str) -> StoredList {
        let mut list = StoredList::default();
        let mut found = Vec::new();
        for (key, value) in &self.values {
            let Some(name) = key.strip_prefix(folder).filter(|name| !name.contains('/')) else { continue };
            if name == CONVERTED {
                list.converted = (!value.is_extra).then(|| value.record.value.clone());
            } else if name != OPENED && name != REMOVED {
                let Some(mut part) = self.read_part(folder, value) else {
                    list.unreadable.insert(key.clone());
                    continue;
                };
                let is_valid = if part.public { self.may_open(value) } else { !value.is_extra };
                part.public &= is_valid;
                list.has_extra |= !is_valid;
                list.keys.insert(key.clone());
                list.recorded.extend(is_valid.then(|| key.clone()));
                found.push((part.password.is_some().then_some(value.time), part));
            }
        }
        found.sort_by_key(|(time, _)| *time);
        list.parts = split(&found.into_iter().map(|(_, part)| part).collect::<Vec<_>>());
        list.is_unreadable = !list.unreadable.is_empty();
        list
    }

    fn read_part(&self, folder: &str, value: &Value) -> Option<AccessEntry> {
        let key = &value.record.key;
        let pieces = (0..u32::MAX).map_while(|number| self.values.get(&format!("{key}/{number}")));
        let long: Vec<u8> = pieces.flat_map(|piece| piece.record.value.iter().copied()).collect();
        let long = serde_json::from_slice::<AccessEntry>(&long).ok();
        long.filter(|part| hashed_key(folder, part) == *key)
            .or_else(|| serde_json::from_slice(&value.record.value).ok())
    }
}

/// Keeps one password for each path: that of the `terms`, or else the last one.
fn keep_latest_passwords(parts: &mut Vec<AccessEntry>, terms: Option<&OldTerms>) {
    let old = terms.map(|terms| &terms.entry).filter(|entry| entry.password.is_some());
    let mut paths: BTreeSet<_> = old.into_iter().map(|entry| entry.path.clone()).collect();
    parts.reverse();
    parts.retain(|part| part.password.is_none() || paths.insert(part.path.clone()));
    parts.reverse();
}

fn is_deleted(deletions: &[(String, SystemTime)], key: &str, time: SystemTime) -> bool {
    deletions.iter().any(|(deleted, later)| {
        time < *later && (deleted == key || (deleted.ends_with('/') && key.starts_with(deleted.as_str())))
    })
}

/// Returns whether the records know of a site with this name, also of one that was removed.
fn has_history(records: &Records, name: &str) -> bool {
    records.0.replica.read().view.list(&format!("site/{name}/")).next().is_some()
}

fn encode(part: &AccessEntry) -> Vec<u8> {
    serde_json::to_vec(part).unwrap_or_default()
}

fn to_records(key: String, part: &AccessEntry) -> Changes {
    let value = encode(part);
    if value.len() <= MAX_VALUE {
        return vec![(key, Some(value))];
    }
    let pieces = value.chunks(MAX_VALUE).enumerate();
    let mut records: Changes =
        pieces.map(|(number, piece)| (format!("{key}/{number}"), Some(piece.to_vec()))).collect();
    let closed = AccessEntry {
        allow: Vec::new(),
        deny: vec!["0.0.0.0/0".to_owned(), "::/0".to_owned()],
        ..part.clone()
    };
    records.push((key, Some(encode(&closed))));
    records
}
