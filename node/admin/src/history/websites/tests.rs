use std::os::unix::fs::MetadataExt;

use pop_rpc::{HistoryStep, Websites};
use pop_server::{CacheResult, MissCause, Visit};

use super::*;

/// Midnight on 2027-01-01.
const START: u64 = 20_819 * DAY;

fn website(name: &str) -> Website {
    Website { name: name.to_owned(), kind: "zone", is_for_cluster: true, counters: Arc::default() }
}

fn request(history: &mut WebsiteHistory, website: &Website, path: &str, time: u64) {
    website.counters.count_response(404.try_into().unwrap(), CacheResult::Miss, path);
    history.record(std::slice::from_ref(website), RecordedAt { time, fine_start: None });
}

/// Counts a miss for two visitors, of whom the second has a cookie, and who get responses with these digests.
fn miss(website: &Website, cause: &str, path: &str, digests: &[u64]) {
    website.counters.count_cause(MissCause::parse(cause).unwrap(), path);
    for (visitor, digest) in (0..).zip(digests) {
        let visit = Visit { url: 0, visitor, has_cookie: visitor > 0 };
        website.counters.begin_comparison(path, visit);
        website.counters.finish_comparison(path, visit, *digest);
    }
}

fn find_rule(_: &str, path: &str) -> Option<(String, String)> {
    let rules = [("/shop.css", "browser_ttl 1h, bypass"), ("/done/-", "ttl 1h")];
    rules
        .into_iter()
        .find(|(own, _)| *own == path)
        .map(|(path, options)| (path.to_owned(), options.to_owned()))
}

fn result(history: &WebsiteHistory, website: &Website, step: HistoryStep, times: Range<u64>) -> Websites {
    let (mut period, mut result) = (History::default(), Websites::default());
    (period.step, period.from_s, period.to_s) = (step, times.start, times.end);
    let websites = std::slice::from_ref(website);
    history.report(websites, &period, true).with_names(websites).fill(
        &mut result,
        websites,
        Some(&find_rule),
    );
    result
}

#[test]
fn counts_and_paths_are_the_same_before_and_after_a_save_and_a_restart() {
    let (folder, zone) = (tempfile::tempdir().unwrap(), [website("a.example")]);
    let mut history = WebsiteHistory::open(folder.path(), START);
    for (run, expected) in [(0, 3), (1, 6)] {
        for (path, minute) in [("/a", 0), ("/b", 1), ("/a", 1)] {
            request(&mut history, &zone[0], path, START + (run * 5 + minute) * 60);
        }
        request(&mut history, &website("b.example"), "/other", START);
        let before = result(&history, &zone[0], HistoryStep::Minute, START..START + 3600);
        history.save(&zone, START).unwrap();
        history = WebsiteHistory::open(folder.path(), START);
        assert_eq!(result(&history, &zone[0], HistoryStep::Minute, START..START + 3600), before);
        assert_eq!(result(&history, &zone[0], HistoryStep::Day, START..START + DAY).total, before.total);
        let error = &before.top.unwrap().errors[0];
        assert_eq!(
            (before.total.status_4xx, error.path.as_str(), error.count),
            (expected, "404 /a", expected / 3 * 2)
        );
    }
}

#[test]
fn a_flipped_bit_a_wrong_clock_and_a_failed_write_cost_only_their_own_rows() {
    let (parent, zone) = (tempfile::tempdir().unwrap(), [website("a.example")]);
    let folder = parent.path().join("stats");
    std::fs::write(&folder, "not a folder").unwrap();
    let mut history = WebsiteHistory::open(&folder, START);
    [START, START + DAY, START * 2, 0]
        .into_iter()
        .for_each(|time| request(&mut history, &zone[0], "/", time));
    history.save(&zone, START).unwrap_err();
    std::fs::remove_file(&folder).unwrap();
    history.save(&zone, START).unwrap();
    let requests = || {
        let found = result(&history, &zone[0], HistoryStep::Day, START..START + 2 * DAY);
        (found.total.requests, found.damaged)
    };
    assert_eq!(requests(), (2, false));
    let path = folder.join(format!("day-1-{START}"));
    let mut row = std::fs::read(&path).unwrap();
    row[9] ^= 64;
    std::fs::write(path, row).unwrap();
    assert_eq!(requests(), (1, true));
}

