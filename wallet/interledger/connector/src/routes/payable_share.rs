//! How much more this node can pay through a neighbour.

use pop_ilp::Amount;

use crate::debt::{Debt, DebtLimits};

/// How much of the credit range of an account this node can still use for payments, in thousandths. Large if the other node
/// owes money, small if this node owes it. 500 for an account without limits, or with an unknown balance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PayableShare(pub(super) u64);

impl Default for PayableShare {
    fn default() -> Self {
        Self(500)
    }
}

impl PayableShare {
    /// Returns the share of an account with this debt, which is positive if the other node owes money.
    pub(super) fn new(debt: Debt, limits: DebtLimits) -> Self {
        let amount = |amount: Amount| Debt::from(amount.get());
        let range = amount(limits.payable) + amount(limits.receivable);
        if range == 0 {
            return Self::default();
        }
        // Settlements can exceed the limits.
        let payable = debt.saturating_add(amount(limits.payable)).clamp(0, range);
        Self(u64::try_from(payable * 1000 / range).unwrap_or(1000))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_falls_from_the_limit_of_the_other_node_to_that_of_this_one() {
        let limits = |receivable, payable| DebtLimits {
            receivable: Amount::new(receivable),
            payable: Amount::new(payable),
        };
        let table = [
            (300, limits(300, 100), 1000),
            (0, limits(300, 100), 250),
            (-60, limits(300, 100), 100),
            (-100, limits(300, 100), 0),
            (1000, limits(300, 100), 1000),
            (-1000, limits(300, 100), 0),
            (0, limits(0, 0), 500),
            (Debt::MAX, limits(u64::MAX, u64::MAX), 1000),
        ];
        for (debt, limits, share) in table {
            assert_eq!(PayableShare::new(debt, limits), PayableShare(share), "{debt} {limits:?}");
        }
    }
}
