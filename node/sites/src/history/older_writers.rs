//! Versions from releases that do not record what their writers knew, and that serve the version with the latest time.
//!
//! Such a writer gives its version the next number. So a number that is already taken shows which versions it has missed.

use std::collections::BTreeSet;

use pop_rpc::CidText;

use super::{History, HostRecords, Removal, Version};
use crate::seen::{Provenance, Seen, Written};

impl HostRecords {
    /// Gives a provenance to each such version that has missed one with a provenance. `site` has the records of the site, if
    /// the host is a preview.
    pub(super) fn infer_provenance(&mut self, site: &Self) {
        self.mark_missed(site);
        // The numbers that the versions have for a member that knows them all.
        let mut numbers: Vec<u64> = Vec::new();
        for at in 0..self.versions.len() {
            let version = self.versions[at].value;
            let known = numbers.partition_point(|number| *number < version.number);
            numbers.push(version.number.max(numbers.last().map_or(1, |last| last.saturating_add(1))));
            let has_provenance = |one: &Written<Version>| one.provenance.seen.is_some();
            if has_provenance(&self.versions[at]) || !self.versions[known..at].iter().any(has_provenance) {
                continue;
            }
            // Two members can roll back to the same files under the same number. Of equal candidates, this is the last one.
            let parent = self.versions[known..at]
                .iter()
                .filter(|earlier| continues(version, earlier))
                .max_by_key(|earlier| self.versions[at].provenance.follows_in_process(&earlier.provenance));
            let mut seen = parent
                .and_then(|parent| parent.provenance.seen.clone())
                .unwrap_or_else(|| self.seen_before(&self.versions[known].provenance.stamp, site));
            let base = parent.or(self.versions[..known].last());
            if let Some(base) = base {
                seen.insert(base.provenance.stamp.clone());
            }
            let protects = version.bundle.protects(base.map(|base| base.value.bundle));
            let provenance = &mut self.versions[at].provenance;
            provenance.seen = Some(seen);
            provenance.protects = protects;
            provenance.is_inferred = true;
        }
    }

    /// Returns the records of this host and of its site that are older than a stamp.
    fn seen_before(&self, stamp: &str, site: &Self) -> Seen {
        let versions = self.versions.iter().chain(&site.versions).map(|one| &one.provenance.stamp);
        let removals = self.removals.iter().chain(&site.removals).map(|one| &one.provenance.stamp);
        let mut seen = Seen::default();
        for earlier in versions.chain(removals).filter(|other| other.as_str() < stamp) {
            seen.insert(earlier.clone());
        }
        seen
    }
}

impl History {
    /// Returns whether such a release has written one of the versions.
    pub(crate) fn has_older_writer(&self) -> bool {
        self.written.iter().any(|one| one.provenance.is_inferred || one.provenance.seen.is_none())
    }

    /// Returns the provenance of the last permitted version in `written` that is not a repetition.
    pub(super) fn last_command<'a>(&self, written: &'a [Written<Version>]) -> Option<&'a Provenance> {
        let (last, _) = written.iter().zip(&self.versions).rfind(|(one, version)| {
            !one.provenance.repeats
                && !self.removed.contains(&version.number)
                && !self.blocked.contains(&version.number)
        })?;
        Some(&last.provenance)
    }

    /// Returns the current version, if such a release serves other files or terms because a writer has missed a restriction.
    pub(crate) fn version_to_repeat(&self) -> Option<Version> {
        let current = self.current()?;
        let latest = self.written.iter().max_by_key(|one| &one.provenance.stamp)?;
        let is_reordered = latest.provenance.stamp != self.written.last()?.provenance.stamp;
        let differs = latest.value.bundle != current.bundle
            || latest.value.fallback.is_some_and(|root| current.fallback != Some(root));
        let follows_missed = latest.provenance.seen.is_none()
            && self.written.iter().any(|one| !one.provenance.missed.is_empty());
        ((latest.provenance.is_inferred || follows_missed || is_reordered) && differs).then_some(current)
    }

    /// Returns the deleted roots that such a release has written and still lists, because none of `removals` follows them.
    pub(crate) fn roots_to_remove(&self, removals: &[Written<Removal>]) -> BTreeSet<CidText> {
        let mut roots = BTreeSet::new();
        for (version, Written { value, provenance }) in self.versions.iter().zip(&self.written) {
            let root = value.bundle.root;
            let has_missed = provenance.is_inferred
                || (provenance.seen.is_none() && self.overruled.contains(&version.number));
            let follows = |removal: &Written<Removal>| {
                removal.value == Removal::Root(root) && removal.provenance.stamp > provenance.stamp
            };
            if has_missed
                && self.listed().all(|other| other.bundle.root != root)
                && !removals.iter().any(follows)
            {
                roots.insert(root);
            }
        }
        roots
    }
}

/// Returns whether a version builds on an earlier one whose provenance is inferred.
fn continues(version: Version, earlier: &Written<Version>) -> bool {
    let root = earlier.value.bundle.root;
    earlier.provenance.is_inferred
        && earlier.value.number.saturating_add(1) == version.number
        && (version.bundle.root == root || version.fallback.is_none_or(|fallback| fallback == root))
}
