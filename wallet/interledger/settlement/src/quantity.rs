//! Amounts with their number of decimal places.

use pop_units::{AttoFil, Overflow};
use serde::{Deserialize, Serialize};

/// The number of decimal places of amounts in the ledger.
pub(crate) const LEDGER_SCALE: u8 = 18;

/// An amount of money as in the HTTP API of IL-RFC-38: `amount / 10^scale` units of an asset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quantity {
    /// A string in JSON, because other programs read numbers as floating point.
    #[serde(with = "decimal_text")]
    amount: u128,
    scale: u8,
}

/// The result of [`Quantity::rescale`]: the converted amount, and the rest that the new scale cannot express.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rescaled {
    /// The amount with the new scale, rounded down.
    pub converted: Quantity,
    /// What the new scale cannot express, with the old scale.
    pub remainder: Quantity,
}

impl Quantity {
    /// Creates a quantity.
    pub const fn new(amount: u128, scale: u8) -> Self {
        Self { amount, scale }
    }

    /// Returns the amount in units of `10^-scale`.
    pub const fn amount(self) -> u128 {
        self.amount
    }

    /// Returns the number of decimal places.
    pub const fn scale(self) -> u8 {
        self.scale
    }

    /// Converts the quantity to another scale. Nothing is lost: the sum of both results is the quantity.
    ///
    /// # Errors
    /// The amount does not fit.
    pub fn rescale(self, scale: u8) -> Result<Rescaled, Overflow> {
        let factor = |places: u8| 10_u128.checked_pow(places.into());
        let (amount, remainder) = match self.scale.checked_sub(scale) {
            None => {
                let factor = factor(scale.saturating_sub(self.scale));
                (factor.and_then(|factor| self.amount.checked_mul(factor)).ok_or(Overflow)?, 0)
            }
            // A factor that does not fit is larger than every amount.
            Some(places) => {
                factor(places).map_or((0, self.amount), |factor| (self.amount / factor, self.amount % factor))
            }
        };
        let remainder = Self::new(remainder, self.scale);
        Ok(Rescaled { converted: Self::new(amount, scale), remainder })
    }
}

impl From<AttoFil> for Quantity {
    fn from(amount: AttoFil) -> Self {
        Self::new(amount.get(), LEDGER_SCALE)
    }
}

/// The sum of the parts of received amounts that are smaller than the unit of an account. It is credited when it has
/// become large enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Remainder(Quantity);

impl Remainder {
    /// The number of decimal places. Amounts with more of them are not accepted.
    const SCALE: u8 = 36;

    /// Adds a quantity, and removes and returns the part that can be expressed with `scale` decimal places, which are
    /// at most 18.
    pub(crate) fn add(&mut self, quantity: Quantity, scale: u8) -> Result<u128, Overflow> {
        let exact = quantity.rescale(scale)?;
        let small = exact.remainder.rescale(Self::SCALE)?;
        if small.remainder.amount > 0 {
            return Err(Overflow);
        }
        let sum = self.0.amount.checked_add(small.converted.amount).ok_or(Overflow)?;
        let carried = Quantity::new(sum, Self::SCALE).rescale(scale)?;
        let amount = exact.converted.amount.checked_add(carried.converted.amount).ok_or(Overflow)?;
        self.0 = Quantity::new(carried.remainder.amount, Self::SCALE);
        Ok(amount)
    }
}

impl Default for Remainder {
    fn default() -> Self {
        Self(Quantity::new(0, Self::SCALE))
    }
}

/// Integers as strings of decimal digits.
mod decimal_text {
    use std::borrow::Cow;

    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(amount: &u128, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(amount)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
        let text = Cow::<'de, str>::deserialize(deserializer)?;
        // `parse` also accepts a plus sign.
        let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
        let amount = is_number.then(|| text.parse().ok()).flatten();
        amount.ok_or_else(|| D::Error::custom("expected an integer below 2^128 as a string"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn json_contains_the_amount_as_text() {
        let quantity = Quantity::new(254, 2);
        assert_eq!(serde_json::to_string(&quantity).unwrap(), r#"{"amount":"254","scale":2}"#);
        for (json, expected) in [
            (r#"{"amount":"254","scale":2}"#, Some(quantity)),
            (r#"{"amount":"0254","scale":2}"#, Some(quantity)),
            (r#"{"amount":254,"scale":2}"#, None),
            (r#"{"amount":"-254","scale":2}"#, None),
            (r#"{"amount":"+254","scale":2}"#, None),
            (r#"{"amount":"2.54","scale":0}"#, None),
            (r#"{"amount":"","scale":2}"#, None),
            (r#"{"amount":"254","scale":256}"#, None),
            (r#"{"amount":"340282366920938463463374607431768211456","scale":0}"#, None),
        ] {
            assert_eq!(serde_json::from_str(json).ok(), expected, "{json}");
        }
    }

    #[test]
    fn conversion_that_does_not_fit_fails() {
        assert_eq!(Quantity::new(u128::MAX, 0).rescale(1), Err(Overflow));
        assert_eq!(Quantity::new(1, 0).rescale(255), Err(Overflow));
        let tiny = Quantity::new(7, 255).rescale(0).unwrap();
        assert_eq!((tiny.converted.amount(), tiny.remainder), (0, Quantity::new(7, 255)));
    }

    #[test]
    fn remainders_are_counted_when_they_are_large_enough() {
        let mut remainder = Remainder::default();
        let mut add = |amount, scale| remainder.add(Quantity::new(amount, scale), 2);
        assert_eq!(add(1, 0), Ok(100));
        assert_eq!(add(15, 3), Ok(1));
        assert_eq!(add(4, 3), Ok(0));
        assert_eq!(add(9, 4), Ok(0));
        assert_eq!(add(1, 4), Ok(1));
        assert_eq!(add(1, 37), Err(Overflow));
        assert_eq!(add(10, 37), Ok(0));
    }

    proptest! {
        #[test]
        fn conversion_loses_nothing(amount in any::<u64>(), from in 0..=18_u8, to in 0..=18_u8) {
            let quantity = Quantity::new(amount.into(), from);
            let Rescaled { converted, remainder } = quantity.rescale(to).unwrap();
            // Both in units of the more precise scale.
            let units = |part: Quantity| part.amount() * 10_u128.pow((from.max(to) - part.scale()).into());
            prop_assert_eq!(units(converted) + units(remainder), units(quantity));
            prop_assert!(units(remainder) < 10_u128.pow(from.saturating_sub(to).into()));
        }
    }
}
