//! The limits for what a voucher engine spends.

use pop_units::AttoFil;
use pop_wallet::WalletError;

/// A trait that decides how much a [`VoucherEngine`](super::VoucherEngine) can spend, for example because of a limit
/// for each day.
pub trait Budget: Send + Sync {
    /// Reserves up to `amount` for vouchers, and more for the fee of a deposit. Returns `None` if nothing is left. What
    /// could not be paid is tried again later. Blocks the thread.
    fn reserve(&self, amount: AttoFil) -> Option<Box<dyn ReservedMoney>>;
}

/// A trait for money that is reserved for one payment. Dropping it releases what was not spent.
pub trait ReservedMoney: Send + Sync {
    /// Returns the maximum total amount of the vouchers for this payment.
    fn amount(&self) -> AttoFil;

    /// Records the fee for a deposit as spent.
    ///
    /// # Errors
    /// The fee is too high, so the deposit is not sent.
    fn record_fee(&self, fee: AttoFil) -> Result<(), WalletError>;

    /// Records the amount of a voucher as spent.
    fn record_voucher(&self, amount: AttoFil);
}
