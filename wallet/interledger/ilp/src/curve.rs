//! Liquidity curves: which amount arrives for each amount that is sent.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use crate::amount::Amount;

/// A point as ILQP encodes it: the source amount and the destination amount. Each is written as two 32-bit integers,
/// the upper half first, but the bytes of each half in little-endian order. This is the format of the only
/// implementation that was in use, `ilp-routing`.
pub type EncodedPoint = [u8; 16];

/// A price curve: the relation between the amount that a sender sends and the amount that arrives, along one or several
/// routes.
///
/// It consists of lines between points. Less than the first source amount cannot be sent. More than the last one can
/// be sent, but does not increase the amount that arrives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiquidityCurve {
    /// At least one point. Source amounts increase, and destination amounts do not decrease.
    points: Vec<CurvePoint>,
}

/// A point of a [`LiquidityCurve`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CurvePoint {
    /// The amount that is sent, in the asset of the sender.
    pub source: Amount,
    /// The amount that arrives, in the asset of the receiver.
    pub destination: Amount,
}

/// The reason why a list of points is not a valid [`LiquidityCurve`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CurveError {
    /// There are no points.
    #[error("a liquidity curve needs at least one point")]
    Empty,
    /// Two points are in the wrong order.
    #[error("the amounts of a liquidity curve must increase from point to point")]
    Order,
}

impl LiquidityCurve {
    /// Creates a curve.
    ///
    /// # Errors
    /// There is no point, or the amounts do not increase.
    pub fn new(points: Vec<CurvePoint>) -> Result<Self, CurveError> {
        if points.is_empty() {
            return Err(CurveError::Empty);
        }
        let increases = |pair: &[CurvePoint]| match pair {
            [a, b] => a.source < b.source && a.destination <= b.destination,
            _ => false,
        };
        if points.windows(2).all(increases) { Ok(Self { points }) } else { Err(CurveError::Order) }
    }

    /// Decodes a curve from the points in a price quote.
    ///
    /// # Errors
    /// There is no point, or the amounts do not increase.
    pub fn decode(points: &[EncodedPoint]) -> Result<Self, CurveError> {
        let amount = |bytes: [u8; 8]| {
            let [a, b, c, d, e, f, g, h] = bytes;
            Amount::new(u64::from_be_bytes([d, c, b, a, h, g, f, e]))
        };
        let point = |bytes: &EncodedPoint| {
            let [a, b, c, d, e, f, g, h, rest @ ..] = *bytes;
            CurvePoint { source: amount([a, b, c, d, e, f, g, h]), destination: amount(rest) }
        };
        Self::new(points.iter().map(point).collect())
    }

    /// Encodes the curve as the points of a price quote.
    pub fn encode(&self) -> Vec<EncodedPoint> {
        let amount = |amount: Amount| {
            let [a, b, c, d, e, f, g, h] = amount.get().to_be_bytes();
            [d, c, b, a, h, g, f, e]
        };
        let point = |point: &CurvePoint| {
            let mut bytes = [0; 16];
            let (source, destination) = bytes.split_at_mut(8);
            source.copy_from_slice(&amount(point.source));
            destination.copy_from_slice(&amount(point.destination));
            bytes
        };
        self.points.iter().map(point).collect()
    }

    /// Returns the points of the curve.
    pub fn points(&self) -> &[CurvePoint] {
        &self.points
    }

    /// Returns the amount that arrives if `source` is sent, rounded down.
    pub fn destination_amount(&self, source: Amount) -> Amount {
        self.value_at(source.get()).whole.into()
    }

    /// Returns the smallest amount to send so that at least `destination` arrives. Returns `None` if that is more than
    /// can arrive.
    pub fn source_amount(&self, destination: Amount) -> Option<Amount> {
        let next = self.points.partition_point(|point| point.destination < destination);
        let end = self.points.get(next)?;
        let Some(start) = next.checked_sub(1).and_then(|index| self.points.get(index)) else {
            return Some(end.source);
        };
        let missing = u128::from(destination.get() - start.destination.get());
        let (width, height) = size(start, end);
        // Rounded up, and not larger than `width`.
        let source = (missing * width).div_ceil(height);
        u64::try_from(source).ok().and_then(|source| start.source.get().checked_add(source)).map(Amount::new)
    }

    /// Combines two routes to the same destination: for each amount, the result is the better one.
    ///
    /// The result never promises more than the better route, and less only by rounding.
    #[must_use]
    pub fn combine(&self, other: &Self) -> Self {
        let start = self.first().source.min(other.first().source).get();
        let mut sources = self.sources();
        sources.extend(other.sources());
        // Where a route begins, the amount can jump.
        sources.extend([self, other].map(|curve| curve.first().source.get().saturating_sub(1)));
        let sources: BTreeSet<u64> = sources.range(start..).copied().collect();
        let crossings =
            sources.iter().zip(sources.iter().skip(1)).filter_map(|(a, b)| self.crossing(other, *a, *b));
        let crossings: Vec<u64> = crossings.flat_map(|after| [after - 1, after]).collect();
        let better = |source: u64| self.value_at(source).whole.max(other.value_at(source).whole);
        Self::through(sources.into_iter().chain(crossings).collect(), better)
    }

