//! Liquidity curves of whole paths. They are short, and never promise more than arrives.

use pop_ilp::{Amount, CurvePoint, LiquidityCurve};

/// The maximum number of points of a curve, so that quotes and route updates stay small.
pub(super) const MAX_POINTS: usize = 16;

/// Returns the price curve of a path that consists of two parts. Returns `None` if nothing can be sent along both.
pub(super) fn join(first: &LiquidityCurve, next: &LiquidityCurve) -> Option<LiquidityCurve> {
    let joined = if rounds_down(first) { lower_by_one(first).join(next) } else { first.join(next) };
    joined.map(|curve| simplify(&curve))
}

/// Returns the price curve for a choice between two paths.
pub(super) fn combine(a: &LiquidityCurve, b: &LiquidityCurve) -> LiquidityCurve {
    simplify(&a.combine(b))
}

/// Returns whether some amounts on a price curve are between two units of the destination.
fn rounds_down(curve: &LiquidityCurve) -> bool {
    curve.points().array_windows().any(|[start, end]| {
        let width = end.source.get() - start.source.get();
        !(end.destination.get() - start.destination.get()).is_multiple_of(width)
    })
}

/// Lowers a price curve by one unit of its destination.
///
/// A connector rounds down before it forwards a packet. The next part of the path can turn the lost fraction into many
/// units of another asset.
fn lower_by_one(curve: &LiquidityCurve) -> LiquidityCurve {
    let lower = |source: Amount| {
        let destination = curve.destination_amount(source).get().saturating_sub(1);
        CurvePoint { source, destination: destination.into() }
    };
    let Some(first) = curve.points().first().map(|point| point.source) else { return curve.clone() };
    let mut points = vec![lower(first)];
    // Below this amount, less than one unit arrives, and the lowered curve stays at zero.
    let rises = curve.source_amount(Amount::new(1)).unwrap_or(Amount::MAX).get();
    let bend = [rises.saturating_sub(1), rises].map(Amount::new);
    let rest = curve.points().iter().map(|point| point.source).filter(|source| source.get() > rises);
    for source in bend.into_iter().chain(rest) {
        if points.last().is_some_and(|last| last.source < source) {
            points.push(lower(source));
        }
    }
    LiquidityCurve::new(points).unwrap_or_else(|_| curve.clone())
}

/// Removes points of a price curve until at most [`MAX_POINTS`] are left: each time the one whose loss lowers the curve
/// least.
fn simplify(curve: &LiquidityCurve) -> LiquidityCurve {
    let mut points = curve.points().to_vec();
    while points.len() > MAX_POINTS {
        let removals = points.array_windows().enumerate().map(|(index, [before, removed, after])| {
            let (lowered, loss) = remove(before, removed, after);
            (loss, index + 1, lowered)
        });
        let Some((_, index, lowered)) = removals.min_by_key(|(loss, index, _)| (*loss, *index)) else {
            break;
        };
        points.remove(index);
        if let Some(after) = points.get_mut(index) {
            after.destination = lowered;
        }
    }
    LiquidityCurve::new(points).unwrap_or_else(|_| curve.clone())
}

/// Returns the new destination amount of the point `after` if the point between it and `before` is removed, and by how
/// much the curve is lowered.
fn remove(before: &CurvePoint, removed: &CurvePoint, after: &CurvePoint) -> (Amount, u64) {
    let line = |end: &CurvePoint, source: Amount| {
        let width = u128::from(end.source.get() - before.source.get());
        let height = u128::from(end.destination.get() - before.destination.get());
        let rise = u128::from(source.get() - before.source.get()) * height / width;
        before.destination.get().saturating_add(u64::try_from(rise).unwrap_or(u64::MAX))
    };
    // If the curve bends upwards, a direct line would be above the removed point.
    let lowered = line(removed, after.source).min(after.destination.get());
    if lowered < after.destination.get() {
        (lowered.into(), after.destination.get() - lowered)
    } else {
        (after.destination, removed.destination.get().saturating_sub(line(after, removed.source)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn curves(points: std::ops::Range<usize>) -> impl Strategy<Value = LiquidityCurve> {
        proptest::collection::vec((1_u64..50, 0_u64..50), points).prop_map(|steps| {
            let (mut source, mut destination) = (0, 0);
            let points = steps.iter().map(|(width, height)| {
                (source, destination) = (source + width, destination + height);
                CurvePoint { source: source.into(), destination: destination.into() }
            });
            LiquidityCurve::new(points.collect()).unwrap()
        })
    }

    fn all_amounts() -> impl Iterator<Item = Amount> {
        (0..2100).map(Amount::new)
    }

    proptest! {
        #[test]
        fn joined_curves_never_promise_more_than_arrives(first in curves(1..8), next in curves(1..8)) {
            if let Some(joined) = join(&first, &next) {
                for source in all_amounts() {
                    let arrives = next.destination_amount(first.destination_amount(source));
                    prop_assert!(joined.destination_amount(source) <= arrives, "{} {:?}", source, joined);
                }
            }
        }

        #[test]
        fn simplified_curves_are_short_and_never_promise_more(curve in curves(17..40)) {
            let short = simplify(&curve);
            prop_assert!(short.points().len() <= MAX_POINTS);
            for source in all_amounts() {
                prop_assert!(short.destination_amount(source) <= curve.destination_amount(source));
            }
        }
    }

    #[test]
    fn paths_without_rounding_are_exact() {
        let curve = |points: &[(u64, u64)]| {
            let points =
                points.iter().map(|(a, b)| CurvePoint { source: (*a).into(), destination: (*b).into() });
            LiquidityCurve::new(points.collect()).unwrap()
        };
        let same_asset = curve(&[(0, 0), (1000, 1000)]);
        assert_eq!(join(&same_asset, &same_asset), Some(same_asset.clone()));
        // Half of the units are lost in between: 3 becomes 1, which becomes 100.
        let joined = join(&curve(&[(0, 0), (10, 5)]), &curve(&[(0, 0), (5, 500)])).unwrap();
        assert!(joined.destination_amount(Amount::new(3)) <= Amount::new(100));
    }
}
