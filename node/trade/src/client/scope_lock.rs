//! Locks on the scopes of retrievals, so that no block is bought twice.
//!
//! A retrieval locks its scope before it buys blocks. It must wait for an earlier lock as long as that retrieval may
//! fetch a block that both need. Separate parts of a root are bought concurrently, unless both retrievals lack the
//! same block. The blocks that a retrieval is about to buy are compared with those of all other retrievals, including
//! those of other roots.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use pop_dag::{Cid, DagScope, Scope};
use pop_units::ByteCount;
use tokio_util::sync::CancellationToken;

/// The locks of all retrievals that are buying blocks, in the order in which they were acquired. They prevent two
/// retrievals from buying the same block.
#[derive(Debug, Default)]
pub(crate) struct ScopeLocks {
    next: u64,
    locks: BTreeMap<u64, LockedScope>,
}

/// The lock of one retrieval on the part of a DAG that it buys.
#[derive(Debug)]
struct LockedScope {
    root: Cid,
    scope: Scope,
    /// The number of path segments that have been resolved with local blocks.
    crossed: usize,
    received: ByteCount,
    /// The missing blocks that the current deal fetches. The blocks below them are not known yet.
    ordered: Arc<HashSet<Cid>>,
    /// Whether the deal also fetches the unknown blocks below them, so that other retrievals cannot tell which blocks
    /// to skip.
    is_open_ended: bool,
    yields: CancellationToken,
}

/// The progress of the retrievals for which another one must wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct EarlierRetrievals {
    /// The total number of bytes received by all retrievals. It changes as long as blocks arrive.
    pub(crate) received: ByteCount,
    /// Whether the scope of each of them is wider than that of the waiting retrieval.
    pub(crate) are_wider: bool,
}

impl ScopeLocks {
    /// Locks the part of a DAG that a retrieval buys, and returns the ID of the lock. `yields` is cancelled when
    /// another retrieval asks this one to end its deal.
    pub(crate) fn add(&mut self, root: Cid, scope: Scope, yields: CancellationToken) -> u64 {
        let lock_id = self.next;
        self.next = self.next.saturating_add(1);
        let (crossed, received, ordered) = (0, ByteCount::ZERO, Arc::default());
        let lock = LockedScope { root, scope, crossed, received, ordered, is_open_ended: false, yields };
        self.locks.insert(lock_id, lock);
        lock_id
    }

    /// Marks these missing blocks as being bought by the retrieval with this lock. If another retrieval is already
    /// buying one of them, changes nothing and returns false.
    pub(super) fn start_buying(&mut self, lock_id: u64, missing: &Arc<HashSet<Cid>>) -> bool {
        if self.locks_buying(lock_id, missing).next().is_some() {
            return false;
        }
        if let Some(lock) = self.locks.get_mut(&lock_id) {
            lock.ordered = Arc::clone(missing);
        }
        true
    }

    /// Records that the retrieval with this lock has a deal that also fetches blocks whose CIDs are not known yet.
    pub(super) fn set_open_ended(&mut self, lock_id: u64) {
        if let Some(lock) = self.locks.get_mut(&lock_id) {
            lock.is_open_ended = true;
        }
    }

    /// Asks other retrievals of the root to end their open-ended deals. Returns whether there are any.
    pub(super) fn interrupt_open_ended(&self, root: &Cid, lock_id: u64) -> bool {
        let others = self.locks.iter().filter(|(other, _)| **other != lock_id).map(|(_, lock)| lock);
        let mut open_ended = others.filter(|lock| lock.root == *root && lock.is_open_ended).peekable();
        let is_any = open_ended.peek().is_some();
        open_ended.for_each(|lock| lock.yields.cancel());
        is_any
    }

    /// Removes the lock of a retrieval that has ended.
    pub(super) fn unlock(&mut self, lock_id: u64) {
        self.locks.remove(&lock_id);
    }

    /// Records the progress of the retrieval with this lock. Returns whether more path segments have been resolved,
    /// which may unblock other retrievals.
    pub(super) fn record_progress(&mut self, lock_id: u64, crossed: usize, received: ByteCount) -> bool {
        let Some(lock) = self.locks.get_mut(&lock_id) else { return false };
        lock.received = received;
        std::mem::replace(&mut lock.crossed, crossed) != crossed
    }

    /// Returns the number of bytes that the retrieval with this lock has received in its current deal.
    pub(crate) fn received(&self, lock_id: u64) -> ByteCount {
        self.locks.get(&lock_id).map_or(ByteCount::ZERO, |lock| lock.received)
    }

