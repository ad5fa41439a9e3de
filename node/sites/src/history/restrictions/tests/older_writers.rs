//! Members whose release does not record what they knew.

use super::*;
use crate::history::{Inheritance, encode_version};

impl Member {
    /// Makes a bundle current as such a member does.
    fn set_as_older(&mut self, bundle: Bundle) {
        self.set(SITE, bundle);
        let entry = self.entries.values_mut().next_back().unwrap();
        entry.bytes = serde_json::to_vec(&serde_json::from_slice::<Version>(&entry.bytes).unwrap()).unwrap();
    }

    /// Writes the records that make such a member follow, and returns the bundle with the latest time.
    fn lead_older(&mut self) -> Bundle {
        let history = self.history(SITE);
        if let Some(current) = history.version_to_repeat() {
            self.set(SITE, current.bundle);
            let Written { value, provenance } = self.records(SITE).versions.pop().unwrap();
            let inheritance = Inheritance::Repeats(current.number);
            self.entries.get_mut(&provenance.stamp).unwrap().bytes =
                encode_version(&value, &provenance.seen.unwrap(), inheritance, &history, &History::default());
        }
        for root in history.roots_to_remove(&self.records(SITE).removals) {
            self.remove_root(SITE, root);
        }
        assert_eq!(self.history(SITE).version_to_repeat(), None);
        assert!(self.history(SITE).roots_to_remove(&self.records(SITE).removals).is_empty());
        self.records(SITE).versions.pop().unwrap().value.bundle
    }
}

#[test]
fn only_an_older_member_that_knows_of_a_removal_brings_the_file_back() {
    for count in 1..5 {
        let deploy = |b: &mut Member| (0..count).for_each(|at| b.set_as_older(files(&format!("b{at}"), K)));
        for mut merged in apart(&deployed(&[files("1", K | J)]), |a| a.remove_file(K), deploy) {
            assert_eq!(merged.history(SITE).roots_to_remove(&merged.records(SITE).removals).len(), count);
            assert_eq!(merged.lead_older().size.get(), J);
            assert!(merged.history(SITE).listed().all(|version| version.bundle.size.get() == J));
            assert_eq!(merged.conflicts(SITE), vec![Missed::File; count]);
            merged.set_as_older(files("b0", K));
            assert_eq!(merged.served(SITE), Some(files("b0", K)));
            assert_eq!(merged.conflicts(SITE), []);
        }
    }
}

#[test]
fn the_rollback_of_an_older_member_loses_a_removed_file_there_too() {
    let start = deployed(&[files("1", K), files("2", K)]);
    for mut merged in apart(&start, |a| a.remove_file(K), |b| b.set_as_older(files("1", K))) {
        assert_eq!(merged.lead_older().size.get(), 0);
    }
}

#[test]
fn only_an_older_member_that_knows_of_a_password_ends_it() {
    let changed = sealed("2", 0, Some("new"));
    for first in [files("1", 0), sealed("1", 0, Some("old"))] {
        let deploy = |b: &mut Member| {
            for name in ["3", "4", "5"] {
                b.set_as_older(Bundle { key: first.key, password: first.password, ..files(name, 0) });
            }
        };
        for mut merged in apart(&deployed(&[first]), |a| a.set(SITE, changed), deploy) {
            assert_eq!(merged.lead_older().password, changed.password);
            assert_eq!(merged.served(SITE).unwrap().password, changed.password);
            merged.set_as_older(files("6", 0));
            assert_eq!(merged.served(SITE), Some(files("6", 0)));
        }
    }
}

#[test]
fn an_older_member_that_has_missed_only_a_deploy_is_obeyed() {
    let deploy = |b: &mut Member| b.set_as_older(files("3", 0));
    let [merged, _] = apart(&deployed(&[files("1", 0)]), |a| a.set(SITE, files("2", 0)), deploy);
    assert_eq!(merged.served(SITE), Some(files("3", 0)));
    assert_eq!(merged.history(SITE).version_to_repeat(), None);
}
