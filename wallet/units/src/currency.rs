//! Prices in other currencies, and the exchange rate that converts them to FIL.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{AttoFil, Decimal, Overflow, ParseQuantityError, PricePerByte, QuantityKind, split_unit};

/// Amounts of other currencies are counted in millionths.
const MICROS: u64 = 1_000_000;
const ATTO_PER_FIL: u128 = 1_000_000_000_000_000_000;
const GIB_PER_TIB: u64 = 1024;

/// The code of a currency other than FIL, such as `USD`: three to five upper-case letters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Currency(String);

/// A price for content in a currency other than FIL. Text form: `0.50 USD/TiB` or `0.001 USD/GiB`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CurrencyPrice {
    currency: Currency,
    micros_per_tib: u64,
}

/// A configured price, in FIL or in another currency.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfiguredPrice {
    /// A price in FIL.
    Fil(PricePerByte),
    /// A price that needs an exchange rate.
    Currency(CurrencyPrice),
}

/// The value of one FIL in another currency. Text form: `4.20 USD/FIL`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExchangeRate {
    currency: Currency,
    micros_per_fil: u64,
}

const PRICE: QuantityKind =
    QuantityKind { name: "price", examples: "0.01 FIL/GiB, 5 attoFIL/byte, 0.50 USD/TiB or 0.001 USD/GiB" };
const RATE: QuantityKind = QuantityKind { name: "exchange rate", examples: "4.20 USD/FIL" };

impl Currency {
    /// Returns the code as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the code of a currency, or `FIL` for `None`.
    pub fn code_or_fil(currency: Option<&Self>) -> &str {
        currency.map_or("FIL", Self::as_str)
    }

    /// Returns what the code probably means if it is a misspelt FIL or EUR, or a unit that is not a currency. Such codes
    /// are valid, because accounts may exist in them.
    pub fn likely_meaning(&self) -> Option<&'static str> {
        let mut letters = self.0.chars();
        let has_letters_in_order = "FIL".chars().all(|wanted| letters.any(|letter| letter == wanted));
        let has_swapped_letters = self.0.len() == 3 && "FIL".chars().all(|wanted| self.0.contains(wanted));
        match self.0.as_str() {
            "EURO" | "EUROS" => Some("EUR"),
            "ATTO" => Some("attoFIL"),
            "PICO" => Some("picoFIL"),
            "KIB" | "MIB" | "GIB" | "TIB" | "BYTE" | "BYTES" => Some("FIL"),
            _ => (has_letters_in_order || has_swapped_letters).then_some("FIL"),
        }
    }

    /// Parses a currency code: 3 to 5 letters in upper or lower case that do not end with FIL. Does not check that the
    /// currency exists.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let is_valid = (3..=5).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_alphabetic());
        let code = text.to_ascii_uppercase();
        (is_valid && !code.ends_with("FIL")).then_some(Self(code))
    }
}

impl fmt::Display for Currency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl CurrencyPrice {
    /// Returns the currency.
    pub const fn currency(&self) -> &Currency {
        &self.currency
    }

    /// Converts the price to FIL, rounded up to a whole attoFIL per GiB. Returns `None` for a rate of another currency.
    ///
    /// # Errors
    /// The price does not fit.
    pub fn to_fil(&self, rate: &ExchangeRate) -> Result<Option<PricePerByte>, Overflow> {
        if self.currency != rate.currency {
            return Ok(None);
        }
        let micros = u128::from(self.micros_per_tib).checked_mul(ATTO_PER_FIL).ok_or(Overflow)?;
        let atto = micros.div_ceil(u128::from(rate.micros_per_fil) * u128::from(GIB_PER_TIB));
        Ok(Some(PricePerByte::per_gib(AttoFil::new(atto))))
    }
}

impl fmt::Display for CurrencyPrice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/TiB", Micros(self.micros_per_tib.into()), self.currency)
    }
}

impl ConfiguredPrice {
    /// Returns true for a price of zero, in any currency.
    pub const fn is_free(&self) -> bool {
        match self {
            Self::Fil(price) => price.is_free(),
            Self::Currency(price) => price.micros_per_tib == 0,
        }
    }
}

impl fmt::Display for ConfiguredPrice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fil(price) => price.fmt(f),
            Self::Currency(price) => price.fmt(f),
        }
    }
}

impl FromStr for ConfiguredPrice {
    type Err = ParseQuantityError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (amount, per) = text.split_once('/').unwrap_or((text, ""));
        let (number, unit) = split_unit(amount);
        let Some(currency) = Currency::parse(&unit) else {
            return text.parse().map(Self::Fil);
        };
        let fail = || PRICE.invalid(text);
        let number = Decimal::parse(number).ok_or_else(fail)?;
        let factor = match per.trim().to_ascii_lowercase().as_str() {
            "tib" => 1,
            "gib" => GIB_PER_TIB,
            "" => return Err(PRICE.missing_unit(text.trim(), format!("{}/TiB", text.trim()))),
            _ => return Err(fail()),
        };
        let micros =
            number.checked_mul(u128::from(MICROS * factor)).and_then(|micros| micros.try_into().ok());
        Ok(Self::Currency(CurrencyPrice { currency, micros_per_tib: micros.ok_or_else(fail)? }))
    }
}

impl ExchangeRate {
    /// Creates an exchange rate from a decimal number, as returned by price services. Truncates it to six decimal
    /// places. Returns `None` if `text` is not a number above zero.
    pub fn from_decimal(currency: Currency, text: &str) -> Option<Self> {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let fraction = fraction.get(..6).unwrap_or(fraction);
        let micros = Decimal::parse(&format!("{whole}.{fraction}"))?.checked_mul(u128::from(MICROS))?;
        let micros_per_fil = u64::try_from(micros).ok().filter(|micros| *micros > 0)?;
        Some(Self { currency, micros_per_fil })
    }

