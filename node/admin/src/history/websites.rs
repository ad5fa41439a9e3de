//! The statistics of sites and zones over time. Only the rows that are not saved yet are in memory.

mod advice;
mod path_rows;
mod report;
mod row_files;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use pop_rpc::{History, RequestCounts};
use pop_server::HostCounters;

use self::path_rows::{PAST_TEXTS, TODAY_TEXTS, add_lists, parse_top};
pub use self::report::WebsiteReport;
use self::row_files::{Retention, RowFiles, entries, put_entry, put_number, take_number};
use crate::history::timeline::{FINE_STEP, RecordedAt};

const DAY: u64 = 86_400;
const MIB: u64 = 1 << 20;
/// The rows of counts, for the longest periods that have their steps. The sizes hold a thousand busy hosts.
const COUNTS: [Retention; 3] = [
    Retention { name: "minute", step_s: 60, rows: 180, bytes: 7 * MIB },
    Retention { name: "hour", step_s: 3600, rows: 72, bytes: 4 * MIB },
    Retention { name: "day", step_s: DAY, rows: 731, bytes: 40 * MIB },
];
/// The number of files for the paths of a day. A save or a report has only one of them in memory.
const PATH_SHARDS: u64 = 16;
const PATHS: Retention = Retention { name: "paths", step_s: DAY, rows: 31, bytes: 10 * MIB / PATH_SHARDS };
const NUMBERS: usize = 22;

/// The fields of [`RequestCounts`], in the order in which they are stored.
type Numbers = [u64; NUMBERS];

/// A site or a zone that the node serves.
#[derive(Clone)]
pub struct Website {
    /// The host name, with the path of a zone that has one.
    pub name: String,
    /// `site` or `zone`.
    pub kind: &'static str,
    /// Whether members without the seed of this node may know of it.
    pub is_for_cluster: bool,
    /// Its counters.
    pub counters: Arc<HostCounters>,
}

/// The rows of all sites and zones. All methods block the thread.
pub(crate) struct WebsiteHistory {
    /// For each step, the files and the rows that they lack.
    counts: [(RowFiles, BTreeMap<u64, Vec<u8>>); 3],
    /// The rows of seconds, as long as the timeline has such.
    fine: BTreeMap<u64, Vec<u8>>,
    /// By the remainder of the key.
    paths: BTreeMap<u64, RowFiles>,
    /// The time since which the counters collect paths.
    paths_since: u64,
}

/// A report whose totals have no names yet. These are added outside of the pool, each of whose many threads would keep their memory.
#[derive(Default)]
pub(crate) struct KeyedReport {
    report: WebsiteReport,
    /// In the order of the keys.
    totals: Vec<(u64, Numbers)>,
}

impl KeyedReport {
    pub(crate) fn with_names(mut self, websites: &[Website]) -> WebsiteReport {
        let total = |website: &Website| {
            let at = self.totals.binary_search_by_key(&website.key(), |(key, _)| *key).ok()?;
            Some((website.name.clone(), RequestCounts::from_numbers(self.totals[at].1)))
        };
        // `collect` would sort a further copy.
        self.report.totals.extend(websites.iter().filter_map(total));
        self.report
    }
}

impl Website {
    /// Returns its key in the rows.
    fn key(&self) -> u64 {
        pop_dag::hash::sha256(self.name.as_bytes()).first_chunk().copied().map_or(0, u64::from_be_bytes)
    }
}

impl WebsiteHistory {
    pub(crate) fn open(folder: &Path, now: u64) -> Self {
        let counts = COUNTS.map(|retention| (RowFiles::open(folder, retention, ""), BTreeMap::new()));
        let paths = (0..PATH_SHARDS).map(|shard| (shard, RowFiles::open(folder, PATHS, &shard.to_string())));
        Self { counts, fine: BTreeMap::new(), paths: paths.collect(), paths_since: now }
    }

    /// Adds what has happened since the previous call to the steps in which the timeline has recorded it.
    pub(crate) fn record(&mut self, websites: &[Website], at: RecordedAt) {
        let mut change = Vec::new();
        for website in websites {
            let counts = website.counters.take_change();
            if counts != RequestCounts::default() {
                put_counts(&mut change, website.key(), &counts);
            }
        }
        self.add(&change, at);
    }

    fn add(&mut self, change: &[u8], at: RecordedAt) {
        let add = |rows: &mut BTreeMap<u64, Vec<u8>>, start| {
            if !change.is_empty() {
                let row = rows.entry(start).or_default();
                *row = sum_rows(row, change);
            }
        };
        for (files, unsaved) in &mut self.counts {
            add(unsaved, files.start_of(at.time));
            // The disk may stay full.
            if unsaved.len() > files.retention.rows {
                unsaved.pop_first();
            }
        }
        match at.fine_start {
            Some(start) => add(&mut self.fine, start),
            None => self.fine.clear(),
        }
    }

