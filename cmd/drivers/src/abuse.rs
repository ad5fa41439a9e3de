//! `cargo drivers abuse`: attacks on the gateway of a real node while a normal client uses it.
//!
//! Each response must have the expected status. The node must stay within its memory limit, the normal client must not
//! be disturbed, and new clients must be served after the attack.

mod connections;
mod headers;
mod http2;
mod normal_client;
mod paths;
pub(crate) mod provider;
mod smuggling;
mod target;
mod uploads;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use pop_testkit::{Node, path_to_str};
use pop_units::ByteCount;
use serde_json::{Value, json};

use self::normal_client::{ClientStats, NormalClient};
use self::target::{OWNER, RESPONSE_TIMEOUT, TargetGateway};
use crate::binary;
use crate::flags::Flags;
use crate::raw_http::connect;
use crate::table::{percentile_ms, to_mib};

/// Maximum memory above idle during an attack, in MiB: as much as a thousand slow readers need.
const MAX_MEMORY: f64 = 128.0;
/// Maximum latency for the normal client: far above the latency on an idle machine, and far below a timeout.
const MAX_LATENCY: Duration = Duration::from_secs(2);
/// The interval between memory measurements.
const MEMORY_INTERVAL: Duration = Duration::from_millis(25);
/// The pause after an attack, during which the node releases memory and sockets.
const PAUSE: Duration = Duration::from_secs(1);

/// The gateways to attack.
struct Targets {
    /// The gateway for most attacks.
    gateway: TargetGateway,
    /// A gateway whose upload limit is below the quota.
    small_gateway: TargetGateway,
    /// Whether to reduce the number of requests in the slowest attacks.
    is_quick: bool,
    binary: PathBuf,
    folder: PathBuf,
}

/// The expected and actual result of one request or of many similar ones.
#[derive(Debug)]
struct AttackCheck {
    name: String,
    expected: String,
    actual: String,
    passed: bool,
}

impl AttackCheck {
    fn new(
        name: impl Into<String>,
        expected: impl Into<String>,
        actual: impl Into<String>,
        passed: bool,
    ) -> Self {
        Self { name: name.into(), expected: expected.into(), actual: actual.into(), passed }
    }
}

/// The results of one attack.
struct AttackReport {
    name: &'static str,
    checks: Vec<AttackCheck>,
    duration: Duration,
    /// Peak memory above idle in MiB.
    memory: f64,
    /// The latencies and errors of the normal client during the attack.
    client: ClientStats,
}

type Attack = fn(&Targets) -> Result<Vec<AttackCheck>>;

/// The attacks, by the names that `--only` accepts.
const ATTACKS: [(&str, Attack); 12] = [
    ("slow-loris", headers::send_heads_slowly),
    ("headers", headers::send_invalid_headers),
    ("urls", headers::send_long_urls),
    ("paths", paths::run),
    ("ranges", headers::send_many_ranges),
    ("smuggling", smuggling::run),
    ("http2", http2::run),
    ("flood", connections::flood_from_one_address),
    ("parallel", connections::request_from_many_addresses),
    ("uploads", uploads::run),
    ("stalled", connections::request_without_reading),
    ("http10", connections::stop_node_during_http10),
];

/// Runs `cargo drivers abuse`, which attacks two gateways while a normal client uses them. Returns whether all checks
/// passed.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    let flags = Flags::parse(args, &["--size", "--only", "--pop", "--dir"], &["--quick", "--json"])?;
    let only = flags.selected_names(ATTACKS.map(|(name, _)| name))?;
    let is_quick = flags.has_switch("--quick");
    let size: ByteCount = flags.parse_value("--size", if is_quick { "256MiB" } else { "1GiB" })?;
    ensure!(
        size >= ByteCount::MIB.saturating_mul(64),
        "a --size below 64MiB fits into the buffers of sockets"
    );
    let binary = binary::find_or_build(flags.value("--pop"))?;
    let folder = flags.temporary_folder()?;
    eprintln!("creating content ...");
    let targets = start_targets(binary, folder.path(), size, is_quick)?;
    let client = NormalClient::default();
    let reports = std::thread::scope(|scope| {
        scope.spawn(|| client.run(&targets.gateway));
        let reports = run_attacks(&targets, &only, &client);
        client.stop();
        reports
    })?;
    print_reports(&reports, flags.has_switch("--json"));
    Ok(reports.iter().all(AttackReport::passed))
}

