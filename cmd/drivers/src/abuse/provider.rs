//! `cargo drivers abuse provider`: strangers without money attack a provider while a client buys files from it.
//!
//! The client should never wait longer than twice its usual time. The strangers run at the lowest CPU priority, because in
//! reality they have machines of their own.

mod stranger;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pop_testkit::json::string_field;
use pop_units::ByteCount;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use self::stranger::{ATTACKS, Attack, Stranger, Target};
use crate::flags::Flags;
use crate::market::Market;
use crate::table::{percentile_ms, to_mib};
use crate::{binary, files};

/// The price of the content. The client can buy all files with its initial funds.
const PRICE: &str = "0.01 FIL/GiB";
/// Maximum ratio of the longest wait during an attack to the usual wait.
const MAX_RATIO: f64 = 2.0;
/// The number of tasks with which each stranger repeats its attack.
const TASKS: usize = 32;
/// The pause between two purchases.
const PAUSE: Duration = Duration::from_millis(200);
/// The pause after a failed step of an attack, so that a stranger that is rejected at once does not only keep itself busy.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// The size of the content that is not for sale to the client, for attacks that make the provider read it.
const TARGET_SIZE: ByteCount = ByteCount::MIB.saturating_mul(256);

/// The purchases of a normal client during one attack on the provider, or without an attack.
struct Phase {
    name: &'static str,
    /// How long each purchase took.
    waits: Vec<Duration>,
    errors: Vec<String>,
    /// The number of completed steps of the attack.
    steps: u64,
    /// Peak memory of the provider in MiB.
    memory: f64,
    /// What the client has logged during the slowest purchase.
    slowest_log: String,
}

/// The number of attacking peers, and the duration of each attack.
struct Plan {
    peers: usize,
    duration: Duration,
    size: ByteCount,
}

/// Runs `cargo drivers abuse provider`, which attacks a provider. Returns whether a normal client received its files in
/// time during all attacks.
pub(crate) fn run(words: &[&str]) -> Result<bool> {
    let with_value = ["--seconds", "--peers", "--size", "--only", "--pop", "--dir"];
    let flags = Flags::parse(words, &with_value, &["--json", "--log-slowest"])?;
    let only = flags.selected_names(ATTACKS.map(|(name, _)| name))?;
    let plan = Plan {
        peers: flags.parse_value("--peers", "10")?,
        duration: Duration::from_secs(flags.parse_value("--seconds", "60")?),
        size: flags.parse_value("--size", "4MiB")?,
    };
    ensure!(!plan.duration.is_zero(), "--seconds must be at least 1");
    let binary = binary::find_or_build(flags.value("--pop"))?;
    let folder = flags.temporary_folder()?;
    let log_flags: &[&str] = if flags.has_switch("--log-slowest") { &["--log-level", "debug"] } else { &[] };
    let market = Market::start_with(&binary, folder.path(), PRICE, log_flags)?;
    let target = Arc::new(find_target(&market)?);
    eprintln!("without an attack ...");
    // The first purchase also creates the payment channel.
    buy_files(&market, &Plan { duration: Duration::from_secs(1), ..plan }, "first")?;
    let usual = buy_files(&market, &plan, "usual")?;
    let runtime = background_runtime()?;
    let mut phases = Vec::new();
    for (name, attack) in ATTACKS.into_iter().filter(|(name, _)| only.contains(name)) {
        eprintln!("{name} ...");
        let phase = run_attack(&runtime, &market, &target, &plan, name, attack)?;
        eprintln!("  {} purchases, {} errors", phase.waits.len(), phase.errors.len());
        phases.push(phase);
    }
    if flags.has_switch("--log-slowest") {
        for phase in std::iter::once(&usual).chain(&phases) {
            eprintln!("{}: {:.0} ms\n{}", phase.name, percentile_ms(&phase.waits, 100), phase.slowest_log);
        }
    }
    print(&usual, &phases, flags.has_switch("--json"));
    Ok(phases.iter().all(|phase| phase.passed(&usual)))
}

/// Publishes the content that some attacks request. Returns its CID, and the address and ID of the provider.
fn find_target(market: &Market) -> Result<Target> {
    let published = market.publish_random("target.bin", TARGET_SIZE)?;
    let (root, _) = published.content_path.split_once('/').context("a path without a name")?;
    let chain = string_field(&market.provider.call(&["chain", "status"])?, "chain_id")?;
    Ok(Target {
        address: market.provider.address()?.parse()?,
        root: root.parse()?,
        size: published.size,
        chain,
    })
}

/// Creates a runtime for the attacking peers. Its threads have the lowest priority, so that they only use CPU time that
/// the nodes do not need.
fn background_runtime() -> Result<Runtime> {
    let lower_priority = || {
        // Without it, the attack is only stronger.
        let _ = rustix::process::setpriority_process(None, 19);
    };
    Ok(tokio::runtime::Builder::new_multi_thread().enable_all().on_thread_start(lower_priority).build()?)
}

