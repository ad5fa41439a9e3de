//! The provider's side of transfers: offers, and the deals in which this node sends blocks.

pub(crate) mod admission;
pub(crate) mod block_reader;
pub(crate) mod deal;
pub(crate) mod deal_pool;
pub(crate) mod debts;
pub(crate) mod earlier_payments;
