//! `cargo drivers bench import`: compares adding files and CARs through a daemon with hashing and writing the same
//! size.
//!
//! With `--kubo`, Kubo nodes add the same input for comparison. Each measurement uses a new repo, because blocks that
//! are already stored are not written again.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Result, ensure};
use pop_dag::{Block, Buf, Codec};
use pop_testkit::{Node, path_to_str};
use pop_units::ByteCount;

use super::{Measurement, run_measurements, touch_page_cache, unused_path, write_synced};
use crate::flags::Flags;
use crate::kubo::Kubo;
use crate::program::{self, KillOnDrop};
use crate::table::{self, MeasurementRow, RowLimit, to_f64, to_mib};
use crate::{binary, files};

/// Number of files in each directory of the tree.
const FILES_PER_FOLDER: u64 = 1000;

/// The input sizes and the program for the import benchmark.
struct ImportBench {
    binary: PathBuf,
    folder: PathBuf,
    size: ByteCount,
    large_size: ByteCount,
    /// Number of small files.
    files: u64,
    /// Number of small files for the comparison with Kubo.
    kubo_files: u64,
    rounds: u32,
    kubo: Option<PathBuf>,
}

/// The measurements, by the names that `--only` accepts.
const MEASUREMENTS: [Measurement<ImportBench>; 6] = [
    ("put", measure_put),
    ("cores", compare_with_hashing_processes),
    ("large", measure_large_put),
    ("files", measure_small_files),
    ("car", measure_car_import),
    ("kubo", compare_with_kubo),
];

/// Runs the import benchmark.
pub(super) fn run(args: &[&str]) -> Result<bool> {
    let with_value =
        ["--size", "--large", "--files", "--kubo-files", "--repeat", "--only", "--kubo", "--pop", "--dir"];
    let flags = Flags::parse(args, &with_value, &["--json"])?;
    let only = flags.selected_names(MEASUREMENTS.map(|(name, _)| name))?;
    let folder = flags.temporary_folder()?;
    let bench = ImportBench {
        binary: binary::find_or_build(flags.value("--pop"))?,
        folder: folder.path().to_owned(),
        size: flags.parse_value("--size", "1GiB")?,
        large_size: flags.parse_value("--large", "8GiB")?,
        files: flags.parse_value("--files", "100000")?,
        kubo_files: flags.parse_value("--kubo-files", "20000")?,
        rounds: flags.parse_count("--repeat", "5")?,
        kubo: flags.value("--kubo").map(PathBuf::from),
    };
    run_measurements(&bench, &MEASUREMENTS, &only, flags.has_switch("--json"))
}

/// The duration and memory usage of a command.
struct CommandUsage {
    seconds: f64,
    /// Peak memory of the daemon above idle in MiB.
    memory: f64,
}

impl ImportBench {
    /// Runs a command with a daemon on a new repo.
    fn measure_command(&self, args: &[&str]) -> Result<CommandUsage> {
        let mut node = self.start_node()?;
        let idle = to_mib(node.resident_memory()?);
        touch_page_cache(&self.folder, self.size)?;
        let started = Instant::now();
        node.call(args)?;
        let seconds = started.elapsed().as_secs_f64();
        let memory = to_mib(node.peak_memory()?) - idle;
        node.stop()?;
        Ok(CommandUsage { seconds, memory })
    }

    /// Starts a node with a new repo.
    fn start_node(&self) -> Result<Node> {
        let folder = unused_path(&self.folder, "node")?;
        Node::start_in(&self.binary, &folder, &["--chain", "local"])
    }

    /// Returns a file with `size` random bytes, which the first call creates.
    fn random_file(&self) -> Result<PathBuf> {
        let path = self.folder.join("file.bin");
        if !path.exists() {
            files::write_random(&path, self.size)?;
        }
        Ok(path)
    }

    /// Creates a CAR that contains the random file.
    fn create_car(&self) -> Result<PathBuf> {
        let (file, car) = (self.random_file()?, self.folder.join("file.car"));
        let mut node = self.start_node()?;
        let root = node.publish(&file)?;
        node.call(&["export", &root, "-o", path_to_str(&car)?])?;
        node.stop()?;
        File::open(&car)?.sync_all()?;
        Ok(car)
    }

    /// Creates a directory tree with `count` different files of 4 KiB.
    fn create_tree(&self, count: u64) -> Result<PathBuf> {
        let tree = self.folder.join("tree");
        let mut content = vec![0; 4096];
        for number in 0..count {
            let folder = tree.join(format!("folder-{}", number / FILES_PER_FOLDER));
            if number % FILES_PER_FOLDER == 0 {
                std::fs::create_dir_all(&folder)?;
            }
            content[..8].copy_from_slice(&number.to_le_bytes());
            std::fs::write(folder.join(format!("file-{number}")), &content)?;
        }
        Ok(tree)
    }

