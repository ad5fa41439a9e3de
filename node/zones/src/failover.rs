//! The order in which the origins of a zone are asked: a state machine without I/O.

use std::time::{Duration, Instant};

/// How long an origin comes last after it has not answered. Then one read tries it first.
const PAUSE: Duration = Duration::from_secs(10);

/// For each origin whose last request got no response, when it was last tried.
#[derive(Debug)]
pub(crate) struct Failover(Vec<Option<Instant>>);

impl Failover {
    pub(crate) fn new(origins: usize) -> Self {
        Self(vec![None; origins])
    }

    /// Returns the indexes of the origins for a request: those that work in their order, and then the others. Only a request
    /// that can be repeated tries an origin that has failed.
    pub(crate) fn order(&mut self, may_repeat: bool, now: Instant) -> Vec<usize> {
        let (mut first, mut last, mut may_probe) = (Vec::new(), Vec::new(), may_repeat);
        for (index, failed) in self.0.iter_mut().enumerate() {
            let is_probe = may_probe && failed.is_some_and(|at| now >= at + PAUSE);
            if is_probe {
                *failed = Some(now);
            }
            if failed.is_none() || is_probe {
                first.push(index);
                may_probe = false;
            } else {
                last.push(index);
            }
        }
        [first, last].concat()
    }

    /// Records whether an origin has sent a response.
    pub(crate) fn record(&mut self, index: usize, has_answered: bool, now: Instant) {
        if let Some(failed) = self.0.get_mut(index) {
            *failed = (!has_answered).then_some(now);
        }
    }

    /// Returns whether an origin has failed that comes before this one.
    pub(crate) fn has_failed_before(&self, index: usize) -> bool {
        self.0.iter().take(index).any(Option::is_some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_origin_comes_last_until_one_read_finds_it_working() {
        let (mut failover, start) = (Failover::new(3), Instant::now());
        for (second, result, may_repeat, order) in [
            (0, None, true, [0, 1, 2]),
            (0, Some((0, false)), true, [1, 2, 0]),
            (5, Some((1, false)), true, [2, 0, 1]),
            (10, None, false, [2, 0, 1]),
            (10, None, true, [0, 2, 1]),
            (11, None, true, [2, 0, 1]),
            (15, None, true, [1, 2, 0]),
            (16, Some((0, true)), false, [0, 2, 1]),
            (60, None, true, [0, 2, 1]),
        ] {
            let now = start + Duration::from_secs(second);
            if let Some((index, has_answered)) = result {
                failover.record(index, has_answered, now);
            }
            assert_eq!(failover.order(may_repeat, now), order, "at {second} s");
        }
    }
}
