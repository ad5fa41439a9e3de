//! A slow uplink at home, which a download or a deploy fills while another visitor uses the application.

use std::fs;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use pop_testkit::wait_for;
use pop_units::ByteCount;
use serde::Deserialize;

use super::network::{CdnNetwork, SITE};
use crate::files;
use crate::machine::TIMEOUT;
use crate::program::TerminateOnDrop;
use crate::table::{MeasurementRow, RowLimit};

/// The speed of the uplink in bytes a second.
const SPEED: f64 = 125_000.0;
/// The seconds for which the visitor uses the application in each case.
const SECONDS: u32 = 30;
/// The size of a site that takes longer than that to reach two servers.
const SITE_SIZE: ByteCount = ByteCount::new(3 << 20);
/// The bytes of a download after which the line counts as fast.
const WARM_UP: f64 = 20e6;

/// What `uplink.mjs` prints.
#[derive(Deserialize)]
struct Visit {
    failed: f64,
    /// The seconds of each page.
    pages: Vec<f64>,
}

/// Fills an uplink of 1 Mbit/s with a download, behind a short and a long buffer, and with a deploy.
pub(super) fn fill_uplink(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    prepare(network)?;
    let mut rows = Vec::new();
    for (name, buffer) in [("a download", "50ms"), ("a download and a buffer of 3 s", "3s")] {
        slow_down(network, buffer)?;
        let _download = start_download(network)?;
        rows.extend(visit(network, name, RowLimit::AtMost(1.0))?);
    }
    slow_down(network, "50ms")?;
    let folder = network.lab.folder.join("site");
    fs::create_dir(&folder)?;
    files::write_random(&folder.join("film.bin"), SITE_SIZE)?;
    std::thread::scope(|scope| {
        let deploy = scope.spawn(|| network.home.pop("site deploy www.example.org site"));
        rows.extend(visit(network, "a deploy", RowLimit::AtMost(1.0))?);
        deploy.join().ok().context("the deploy has panicked")?.map(|_| rows)
    })
}

/// Makes the uplink slow during a fast download. What is on its way then delays all else, but nothing may fail.
pub(super) fn slow_down_download(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    prepare(network)?;
    let _download = start_download(network)?;
    wait_for("fast download", TIMEOUT, || Ok((network.home.machine.traffic("tx")? > WARM_UP).then_some(())))?;
    slow_down(network, "50ms")?;
    visit(network, "a download that began on a fast line", RowLimit::None)
}

fn prepare(network: &CdnNetwork<'_>) -> Result<()> {
    fs::write(network.lab.folder.join("../uplink.mjs"), include_str!("../websites/uplink.mjs"))?;
    files::write_random(&network.lab.folder.join("download.bin"), network.options.download)?;
    network.wait_for_https()
}

/// Limits what the router of the home sends. It drops packets that would wait for longer than `buffer`.
fn slow_down(network: &CdnNetwork<'_>, buffer: &str) -> Result<()> {
    let line = format!("tc qdisc replace dev wan root tbf rate 1mbit burst 4k latency {buffer}");
    network.home.machine.router().run(&line).map(drop)
}

/// Returns the number of packets that the router of the home has dropped.
fn dropped_packets(network: &CdnNetwork<'_>) -> Result<u64> {
    let queues = network.home.machine.router().run("tc -json -statistics qdisc show dev wan")?;
    serde_json::from_str::<serde_json::Value>(&queues)?[0]["drops"]
        .as_u64()
        .context("tc has counted no drops")
}

fn start_download(network: &CdnNetwork<'_>) -> Result<TerminateOnDrop> {
    let line = format!(
        "curl -fsS -o /dev/null -H Host:{SITE} http://{}/download",
        network.eu.server.machine.address()
    );
    Ok(TerminateOnDrop(network.eu.visitor.spawn(&line, "download")?))
}

/// Uses pages and a WebSocket at the server in Europe.
fn visit(network: &CdnNetwork<'_>, load: &str, page_limit: RowLimit) -> Result<Vec<MeasurementRow>> {
    let begun = Instant::now();
    let before = network.home.machine.traffic("tx")?;
    let dropped_before = dropped_packets(network)?;
    let line = format!("node ../uplink.mjs {} {SITE} {SECONDS}", network.eu.server.machine.address());
    let Visit { failed, mut pages } = serde_json::from_str(&network.eu.visitor.run(&line)?)?;
    let share = (network.home.machine.traffic("tx")? - before) / begun.elapsed().as_secs_f64() / SPEED;
    ensure!(!pages.is_empty(), "no page has arrived beside {load}");
    pages.sort_by(f64::total_cmp);
    let dropped = dropped_packets(network)?.saturating_sub(dropped_before);
    let note =
        format!("{} pages, median {:.2} s, {dropped} packets dropped", pages.len(), pages[pages.len() / 2]);
    let row = |name, limit, unit, value| {
        MeasurementRow::new(format!("1 Mbit/s with {load}: {name}"), limit, unit, vec![value])
    };
    Ok(vec![
        row("failed requests and echoes", RowLimit::AtMost(0.0), "", failed),
        row("the slowest page", page_limit, "s", pages[pages.len() - 1]).with_note(&note),
        row("the share of the line in use", RowLimit::AtLeast(0.8), "", share),
    ])
}
