//! When debts are settled.

use std::time::Duration;

use pop_ilp::Amount;
use pop_units::HumanDuration;
use serde::{Deserialize, Serialize};

/// At which debt this node pays on an account, and how much of it. Amounts are in the unit of the account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettlementTerms {
    /// The debt at which this node pays.
    pub threshold: Amount,
    /// The debt that is left then.
    pub target: Amount,
    /// The time after which a debt below the threshold is paid as well, or `None` for never.
    pub interval: Option<HumanDuration>,
}

impl SettlementTerms {
    /// This node never pays by itself. Payments of the other node are accepted.
    pub const RECEIVE_ONLY: Self = Self { threshold: Amount::MAX, target: Amount::ZERO, interval: None };

    /// Returns whether this node pays by itself at all.
    pub fn is_paying(&self) -> bool {
        self.threshold != Amount::MAX || self.interval.is_some()
    }

    /// Returns how much of `debt` to pay now, which can be zero. `age` is the time since the last payment.
    pub(crate) fn amount_due(&self, debt: Amount, age: Duration) -> Amount {
        let is_late = self.interval.is_some_and(|interval| age >= interval.as_duration());
        if debt >= self.threshold || is_late {
            Amount::new(debt.get().saturating_sub(self.target.get()))
        } else {
            Amount::ZERO
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debts_are_paid_down_to_the_target() {
        let interval = Some("1h".parse().unwrap());
        let terms = SettlementTerms { threshold: Amount::new(100), target: Amount::new(20), interval };
        let never = SettlementTerms { interval: None, ..terms };
        let (minute, hour) = (Duration::from_secs(60), Duration::from_secs(3600));
        for (terms, debt, age, expected) in [
            (terms, 99, minute, 0),
            (terms, 100, minute, 80),
            (terms, 123, minute, 103),
            (terms, 50, hour, 30),
            (never, 50, hour, 0),
            (terms, 20, hour, 0),
            (terms, 0, hour, 0),
        ] {
            assert_eq!(terms.amount_due(Amount::new(debt), age).get(), expected, "{debt}");
        }
    }
}
