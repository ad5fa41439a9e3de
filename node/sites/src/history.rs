//! The versions of a site, and the rules that say which of them are kept, served and restored.

mod holds;
mod inheritance;
mod restrictions;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pop_api_error::{ApiError, Result};
use pop_gateway::hosts::{FallbackRoot, SiteVersion};
use pop_records::{Record, Records, Stamp};
use pop_rpc::{CidText, ErrorCode, SiteAccess};
use pop_serving::internal::{BodyKey, PasswordHash};
use pop_units::ByteCount;
use serde::{Deserialize, Serialize};

pub(crate) use self::holds::{HOLDS, hold_key, shared_hold};
pub(crate) use self::inheritance::{Inheritance, encode_correction, encode_version};
use self::inheritance::{ValidTerms, decode_version};
use self::restrictions::HostRecords;
pub(crate) use self::restrictions::{Conflict, Missed};
use crate::seen::{Seen, Written};

/// The folder of the records of all sites.
pub(crate) const FOLDER: &str = "site/";
/// The folder of the records that remove earlier versions. A value is a [`Removal`] in JSON.
pub(crate) const REMOVALS: &str = "site-removal/";
/// The folder of the records of aliases.
pub(crate) const ALIASES: &str = "site-alias/";
/// The text between the name of a preview and that of its site.
pub(crate) const PREVIEW_INFIX: &str = ".preview.";
/// The number of versions that a history lists.
pub(crate) const MAX_VERSIONS: usize = 100;
/// The number of short roots that fit into a record beside a long path.
const MAX_SEARCHED: usize = 80;
/// The number of different bundles that stay pinned.
const KEPT: usize = 5;
/// How long the files of the previous version are served, for pages that are still open.
const FALLBACK: Duration = Duration::from_secs(24 * 3600);

/// The roots of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bundle {
    /// The directory that contains the other two.
    pub(crate) cid: CidText,
    /// The directory with the files.
    pub(crate) root: CidText,
    /// The directory with their compressed variants.
    pub(crate) variants: CidText,
    /// The total size of the files.
    pub(crate) size: ByteCount,
    /// The key with which the files are encrypted, if they need signed URLs or a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<BodyKey>,
    /// The password of the visitors. It needs a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) password: Option<PasswordHash>,
}

/// The value of a record. Later releases may only add fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Version {
    pub(crate) number: u64,
    pub(crate) bundle: Bundle,
    /// Seconds since 1970.
    pub(crate) time: u64,
    /// The root in which missing files are looked up.
    pub(crate) fallback: Option<CidText>,
    pub(crate) rollback_to: Option<u64>,
    /// The end of a preview, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) expires: Option<u64>,
}

/// The value of a record that applies to the versions before it. A release skips the forms that it does not know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Removal {
    /// The versions with this root are removed.
    Root(CidText),
    /// The versions with the root `replaced` get other files. The removal of that root follows, for older members.
    Replacement {
        replaced: CidText,
        by: Box<Bundle>,
        /// The path of the file that the new bundle lacks.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        without: Option<String>,
    },
    /// The cached roots that no history lists are deleted if they have a leaked file.
    File(LeakedFile),
    /// Those that were deployed to this site are deleted if they have any file at this path.
    Path { path: String },
    /// All of those are deleted, because the site has got a restriction.
    Unlisted { unlisted: bool },
    /// No version or preview that the writer knows has the file at this path. The others may have it.
    Searched {
        searched: String,
        /// The [`short_root`] of each of these, unless they are too many. An undone change can give a version other files.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        roots: Option<BTreeSet<String>>,
    },
}

/// A public file that the owner has removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeakedFile {
    pub(crate) path: String,
    pub(crate) cid: CidText,
}

/// An earlier bundle that a member serves because it cannot get the current one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Substitute {
    pub(crate) missing: CidText,
    pub(crate) stored: CidText,
}

