//! `cargo drivers soak`: a cluster of three nodes serves a zone and a site, trades with a fourth node and evicts, while one
//! node after the other is killed.

mod content;
mod growth;
mod money;
mod nodes;
mod work;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use pop_testkit::Node;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};

use self::content::Violation;
use self::growth::ResourceUse;
use self::nodes::{MEMBERS, NODES, SoakNodes};
use self::work::{WORK, Workload};
use crate::binary;
use crate::flags::Flags;

/// The time between two looks at the clock and the flags below.
const TICK: Duration = Duration::from_millis(20);
/// The time between two samples of memory and descriptors.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// The longest time for which a killed node stays down: enough to miss purges and deploys.
const MAX_DOWNTIME: Duration = Duration::from_secs(6);
/// The number of failures that are listed.
const MAX_LISTED: usize = 50;

/// The number of operations of one kind by their outcome.
#[derive(Debug, Default, Clone, Copy)]
struct Outcomes {
    succeeded: u64,
    /// Errors that a killed node explains.
    explained: u64,
    failed: u64,
}

/// What has happened so far.
#[derive(Debug, Default)]
struct Findings {
    outcomes: [Outcomes; WORK.len()],
    failures: Vec<String>,
    kills: u32,
    /// The samples of the first node, which is never killed.
    samples: Vec<ResourceUse>,
    /// The state at the end of each minute.
    minutes: Vec<Value>,
}

/// What all threads of a run share.
struct Soak {
    workload: Workload,
    started: Instant,
    /// Whether the workers skip their pauses, so that a kill interrupts some of them.
    is_rushing: AtomicBool,
    has_ended: AtomicBool,
    findings: Mutex<Findings>,
}

impl Soak {
    fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the failure of a check.
    fn check(&self, name: &str, result: Result<()>) {
        let Err(error) = result else { return };
        let text = format!("after {:.1} s: {name}: {error:#}", self.started.elapsed().as_secs_f64());
        let mut findings = self.findings();
        if findings.failures.len() < MAX_LISTED {
            eprintln!("FAILED {text}");
            findings.failures.push(text);
        }
    }

    /// Waits for `pause`, or until the workers must rush or stop. Returns whether the run goes on.
    fn pause(&self, pause: Duration, is_worker: bool) -> bool {
        let end = Instant::now() + pause;
        let is_cut = || is_worker && self.is_rushing.load(Ordering::SeqCst);
        while Instant::now() < end && !is_cut() && !self.has_ended.load(Ordering::SeqCst) {
            std::thread::sleep(TICK.min(end.saturating_duration_since(Instant::now())));
        }
        !self.has_ended.load(Ordering::SeqCst)
    }

    /// Repeats one kind of work until the run ends.
    fn work(&self, kind: usize, pace: f64, mut random: StdRng) {
        let (name, pause, operation) = WORK[kind];
        while self.pause(pause.mul_f64(random.random_range(0.5..1.5) / pace), true) {
            let mut attempt = self.workload.attempt(&mut random);
            match operation(&self.workload, &mut attempt) {
                Ok(()) => self.findings().outcomes[kind].succeeded += 1,
                Err(error) if !error.is::<Violation>() && attempt.has_met_outage() => {
                    self.findings().outcomes[kind].explained += 1;
                    // Also while rushing, a node that is down is not asked in a loop.
                    std::thread::sleep(TICK);
                }
                Err(error) => {
                    self.findings().outcomes[kind].failed += 1;
                    self.check(name, Err(error));
                }
            }
        }
    }

    /// Samples the first node until the run ends, and prints the progress each minute.
    fn watch(&self, node: &Node) -> Result<()> {
        while self.pause(SAMPLE_INTERVAL, false) {
            let (sample, minute) = (ResourceUse::of(node)?, self.started.elapsed().as_secs() / 60);
            let mut findings = self.findings();
            findings.samples.push(sample);
            if usize::try_from(minute)? > findings.minutes.len() {
                let sum = |count: fn(&Outcomes) -> u64| findings.outcomes.iter().map(count).sum::<u64>();
                let state = json!({
                    "minute": minute, "memory_mib": sample.memory_mib.round(), "descriptors": sample.descriptors,
                    "succeeded": sum(|all| all.succeeded), "explained": sum(|all| all.explained),
                    "failed": sum(|all| all.failed), "kills": findings.kills,
                });
                eprintln!("{state}");
                findings.minutes.push(state);
            }
        }
        Ok(())
    }

    /// Kills one of `daemons`, which are all nodes but the first, in the middle of each interval, and starts it again.
    fn kill(
        &self,
        daemons: &mut [Node],
        duration: Duration,
        interval: Duration,
        mut random: StdRng,
    ) -> Result<()> {
        let (nodes, mut due) = (&self.workload.nodes, interval / 2);
        for number in (1..NODES).cycle() {
            self.pause(due.min(duration).saturating_sub(self.started.elapsed()), false);
            if self.started.elapsed() >= duration {
                break;
            }
            let daemon = &mut daemons[number - 1];
            self.is_rushing.store(true, Ordering::SeqCst);
            std::thread::sleep(Duration::from_millis(random.random_range(100..1000)));
            let earned = money::earned(daemon)?;
            nodes.kill(number, daemon);
            self.is_rushing.store(false, Ordering::SeqCst);
            eprintln!("killed node {number} after {:.1} s", self.started.elapsed().as_secs_f64());
            self.findings().kills += 1;
            std::thread::sleep((interval / 4).min(MAX_DOWNTIME).mul_f64(random.random()));
            nodes.restart(number, daemon)?;
            let kept = money::earned(daemon)?;
            ensure!(
                kept >= earned,
                "node {number} accepted vouchers for {earned}, and has {kept} after the kill"
            );
            due += interval;
        }
        Ok(())
    }
}

