//! The part of the daily spending limit from which debts with other nodes are paid.

use std::sync::Arc;
use std::time::Instant;

use pop_settlement::{Budget, ReservedMoney};
use pop_units::AttoFil;
use pop_wallet::WalletError;

use super::spending::SpendingReservation;
use super::{PaymentState, Result};

/// The maximum fee for a payment channel, 0.1 FIL, which is also the usual limit of the wallet.
const MAX_FEE: AttoFil = AttoFil::new(100_000_000_000_000_000);

/// The spending limit for paying debts to other nodes, which is shared with all deals.
pub(crate) struct SettlementBudget(pub(crate) Arc<PaymentState>);

/// Money of the spending limit that is reserved for a voucher, which pays a debt to another node.
struct ReservedVoucher {
    amount: AttoFil,
    spending: Arc<SpendingReservation>,
}

impl Budget for SettlementBudget {
    fn reserve(&self, amount: AttoFil) -> Option<Box<dyn ReservedMoney>> {
        // Smaller debts wait until they are worth the fee.
        let max_fee = |amount| MAX_FEE.min(amount);
        let reserve = |amount| self.0.reserve_spending(amount, max_fee(amount), Instant::now());
        // A tenth of what is left is for the fee of a deposit.
        let fee_part = |left: AttoFil| max_fee(AttoFil::new(left.get() / 10));
        let left = match reserve(amount) {
            Ok(spending) => {
                let fee = spending.max_fees();
                // If the fee is limited, nothing else is left.
                let left = amount.checked_add(fee).ok()?;
                if fee == max_fee(amount) || fee >= fee_part(left) {
                    return Some(Box::new(ReservedVoucher { amount, spending }));
                }
                left
            }
            Err(left) => left,
        };
        let amount = left.saturating_sub(fee_part(left));
        let spending = (!amount.is_zero()).then(|| reserve(amount).ok()).flatten()?;
        Some(Box::new(ReservedVoucher { amount, spending }))
    }
}

impl ReservedMoney for ReservedVoucher {
    fn amount(&self) -> AttoFil {
        self.amount
    }

    fn record_fee(&self, fee: AttoFil) -> Result<(), WalletError> {
        self.spending.record_fee(fee).map_err(|max| WalletError::Fee { fee, max })
    }

    fn record_voucher(&self, amount: AttoFil) {
        self.spending.record_payment(amount);
    }
}
