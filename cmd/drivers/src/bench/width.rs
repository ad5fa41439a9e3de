//! `cargo drivers bench width`: the time of commands and requests on a node of a usual size, and on one of ten times that size.

mod dimensions;

use std::fs;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use pop_testkit::{HttpServer, Node, Reply, http};

use self::dimensions::{DIMENSIONS, Dimension, Filling, Growth};
use super::flush_disks;
use crate::binary;
use crate::flags::Flags;
use crate::table::{MeasurementRow, RowLimit, print_rows};

/// The large size divided by the usual one.
const FACTOR: usize = 10;
/// The number of requests that count as one step.
const REQUESTS: u32 = 200;

/// Runs the benchmark.
pub(super) fn run(args: &[&str]) -> Result<bool> {
    let flags = Flags::parse(args, &["--pop", "--repeat", "--only", "--dir"], &["--json"])?;
    let only = flags.selected_names(DIMENSIONS.map(|dimension| dimension.name))?;
    let rounds = flags.parse_count("--repeat", "3")?;
    let pop = binary::find_or_build(flags.value("--pop"))?;
    let folder = flags.temporary_folder()?;
    let origin = HttpServer::start(|_| Reply {
        headers: "Cache-Control: public, max-age=3600\r\n".to_owned(),
        ..Reply::ok(b"page".to_vec())
    })?;
    let mut rows = Vec::new();
    for dimension in DIMENSIONS.iter().filter(|dimension| only.contains(&dimension.name)) {
        eprintln!("{} ...", dimension.name);
        let [usual, large] = [dimension.usual, dimension.usual * FACTOR].map(|size| {
            let folder = tempfile::tempdir_in(folder.path())?;
            measure(&pop, folder.path(), dimension, size, &origin.url(), rounds)
                .with_context(|| format!("{size} {}", dimension.name))
        });
        for (((growth, step), usual), large) in dimension.steps.iter().zip(usual?).zip(large?) {
            let name = format!("{} {}: {step}", dimension.usual * FACTOR, dimension.name);
            let limit = RowLimit::AtMost(match growth {
                Growth::Constant => 2.0,
                Growth::Linear => 12.0,
            });
            rows.push(MeasurementRow::from_ratios(
                name,
                limit,
                &Vec::from_iter(usual.into_iter().zip(large)),
                "s",
            ));
        }
    }
    print_rows(&rows, flags.has_switch("--json"));
    Ok(true)
}

/// Fills a new node, and returns the seconds of each step in each round.
fn measure(
    pop: &Path,
    folder: &Path,
    dimension: &Dimension,
    size: usize,
    origin: &str,
    rounds: u32,
) -> Result<Vec<Vec<f64>>> {
    let node = Filling::start_node(pop, &folder.join("node"))?;
    fs::create_dir(node.file("site"))?;
    fs::write(node.file("site/index.html"), "first page")?;
    let _others = (dimension.fill)(&Filling { node: &node, size, origin, pop, folder })?;
    flush_disks();
    let mut seconds = vec![Vec::new(); dimension.steps.len()];
    for round in 0..rounds {
        for name in ["site/index.html", &format!("new{round}")] {
            fs::write(node.file(name), format!("round {round}"))?;
        }
        for ((_, step), seconds) in dimension.steps.iter().zip(&mut seconds) {
            let line = step.replace('#', &round.to_string()).replace("ORIGIN", origin);
            let started = Instant::now();
            take_step(&node, &Vec::from_iter(line.split(' '))).with_context(|| line.clone())?;
            seconds.push(started.elapsed().as_secs_f64());
        }
    }
    Ok(seconds)
}

/// Runs a command, or for `GET HOST PATH STATUS` sends [`REQUESTS`] requests.
fn take_step(node: &Node, words: &[&str]) -> Result<()> {
    let ["GET", host, path, expected] = words else { return Ok(node.call(words).map(drop)?) };
    let gateway = node.gateway()?;
    (0..REQUESTS).try_for_each(|_| {
        let status = http::send_to_host(gateway, host, path, "")?.read_response()?.head.status;
        ensure!(status.to_string() == *expected, "the status is {status}");
        Ok(())
    })
}
