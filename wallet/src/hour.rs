//! Hours in UTC, by which the wallet records spending and sales.

/// An hour in UTC, as the number of hours since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Hour(pub(crate) u64);

impl Hour {
    const SECONDS: u64 = 3600;

    /// Returns the hour that contains a Unix timestamp in seconds.
    pub const fn from_unix_seconds(seconds: u64) -> Self {
        Self(seconds / Self::SECONDS)
    }

    /// Returns the Unix timestamp in seconds at which the hour ends.
    pub const fn end(self) -> u64 {
        self.0.saturating_add(1).saturating_mul(Self::SECONDS)
    }

    /// Returns the number of hours since `earlier`, or zero if that is later.
    pub(crate) const fn hours_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the day that contains the hour, as the number of days since 1970.
    pub(crate) const fn day(self) -> u64 {
        self.0 / 24
    }

    /// Returns whether this hour is `now` or one of the 24 hours before it.
    pub(crate) fn is_within_a_day_of(self, now: Self) -> bool {
        now.hours_since(self) <= 24
    }
}
