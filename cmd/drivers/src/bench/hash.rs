//! `cargo drivers bench hash`: compares SHA-256 of blocks in batches with hashing one block at a time, on one core.

use std::hint::black_box;
use std::time::Instant;

use anyhow::Result;
use pop_dag::hash::{implementation_name, sha256, sha256_many};
use pop_units::ByteCount;

use crate::flags::Flags;
use crate::table::{self, MeasurementRow, RowLimit, to_mib};

/// Number of bytes that each measurement hashes.
const TOTAL: u64 = 64 << 20;
/// Block sizes and batch sizes: those of the two import profiles, small files, and batches that are not full.
const BATCHES: [(u64, usize); 6] =
    [(1 << 20, 16), (1 << 20, 4), (256 << 10, 16), (4096, 512), (100, 512), (1 << 20, 1)];

/// Runs the hash benchmark.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    let flags = Flags::parse(args, &["--repeat"], &["--json"])?;
    let repeat = flags.parse_count("--repeat", "7")?;
    let rows: Vec<MeasurementRow> =
        BATCHES.iter().map(|&(length, count)| measure_row(repeat, length, count)).collect::<Result<_>>()?;
    table::print_rows(&rows, flags.has_switch("--json"));
    Ok(true)
}

/// Compares hashing `count` messages of `length` bytes in a batch and one after the other.
fn measure_row(repeat: u32, length: u64, count: usize) -> Result<MeasurementRow> {
    let size = ByteCount::new(length);
    let fill = |seed: usize| {
        (0..size.as_usize()).map(|index| (seed ^ index ^ index >> 8).to_le_bytes()[0]).collect()
    };
    let blocks: Vec<Vec<u8>> = (0..count).map(fill).collect();
    let messages: Vec<&[u8]> = blocks.iter().map(Vec::as_slice).collect();
    let one_by_one =
        || Ok(measure_speed(length, &messages, |all| all.iter().map(|one| sha256(one)).collect()));
    let in_batch = || Ok(measure_speed(length, &messages, sha256_many));
    let pairs = table::measure_pairs(repeat, one_by_one, in_batch)?;
    let name = format!("SHA-256 of {count} blocks of {size} in a batch ÷ one after the other");
    Ok(MeasurementRow::from_ratios(name, RowLimit::None, &pairs, "MiB/s").with_note(implementation_name()))
}

/// Hashes the messages several times and returns the speed in MiB/s.
fn measure_speed(length: u64, messages: &[&[u8]], hash: impl Fn(&[&[u8]]) -> Vec<[u8; 32]>) -> f64 {
    let batch = length.saturating_mul(u64::try_from(messages.len()).unwrap_or(u64::MAX));
    let rounds = TOTAL.div_ceil(batch);
    let started = Instant::now();
    for _ in 0..rounds {
        black_box(hash(black_box(messages)));
    }
    to_mib(batch.saturating_mul(rounds)) / started.elapsed().as_secs_f64()
}