#[test]
fn a_thousand_busy_hosts_keep_two_years_in_64_mib() {
    let (folder, end) = (tempfile::tempdir().unwrap(), START + 800 * DAY);
    let websites: Vec<_> = (0..1000).map(|number| website(&format!("{number}.example"))).collect();
    let mut history = WebsiteHistory::open(folder.path(), START);
    for (files, _) in &mut history.counts {
        // Each host has 100 requests of 20 kB a minute, with all kinds of responses.
        let (step_s, mut row) = (files.retention.step_s, Vec::new());
        let each = [
            100, 90, 10, 2_000_000, 1_800_000, 90, 5, 4, 1, 5, 4, 80_000, 6, 1, 300_000, 120_000, 0, 0, 0, 0,
            0, 0,
        ];
        let counts = RequestCounts::from_numbers(each.map(|number| number * (step_s / 60)));
        websites.iter().for_each(|website| put_counts(&mut row, website.key(), &counts));
        (1..=800).rev().for_each(|back| files.update(end - back * step_s, |_| row.clone()).unwrap());
    }
    for day in 797..800 {
        for (website, number) in
            websites.iter().flat_map(|website| (0..40).map(move |number| (website, number)))
        {
            website.counters.count_response(
                404.try_into().unwrap(),
                CacheResult::Miss,
                &format!("/{day}/{number:0200}"),
            );
        }
        history.save(&websites, START + day * DAY).unwrap();
    }
    let size: u64 = std::fs::read_dir(folder.path())
        .unwrap()
        .map(|file| file.unwrap().metadata().unwrap().blocks() * 512)
        .sum();
    println!("{:.1} MiB", f64::from(u32::try_from(size).unwrap()) / 1024.0 / 1024.0);
    assert!(size <= 64 * MIB, "{size}");
    for (step, rows) in [(HistoryStep::Minute, 180), (HistoryStep::Hour, 72), (HistoryStep::Day, 731)] {
        let found = result(&history, &websites[7], step, 0..end);
        assert_eq!(found.total.requests, rows * step.seconds() / 60 * 100, "{step:?}");
    }
}

#[test]
fn advice_names_the_share_and_a_rule_whose_path_is_harmless_in_a_shell() {
    let (folder, zone) = (tempfile::tempdir().unwrap(), website("a.example"));
    for (cause, path, count) in
        [("cookie", "/'$(reboot)'.css", 3), ("cookie", "/img.css", 2), ("new", "/", 3)]
    {
        (0..count).for_each(|_| miss(&zone, cause, path, &[7, 7]));
    }
    let history = WebsiteHistory::open(folder.path(), START);
    let causes = result(&history, &zone, HistoryStep::Day, START..START + DAY).top.unwrap().causes;
    assert!(causes[0].advice.starts_with("63 % of the misses have a cookie"), "{causes:?}");
    let commands: Vec<_> = causes.iter().map(|cause| cause.command.as_deref()).collect();
    assert_eq!(commands, [Some("pop zone rule add a.example '/img.css' --ignore-cookies --ttl 1h"), None]);
}

#[test]
fn advice_has_no_command_that_would_replace_or_hide_a_rule() {
    for (counted, ends, commands) in [
        (
            &[("lifetime", "/shop.css")][..],
            "Add `--ttl 1h` to the rule that applies to them, and keep its other options",
            0,
        ),
        (&[("lifetime", "/done/*")], "The zone has such a rule now", 0),
        (&[("lifetime", "/a.css"), ("cookie", "/a.css")], "a rule can cache them", 1),
        (&[("query", "/item")], "can do so too", 0),
    ] {
        let (folder, zone) = (tempfile::tempdir().unwrap(), website("a.example"));
        counted.iter().for_each(|(cause, path)| miss(&zone, cause, path, &[7, 7]));
        let history = WebsiteHistory::open(folder.path(), START);
        let causes = result(&history, &zone, HistoryStep::Day, START..START + DAY).top.unwrap().causes;
        assert!(causes[0].advice.ends_with(ends), "{causes:?}");
        assert_eq!(causes.iter().filter(|cause| cause.command.is_some()).count(), commands, "{causes:?}");
    }
}