/// Runs the soak test. Returns whether all checks have passed.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    let with_value = ["--minutes", "--kill-seconds", "--pace", "--seed", "--pop", "--dir"];
    let flags = Flags::parse(args, &with_value, &["--json"])?;
    let duration = Duration::from_secs(60) * flags.parse_count("--minutes", "30")?;
    let interval = Duration::from_secs(flags.parse_count("--kill-seconds", "60")?.into());
    let (pace, seed): (f64, u64) = (flags.parse_value("--pace", "1")?, flags.parse_value("--seed", "1")?);
    ensure!((0.01..=1000.0).contains(&pace), "--pace must be from 0.01 to 1000");
    let (binary, folder) = (binary::find_or_build(flags.value("--pop"))?, flags.temporary_folder()?);
    let (workload, mut daemons) = Workload::start(&binary, folder.path(), seed)?;
    let balances = money::balances(&daemons)?;
    let (is_rushing, has_ended) = (AtomicBool::new(false), AtomicBool::new(false));
    let soak = &Soak { workload, started: Instant::now(), is_rushing, has_ended, findings: Mutex::default() };
    let mut seeds = StdRng::seed_from_u64(seed);
    let (first, others) = daemons.split_at_mut(1);
    std::thread::scope(|scope| {
        for kind in 0..WORK.len() {
            let random = StdRng::from_rng(&mut seeds);
            scope.spawn(move || soak.work(kind, pace, random));
        }
        scope.spawn(|| soak.check("samples", soak.watch(&first[0])));
        soak.check("kills", soak.kill(others, duration, interval, seeds));
        soak.has_ended.store(true, Ordering::SeqCst);
    });
    let mut report = finish(soak, &daemons, &balances);
    for daemon in &mut daemons {
        let stopped = daemon.stop().and_then(|status| {
            ensure!(
                status.success() && !daemon.log().contains("panicked"),
                "{status}: {}",
                daemon.log_tail()
            );
            Ok(())
        });
        soak.check("stop", stopped);
    }
    let failures = soak.findings().failures.clone();
    report["failures"] = json!(failures);
    print(&report, flags.has_switch("--json"));
    if !failures.is_empty() {
        eprintln!("the repos and logs are in {}", folder.keep().display());
    }
    Ok(failures.is_empty())
}

/// Makes the checks that need the whole run, and returns the report without the failures.
fn finish(soak: &Soak, daemons: &[Node], balances: &[pop_units::AttoFil]) -> Value {
    let findings = soak.findings();
    let (outcomes, samples) = (findings.outcomes, findings.samples.clone());
    let mut report = json!({ "kills": findings.kills, "minutes": findings.minutes, "work": [] });
    drop(findings);
    let row = |((name, ..), all): (&(&str, _, _), Outcomes)| {
        soak.check(
            name,
            if all.succeeded > 0 { Ok(()) } else { Err(anyhow::anyhow!("it has never succeeded")) },
        );
        json!({ "name": name, "succeeded": all.succeeded, "explained": all.explained, "failed": all.failed })
    };
    report["work"] = WORK.iter().zip(outcomes).map(row).collect();
    let checks = [
        ("evictions", SoakNodes::check_evictions(&daemons[0])),
        ("money", money::check(daemons, balances, &soak.workload.purchases())),
        ("growth", growth::check(&samples, soak.started.elapsed())),
    ];
    for (name, result) in checks {
        soak.check(name, result.map(|summary| report[name] = json!(summary)));
    }
    report
}

fn print(report: &Value, as_json: bool) {
    if as_json {
        println!("{report}");
        return;
    }
    let table = |rows: &str, header: &str, fields: &[&str]| {
        println!("| {header} |\n{}|", "|---".repeat(fields.len()));
        for row in report[rows].as_array().into_iter().flatten() {
            let cells: Vec<_> = fields.iter().map(|field| row[field].to_string().replace('"', "")).collect();
            println!("| {} |", cells.join(" | "));
        }
        println!("");
    };
    table(
        "minutes",
        "minute | memory of node 0, MiB | descriptors",
        &["minute", "memory_mib", "descriptors"],
    );
    let header = "work | succeeded | errors that a kill explains | failed";
    table("work", header, &["name", "succeeded", "explained", "failed"]);
    for name in ["evictions", "money", "growth"] {
        println!("{name}: {}", report[name].as_str().unwrap_or("FAILED"));
    }
    let failures = report["failures"].as_array().map_or(&[][..], Vec::as_slice);
    for failure in failures {
        println!("FAILED {}", failure.as_str().unwrap_or_default());
    }
    let verdict = if failures.is_empty() { "passed" } else { "FAILED" };
    println!("{verdict}: {MEMBERS} members and one other node, {} kills", report["kills"]);
}
