//! Amounts of money in whole attoFIL. They are never negative and never rounded.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Decimal, Overflow, ParseQuantityError, QuantityKind, split_unit};

/// Maximum length of a string that is parsed as an amount, the same as in Lotus.
const MAX_TEXT: usize = 50;
const ATTO_PER_FIL: u128 = 1_000_000_000_000_000_000;

/// An amount of money in attoFIL (10^-18 FIL). Serialized as a decimal string; written as text like `0.02 FIL`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AttoFil(u128);

impl AttoFil {
    /// No money.
    pub const ZERO: Self = Self(0);

    /// Creates an amount from a number of attoFIL.
    pub const fn new(amount: u128) -> Self {
        Self(amount)
    }

    /// Creates an amount from a number of whole FIL.
    pub const fn from_fil(amount: u32) -> Self {
        // 2^32 x 10^18 is less than 2^92, so this cannot overflow. In a const function, only `as` can widen an
        // integer.
        #[expect(clippy::as_conversions, reason = "const widening of u32 to u128 loses nothing")]
        Self(amount as u128 * ATTO_PER_FIL)
    }

    /// Returns the number of attoFIL.
    pub const fn get(self) -> u128 {
        self.0
    }

    /// Returns whether the amount is zero.
    pub const fn is_zero(self) -> bool {
        self.0 == 0
    }

    /// Adds two amounts.
    ///
    /// # Errors
    /// The sum overflows.
    pub fn checked_add(self, other: Self) -> Result<Self, Overflow> {
        self.0.checked_add(other.0).map(Self).ok_or(Overflow)
    }

    /// Subtracts `other`.
    ///
    /// # Errors
    /// `other` is greater than `self`.
    pub fn checked_sub(self, other: Self) -> Result<Self, Overflow> {
        self.0.checked_sub(other.0).map(Self).ok_or(Overflow)
    }

    /// Subtracts `other`, saturating at zero.
    #[must_use]
    pub const fn saturating_sub(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }

    /// Returns the sum of all amounts.
    ///
    /// # Errors
    /// The sum overflows.
    pub fn checked_sum(amounts: impl IntoIterator<Item = Self>) -> Result<Self, Overflow> {
        amounts.into_iter().try_fold(Self::ZERO, Self::checked_add)
    }

    /// Returns the amount in attoFIL without a unit, as in the JSON fields whose names end in `_atto`.
    pub fn to_atto_string(self) -> String {
        self.0.to_string()
    }
}

impl fmt::Display for AttoFil {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_atto(f, self.0, "FIL")
    }
}

/// Writes an amount with 18 decimal places, without trailing zeros, and the code of its asset.
pub(crate) fn write_atto(f: &mut fmt::Formatter<'_>, atto: u128, asset: &str) -> fmt::Result {
    let (whole, rest) = (atto / ATTO_PER_FIL, atto % ATTO_PER_FIL);
    match rest {
        0 => write!(f, "{whole} {asset}"),
        _ => write!(f, "{whole}.{} {asset}", format!("{rest:018}").trim_end_matches('0')),
    }
}

const AMOUNT: QuantityKind = QuantityKind {
    name: "amount",
    examples: "0.02 FIL, 5 nanoFIL or 100 attoFIL, without fractions of an attoFIL",
};

/// Returns the number of attoFIL in one `unit`, or `None` if `unit` is not a unit of money.
pub(crate) fn atto_per_unit(unit: &str) -> Option<u128> {
    match unit {
        "fil" => Some(ATTO_PER_FIL),
        "nanofil" | "nfil" => Some(1_000_000_000),
        "picofil" | "pfil" => Some(1_000_000),
        "attofil" | "afil" => Some(1),
        _ => None,
    }
}

impl FromStr for AttoFil {
    type Err = ParseQuantityError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let fail = || AMOUNT.invalid(text);
        if text.len() > MAX_TEXT {
            return Err(fail());
        }
        let (number, unit) = split_unit(text);
        let number = Decimal::parse(number).ok_or_else(fail)?;
        let unit = match unit.as_str() {
            "" if number.is_zero() => 1,
            "" => return Err(AMOUNT.missing_unit(text.trim(), format!("{} FIL", text.trim()))),
            unit => atto_per_unit(unit).ok_or_else(fail)?,
        };
        number.checked_mul(unit).map(Self).ok_or_else(fail)
    }
}

impl Serialize for AttoFil {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for AttoFil {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = std::borrow::Cow::<'de, str>::deserialize(deserializer)?;
        let plain = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        let amount = plain.then(|| text.parse().ok()).flatten();
        amount.map(Self).ok_or_else(|| serde::de::Error::custom("expected a decimal string of attoFIL"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn amounts_parse_exactly() {
        let table = [
            ("0", 0),
            ("1 FIL", ATTO_PER_FIL),
            ("0.02 FIL", 20_000_000_000_000_000),
            ("5nanoFIL", 5_000_000_000),
            ("7 attofil", 7),
        ];
        for (text, atto) in table {
            assert_eq!(text.parse(), Ok(AttoFil(atto)), "{text}");
        }
        for text in ["0.5 attoFIL", "", "-1", "1e3", "0.0000000000000000001", ".5 aFIL.", "1 EUR", "1"] {
            assert!(text.parse::<AttoFil>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn amounts_round_trip_through_text_and_json(atto in any::<u128>()) {
            let amount = AttoFil(atto / 1000);
            prop_assert_eq!(amount.to_string().parse(), Ok(amount));
            let json = serde_json::to_string(&amount).unwrap();
            prop_assert_eq!(serde_json::from_str::<AttoFil>(&json).unwrap(), amount);
        }
    }
}
