//! Leases: the copies that this node has promised to keep for publishers, and the space that each publisher may use.
//!
//! Times are durations since a fixed point, as in the monitor of copies.

use std::collections::BTreeMap;
use std::time::Duration;

use libp2p_identity::PeerId;
use pop_dag::Cid;
use pop_units::ByteCount;
use serde::{Deserialize, Serialize};

use crate::wire::dispatch::LeaseTerms;

/// The maximum number of leases.
const MAX_LEASES: usize = 1 << 16;
/// The number of leases from which strangers get no further one.
const MAX_STRANGER_LEASES: usize = 1 << 13;

/// The relation of a publisher to the holder, which decides its default allowance. Leases of lower ones end first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    /// Any other peer. All strangers share one allowance.
    Stranger,
    /// A node that the owner has named.
    Named,
    /// A member of the cluster.
    Member,
}

/// The promise to keep a root for a publisher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The node for which the root is kept.
    pub publisher: PeerId,
    /// The root.
    pub root: Cid,
    /// The terms on which the root is passed on.
    pub terms: LeaseTerms,
    /// When the lease ends, unless a proof renews it.
    pub end: Duration,
    /// The standing of the publisher at the last renewal.
    pub standing: Standing,
    /// Whether the holder has taken it as a follower. It then does not expire while the holder follows the publisher.
    pub is_followed: bool,
}

impl Lease {
    /// How long a lease lasts after a proof. That is as long as a publisher remembers an unreachable holder.
    pub const LIFETIME: Duration = Duration::from_secs(30 * 24 * 3600);
}

/// The space that the owner has given to one publisher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowance {
    /// The allowance that the owner has set. It has precedence.
    pub set: Option<ByteCount>,
    /// The space of all follows of the publisher.
    pub followed: Option<ByteCount>,
}

/// The reason why a node takes no further lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseRefusal {
    /// The missing bytes exceed the allowance.
    #[error("the copy exceeds the allowance of its publisher, of which {left} is left")]
    NoRoom {
        /// The unused part of the allowance.
        left: ByteCount,
    },
    /// The table of leases is full.
    #[error("the holder has too many leases")]
    TooMany,
}

/// The leases of one publisher, and the space that they use.
#[derive(Debug)]
struct Account {
    standing: Standing,
    leases: BTreeMap<Cid, Lease>,
    /// The size of the blocks of all leases, each counted once. It is an upper bound unless `is_exact`.
    used: ByteCount,
    is_exact: bool,
    /// The space for copies that are arriving.
    reserved: ByteCount,
}

/// The state machine that decides which leases a node takes, and which it must end.
#[derive(Debug, Default)]
pub struct LeaseBook {
    capacity: ByteCount,
    pinned: ByteCount,
    strangers: Option<ByteCount>,
    allowances: BTreeMap<PeerId, Allowance>,
    accounts: BTreeMap<PeerId, Account>,
}

impl LeaseBook {
    /// Sets the capacity of the store, and the size of the owner's pins, to which strangers give way.
    pub const fn set_space(&mut self, capacity: ByteCount, pinned: ByteCount) {
        self.capacity = capacity;
        self.pinned = pinned;
    }

    /// Sets the allowance that strangers share. By default, it is a quarter of the capacity.
    pub const fn set_stranger_allowance(&mut self, size: Option<ByteCount>) {
        self.strangers = size;
    }

    /// Returns the allowance that strangers share.
    pub fn stranger_allowance(&self) -> ByteCount {
        self.strangers.unwrap_or(ByteCount::new(self.capacity.get() / 4))
    }

    /// Sets the space that the owner has given to a publisher.
    pub fn set_allowance(&mut self, publisher: PeerId, allowance: Allowance) {
        if allowance == Allowance::default() {
            self.allowances.remove(&publisher);
        } else {
            self.allowances.insert(publisher, allowance);
        }
    }

    /// Returns the allowance of a publisher: its own, or the default for its standing. Follows add to that, except that a
    /// followed stranger has only their space.
    pub fn allowance(&self, publisher: &PeerId, standing: Standing) -> ByteCount {
        let Allowance { set, followed } = self.allowances.get(publisher).copied().unwrap_or_default();
        set.unwrap_or_else(|| match standing {
            Standing::Stranger => followed.unwrap_or_else(|| self.stranger_allowance()),
            Standing::Named => {
                ByteCount::new(self.capacity.get() / 2).saturating_add(followed.unwrap_or_default())
            }
            Standing::Member => self.total(),
        })
    }

