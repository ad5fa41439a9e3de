//! The spending limit for 24 hours, which all deals share.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use pop_task::unix_seconds;
use pop_units::AttoFil;
use pop_wallet::Hour;

use super::Result;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The spending limit for 24 hours, and its use.
pub(crate) struct DailySpending {
    pub(crate) limit: Mutex<Option<AttoFil>>,
    usage: Mutex<SpendingUsage>,
}

/// How much this node has paid in the last 24 hours, and how much is reserved for running deals.
struct SpendingUsage {
    spent: VecDeque<(Instant, AttoFil)>,
    reserved: AttoFil,
}

impl DailySpending {
    /// Creates the state from the limit, and the amounts that were spent in each hour before the start.
    pub(crate) fn new(limit: Option<AttoFil>, spent: BTreeMap<Hour, AttoFil>) -> Arc<Self> {
        let spent = spent.into_iter().map(|(hour, amount)| (end_of_hour(hour), amount)).collect();
        Arc::new(Self {
            limit: Mutex::new(limit),
            usage: Mutex::new(SpendingUsage { spent, reserved: AttoFil::ZERO }),
        })
    }

    /// Reserves `cost` and up to `max_fees`, or returns the unused part of the limit if it is less than `cost`.
    pub(super) fn reserve(
        self: &Arc<Self>,
        cost: AttoFil,
        mut max_fees: AttoFil,
        now: Instant,
    ) -> Result<Arc<SpendingReservation>, AttoFil> {
        let mut reserved = AttoFil::ZERO;
        if let Some(limit) = *self.limit.lock() {
            let mut usage = self.usage.lock();
            let left = usage.remaining(limit, now);
            max_fees = max_fees.min(left.checked_sub(cost).map_err(|_| left)?);
            reserved = cost.checked_add(max_fees).map_err(|_| left)?;
            usage.reserved = usage.reserved.checked_add(reserved).map_err(|_| left)?;
        }
        let amounts = SpendingAmounts { reserved, paid: AttoFil::ZERO, fees: AttoFil::ZERO, max_fees };
        Ok(Arc::new(SpendingReservation { daily: Arc::clone(self), amounts: Mutex::new(amounts) }))
    }

    /// Releases `reserved` and counts `paid` as spent in one step, so that no other deal can reserve what was paid.
    pub(super) fn end_reservation(&self, reserved: AttoFil, paid: AttoFil, now: Instant) {
        let mut usage = self.usage.lock();
        usage.reserved = usage.reserved.saturating_sub(reserved);
        // Also without a limit, because one can be set later.
        if !paid.is_zero() {
            usage.expire(now);
            usage.spent.push_back((now, paid));
        }
    }
}

impl SpendingUsage {
    /// Forgets the payments that are older than a day.
    fn expire(&mut self, now: Instant) {
        while self.spent.front().is_some_and(|(at, _)| now.saturating_duration_since(*at) >= DAY) {
            self.spent.pop_front();
        }
    }

    /// Returns how much of the daily spending `limit` is left.
    fn remaining(&mut self, limit: AttoFil, now: Instant) -> AttoFil {
        self.expire(now);
        let spent = AttoFil::checked_sum(self.spent.iter().map(|(_, amount)| *amount));
        let used = spent.and_then(|spent| spent.checked_add(self.reserved));
        used.map_or(AttoFil::ZERO, |used| limit.saturating_sub(used))
    }
}

/// A part of the daily spending limit that is reserved for a deal. The tasks that send deposits and sign vouchers also
/// have handles, so that the reservation exists until the last payment has been counted.
pub(crate) struct SpendingReservation {
    daily: Arc<DailySpending>,
    amounts: Mutex<SpendingAmounts>,
}

/// The reserved and the paid amounts of a [`SpendingReservation`].
#[derive(Clone, Copy)]
struct SpendingAmounts {
    /// The reserved part of the limit, or zero without a limit.
    reserved: AttoFil,
    /// The amount paid, including fees.
    paid: AttoFil,
    fees: AttoFil,
    max_fees: AttoFil,
}

impl SpendingReservation {
    /// Returns the amount that is reserved for fees.
    pub(crate) fn max_fees(&self) -> AttoFil {
        self.amounts.lock().max_fees
    }

    /// Counts a payment of the deal as spent.
    pub(crate) fn record_payment(&self, amount: AttoFil) {
        let mut amounts = self.amounts.lock();
        amounts.paid = amounts.paid.checked_add(amount).unwrap_or(AttoFil::new(u128::MAX));
    }

    /// Counts a fee for a deposit as spent.
    ///
    /// # Errors
    /// The amount reserved for fees, if it does not cover this fee.
    pub(crate) fn record_fee(&self, fee: AttoFil) -> Result<(), AttoFil> {
        let mut amounts = self.amounts.lock();
        let left = amounts.max_fees.saturating_sub(amounts.fees);
        let (fees, paid) = (amounts.fees.checked_add(fee), amounts.paid.checked_add(fee));
        match (fees, paid) {
            (Ok(fees), Ok(paid)) if fee <= left => {
                (amounts.fees, amounts.paid) = (fees, paid);
                Ok(())
            }
            _ => Err(left),
        }
    }

    /// Records fees that were raised because the chain did not execute a deposit. They can exceed the reserved amount.
    pub(crate) fn record_raised_fees(&self, raised: AttoFil) {
        let mut amounts = self.amounts.lock();
        amounts.fees = amounts.fees.checked_add(raised).unwrap_or(AttoFil::new(u128::MAX));
        amounts.paid = amounts.paid.checked_add(raised).unwrap_or(AttoFil::new(u128::MAX));
    }

    /// Returns the total fees that were paid for the deal.
    pub(crate) fn paid_fees(&self) -> AttoFil {
        self.amounts.lock().fees
    }

    /// Releases the amount that was reserved for fees and was not needed.
    pub(crate) fn release_unused_fees(&self) {
        let mut amounts = self.amounts.lock();
        let unused = amounts.max_fees.saturating_sub(amounts.fees).min(amounts.reserved);
        amounts.max_fees = amounts.fees;
        amounts.reserved = amounts.reserved.saturating_sub(unused);
        self.daily.end_reservation(unused, AttoFil::ZERO, Instant::now());
    }
}

impl Drop for SpendingReservation {
    fn drop(&mut self) {
        let SpendingAmounts { reserved, paid, .. } = *self.amounts.lock();
        self.daily.end_reservation(reserved, paid, Instant::now());
    }
}

/// Returns the time at which a past hour ended, or the current time if that was before the system started.
fn end_of_hour(hour: Hour) -> Instant {
    let ago = Duration::from_secs(unix_seconds().saturating_sub(hour.end()));
    let now = Instant::now();
    now.checked_sub(ago).unwrap_or(now)
}
