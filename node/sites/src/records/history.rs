//! The versions of a site, and the rules that say which of them are kept, served and restored.
//!
//! The result depends on the set of records, not on the order of their arrival.

mod values;

use std::collections::BTreeSet;
use std::sync::Arc;

use pop_api_error::{ApiError, Result};
use pop_cluster::records::{ClusterRecords, Record, Records, Stamp};
use pop_dag::Cid;
use pop_rpc::{CidText, ErrorCode};
use pop_task::unix_seconds;
use pop_web_rules::with_derived;

pub(crate) use self::values::{Bundle, Fallback, FileOrigin, Version, VersionRecord};
use crate::hosts::{Privacy, Secrecy};
use crate::migrate::versions::{OldVersions, hold_key};
use crate::records::keys::{folder, former_hosts, removals, removed_files, site_of};
use crate::records::removed_file::RemovedFile;
use crate::records::seen::Seen;

/// The number of versions that a history lists.
pub(crate) const MAX_VERSIONS: usize = 100;
/// The number of different bundles that stay pinned for rollbacks.
const KEPT: usize = 5;
/// The number of fallbacks of a site. Each stays pinned, and costs one lookup in the first request for a missing script. A
/// further one ends the oldest, with a warning.
pub(crate) const MAX_FALLBACKS: usize = 20;

/// All records on which the history of a site or of a preview depends, the oldest first.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct HostRecords {
    pub(crate) versions: Vec<Arc<Record>>,
    pub(crate) removals: Vec<Arc<Record>>,
    /// The removed files. A preview also has those of its site, and a renamed site those of its former names.
    pub(crate) files: Vec<Arc<Record>>,
    /// The versions that a member has written in time, and that its removal has undone.
    pub(crate) undone: Vec<Arc<Record>>,
    /// The stamp of the last such deletion of the history.
    pub(crate) undone_deletion: Option<Stamp>,
    pub(crate) hold: Option<Arc<Record>>,
}

/// The versions of a site at one moment.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) source: HostRecords,
    /// The versions, the oldest first.
    pub(crate) records: Vec<VersionRecord>,
    /// The stamp of the last record.
    pub(crate) stamp: Option<Stamp>,
    pub(crate) removed_files: Vec<RemovedFile>,
    /// Whether the writer of the last version has missed an earlier one.
    pub(crate) has_lost_deploy: bool,
    /// Whether no version is served until a deploy says who may read the site.
    pub(crate) is_held: bool,
    /// Whether a private version has followed the last one, but is undone. The entries of its writer are then undone too.
    has_undone_secret: bool,
    /// The bundles that other ones have replaced in their versions.
    replaced: Vec<Bundle>,
    /// The last version of each bundle that stays pinned for rollbacks, the newest first.
    kept: Vec<Version>,
    /// The fallbacks of the current version, the newest first. Some may have expired.
    fallbacks: Vec<Fallback>,
}

impl HostRecords {
    /// Collects the records of a host from memory, without decoding them.
    pub(crate) fn load(records: &Records, host: &str) -> Self {
        // The removal of a member must not show again what that member has hidden.
        let with_undone = |folder: String| [records.list(&folder), undone(records, &folder)].concat();
        // A member that has missed a rename removes files and versions under the old name.
        let own = [vec![host.to_owned()], former_hosts(records, host)].concat();
        let names = own.iter().flat_map(|name| site_of(name).into_iter().chain([name.as_str()]));
        let (deletions, versions): (Vec<_>, Vec<_>) = ClusterRecords(records)
            .missed_changes(&folder(host))
            .into_iter()
            .partition(|change| change.is_deletion);
        Self {
            versions: records.list(&folder(host)),
            removals: own.iter().flat_map(|name| with_undone(removals(name))).collect(),
            files: names.flat_map(|name| with_undone(removed_files(name))).collect(),
            undone: versions.into_iter().map(|change| change.record).collect(),
            undone_deletion: deletions.last().map(|change| change.record.stamp),
            hold: records.get(&hold_key(host)),
        }
    }
}