    /// Returns the state of the retrievals that this one must wait for: those with conflicting earlier locks, and
    /// those that are buying one of the `missing` blocks. Returns `None` if there are none.
    pub(super) fn earlier_retrievals(
        &self,
        root: &Cid,
        scope: &Scope,
        lock_id: u64,
        missing: &HashSet<Cid>,
    ) -> Option<EarlierRetrievals> {
        let conflicting =
            self.conflicting_locks(root, scope, lock_id).chain(self.locks_buying(lock_id, missing));
        let mut are_wider = conflicting.map(|lock| is_wider(&lock.scope, scope) && lock.root == *root);
        let are_wider = are_wider.next()? && are_wider.all(|is_wider| is_wider);
        // The retrievals ahead may themselves be waiting for others, so count the bytes of all.
        let received =
            self.locks.values().fold(ByteCount::ZERO, |sum, lock| sum.saturating_add(lock.received));
        Some(EarlierRetrievals { received, are_wider })
    }

    /// Returns the other retrievals that are buying at least one of the `missing` blocks.
    fn locks_buying<'a>(
        &'a self,
        lock_id: u64,
        missing: &'a HashSet<Cid>,
    ) -> impl Iterator<Item = &'a LockedScope> {
        let others = self.locks.iter().filter(move |(other, _)| **other != lock_id);
        others.map(|(_, lock)| lock).filter(move |lock| !lock.ordered.is_disjoint(missing))
    }

    /// Asks earlier retrievals with a wider scope to end their deals, so that this one can continue.
    pub(super) fn ask_to_yield(&self, root: &Cid, scope: &Scope, lock_id: u64) {
        let wider = self.conflicting_locks(root, scope, lock_id).filter(|lock| is_wider(&lock.scope, scope));
        wider.for_each(|lock| lock.yields.cancel());
    }

    /// Returns the earlier locks whose retrievals may fetch a block in this scope.
    fn conflicting_locks<'a>(
        &'a self,
        root: &'a Cid,
        scope: &'a Scope,
        lock_id: u64,
    ) -> impl Iterator<Item = &'a LockedScope> {
        let before = self.locks.range(..lock_id).map(|(_, lock)| lock);
        before.filter(move |lock| lock.root == *root && conflicts(lock, scope))
    }
}

/// Returns whether the retrieval with the lock may still fetch a block that `scope` needs. Different parts of a file have only
/// its upper blocks in common, which are not bought twice either: see [`ScopeLocks::start_buying`].
fn conflicts(lock: &LockedScope, scope: &Scope) -> bool {
    let (held, wanted) = (&lock.scope.path, &scope.path);
    let ranges = lock.scope.bytes.zip(scope.bytes);
    if held == wanted && ranges.is_some_and(|(held, wanted)| held.is_disjoint(&wanted)) {
        return false;
    }
    let common = held.iter().zip(wanted).take_while(|(one, other)| one == other).count();
    if common == held.len() || (common == wanted.len() && scope.what == DagScope::All) {
        return true;
    }
    // Both scopes need the blocks of the path up to the point where they diverge.
    lock.crossed <= common
}