    /// Writes a file of `size` and syncs it. Returns the duration in seconds.
    fn measure_write(&self) -> Result<f64> {
        let path = self.folder.join("plain");
        touch_page_cache(&self.folder, self.size)?;
        let buffer = vec![0xa5; ByteCount::MIB.as_usize()];
        let seconds = write_synced(&path, (0..whole_mib(self.size)).map(|_| &buffer[..]))?;
        std::fs::remove_file(&path)?;
        Ok(seconds)
    }
}

/// Hashes blocks of 1 MiB on one core. Returns the duration in seconds.
fn measure_hash(size: ByteCount) -> f64 {
    let data = Buf::from(vec![0xa5; ByteCount::MIB.as_usize()]);
    let started = Instant::now();
    for _ in 0..whole_mib(size) {
        std::hint::black_box(Block::of(Codec::Raw, data.clone()));
    }
    started.elapsed().as_secs_f64()
}

/// Returns the size in whole MiB.
fn whole_mib(size: ByteCount) -> u64 {
    size.get() / ByteCount::MIB.get()
}

/// Compares `put` of one file with as many processes as there are processors, each of which only hashes the file.
fn compare_with_hashing_processes(bench: &ImportBench) -> Result<Vec<MeasurementRow>> {
    program::check_installed(&[("openssl", "openssl")])?;
    let (file, count) = (bench.random_file()?, u64::try_from(std::thread::available_parallelism()?.get())?);
    let hash = || {
        let started = Instant::now();
        let start =
            |_| Command::new("openssl").args(["dgst", "-sha256"]).arg(&file).stdout(Stdio::null()).spawn();
        for mut process in
            (0..count).map(|number| start(number).map(KillOnDrop)).collect::<Result<Vec<_>, _>>()?
        {
            ensure!(process.0.wait()?.success(), "openssl has failed");
        }
        Ok(to_mib(bench.size.get()) * to_f64(count) / started.elapsed().as_secs_f64())
    };
    let put = || Ok(to_mib(bench.size.get()) / bench.measure_command(&["put", path_to_str(&file)?])?.seconds);
    let pairs = table::measure_pairs(bench.rounds, hash, put)?;
    let name = format!("`put` of {} ÷ {count} processes of `openssl dgst -sha256`", bench.size);
    Ok(vec![MeasurementRow::from_ratios(name, RowLimit::AtLeast(0.9), &pairs, "MiB/s")])
}

/// Measures `put` of one file.
fn measure_put(bench: &ImportBench) -> Result<Vec<MeasurementRow>> {
    let file = bench.random_file()?;
    let (mut memory, mut hash_speeds, mut write_speeds) = (Vec::new(), Vec::new(), Vec::new());
    let speed = |seconds: f64| to_mib(bench.size.get()) / seconds;
    let slower_operation = || {
        let (hash, write) = (measure_hash(bench.size), bench.measure_write()?);
        hash_speeds.push(speed(hash));
        write_speeds.push(speed(write));
        Ok(speed(hash.max(write)))
    };
    let put = || {
        let cost = bench.measure_command(&["put", path_to_str(&file)?])?;
        memory.push(cost.memory);
        Ok(speed(cost.seconds))
    };
    let pairs = table::measure_pairs(bench.rounds, slower_operation, put)?;
    let (hash, write) = (table::median(&hash_speeds), table::median(&write_speeds));
    let note = format!("SHA-256 {hash:.0}, write {write:.0} MiB/s");
    let name = format!("`put` of {} ÷ the slower of SHA-256 on one core and a synced write", bench.size);
    Ok(vec![
        MeasurementRow::from_ratios(name, RowLimit::AtLeast(0.7), &pairs, "MiB/s").with_note(&note),
        MeasurementRow::new(
            format!("peak memory above idle, `put` of {}", bench.size),
            RowLimit::None,
            "MiB",
            memory,
        ),
    ])
}

/// Measures the memory usage for a much larger file, which should be nearly the same.
fn measure_large_put(bench: &ImportBench) -> Result<Vec<MeasurementRow>> {
    let file = bench.folder.join("large.bin");
    files::write_random(&file, bench.large_size)?;
    let cost = bench.measure_command(&["put", path_to_str(&file)?])?;
    std::fs::remove_file(&file)?;
    let speed = format!("{:.0} MiB/s", to_mib(bench.large_size.get()) / cost.seconds);
    let name = format!("peak memory above idle, `put` of {}", bench.large_size);
    Ok(vec![MeasurementRow::new(name, RowLimit::None, "MiB", vec![cost.memory]).with_note(&speed)])
}