    /// Returns whether a publisher has no allowance of its own, but shares that of strangers.
    pub fn is_shared(&self, publisher: &PeerId, standing: Standing) -> bool {
        standing == Standing::Stranger && !self.allowances.contains_key(publisher)
    }

    /// Returns how many more bytes a publisher may store.
    pub fn room(&self, publisher: &PeerId, standing: Standing) -> ByteCount {
        let taken = |account: &Account| account.used.saturating_add(account.reserved);
        let own = self.accounts.get(publisher).map_or(ByteCount::ZERO, taken);
        self.limit(publisher, standing, taken).saturating_sub(own)
    }

    /// Reserves room for a copy of `claimed` bytes, and returns how many may be fetched. A publisher with leases may get less,
    /// because the copy can share blocks with those. Each success must be followed by [`Self::release`].
    ///
    /// # Errors
    /// The copy cannot fit.
    pub fn reserve(
        &mut self,
        publisher: PeerId,
        standing: Standing,
        claimed: ByteCount,
    ) -> Result<ByteCount, LeaseRefusal> {
        self.check_count(&publisher, standing)?;
        let left = self.room(&publisher, standing);
        let used = self.used(&publisher);
        if left.is_zero() || claimed.saturating_sub(used) > left {
            return Err(LeaseRefusal::NoRoom { left });
        }
        let account = self.account(publisher, standing);
        let reserved = claimed.min(left);
        account.reserved = account.reserved.saturating_add(reserved);
        Ok(reserved)
    }

    /// Releases the room of a copy that has arrived or failed.
    pub fn release(&mut self, publisher: &PeerId, reserved: ByteCount) {
        if let Some(account) = self.accounts.get_mut(publisher) {
            account.reserved = account.reserved.saturating_sub(reserved);
        }
        self.close_if_empty(publisher);
    }

    /// Checks that a publisher may get a further lease, with which all of its leases have `used` bytes.
    ///
    /// # Errors
    /// The lease does not fit.
    pub fn check(&self, publisher: &PeerId, standing: Standing, used: ByteCount) -> Result<(), LeaseRefusal> {
        self.check_count(publisher, standing)?;
        let limit = self.limit(publisher, standing, |account| account.used);
        if used > limit {
            return Err(LeaseRefusal::NoRoom { left: limit.saturating_sub(self.used(publisher)) });
        }
        Ok(())
    }

    /// Adds a lease for a root of `size` bytes, or renews it. A new one counts in full until [`Self::set_used`].
    pub fn insert(&mut self, lease: Lease, size: ByteCount) {
        let account = self.account(lease.publisher, lease.standing);
        account.standing = lease.standing;
        if account.leases.insert(lease.root, lease).is_none() {
            account.used = account.used.saturating_add(size);
            account.is_exact = account.leases.len() == 1;
        }
    }

    /// Removes a lease. Its bytes count until [`Self::set_used`], unless it was the last of its publisher.
    pub fn remove(&mut self, publisher: &PeerId, root: &Cid) -> Option<Lease> {
        let account = self.accounts.get_mut(publisher)?;
        let lease = account.leases.remove(root)?;
        account.is_exact = account.leases.is_empty();
        if account.is_exact {
            account.used = ByteCount::ZERO;
        }
        self.close_if_empty(publisher);
        Some(lease)
    }

    /// Returns the publishers whose bytes must be counted, for [`Self::set_used`].
    pub fn uncounted(&self) -> Vec<PeerId> {
        self.accounts.iter().filter(|(_, account)| !account.is_exact).map(|(peer, _)| *peer).collect()
    }

    /// Records the size of the blocks of all leases of a publisher, each counted once.
    pub fn set_used(&mut self, publisher: &PeerId, used: ByteCount) {
        if let Some(account) = self.accounts.get_mut(publisher) {
            account.used = used;
            account.is_exact = true;
        }
    }

    /// Returns the bytes that count against the allowance of a publisher.
    pub fn used(&self, publisher: &PeerId) -> ByteCount {
        self.accounts.get(publisher).map_or(ByteCount::ZERO, |account| account.used)
    }

    /// Returns the lease of a publisher for a root.
    pub fn get(&self, publisher: &PeerId, root: &Cid) -> Option<Lease> {
        self.accounts.get(publisher)?.leases.get(root).copied()
    }

