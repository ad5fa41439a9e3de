//! `cargo drivers bench transfer`: one node publishes a file, and other nodes buy it in different ways.
//!
//! Each round measures all of them, and the programs that they are compared with. The benchmark fails if a byte differs, or if
//! money is lost or created.

mod others;
mod providers;
mod purchases;

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use anyhow::Result;
use pop_units::ByteCount;

use super::gateway::servers::{BenchContent, Nginx};
use crate::flags::Flags;
use crate::market::parse_price;
use crate::table::RowLimit::{self, AtLeast, AtMost};
use crate::table::{self, MeasurementRow, to_mib};
use crate::{binary, program};

/// The largest file that is bought from several providers. With their upload limit, more would take minutes.
const MAX_LIMITED_SIZE: ByteCount = ByteCount::MIB.saturating_mul(256);

/// A value that is measured in each round: a speed in MiB/s, or a peak memory in MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum TransferValue {
    Add,
    /// A paid `get` into the store.
    Paid,
    PaidToFile,
    Free,
    FreeToFile,
    Noise,
    /// A `get` that is paid through a third node.
    Forwarded,
    /// A paid `get` of many small files, and of one file of their total size.
    Tree,
    FileLikeTree,
    ProviderMemory,
    ClientMemory,
    Nginx,
    /// curl to a new file, and a sync of that file.
    NginxSynced,
    KuboAdd,
    KuboGet,
    Sendme,
}

/// The values of one round.
type TransferRound = HashMap<TransferValue, f64>;

/// The rows that compare two speeds: the name, the limit, the measured value and its baseline.
const RATIOS: [(&str, RowLimit, TransferValue, TransferValue); 11] = {
    use TransferValue::*;
    [
        ("paid `get` into the store ÷ nginx with TLS to curl", AtLeast(0.9), Paid, Nginx),
        ("the same with Noise ÷ nginx", AtLeast(0.55), Noise, Nginx),
        ("paid ÷ free", AtLeast(0.95), Paid, Free),
        ("paid through a third node ÷ paid with vouchers", AtLeast(0.9), Forwarded, Paid),
        ("10,000 files of 10 KiB ÷ one file of their size", AtLeast(0.3), Tree, FileLikeTree),
        ("free `get` to a file ÷ `sendme receive`", AtLeast(4.0), FreeToFile, Sendme),
        ("free `get` to a file ÷ nginx with TLS to curl and a sync", AtLeast(1.0), FreeToFile, NginxSynced),
        ("paid `get` to a file ÷ nginx with TLS to curl and a sync", AtLeast(1.0), PaidToFile, NginxSynced),
        ("`add` ÷ `ipfs add`", AtLeast(4.0), Add, KuboAdd),
        ("free `get` to a file ÷ `ipfs get`", AtLeast(4.0), FreeToFile, KuboGet),
        ("paid `get` to a file ÷ `ipfs get`", AtLeast(4.0), PaidToFile, KuboGet),
    ]
};
/// The rows with single values: the name, the limit, the value and its unit.
const VALUES: [(&str, RowLimit, TransferValue, &str); 5] = [
    ("`add`", RowLimit::None, TransferValue::Add, "MiB/s"),
    ("paid `get` into the store", RowLimit::None, TransferValue::Paid, "MiB/s"),
    ("paid `get` to a file", RowLimit::None, TransferValue::PaidToFile, "MiB/s"),
    ("peak memory of the provider", AtMost(96.0), TransferValue::ProviderMemory, "MiB"),
    ("peak memory of the client", AtMost(96.0), TransferValue::ClientMemory, "MiB"),
];

/// The program, the content and the price that all measurements use.
struct TransferBench {
    binary: PathBuf,
    content: BenchContent,
    size: ByteCount,
    price: String,
}

/// A measurement with nodes in a new folder.
type Purchase = fn(&TransferBench, &Path, &mut TransferRound) -> Result<()>;

/// The measurements with two or three nodes, by the names that `--only` accepts.
const PURCHASES: [(&str, Purchase); 5] = [
    ("paid", purchases::measure_paid),
    ("free", purchases::measure_free),
    ("noise", purchases::measure_noise),
    ("forwarded", purchases::measure_forwarded),
    ("tree", purchases::measure_tree),
];