impl History {
    /// Decodes the records of a host, and applies the removals. Skips records of unknown forms.
    pub(crate) fn resolve(source: HostRecords) -> Self {
        let mut history = Self {
            stamp: source.versions.last().map(|record| record.stamp),
            removed_files: source.files.iter().filter_map(|record| RemovedFile::decode(record)).collect(),
            ..Self::default()
        };
        let old = OldVersions::read(&source);
        let root_in = |record: &Arc<Record>| {
            Some((serde_json::from_slice::<CidText>(&record.value).ok()?, record.stamp.to_string()))
        };
        let removed_roots = Vec::from_iter(source.removals.iter().filter_map(root_in));
        for mut record in source.versions.iter().filter_map(|record| decode(record)) {
            if let Some(replaced) = old.convert(&mut record, &history.removed_files) {
                history.replaced.extend(replaced);
            } else {
                let is_missed = |(root, stamp): &(CidText, String)| {
                    *root == record.version.bundle.root && !record.known_removals.contains(stamp)
                };
                record.is_removed = record.is_removed || removed_roots.iter().any(is_missed);
            }
            // Members that deploy at the same time choose the same number, so the later one gets the next.
            history.has_lost_deploy = record.version.number < history.next_number();
            record.version.number = record.version.number.max(history.next_number());
            history.records.push(record);
        }
        let later = source.undone.iter().filter(|record| Some(record.stamp) > history.stamp);
        let mut later = later.filter_map(|record| decode(record)).map(|record| record.version);
        history.has_undone_secret = later.any(|version| version.is_private || version.bundle.key.is_some());
        // The deletion that shortens a history is older than the last version.
        let was_removed = history.stamp.is_some() && source.undone_deletion > history.stamp;
        history.is_held = was_removed || old.is_held(&source);
        history.kept = history.find_kept();
        history.fallbacks = history.find_fallbacks();
        Self { source, ..history }
    }

    /// Returns all versions, also the removed ones, the oldest first.
    pub(crate) fn versions(&self) -> impl DoubleEndedIterator<Item = &Version> {
        self.records.iter().map(|record| &record.version)
    }

    /// Returns the versions that the owner has not removed, the oldest first.
    pub(crate) fn listed(&self) -> impl DoubleEndedIterator<Item = &Version> {
        self.records.iter().filter(|record| !record.is_removed).map(|record| &record.version)
    }

    /// Returns the record of a version.
    pub(crate) fn record_of(&self, version: &Version) -> Option<&VersionRecord> {
        self.records.iter().rfind(|record| record.version.number == version.number)
    }

    /// Returns the facts about the deploy of a version's files.
    pub(crate) fn origin_of(&self, version: &Version) -> FileOrigin {
        self.record_of(version).map(|record| record.origin.clone()).unwrap_or_default()
    }

    /// Returns whether a deploy has left the keys and the parts of a server out of these files.
    pub(crate) fn is_filtered(&self, root: CidText) -> bool {
        self.versions().any(|version| version.is_filtered && version.bundle.root == root)
    }

    /// Returns the removed and the replaced bundles whose files no other version has.
    pub(crate) fn removed(&self) -> Vec<Bundle> {
        let removed = self.records.iter().filter(|record| record.is_removed);
        let is_unused = |bundle: &Bundle| self.listed().all(|other| other.bundle.root != bundle.root);
        let bundles = removed.map(|record| record.version.bundle).chain(self.replaced.iter().copied());
        bundles.filter(is_unused).collect()
    }

    /// Returns the removed files that a deploy knows if it begins now.
    pub(crate) fn known_files(&self) -> Seen {
        self.removed_files.iter().map(|file| file.id.clone()).collect()
    }

    /// Returns the removals of versions that a new record knows.
    pub(crate) fn known_removals(&self) -> Seen {
        self.source.removals.iter().map(|record| record.stamp.to_string()).collect()
    }