    /// Writes the rows that have changed, and the paths. After an error, counts stay in memory.
    pub(crate) fn save(&mut self, websites: &[Website], now: u64) -> io::Result<()> {
        for (files, unsaved) in &mut self.counts {
            while let Some(row) = unsaved.first_entry() {
                files.update(*row.key(), |stored| sum_rows(stored, row.get()))?;
                row.remove();
            }
        }
        let since = std::mem::replace(&mut self.paths_since, now);
        let keyed: Vec<_> = websites.iter().map(|website| (website.key(), &website.counters)).collect();
        for (shard, files) in &mut self.paths {
            let own = keyed.iter().filter(|(key, _)| key % PATH_SHARDS == *shard);
            let lists = own.map(|(key, counters)| (*key, counters.take_top()));
            let lists: HashMap<_, _> = lists
                .filter(|(_, top)| !top.requests.texts.is_empty() || top.requests.unlisted > 0)
                .collect();
            if !lists.is_empty() {
                let today = files.start_of(since);
                if let Some(past) = files.newest().filter(|start| *start < today) {
                    files.update(past, |stored| add_lists(stored, HashMap::new(), PAST_TEXTS))?;
                }
                files.update(today, |stored| add_lists(stored, lists, TODAY_TEXTS))?;
            }
        }
        Ok(())
    }

    /// Returns the report on some sites and zones for the period of a history, whose steps show when the node ran.
    pub(crate) fn report(&self, websites: &[Website], history: &History, has_paths: bool) -> KeyedReport {
        let (period, step_s) =
            (history.from_s..history.to_s, history.step_s.unwrap_or(history.step.seconds()));
        let mut totals: Vec<_> = websites.iter().map(|website| (website.key(), Numbers::default())).collect();
        totals.sort_by_key(|(key, _)| *key);
        totals.dedup_by_key(|(key, _)| *key);
        let mut rows: BTreeMap<_, _> =
            history.rows.iter().map(|row| (row.start_s, RequestCounts::default())).collect();
        let mut is_damaged = false;
        let mut add = |start: u64, row: &[u8]| {
            is_damaged |= row.is_empty();
            let mut sum = Numbers::default();
            let mut next = 0;
            for (key, value) in entries(row) {
                // Both are sorted, so most entries need no search.
                let guess = totals.get(next).filter(|(own, _)| *own == key).map(|_| next);
                let Some(at) = guess.or_else(|| totals.binary_search_by_key(&key, |(key, _)| *key).ok())
                else {
                    continue;
                };
                add_stored(value, [&mut totals[at].1, &mut sum]);
                next = at + 1;
            }
            rows.entry(start).or_default().add_counts(&RequestCounts::from_numbers(sum));
        };
        for (files, unsaved) in self.counts.iter().filter(|(files, _)| files.retention.step_s == step_s) {
            files.read(period.clone()).for_each(|(start, row)| add(start, &row));
            unsaved.range(period.clone()).for_each(|(start, row)| add(*start, row));
        }
        self.fine
            .range(period.clone())
            .filter(|_| step_s == FINE_STEP)
            .for_each(|(start, row)| add(*start, row));
        let mut report = WebsiteReport { rows, is_damaged, ..WebsiteReport::default() };
        if let Some(website) = websites.first().filter(|_| has_paths) {
            self.add_paths(&mut report, website, period);
        }
        KeyedReport { report, totals }
    }

    fn add_paths(&self, report: &mut WebsiteReport, website: &Website, period: Range<u64>) {
        let (mut top, key) = (website.counters.top(), website.key());
        let files = &self.paths[&(key % PATH_SHARDS)];
        report.paths_from_s = files.start_of(period.start).max(files.kept_from().unwrap_or(0));
        for (_, row) in files.read(files.start_of(period.start)..period.end) {
            report.is_damaged |= row.is_empty();
            entries(&row)
                .filter(|(other, _)| *other == key)
                .for_each(|(_, value)| top.merge(parse_top(value)));
        }
        report.set_top(top);
        report.comparisons = website.counters.comparisons();
    }
}

/// Returns the sum of two rows of counts.
fn sum_rows(one: &[u8], other: &[u8]) -> Vec<u8> {
    let mut all: Vec<_> = entries(one).chain(entries(other)).collect();
    all.sort_unstable_by_key(|(key, _)| *key);
    let mut row = Vec::with_capacity(one.len());
    for same in all.chunk_by(|one, other| one.0 == other.0) {
        let mut sum = Numbers::default();
        same.iter().for_each(|(_, value)| add_stored(value, [&mut sum]));
        put_counts(&mut row, same[0].0, &RequestCounts::from_numbers(sum));
    }
    row
}

/// Writes counts without the zeros at their end.
fn put_counts(row: &mut Vec<u8>, key: u64, counts: &RequestCounts) {
    let mut value = Vec::new();
    counts.to_numbers().into_iter().for_each(|number| put_number(&mut value, number));
    while value.pop_if(|last| *last == 0).is_some() {}
    put_entry(row, key, &value);
}

/// Adds the counts of an entry to some sums.
fn add_stored<const N: usize>(mut value: &[u8], mut sums: [&mut Numbers; N]) {
    for at in 0..NUMBERS {
        let Some(number) = take_number(&mut value) else { return };
        sums.iter_mut().for_each(|sum| sum[at] = sum[at].saturating_add(number));
    }
}

#[cfg(test)]
mod tests;
