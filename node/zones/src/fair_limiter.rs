//! A limit that all zones share, and of which no zone can take everything.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// The part of the limit that each zone can use, whatever the others hold: one in this many permits.
const GUARANTEED_DIVISOR: usize = 64;

/// A limiter with a share for each zone: two thirds of what the other zones leave. A fixed share would let a few zones
/// with the same silent origin take all permits.
#[derive(Clone, Debug)]
pub(crate) struct FairLimiter(Arc<Mutex<HeldPermits>>);

#[derive(Debug, Default)]
struct HeldPermits {
    limit: usize,
    total: usize,
    by_zone: HashMap<u64, usize>,
}

/// A permit of a zone. Dropping it releases it.
#[derive(Debug)]
pub(crate) struct FairPermit {
    limiter: FairLimiter,
    zone: u64,
    state: Mutex<PermitState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PermitState {
    Held,
    /// It does not count until it is resumed.
    Suspended,
    Released,
}

impl FairLimiter {
    pub(crate) fn new(limit: usize) -> Self {
        Self(Arc::new(Mutex::new(HeldPermits { limit, ..HeldPermits::default() })))
    }

    pub(crate) fn limit(&self) -> usize {
        self.0.lock().limit
    }

    pub(crate) fn set_limit(&self, limit: usize) {
        self.0.lock().limit = limit;
    }

    /// Returns a permit for the zone with this ID, unless it has its share.
    pub(crate) fn try_acquire(&self, zone: u64) -> Option<FairPermit> {
        let held = &mut *self.0.lock();
        let share = held.limit.saturating_sub(held.total).saturating_mul(2);
        let own = held.by_zone.entry(zone).or_default();
        if *own >= share && *own > held.limit / GUARANTEED_DIVISOR {
            return None;
        }
        *own += 1;
        held.total += 1;
        Some(FairPermit { limiter: self.clone(), zone, state: Mutex::new(PermitState::Held) })
    }
}

impl FairPermit {
    /// Lets others use the permit while its request waits for the client.
    pub(crate) fn suspend(&self) {
        self.change(PermitState::Suspended);
    }

    /// Counts a suspended permit again, also beyond the share, because its request cannot be refused any more.
    pub(crate) fn resume(&self) {
        self.change(PermitState::Held);
    }

    /// Releases the permit for good, although others may still refer to it.
    pub(crate) fn release(&self) {
        self.change(PermitState::Released);
    }

    fn change(&self, new: PermitState) {
        let mut state = self.state.lock();
        if *state == PermitState::Released || *state == new {
            return;
        }
        let old = std::mem::replace(&mut *state, new);
        let held = &mut *self.limiter.0.lock();
        if new == PermitState::Held {
            held.total += 1;
            *held.by_zone.entry(self.zone).or_default() += 1;
        } else if old == PermitState::Held {
            held.total -= 1;
            if let Some(own) = held.by_zone.remove(&self.zone).filter(|own| *own > 1) {
                held.by_zone.insert(self.zone, own - 1);
            }
        }
    }
}

impl Drop for FairPermit {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permit_counts_unless_it_is_suspended_or_released() {
        let limiter = FairLimiter::new(64);
        let permit = limiter.try_acquire(1).unwrap();
        let resume: fn(&FairPermit) = FairPermit::resume;
        let steps = [
            (resume, 1),
            (FairPermit::suspend, 0),
            (FairPermit::suspend, 0),
            (FairPermit::resume, 1),
            (FairPermit::suspend, 0),
            (FairPermit::release, 0),
            (FairPermit::resume, 0),
        ];
        for (step, total) in steps {
            step(&permit);
            assert_eq!(limiter.0.lock().total, total);
        }
        drop(permit);
        assert!(limiter.0.lock().by_zone.is_empty());
    }

    #[test]
    fn each_zone_gets_two_thirds_of_the_rest_and_never_nothing() {
        let limiter = FairLimiter::new(1536);
        let take_all = |zone| Vec::from_iter(std::iter::from_fn(|| limiter.try_acquire(zone)));
        let held: Vec<_> = (0..7).map(take_all).collect();
        assert_eq!(Vec::from_iter(held.iter().map(Vec::len)), [1024, 342, 114, 38, 25, 25, 25]);
        drop(held);
        assert_eq!(take_all(6).len(), 1024);
        assert!(limiter.0.lock().by_zone.is_empty());
    }
}
