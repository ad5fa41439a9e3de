//! Which decisions take effect. The result depends on the set of decisions, and not on the order of their arrival.
//!
//! A decision takes effect if a chain of grants leads from a founder to its writer, and if no revocation strikes it. A
//! revocation strikes those decisions of its member that its writer did not know. Stamps cannot show that, because the writer
//! chooses them. If revocations strike each other, the one with the best [`Rank`] comes first.

use std::collections::{BTreeSet, HashMap, HashSet};

use crate::decision::{Decision, DecisionId, MemberAction};
use crate::record::Stamp;

/// The priority of a member, or of its decision, in a conflict. Less is better, and no member can improve its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Whether it goes back to a member that had accepted a limit.
    is_disowned: bool,
    /// The number of grants between a founder and the member.
    depth: u32,
    /// When the member has got its rights.
    granted: Stamp,
}

/// The ranks of the members in each of their terms.
type Ranks<'a> = HashMap<(&'a str, u32), Rank>;

/// A limit or a removal.
struct Revocation<'a> {
    decision: &'a Decision,
    member: &'a str,
    /// The last term that it ends.
    term: u32,
    known: HashSet<DecisionId>,
}

/// The input of a resolution.
struct Resolution<'a> {
    own: &'a str,
    founders: &'a BTreeSet<&'a str>,
    decisions: &'a [Decision],
    /// The limits that their members have accepted, whether or not they take effect.
    accepted: Vec<&'a Revocation<'a>>,
}

/// Returns the decisions that take effect on the node `own`.
pub(crate) fn effective(own: &str, founders: &BTreeSet<&str>, decisions: &[Decision]) -> HashSet<DecisionId> {
    let by_id: HashMap<_, _> = decisions.iter().map(|decision| (decision.id, decision)).collect();
    let revocations: Vec<_> =
        decisions.iter().filter_map(|decision| Revocation::of(decision, &by_id)).collect();
    let mut effective = HashSet::new();
    let mut accepted = Vec::new();
    for limit in &revocations {
        if let Some(acceptance) =
            decisions.iter().filter(|other| limit.is_accepted_by(other)).map(|other| other.id).min()
        {
            effective.insert(acceptance);
            accepted.push(limit);
        }
    }
    let resolution = Resolution { own, founders, decisions, accepted };
    let valid = resolution.choose(revocations.iter().collect());
    let ranks = resolution.ranks(&valid);
    let grants = decisions.iter().filter(|decision| decision.as_grant().is_some());
    effective.extend(
        grants.filter(|grant| resolution.rank_of(grant, &ranks, &valid).is_some()).map(|grant| grant.id),
    );
    effective.extend(valid.iter().map(|revocation| revocation.decision.id));
    effective
}

impl<'a> Revocation<'a> {
    fn of(decision: &'a Decision, by_id: &HashMap<DecisionId, &Decision>) -> Option<Self> {
        let (member, term, last_known) = match &decision.content.action {
            MemberAction::Limit { member, term, known } => (member, *term, known),
            MemberAction::Remove { member, known } => (member, u32::MAX, known),
            MemberAction::Grant { .. } | MemberAction::Accept { .. } => return None,
        };
        let mut known = HashSet::new();
        for last in last_known {
            let mut next = Some(*last);
            while let Some(id) = next.filter(|id| known.insert(*id)) {
                next = by_id.get(&id).and_then(|earlier| earlier.content.previous);
            }
        }
        Some(Self { decision, member, term, known })
    }

    fn strikes(&self, decision: &Decision, writer: &str, term: u32) -> bool {
        self.member == writer
            && term <= self.term
            && self.decision.id != decision.id
            && !self.known.contains(&decision.id)
    }

    fn is_accepted_by(&self, other: &Decision) -> bool {
        matches!(other.content.action, MemberAction::Accept { limit } if limit == self.decision.id)
            && other.writers.is_only(self.member)
    }
}

impl<'a> Resolution<'a> {
    /// Returns the revocations that take effect.
    fn choose(&self, mut open: Vec<&'a Revocation<'a>>) -> Vec<&'a Revocation<'a>> {
        let mut valid = Vec::new();
        loop {
            let ranks = self.ranks(&valid);
            let rank_of = |revocation: &Revocation<'_>| self.rank_of(revocation.decision, &ranks, &valid);
            open.retain(|revocation| rank_of(revocation).is_some());
            open.sort_by_cached_key(|one| (rank_of(one), one.decision.stamp, one.decision.id));
            let Some(best) = open.first().copied() else { return valid };
            let safe = self.surviving(&open, &[valid.as_slice(), open.as_slice()].concat());
            if safe.is_empty() {
                // It still fails if it strikes the grant of its own writer.
                let with_best = [valid.as_slice(), &[best]].concat();
                valid.extend(self.surviving(&[best], &with_best));
                open.remove(0);
            } else {
                open.retain(|one| safe.iter().all(|other| other.decision.id != one.decision.id));
                valid.extend(safe);
            }
        }
    }

    /// Returns those of the `candidates` that keep their effect if all of `revocations` have theirs.
    fn surviving(
        &self,
        candidates: &[&'a Revocation<'a>],
        revocations: &[&Revocation<'_>],
    ) -> Vec<&'a Revocation<'a>> {
        let ranks = self.ranks(revocations);
        candidates
            .iter()
            .copied()
            .filter(|one| self.rank_of(one.decision, &ranks, revocations).is_some())
            .collect()
    }

    /// Follows the grants that these revocations leave.
    fn ranks(&self, revocations: &[&Revocation<'_>]) -> Ranks<'a> {
        let mut ranks: Ranks<'a> =
            self.founders.iter().map(|founder| ((*founder, 0), Rank::default())).collect();
        let mut has_improved = true;
        while std::mem::take(&mut has_improved) {
            for decision in self.decisions {
                if let Some(grant) = decision.as_grant()
                    && let Some(writer) = self.rank_of(decision, &ranks, revocations)
                    && let rank =
                        (Rank { depth: writer.depth.saturating_add(1), granted: decision.stamp, ..writer })
                    && ranks.get(&grant).is_none_or(|known| rank < *known)
                {
                    ranks.insert(grant, rank);
                    has_improved = true;
                }
            }
        }
        ranks
    }

    /// Returns the worst rank of the writers of a decision, or `None` if one of them lacks the right to it.
    fn rank_of(
        &self,
        decision: &Decision,
        ranks: &Ranks<'_>,
        revocations: &[&Revocation<'_>],
    ) -> Option<Rank> {
        let mut worst = Rank::default();
        for (writer, term) in decision.writers.accountable(self.own).zip(&decision.content.terms) {
            let strikes = |revocation: &&Revocation<'_>| revocation.strikes(decision, writer, *term);
            let rank = ranks.get(&(writer, *term)).filter(|_| !revocations.iter().any(strikes))?;
            worst = worst
                .max(Rank { is_disowned: rank.is_disowned || self.accepted.iter().any(strikes), ..*rank });
        }
        Some(worst)
    }
}
