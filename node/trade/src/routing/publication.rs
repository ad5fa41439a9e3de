//! The schedule by which roots are published again before their records expire.

use std::collections::{HashMap, HashSet};
use std::time::Instant;

use pop_dag::Cid;

/// Maximum number of records in one request, as the specification recommends.
const MAX_RECORDS: usize = 100;

/// The times at which each root must be published again, to one index or to the distributed hash table.
#[derive(Debug, Default)]
pub struct PublicationSchedule(HashMap<Cid, Instant>);

impl PublicationSchedule {
    /// Returns the roots that must be published now, at most [`MAX_RECORDS`]. Removes the roots from the schedule that
    /// are not in `roots`.
    pub fn due_roots(&mut self, roots: &[Cid], now: Instant) -> Vec<Cid> {
        if self.0.len() > roots.len() {
            let roots: HashSet<&Cid> = roots.iter().collect();
            self.0.retain(|root, _| roots.contains(root));
        }
        let is_due = |root: &&Cid| self.0.get(root).is_none_or(|at| *at <= now);
        roots.iter().filter(is_due).take(MAX_RECORDS).copied().collect()
    }

    /// Sets the time at which roots must be published again.
    pub fn schedule(&mut self, roots: &[Cid], at: Instant) {
        self.0.extend(roots.iter().map(|root| (*root, at)));
    }
}

#[cfg(test)]
mod tests {
    use pop_dag::{Block, Codec};

    use super::*;

    const TTL: std::time::Duration = std::time::Duration::from_secs(3600);

    #[test]
    fn roots_are_published_once_and_again_before_they_expire() {
        let roots: Vec<Cid> = (0..150_u8).map(|n| *Block::of(Codec::Raw, vec![n].into()).cid()).collect();
        let (mut schedule, now) = (PublicationSchedule::default(), Instant::now());
        let first = schedule.due_roots(&roots, now);
        assert_eq!(first, roots[..MAX_RECORDS]);
        schedule.schedule(&first, now + TTL);
        assert_eq!(schedule.due_roots(&roots, now), roots[MAX_RECORDS..]);
        schedule.schedule(&roots, now + TTL);
        assert!(schedule.due_roots(&roots, now).is_empty());
        assert_eq!(schedule.due_roots(&roots[..2], now + TTL), roots[..2]);
        assert_eq!(schedule.0.len(), 2, "removed roots are forgotten");
    }
}
