//! A payment channel lane that is reserved for a deal.

use std::sync::Arc;

use pop_exchange::deal::TransferError;
use pop_units::AttoFil;
use pop_wallet::LaneReservation;
use pop_wire::DealId;
use pop_wire::offer::SignedOffer;
use pop_wire::transfer::DealPayer;

use super::spending::SpendingReservation;
use crate::shared::TradeState;
use crate::shared::error::DealError;

/// A guard for a lane of a payment channel that is reserved for a deal. Dropping it releases the lane.
pub(crate) struct LaneGuard<'a> {
    shared: &'a TradeState,
    pub(crate) reservation: LaneReservation,
    deal: DealId,
}

impl<'a> LaneGuard<'a> {
    /// Reserves a lane for payments of up to `amount` to `payee`, and tops up the payment channel if necessary. The fee
    /// for a deposit is part of `spending`.
    pub(crate) async fn reserve_lane(
        shared: &'a TradeState,
        payee: pop_keys::Address,
        deal: DealId,
        amount: AttoFil,
        spending: &Arc<SpendingReservation>,
    ) -> Result<Self, DealError> {
        let reservation = shared.payments.reserve_lane(&payee, deal, amount, Arc::clone(spending)).await?;
        Ok(Self { shared, reservation, deal })
    }

    /// Signs the deal as its payer, so that the provider knows who owns the payment channel.
    pub(crate) async fn sign_deal(&self, offer: &SignedOffer) -> Result<DealPayer, DealError> {
        let channel = self.reservation.channel;
        let message = DealPayer::signed_bytes(self.deal, channel, offer).map_err(TransferError::from)?;
        let (payments, lane) = (self.shared.payments.clone(), self.reservation.clone());
        let (address, signature) =
            self.shared.pool.run(move || payments.sign_as_payer(&lane, &message)).await??;
        Ok(DealPayer { channel, address, signature })
    }
}

impl Drop for LaneGuard<'_> {
    fn drop(&mut self) {
        self.shared.payments.release_lane(&self.reservation);
    }
}
