//! The node's wallet: its keys, its payment channels as payer and as payee, and their settlement on a chain.
//!
//! The rules are implemented in `pop-payments` and `pop-ledger`. This crate adds storage and access to the chain,
//! always in the same order: decide, write durably, then send. It spawns no tasks and does not read the clock; the
//! node calls [`Wallet::maintain`] at regular intervals.

mod accounting;
mod alarm;
mod channel_record;
mod closed;
mod collect;
mod collection_check;
mod delivery;
mod detail_index;
mod embedded_ledger;
mod error;
mod forwarded;
mod hour;
mod keys;
mod obstacle;
mod outbox;
mod payee;
mod payer;
mod phase;
mod polling;
mod reconcile;
mod records;
mod replacement;
mod report;
mod results;
mod rows;
mod sale_details;
mod sales;
mod settlement;
mod spending;
mod submit;
mod untracked;
mod wallet;

pub use crate::alarm::FundsAtRisk;
pub use crate::channel_record::ChannelHold;
pub use crate::collect::MaintenanceReport;
pub use crate::detail_index::SaleDetails;
pub use crate::embedded_ledger::{BlockingPool, EmbeddedLedger};
pub use crate::error::WalletError;
pub use crate::forwarded::{DebtVouchers, ForwardedPayments, ForwardedSales};
pub use crate::hour::Hour;
pub use crate::obstacle::Obstacle;
pub use crate::payee::AcceptedVoucher;
pub use crate::payer::{ApproveFee, LaneReservation};
pub use crate::phase::ChannelPhase;
pub use crate::reconcile::Reconciliation;
pub use crate::records::UntrackedChannel;
pub use crate::report::{ChannelEarnings, ChannelSummary, Earnings};
pub use crate::rows::Direction;
pub use crate::sale_details::Sale;
pub use crate::sales::DailySales;
pub use crate::settlement::{SettledDebts, UnconfirmedVoucher};
pub use crate::wallet::{KeySummary, StoredTransfer, Wallet, WalletPolicy};

pub use pop_payments::payee::{ChannelView, VoucherRejection, VoucherTerms};

#[cfg(test)]
mod tests;
