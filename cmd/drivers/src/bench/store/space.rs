//! Measures the speed of commits, and the disk usage before and after half of the content is deleted.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};
use pop_dag::Block;
use pop_units::ByteCount;

use super::dags::{self, BenchDag, LeafSource};
use super::{StoreBench, delete, flush_disks};
use crate::bench::unused_path;
use crate::table::{self, MeasurementRow, RowLimit, to_f64};

/// Size of the blocks in the measurement of the disk usage.
const BLOCK_SIZE: ByteCount = ByteCount::new(256 << 10);
/// Number of blocks per large commit.
const GROUP: u64 = 64;
/// Number of single-block commits per round.
const SMALL_COMMITS: u64 = 128;
/// Number of large commits per round.
const LARGE_COMMITS: u64 = 8;

/// Compares commits of many blocks with commits of one block. Large commits need fewer syncs, which matters most for
/// small blocks.
pub(super) fn measure_commits(bench: &StoreBench) -> Result<Vec<MeasurementRow>> {
    let sizes = [ByteCount::new(16 << 10), ByteCount::new(64 << 10), BLOCK_SIZE];
    sizes.into_iter().map(|size| measure_commits_with_size(bench, size)).collect()
}

/// Compares large with small commits for one block size.
fn measure_commits_with_size(bench: &StoreBench, size: ByteCount) -> Result<MeasurementRow> {
    let repo = unused_path(&bench.folder, "repo")?;
    let mut leaves = LeafSource::new(size);
    let mut one_block = || BenchDag { root: leaves.next_block(), nodes: Vec::new(), leaves: Vec::new() };
    let small: Vec<BenchDag> = (0..SMALL_COMMITS).map(|_| one_block()).collect();
    let large: Vec<BenchDag> = (0..LARGE_COMMITS).map(|_| leaves.next_dag(GROUP)).collect::<Result<_>>()?;
    let pairs = table::measure_pairs(
        bench.rounds,
        || measure_commit_speed(&repo, &small, SMALL_COMMITS),
        || measure_commit_speed(&repo, &large, LARGE_COMMITS * GROUP),
    )?;
    delete(&repo)?;
    let name = format!("commits of {GROUP} blocks of {size} ÷ commits of one block");
    Ok(MeasurementRow::from_ratios(name, RowLimit::AtLeast(5.0), &pairs, "blocks/s"))
}

/// Commits DAGs one by one in a new store. Returns the speed in blocks per second.
fn measure_commit_speed(repo: &Path, dags: &[BenchDag], blocks: u64) -> Result<f64> {
    delete(repo)?;
    let store = dags::open_store(repo)?;
    flush_disks();
    let started = Instant::now();
    dags.iter().try_for_each(|dag| dags::put_and_commit(&store, dag))?;
    let seconds = started.elapsed().as_secs_f64();
    store.close()?;
    Ok(to_f64(blocks) / seconds)
}

/// Measures the disk usage of a full store, and again after every second root was deleted and the store compacted.
pub(super) fn measure_disk_usage(bench: &StoreBench) -> Result<Vec<MeasurementRow>> {
    let (mut filled, mut compacted, mut speeds) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..bench.rounds {
        let repo = unused_path(&bench.folder, "repo")?;
        let store = dags::open_store(&repo)?;
        let mut leaves = LeafSource::new(BLOCK_SIZE);
        let count = bench.size.get() / BLOCK_SIZE.get() / GROUP;
        let mut add_dag = || -> Result<Block> {
            let dag = leaves.next_dag(GROUP)?;
            dags::put_and_commit(&store, &dag)?;
            Ok(dag.root)
        };
        let roots: Vec<Block> = (0..count).map(|_| add_dag()).collect::<Result<_>>()?;
        let content_size = |dags: u64| to_f64(dags * GROUP * BLOCK_SIZE.get());
        filled.push(to_f64(dags::disk_usage(&repo)?) / content_size(count));
        for root in roots.iter().step_by(2) {
            store.remove(root.cid())?;
        }
        let started = Instant::now();
        let mut moved = 0;
        loop {
            let step = store.compact(true)?;
            moved += step.moved.get();
            if step.freed == ByteCount::ZERO && step.moved == ByteCount::ZERO {
                break;
            }
        }
        speeds.push(table::to_mib(moved) / started.elapsed().as_secs_f64());
        compacted.push(to_f64(dags::disk_usage(&repo)?) / content_size(count / 2));
        for root in roots.iter().skip(1).step_by(2) {
            store.get(root.cid())?.context("a block that was not deleted is missing")?;
        }
        store.close()?;
        drop(store);
        delete(&repo)?;
    }
    Ok(vec![
        MeasurementRow::new("disk usage ÷ content", RowLimit::AtMost(1.02), "", filled)
            .with_note("the whole repo"),
        MeasurementRow::new("the same after half of it was deleted", RowLimit::AtMost(1.15), "", compacted),
        MeasurementRow::new("moving blocks during compaction", RowLimit::None, "MiB/s", speeds),
    ])
}
