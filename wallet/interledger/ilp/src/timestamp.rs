//! Times in packets.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use time::{Date, Month};

use crate::field_error::{FieldError, Problem};
use crate::oer::Reader;

/// The length of the fixed format `YYYYMMDDHHmmSSfff`.
pub(crate) const FIXED_LENGTH: usize = 17;

const MS_PER_SECOND: u64 = 1000;
const SECONDS_PER_DAY: u64 = 86_400;
const MS_PER_DAY: u64 = SECONDS_PER_DAY * MS_PER_SECOND;
/// The number of days from the start of year 0 to the Unix epoch.
const EPOCH_DAYS: u64 = 719_528;
/// The number of days from the start of year 0 to the start of year 10,000.
const ALL_DAYS: u64 = 3_652_425;
/// The Julian day number of the first day of year 0.
const FIRST_DAY: i32 = 1_721_060;

/// A UTC time in the years 0 to 9999, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp {
    /// Milliseconds since the start of year 0. Days always have 86,400 seconds, as in Unix time.
    ms: u64,
}

/// How many digits the fraction of a second has in an ASN.1 `GeneralizedTime`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fraction {
    /// Without trailing zeros, as IL-RFC-30 requires it for BTP.
    Shortest,
    /// Always three digits, as in the ASN.1 definitions of the older protocols.
    Milliseconds,
}

impl Timestamp {
    /// The last time that can be written.
    pub const MAX: Self = Self { ms: ALL_DAYS * MS_PER_DAY - 1 };

    /// Returns the time that is `ms` milliseconds after the Unix epoch. Returns [`MAX`](Self::MAX) for later times.
    pub const fn from_unix_ms(ms: u64) -> Self {
        let ms = ms.saturating_add(EPOCH_DAYS * MS_PER_DAY);
        if ms > Self::MAX.ms { Self::MAX } else { Self { ms } }
    }

    /// Returns the number of milliseconds after the Unix epoch; 0 for earlier times.
    pub const fn unix_ms(self) -> u64 {
        self.ms.saturating_sub(EPOCH_DAYS * MS_PER_DAY)
    }

    /// Returns the time that is `duration` earlier, rounded up to milliseconds.
    #[must_use]
    pub fn saturating_sub(self, duration: Duration) -> Self {
        let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Self { ms: self.ms.saturating_sub(ms) }
    }

    /// Returns the time that is `duration` later, at most [`MAX`](Self::MAX).
    #[must_use]
    pub fn saturating_add(self, duration: Duration) -> Self {
        let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Self { ms: self.ms.saturating_add(ms) }.min(Self::MAX)
    }

    /// Returns the time from `earlier` to `self`, or `None` if `earlier` is later.
    pub fn duration_since(self, earlier: Self) -> Option<Duration> {
        self.ms.checked_sub(earlier.ms).map(Duration::from_millis)
    }

    /// Returns the time as `YYYYMMDDHHmmSSfff`.
    pub(crate) fn to_fixed(self) -> [u8; FIXED_LENGTH] {
        let days = i32::try_from(self.ms / MS_PER_DAY).ok();
        let date = days.and_then(|days| Date::from_julian_day(FIRST_DAY + days).ok()).unwrap_or(Date::MAX);
        let (year, month, day) = date.to_calendar_date();
        let second = self.ms / MS_PER_SECOND % SECONDS_PER_DAY;
        let parts = [
            (4, year.unsigned_abs().into()),
            (2, u8::from(month).into()),
            (2, day.into()),
            (2, second / 3600),
            (2, second / 60 % 60),
            (2, second % 60),
            (3, self.ms % MS_PER_SECOND),
        ];
        let mut text = [b'0'; FIXED_LENGTH];
        let mut slots = text.iter_mut();
        for (width, value) in parts {
            for position in (0..width).rev() {
                let [digit, ..] = (value / 10_u64.pow(position) % 10).to_le_bytes();
                if let Some(slot) = slots.next() {
                    *slot += digit;
                }
            }
        }
        text
    }