/// The versions of a site at one moment.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The oldest first.
    pub(crate) versions: Vec<Version>,
    /// The stamp of the last record.
    pub(crate) stamp: Option<Stamp>,
    /// The record of each of the versions.
    written: Vec<Written<Version>>,
    /// The stamps of the versions that have inherited from one that no longer counts, as text.
    pub(crate) corrected: Vec<String>,
    /// The numbers of the earlier versions that the owner has removed.
    removed: BTreeSet<u64>,
    /// The bundles that earlier versions had before the owner removed a file.
    replaced: Vec<Bundle>,
    /// The numbers of the versions that cannot be current, because they lack a later protection.
    blocked: BTreeSet<u64>,
    /// The numbers of the versions that have lost to a restriction which their writers did not know of.
    overruled: BTreeSet<u64>,
    /// The last bundle whose terms hold, even if its files are removed.
    terms: Option<Bundle>,
    /// The stamps of all restrictions, as text.
    restrictions: Vec<String>,
    /// The conflicts that no later change has ended.
    pub(crate) conflicts: Vec<Conflict>,
    /// The versions, as they were written, that are not served because of a restriction that their writers did not know of.
    pub(crate) undone: Vec<Version>,
    /// The time of the undone restriction because of which no version is served.
    pub(crate) hold: Option<SystemTime>,
    /// The roots of earlier versions whose removal only this node knows to be older than the revocation that has undone it.
    pub(crate) removed_again: Vec<CidText>,
}

impl Removal {
    /// Returns the record that these roots lack the file at a path.
    pub(crate) fn searched(path: String, roots: impl Iterator<Item = CidText>) -> Self {
        let roots: BTreeSet<_> = roots.map(short_root).collect();
        Self::Searched { searched: path, roots: (roots.len() <= MAX_SEARCHED).then_some(roots) }
    }

    /// Returns the root whose versions are removed or get other files.
    const fn root(&self) -> Option<CidText> {
        match self {
            Self::Root(root) | Self::Replacement { replaced: root, .. } => Some(*root),
            Self::File(_) | Self::Path { .. } | Self::Unlisted { .. } | Self::Searched { .. } => None,
        }
    }
}

impl Bundle {
    /// Returns whether this bundle has a password or signed URLs that `old` does not have.
    pub(crate) fn protects(&self, old: Option<Self>) -> bool {
        self.key.is_some() && old.is_none_or(|old| old.key.is_none() || old.password != self.password)
    }

    /// Returns whether visitors need a password or a signed URL. A key alone does not say so: a single ban causes one too.
    pub(crate) fn needs_credentials(&self) -> bool {
        self.key.is_some() && !self.has_only_entries()
    }

    /// Returns whether it is encrypted only because of access entries.
    pub(crate) fn has_only_entries(&self) -> bool {
        self.password == Some(PasswordHash::NO_PASSWORD)
    }

    /// Returns who can read it, unless access entries decide that.
    pub(crate) fn access(&self) -> Option<SiteAccess> {
        match (self.key, self.password) {
            _ if self.has_only_entries() => None,
            (None, _) => Some(SiteAccess::Public),
            (Some(_), Some(_)) => Some(SiteAccess::Password),
            (Some(_), None) => Some(SiteAccess::Signed),
        }
    }
}

impl Version {
    /// Returns what the gateway needs to serve this version.
    pub(crate) fn to_served(self) -> SiteVersion {
        let until = UNIX_EPOCH.checked_add(Duration::from_secs(self.time).saturating_add(FALLBACK));
        let fallback = self.fallback.zip(until).map(|(root, until)| FallbackRoot { root: root.0, until });
        let Bundle { root, variants, .. } = self.bundle;
        SiteVersion {
            root: root.0,
            variants: Some(variants.0),
            fallbacks: Vec::from_iter(fallback),
            headers: None,
        }
    }
}

impl History {
    /// Reads the history of a site from memory.
    pub(crate) fn load(records: &Records, site: &str) -> Self {
        let versions = records.list(&folder(site));
        let mut own = decode(site, &versions, &records.list(&removals(site)));
        let of_site = |name: &str| decode(name, &records.list(&folder(name)), &records.list(&removals(name)));
        let mut parent = site_of(site).map(of_site).unwrap_or_default();
        let mut valid = ValidTerms::default();
        // A preview inherits from its site only in its first version, and a site with such a name never does.
        if own.versions.first().is_some_and(|first| first.value.number == 1 && first.value.expires.is_some())
        {
            valid.correct(&mut parent);
        }
        let corrected = valid.correct(&mut own);
        let stamp = versions.last().map(|record| record.stamp);
        let mut history = Self { stamp, corrected, ..Self::resolve(&own, &parent) };
        history.apply_hold(records, site);
        history
    }

