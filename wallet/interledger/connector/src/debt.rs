//! The debt on an account, and its limits.

use pop_ilp::Amount;
use serde::{Deserialize, Serialize};

/// The debt on one account, in the smallest unit of its asset. Positive if the other node owes money to this
/// one.
///
/// Packets and settlements are 64-bit amounts, so 128 bits are enough for more of them than can be processed.
pub type Debt = i128;

/// The limits on the debt that packets can cause between two nodes. Settlements can exceed them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DebtLimits {
    /// The largest debt of the other node.
    pub receivable: Amount,
    /// The largest debt of this node.
    pub payable: Amount,
}

/// Converts a debt to an amount: zero if it is negative, and the maximum if it is larger.
pub(crate) fn to_amount(debt: Debt) -> Amount {
    Amount::new(u64::try_from(debt.max(0)).unwrap_or(u64::MAX))
}