    /// Returns all leases, ordered by their publishers.
    pub fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.accounts.values().flat_map(|account| account.leases.values())
    }

    /// Returns the roots of the leases of a publisher.
    pub fn roots_of(&self, publisher: &PeerId) -> Vec<Cid> {
        self.accounts.get(publisher).into_iter().flat_map(|account| account.leases.keys().copied()).collect()
    }

    /// Returns the leases for a root.
    pub fn leases_of(&self, root: &Cid) -> Vec<Lease> {
        self.accounts.values().filter_map(|account| account.leases.get(root).copied()).collect()
    }

    /// Returns the leases whose time is over.
    pub fn expired(&self, now: Duration) -> Vec<Lease> {
        let is_followed = |lease: &Lease| {
            lease.is_followed
                && self.allowances.get(&lease.publisher).is_some_and(|own| own.followed.is_some())
        };
        self.leases().filter(|lease| lease.end <= now && !is_followed(lease)).copied().collect()
    }

    /// Returns the next lease that must end because an allowance or the capacity is exceeded: the one that was renewed longest
    /// ago, of the publisher with the lowest standing and the most bytes. It is certain only if no publisher is uncounted.
    pub fn excess(&self) -> Option<Lease> {
        let (shared, others) = self.sums(None, |account| account.used);
        let is_over = |(peer, account): &(&PeerId, &Account)| {
            if self.is_shared(peer, account.standing) {
                shared > self.shared_limit(others)
            } else {
                account.used > self.allowance(peer, account.standing)
            }
        };
        let rank = |(_, account): &(&PeerId, &Account)| (account.standing, std::cmp::Reverse(account.used));
        let with_leases = || self.accounts.iter().filter(|(_, account)| !account.leases.is_empty());
        let (_, account) = with_leases()
            .filter(is_over)
            .min_by_key(rank)
            .or_else(|| with_leases().filter(|_| others > self.total()).min_by_key(rank))?;
        account.leases.values().min_by_key(|lease| lease.end).copied()
    }

    /// Returns the space for all leases. The rest of the capacity is for the overhead of the store and for the owner.
    const fn total(&self) -> ByteCount {
        ByteCount::new(self.capacity.get() / 8 * 7)
    }

    /// Returns the space for all strangers while other publishers have `others` bytes.
    fn shared_limit(&self, others: ByteCount) -> ByteCount {
        self.stranger_allowance().min(self.total().saturating_sub(self.pinned).saturating_sub(others))
    }

    /// Returns how many bytes a publisher may have beside the `size` of each other one. Strangers count only for strangers.
    fn limit(
        &self,
        publisher: &PeerId,
        standing: Standing,
        size: impl Fn(&Account) -> ByteCount,
    ) -> ByteCount {
        let (shared, others) = self.sums(Some(publisher), size);
        if self.is_shared(publisher, standing) {
            self.shared_limit(others).saturating_sub(shared)
        } else {
            self.allowance(publisher, standing).min(self.total().saturating_sub(others))
        }
    }

    /// Returns the total `size` of the publishers that share an allowance, and that of the others.
    fn sums(&self, except: Option<&PeerId>, size: impl Fn(&Account) -> ByteCount) -> (ByteCount, ByteCount) {
        let mut shared = ByteCount::ZERO;
        let mut others = ByteCount::ZERO;
        for (peer, account) in self.accounts.iter().filter(|(peer, _)| Some(*peer) != except) {
            let sum = if self.is_shared(peer, account.standing) { &mut shared } else { &mut others };
            *sum = sum.saturating_add(size(account));
        }
        (shared, others)
    }

    fn check_count(&self, publisher: &PeerId, standing: Standing) -> Result<(), LeaseRefusal> {
        let most = if self.is_shared(publisher, standing) { MAX_STRANGER_LEASES } else { MAX_LEASES };
        let count: usize = self.accounts.values().map(|account| account.leases.len()).sum();
        if count < most { Ok(()) } else { Err(LeaseRefusal::TooMany) }
    }

    fn account(&mut self, publisher: PeerId, standing: Standing) -> &mut Account {
        self.accounts.entry(publisher).or_insert_with(|| Account {
            standing,
            leases: BTreeMap::new(),
            used: ByteCount::ZERO,
            is_exact: true,
            reserved: ByteCount::ZERO,
        })
    }

    fn close_if_empty(&mut self, publisher: &PeerId) {
        if self.accounts.get(publisher).is_some_and(|own| own.leases.is_empty() && own.reserved.is_zero()) {
            self.accounts.remove(publisher);
        }
    }
}

#[cfg(test)]
mod search;
#[cfg(test)]
mod tests;
