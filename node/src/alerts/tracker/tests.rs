//! Tests of the alerts that a series of problems causes.

use super::*;

/// Returns a problem that is reported after 6 s. Another member reports it if its name is in upper case.
fn problem(name: &str) -> Observation {
    Observation {
        key: ("origin".to_owned(), name.to_lowercase()),
        delay: (name == name.to_lowercase()).then_some(Duration::from_secs(6)),
        message: "down".to_owned(),
        next_step: "start it".to_owned(),
    }
}

/// Observes once a second. Each step has a number of seconds, and the names of the problems or `restart`.
fn run(steps: &[(u64, &str)]) -> Journal {
    let mut tracker = Tracker::default();
    let mut now = Duration::ZERO;
    let mut now_s = 0;
    for &(seconds, names) in steps {
        if names == "restart" {
            let stored = serde_json::to_string(tracker.journal()).unwrap();
            tracker = Tracker::resume(serde_json::from_str(&stored).unwrap());
            now = Duration::ZERO;
        }
        let current: Vec<_> = names.split_whitespace().map(problem).collect();
        for _ in 0..seconds {
            tracker.observe(&current, now, now_s);
            now += Duration::from_secs(1);
            now_s += 1;
        }
    }
    tracker.journal
}

#[test]
fn a_problem_has_one_beginning_and_one_end() {
    let cases: &[(&[(u64, &str)], &str)] = &[
        (&[(6, "a"), (1, ""), (6, "a"), (99, "")], ""),
        (&[(9000, "a")], "6+a"),
        (&[(10, "a"), (99, "")], "6+a 24-a"),
        (&[(10, "a b"), (99, "b")], "6+a,b 24-a"),
        (&[(10, "a"), (10, ""), (10, "a"), (99, "")], "6+a 44-a"),
        (&[(10, "a"), (20, ""), (10, "a"), (20, ""), (10, "a"), (99, "")], "6+a 24-a 36+a 99-a"),
        (&[(10, "a"), (0, "restart"), (50, ""), (99, "a")], "6+a"),
        (&[(10, "a"), (0, "restart"), (99, "")], "6+a 70-a"),
        (&[(10, "a"), (20, ""), (0, "restart"), (99, "")], "6+a 24-a"),
        (&[(99, "A"), (5, "a"), (99, "A"), (99, "")], ""),
        (&[(10, "A"), (10, "a"), (30, "A"), (99, "")], "16+a 64-a"),
    ];
    for (steps, expected) in cases {
        let describe = |alert: &Alert| {
            let sign = if alert.details.is_some() { '+' } else { '-' };
            format!("{}{sign}{}", alert.created_s, alert.names.join(","))
        };
        let alerts: Vec<_> = run(steps).waiting.iter().map(describe).collect();
        assert_eq!(alerts.join(" "), *expected, "{steps:?}");
    }
}

#[test]
fn a_thousand_problems_share_a_few_alerts() {
    let problems: Vec<_> = (0..1000).map(|number| problem(&format!("z{number}"))).collect();
    let mut tracker = Tracker::default();
    for step in 0..110 {
        let count = problems.len().min(step * 20);
        let seconds = u64::try_from(step).unwrap() * 3;
        tracker.observe(&problems[..count], Duration::from_secs(seconds), seconds);
    }
    let alerts = tracker.journal.waiting;
    assert_eq!(alerts.len(), 16);
    assert_eq!(alerts.iter().map(|alert| alert.count).sum::<usize>(), 1000);
    assert!(alerts.iter().all(|alert| alert.names.len() == MAX_NAMES));
}

#[test]
fn a_problem_that_keeps_returning_stays_open() {
    assert_eq!(run(&[(30, "a"), (100, "")].repeat(100)).waiting.len(), 7);
}

#[test]
fn flapping_does_not_delay_the_beginning_of_another_problem() {
    let mut steps = [(10, "a"), (10, "b"), (70, "")].repeat(3);
    steps.push((7, "c"));
    let last = run(&steps).waiting.pop_back().unwrap();
    assert_eq!(last.names, ["c"]);
    assert_eq!(last.created_s, 276);
}

#[test]
fn a_full_queue_drops_and_counts_the_oldest_alerts() {
    let mut tracker = Tracker::default();
    for number in 0..103 {
        tracker.queue(Alert::about("origin", &[], number));
    }
    let first = tracker.journal.waiting[0].clone();
    assert_eq!([first.created_s, tracker.journal.dropped], [3, 3]);
    tracker.confirm(&first, 3);
    assert_eq!([tracker.journal.waiting[0].created_s, tracker.journal.dropped], [4, 0]);
}