/// Measures `put` of a directory tree with many small files.
fn measure_small_files(bench: &ImportBench) -> Result<Vec<MeasurementRow>> {
    let tree = bench.create_tree(bench.files)?;
    let (mut speeds, mut memory) = (Vec::new(), Vec::new());
    for _ in 0..bench.rounds {
        let cost = bench.measure_command(&["put", path_to_str(&tree)?])?;
        speeds.push(to_f64(bench.files) / cost.seconds);
        memory.push(cost.memory);
    }
    std::fs::remove_dir_all(&tree)?;
    let name = format!("`put` of {} files of 4 KiB", bench.files);
    let memory_name = format!("peak memory above idle, {name}");
    Ok(vec![
        MeasurementRow::new(name, RowLimit::AtLeast(5000.0), "files/s", speeds),
        MeasurementRow::new(memory_name, RowLimit::None, "MiB", memory),
    ])
}

/// Measures `import` of a CAR.
fn measure_car_import(bench: &ImportBench) -> Result<Vec<MeasurementRow>> {
    let car = bench.create_car()?;
    let speed = |seconds: f64| to_mib(bench.size.get()) / seconds;
    let mut memory = Vec::new();
    let import = || {
        let cost = bench.measure_command(&["import", path_to_str(&car)?])?;
        memory.push(cost.memory);
        Ok(speed(cost.seconds))
    };
    let pairs = table::measure_pairs(bench.rounds, || bench.measure_write().map(speed), import)?;
    std::fs::remove_file(&car)?;
    let name = format!("CAR import of {} ÷ a synced write", bench.size);
    let memory_name = format!("peak memory above idle, CAR import of {}", bench.size);
    Ok(vec![
        MeasurementRow::from_ratios(name, RowLimit::AtLeast(0.6), &pairs, "MiB/s"),
        MeasurementRow::new(memory_name, RowLimit::None, "MiB", memory),
    ])
}

/// Adds a file, a CAR and a directory tree to pop and Kubo nodes. Returns no rows without `--kubo`.
fn compare_with_kubo(bench: &ImportBench) -> Result<Vec<MeasurementRow>> {
    const ADD: &[&str] = &["add", "--cache-rf", "0"];
    const KUBO_ADD: &[&str] = &["add", "--recursive", "--quieter", "--progress=false"];
    let Some(ipfs) = &bench.kubo else {
        eprintln!("  skipped, as --kubo is not set");
        return Ok(Vec::new());
    };
    // `amount` is the size of the input, and `unit` is the unit of the speed.
    let compare = |name: String, input: &Path, amount: f64, unit, pop_args: &[&str], kubo_args: &[&str]| {
        eprintln!("  {name}");
        let input = path_to_str(input)?;
        let kubo = || {
            let node = Kubo::start_with(ipfs, &unused_path(&bench.folder, "kubo")?, |config| {
                config["Experimental"]["FilestoreEnabled"] = kubo_args.contains(&"--nocopy").into();
            })?;
            let started = Instant::now();
            node.call(&[kubo_args, &[input]].concat())?;
            Ok(amount / started.elapsed().as_secs_f64())
        };
        let pop = || Ok(amount / bench.measure_command(&[pop_args, &[input]].concat())?.seconds);
        let pairs = table::measure_pairs(bench.rounds, kubo, pop)?;
        anyhow::Ok(MeasurementRow::from_ratios(name, RowLimit::AtLeast(1.0), &pairs, unit))
    };
    let (file, size) = (bench.random_file()?, to_mib(bench.size.get()));
    let name = format!("`add` of {} ÷ `ipfs add`", bench.size);
    let mut rows = vec![compare(name, &file, size, "MiB/s", ADD, KUBO_ADD)?];
    for (flags, least) in [(&[][..], 4.0), (&["--nocopy"], 2.5)] {
        let name = format!("`add --in-place` ÷ `{}`", [&["ipfs add"], flags].concat().join(" "));
        let mut row = compare(
            name,
            &file,
            size,
            "MiB/s",
            &[ADD, &["--in-place"]].concat(),
            &[KUBO_ADD, flags].concat(),
        )?;
        row.limit = RowLimit::AtLeast(least);
        rows.push(row);
    }
    let car = bench.create_car()?;
    let name = format!("CAR import of {} ÷ `ipfs dag import`", bench.size);
    rows.push(compare(name, &car, size, "MiB/s", &["import"], &["dag", "import"])?);
    std::fs::remove_file(&car)?;
    let tree = bench.create_tree(bench.kubo_files)?;
    let name = format!("`add` of {} files of 4 KiB ÷ `ipfs add`", bench.kubo_files);
    rows.push(compare(name, &tree, to_f64(bench.kubo_files), "files/s", ADD, KUBO_ADD)?);
    std::fs::remove_dir_all(&tree)?;
    Ok(rows)
}
