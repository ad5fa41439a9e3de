//! Whether the memory and the descriptors of a node level off.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pop_testkit::Node;

use crate::table::{median, to_f64, to_mib};

/// The shortest run that is judged. In a shorter one, caches and allocators still fill.
pub(super) const MIN_DURATION: Duration = Duration::from_secs(600);
/// The factor by which the memory in the last third of a run may exceed that in the second.
const MAX_GROWTH: f64 = 1.1;
/// The same for descriptors, as a difference: less than one for each kill in a third of half an hour.
const SPARE_DESCRIPTORS: f64 = 8.0;

/// What a node uses at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResourceUse {
    pub(super) memory_mib: f64,
    pub(super) descriptors: u64,
}

impl ResourceUse {
    pub(super) fn of(node: &Node) -> Result<Self> {
        let open = std::fs::read_dir(format!("/proc/{}/fd", node.pid().context("the daemon does not run")?))?;
        Ok(Self { memory_mib: to_mib(node.resident_memory()?), descriptors: open.count().try_into()? })
    }
}

/// Compares the medians of the last two thirds of a run, and returns a summary.
pub(super) fn check(samples: &[ResourceUse], duration: Duration) -> Result<String> {
    let thirds = |value: fn(&ResourceUse) -> f64| {
        let values: Vec<f64> = samples.iter().map(value).collect();
        [0, 1, 2].map(|third| median(&values[values.len() * third / 3..values.len() * (third + 1) / 3]))
    };
    let (memory, descriptors) = (thirds(|one| one.memory_mib), thirds(|one| to_f64(one.descriptors)));
    let summary =
        format!("the thirds of the run have medians of {memory:.0?} MiB and {descriptors:.0?} descriptors");
    if duration < MIN_DURATION {
        return Ok(format!("{summary}; too short to judge"));
    }
    ensure!(memory[2] <= memory[1] * MAX_GROWTH, "the memory grows: {summary}");
    ensure!(descriptors[2] <= descriptors[1] + SPARE_DESCRIPTORS, "the descriptors grow: {summary}");
    Ok(format!("{summary}; both level off"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_growth_fails_but_warming_up_and_peaks_do_not() {
        type Curve = fn(u64) -> (u64, u64);
        let curves: [(Curve, bool); 4] = [
            (|minute| (60 + 10 * minute.min(9), 50 + minute.min(9)), true),
            (|minute| if minute == 28 { (900, 900) } else { (100, 50) }, true),
            (|minute| (100 + 2 * minute, 50), false),
            (|minute| (100, 30 + minute), false),
        ];
        for (number, (curve, passes)) in curves.into_iter().enumerate() {
            let sample = |(memory, descriptors)| ResourceUse { memory_mib: to_f64(memory), descriptors };
            let samples: Vec<_> = (0..30).map(curve).map(sample).collect();
            assert_eq!(check(&samples, MIN_DURATION).is_ok(), passes, "curve {number}");
        }
    }
}