    /// Returns the paths that are not served of files whose deploy has known only these removed files.
    pub(crate) fn hidden_paths(&self, known_files: &Seen) -> BTreeSet<String> {
        let missed = self.removed_files.iter().filter(|file| !known_files.contains(&file.id));
        missed.flat_map(|file| with_derived(&file.path)).collect()
    }

    /// Returns the paths of the files and directories that were removed from a version.
    pub(crate) fn missed_paths(&self, version: &Version) -> BTreeSet<String> {
        let known_files = self.origin_of(version).known_files;
        let missed = self.removed_files.iter().filter(|file| !known_files.contains(&file.id));
        missed.map(|file| file.path.clone()).collect()
    }

    /// Returns the paths that are not served of a version.
    pub(crate) fn hidden_in(&self, version: &Version) -> BTreeSet<String> {
        self.hidden_paths(&self.origin_of(version).known_files)
    }

    /// Returns the last version that is not removed.
    pub(crate) fn current(&self) -> Option<Version> {
        self.listed().next_back().copied()
    }

    /// Returns whether nothing is served, because the site was private and no record says that this has ended.
    pub(crate) fn is_closed(&self, privacy: &Privacy) -> bool {
        let was_private =
            self.has_undone_secret || self.current_or_last().is_some_and(|current| current.is_private);
        self.is_held || (was_private && !privacy.is_decided())
    }

    /// Returns the stamp of the current version if it is a preview that was deployed behind more than `now` closes.
    pub(crate) fn exposed_preview(&self, now: &Secrecy) -> Option<Stamp> {
        let current = self.current().filter(|current| current.is_private && current.expires.is_some());
        let record = self.records.iter().find(|record| Some(record.version) == current);
        self.stamp.filter(|_| record.is_some_and(|record| !record.secrecy.is_kept_by(now)))
    }

    /// Returns the secrecies under which a root was served. The current one has that of `now`.
    pub(crate) fn showings(&self, root: CidText, now: &Secrecy) -> Vec<Secrecy> {
        let is_current = self.current().is_some_and(|current| current.bundle.root == root);
        let mut shown = Vec::from_iter(is_current.then(|| now.clone()));
        for VersionRecord { version, secrecy, .. } in &self.records {
            if version.bundle.root == root && !version.is_private {
                shown.push(Secrecy::default());
            } else if version.bundle.root == root || version.previous == Some(root) {
                shown.push(secrecy.clone());
            }
        }
        shown.dedup();
        shown
    }

    /// Returns whether serving a root gives it no new readers, whatever files it has.
    fn may_show(&self, root: CidText, privacy: &Privacy) -> bool {
        let now = privacy.secrecy();
        self.showings(root, &now).iter().any(|earlier| earlier.is_kept_by(&now))
    }

    /// Returns the current version, unless only the bundle of a substitute is ready.
    pub(crate) fn to_serve(&self, privacy: &Privacy, is_ready: impl Fn(CidText) -> bool) -> Option<Version> {
        let current = self.current().filter(|_| !self.is_closed(privacy))?;
        let substitutes = if is_ready(current.bundle.cid) { Vec::new() } else { self.substitutes(current) };
        let substitute = substitutes
            .into_iter()
            .find(|version| is_ready(version.bundle.cid) && self.may_show(version.bundle.root, privacy));
        Some(substitute.unwrap_or(current))
    }

    /// Returns the fallbacks of the current version that have not expired at `now`, the newest first.
    pub(crate) fn fallbacks(&self, now: u64) -> impl Iterator<Item = Fallback> {
        self.fallbacks.iter().copied().filter(move |fallback| now < fallback.until)
    }

    /// Returns the fallbacks that may be served beside the result of [`Self::to_serve`], the newest first.
    pub(crate) fn fallbacks_to_serve(&self, served: &Version, privacy: &Privacy, now: u64) -> Vec<Fallback> {
        // Beside a substitute, the pages of the other members ask for the new scripts.
        let current = self.current().filter(|current| current != served && self.can_be_fallback(current));
        let current =
            current.map(|current| Fallback::new(current, current.time)).filter(|one| now < one.until);
        let all = current.into_iter().chain(self.fallbacks(now));
        all.filter(|one| served.bundle.key.is_none() && one.version.bundle.root != served.bundle.root)
            .take_while(|one| self.may_show(one.version.bundle.root, privacy))
            .collect()
    }

