//! `bench share`: temporary nodes on two machines that a cable connects.

use std::fs::{self, File};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pop_testkit::Nat;
use pop_testkit::wait_for;
use pop_units::ByteCount;

use super::{Measurement, run_measurements, touch_page_cache};
use crate::flags::Flags;
use crate::machine::{Machine, MachineLab};
use crate::program::{self, KillOnDrop, TerminateOnDrop};
use crate::table::{self, MeasurementRow, RowLimit, to_f64, to_mib};
use crate::{binary, files};

const TIMEOUT: Duration = Duration::from_secs(900);
const MEASUREMENTS: [Measurement<ShareBench>; 3] =
    [("speed", measure_speed), ("disk", measure_disk), ("zip", measure_zip)];

struct ShareBench {
    flags: Flags,
    /// The start of a command line of `pop`.
    pop: String,
    folder: PathBuf,
    sender: Machine,
    receiver: Machine,
}

/// Runs the benchmark.
pub(super) fn run(args: &[&str]) -> Result<bool> {
    let with_value = ["--size", "--disk", "--zip", "--repeat", "--only", "--sendme", "--pop", "--dir"];
    let flags = Flags::parse(args, &with_value, &["--json"])?;
    let only = flags.selected_names(MEASUREMENTS.map(|(name, _)| name))?;
    let temporary = flags.temporary_folder()?;
    let folder = std::path::absolute(temporary.path())?;
    let mut lab = MachineLab::new(&folder, &folder)?;
    let (sender, receiver) = (lab.add("sender", Nat::None)?, lab.add("receiver", Nat::None)?);
    sender.link(&receiver)?;
    let pop =
        format!("env TMPDIR={} {}", folder.display(), binary::find_or_build(flags.value("--pop"))?.display());
    let bench = ShareBench { flags, pop, folder, sender, receiver };
    run_measurements(&bench, &MEASUREMENTS, &only, bench.flags.has_switch("--json"))
}

impl ShareBench {
    /// Starts a sender, and returns it with the first word of its output that begins with `start`.
    fn send(&self, line: &str, start: &str) -> Result<(TerminateOnDrop, String)> {
        let sender = TerminateOnDrop(self.sender.spawn(line, "send")?);
        let find = || {
            Ok(self
                .sender
                .log("send")?
                .split_whitespace()
                .find(|word| word.starts_with(start))
                .map(str::to_owned))
        };
        Ok((sender, wait_for("ticket", TIMEOUT, find)?))
    }

    /// Creates `in/file` with the size of a flag.
    fn create_file(&self, flag: &str, default: &str) -> Result<ByteCount> {
        let (size, path) = (self.flags.parse_value(flag, default)?, self.folder.join("in/file"));
        fs::create_dir_all(self.folder.join("in"))?;
        files::write_random(&path, size)?;
        File::open(path)?.sync_all()?;
        Ok(size)
    }

    /// Compares the received file with the original, and deletes it.
    fn check_copy(&self) -> Result<()> {
        files::check_equal(&self.folder.join("in/file"), &self.folder.join("file"))?;
        Ok(fs::remove_file(self.folder.join("file"))?)
    }
}

fn measure_speed(bench: &ShareBench) -> Result<Vec<MeasurementRow>> {
    let sendme = std::path::absolute(bench.flags.value("--sendme").context("speed needs --sendme PATH")?)?;
    let (size, pop, sendme) = (bench.create_file("--size", "2GiB")?, &bench.pop, sendme.display());
    let speed = |send: String, start, receive: String| {
        touch_page_cache(&bench.folder, size)?;
        let begun = Instant::now();
        let (_sender, ticket) = bench.send(&format!("{send} in/file"), start)?;
        bench.receiver.run(&format!("{receive} {ticket}"))?;
        let seconds = begun.elapsed().as_secs_f64();
        bench.check_copy().map(|()| to_mib(size.get()) / seconds)
    };
    let options = "--relay disabled --no-progress";
    let theirs = || {
        speed(
            format!("{sendme} send {options} --ticket-type addresses"),
            "blob",
            format!("{sendme} receive {options}"),
        )
    };
    let ours = || speed(format!("{pop} share --once"), "popticket", format!("{pop} get"));
    let pairs = table::measure_pairs(bench.flags.parse_count("--repeat", "3")?, theirs, ours)?;
    let name = format!("{size} from the first command to the last byte ÷ sendme");
    Ok(vec![MeasurementRow::from_ratios(name, RowLimit::AtLeast(2.5), &pairs, "MiB/s")])
}

fn measure_disk(bench: &ShareBench) -> Result<Vec<MeasurementRow>> {
    let size = bench.create_file("--disk", "10GiB")?;
    // `du` counts a file with two names once. It fails for those that vanish, but still prints the sum.
    let used = || {
        let sum = String::from_utf8(bench.sender.command("du -sB1 .").output()?.stdout)?;
        anyhow::Ok(to_f64(sum.split('\t').next().unwrap_or_default().parse()?) / to_f64(size.get()) * 100.0)
    };
    let before = used()?;
    let (_sender, ticket) = bench.send(&format!("{} share --standalone in/file", bench.pop), "popticket")?;
    let (shared, mut peak) = (used()?, 0.0_f64);
    let mut get = KillOnDrop(bench.receiver.spawn(&format!("{} get {ticket}", bench.pop), "get")?);
    wait_for("get", TIMEOUT, || {
        peak = peak.max(used()?);
        Ok(get.0.try_wait()?)
    })?;
    bench.check_copy()?;
    let row = |name, percent| {
        MeasurementRow::new(
            format!("extra disk for `{name}` of {size}"),
            RowLimit::AtMost(1.0),
            "%",
            vec![percent],
        )
    };
    Ok(vec![row("share", shared - before), row("get", peak - shared - 100.0)])
}

fn measure_zip(bench: &ShareBench) -> Result<Vec<MeasurementRow>> {
    let size: ByteCount = bench.flags.parse_value("--zip", "20GiB")?;
    fs::create_dir(bench.folder.join("zip"))?;
    for name in ["a", "b", "c", "d"] {
        File::create(bench.folder.join("zip").join(name))?.set_len(size.get() / 4)?;
    }
    let (sender, link) = bench.send(&format!("{} share --link zip", bench.pop), "http://")?;
    let process = PathBuf::from(format!("/proc/{}", sender.0.id()));
    let peak = || {
        let status = fs::read_to_string(process.join("status"))?;
        let kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1).context("no peak")?;
        anyhow::Ok(kib.parse::<f64>()? / 1024.0)
    };
    // This sets the peak to the current size.
    fs::write(process.join("clear_refs"), "5")?;
    let idle = peak()?;
    let mut curl =
        bench.receiver.command(&format!("curl -sSf -o /dev/null -w %{{size_download}} {link}?zip"));
    ensure!(
        program::run_with_timeout(&mut curl, TIMEOUT)?.trim().parse::<u64>()? > size.get(),
        "the zip is too small"
    );
    let row = MeasurementRow::new(
        format!("memory above idle for a zip of {size}"),
        RowLimit::AtMost(32.0),
        "MiB",
        vec![peak()? - idle],
    );
    Ok(vec![row.with_note(&format!("idle {idle:.0} MiB"))])
}
