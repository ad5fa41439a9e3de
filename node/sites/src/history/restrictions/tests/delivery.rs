//! Previews and rollbacks of members whose release does not record what they knew.

use super::*;

impl Member {
    fn track(&mut self) {
        self.write(SITE, &Removal::Tracked { tracked: true }, Meaning::Other);
    }

    /// Makes a bundle current as such a member does.
    fn switch_as_older(&mut self, host: usize, bundle: Bundle, rollback_to: Option<u64>) {
        self.switch(host, bundle, rollback_to);
        let entry = self.entries.values_mut().next_back().unwrap();
        entry.bytes = serde_json::to_vec(&serde_json::from_slice::<Version>(&entry.bytes).unwrap()).unwrap();
    }

    /// Exchanges all records with `others`, and gives them a record of that.
    fn meet(&mut self, others: &mut [Self], evidence: &Removal) {
        for other in &*others {
            self.receive(other);
        }
        self.write(SITE, evidence, Meaning::Other);
        for other in others {
            other.receive(self);
        }
    }

    /// Removes a file or an earlier version, or changes the password.
    fn restrict(&mut self, random: &mut Random, name: &str) {
        self.track();
        let current = self.served(SITE).map(|bundle| bundle.root);
        let earlier =
            self.history(SITE).listed().map(|one| one.bundle.root).find(|root| Some(*root) != current);
        match (random.below(3), earlier) {
            (0, Some(root)) => self.remove_root(SITE, root),
            (1, _) => self.remove_file([K, J][random.below(2)]),
            _ => self.set(SITE, sealed(name, K | J, Some(name))),
        }
    }
}

#[test]
fn the_preview_of_an_absent_older_member_is_lost() {
    let restrictions: [fn(&mut Member); 2] =
        [|a| a.remove_file(K), |a| a.set(SITE, sealed("2", 0, Some("new")))];
    for first in [files("1", K), sealed("1", K, Some("old"))] {
        let preview = Bundle { key: first.key, password: first.password, ..files("preview", K) };
        for restriction in restrictions {
            let restrict = |a: &mut Member| {
                a.track();
                restriction(a);
            };
            for mut merged in
                apart(&deployed(&[first]), restrict, |b| b.switch_as_older(PREVIEW, preview, None))
            {
                assert!(merged.records(SITE).has_undelivered(&HostRecords::default()));
                merged.meet(&mut [], &Removal::Delivered { delivered: true });
                assert!(!merged.records(SITE).has_undelivered(&HostRecords::default()));
                assert!(merged.history(PREVIEW).is_lost_preview());
                assert_eq!(merged.history(PREVIEW).removed(), [preview]);
            }
        }
    }
}

#[test]
fn an_absent_older_member_does_not_bring_a_removed_version_back() {
    let start = deployed(&[files("1", 0), files("2", 0), files("3", 0)]);
    let remove = |a: &mut Member| {
        a.track();
        a.remove_root(SITE, files("1", 0).root);
    };
    for rollback_to in [Some(1), None] {
        for merged in apart(&start, remove, |b| b.switch_as_older(SITE, files("1", 0), rollback_to)) {
            assert_eq!(merged.history(SITE).version_to_repeat().unwrap().bundle, files("3", 0));
            assert_eq!(merged.conflicts(SITE), [Missed::Version]);
        }
    }
}

#[test]
fn the_last_version_stays_among_older_members_alone() {
    let mut start = Member::new(0);
    start.switch_as_older(SITE, files("1", 0), None);
    start.switch_as_older(SITE, files("2", 0), None);
    let remove = |a: &mut Member| a.remove_root(SITE, files("1", 0).root);
    for mut merged in apart(&start, remove, |b| b.switch_as_older(SITE, files("1", 0), Some(1))) {
        assert_eq!(merged.served(SITE), Some(files("1", 0)));
        merged.track();
        assert_eq!(merged.served(SITE), Some(files("1", 0)));
    }
}

#[test]
fn older_members_undo_a_restriction_only_if_they_know_it() {
    for seed in 0..300 {
        let mut random = Random(seed);
        let mut upgraded = deployed(&[files("1", K), files("2", J), files("3", K | J)]);
        let mut older = [1, 2].map(|id| Member { id, ..upgraded.clone() });
        for step in 0..12 {
            let name = format!("seed {seed}, step {step}");
            let at = random.below(2);
            upgraded.clock += [0, 10, 1000][random.below(3)];
            older[at].clock += [0, 10, 1000][random.below(3)];
            let bundle = files(&name, [0, K, J, K | J][random.below(4)]);
            match random.below(7) {
                0 | 1 => upgraded.restrict(&mut random, &name),
                2 | 3 => older[at].switch_as_older(PREVIEW, bundle, None),
                4 => {
                    let history = older[at].history(SITE);
                    let first = history.listed().find(|one| one.bundle.key.is_none()).copied();
                    if let Some(first) = first {
                        older[at].switch_as_older(SITE, first.bundle, Some(first.number));
                    }
                }
                kind => {
                    if kind == 5 {
                        upgraded.meet(&mut older, &Removal::Delivered { delivered: true });
                    } else {
                        upgraded.meet(&mut older[at..=at], &Removal::Announced { announced: bundle.cid });
                    }
                    older[at].switch_as_older(PREVIEW, bundle, None);
                    upgraded.receive(&older[at]);
                    assert_eq!(
                        upgraded.served(PREVIEW),
                        Some(bundle),
                        "{name}: a connected member is obeyed"
                    );
                }
            }
            let mut merged = upgraded.clone();
            for member in &older {
                merged.receive(member);
            }
            assert_eq!([SITE, PREVIEW].map(|host| merged.undone(host)), [None; 2], "{name}");
        }
    }
}
