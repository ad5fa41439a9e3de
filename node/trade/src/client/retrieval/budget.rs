//! What a retrieval may spend, and what it reserves for a deal.

use std::sync::Arc;

use pop_exchange::deal::{MAX_UNPAID, MissingBlocks, TransferError};
use pop_retrieval::DEFAULT_BUDGET;
use pop_store::Reservation;
use pop_units::{AttoFil, ByteCount};
use pop_wire::DealId;
use pop_wire::offer::SignedOffer;
use pop_wire::transfer::{DealPayer, Wanted};

use super::join::LEVELS;
use super::payment::PaymentPlan;
use super::{RESERVE_STEP, RunningRetrieval};
use crate::client::deal::DealTotals;
use crate::payments::PaymentError;
use crate::payments::lane::LaneGuard;
use crate::payments::spending::SpendingReservation;
use crate::shared::error::DealError;

impl RunningRetrieval<'_> {
    /// Reserves a payment channel lane for a deal, and signs the deal as its payer. Returns `None` if the content is
    /// free.
    ///
    /// After a crash, a provider can count content as unpaid that was paid for, or that never arrived. It then needs a
    /// deposit that would cover this too, but is not paid from it.
    pub(super) async fn reserve_lane(
        &self,
        signed: &SignedOffer,
        deal: DealId,
        need: AttoFil,
        spending: &Arc<SpendingReservation>,
    ) -> Result<Option<(LaneGuard<'_>, DealPayer)>, DealError> {
        let (Some(payee), false) = (signed.offer.payee, signed.offer.price.is_free()) else {
            return Ok(None);
        };
        let total = need.checked_add(self.later_cost());
        let deposit = match self.covers_unpaid {
            true => total.and_then(|total| signed.offer.price.cost_of(MAX_UNPAID)?.checked_add(total)),
            false => total,
        };
        let deposit = deposit.map_err(TransferError::from)?;
        let lane = LaneGuard::reserve_lane(self.shared, payee, deal, deposit, spending).await?;
        // The fee may have been raised while the chain did not execute the deposit, which remains for the next time.
        self.remaining_budget(need.checked_add(spending.paid_fees()).unwrap_or(need))?;
        let payer = lane.sign_deal(signed).await?;
        Ok(Some((lane, payer)))
    }

    /// Returns the expected price of the content that this provider sends in later deals. A deposit covers it too.
    fn later_cost(&self) -> AttoFil {
        self.portion.as_ref().map_or(AttoFil::ZERO, |portion| portion.later_cost)
    }

    /// Reserves disk space for the missing blocks. The size in the offer may be wrong, so before blocks arrive, only up
    /// to [`RESERVE_STEP`] of other content is evicted. Returns `None` if several providers send the content, because
    /// space for all of it was reserved before.
    pub(super) async fn reserve_space(&self, size: ByteCount) -> Result<Option<Reservation>, DealError> {
        if self.portion.is_some() {
            return Ok(None);
        }
        let (store, staging, root) = (self.store.clone(), self.staging.clone(), self.request.root);
        let reserved = self.shared.pool.run(move || {
            let space = store.reserve_in_steps(&root, size, RESERVE_STEP)?;
            staging.use_reservation(&space);
            Ok(Some(space))
        });
        reserved.await?
    }

    /// Reserves money for a deal until it has ended, so that concurrent deals together cannot exceed the limit for a
    /// day.
    pub(super) fn reserve_spending(&self, plan: &PaymentPlan) -> Result<Arc<SpendingReservation>, DealError> {
        let spending = plan.reserve_spending(self.shared)?;
        if let Some(portion) = &self.portion {
            portion.set_spending(&spending);
        }
        Ok(spending)
    }

    /// Returns the amount that this retrieval may still spend. Fails if it does not cover `cost`.
    pub(super) fn remaining_budget(&self, cost: AttoFil) -> Result<AttoFil, DealError> {
        let (budget, of) = self.spending_limit();
        if cost > budget {
            return Err(DealError::TooExpensive { cost, budget, of });
        }
        Ok(budget)
    }

    /// Returns the amount that this retrieval may still spend, and the name of this limit for errors.
    pub(super) fn spending_limit(&self) -> (AttoFil, &'static str) {
        let (whole, of) = match self.request.max_spend {
            Some(most) => (most, "of --max-spend"),
            None => (DEFAULT_BUDGET, "without --max-spend"),
        };
        (whole.saturating_sub(self.bought.spent), of)
    }

    /// Returns the maximum fees for a deal that costs `cost`, so that the fees of a retrieval do not exceed the price of
    /// its content.
    pub(super) fn max_fees(&self, cost: AttoFil) -> AttoFil {
        let DealTotals { spent, fees, .. } = self.bought;
        let amounts = [spent.saturating_sub(fees), cost, self.later_cost()];
        AttoFil::checked_sum(amounts).unwrap_or(cost).saturating_sub(fees)
    }

    /// Adds the price of the content to an error about a fee.
    pub(super) fn add_price_to_error(&self, error: DealError, cost: AttoFil, max_fees: AttoFil) -> DealError {
        let DealError::Payments(PaymentError::Fee { payee, fee, max }) = error else { return error };
        if fee > max_fees {
            return DealError::Fee { payee, fee, cost };
        }
        let (whole, of) = self.spending_limit();
        let today = cost.checked_add(max).unwrap_or(cost);
        let (budget, of) = if today < whole { (today, "for today") } else { (whole, of) };
        DealError::TooExpensive { cost: cost.checked_add(fee).unwrap_or(fee), budget, of }
    }

    /// Returns the maximum rounding difference if the content is bought in several deals, each of which rounds up.
    /// Without this reserve, the payment channel might have to be topped up.
    pub(super) fn rounding_reserve(&self, missing: &MissingBlocks) -> AttoFil {
        match missing.held.wanted {
            _ if self.portion.is_some() => AttoFil::ZERO,
            Wanted::ListedBlocks => AttoFil::new(u128::from(LEVELS.saturating_sub(self.levels))),
            Wanted::All | Wanted::Listed => AttoFil::ZERO,
        }
    }
}
