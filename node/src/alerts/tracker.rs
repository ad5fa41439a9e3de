//! Decides which messages the operator gets. A state machine without I/O; times are durations since the node's start.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How long a problem must be absent before it has ended. It doubles each time that the problem returns.
const END_DELAY: Duration = Duration::from_secs(15);
/// The limit of that time, and how long an ended problem is remembered.
const MAX_END_DELAY: Duration = Duration::from_secs(3600);
/// How long a node needs after its start to find its problems again.
const START_DELAY: Duration = Duration::from_secs(60);
/// The time between two beginnings of one kind of problem, once their burst is used up. An outage must not wait longer.
const BEGIN_INTERVAL: Duration = Duration::from_secs(15);
/// The same for ends. It also limits a problem that keeps returning, because that cannot begin before it has ended.
const END_INTERVAL: Duration = Duration::from_secs(300);
/// The number of beginnings, and of ends, of one kind of problem that need not wait.
const BURST: u32 = 6;
/// The maximum number of messages that wait for the receiver. The oldest ones are dropped.
const MAX_WAITING: usize = 100;
/// The number of names that a message lists.
const MAX_NAMES: usize = 10;

/// The kind and the subject of a problem.
pub(super) type Key = (String, String);

/// A problem that the node has at present.
pub(super) struct Observation {
    pub(super) key: Key,
    /// How long it must last to be reported. `None` if another member reports it.
    pub(super) delay: Option<Duration>,
    pub(super) message: String,
    pub(super) next_step: String,
}

/// The beginning or the end of one or more problems of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Alert {
    pub(super) kind: String,
    pub(super) count: usize,
    /// The first few subjects.
    pub(super) names: Vec<String>,
    /// The message and the next step of the first problem. `None` for an end.
    pub(super) details: Option<(String, String)>,
    /// Whether it tells of a change, to which no end follows.
    #[serde(default)]
    pub(super) is_notice: bool,
    /// When it was decided, in seconds since 1970.
    pub(super) created_s: u64,
}

/// The part of the state that outlasts a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Journal {
    /// The problems with a beginning and no end.
    open: BTreeSet<Key>,
    /// The names of the [protections](super::protections) at the last check.
    protections: BTreeSet<String>,
    pub(super) waiting: VecDeque<Alert>,
    /// The number of alerts that were dropped since the last delivery.
    pub(super) dropped: u64,
}

/// The recent past of a problem.
struct History {
    /// Since when this node would report it, without a gap.
    since: Option<Duration>,
    /// `None` if it was not found since the start.
    last_seen: Option<Duration>,
    end_delay: Duration,
}

/// The problems that were reported, and the alerts that wait for the receiver.
#[derive(Default)]
pub(super) struct Tracker {
    journal: Journal,
    histories: BTreeMap<Key, History>,
    beginnings: Allowance,
    ends: Allowance,
}

/// For each kind, the time at which its whole burst of messages is available again.
#[derive(Default)]
struct Allowance(BTreeMap<String, Duration>);

impl Default for History {
    fn default() -> Self {
        Self { since: None, last_seen: None, end_delay: END_DELAY }
    }
}

impl Tracker {
    /// Continues after a restart.
    pub(super) fn resume(journal: Journal) -> Self {
        Self { journal, ..Self::default() }
    }

    pub(super) const fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Takes all current problems, and queues the alerts that are due.
    pub(super) fn observe(&mut self, current: &[Observation], now: Duration, now_s: u64) {
        let mut begun: BTreeMap<&str, Vec<&Observation>> = BTreeMap::new();
        for problem in current {
            let history = self.histories.entry(problem.key.clone()).or_default();
            history.last_seen = Some(now);
            history.since = problem.delay.map(|_| history.since.unwrap_or(now));
            let is_due = history.since.zip(problem.delay).is_some_and(|(since, delay)| since + delay <= now);
            if is_due && !self.journal.open.contains(&problem.key) {
                begun.entry(problem.key.0.as_str()).or_default().push(problem);
            }
        }
        self.forget_absent(now);
        for (kind, problems) in begun {
            if self.beginnings.take_turn(kind, BEGIN_INTERVAL, now) {
                let keys: Vec<Key> = problems.iter().map(|problem| problem.key.clone()).collect();
                let details = problems.first().map(|first| (first.message.clone(), first.next_step.clone()));
                self.queue(Alert { details, ..Alert::about(kind, &keys, now_s) });
                self.journal.open.extend(keys);
            }
        }
        for (kind, keys) in self.ended(now) {
            if self.ends.take_turn(&kind, END_INTERVAL, now) {
                self.queue(Alert::about(&kind, &keys, now_s));
                for key in keys {
                    self.journal.open.remove(&key);
                    let history = self.histories.entry(key).or_default();
                    history.end_delay = (history.end_delay * 2).min(MAX_END_DELAY);
                }
            }
        }
    }

