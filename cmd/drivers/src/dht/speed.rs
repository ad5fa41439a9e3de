//! The times of lookups and announcements, beside those of Kubo.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pop_testkit::Nat;
use pop_testkit::json::string_field;

use super::network::{DhtNetwork, MachineKubo, seconds};
use super::swarm;
use crate::files;
use crate::ipfs::namespace::connections;
use crate::machine::{Machine, MachineNode};
use crate::table::{MeasurementRow, RowLimit, to_f64};

/// Longer than pop keeps unused connections.
const IDLE: Duration = Duration::from_secs(22);

/// Starts a Kubo and a node with public addresses, and lets both fill their tables: pop does so as it works.
fn start_pair(network: &mut DhtNetwork) -> Result<(MachineKubo, MachineNode)> {
    let (kubo, pop) = (network.kubo(Nat::None, |_| ())?, network.pop(Nat::None, "fetch")?);
    for machine in [&kubo.machine, &pop.machine] {
        request_blocks(network, machine, 20)?;
    }
    sleep(IDLE);
    Ok((kubo, pop))
}

/// Requests new blocks from a gateway at once, checks them, and returns the seconds.
fn request_blocks(network: &mut DhtNetwork, machine: &Machine, count: u16) -> Result<f64> {
    let blocks: Vec<_> = (0..count).map(|_| swarm::block(network.new_block())).collect();
    let urls: String =
        blocks.iter().map(|block| format!(" -O http://127.0.0.1:8080/ipfs/{}", block.cid())).collect();
    let time = seconds(|| {
        machine.run(&format!("curl -f --no-progress-meter -Z --parallel-immediate --parallel-max 100{urls}"))
    })?;
    for block in blocks {
        ensure!(
            std::fs::read(network.lab.folder.join(block.cid().to_string()))? == block.data()[..],
            "wrong content"
        );
    }
    Ok(time)
}

fn compare(name: &str, pairs: &[(f64, f64)]) -> MeasurementRow {
    MeasurementRow::from_ratios(format!("{name} ÷ Kubo, time"), RowLimit::AtMost(1.0), pairs, "s")
}

pub(super) fn single_gets(network: &mut DhtNetwork) -> Result<Vec<MeasurementRow>> {
    let ((kubo, pop), mut pairs) = (start_pair(network)?, Vec::new());
    for _ in 0..network.rounds {
        let cid = swarm::block(network.new_block()).cid().to_string();
        let copy = format!("--output={}/kubo-{cid}", network.lab.folder.display());
        pairs.push((
            seconds(|| kubo.node.call(&["get", &cid, &copy]))?,
            seconds(|| pop.pop(&format!("get {cid}")))?,
        ));
    }
    Ok(vec![compare("one `get` on an idle node", &pairs)])
}

pub(super) fn burst(network: &mut DhtNetwork) -> Result<Vec<MeasurementRow>> {
    let ((kubo, pop), mut pairs) = (start_pair(network)?, Vec::new());
    for _ in 0..network.rounds {
        let mut time =
            |machine| request_blocks(network, machine, 60).inspect(|_| sleep(Duration::from_secs(3)));
        pairs.push((time(&kubo.machine)?, time(&pop.machine)?));
    }
    drop((kubo, pop));
    let (home, has_ended) = (network.pop(Nat::Cone, "fetch")?, AtomicBool::new(false));
    let (pid, mut most) = (home.node.pid().context("no daemon")?, 0);
    let time = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !has_ended.load(Ordering::Relaxed) {
                most = most.max(connections(pid, Some(swarm::PORT)).unwrap_or(0));
                sleep(Duration::from_millis(50));
            }
        });
        let time = request_blocks(network, &home.machine, 60);
        has_ended.store(true, Ordering::Relaxed);
        time
    })?;
    ensure!(most > 0, "connections are not counted");
    Ok(vec![
        compare("60 CIDs at once through the gateway", &pairs),
        MeasurementRow::new("the same on a new node behind a NAT", RowLimit::None, "s", vec![time]),
        MeasurementRow::new(
            "its most connections",
            RowLimit::AtMost(64.0),
            "",
            vec![to_f64(most.try_into()?)],
        ),
    ])
}

pub(super) fn site(network: &mut DhtNetwork) -> Result<Vec<MeasurementRow>> {
    let (kubo, pop) = (network.kubo(Nat::None, |_| ())?, network.pop(Nat::None, "fetch")?);
    let folder = network.write_folder("site", 11, 10_000)?;
    let root = kubo.add(&folder)?;
    let requests_after = |names: &str| {
        pop.machine.run(&format!(
            "curl -fsS --create-dirs -o site.copy/#1 http://127.0.0.1:8080/ipfs/{root}/[{names}]"
        ))?;
        // Requests may still be on their way.
        sleep(Duration::from_secs(1));
        anyhow::Ok(to_f64(network.counts(&pop.machine)?[0]))
    };
    let (first, all) = (requests_after("0-0")?, requests_after("1-10")?);
    files::check_equal_folders(&folder, &folder.with_extension("copy"), &[])?;
    let row = MeasurementRow::new(
        "DHT requests for ten more files of a site",
        RowLimit::AtMost(0.0),
        "",
        vec![all - first],
    );
    Ok(vec![row.with_note(&format!("{first} for the first"))])
}

/// Each resolves the names that the other has published.
pub(super) fn names(network: &mut DhtNetwork) -> Result<Vec<MeasurementRow>> {
    let (kubo, pop) = start_pair(network)?;
    let (path, mut published, mut resolved) = ("/ipfs/bafkqaaa", Vec::new(), Vec::new());
    for key in (0..network.rounds).map(|round| format!("key-{round}")) {
        let (theirs, mut ours) = (kubo.node.call(&["key", "gen", &key])?, String::new());
        published.push((
            seconds(|| kubo.node.call(&["name", "publish", "--key", &key, path]))?,
            seconds(|| {
                string_field(&pop.pop(&format!("name publish --key {key} {path}"))?, "name")
                    .map(|name| ours = name)
            })?,
        ));
        let check = |found: String| found.contains(path).then_some(()).context(found);
        resolved.push((
            seconds(|| check(kubo.node.call(&["name", "resolve", &ours])?))?,
            seconds(|| check(pop.pop(&format!("name resolve {theirs}"))?.to_string()))?,
        ));
    }
    Ok(vec![compare("`name publish`", &published), compare("`name resolve`", &resolved)])
}

/// The servers count the keys. The root is the first, and the folder is its only entry.
pub(super) fn announce(network: &mut DhtNetwork) -> Result<Vec<MeasurementRow>> {
    let pop = network.pop(Nat::None, "share")?;
    network.write_folder("thousand", 1000, 100)?;
    let start = Instant::now();
    pop.pop("add thousand --cache-rf 0")?;
    let row = |name, keys, limit| {
        network.wait_for_keys(&pop.machine, keys)?;
        anyhow::Ok(MeasurementRow::new(
            name,
            RowLimit::AtMost(limit),
            "s",
            vec![start.elapsed().as_secs_f64()],
        ))
    };
    let (root, all) =
        (row("a new root is announced", 1, 10.0)?, row("its 1,000 files are announced", 1002, 300.0)?);
    let note = format!(
        "{} requests; peak memory {} MiB",
        network.counts(&pop.machine)?[0],
        pop.node.peak_memory()? >> 20
    );
    Ok(vec![root, all.with_note(&note)])
}