/// Starts both target gateways.
fn start_targets(binary: PathBuf, folder: &Path, size: ByteCount, is_quick: bool) -> Result<Targets> {
    let tokens = folder.join("tokens");
    std::fs::write(&tokens, format!("attacker:{}\nother:{}\n", uploads::TOKEN, uploads::OTHER_TOKEN))?;
    let (limit, quota) = (uploads::MAX_UPLOAD.to_string(), uploads::QUOTA.to_string());
    let flags = [
        "--upload-token-file",
        path_to_str(&tokens)?,
        "--upload-limit",
        &limit,
        "--upload-quota",
        &quota,
        // Enough for all addresses together. The limits per address keep their defaults.
        "--gateway-connections",
        "12000",
        "--gateway-requests",
        "12000",
    ];
    let gateway = TargetGateway::start(&binary, folder, "node", size, &flags)?;
    let limit = uploads::MAX_SMALL_UPLOAD.to_string();
    let flags = ["--upload-token-file", path_to_str(&tokens)?, "--upload-limit", &limit];
    let small_gateway = TargetGateway::start(&binary, folder, "small-node", ByteCount::MIB, &flags)?;
    Ok(Targets { gateway, small_gateway, is_quick, binary, folder: folder.to_owned() })
}

/// Runs the selected attacks and prints their results.
fn run_attacks(targets: &Targets, only: &[&str], client: &NormalClient) -> Result<Vec<AttackReport>> {
    let gateway = &targets.gateway;
    download_large_file(gateway)?;
    std::thread::sleep(PAUSE);
    let idle = to_mib(gateway.node.resident_memory()?);
    let stats = client.take_stats();
    eprintln!(
        "idle: {idle:.0} MiB; latency of the normal client: at most {:.1} ms, p99 {:.1} ms",
        percentile_ms(&stats.latencies, 100),
        percentile_ms(&stats.latencies, 99)
    );
    let mut reports = Vec::new();
    for (name, attack) in ATTACKS.into_iter().filter(|(name, _)| only.contains(name)) {
        eprintln!("{name} ...");
        client.take_stats();
        let started = Instant::now();
        let (result, peak) = measure_peak_memory(&gateway.node, || attack(targets));
        let duration = started.elapsed();
        let client = client.take_stats();
        let mut checks = result.unwrap_or_else(|error| {
            vec![AttackCheck::new("the attack itself", "runs", format!("{error:#}"), false)]
        });
        let available =
            gateway.check_availability().and_then(|()| targets.small_gateway.check_availability());
        let actual = available.as_ref().map_or_else(|error| format!("{error:#}"), |()| "200".to_owned());
        checks.push(AttackCheck::new("new clients after the attack", "200", actual, available.is_ok()));
        let report = AttackReport { name, checks, duration, memory: peak - idle, client };
        report.print_details();
        reports.push(report);
        std::thread::sleep(PAUSE);
    }
    Ok(reports)
}

/// Downloads the large file once, so that idle memory is measured after the first use and not right after startup.
fn download_large_file(gateway: &TargetGateway) -> Result<()> {
    let request = gateway.get_request(&gateway.large_path(), "Connection: close\r\n");
    let mut stream = connect(gateway.address, OWNER)?;
    stream.write_all(&request)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    let read = std::io::copy(&mut stream, &mut std::io::sink())?;
    ensure!(read > gateway.large_size.get(), "the response with the large file has only {read} bytes");
    Ok(())
}

