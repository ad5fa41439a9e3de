//! Measurements of memory and of opening a store, which need a new process. Each prints its results as numbers.

use std::io::Write;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use pop_units::ByteCount;

use super::dags::{self, LeafSource};
use crate::bench::memory_kib;

/// Number of leaves per DAG. With the root and one node, a DAG has a thousand blocks.
const LEAVES: u64 = 998;

/// Runs the step of the benchmark that `args` selects, in this child process. Returns true unless it fails with an error.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    match *args {
        ["put", repo, size, block_size] => {
            measure_put(Path::new(repo), size.parse()?, ByteCount::new(block_size.parse()?))?;
        }
        ["fill", repo, blocks] => fill_store(Path::new(repo), blocks.parse()?)?,
        ["open", repo, index] => measure_open(Path::new(repo), index == "rebuilt")?,
        ["keep-open", repo] => hold_open(Path::new(repo))?,
        _ => bail!("unknown arguments {args:?}"),
    }
    Ok(true)
}

/// Puts and commits `size` bytes in blocks. Prints the idle and peak memory in KiB.
fn measure_put(repo: &Path, size: u64, block_size: ByteCount) -> Result<()> {
    let store = dags::open_store(repo)?;
    let mut leaves = LeafSource::new(block_size);
    // Idle memory is measured after the first use of the store.
    dags::put_and_commit(&store, &leaves.next_dag(1)?)?;
    let idle = memory_kib("VmRSS:")?;
    let staging = store.stage("bench")?;
    let (mut nodes, mut links) = (Vec::new(), Vec::new());
    for _ in 0..size / block_size.get() {
        let leaf = leaves.next_block();
        staging.put(&leaf)?;
        links.push(*leaf.cid());
        if links.len() >= dags::MAX_LINKS {
            let node = dags::new_node(links.drain(..))?;
            staging.put(&node)?;
            nodes.push(*node.cid());
        }
    }
    dags::commit(staging, &dags::new_node(nodes.into_iter().chain(links))?)?;
    let peak = memory_kib("VmHWM:")?;
    store.close()?;
    println!("{idle} {peak}");
    Ok(())
}

/// Fills a store with blocks of 4 KiB under many roots, and closes it.
fn fill_store(repo: &Path, blocks: u64) -> Result<()> {
    let store = dags::open_store(repo)?;
    let mut leaves = LeafSource::new(ByteCount::new(4 << 10));
    let mut left = blocks;
    while left > 0 {
        let count = left.min(LEAVES);
        dags::put_and_commit(&store, &leaves.next_dag(count)?)?;
        left = left.saturating_sub(count + 2);
    }
    Ok(store.close()?)
}

/// Opens a store and prints the duration in milliseconds. Fails unless the index was rebuilt exactly when expected.
fn measure_open(repo: &Path, expect_rebuilt: bool) -> Result<()> {
    let started = Instant::now();
    let store = dags::open_store(repo)?;
    let millis = started.elapsed().as_secs_f64() * 1000.0;
    let report = store.open_report();
    ensure!(report.rebuilt == expect_rebuilt, "index rebuilt: {}, not {expect_rebuilt}", report.rebuilt);
    ensure!(report.damaged.is_empty() && report.dropped == 0, "damaged or unused blocks: {report:?}");
    store.close()?;
    println!("{millis}");
    Ok(())
}

/// Opens a store, prints a line, and waits until the benchmark kills this process.
fn hold_open(repo: &Path) -> Result<()> {
    let _store = dags::open_store(repo)?;
    println!("open");
    std::io::stdout().flush()?;
    // Ends when the parent process ends.
    std::io::copy(&mut std::io::stdin(), &mut std::io::sink()).context("stdin")?;
    Ok(())
}
