//! Measures the memory usage of puts, and the time to open a store. Each measurement runs in a new process.

use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use pop_testkit::path_to_str;
use pop_units::ByteCount;

use super::StoreBench;
use crate::bench::unused_path;
use crate::program::KillOnDrop;
use crate::table::{MeasurementRow, RowLimit, median, to_f64};

/// Size of the content for the memory measurement.
const CONTENT: ByteCount = ByteCount::new(2 << 30);

/// Measures the peak memory of a process that puts and commits blocks.
pub(super) fn measure_memory(bench: &StoreBench) -> Result<Vec<MeasurementRow>> {
    let mut rows = Vec::new();
    for (size, limit) in
        [(ByteCount::new(256 << 10), RowLimit::AtMost(64.0)), (ByteCount::new(4 << 10), RowLimit::None)]
    {
        let (mut memory, mut per_block) = (Vec::new(), Vec::new());
        for _ in 0..bench.rounds {
            let repo = unused_path(&bench.folder, "repo")?;
            let (total, block) = (CONTENT.get().to_string(), size.get().to_string());
            let values = run_process(&["put", path_to_str(&repo)?, &total, &block])?;
            let [idle, peak] = values[..] else { anyhow::bail!("expected two numbers, not {values:?}") };
            memory.push((peak - idle) / 1024.0);
            per_block.push((peak - idle) * 1024.0 / to_f64(CONTENT.get() / size.get()));
        }
        let note = format!("{:.0} B for each block", median(&per_block));
        let name = format!("peak memory above idle, {CONTENT} in blocks of {size}");
        rows.push(MeasurementRow::new(name, limit, "MiB", memory).with_note(&note));
    }
    Ok(rows)
}

/// Measures the time to open a store after a clean stop, and after its process was killed.
pub(super) fn measure_open(bench: &StoreBench) -> Result<Vec<MeasurementRow>> {
    let (repo, blocks) = (unused_path(&bench.folder, "repo")?, bench.blocks.to_string());
    let path = path_to_str(&repo)?;
    let open = |index: &str| -> Result<f64> {
        run_process(&["open", path, index])?.first().copied().context("the process printed no number")
    };
    run_process(&["fill", path, &blocks])?;
    let after_close = (0..bench.rounds).map(|_| open("unchanged")).collect::<Result<Vec<_>>>()?;
    let mut after_kill = Vec::new();
    for _ in 0..bench.rounds {
        let mut process = KillOnDrop(start_process(&["keep-open", path])?);
        wait_for_output(&mut process.0)?;
        drop(process);
        after_kill.push(open("rebuilt")?);
    }
    super::delete(&repo)?;
    let speeds = after_kill.iter().map(|millis| f64::from(bench.blocks) * 1000.0 / millis).collect();
    let note = format!("opening takes {:.0} ms", median(&after_kill));
    let name = |what: &str| format!("{what}, {blocks} blocks of 4 KiB");
    Ok(vec![
        MeasurementRow::new(name("open after a clean stop"), RowLimit::AtMost(150.0), "ms", after_close),
        MeasurementRow::new(name("open after a kill"), RowLimit::AtLeast(100_000.0), "blocks/s", speeds)
            .with_note(&note),
    ])
}

/// Starts this program as a new process for one of the measurements in `process.rs`.
fn start_process(args: &[&str]) -> Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["bench", "store-process"]).args(args).stdin(Stdio::piped()).stdout(Stdio::piped());
    command.spawn().context("cannot start another process of this program")
}

/// Waits until a process prints something.
fn wait_for_output(process: &mut Child) -> Result<()> {
    let stdout = process.stdout.as_mut().context("no stdout")?;
    std::io::Read::read_exact(stdout, &mut [0]).context("the process ended early")
}

/// Runs a measurement and returns the numbers that it prints.
fn run_process(args: &[&str]) -> Result<Vec<f64>> {
    let output = start_process(args)?.wait_with_output()?;
    ensure!(output.status.success(), "{args:?} ended with {}", output.status);
    let text = String::from_utf8(output.stdout)?;
    text.split_whitespace().map(|word| word.parse().with_context(|| format!("{word:?}"))).collect()
}