    /// Reads a history from the records of its versions and of their removals.
    pub(crate) fn from_records(site: &str, versions: &[Arc<Record>], removals: &[Arc<Record>]) -> Self {
        let history = Self::resolve(&decode(site, versions, removals), &HostRecords::default());
        Self { stamp: versions.last().map(|record| record.stamp), ..history }
    }

    /// Returns the versions that the owner has not removed, the oldest first.
    pub(crate) fn listed(&self) -> impl DoubleEndedIterator<Item = &Version> {
        self.versions.iter().filter(|version| !self.removed.contains(&version.number))
    }

    /// Returns the record of the version with a number.
    pub(crate) fn as_written(&self, number: u64) -> Option<&Written<Version>> {
        self.written.get(self.versions.iter().position(|version| version.number == number)?)
    }

    /// Returns the removed and the replaced bundles whose files no other version has.
    pub(crate) fn removed(&self) -> Vec<Bundle> {
        let removed = self.versions.iter().filter(|version| self.removed.contains(&version.number));
        let is_unused = |bundle: &Bundle| self.listed().all(|other| other.bundle.root != bundle.root);
        removed.map(|version| version.bundle).chain(self.replaced.iter().copied()).filter(is_unused).collect()
    }

    /// Returns the last version that the restrictions permit.
    pub(crate) fn current(&self) -> Option<Version> {
        self.listed().rfind(|version| !self.blocked.contains(&version.number)).copied()
    }

    /// Returns the versions that may be served instead of the current one, the newest first: those whose files no later
    /// change has withdrawn or given other terms.
    pub(crate) fn substitutes(&self) -> Vec<Version> {
        let Some(mut newer) = self.current() else { return Vec::new() };
        let mut found = Vec::new();
        for older in self.kept_versions().into_iter().skip(1) {
            let is_open = newer.fallback == Some(older.bundle.root) && newer.rollback_to.is_none();
            let has_same_terms = older.bundle.access() == newer.bundle.access()
                && older.bundle.password == newer.bundle.password;
            if !is_open || !has_same_terms || self.blocked.contains(&older.number) {
                break;
            }
            found.push(Version { fallback: None, ..older });
            newer = older;
        }
        found
    }

    /// Returns the version of a substitute that still applies, or else the current one.
    pub(crate) fn to_serve(&self, substitute: Option<Substitute>) -> Option<Version> {
        let current = self.current()?;
        let Some(chosen) = substitute.filter(|chosen| chosen.missing == current.bundle.cid) else {
            return Some(current);
        };
        self.substitutes().into_iter().find(|version| version.bundle.cid == chosen.stored).or(Some(current))
    }

    /// Returns the current version for a command that builds on it.
    pub(crate) fn require_current(&self, site: &str) -> Result<Version> {
        self.current().ok_or_else(|| {
            if self.conflicts.is_empty() {
                return unknown_site(site);
            }
            ApiError::new(ErrorCode::NotFound, format!("{site} has no version that it may serve"))
                .with_hint("deploy it again; `pop doctor` names the cause")
        })
    }

    /// Returns the current version, or the last one if none is permitted.
    pub(crate) fn current_or_last(&self) -> Option<Version> {
        self.current().or_else(|| self.versions.last().copied())
    }

    /// Returns a bundle with the terms that the next version inherits, even if no version is permitted.
    pub(crate) fn terms(&self) -> Option<Bundle> {
        self.current().map(|current| current.bundle).or(self.terms)
    }

    /// Returns the bundles that stay pinned, the newest first.
    pub(crate) fn kept(&self) -> Vec<Bundle> {
        self.kept_versions().iter().map(|version| version.bundle).collect()
    }