    /// Parses `YYYYMMDDHHmmSSfff`. Returns `None` for times that do not exist, and for leap seconds.
    pub(crate) fn parse_fixed(text: &[u8; FIXED_LENGTH]) -> Option<Self> {
        let (whole, fraction) = text.split_at(FIXED_LENGTH - 3);
        let ms = number(fraction)?;
        parse_seconds(whole, false).map(|seconds| Self { ms: seconds * MS_PER_SECOND + ms })
    }

    /// Returns the time as an ASN.1 `GeneralizedTime`, like `20171224161432.279Z`.
    pub(crate) fn to_generalized(self, format: Fraction) -> Vec<u8> {
        let fixed = self.to_fixed();
        let (whole, fraction) = fixed.split_at(FIXED_LENGTH - 3);
        let digits = match format {
            Fraction::Milliseconds => fraction.len(),
            Fraction::Shortest => {
                fraction.iter().rposition(|digit| *digit != b'0').map_or(0, |last| last + 1)
            }
        };
        let mut text = whole.to_vec();
        if digits > 0 {
            text.push(b'.');
            text.extend(fraction.iter().take(digits));
        }
        text.push(b'Z');
        text
    }

    /// Parses an ASN.1 `GeneralizedTime`. A leap second is the same as the first second of the next day.
    pub(crate) fn parse_generalized(text: &[u8], format: Fraction) -> Option<Self> {
        let (whole, fraction) = text.strip_suffix(b"Z")?.split_at_checked(FIXED_LENGTH - 3)?;
        let digits = if fraction.is_empty() { fraction } else { fraction.strip_prefix(b".")? };
        let is_valid = match format {
            Fraction::Milliseconds => digits.len() == 3,
            // A point without digits is invalid too.
            Fraction::Shortest => fraction.is_empty() || (digits.len() <= 3 && digits.last()? != &b'0'),
        };
        let ms = match (is_valid, digits) {
            (false, _) => return None,
            (true, []) => 0,
            (true, [_]) => number(digits)? * 100,
            (true, [_, _]) => number(digits)? * 10,
            (true, _) => number(digits)?,
        };
        let seconds = parse_seconds(whole, true)?;
        Some(Self { ms: seconds * MS_PER_SECOND + ms }).filter(|time| *time <= Self::MAX)
    }

    /// Reads an ASN.1 `GeneralizedTime` with a length prefix.
    pub(crate) fn read_generalized(
        reader: &mut Reader<'_>,
        field: &'static str,
        format: Fraction,
    ) -> Result<Self, FieldError> {
        Self::parse_generalized(reader.octets(field)?, format).ok_or(Problem::Time.in_field(field))
    }
}

impl From<SystemTime> for Timestamp {
    /// Returns the time rounded down to milliseconds, and the Unix epoch for earlier times.
    fn from(time: SystemTime) -> Self {
        let ms = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        Self::from_unix_ms(u64::try_from(ms).unwrap_or(u64::MAX))
    }
}

