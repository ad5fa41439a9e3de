//! The spending limit for 24 hours, which all deals share.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use pop_task::unix_seconds;
use pop_units::AttoFil;
use pop_wallet::Hour;

use crate::shared::TradeState;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// How much this node has paid in the last 24 hours, and how much is reserved for running deals.
pub(crate) struct DailySpending {
    spent: VecDeque<(Instant, AttoFil)>,
    reserved: AttoFil,
}

impl DailySpending {
    /// Creates the state from the amounts that were spent in each hour before the start.
    pub(crate) fn new(spent: BTreeMap<Hour, AttoFil>) -> Self {
        let spent = spent.into_iter().map(|(hour, amount)| (end_of_hour(hour), amount)).collect();
        Self { spent, reserved: AttoFil::ZERO }
    }

    /// Returns how much of the daily spending `limit` is left.
    fn remaining(&mut self, limit: AttoFil, now: Instant) -> AttoFil {
        while self.spent.front().is_some_and(|(at, _)| now.saturating_duration_since(*at) >= DAY) {
            self.spent.pop_front();
        }
        let spent = AttoFil::checked_sum(self.spent.iter().map(|(_, amount)| *amount));
        let used = spent.and_then(|spent| spent.checked_add(self.reserved));
        used.map_or(AttoFil::ZERO, |used| limit.saturating_sub(used))
    }
}

/// A part of the daily spending limit that is reserved for a deal. The tasks that send deposits and sign vouchers also
/// have handles, so that the reservation exists until the last payment has been counted.
pub(crate) struct SpendingReservation {
    shared: Arc<TradeState>,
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

impl TradeState {
    /// Reserves `cost` and up to `max_fees` of the spending limit for 24 hours, so that concurrent deals cannot exceed
    /// the limit together. When the last handle is dropped, the unpaid part is released.
    ///
    /// # Errors
    /// The unused part of the limit, if it is less than `cost`.
    pub(crate) fn reserve_spending(
        self: &Arc<Self>,
        cost: AttoFil,
        max_fees: AttoFil,
        now: Instant,
    ) -> Result<Arc<SpendingReservation>, AttoFil> {
        let raised_fees = self.payments.take_raised_fees();
        let (reserved, max_fees) = match self.policy.max_spend_per_day {
            None => (AttoFil::ZERO, max_fees),
            Some(limit) => {
                let spending = &mut self.tables().spending;
                if !raised_fees.is_zero() {
                    spending.spent.push_back((now, raised_fees));
                }
                let left = spending.remaining(limit, now);
                if cost > left {
                    return Err(left);
                }
                let max_fees = max_fees.min(left.saturating_sub(cost));
                let reserved = cost.checked_add(max_fees).map_err(|_| left)?;
                spending.reserved = spending.reserved.checked_add(reserved).map_err(|_| left)?;
                (reserved, max_fees)
            }
        };
        let amounts = SpendingAmounts { reserved, paid: AttoFil::ZERO, fees: AttoFil::ZERO, max_fees };
        Ok(Arc::new(SpendingReservation { shared: Arc::clone(self), amounts: Mutex::new(amounts) }))
    }
}

impl SpendingReservation {
    /// Returns the amount that is reserved for fees.
    pub(crate) fn max_fees(&self) -> AttoFil {
        self.lock_amounts().max_fees
    }

    /// Counts a payment of the deal as spent.
    pub(crate) fn record_payment(&self, amount: AttoFil) {
        let mut amounts = self.lock_amounts();
        amounts.paid = amounts.paid.checked_add(amount).unwrap_or(AttoFil::new(u128::MAX));
    }

    /// Counts a fee for a deposit as spent.
    ///
    /// # Errors
    /// The amount reserved for fees, if it does not cover this fee.
    pub(crate) fn record_fee(&self, fee: AttoFil) -> Result<(), AttoFil> {
        let mut amounts = self.lock_amounts();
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
        let mut amounts = self.lock_amounts();
        amounts.fees = amounts.fees.checked_add(raised).unwrap_or(AttoFil::new(u128::MAX));
        amounts.paid = amounts.paid.checked_add(raised).unwrap_or(AttoFil::new(u128::MAX));
    }

    /// Returns the total fees that were paid for the deal.
    pub(crate) fn paid_fees(&self) -> AttoFil {
        self.lock_amounts().fees
    }

    /// Releases the amount that was reserved for fees and was not needed.
    pub(crate) fn release_unused_fees(&self) {
        let mut tables = self.shared.tables();
        let mut amounts = self.lock_amounts();
        let unused = amounts.max_fees.saturating_sub(amounts.fees).min(amounts.reserved);
        amounts.max_fees = amounts.fees;
        amounts.reserved = amounts.reserved.saturating_sub(unused);
        tables.spending.reserved = tables.spending.reserved.saturating_sub(unused);
    }

    /// Locks the amounts.
    fn lock_amounts(&self) -> MutexGuard<'_, SpendingAmounts> {
        self.amounts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for SpendingReservation {
    fn drop(&mut self) {
        let SpendingAmounts { reserved, paid, .. } = *self.lock_amounts();
        if self.shared.policy.max_spend_per_day.is_none() {
            return;
        }
        let spending = &mut self.shared.tables().spending;
        spending.reserved = spending.reserved.saturating_sub(reserved);
        if !paid.is_zero() {
            spending.spent.push_back((Instant::now(), paid));
        }
    }
}

/// Returns the time at which a past hour ended, or the current time if that was before the system started.
fn end_of_hour(hour: Hour) -> Instant {
    let ago = Duration::from_secs(unix_seconds().saturating_sub(hour.end()));
    let now = Instant::now();
    now.checked_sub(ago).unwrap_or(now)
}
