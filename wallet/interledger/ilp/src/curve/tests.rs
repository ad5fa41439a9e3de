use proptest::prelude::*;

use super::*;

fn curve(points: &[(u64, u64)]) -> LiquidityCurve {
    let point = |(source, destination): &(u64, u64)| CurvePoint {
        source: Amount::new(*source),
        destination: Amount::new(*destination),
    };
    LiquidityCurve::new(points.iter().map(point).collect()).unwrap()
}

#[test]
fn points_have_the_published_encoding() {
    // The example of IL-RFC-8.
    let encoded = data_encoding::BASE64.decode(b"AAAAAAAAAAAAAAAAAAAAAAAAAAAKAAAAAAAAAAkBAAA=").unwrap();
    let example = curve(&[(0, 0), (10, 265)]);
    assert_eq!(example.encode().as_flattened(), encoded);
    assert_eq!(LiquidityCurve::decode(encoded.as_chunks().0), Ok(example));
    let upper_half = curve(&[(1 << 32, 2 << 32)]).encode();
    assert_eq!(upper_half, [[1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0]]);
}

#[test]
fn points_must_increase() {
    let new = |points: &[(u64, u64)]| {
        let points = points.iter().map(|(a, b)| CurvePoint { source: (*a).into(), destination: (*b).into() });
        LiquidityCurve::new(points.collect()).map(drop)
    };
    assert_eq!(new(&[]), Err(CurveError::Empty));
    assert_eq!(new(&[(1, 1), (1, 2)]), Err(CurveError::Order));
    assert_eq!(new(&[(1, 2), (2, 1)]), Err(CurveError::Order));
    assert_eq!(new(&[(1, 2), (2, 2)]), Ok(()));
}

#[test]
fn amounts_are_rounded_against_the_sender() {
    let example = curve(&[(0, 0), (10, 265)]);
    for (source, destination) in [(0, 0), (5, 132), (9, 238), (10, 265), (11, 265)] {
        assert_eq!(example.destination_amount(Amount::new(source)), Amount::new(destination));
    }
    for (destination, source) in [(0, Some(0)), (200, Some(8)), (265, Some(10)), (266, None)] {
        assert_eq!(example.source_amount(Amount::new(destination)), source.map(Amount::new));
    }
    assert_eq!(curve(&[(10, 5)]).destination_amount(Amount::new(9)), Amount::ZERO);
}

#[test]
fn better_parts_are_combined() {
    let combined = curve(&[(0, 0), (50, 60)]).combine(&curve(&[(0, 0), (100, 100)]));
    assert_eq!(combined, curve(&[(0, 0), (50, 60), (60, 60), (100, 100)]));
    // The second route needs at least 100. Below that, it must not improve the result.
    let combined = curve(&[(0, 0), (200, 20)]).combine(&curve(&[(100, 90), (200, 180)]));
    assert_eq!(combined, curve(&[(0, 0), (99, 9), (100, 90), (200, 180)]));
}

#[test]
fn routes_are_joined() {
    let joined = curve(&[(0, 0), (200, 100)]).join(&curve(&[(0, 0), (50, 60)]));
    assert_eq!(joined, Some(curve(&[(0, 0), (100, 60)])));
    assert_eq!(curve(&[(0, 0), (200, 100)]).join(&curve(&[(101, 1), (200, 2)])), None);
}

fn curves() -> impl Strategy<Value = LiquidityCurve> {
    // Small steps reach the special cases, large ones the limits of the arithmetic.
    let step = || prop_oneof![0_u64..4, 0_u64..1000, 0..u64::MAX / 8];
    proptest::collection::vec((step(), step()), 1..7).prop_map(|steps| {
        let mut points = Vec::new();
        let (mut source, mut destination) = (0, 0);
        for (index, (a, b)) in steps.into_iter().enumerate() {
            source += a + u64::from(index > 0);
            destination += b;
            points.push((source, destination));
        }
        curve(&points)
    })
}

/// Amounts close to the points of a curve, and others.
fn amounts(curve: &LiquidityCurve, random: u64) -> Vec<Amount> {
    let near = |source: u64| [source.saturating_sub(1), source, source.saturating_add(1), source / 2];
    let sources = curve.sources().into_iter().flat_map(near);
    sources.chain([0, random, random % 1000, u64::MAX]).map(Amount::new).collect()
}

proptest! {
    #[test]
    fn encoding_round_trips(curve in curves()) {
        prop_assert_eq!(LiquidityCurve::decode(&curve.encode()), Ok(curve));
    }

    #[test]
    fn source_amount_is_the_smallest_that_suffices(curve in curves(), random: u64) {
        for destination in amounts(&curve, random).into_iter().map(|source| curve.destination_amount(source)) {
            let source = curve.source_amount(destination).unwrap();
            prop_assert!(curve.destination_amount(source) >= destination);
            if source > curve.first().source {
                let less = Amount::new(source.get() - 1);
                prop_assert!(curve.destination_amount(less) < destination);
            }
        }
        let too_much = curve.last().destination.get().checked_add(1).unwrap();
        prop_assert_eq!(curve.source_amount(Amount::new(too_much)), None);
    }

    #[test]
    fn combined_routes_promise_what_the_better_one_delivers(a in curves(), b in curves(), random: u64) {
        let combined = a.combine(&b);
        prop_assert!(LiquidityCurve::new(combined.points().to_vec()).is_ok());
        for source in amounts(&a, random).into_iter().chain(amounts(&b, random)) {
            let better = a.destination_amount(source).max(b.destination_amount(source));
            let promised = combined.destination_amount(source);
            prop_assert!(promised <= better && better.get() - promised.get() <= 1, "{source}: {promised} {better}");
        }
    }

    #[test]
    fn joined_routes_promise_at_most_one_unit_too_much(a in curves(), b in curves(), random: u64) {
        let Some(joined) = a.join(&b) else {
            prop_assert!(a.last().destination < b.first().source);
            return Ok(());
        };
        prop_assert!(LiquidityCurve::new(joined.points().to_vec()).is_ok());
        for source in amounts(&a, random).into_iter().chain(amounts(&joined, random)) {
            let between = a.destination_amount(source);
            let one_more = Amount::new(between.get().saturating_add(1));
            let promised = joined.destination_amount(source);
            prop_assert!(promised <= b.destination_amount(one_more), "{source}: {promised}");
        }
    }
}
