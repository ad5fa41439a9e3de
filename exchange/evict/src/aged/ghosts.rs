//! Ghosts: fingerprints and use counts of evicted refs, oldest first.
//!
//! Their number is limited by the number of resident refs, and so by the size of the disk. There can be more ghosts
//! than refs, so each is small: two words in the map and two in the queue. Removing a ghost leaves its queue entry,
//! which is skipped or removed later.

use std::collections::{HashMap, VecDeque};

/// The maximum number of recalled ghosts, whose content is being fetched. There are never more concurrent fetches.
const MAX_RECALLED: usize = 256;
/// The queue length above which outdated entries are removed: a number of entries per ghost, plus a constant.
const QUEUE_LIMIT: (usize, usize) = (2, 64);

/// The ghosts of an eviction policy: the fingerprints of recently evicted refs, with the frequencies of their use.
#[derive(Clone, Debug, Default)]
pub(super) struct GhostList {
    /// Order (56 bits) and frequency (8 bits) packed into one word, by fingerprint.
    known: HashMap<u64, u64>,
    /// Order and fingerprint, in ascending order.
    queue: VecDeque<(u64, u64)>,
    /// Fingerprints and frequencies of ghosts whose content was requested again, until it is inserted.
    recalled: VecDeque<(u64, u8)>,
}

/// Packs the order and the frequency of a ghost into one word.
fn pack(order: u64, frequency: u8) -> u64 {
    (order << 8) | u64::from(frequency)
}

/// Unpacks the order and the frequency of a ghost.
fn unpack(word: u64) -> (u64, u8) {
    let [.., frequency] = word.to_be_bytes();
    (word >> 8, frequency)
}

impl GhostList {
    /// Returns the number of ghosts.
    pub(super) fn len(&self) -> usize {
        self.known.len()
    }

    /// Returns the frequency and order of the ghost with this fingerprint.
    pub(super) fn get(&self, fingerprint: u64) -> Option<(u8, u64)> {
        let (order, frequency) = self.known.get(&fingerprint).copied().map(unpack)?;
        Some((frequency, order))
    }

    /// Adds the ghost of an evicted ref, replacing one with the same fingerprint. `order` must be greater than all
    /// earlier ones.
    pub(super) fn push(&mut self, fingerprint: u64, frequency: u8, order: u64) {
        self.known.insert(fingerprint, pack(order, frequency));
        self.queue.push_back((order, fingerprint));
        let (each, least) = QUEUE_LIMIT;
        if self.queue.len() > self.known.len().saturating_mul(each).saturating_add(least) {
            let known = &self.known;
            self.queue.retain(|&(order, fingerprint)| is_current_entry(known, order, fingerprint));
        }
    }

    /// Removes the oldest ghost and returns its fingerprint.
    pub(super) fn pop(&mut self) -> Option<u64> {
        loop {
            let (order, fingerprint) = self.queue.pop_front()?;
            if is_current_entry(&self.known, order, fingerprint) {
                self.known.remove(&fingerprint);
                return Some(fingerprint);
            }
        }
    }

    /// Marks a ghost as recalled: its content was requested again and is being fetched. Returns false for an unknown
    /// fingerprint.
    pub(super) fn mark_recalled(&mut self, fingerprint: u64) -> bool {
        if self.recalled.iter().any(|(waiting, _)| *waiting == fingerprint) {
            return true;
        }
        let Some(frequency) = self.remove(fingerprint) else { return false };
        if self.recalled.len() >= MAX_RECALLED {
            self.recalled.pop_front();
        }
        self.recalled.push_back((fingerprint, frequency));
        true
    }

    /// Removes a ghost, recalled or not, and returns its frequency.
    pub(super) fn take(&mut self, fingerprint: u64) -> Option<u8> {
        match self.recalled.iter().position(|(waiting, _)| *waiting == fingerprint) {
            Some(index) => self.recalled.remove(index).map(|(_, frequency)| frequency),
            None => self.remove(fingerprint),
        }
    }

    /// Removes a ghost that was not recalled, and returns its frequency.
    fn remove(&mut self, fingerprint: u64) -> Option<u8> {
        self.known.remove(&fingerprint).map(|word| unpack(word).1)
    }
}

/// Returns true if the queue entry is not outdated, which means that its ghost was neither removed nor replaced.
fn is_current_entry(known: &HashMap<u64, u64>, order: u64, fingerprint: u64) -> bool {
    known.get(&fingerprint).is_some_and(|word| unpack(*word).0 == order)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_ghost_is_removed_first_and_pushing_again_renews_it() {
        let mut ghosts = GhostList::default();
        (1..=4).for_each(|number| ghosts.push(number, 7, number));
        ghosts.push(1, 9, 5);
        assert_eq!((ghosts.len(), ghosts.get(1)), (4, Some((9, 5))));
        assert_eq!(ghosts.take(3), Some(7));
        let order: Vec<u64> = std::iter::from_fn(|| ghosts.pop()).collect();
        assert_eq!(order, [2, 4, 1]);
    }

    #[test]
    fn stale_queue_entries_are_removed() {
        let mut ghosts = GhostList::default();
        for order in 1..10_000 {
            ghosts.push(order % 10, 0, order);
        }
        assert_eq!(ghosts.len(), 10);
        assert!(ghosts.queue.len() <= 84, "{}", ghosts.queue.len());
    }

    #[test]
    fn number_of_recalled_ghosts_is_limited() {
        let mut ghosts = GhostList::default();
        for fingerprint in 0..1000 {
            ghosts.push(fingerprint, 1, fingerprint);
            assert!(ghosts.mark_recalled(fingerprint) && ghosts.mark_recalled(fingerprint));
        }
        assert_eq!((ghosts.recalled.len(), ghosts.len()), (MAX_RECALLED, 0));
        assert_eq!((ghosts.take(0), ghosts.take(999)), (None, Some(1)));
    }
}
