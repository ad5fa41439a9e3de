//! The order in which the origins of a zone are asked: a state machine without I/O.

use std::time::{Duration, Instant};

/// How long an origin comes last after it has not answered. Then one read tries it first.
const PAUSE: Duration = Duration::from_secs(10);

/// What requests and checks have shown about each origin.
#[derive(Debug)]
pub(crate) struct Failover {
    origins: Vec<Standing>,
    /// The origin that wins the next tie.
    turn: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Standing {
    /// When it was last tried, if its last request has failed.
    failed: Option<Instant>,
    /// Whether its last check has failed.
    is_out: bool,
    /// Whether any check has ended.
    is_checked: bool,
    /// Whether any request has ended.
    is_tried: bool,
    /// The number of its requests whose responses have not ended.
    outstanding: usize,
}

impl Standing {
    const fn is_healthy(&self) -> bool {
        self.failed.is_none() && !self.is_out
    }
}

impl Failover {
    pub(crate) fn new(origins: usize) -> Self {
        Self { origins: vec![Standing::default(); origins], turn: 0 }
    }

    /// Returns the indexes of the origins for a request: those that work in their order, and then the others. Only a request
    /// that can be repeated tries an origin that has failed.
    pub(crate) fn order(&mut self, may_repeat: bool, now: Instant) -> Vec<usize> {
        let (mut first, mut last, mut may_probe) = (Vec::new(), Vec::new(), may_repeat);
        for (index, Standing { failed, .. }) in self.origins.iter_mut().enumerate() {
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
        first.append(&mut last);
        first
    }

    /// Chooses the next origin for a request of a zone with checks, and counts the request until [`Self::release`].
    ///
    /// `preferred` comes first unless it is out. Then come the healthy ones: in their order, or with `is_balanced` by their
    /// outstanding requests and in turn; those without a check yet come last. One that is out is chosen only while none is healthy.
    pub(crate) fn acquire(
        &mut self,
        is_balanced: bool,
        preferred: Option<usize>,
        tried: &[usize],
    ) -> Option<usize> {
        let count = self.origins.len();
        let turn = self.turn;
        let has_healthy = self.origins.iter().any(Standing::is_healthy);
        let untried = self.origins.iter_mut().enumerate().filter(|(index, _)| !tried.contains(index));
        let usable = untried.filter(|(_, origin)| !(origin.is_out && has_healthy));
        let (index, origin) = usable.min_by_key(|(index, origin)| {
            let place =
                if is_balanced { (origin.outstanding, (index + count - turn) % count) } else { (0, *index) };
            (origin.is_out, preferred != Some(*index), !origin.is_checked, origin.failed.is_some(), place)
        })?;
        origin.outstanding += 1;
        self.turn = (index + 1) % count;
        Some(index)
    }

    /// Notes that a request from [`Self::acquire`] has ended.
    pub(crate) fn release(&mut self, index: usize) {
        if let Some(origin) = self.origins.get_mut(index) {
            origin.outstanding = origin.outstanding.saturating_sub(1);
        }
    }

    /// Records whether an origin has sent a usable response.
    pub(crate) fn record(&mut self, index: usize, has_answered: bool, now: Instant) {
        if let Some(origin) = self.origins.get_mut(index) {
            origin.failed = (!has_answered).then_some(now);
            origin.is_tried = true;
        }
    }

    /// Records the result of a check. One that passes also makes up for a failed request.
    pub(crate) fn record_check(&mut self, index: usize, has_passed: bool) {
        if let Some(origin) = self.origins.get_mut(index) {
            origin.is_checked = true;
            origin.is_out = !has_passed;
            origin.failed.take_if(|_| has_passed);
        }
    }

    /// Returns whether an origin has failed that comes before this one.
    pub(crate) fn has_failed_before(&self, index: usize) -> bool {
        self.origins.iter().take(index).any(|origin| origin.failed.is_some())
    }

    /// Returns for each origin whether it is healthy, if anything has shown that.
    pub(crate) fn health(&self) -> Vec<Option<bool>> {
        self.origins
            .iter()
            .map(|origin| (origin.is_tried || origin.is_checked).then_some(origin.is_healthy()))
            .collect()
    }

    pub(crate) fn are_all_healthy(&self) -> bool {
        self.origins.iter().all(Standing::is_healthy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    enum Event {
        Nothing,
        Ends(usize),
        Fails(usize),
        Check(usize, bool),
    }

    #[test]
    fn a_balanced_request_goes_to_the_healthy_origin_with_the_fewest_requests() {
        let mut failover = Failover::new(3);
        (0..3).for_each(|index| failover.record_check(index, true));
        for (step, (event, preferred, tried, expected)) in [
            (Event::Nothing, None, vec![], Some(0)),
            (Event::Ends(0), None, vec![], Some(1)),
            (Event::Nothing, None, vec![], Some(2)),
            (Event::Ends(2), None, vec![], Some(0)),
            // It is the turn of the second, which is still busy.
            (Event::Nothing, None, vec![], Some(2)),
            (Event::Fails(0), None, vec![], Some(1)),
            (Event::Check(2, false), None, vec![], Some(1)),
            (Event::Nothing, None, vec![1], Some(0)),
            (Event::Nothing, None, vec![1, 0], None),
            (Event::Nothing, Some(0), vec![], Some(0)),
            (Event::Nothing, Some(2), vec![], Some(1)),
            // None is healthy.
            (Event::Fails(1), None, vec![1, 0], Some(2)),
            (Event::Check(0, true), None, vec![], Some(0)),
            (Event::Check(2, true), None, vec![], Some(2)),
        ]
        .into_iter()
        .enumerate()
        {
            match event {
                Event::Nothing => {}
                Event::Ends(index) => failover.release(index),
                Event::Fails(index) => failover.record(index, false, Instant::now()),
                Event::Check(index, has_passed) => failover.record_check(index, has_passed),
            }
            assert_eq!(failover.acquire(true, preferred, &tried), expected, "step {step}");
        }
    }

    #[test]
    fn an_origin_whose_first_check_has_not_ended_comes_after_one_that_has_passed() {
        for is_balanced in [false, true] {
            let mut failover = Failover::new(2);
            failover.record_check(1, true);
            let chosen = [(); 3].map(|()| failover.acquire(is_balanced, None, &[]));
            assert_eq!(chosen, [Some(1); 3]);
            assert_eq!(failover.acquire(is_balanced, None, &[1]), Some(0));
        }
    }

    #[test]
    fn without_balancing_the_first_origin_that_is_in_gets_all_requests() {
        let mut failover = Failover::new(2);
        for (checks, expected) in
            [([true, true], 0), ([true, true], 0), ([false, true], 1), ([false, false], 0)]
        {
            failover.record_check(0, checks[0]);
            failover.record_check(1, checks[1]);
            assert_eq!(failover.acquire(false, None, &[]), Some(expected), "{checks:?}");
        }
    }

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
