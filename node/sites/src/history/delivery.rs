//! Whether a restriction had reached a writer that does not record what it knew.
//!
//! The number of a preview says nothing of its site, and the removal of a version takes no number. So the other members record
//! the evidence: a restriction after a [`Removal::Tracked`] counts as missed until a [`Removal::Delivered`] or a
//! [`Removal::Announced`] covers it. Records without the first of these are not affected.

use super::{History, HostRecords, Removal, Version, short_root};
use crate::seen::{Provenance, Written};

/// The records on the delivery of the restrictions of a host and of its site.
struct Deliveries<'a>(Vec<&'a Written<Removal>>);

impl<'a> Deliveries<'a> {
    fn new(host: &'a HostRecords, site: &'a HostRecords) -> Self {
        let is_evidence = |one: &&Written<Removal>| {
            matches!(
                one.value,
                Removal::Tracked { .. } | Removal::Delivered { .. } | Removal::Announced { .. }
            )
        };
        Self(host.removals.iter().chain(&site.removals).filter(is_evidence).collect())
    }

    fn is_tracked(&self, restriction: &Provenance) -> bool {
        self.0.iter().any(|one| {
            matches!(one.value, Removal::Tracked { .. }) && restriction.follows_in_process(&one.provenance)
        })
    }

    fn is_delivered(&self, restriction: &Provenance) -> bool {
        self.0
            .iter()
            .any(|one| matches!(one.value, Removal::Delivered { .. }) && one.provenance.knows(restriction))
    }

    /// Returns whether a restriction had reached the writer of a version.
    fn has_reached(&self, restriction: &Provenance, version: &Written<Version>) -> bool {
        let announcement = Removal::Announced { announced: version.value.bundle.cid };
        self.0.iter().any(|one| {
            (matches!(one.value, Removal::Delivered { .. }) || one.value == announcement)
                && one.provenance.stamp < version.provenance.stamp
                && one.provenance.knows(restriction)
        })
    }
}

impl HostRecords {
    /// Gives each version of such a writer the tracked restrictions that it has missed. `site` has the records of the site, if the
    /// host is a preview.
    pub(super) fn mark_missed(&mut self, site: &Self) {
        let deliveries = Deliveries::new(self, site);
        if deliveries.0.is_empty() {
            return;
        }
        let find_missed = |version: &Written<Version>| -> Vec<String> {
            if version.provenance.seen.is_some() {
                return Vec::new();
            }
            let own = self.removals.iter().filter(|one| one.value.root() == Some(version.value.bundle.root));
            own.map(|one| &one.provenance)
                .chain(site.against_preview(version))
                .filter(|one| deliveries.is_tracked(one) && !deliveries.has_reached(one, version))
                .map(|one| one.stamp.clone())
                .collect()
        };
        let missed: Vec<_> = self.versions.iter().map(find_missed).collect();
        for (version, missed) in self.versions.iter_mut().zip(missed) {
            version.provenance.missed = missed;
        }
    }

    /// Returns whether a member may lack a tracked restriction of this host.
    pub(super) fn has_undelivered(&self, site: &Self) -> bool {
        let deliveries = Deliveries::new(self, site);
        self.removals
            .iter()
            .filter(|one| one.value.root().is_some() || matches!(one.value, Removal::Searched { .. }))
            .map(|one| &one.provenance)
            .chain(self.protections())
            .any(|one| deliveries.is_tracked(one) && !deliveries.is_delivered(one))
    }

    fn protections(&self) -> impl Iterator<Item = &Provenance> {
        self.versions.iter().map(|one| &one.provenance).filter(|one| one.protects)
    }

    /// Returns the restrictions of this site whose commands have not dealt with a preview.
    fn against_preview(&self, preview: &Written<Version>) -> Vec<&Provenance> {
        let root = short_root(preview.value.bundle.root);
        let has_skipped = |one: &&Written<Removal>| {
            let Removal::Searched { roots, .. } = &one.value else { return false };
            roots.as_ref().is_none_or(|roots| !roots.contains(&root))
        };
        let searches = self.removals.iter().filter(has_skipped).map(|one| &one.provenance);
        let all = searches.chain(self.protections());
        all.filter(|one| preview.value.expires.is_some() && !one.knows(&preview.provenance)).collect()
    }
}

impl History {
    /// Returns whether this is a preview of which nothing may be served, although such a writer still serves its last version.
    pub(crate) fn is_lost_preview(&self) -> bool {
        let latest = self.written.iter().max_by_key(|one| &one.provenance.stamp);
        latest.is_some_and(|one| one.value.expires.is_some() && !one.provenance.missed.is_empty())
            && self.hold.is_none()
            && self.current().is_none()
    }
}