    /// Joins two routes, where the second one begins with the asset in which the first one ends. Returns `None` if
    /// nothing can be sent along both.
    ///
    /// Connectors round down. So the amount that arrives can be less than promised, by the value of one unit of the
    /// asset in between.
    pub fn join(&self, next: &Self) -> Option<Self> {
        let start = self.source_amount(next.first().source)?.get();
        let mut sources = self.sources();
        for point in &next.points {
            let Some(source) = self.source_amount(point.source).map(Amount::get) else { break };
            sources.insert(source);
            // If no amount leads exactly to the point, the line changes its direction between two amounts.
            let arrives = self.value_at(source);
            if arrives.part > 0 || arrives.whole > point.source.get() {
                sources.insert(source.saturating_sub(1));
            }
        }
        // More than the last point of the second route does not increase the amount that arrives.
        let end = self.source_amount(next.last().source).map_or(u64::MAX, Amount::get);
        let sources = sources.range(start..=end.max(start)).copied().collect();
        Some(Self::through(sources, |source| {
            next.destination_amount(self.destination_amount(Amount::new(source))).get()
        }))
    }

    /// Creates the curve that has these source amounts, and the destination amounts that `destination` returns for
    /// them, without points that lie on a line.
    fn through(sources: BTreeSet<u64>, destination: impl Fn(u64) -> u64) -> Self {
        let mut points: Vec<CurvePoint> = Vec::with_capacity(sources.len());
        for source in sources {
            let point = CurvePoint { source: source.into(), destination: destination(source).into() };
            if let [.., before, last] = points.as_slice() {
                let ((a, b), (c, d)) = (size(before, last), size(last, &point));
                if a * d == b * c {
                    points.pop();
                }
            }
            points.push(point);
        }
        Self { points }
    }

    /// Returns the smallest source amount in `start + 1..end` at which the other route is better than at `start`, if
    /// both are lines there.
    fn crossing(&self, other: &Self, start: u64, end: u64) -> Option<u64> {
        let order = |source: u64| self.value_at(source).cmp(&other.value_at(source));
        let before = order(start);
        if before == Ordering::Equal || order(end) != before.reverse() {
            return None;
        }
        let (mut same, mut changed) = (start, end);
        while changed - same > 1 {
            let middle = same + (changed - same) / 2;
            if order(middle) == before {
                same = middle;
            } else {
                changed = middle;
            }
        }
        Some(changed)
    }

    /// Returns the exact amount that arrives if `source` is sent.
    fn value_at(&self, source: u64) -> Value {
        let next = self.points.partition_point(|point| point.source.get() <= source);
        let Some(start) = next.checked_sub(1).and_then(|index| self.points.get(index)) else {
            return Value { whole: 0, part: 0, of: 1 };
        };
        let Some(end) = self.points.get(next) else {
            return Value { whole: start.destination.get(), part: 0, of: 1 };
        };
        let (width, height) = size(start, end);
        let product = u128::from(source - start.source.get()) * height;
        // Less than the height, so the conversion and the sum cannot fail.
        let whole = u64::try_from(product / width).unwrap_or(u64::MAX);
        Value { whole: start.destination.get().saturating_add(whole), part: product % width, of: width }
    }

    /// Returns the first point of the curve.
    fn first(&self) -> CurvePoint {
        self.points[0]
    }

    /// Returns the last point of the curve.
    fn last(&self) -> CurvePoint {
        self.points[self.points.len() - 1]
    }

    /// Returns the source amounts of all points.
    fn sources(&self) -> BTreeSet<u64> {
        self.points.iter().map(|point| point.source.get()).collect()
    }
}

/// Returns the differences between the source amounts and between the destination amounts of two points. Their product
/// with another difference fits into 128 bits.
fn size(start: &CurvePoint, end: &CurvePoint) -> (u128, u128) {
    let difference = |start: Amount, end: Amount| u128::from(end.get() - start.get());
    (difference(start.source, end.source), difference(start.destination, end.destination))
}

/// An exact amount on a curve: `whole + part / of`, where the fraction is less than one.
struct Value {
    whole: u64,
    part: u128,
    of: u128,
}

impl Value {
    fn cmp(&self, other: &Self) -> Ordering {
        self.whole.cmp(&other.whole).then_with(|| (self.part * other.of).cmp(&(other.part * self.of)))
    }
}

#[cfg(test)]
mod tests;