#[test]
fn advice_proposes_no_rule_for_responses_that_differ_or_are_unknown_at_any_member() {
    let folder = tempfile::tempdir().unwrap();
    let (history, mut period) = (WebsiteHistory::open(folder.path(), START), History::default());
    period.from_s = START;
    period.to_s = START + DAY;
    for cause in ["cookie", "lifetime", "expired"] {
        for (path, members, expected) in [
            ("/account", &[&[7, 8][..]][..], "the responses for /account differ"),
            ("/a.css", &[&[7]], "has not seen that yet"),
            ("/shop/*", &[&[7, 8]], "the responses for /shop/* differ"),
            ("/account", &[&[7, 7], &[7, 8]], "the responses for /account differ"),
            ("/a.css", &[&[], &[7, 7]], "has not seen that yet"),
            ("/a.css", &[&[7, 7], &[7, 7]], "pop zone rule add"),
            ("/", &[&[7, 7]], "/ may depend on a login"),
            ("/dash", &[&[7, 7]], "/dash may depend on a login"),
            ("/config.js", &[&[7, 7]], "/config.js may depend on a login"),
            ("/a.css/*", &[&[7, 7]], "/a.css/* may depend on a login"),
        ] {
            let (mut sum, mut result) = (WebsiteReport::default(), Websites::default());
            for digests in members {
                let zone = [website("a.example")];
                miss(&zone[0], cause, path, digests);
                sum.merge(&history.report(&zone, &period, true).with_names(&zone));
            }
            sum.fill(&mut result, &[website("a.example")], Some(&find_rule));
            let found = result.top.unwrap().causes.remove(0);
            let text = found.command.unwrap_or(found.advice);
            assert!(text.contains(expected) && !text.contains("Add `"), "{members:?}: {text}");
        }
    }
}

#[test]
fn the_true_top_ten_are_found_among_rare_paths_at_any_pace() {
    let weights: Vec<f64> = (1..=500).map(|rank| f64::from(rank).powf(-0.8)).collect();
    let scale = 8500.0 / weights.iter().sum::<f64>();
    let counts: Vec<_> = weights
        .iter()
        .map(|weight| (1..).take_while(|count| f64::from(*count) <= weight * scale + 0.5).count())
        .collect();
    let pages = counts.iter().enumerate().flat_map(|(page, count)| vec![format!("/page/{page}"); *count]);
    let mut paths: Vec<_> =
        pages.chain((0..1500).map(|number| format!("/missing/{number}"))).enumerate().collect();
    paths.sort_by_cached_key(|(at, _)| pop_dag::hash::sha256(&at.to_be_bytes()));
    for (per_save, pause) in [(20_000, 300), (40, 300), (100, DAY / 4)] {
        let folder = tempfile::tempdir().unwrap();
        let site =
            [Website { name: "a".to_owned(), kind: "site", is_for_cluster: true, counters: Arc::default() }];
        let mut history = WebsiteHistory::open(folder.path(), START);
        for (batch, number) in paths.chunks(per_save).zip(1..) {
            batch.iter().for_each(|(_, path)| {
                site[0].counters.count_response(200.try_into().unwrap(), CacheResult::Hit, path)
            });
            history.save(&site, START + number * pause).unwrap();
        }
        let top = result(&history, &site[0], HistoryStep::Day, START..START + 30 * DAY).top.unwrap().requests;
        assert_eq!(top.len(), 10);
        for (page, found) in top.iter().enumerate() {
            let count = u64::try_from(counts[page]).unwrap();
            assert_eq!(found.path, format!("/page/{page}"), "{per_save}");
            assert!(
                (count * 9 / 10..=count).contains(&found.count)
                    && found.at_most.unwrap_or(found.count) >= count,
                "{found:?}"
            );
        }
    }
}