    /// Takes the current protections, and queues a notice for those that have ended and are missed.
    pub(super) fn observe_protections(
        &mut self,
        current: BTreeSet<String>,
        is_missed: impl Fn(&str) -> bool,
        now_s: u64,
    ) {
        const KIND: &str = "protection";
        let ended = self.journal.protections.difference(&current).filter(|name| is_missed(name));
        let keys: Vec<Key> = ended.map(|name| (KIND.to_owned(), name.clone())).collect();
        self.journal.protections = current;
        if !keys.is_empty() {
            let message =
                "the settings no longer have this restriction, or no longer ask for signed URLs there";
            let next_step = "unless that is meant, restore the line, the variable or the table of the zone";
            let details = Some((message.to_owned(), next_step.to_owned()));
            self.queue(Alert { details, is_notice: true, ..Alert::about(KIND, &keys, now_s) });
        }
    }

    /// Removes an alert that the receiver has confirmed, with the number of dropped ones that it has mentioned.
    pub(super) fn confirm(&mut self, alert: &Alert, dropped: u64) {
        self.journal.waiting.retain(|waiting| waiting != alert);
        self.journal.dropped = self.journal.dropped.saturating_sub(dropped);
    }

    /// Notes the gap in each problem that is absent, and forgets those that were so for long.
    fn forget_absent(&mut self, now: Duration) {
        let open = &self.journal.open;
        self.histories.retain(|key, history| {
            if history.last_seen != Some(now) {
                history.since = None;
            }
            open.contains(key)
                || history.last_seen.is_some_and(|seen| now < seen + history.end_delay + MAX_END_DELAY)
        });
    }

    /// Returns the open problems that have ended, by their kind.
    fn ended(&self, now: Duration) -> BTreeMap<String, Vec<Key>> {
        let end_of = |key: &Key| {
            let history = self.histories.get(key)?;
            Some(history.last_seen? + history.end_delay)
        };
        let mut ended: BTreeMap<String, Vec<Key>> = BTreeMap::new();
        for key in &self.journal.open {
            if end_of(key).unwrap_or(START_DELAY) <= now {
                ended.entry(key.0.clone()).or_default().push(key.clone());
            }
        }
        ended
    }

    fn queue(&mut self, alert: Alert) {
        if self.journal.waiting.len() >= MAX_WAITING {
            self.journal.waiting.pop_front();
            self.journal.dropped = self.journal.dropped.saturating_add(1);
        }
        self.journal.waiting.push_back(alert);
    }
}

impl Allowance {
    /// Returns whether an alert of this kind is allowed, and counts it. Problems that must wait share a later alert.
    fn take_turn(&mut self, kind: &str, interval: Duration, now: Duration) -> bool {
        let rested_at = self.0.entry(kind.to_owned()).or_default();
        let next = (*rested_at).max(now) + interval;
        let is_allowed = next <= now + interval * BURST;
        if is_allowed {
            *rested_at = next;
        }
        is_allowed
    }
}

impl Alert {
    /// Returns an alert without details.
    fn about(kind: &str, keys: &[Key], created_s: u64) -> Self {
        let names = keys.iter().map(|key| key.1.clone()).filter(|name| !name.is_empty());
        let names = names.take(MAX_NAMES).collect();
        Self { kind: kind.to_owned(), count: keys.len(), names, details: None, is_notice: false, created_s }
    }
}

#[cfg(test)]
mod tests;