impl fmt::Display for Timestamp {
    /// Writes the time like `20171224161432.279Z`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.to_generalized(Fraction::Milliseconds)))
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Parses `YYYYMMDDHHmmSS`. Returns the number of seconds since the start of year 0.
fn parse_seconds(text: &[u8], allow_leap_second: bool) -> Option<u64> {
    let part = |from: usize, to: usize| number(text.get(from..to)?);
    let month = Month::try_from(u8::try_from(part(4, 6)?).ok()?).ok()?;
    let (year, day) = (part(0, 4)?.try_into().ok()?, part(6, 8)?.try_into().ok()?);
    let date = Date::from_calendar_date(year, month, day).ok()?;
    let (hour, minute, second) = (part(8, 10)?, part(10, 12)?, part(12, 14)?);
    let is_leap_second = allow_leap_second && (day, hour, minute, second) == (month.length(year), 23, 59, 60);
    if hour > 23 || minute > 59 || (second > 59 && !is_leap_second) {
        return None;
    }
    let days = u64::try_from(date.to_julian_day() - FIRST_DAY).ok()?;
    Some(days * SECONDS_PER_DAY + hour * 3600 + minute * 60 + second)
}

/// Parses a decimal number of a few digits, without a sign.
fn number(digits: &[u8]) -> Option<u64> {
    digits
        .iter()
        .try_fold(0, |value, digit| digit.is_ascii_digit().then(|| value * 10 + u64::from(digit - b'0')))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The examples of IL-RFC-30: the fixed format, the one of BTP, and the Unix time.
    const VALID: [(&str, &str, u64); 7] = [
        ("20171224161432279", "20171224161432.279Z", 1_514_132_072_279),
        ("20171224161432270", "20171224161432.27Z", 1_514_132_072_270),
        ("20171224161432200", "20171224161432.2Z", 1_514_132_072_200),
        ("20171224161432000", "20171224161432Z", 1_514_132_072_000),
        ("20161231235959852", "20161231235959.852Z", 1_483_228_799_852),
        ("20171225000000000", "20171225000000Z", 1_514_160_000_000),
        ("99991224161432279", "99991224161432.279Z", 253_401_668_072_279),
    ];

    fn fixed(text: &str) -> Option<Timestamp> {
        Timestamp::parse_fixed(text.as_bytes().try_into().ok()?)
    }

    fn generalized(text: &str) -> Option<Timestamp> {
        Timestamp::parse_generalized(text.as_bytes(), Fraction::Shortest)
    }

    #[test]
    fn valid_times_are_read_and_written() {
        for (short, long, ms) in VALID {
            let time = Timestamp::from_unix_ms(ms);
            assert_eq!((fixed(short), generalized(long)), (Some(time), Some(time)), "{short}");
            assert_eq!(time.to_fixed(), short.as_bytes());
            assert_eq!(time.to_generalized(Fraction::Shortest), long.as_bytes());
            assert_eq!(time.unix_ms(), ms);
        }
    }

    #[test]
    fn invalid_fixed_times_are_rejected() {
        // The examples of IL-RFC-30 with 17 characters, and days that do not exist.
        for text in [
            "20171324161432200",
            "20171224240000000",
            "20161231235960852",
            "20170229000000000",
            "20170431000000000",
            "20170100000000000",
            "2017122416143220 ",
            "+0171224161432200",
        ] {
            assert_eq!(fixed(text), None, "{text}");
        }
        assert!(fixed("20160229000000000").is_some());
    }

    #[test]
    fn invalid_generalized_times_are_rejected() {
        for text in [
            "20171224235312.431+0200",
            "20171224215312.4318Z",
            "20171224161432,279Z",
            "20171324161432.279Z",
            "20171224230000.20Z",
            "20171224230000.Z",
            "20171224240000Z",
            "2017122421531Z",
            "201712242153Z",
            "2017122421Z",
            "20171224235960Z",
            "99991231235960Z",
            "",
        ] {
            assert_eq!(generalized(text), None, "{text}");
        }
    }

    #[test]
    fn leap_second_is_the_first_second_of_the_next_day() {
        assert_eq!(generalized("20161231235960.852Z"), fixed("20170101000000852"));
    }

    proptest! {
        #[test]
        fn times_round_trip(ms in 0..=Timestamp::MAX.ms) {
            let time = Timestamp { ms };
            prop_assert_eq!(Timestamp::parse_fixed(&time.to_fixed()), Some(time));
            for format in [Fraction::Shortest, Fraction::Milliseconds] {
                prop_assert_eq!(Timestamp::parse_generalized(&time.to_generalized(format), format), Some(time));
            }
        }

        #[test]
        fn later_times_have_greater_digits(a in 0..=Timestamp::MAX.ms, b in 0..=Timestamp::MAX.ms) {
            prop_assert_eq!(Timestamp { ms: a }.to_fixed().cmp(&Timestamp { ms: b }.to_fixed()), a.cmp(&b));
        }
    }
}
