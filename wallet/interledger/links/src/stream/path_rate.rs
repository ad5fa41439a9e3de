//! The exchange rate between a sender and a receiver.

use std::cmp::Ordering;

use pop_ilp::Amount;

/// The exchange rate of a payment path: how much arrives of an amount that is sent, each in the units of its side. All
/// connectors on the path have taken their fees.
#[derive(Clone, Copy, Debug)]
pub struct PathRate {
    sent: Amount,
    delivered: Amount,
}

impl PathRate {
    /// The rate that every path has.
    pub const ZERO: Self = Self { sent: Amount::new(1), delivered: Amount::ZERO };

    /// Creates the rate at which `delivered` units arrive if `sent` units are sent. Returns `None` if nothing
    /// is sent.
    pub fn new(sent: Amount, delivered: Amount) -> Option<Self> {
        (sent > Amount::ZERO).then_some(Self { sent, delivered })
    }

    /// Returns how much arrives of `amount`, rounded down. The largest amount stands for more than 64 bits.
    pub fn delivered(&self, amount: Amount) -> Amount {
        let delivered = u128::from(amount.get()) * u128::from(self.delivered.get());
        saturating(delivered / u128::from(self.sent.get()))
    }

    /// Returns how much must be sent so that `amount` arrives, rounded up. Returns `None` if nothing would
    /// arrive.
    pub fn source(&self, amount: Amount) -> Option<Amount> {
        let sent = u128::from(amount.get()) * u128::from(self.sent.get());
        let delivered = u128::from(self.delivered.get());
        (delivered > 0).then(|| saturating(sent.div_ceil(delivered)))
    }
}

/// Compares the rates, not the amounts.
impl PartialEq for PathRate {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for PathRate {}

impl PartialOrd for PathRate {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for PathRate {
    fn cmp(&self, other: &Self) -> Ordering {
        let product = |a: Amount, b: Amount| u128::from(a.get()) * u128::from(b.get());
        product(self.delivered, other.sent).cmp(&product(other.delivered, self.sent))
    }
}

/// Converts an amount to 64 bits, or to the maximum if it does not fit.
fn saturating(amount: u128) -> Amount {
    u64::try_from(amount).map_or(Amount::MAX, Amount::new)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn amounts_are_rounded_against_the_sender() {
        let rate = PathRate::new(Amount::new(3), Amount::new(2)).unwrap();
        let amounts = |rate: PathRate, amount| {
            (rate.delivered(Amount::new(amount)).get(), rate.source(Amount::new(amount)).map(Amount::get))
        };
        assert_eq!(amounts(rate, 10), (6, Some(15)));
        assert_eq!(amounts(rate, 11), (7, Some(17)));
        assert_eq!(amounts(PathRate::ZERO, 11), (0, None));
        let double = PathRate::new(Amount::new(1), Amount::new(2)).unwrap();
        assert_eq!(amounts(double, u64::MAX), (u64::MAX, Some(1 << 63)));
        assert!(PathRate::ZERO < rate && rate < double);
        assert_eq!(rate, PathRate::new(Amount::new(6), Amount::new(4)).unwrap());
        assert!(PathRate::new(Amount::ZERO, Amount::ZERO).is_none());
    }

    proptest! {
        #[test]
        fn the_source_amount_is_sufficient_and_not_too_large(
            (sent, delivered) in (1..u64::MAX, 1..u64::MAX),
            amount in 1..u64::MAX,
        ) {
            let rate = PathRate::new(Amount::new(sent), Amount::new(delivered)).unwrap();
            let source = rate.source(Amount::new(amount)).unwrap();
            prop_assume!(source < Amount::MAX);
            prop_assert!(rate.delivered(source).get() >= amount);
            prop_assert!(rate.delivered(Amount::new(source.get() - 1)).get() < amount);
        }
    }
}