    /// Returns the pinned versions before `served` of which nothing is withdrawn, the newest first. Each ends a day after the
    /// next one has begun.
    pub(crate) fn earlier(&self, served: &Version, privacy: &Privacy) -> Vec<Fallback> {
        let kept = self.kept();
        let mut found: Vec<Fallback> = Vec::new();
        let mut newer = served;
        for older in self.versions().rev().skip_while(|version| version.number >= served.number) {
            if served.bundle.key.is_some() || !(newer.keeps_fallbacks || newer.rollback_to.is_some()) {
                break;
            }
            let root = older.bundle.root;
            let is_new =
                root != served.bundle.root && found.iter().all(|one| one.version.bundle.root != root);
            if is_new
                && kept.contains(&older.bundle)
                && self.can_be_fallback(older)
                && self.is_filtered(root)
                && self.may_show(root, privacy)
            {
                found.push(Fallback::new(*older, newer.time));
            }
            newer = older;
        }
        found
    }

    /// Returns the current version for a command that builds on it.
    pub(crate) fn require_current(&self, site: &str) -> Result<Version> {
        self.current().ok_or_else(|| {
            if self.records.is_empty() {
                return unknown_site(site);
            }
            ApiError::new(ErrorCode::NotFound, format!("all versions of {site} are removed"))
                .with_hint("deploy it again")
        })
    }

    /// Returns the current version, or the last one if all are removed.
    pub(crate) fn current_or_last(&self) -> Option<Version> {
        self.current().or_else(|| self.versions().next_back().copied())
    }

    /// Returns the bundles that stay pinned, the newest first.
    pub(crate) fn kept(&self) -> Vec<Bundle> {
        self.kept_versions().iter().map(|version| version.bundle).collect()
    }

    /// Returns the last version of each bundle that stays pinned, the newest first.
    pub(crate) fn kept_versions(&self) -> Vec<Version> {
        let fallbacks = self.fallbacks(unix_seconds()).map(|fallback| fallback.version);
        let further = fallbacks.filter(|version| self.kept.iter().all(|kept| kept.bundle != version.bundle));
        self.kept.iter().copied().chain(further).collect()
    }

    /// Returns whether a bundle that stays pinned has this CID or this root.
    pub(crate) fn keeps(&self, cid: &Cid) -> bool {
        self.kept().iter().any(|bundle| bundle.cid.0 == *cid || bundle.root.0 == *cid)
    }

    /// Returns the version that makes `bundle` current, or `None` if it would change nothing.
    pub(crate) fn next(&self, bundle: Bundle, no_fallback: bool, now: u64) -> Option<Version> {
        let current = self.current();
        let ends_fallbacks = |current: Version| {
            no_fallback
                && (current.fallback.is_some() || current.keeps_fallbacks || current.rollback_to.is_some())
        };
        if current.is_some_and(|current| current.bundle == bundle && !ends_fallbacks(current)) {
            return None;
        }
        let continued = current.filter(|_| !no_fallback).map(|current| current.bundle.root);
        Some(Version {
            number: self.next_number(),
            bundle,
            time: now,
            fallback: continued.filter(|root| *root != bundle.root),
            keeps_fallbacks: continued.is_some(),
            extends: None,
            is_filtered: false,
            rollback_to: None,
            expires: None,
            is_private: false,
            previous: None,
        })
    }

    /// Returns the version with a number. Without one, returns the last version with other files before the deploy of the
    /// current ones, so that each rollback goes further back.
    pub(crate) fn rollback_target(&self, site: &str, number: Option<u64>) -> Result<Version> {
        if let Some(number) = number {
            return self.require_version(site, number);
        }
        let current = self.require_current(site)?;
        let is_target = |version: &&Version| {
            version.number < current.rollback_to.unwrap_or(current.number)
                && version.bundle.root != current.bundle.root
        };
        self.listed().rfind(is_target).copied().ok_or_else(|| unknown_version(site, "earlier version"))
    }

