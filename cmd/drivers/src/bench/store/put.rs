//! Compares durable puts with writing the same bytes to a file and syncing it.

use std::path::Path;
use std::time::Instant;

use anyhow::Result;
use pop_dag::Block;
use pop_units::ByteCount;

use super::dags::{self, BenchDag, LeafSource};
use super::{StoreBench, delete, flush_disks};
use crate::bench::{unused_path, write_synced};
use crate::table::{self, MeasurementRow, RowLimit, to_mib};

/// Block sizes with their target ratios.
const SIZES: [(ByteCount, RowLimit); 3] = [
    (ByteCount::new(256 << 10), RowLimit::AtLeast(0.8)),
    (ByteCount::new(1 << 20), RowLimit::AtLeast(0.8)),
    (ByteCount::new(16 << 10), RowLimit::None),
];

/// Measures puts of blocks of several sizes.
pub(super) fn measure_put(bench: &StoreBench) -> Result<Vec<MeasurementRow>> {
    let mut rows = Vec::new();
    for (size, limit) in SIZES {
        let dag = LeafSource::new(size).next_dag(bench.size.get() / size.get())?;
        let (file, repo) = (unused_path(&bench.folder, "plain")?, unused_path(&bench.folder, "repo")?);
        let speed = |seconds: f64| to_mib(bench.size.get()) / seconds;
        let write = || write_file(&file, &dag.leaves).map(speed);
        let pairs = table::measure_pairs(bench.rounds, write, || put_dag(&repo, &dag, false).map(speed))?;
        let name = format!("put blocks of {size} ÷ a synced write");
        rows.push(MeasurementRow::from_ratios(name, limit, &pairs, "MiB/s").with_note("hashed before"));
        if limit != RowLimit::None {
            let pairs = table::measure_pairs(bench.rounds, write, || put_dag(&repo, &dag, true).map(speed))?;
            let name = format!("the same, blocks of {size}, with hashing on the same thread");
            rows.push(MeasurementRow::from_ratios(name, RowLimit::None, &pairs, "MiB/s"));
        }
    }
    Ok(rows)
}

/// Writes all leaves to a file and syncs it. Returns the duration in seconds.
fn write_file(path: &Path, leaves: &[Block]) -> Result<f64> {
    delete(path)?;
    let seconds = write_synced(path, leaves.iter().map(|leaf| &leaf.data()[..]))?;
    delete(path)?;
    Ok(seconds)
}

/// Puts and commits a DAG in a new store. Returns the duration in seconds.
fn put_dag(repo: &Path, dag: &BenchDag, with_hashing: bool) -> Result<f64> {
    delete(repo)?;
    let store = dags::open_store(repo)?;
    flush_disks();
    let started = Instant::now();
    let staging = store.stage("bench")?;
    for block in dag.blocks() {
        if with_hashing {
            staging.put(&Block::verify(*block.cid(), block.data().clone())?)?;
        } else {
            staging.put(block)?;
        }
    }
    dags::commit(staging, &dag.root)?;
    let seconds = started.elapsed().as_secs_f64();
    store.close()?;
    drop(store);
    delete(repo)?;
    Ok(seconds)
}
