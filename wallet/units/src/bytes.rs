//! Sizes in bytes.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{
    Decimal, Overflow, ParseQuantityError, QuantityKind, is_written_as_bits, split_number, split_unit,
};

/// A number of bytes. Serialized as an integer; parsed from text like `10GiB`, `500MB` or `42B`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ByteCount(u64);

impl ByteCount {
    /// No bytes.
    pub const ZERO: Self = Self(0);
    /// 2^20 bytes.
    pub const MIB: Self = Self(1 << 20);
    /// 2^30 bytes.
    pub const GIB: Self = Self(1 << 30);

    /// Returns `count` bytes.
    pub const fn new(count: u64) -> Self {
        Self(count)
    }

    /// Returns the length of `buffer`.
    pub fn of(buffer: &[u8]) -> Self {
        Self(u64::try_from(buffer.len()).unwrap_or(u64::MAX))
    }

    /// Returns the number as an integer.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the number as `usize`, or `usize::MAX` if it does not fit.
    pub fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }

    /// Adds two sizes.
    ///
    /// # Errors
    /// The sum does not fit in 64 bits.
    pub fn checked_add(self, other: Self) -> Result<Self, Overflow> {
        self.0.checked_add(other.0).map(Self).ok_or(Overflow)
    }

    /// Adds two sizes, saturating at the maximum size.
    #[must_use]
    pub const fn saturating_add(self, other: Self) -> Self {
        Self(self.0.saturating_add(other.0))
    }

    /// Subtracts `other`, saturating at zero.
    #[must_use]
    pub const fn saturating_sub(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }

    /// Multiplies by `factor`, saturating at the maximum size.
    #[must_use]
    pub const fn saturating_mul(self, factor: u64) -> Self {
        Self(self.0.saturating_mul(factor))
    }

    /// Returns whether the size is zero.
    pub const fn is_zero(self) -> bool {
        self.0 == 0
    }

    /// Returns a warning if `text` is a size whose unit is written like one of bits. Sizes are always bytes.
    pub fn unit_warning(text: &str) -> Option<String> {
        let (size, (number, unit)) = (text.parse::<Self>().ok()?, split_number(text));
        let prefix = unit.strip_suffix('b').filter(|_| is_written_as_bits(unit))?;
        Some(format!("{:?} is read as bytes ({size}), not as bits; write {number}{prefix}B", text.trim()))
    }
}

impl fmt::Display for ByteCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [(&str, u64); 4] =
            [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
        for (name, unit) in UNITS {
            if self.0 >= unit {
                let (whole, rest) = (self.0 / unit, self.0 % unit);
                // Two decimal places, rounded down, computed with integers.
                let hundredths = u128::from(rest) * 100 / u128::from(unit);
                return match hundredths {
                    0 => write!(f, "{whole} {name}"),
                    _ => write!(f, "{whole}.{hundredths:02} {name}"),
                };
            }
        }
        write!(f, "{} B", self.0)
    }
}

const SIZE: QuantityKind = QuantityKind { name: "size", examples: "10GiB, 500MB or 4096B" };

/// For a number without a unit, the error suggests bytes from this value on, and GiB below it.
const LIKELY_BYTES: u128 = 100_000;

impl FromStr for ByteCount {
    type Err = ParseQuantityError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let fail = || SIZE.invalid(text);
        let (number, unit) = split_unit(text);
        let number = Decimal::parse(number).ok_or_else(fail)?;
        let unit: u128 = match unit.as_str() {
            "" if number.is_zero() => 1,
            "" => {
                let text = text.trim();
                let is_bytes = number.checked_mul(1).is_some_and(|count| count >= LIKELY_BYTES);
                return Err(SIZE.missing_unit(text, format!("{text}{}", if is_bytes { "B" } else { "GiB" })));
            }
            "b" => 1,
            "kb" | "k" => 1_000,
            "mb" | "m" => 1_000_000,
            "gb" | "g" => 1_000_000_000,
            "tb" | "t" => 1_000_000_000_000,
            "kib" => 1 << 10,
            "mib" => 1 << 20,
            "gib" => 1 << 30,
            "tib" => 1 << 40,
            _ => return Err(fail()),
        };
        let count = number.checked_mul(unit).ok_or_else(fail)?;
        u64::try_from(count).map(Self).map_err(|_| fail())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_parse_exactly() {
        let table = [
            ("0", 0),
            ("42B", 42),
            ("10GiB", 10 << 30),
            ("10 gib", 10 << 30),
            ("500MB", 500_000_000),
            ("1.5KiB", 1536),
            (".5k", 500),
        ];
        for (text, count) in table {
            assert_eq!(text.parse(), Ok(ByteCount(count)), "{text}");
        }
    }

    #[test]
    fn invalid_sizes_are_rejected() {
        for text in ["", "GiB", "-1", "1.5", "1e3", "10 parsecs", "99999999999TiB", "1..2", "42"] {
            assert!(text.parse::<ByteCount>().is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_are_formatted_for_humans() {
        assert_eq!(ByteCount(0).to_string(), "0 B");
        assert_eq!(ByteCount(1536).to_string(), "1.50 KiB");
        assert_eq!(ByteCount(10 << 30).to_string(), "10 GiB");
    }
}
