//! Options for local walks.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use pop_units::ByteCount;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{MAX_DEPTH, MAX_WAITING, Scope};

/// The part of a DAG that a [`Walk`](super::Walk) visits, with options for walks over local blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WalkSelection {
    /// The part of the DAG.
    pub scope: Scope,
    /// Visit a block each time it is linked (`dups=y` for CAR). A few small blocks can then make the walk practically
    /// endless, so set a budget.
    pub repeats: bool,
    /// Treat blocks with unsupported codecs below the target as leaves. Otherwise they end the walk with an error,
    /// because their links are unknown.
    pub unknown_codecs_are_leaves: bool,
    /// The limits of the walk.
    pub budget: WalkBudget,
}

impl WalkSelection {
    /// Returns a selection with the default options.
    pub const fn new(scope: Scope) -> Self {
        Self { scope, repeats: false, unknown_codecs_are_leaves: false, budget: WalkBudget::MAX }
    }
}

/// The limits on the number and size of the blocks that a walk visits. If one is exceeded, the walk ends with an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalkBudget {
    /// The maximum number of visited blocks, including repeated ones.
    pub blocks: u64,
    /// The maximum total size of the visited blocks.
    pub bytes: ByteCount,
    /// The maximum number of links from the root to a block; [`MAX_DEPTH`] by default. Depth takes no memory.
    pub depth: u32,
    /// The maximum number of pending links. Limited to [`MAX_WAITING`]. Each takes 192 bytes.
    pub waiting: usize,
    /// The maximum number of visited blocks to remember. Each takes 57 bytes.
    pub seen: usize,
}

impl WalkBudget {
    /// No limits other than those of transfers between nodes.
    pub const MAX: Self = Self {
        blocks: u64::MAX,
        bytes: ByteCount::new(u64::MAX),
        depth: MAX_DEPTH,
        waiting: MAX_WAITING,
        seen: usize::MAX,
    };
}

impl Default for WalkBudget {
    fn default() -> Self {
        Self::MAX
    }
}

/// A byte range of a file: the `entity-bytes` parameter of trustless gateways, `from:to`.
///
/// Both ends are inclusive. Negative numbers count from the end of the file: `-1` is the last byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ByteRange {
    /// The first byte.
    pub from: i64,
    /// The last byte; `None` means the end of the file, written as `*`.
    pub to: Option<i64>,
}

/// The error for a string that is not a byte range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseByteRangeError {
    /// The string does not have the format `from:to`.
    #[error("a byte range must have the form from:to with two 64-bit integers, or from:*")]
    Form,
    /// The range ends before it begins, whatever the size of the file.
    #[error("the byte range ends before it begins")]
    Order,
}

impl ByteRange {
    /// Returns the absolute byte range in a file of `size` bytes; `None` if it is empty.
    pub fn to_absolute(self, size: u64) -> Option<Range<u64>> {
        let last = size.checked_sub(1)?;
        let from = match u64::try_from(self.from) {
            Ok(from) => from,
            // Positions before the start of the file are clamped to the start.
            Err(_) => size.saturating_sub(self.from.unsigned_abs()),
        };
        let to = match self.to {
            None => last,
            Some(to) => match u64::try_from(to) {
                Ok(to) => to.min(last),
                Err(_) => size.checked_sub(to.unsigned_abs())?,
            },
        };
        (from <= to).then_some(from..to.saturating_add(1))
    }

    /// Returns true if this range includes all bytes of `other`, whatever the size of the file. If only one of two positions
    /// counts from the end, their order is not known.
    pub fn contains(&self, other: &Self) -> bool {
        let starts_before = self.from == 0 || is_at_or_before(self.from, other.from);
        let ends_after = match (self.to, other.to) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(to), Some(other)) => is_at_or_before(other, to),
        };
        starts_before && ends_after
    }

    /// Returns true if the ranges have no byte in common, whatever the size of the file.
    pub fn is_disjoint(&self, other: &Self) -> bool {
        let ends_before = |one: &Self, other: &Self| {
            one.to.is_some_and(|to| to != other.from && is_at_or_before(to, other.from))
        };
        ends_before(self, other) || ends_before(other, self)
    }
}

impl Serialize for ByteRange {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ByteRange {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

impl fmt::Display for ByteRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.to {
            Some(to) => write!(f, "{}:{to}", self.from),
            None => write!(f, "{}:*", self.from),
        }
    }
}

impl FromStr for ByteRange {
    type Err = ParseByteRangeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (from, to) = text.split_once(':').ok_or(ParseByteRangeError::Form)?;
        let from = parse_integer(from)?;
        let to = if to == "*" { None } else { Some(parse_integer(to)?) };
        // If only one bound counts from the end of the file, the order depends on the file size.
        let backwards = to.is_some_and(|to| to < from && from.is_negative() == to.is_negative());
        if backwards { Err(ParseByteRangeError::Order) } else { Ok(Self { from, to }) }
    }
}

/// Returns true if the position `one` in a file is not after `other`. Negative positions count from the end of the
/// file; false if the order depends on its size.
const fn is_at_or_before(one: i64, other: i64) -> bool {
    one.is_negative() == other.is_negative() && one <= other
}

/// Parses an integer, but rejects a leading plus sign, which `parse` accepts.
fn parse_integer(text: &str) -> Result<i64, ParseByteRangeError> {
    let number = text.parse().map_err(|_| ParseByteRangeError::Form)?;
    if text.starts_with('+') { Err(ParseByteRangeError::Form) } else { Ok(number) }
}

#[cfg(test)]
mod tests;