    /// Returns the last version of each bundle that stays pinned, the newest first.
    pub(crate) fn kept_versions(&self) -> Vec<Version> {
        let mut kept: Vec<Version> = Vec::new();
        let current = self.current();
        let is_preview = current.is_some_and(|current| current.expires.is_some());
        let limit = if is_preview { 1 } else { KEPT + usize::from(self.public_source().is_some()) };
        let others = self.versions.iter().rev().filter(|version| !self.overruled.contains(&version.number));
        for version in current.iter().chain(others) {
            if kept.len() < limit && kept.iter().all(|newer| newer.bundle != version.bundle) {
                kept.push(*version);
            }
        }
        // A removed version keeps its place, because the next older one is no longer stored.
        kept.retain(|version| !self.removed.contains(&version.number));
        kept
    }

    /// Returns the public bundle of which the current one is an encrypted copy, until that has replaced it.
    pub(crate) fn public_source(&self) -> Option<Bundle> {
        let number = self.current().filter(|current| current.bundle.has_only_entries())?.rollback_to?;
        Some(self.listed().find(|version| version.number == number)?.bundle)
            .filter(|source| source.key.is_none())
    }

    /// Returns the version that makes `bundle` current, or `None` if it would change nothing.
    pub(crate) fn next(&self, bundle: Bundle, no_fallback: bool, now: u64) -> Option<Version> {
        let current = self.current();
        let fallback = match current {
            _ if no_fallback => None,
            Some(current) if current.bundle.root == bundle.root => current.fallback,
            current => current.map(|current| current.bundle.root),
        };
        if current.is_some_and(|current| current.bundle == bundle && current.fallback == fallback) {
            return None;
        }
        let expires = current.and_then(|current| current.expires);
        Some(Version { number: self.next_number(), bundle, time: now, fallback, rollback_to: None, expires })
    }

    /// Returns the version with a number. Without one, returns the last version with other files before the deploy of the
    /// current ones, so that each rollback goes further back.
    pub(crate) fn rollback_target(&self, site: &str, number: Option<u64>) -> Result<Version> {
        let current = self.require_current(site)?;
        let is_target = |version: &&Version| match number {
            Some(number) => version.number == number,
            None => {
                version.number < current.rollback_to.unwrap_or(current.number)
                    && version.bundle.root != current.bundle.root
            }
        };
        self.listed().rfind(is_target).copied().ok_or_else(|| {
            let what =
                number.map_or_else(|| "earlier version".to_owned(), |number| format!("version {number}"));
            unknown_version(site, &what)
        })
    }

    /// Returns the listed version with a number, even if a conflict leaves no version to serve.
    pub(crate) fn require_version(&self, site: &str, number: u64) -> Result<Version> {
        if self.conflicts.is_empty() {
            self.require_current(site)?;
        }
        let version = self.listed().rfind(|version| version.number == number);
        version.copied().ok_or_else(|| unknown_version(site, &format!("version {number}")))
    }

    /// Adds a version, and returns its index. Members that deploy at the same time choose the same number, so the later one
    /// gets the next.
    fn push(&mut self, version: Version) -> usize {
        self.versions.push(Version { number: version.number.max(self.next_number()), ..version });
        self.versions.len() - 1
    }

    /// Like [`Self::push`], for a writer that has not recorded what it knew. If its number shows that it has missed a
    /// protected version, it does not make the site public.
    fn push_without_provenance(&mut self, version: Version) -> usize {
        let is_open = version.bundle.key.is_none() && version.number < self.next_number();
        let protected = self.versions.pop_if(|current| is_open && current.bundle.key.is_some());
        let at = self.push(version);
        if let Some(protected) = protected {
            self.push(protected);
        }
        at
    }

    pub(crate) fn next_number(&self) -> u64 {
        self.versions.last().map_or(1, |last| last.number.saturating_add(1))
    }
}

/// Returns enough of a root to tell the versions of one site apart.
fn short_root(root: CidText) -> String {
    root.to_string().chars().rev().take(8).collect()
}

/// Reads the records of a host, and skips those of unknown forms.
fn decode(site: &str, versions: &[Arc<Record>], removals: &[Arc<Record>]) -> HostRecords {
    let mut host = HostRecords::default();
    for record in versions {
        match decode_version(record.stamp.to_string(), &record.value) {
            Ok(version) => host.versions.push(version),
            Err(error) => tracing::warn!(site, %error, "cannot read a version of a site"),
        }
    }
    for record in removals {
        host.removals.extend(Written::<Removal>::decode(record.stamp.to_string(), &record.value).ok());
    }
    host
}