/// Returns whether `scope` contains all of `part` and more.
fn is_wider(scope: &Scope, part: &Scope) -> bool {
    let contains = match scope.what {
        DagScope::All => match scope.depth {
            None => part.path.starts_with(&scope.path),
            Some(depth) => part.path == scope.path && part.depth.is_some_and(|part| part <= depth),
        },
        DagScope::Entity => {
            let is_part_of_file =
                part.bytes.is_some_and(|part| scope.bytes.is_none_or(|all| all.contains(&part)));
            is_part_of_file && scope.path == part.path
        }
        DagScope::Block => false,
    };
    contains && scope != part
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(path: &str, what: DagScope) -> Scope {
        Scope::new(path.split_terminator('/').map(str::to_owned).collect(), what)
    }

    #[test]
    fn retrievals_wait_only_for_overlapping_scopes() {
        let all = DagScope::All;
        // The locked scope, its resolved path segments, the requested scope, whether it must wait, and whether the
        // lock is wider.
        let table = [
            (scope("", all), 0, scope("", all), Some(false)),
            (scope("", all), 0, scope("a/b", all), Some(true)),
            (scope("", all), 0, scope("", DagScope::Entity), Some(true)),
            (scope("a", all), 1, scope("", all), Some(false)),
            (scope("a", all), 1, scope("", DagScope::Entity), None),
            (scope("a", all), 0, scope("b", all), Some(false)),
            (scope("a", all), 1, scope("b", all), None),
            (scope("d/a", all), 1, scope("d/b", all), Some(false)),
            (scope("d/a", all), 2, scope("d/b", all), None),
            (scope("d/a", all), 1, scope("b", all), None),
            (scope("a", DagScope::Entity), 1, scope("a", DagScope::Entity), Some(false)),
            (scope("a", DagScope::Entity), 1, scope("a", all), Some(false)),
        ];
        let table = table.into_iter().chain([
            (scope("", all).with_depth(Some(2)), 0, scope("", all).with_depth(Some(1)), Some(true)),
            (scope("", all).with_depth(Some(2)), 0, scope("", all), Some(false)),
            (scope("", all), 0, scope("a", all).with_depth(Some(0)), Some(true)),
        ]);
        for (locked, crossed, wanted, expected) in table {
            let mut locks = ScopeLocks::default();
            let first = locks.add(Cid::default(), locked.clone(), CancellationToken::new());
            locks.record_progress(first, crossed, ByteCount::MIB);
            let ahead = locks.earlier_retrievals(&Cid::default(), &wanted, u64::MAX, &HashSet::new());
            let expected =
                expected.map(|are_wider| EarlierRetrievals { received: ByteCount::MIB, are_wider });
            assert_eq!(ahead, expected, "{locked:?} at {crossed}, then {wanted:?}");
        }
    }

    #[test]
    fn a_part_of_a_file_waits_only_for_the_same_bytes() {
        let part = |bytes: &str| scope("a", DagScope::Entity).with_bytes(Some(bytes.parse().unwrap()));
        let whole = scope("a", DagScope::Entity);
        for (locked, wanted, expected) in [
            (whole.clone(), part("5:*"), Some(true)),
            (part("0:*"), part("5:*"), Some(true)),
            (part("5:*"), part("0:*"), Some(false)),
            (part("5:*"), whole, Some(false)),
            (part("5:*"), part("5:*"), Some(false)),
            (part("0:4"), part("5:*"), None),
        ] {
            let mut locks = ScopeLocks::default();
            locks.add(Cid::default(), locked.clone(), CancellationToken::new());
            let ahead = locks.earlier_retrievals(&Cid::default(), &wanted, u64::MAX, &HashSet::new());
            assert_eq!(ahead.map(|ahead| ahead.are_wider), expected, "{locked:?}, then {wanted:?}");
        }
    }

    #[test]
    fn later_locks_wait_until_an_earlier_one_is_released() {
        let (mut locks, root) = (ScopeLocks::default(), Cid::default());
        let (all, part) = (scope("", DagScope::All), scope("a", DagScope::All));
        let yields = CancellationToken::new();
        let first = locks.add(root, all.clone(), yields.clone());
        let second = locks.add(root, part.clone(), CancellationToken::new());
        let none = HashSet::new();
        assert_eq!(locks.earlier_retrievals(&root, &all, first, &none), None);
        assert!(locks.earlier_retrievals(&root, &part, second, &none).is_some());
        locks.ask_to_yield(&root, &all, second);
        assert!(!yields.is_cancelled(), "an equal scope has no reason to go first");
        locks.ask_to_yield(&root, &part, second);
        assert!(yields.is_cancelled());
        locks.unlock(first);
        assert_eq!(locks.earlier_retrievals(&root, &part, second, &none), None);
        assert!(locks.record_progress(second, 1, ByteCount::ZERO));
        assert!(!locks.record_progress(second, 1, ByteCount::MIB));
    }

    #[test]
    fn open_ended_deals_yield_to_other_retrievals_of_the_root() {
        let cid = |byte: u8| *pop_dag::Block::of(pop_dag::Codec::Raw, vec![byte].into()).cid();
        let (mut locks, yields) = (ScopeLocks::default(), CancellationToken::new());
        let first = locks.add(cid(1), scope("a", DagScope::All), yields.clone());
        let second = locks.add(cid(1), scope("b", DagScope::All), CancellationToken::new());
        assert!(!locks.interrupt_open_ended(&cid(1), second));
        locks.set_open_ended(first);
        assert!(!locks.interrupt_open_ended(&cid(1), first), "a retrieval does not wait for itself");
        assert!(!locks.interrupt_open_ended(&cid(2), second), "other roots go on");
        assert!(!yields.is_cancelled());
        assert!(locks.interrupt_open_ended(&cid(1), second));
        assert!(yields.is_cancelled());
        locks.unlock(first);
        assert!(!locks.interrupt_open_ended(&cid(1), second));
    }

    #[test]
    fn a_block_is_requested_by_one_retrieval_at_a_time() {
        let cid = |byte: u8| *pop_dag::Block::of(pop_dag::Codec::Raw, vec![byte].into()).cid();
        let blocks = |bytes: &[u8]| Arc::new(bytes.iter().map(|byte| cid(*byte)).collect::<HashSet<_>>());
        let mut locks = ScopeLocks::default();
        let mut lock = |root| locks.add(cid(root), scope("", DagScope::All), CancellationToken::new());
        let (first, second) = (lock(101), lock(102));
        assert!(locks.start_buying(second, &blocks(&[1, 2])));
        assert!(!locks.start_buying(first, &blocks(&[2, 3])), "the later lock has ordered one of them");
        let ahead = |locks: &ScopeLocks| {
            locks.earlier_retrievals(&cid(101), &scope("", DagScope::All), first, &blocks(&[2, 3])).is_some()
        };
        assert!(ahead(&locks));
        assert!(locks.start_buying(first, &blocks(&[3, 4])));
        locks.unlock(second);
        assert!(!ahead(&locks));
        assert!(locks.start_buying(first, &blocks(&[2, 3])));
    }
}