    /// Returns the listed version with a number.
    pub(crate) fn require_version(&self, site: &str, number: u64) -> Result<Version> {
        self.require_current(site)?;
        let version = self.listed().rfind(|version| version.number == number);
        version.copied().ok_or_else(|| unknown_version(site, &format!("version {number}")))
    }

    pub(crate) fn next_number(&self) -> u64 {
        self.records.last().map_or(1, |last| last.version.number.saturating_add(1))
    }

    /// Returns the versions whose files no later change has withdrawn, the newest first.
    fn substitutes(&self, current: Version) -> Vec<Version> {
        let mut newer = current;
        let mut found = Vec::new();
        for older in self.kept.iter().skip(1) {
            if newer.extends != Some(older.bundle.root) || newer.rollback_to.is_some() {
                break;
            }
            found.push(*older);
            newer = *older;
        }
        found
    }

    /// All roots of a request have the same key and the same hidden paths.
    fn can_be_fallback(&self, version: &Version) -> bool {
        version.bundle.key.is_none() && self.hidden_in(version).is_empty()
    }

    /// Collects the fallbacks from the current version backwards, up to the last change that has ended them.
    fn find_fallbacks(&self) -> Vec<Fallback> {
        let Some(current) = self.current() else { return Vec::new() };
        let mut found: Vec<Fallback> = Vec::new();
        // What a version has ended stays so after the removal of that version.
        for newer in self.versions().rev().skip_while(|version| version.number != current.number) {
            let is_new = |root: &CidText| {
                *root != current.bundle.root && found.iter().all(|one| one.version.bundle.root != *root)
            };
            if let Some(root) = newer.fallback.filter(is_new) {
                let older = self.listed().rfind(|older| older.bundle.root == root);
                let Some(older) = older.filter(|older| self.can_be_fallback(older)) else { break };
                found.push(Fallback::new(*older, newer.time));
            }
            if !newer.keeps_fallbacks || found.len() == MAX_FALLBACKS {
                break;
            }
        }
        found
    }

    fn find_kept(&self) -> Vec<Version> {
        let Some(current) = self.current() else { return Vec::new() };
        let limit = if current.expires.is_some() { 1 } else { KEPT };
        let mut kept: Vec<&VersionRecord> = Vec::new();
        for record in self.records.iter().rev().skip_while(|record| record.is_removed) {
            if kept.len() < limit && kept.iter().all(|newer| newer.version.bundle != record.version.bundle) {
                kept.push(record);
            }
        }
        // A removed version keeps its place, because the next older one is no longer stored.
        kept.iter().filter(|record| !record.is_removed).map(|record| record.version).collect()
    }
}

/// Returns the values below a folder that a member has written in time, and that its removal has undone.
pub(crate) fn undone(records: &Records, folder: &str) -> Vec<Arc<Record>> {
    let changes = ClusterRecords(records).missed_changes(folder).into_iter();
    changes.filter(|change| !change.is_deletion).map(|change| change.record).collect()
}

/// Returns the error for a name without versions.
pub(crate) fn unknown_site(site: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("there is no site {site}"))
        .with_hint("`pop site list` shows the sites")
}

/// Returns the error for a version that a history does not list.
fn unknown_version(site: &str, what: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("{site} has no {what}"))
        .with_hint(format!("`pop site history {site}` lists its versions"))
}

fn decode(record: &Record) -> Option<VersionRecord> {
    let value = serde_json::from_slice::<VersionRecord>(&record.value)
        .inspect_err(|error| tracing::warn!(key = %record.key, %error, "cannot read a version of a site"));
    Some(VersionRecord { stamp: record.stamp.to_string(), ..value.ok()? })
}

#[cfg(test)]
mod tests;