/// Runs `work`, and returns its result and the peak memory of the node during that time in MiB.
fn measure_peak_memory<T>(node: &Node, work: impl FnOnce() -> T) -> (T, f64) {
    let (peak, is_done) = (AtomicU64::new(0), AtomicBool::new(false));
    let result = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                peak.fetch_max(node.resident_memory().unwrap_or_default(), Ordering::Relaxed);
                std::thread::sleep(MEMORY_INTERVAL);
            }
        });
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        result
    });
    (result, to_mib(peak.into_inner()))
}

impl AttackReport {
    /// Returns whether all checks of the attack passed, the node's memory stayed within its limit, and the normal
    /// client received its responses in time.
    fn passed(&self) -> bool {
        self.checks.iter().all(|check| check.passed)
            && self.is_memory_within_limit()
            && self.is_client_unaffected()
    }

    /// Returns whether the memory usage, minus that of the idle node, stayed within its limit.
    fn is_memory_within_limit(&self) -> bool {
        self.memory <= MAX_MEMORY
    }

    /// Returns whether the normal client had no errors and no latency above the limit.
    fn is_client_unaffected(&self) -> bool {
        self.client.errors.is_empty() && self.client.latencies.iter().all(|time| *time <= MAX_LATENCY)
    }

    /// Prints every check to stderr.
    fn print_details(&self) {
        let verdict = |passed| if passed { "ok  " } else { "FAIL" };
        for AttackCheck { name, expected, actual, passed } in &self.checks {
            eprintln!("  {} {name}: {actual} (expected: {expected})", verdict(*passed));
        }
        let passed = self.is_memory_within_limit();
        eprintln!(
            "  {} memory above idle: {:.1} MiB (at most {MAX_MEMORY:.0})",
            verdict(passed),
            self.memory
        );
        let ClientStats { latencies, errors } = &self.client;
        eprintln!(
            "  {} normal client: {} requests, {} errors {:?}, latency p99 {:.1} ms, at most {:.1} ms (limit {})",
            verdict(self.is_client_unaffected()),
            latencies.len(),
            errors.len(),
            errors.first(),
            percentile_ms(&self.client.latencies, 99),
            percentile_ms(&self.client.latencies, 100),
            MAX_LATENCY.as_millis()
        );
    }

    /// Returns the results as JSON.
    fn to_json(&self) -> Value {
        let checks = self.checks.iter().map(|check| {
            json!({
                "name": check.name, "expected": check.expected, "actual": check.actual, "passed": check.passed,
            })
        });
        json!({
            "name": self.name, "passed": self.passed(), "checks": checks.collect::<Vec<_>>(),
            "duration_s": self.duration.as_secs_f64(), "memory_above_idle_mib": self.memory,
            "normal_client": {
                "requests": self.client.latencies.len(), "errors": self.client.errors,
                "p99_ms": percentile_ms(&self.client.latencies, 99), "max_ms": percentile_ms(&self.client.latencies, 100),
            },
        })
    }
}

/// Prints the reports as a Markdown table or as JSON.
fn print_reports(reports: &[AttackReport], as_json: bool) {
    if as_json {
        println!("{}", Value::from(reports.iter().map(AttackReport::to_json).collect::<Vec<_>>()));
        return;
    }
    println!(
        "| attack | checks passed | memory above idle | normal client: requests, errors | p99 | highest latency | |"
    );
    println!("|---|---|---|---|---|---|---|");
    for report in reports {
        println!(
            "| {} | {} of {} | {:.1} MiB | {}, {} | {:.1} ms | {:.1} ms | {} |",
            report.name,
            report.checks.iter().filter(|check| check.passed).count(),
            report.checks.len(),
            report.memory,
            report.client.latencies.len(),
            report.client.errors.len(),
            percentile_ms(&report.client.latencies, 99),
            percentile_ms(&report.client.latencies, 100),
            if report.passed() { "ok" } else { "FAIL" }
        );
    }
}
