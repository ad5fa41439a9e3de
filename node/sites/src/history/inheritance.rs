//! Terms that a version has inherited from one that no longer counts, because its writer was removed from the cluster.
//!
//! Otherwise one ordinary deploy would make it last that the removed member has lifted or replaced a password.

use super::{Bundle, Version};
use crate::seen::{Provenance, Seen, Written, encode_with};

/// Whether a command has named who may read a version.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TermsSource {
    Chosen,
    Inherited,
}

/// The stamps and the bundles of the versions whose terms hold.
#[derive(Default)]
pub(super) struct ValidTerms(Vec<(String, Bundle)>);

/// Returns the record of a version. `terms` are those of its site so far, whose last record has the stamp `base`.
pub(crate) fn encode_version(
    version: &Version,
    seen: &Seen,
    terms: Option<Bundle>,
    base: Option<String>,
) -> Vec<u8> {
    let is_same = |old: Bundle| !version.bundle.protects(Some(old)) && !old.protects(Some(version.bundle));
    let provenance = Provenance {
        stamp: String::new(),
        seen: Some(seen.clone()),
        protects: version.bundle.protects(terms),
        inherits: base.filter(|_| terms.is_some_and(is_same)),
    };
    encode_with(version, &provenance)
}

impl ValidTerms {
    /// Gives such versions the last valid password. A public one counts as having missed the protection. The versions of a site
    /// must come before those of its preview.
    pub(super) fn correct(&mut self, versions: &mut [Written<Version>]) {
        for Written { value, provenance } in versions {
            // A history that is shortened has nothing before the missing record.
            let last_valid = provenance.inherits.as_ref().and_then(|base| {
                self.0.iter().rfind(|(stamp, _)| stamp <= base).filter(|(stamp, _)| stamp != base)
            });
            match last_valid.map(|(_, terms)| *terms).filter(|terms| terms.protects(Some(value.bundle))) {
                Some(terms) if value.bundle.key.is_some() => value.bundle.password = terms.password,
                Some(_) => provenance.seen = Some(Seen::default()),
                None => self.0.push((provenance.stamp.clone(), value.bundle)),
            }
        }
    }
}