/// Runs the benchmark of transfers between nodes. Fails if a check is violated.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    let with_value = [
        "--size",
        "--price",
        "--repeat",
        "--kubo",
        "--sendme",
        "--provider-limit",
        "--only",
        "--pop",
        "--dir",
    ];
    let flags = Flags::parse(args, &with_value, &["--json"])?;
    let parts =
        flags.selected_names(PURCHASES.map(|(name, _)| name).into_iter().chain(["nginx", "providers"]))?;
    let limit = flags.value("--provider-limit").unwrap_or("100Mbit/s");
    let (size, price): (ByteCount, String) =
        (flags.parse_value("--size", "1GiB")?, flags.parse_value("--price", "0.01 FIL/GiB")?);
    let repeat = flags.parse_count("--repeat", "1")?;
    parse_price(&price)?;
    let (binary, folder) = (binary::find_or_build(flags.value("--pop"))?, flags.temporary_folder()?);
    let bench =
        TransferBench { binary, content: BenchContent::create(folder.path(), size, 1, true)?, size, price };
    let nginx = parts.contains(&"nginx").then(|| start_nginx(&bench.content)).transpose()?;
    let (mut rounds, mut speeds) = (Vec::new(), Vec::new());
    for number in 1..=repeat {
        eprintln!("round {number} of {repeat}");
        let mut round = TransferRound::new();
        if let Some(nginx) = &nginx {
            others::measure_nginx(&bench, nginx, &mut round)?;
        }
        for (_, measure) in PURCHASES.into_iter().filter(|(name, _)| parts.contains(name)) {
            measure(&bench, flags.temporary_folder()?.path(), &mut round)?;
        }
        if let Some(kubo) = flags.value("--kubo") {
            others::measure_kubo(&bench, kubo.as_ref(), flags.temporary_folder()?.path(), &mut round)?;
        }
        if let Some(sendme) = flags.value("--sendme") {
            others::measure_sendme(&bench, sendme.as_ref(), flags.temporary_folder()?.path(), &mut round)?;
        }
        if parts.contains(&"providers") {
            speeds.push(providers::measure(&bench, flags.temporary_folder()?.path(), limit)?);
        }
        rounds.push(round);
    }
    table::print_rows(&[rows(&rounds), providers::rows(&speeds, limit)].concat(), flags.has_switch("--json"));
    Ok(true)
}

/// Starts nginx with the large file.
fn start_nginx(content: &BenchContent) -> Result<Nginx> {
    program::check_installed(&[("nginx", "nginx-light"), ("curl", "curl")])?;
    std::os::unix::fs::symlink(content.path("content"), content.path("web"))?;
    Nginx::start(content, NonZeroUsize::MIN)
}

/// Returns the speed in MiB/s.
fn speed(size: ByteCount, seconds: f64) -> f64 {
    to_mib(size.get()) / seconds.max(1e-6)
}

/// Returns the rows whose values were measured.
fn rows(rounds: &[TransferRound]) -> Vec<MeasurementRow> {
    let ratios = RATIOS.into_iter().filter_map(|(name, limit, ours, baseline)| {
        let pairs = rounds.iter().map(|round| Some((*round.get(&baseline)?, *round.get(&ours)?)));
        Some(MeasurementRow::from_ratios(name, limit, &pairs.collect::<Option<Vec<_>>>()?, "MiB/s"))
    });
    let values = VALUES.into_iter().filter_map(|(name, limit, value, unit)| {
        let values = rounds.iter().map(|round| round.get(&value).copied());
        Some(MeasurementRow::new(name, limit, unit, values.collect::<Option<_>>()?))
    });
    ratios.chain(values).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_measured_values_have_rows() {
        let round = |paid| TransferRound::from([(TransferValue::Paid, paid), (TransferValue::Free, 100.0)]);
        let rows = rows(&[round(10.0), round(96.0), round(99.0)]);
        assert_eq!(rows.iter().map(MeasurementRow::passes).collect::<Vec<_>>(), [Some(true), None]);
    }
}
