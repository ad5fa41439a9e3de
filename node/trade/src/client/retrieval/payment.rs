//! The choice between a payment channel and payments through other nodes.

use std::sync::Arc;
use std::time::Instant;

use pop_interledger::{ForwardingPrice, UNIT};
use pop_units::{AttoFil, ByteCount};
use pop_wire::DealId;
use pop_wire::offer::{Offer, SignedOffer};
use pop_wire::transfer::DealPayer;

use super::RunningRetrieval;
use crate::payments::PaymentError;
use crate::payments::forwarding::{AcceptedPrice, ForwardedPayer, ROUNDING};
use crate::payments::lane::LaneGuard;
use crate::payments::spending::SpendingReservation;
use crate::shared::TradeState;
use crate::shared::error::DealError;

/// How a deal will be paid, and what it can cost.
pub(super) struct PaymentPlan {
    /// The price of the content, with the fees of other nodes if they forward the payments.
    cost: AttoFil,
    /// The most that can be paid for deposits into a payment channel.
    max_fees: AttoFil,
    /// Set if other nodes forward the payments.
    forwarding: Option<AcceptedPrice>,
    /// The error if other nodes would forward the payments, but for too much.
    too_expensive: Option<DealError>,
}

/// The payment channel lane or the forwarded payments that were reserved for a deal.
#[derive(Default)]
pub(super) struct ReservedPayment<'a> {
    /// The lane of a payment channel.
    pub(super) lane: Option<LaneGuard<'a>>,
    /// The payer with its signature for the provider, if there is a lane.
    pub(super) payer: Option<DealPayer>,
    /// Set if other nodes forward the payments.
    pub(super) forwarded: Option<Arc<ForwardedPayer>>,
}

impl PaymentPlan {
    /// Reserves the cost and the fees of the deal, so that they count for the spending limit of the day.
    pub(super) fn reserve_spending(
        &self,
        shared: &Arc<TradeState>,
    ) -> Result<Arc<SpendingReservation>, DealError> {
        let reserved = shared.reserve_spending(self.cost, self.max_fees, Instant::now());
        reserved.map_err(|budget| DealError::TooExpensive { cost: self.cost, budget, of: "for today" })
    }
}

impl RunningRetrieval<'_> {
    /// Decides how to pay `cost` for `size` bytes. `owed` is the part of it that is owed for earlier deals.
    ///
    /// A payment channel that has enough money is used first. Then come payments through other nodes, and last a deposit into
    /// a payment channel, which takes time and a fee.
    pub(super) fn plan_payment(
        &self,
        offer: &Offer,
        (size, cost, owed): (ByteCount, AttoFil, AttoFil),
        budget: AttoFil,
    ) -> PaymentPlan {
        let max_fees = self.max_fees(cost).min(budget.saturating_sub(cost));
        let mut plan = PaymentPlan { cost, max_fees, forwarding: None, too_expensive: None };
        // Debts of earlier deals are paid with vouchers.
        let Some(price) = self.forwarding_price(offer, size, cost).filter(|_| owed.is_zero()) else {
            return plan;
        };
        match self.remaining_budget(price.amount) {
            Ok(_) => {
                (plan.cost, plan.max_fees) = (price.amount, AttoFil::ZERO);
                let ForwardingPrice { amount: total, next_hop } = price;
                plan.forwarding = Some(AcceptedPrice { next_hop, content: cost, total });
            }
            Err(error) => plan.too_expensive = Some(error),
        }
        plan
    }

    /// Returns the total price if other nodes forward the payments for an offer. Returns `None` if there is no route below
    /// the maximum price, if the content is free, or if a payment channel to the provider already has enough money.
    fn forwarding_price(&self, offer: &Offer, size: ByteCount, cost: AttoFil) -> Option<ForwardingPrice> {
        let payee = offer.payee.as_ref().filter(|_| !offer.price.is_free())?;
        let interledger = self.shared.interledger.as_ref()?;
        let is_allowed = self.shared.tables().advances.is_allowed(&offer.provider, Instant::now());
        if !is_allowed || self.shared.payments.has_funded_channel(payee, cost) {
            return None;
        }
        let provider = interledger.address_of(offer.provider).ok()?;
        let price = interledger.price_of_payment(&provider, cost).ok()?;
        let highest = self.request.max_price.cost_of(size).ok()?.checked_add(UNIT).ok()?;
        let payments = u128::from(size.get() / ByteCount::MIB.get());
        let rounding = UNIT.get().checked_mul(payments)?.checked_mul(u128::from(ROUNDING))?;
        let amount = price.amount.checked_add(AttoFil::new(rounding)).ok()?;
        (price.amount <= highest).then_some(ForwardingPrice { amount, ..price })
    }

    /// Reserves a lane of a payment channel that can pay `need`, unless the content is free or other nodes forward the
    /// payments.
    pub(super) async fn reserve_payment(
        &self,
        signed: &SignedOffer,
        (deal, need): (DealId, AttoFil),
        plan: PaymentPlan,
        spending: &Arc<SpendingReservation>,
    ) -> Result<ReservedPayment<'_>, DealError> {
        if let Some((price, interledger)) = plan.forwarding.zip(self.shared.interledger.as_ref()) {
            let (shared, provider) = (self.shared, signed.offer.provider);
            self.progress.note("transfer", format!("paying {provider} through {}", price.next_hop));
            let payer = ForwardedPayer::new(shared, interledger, provider, price, spending);
            return Ok(ReservedPayment { forwarded: Some(payer), ..ReservedPayment::default() });
        }
        match self.reserve_lane(signed, deal, need, spending).await {
            Ok(reserved) => {
                let (lane, payer) = reserved.unzip();
                Ok(ReservedPayment { lane, payer, forwarded: None })
            }
            Err(error @ DealError::Payments(PaymentError::CannotPay { .. })) => {
                Err(plan.too_expensive.unwrap_or(error))
            }
            Err(error) => Err(error),
        }
    }
}
