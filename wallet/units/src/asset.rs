//! Amounts of FIL or of another currency, for accounts with other nodes.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::money::write_atto;
use crate::{AttoFil, Currency, Decimal, ParseQuantityError, QuantityKind, split_unit};

const ATTO_PER_WHOLE: u128 = 1_000_000_000_000_000_000;
const AMOUNT: QuantityKind =
    QuantityKind { name: "amount", examples: "0.02 FIL or 10 USD, with at most 18 decimal places" };

/// An amount of FIL or of another currency. Text form: `0.02 FIL` or `10 USD`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AssetAmount {
    /// The currency, or `None` for FIL.
    pub currency: Option<Currency>,
    /// The amount.
    pub atto: AttoUnits,
}

/// An amount in units of 10^-18 of an asset that is named elsewhere. Serialized as a decimal string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AttoUnits(AttoFil);

impl AttoUnits {
    /// No money.
    pub const ZERO: Self = Self::new(0);

    /// Creates an amount from a number of units.
    pub const fn new(units: u128) -> Self {
        Self(AttoFil::new(units))
    }

    /// Returns the number of units.
    pub const fn get(self) -> u128 {
        self.0.get()
    }

    /// Returns whether the amount is zero.
    pub const fn is_zero(self) -> bool {
        self.0.is_zero()
    }

    /// Returns this amount of a currency, or of FIL for `None`.
    pub fn of(self, currency: Option<&Currency>) -> AssetAmount {
        AssetAmount { currency: currency.cloned(), atto: self }
    }
}

impl From<AttoFil> for AssetAmount {
    fn from(amount: AttoFil) -> Self {
        Self { currency: None, atto: AttoUnits(amount) }
    }
}

impl fmt::Display for AssetAmount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_atto(f, self.atto.get(), Currency::code_or_fil(self.currency.as_ref()))
    }
}

impl FromStr for AssetAmount {
    type Err = ParseQuantityError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (number, unit) = split_unit(text);
        let Some(currency) = Currency::parse(&unit) else {
            return text.parse::<AttoFil>().map(Self::from);
        };
        let atto = Decimal::parse(number).and_then(|number| number.checked_mul(ATTO_PER_WHOLE));
        let atto = AttoUnits::new(atto.ok_or_else(|| AMOUNT.invalid(text))?);
        Ok(Self { currency: Some(currency), atto })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_parse_exactly_in_any_asset() {
        let table = [
            ("0", Some("0 FIL")),
            ("5 nanoFIL", Some("0.000000005 FIL")),
            ("5 nFIL", Some("0.000000005 FIL")),
            ("10.50 usd", Some("10.5 USD")),
            ("0.000000000000000001ETH", Some("0.000000000000000001 ETH")),
            ("0.0000000000000000001 ETH", None),
            ("10", None),
            ("-1 USD", None),
            ("USD", None),
            ("1 dollars", None),
            ("999999999999999999999 USD", None),
        ];
        for (text, expected) in table {
            let parsed = text.parse::<AssetAmount>().ok().map(|amount| amount.to_string());
            assert_eq!(parsed.as_deref(), expected, "{text}");
        }
    }
}
