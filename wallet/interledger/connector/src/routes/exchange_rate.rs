//! Exchange rates between accounts.

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;

use pop_ilp::{Amount, CurvePoint, LiquidityCurve};

/// The asset of an account, such as FIL, and the unit in which packets state amounts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Asset {
    /// The code, like `FIL`.
    pub code: String,
    /// The number of decimal places of amounts.
    pub scale: u8,
}

/// A share in millionths, such as a fee.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartsPerMillion(u32);

impl PartsPerMillion {
    pub(crate) const WHOLE: u32 = 1_000_000;

    /// Creates a share. Returns `None` if it is more than the whole.
    pub const fn new(parts: u32) -> Option<Self> {
        if parts <= Self::WHOLE { Some(Self(parts)) } else { None }
    }

    /// Returns the number of millionths.
    pub(crate) const fn parts(self) -> u32 {
        self.0
    }
}

impl FromStr for PartsPerMillion {
    type Err = ParseShareError;

    /// Parses a percentage like `0.1%`, with up to four decimal places.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const PLACES: usize = 4;
        let parse = || {
            let number = text.trim().strip_suffix('%')?.trim_end();
            let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
            let is_number = |digits: &str| digits.bytes().all(|digit| digit.is_ascii_digit());
            if whole.is_empty() || fraction.len() > PLACES || !is_number(whole) || !is_number(fraction) {
                return None;
            }
            Self::new(format!("{whole}{fraction:0<PLACES$}").parse().ok()?)
        };
        parse().ok_or_else(|| ParseShareError(text.to_owned()))
    }
}

impl fmt::Display for PartsPerMillion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const PERCENT: u32 = PartsPerMillion::WHOLE / 100;
        let fraction = format!("{:04}", self.0 % PERCENT);
        let fraction = fraction.trim_end_matches('0');
        let point = if fraction.is_empty() { "" } else { "." };
        write!(f, "{}{point}{fraction}%", self.0 / PERCENT)
    }
}

/// The error for a string that is not a percentage.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid percentage {0:?}: write it like 0.1%, from 0% to 100%")]
pub struct ParseShareError(String);

/// The factor by which the amount of a packet is converted from one account to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExchangeRate {
    numerator: u64,
    /// Has no factor in common with the numerator.
    denominator: NonZeroU64,
}

impl ExchangeRate {
    /// Creates the rate `numerator / denominator`.
    pub fn new(numerator: u64, denominator: NonZeroU64) -> Self {
        let (mut divisor, mut rest) = (denominator, numerator);
        while let Some(next) = NonZeroU64::new(rest) {
            rest = divisor.get() % next;
            divisor = next;
        }
        let denominator = NonZeroU64::new(denominator.get() / divisor).unwrap_or(NonZeroU64::MIN);
        Self { numerator: numerator / divisor, denominator }
    }

    /// Returns the rate between two units of the same asset, minus a fee. Returns `None` if the assets are different, or
    /// their units are more than twelve decimal places apart.
    pub fn between(from: &Asset, to: &Asset, fee: PartsPerMillion) -> Option<Self> {
        let value = NonZeroU64::MIN;
        if from.code == to.code { Self::between_assets(from, value, to, value, fee) } else { None }
    }

    /// Returns the rate between two units, minus a fee, rounded in favour of this node. Each asset comes with its amount that is
    /// worth one FIL, both with the same number of decimal places. Returns `None` if the units are more than twelve decimal
    /// places apart.
    pub fn between_assets(
        from: &Asset,
        from_value: NonZeroU64,
        to: &Asset,
        to_value: NonZeroU64,
        fee: PartsPerMillion,
    ) -> Option<Self> {
        const MAX_PLACES: u8 = 12;
        let places = from.scale.abs_diff(to.scale);
        if places > MAX_PLACES {
            return None;
        }
        let factor = 10_u128.pow(places.into());
        let (up, down) = if from.scale < to.scale { (factor, 1) } else { (1, factor) };
        let whole = u128::from(PartsPerMillion::WHOLE);
        // Below 2^64 times 10^18, which fits.
        let numerator = u128::from(to_value.get()) * (whole - u128::from(fee.0)) * up;
        let denominator = u128::from(from_value.get()) * whole * down;
        Self::rounded_down(numerator, denominator)
    }

    /// Returns `numerator / denominator`, or a slightly lower rate if their lowest terms need more than 64 bits.
    fn rounded_down(numerator: u128, denominator: u128) -> Option<Self> {
        let (mut divisor, mut rest) = (denominator, numerator);
        while rest != 0 {
            (divisor, rest) = (rest, divisor % rest);
        }
        let (numerator, denominator) = (numerator.checked_div(divisor)?, denominator.checked_div(divisor)?);
        let bits = u128::BITS - numerator.max(denominator).leading_zeros();
        // One bit less, because the denominator is rounded up.
        let shift = if bits > u64::BITS { bits - u64::BITS + 1 } else { 0 };
        let numerator = u64::try_from(numerator >> shift).ok()?;
        let denominator = u64::try_from(denominator.div_ceil(1 << shift)).ok()?;
        Some(Self::new(numerator, NonZeroU64::new(denominator)?))
    }

    /// Converts the amount of a packet, rounded down. Returns `None` if the result is too large for a packet.
    pub fn convert(self, amount: Amount) -> Option<Amount> {
        let product = u128::from(amount.get()) * u128::from(self.numerator);
        u64::try_from(product / u128::from(self.denominator.get())).ok().map(Amount::new)
    }