    /// Returns the currency in which this rate gives the value of one FIL.
    pub const fn currency(&self) -> &Currency {
        &self.currency
    }

    /// Returns the value of one FIL, in millionths of the currency.
    pub const fn micros_per_fil(&self) -> u64 {
        self.micros_per_fil
    }

    /// Converts an amount of FIL to the other currency, and formats it for display.
    pub fn format_amount(&self, amount: AttoFil) -> String {
        // Both factors are below 2^64 x 2^64 only after the amount is reduced to nanoFIL, which is enough for display.
        let nano = amount.get() / 1_000_000_000;
        let micros = nano.saturating_mul(u128::from(self.micros_per_fil)) / 1_000_000_000;
        match (micros, amount.is_zero()) {
            (0, false) => format!("less than 0.000001 {}", self.currency),
            _ => format!("{} {}", Micros(micros), self.currency),
        }
    }
}

impl fmt::Display for ExchangeRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/FIL", Micros(self.micros_per_fil.into()), self.currency)
    }
}

impl FromStr for ExchangeRate {
    type Err = ParseQuantityError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let fail = || RATE.invalid(text);
        let (amount, per) = text.split_once('/').ok_or_else(fail)?;
        let (number, unit) = split_unit(amount);
        let currency = Currency::parse(&unit).filter(|_| per.trim().eq_ignore_ascii_case("fil"));
        Self::from_decimal(currency.ok_or_else(fail)?, number).ok_or_else(fail)
    }
}

/// A number of millionths of a currency unit. Formatted as a decimal number with at least two decimal places.
struct Micros(u128);

impl fmt::Display for Micros {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (whole, rest) = (self.0 / u128::from(MICROS), self.0 % u128::from(MICROS));
        let digits = format!("{rest:06}");
        let (cents, more) = digits.split_at(2);
        write!(f, "{whole}.{cents}{}", more.trim_end_matches('0'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn price(text: &str) -> ConfiguredPrice {
        text.parse().unwrap()
    }

    #[test]
    fn prices_parse_in_fil_and_in_other_currencies() {
        let table = [
            ("0", "0 FIL/GiB"),
            ("0.01 FIL/GiB", "0.01 FIL/GiB"),
            ("0.50 USD/TiB", "0.50 USD/TiB"),
            ("0.5 usd / tib", "0.50 USD/TiB"),
            ("0.001 EUR/GiB", "1.024 EUR/TiB"),
        ];
        for (text, expected) in table {
            assert_eq!(price(text).to_string(), expected);
            assert_eq!(price(expected), price(text));
        }
        for text in ["1 USD/day", "1 DOLLAR/TiB", "1 USD", "x USD/TiB", "0.0000001 USD/TiB", "1 FIL"] {
            assert!(text.parse::<ConfiguredPrice>().is_err(), "{text}");
        }
        let message = "5 USD".parse::<ConfiguredPrice>().unwrap_err().to_string();
        assert_eq!(message, r#"price "5 USD" has no unit: did you mean 5 USD/TiB?"#);
    }

    #[test]
    fn misspelt_currencies_have_a_likely_meaning() {
        let meaning = |code: &str| Currency::parse(code).unwrap().likely_meaning();
        for code in ["FILS", "fill", "FILE", "FLI", "FIIL", "GiB"] {
            assert_eq!(meaning(code), Some("FIL"), "{code}");
        }
        assert_eq!(meaning("Euro"), Some("EUR"));
        for code in ["USD", "ILS", "FJD", "XRP", "USDC", "FLOW", "FLOKI"] {
            assert_eq!(meaning(code), None, "{code}");
        }
    }

    #[test]
    fn price_converts_at_the_rate_and_rounds_up() {
        let ConfiguredPrice::Currency(price) = price("4.096 USD/TiB") else { panic!("a price in FIL") };
        let in_fil = |rate: &str| price.to_fil(&rate.parse().unwrap()).unwrap();
        // 0.004 USD for each GiB.
        assert_eq!(in_fil("4 USD/FIL"), Some("0.001 FIL/GiB".parse().unwrap()));
        assert_eq!(in_fil("3 USD/FIL").unwrap().amount_per_gib().get(), 1_333_333_333_333_334);
        assert_eq!(in_fil("4 EUR/FIL"), None);
    }

    #[test]
    fn rates_parse_and_convert_amounts_for_people() {
        let rate: ExchangeRate = "4.20 USD/FIL".parse().unwrap();
        assert_eq!(rate.to_string(), "4.20 USD/FIL");
        assert_eq!(rate.format_amount("2.5 FIL".parse().unwrap()), "10.50 USD");
        assert_eq!(rate.format_amount("0.0001 FIL".parse().unwrap()), "0.00042 USD");
        assert_eq!(rate.format_amount(AttoFil::new(1)), "less than 0.000001 USD");
        assert_eq!(rate.format_amount(AttoFil::ZERO), "0.00 USD");
        let fetched = ExchangeRate::from_decimal(rate.currency().clone(), "4.123456789").unwrap();
        assert_eq!(fetched.to_string(), "4.123456 USD/FIL");
        for text in ["4.20", "0 USD/FIL", "-1 USD/FIL", "4 USD/GiB", "1e3 USD/FIL"] {
            assert!(text.parse::<ExchangeRate>().is_err(), "{text}");
        }
    }
}