/// Returns which records of a site and of its previews this node knows. A writer calls this before it reads the history.
pub(crate) fn seen(records: &Records, host: &str) -> Seen {
    let site = host.rsplit(PREVIEW_INFIX).next();
    let mut seen = Seen::default();
    for record in records.list(FOLDER).into_iter().chain(records.list(REMOVALS)) {
        if record.key.split('/').nth(1).and_then(|name| name.rsplit(PREVIEW_INFIX).next()) == site {
            seen.insert(record.stamp.to_string());
        }
    }
    seen
}

/// Returns the folder with the records of a site.
pub(crate) fn folder(site: &str) -> String {
    format!("{FOLDER}{site}/")
}

/// Returns the folder with the removals of a site's earlier versions.
pub(crate) fn removals(site: &str) -> String {
    format!("{REMOVALS}{site}/")
}

/// Returns the site whose preview would have this host name.
pub(crate) fn site_of(host: &str) -> Option<&str> {
    host.get(host.find('.')?..)?.strip_prefix(PREVIEW_INFIX)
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

#[cfg(test)]
mod tests {
    use pop_dag::{Block, Codec};

    use super::*;

    fn bundle(files: u8) -> Bundle {
        let cid = |part: u8| CidText(*Block::of(Codec::Raw, vec![files, part].into()).cid());
        Bundle {
            cid: cid(0),
            root: cid(1),
            variants: cid(2),
            size: ByteCount::ZERO,
            key: None,
            password: None,
        }
    }

    fn deployed(files: impl IntoIterator<Item = u8>) -> History {
        let mut history = History::default();
        for files in files {
            history.push(history.next(bundle(files), false, 0).unwrap());
        }
        history
    }

    #[test]
    fn a_correction_replaces_its_record_and_only_an_earlier_release_reads_it() {
        let version = deployed([1]).versions[0];
        let empty = History::default();
        let record = encode_version(&version, &Seen::default(), Inheritance::Terms, &empty, &empty);
        let corrected = encode_correction(&record, bundle(2)).unwrap();
        assert!(corrected > record && encode_correction(&corrected, bundle(3)).is_none());
        assert_eq!(serde_json::from_slice::<Version>(&corrected).unwrap().bundle, bundle(2));
        assert_eq!(decode_version(String::new(), &corrected).unwrap().value, version);
    }

    #[test]
    fn the_last_five_different_bundles_are_kept() {
        assert_eq!(deployed([1, 2, 3, 4, 5, 6, 5, 6]).kept(), [6, 5, 4, 3, 2].map(bundle));
    }

    #[test]
    fn the_same_files_are_a_new_version_only_to_withdraw_the_fallback() {
        let history = deployed([1, 2]);
        for (files, no_fallback, fallback) in [
            (2, false, None),
            (2, true, Some(None)),
            (3, false, Some(Some(bundle(2).root))),
            (3, true, Some(None)),
        ] {
            let next = history.next(bundle(files), no_fallback, 0);
            assert_eq!(next.map(|next| next.fallback), fallback, "{files} {no_fallback}");
        }
        assert_eq!(deployed([1]).next(bundle(1), true, 0), None);
    }

    #[test]
    fn no_substitute_undoes_a_withdrawal_a_rollback_or_a_protection() {
        let next = deployed([1, 2]).next(bundle(3), false, 0).unwrap();
        let signed = Bundle { key: Some(BodyKey::random()), ..bundle(3) };
        for (version, expected) in [
            (next, 1),
            (Version { fallback: None, ..next }, 3),
            (Version { rollback_to: Some(1), ..next }, 3),
            (Version { bundle: signed, ..next }, 3),
            (Version { bundle: bundle(4), ..next }, 3),
        ] {
            let mut history = deployed([1, 2]);
            history.push(version);
            let substitute = Substitute { missing: bundle(3).cid, stored: bundle(1).cid };
            assert_eq!(history.to_serve(Some(substitute)).unwrap().number, expected, "{version:?}");
        }
    }

    #[test]
    fn the_fallback_ends_after_a_day() {
        let served = deployed([1, 2]).current().unwrap().to_served();
        assert_eq!(served.fallbacks, [FallbackRoot { root: bundle(1).root.0, until: UNIX_EPOCH + FALLBACK }]);
    }

    #[test]
    fn each_rollback_goes_further_back() {
        let mut history = deployed([1, 2, 3]);
        for expected in [2, 1] {
            let target = history.rollback_target("a", None).unwrap();
            assert_eq!(target.number, expected);
            history.push(Version { rollback_to: Some(expected), ..target });
        }
        assert_eq!(history.rollback_target("a", None).unwrap_err().0.message, "a has no earlier version");
        assert_eq!(history.rollback_target("a", Some(3)).unwrap().bundle, bundle(3));
        assert_eq!(history.rollback_target("a", Some(9)).unwrap_err().0.message, "a has no version 9");
    }

    #[test]
    fn a_rollback_returns_to_the_files_that_were_served_before_the_last_deploy() {
        let mut history = deployed([1, 2]);
        history.push(Version { rollback_to: Some(1), ..history.versions[0] });
        history.push(history.next(bundle(3), false, 0).unwrap());
        assert_eq!(history.rollback_target("a", None).unwrap().bundle, bundle(1));
    }

    #[test]
    fn simultaneous_deploys_get_different_numbers() {
        let mut history = deployed([1]);
        let both = [2, 3].map(|files| history.next(bundle(files), false, 0).unwrap());
        both.into_iter().for_each(|version| _ = history.push(version));
        assert_eq!(history.versions.iter().map(|version| version.number).collect::<Vec<_>>(), [1, 2, 3]);
    }

    #[test]
    fn a_member_that_has_missed_a_password_does_not_make_the_site_public() {
        let (mut history, mut unaware) = (deployed([1]), deployed([1]));
        let protected = Bundle { key: Some(BodyKey::random()), ..bundle(2) };
        history.push(history.next(protected, false, 0).unwrap());
        for files in [3, 4] {
            let version = unaware.next(bundle(files), false, 0).unwrap();
            unaware.push(version);
            history.push_without_provenance(version);
        }
        let versions: Vec<_> =
            history.versions.iter().map(|version| (version.number, version.bundle)).collect();
        assert_eq!(versions, [(1, bundle(1)), (2, bundle(3)), (3, bundle(4)), (4, protected)]);
        history.push_without_provenance(history.next(bundle(5), false, 0).unwrap());
        assert_eq!(history.current().unwrap().bundle, bundle(5), "a member that knows it can end it");
    }

    #[test]
    fn a_replaced_version_outlasts_the_removal_of_its_old_root_only() {
        let replacement = |old, new| Removal::Replacement {
            replaced: bundle(old).root,
            by: bundle(new).into(),
            without: None,
        };
        let root = |files| Removal::Root(bundle(files).root);
        for (removals, kept, withdrawn) in [
            (vec![replacement(1, 7), root(1)], vec![2, 7], vec![1]),
            (vec![replacement(1, 7), root(1), replacement(7, 8)], vec![2, 8], vec![1, 7]),
            (vec![replacement(1, 7), root(1), root(7)], vec![2], vec![7, 1]),
            (vec![root(1), replacement(1, 7)], vec![2], vec![1]),
        ] {
            let mut host = HostRecords::default();
            for version in deployed([1, 2]).versions {
                let bytes = serde_json::to_vec(&version).unwrap();
                host.versions.push(Written::decode(version.number.to_string(), &bytes).unwrap());
            }
            for (stamp, removal) in (3_u8..).zip(&removals) {
                let bytes = serde_json::to_vec(removal).unwrap();
                host.removals.push(Written::decode(stamp.to_string(), &bytes).unwrap());
            }
            let history = History::resolve(&host, &HostRecords::default());
            assert_eq!(history.kept(), Vec::from_iter(kept.into_iter().map(bundle)), "{removals:?}");
            assert_eq!(history.removed(), Vec::from_iter(withdrawn.into_iter().map(bundle)), "{removals:?}");
        }
    }

    #[test]
    fn the_removal_of_a_root_has_the_form_that_releases_read() {
        let root = bundle(1).root;
        assert_eq!(serde_json::to_string(&Removal::Root(root)).unwrap(), format!("\"{root}\""));
    }
}