    /// Returns the rate as a curve for price quotes, for packets up to `maximum`, or slightly less. It never promises
    /// more than [`convert`](Self::convert) returns.
    pub fn curve(self, maximum: Amount) -> LiquidityCurve {
        let denominator = self.denominator.get();
        let largest = u128::from(u64::MAX) * u128::from(denominator) / u128::from(self.numerator.max(1));
        let end = u64::try_from(largest).unwrap_or(u64::MAX).min(maximum.get());
        // At a multiple of the denominator, the conversion is exact, and so is the line that ends there.
        let end = if end > denominator { end - end % denominator } else { end };
        let point = |source| CurvePoint { source, destination: self.convert(source).unwrap_or_default() };
        let mut points = vec![point(Amount::ZERO)];
        if end > 0 {
            points.push(point(end.into()));
        }
        LiquidityCurve::new(points).expect("a conversion never decreases")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn asset(code: &str, scale: u8) -> Asset {
        Asset { code: code.to_owned(), scale }
    }

    #[test]
    fn units_of_the_same_asset_are_converted() {
        let fee = PartsPerMillion::new(1000).unwrap();
        let table = [
            (asset("FIL", 9), asset("FIL", 9), PartsPerMillion::default(), 1999, Some(1999)),
            (asset("FIL", 9), asset("FIL", 9), fee, 1999, Some(1997)),
            (asset("FIL", 9), asset("FIL", 6), PartsPerMillion::default(), 1999, Some(1)),
            (asset("FIL", 6), asset("FIL", 18), PartsPerMillion::default(), 3, Some(3_000_000_000_000)),
            (asset("FIL", 6), asset("FIL", 18), PartsPerMillion::default(), u64::MAX, None),
            (asset("FIL", 0), asset("FIL", 18), fee, 1, None),
            (asset("FIL", 9), asset("USD", 9), fee, 1, None),
        ];
        for (from, to, fee, amount, expected) in table {
            let rate = ExchangeRate::between(&from, &to, fee);
            let converted = rate.and_then(|rate| rate.convert(Amount::new(amount)));
            assert_eq!(converted, expected.map(Amount::new), "{from:?} {to:?} {amount}");
        }
        assert_eq!(PartsPerMillion::new(1_000_001), None);
    }

    #[test]
    fn percentages_are_read_and_written() {
        for (text, parts) in [("0%", 0), ("0.1%", 1000), ("12.3456%", 123_456), ("100%", 1_000_000)] {
            let share = PartsPerMillion(parts);
            assert_eq!((text.parse(), share.to_string()), (Ok(share), text.to_owned()));
        }
        for text in ["", "1", "%", ".5%", "-1%", "+1%", "0.00001%", "100.0001%", "99999999999%", "1e1%"] {
            assert!(text.parse::<PartsPerMillion>().is_err(), "{text}");
        }
    }

    #[test]
    fn assets_are_converted_at_their_value() {
        // One FIL is worth 4.20 USD, 3.90 EUR, or 0.000041 BTC.
        let value = |millionths| NonZeroU64::new(millionths).unwrap();
        let (fil, usd) = ((asset("FIL", 9), value(1_000_000)), (asset("USD", 2), value(4_200_000)));
        let (eur, btc) = ((asset("EUR", 9), value(3_900_000)), (asset("BTC", 8), value(41)));
        let fee = PartsPerMillion::new(1000).unwrap();
        let table = [
            (&fil, &usd, PartsPerMillion::default(), 1_000_000_000, 420),
            (&fil, &usd, fee, 1_000_000_000, 419),
            (&usd, &fil, PartsPerMillion::default(), 1, 2_380_952),
            (&usd, &eur, PartsPerMillion::default(), 420, 3_900_000_000),
            (&btc, &usd, PartsPerMillion::default(), 100_000_000, 10_243_902),
            (&usd, &btc, PartsPerMillion::default(), 10_243_903, 100_000_005),
        ];
        for ((from, from_value), (to, to_value), fee, amount, expected) in table {
            let rate = ExchangeRate::between_assets(from, *from_value, to, *to_value, fee).unwrap();
            assert_eq!(rate.convert(Amount::new(amount)), Some(Amount::new(expected)), "{from:?} {to:?}");
        }
    }

    proptest! {
        #[test]
        fn nobody_gains_by_converting_back_and_forth(
            values: (NonZeroU64, NonZeroU64), scales in (0_u8..=12, 0_u8..=12), amount: u64,
        ) {
            let (a, b) = ((&asset("A", scales.0), values.0), (&asset("B", scales.1), values.1));
            let convert = |(from, from_value), (to, to_value), amount| {
                ExchangeRate::between_assets(from, from_value, to, to_value, PartsPerMillion::default())?.convert(amount)
            };
            let back = convert(a, b, Amount::new(amount)).and_then(|converted| convert(b, a, converted));
            prop_assert!(back.is_none_or(|back| back.get() <= amount));
        }

        #[test]
        fn curves_never_promise_more_than_the_conversion(
            numerator: u64, denominator: NonZeroU64, maximum: u64, amount: u64,
        ) {
            let rate = ExchangeRate::new(numerator, denominator);
            let amount = Amount::new(amount);
            let promised = rate.curve(Amount::new(maximum)).destination_amount(amount);
            prop_assert!(rate.convert(amount).is_none_or(|converted| promised <= converted));
        }

        #[test]
        fn curves_of_round_rates_are_exact(places in 0_u8..6, maximum in 1_000_000_u64.., amount in 0_u64..1_000_000) {
            let rate = ExchangeRate::between(&asset("A", places), &asset("A", 0), PartsPerMillion::default());
            let (rate, amount) = (rate.unwrap(), Amount::new(amount));
            prop_assert_eq!(Some(rate.curve(Amount::new(maximum)).destination_amount(amount)), rate.convert(amount));
        }
    }
}