/// Buys files while the attacking peers repeat one attack.
fn run_attack(
    runtime: &Runtime,
    market: &Market,
    target: &Arc<Target>,
    plan: &Plan,
    name: &'static str,
    attack: Attack,
) -> Result<Phase> {
    let steps = Arc::new(AtomicU64::new(0));
    let mut strangers = JoinSet::new();
    for _ in 0..plan.peers {
        let stranger = Arc::new(runtime.block_on(Stranger::connect(target))?);
        for _ in 0..TASKS {
            let (stranger, target, steps) = (Arc::clone(&stranger), Arc::clone(target), Arc::clone(&steps));
            let repeat = async move {
                loop {
                    match attack(&stranger, &target).await {
                        Ok(()) => drop(steps.fetch_add(1, Ordering::Relaxed)),
                        Err(_) => {
                            tokio::time::sleep(RETRY_PAUSE).await;
                            stranger.connect_again(&target).await;
                        }
                    }
                }
            };
            strangers.spawn_on(repeat, runtime.handle());
        }
    }
    let mut phase = buy_files(market, plan, name)?;
    runtime.block_on(strangers.shutdown());
    phase.steps = steps.load(Ordering::Relaxed);
    Ok(phase)
}

/// Publishes files, then buys one after the other for the duration of a phase.
fn buy_files(market: &Market, plan: &Plan, name: &'static str) -> Result<Phase> {
    let files = market.folder.join(name);
    std::fs::create_dir(&files)?;
    let count = plan.duration.as_millis() / PAUSE.as_millis() + 1;
    for number in 0..count {
        files::write_random(&files.join(number.to_string()), plan.size)?;
    }
    let root = market.provider.publish(&files)?;
    std::fs::remove_dir_all(&files)?;
    // Otherwise, the first purchases would wait until the new files are on the disk.
    rustix::fs::sync();
    let mut phase = Phase {
        name,
        waits: Vec::new(),
        errors: Vec::new(),
        steps: 0,
        memory: 0.0,
        slowest_log: String::new(),
    };
    let started = Instant::now();
    for number in 0..count {
        if started.elapsed() >= plan.duration {
            break;
        }
        let (logged, begun) = (market.client.log().len(), Instant::now());
        let bought = market.client.call(&["get", &format!("{root}/{name}/{number}"), "--keep-only"]);
        let wait = begun.elapsed();
        if phase.waits.iter().all(|earlier| wait > *earlier) {
            phase.slowest_log = market.client.log().get(logged..).unwrap_or_default().to_owned();
        }
        phase.waits.push(wait);
        phase.errors.extend(bought.err().map(|error| error.to_string()));
        phase.memory = phase.memory.max(to_mib(market.provider.resident_memory()?));
        std::thread::sleep(PAUSE);
    }
    // The provider has no space for the files of all phases.
    market.provider.call(&["rm", &root])?;
    Ok(phase)
}

impl Phase {
    /// Returns the ratio of the longest wait in this phase to the median wait in `usual`, the phase without an attack.
    fn ratio(&self, usual: &Self) -> f64 {
        percentile_ms(&self.waits, 100) / percentile_ms(&usual.waits, 50).max(1e-3)
    }

    /// Returns whether all files were bought in time, compared with `usual`, the phase without an attack.
    fn passed(&self, usual: &Self) -> bool {
        self.errors.is_empty() && self.ratio(usual) <= MAX_RATIO
    }
}

/// Prints the phases as a Markdown table or as JSON.
fn print(usual: &Phase, phases: &[Phase], as_json: bool) {
    if as_json {
        let rows = std::iter::once(usual).chain(phases).map(|phase| {
            json!({
                "name": phase.name, "purchases": phase.waits.len(), "errors": phase.errors, "steps": phase.steps,
                "median_ms": percentile_ms(&phase.waits, 50), "max_ms": percentile_ms(&phase.waits, 100),
                "ratio": phase.ratio(usual), "memory_mib": phase.memory,
            })
        });
        println!("{}", rows.collect::<Value>());
        return;
    }
    println!("| attack | steps | purchases, errors | median wait | longest wait | ratio | memory | |");
    println!("|---|---|---|---|---|---|---|---|");
    for phase in std::iter::once(usual).chain(phases) {
        println!(
            "| {} | {} | {}, {} | {:.0} ms | {:.0} ms | {:.2} | {:.0} MiB | {} |",
            phase.name,
            phase.steps,
            phase.waits.len(),
            phase.errors.len(),
            percentile_ms(&phase.waits, 50),
            percentile_ms(&phase.waits, 100),
            phase.ratio(usual),
            phase.memory,
            if phase.passed(usual) { "ok" } else { "FAIL" }
        );
        if let Some(error) = phase.errors.first() {
            eprintln!("{}: {error}", phase.name);
        }
    }
}
