//! `cargo drivers dht`: pop beside Kubo in a simulated DHT of the size of the public one, and with providers of all kinds.
//!
//! All machines are network namespaces without a way out.

mod network;
mod providers;
mod servers;
mod speed;
mod swarm;

use std::path::absolute;

use anyhow::{Context, Result};

use self::network::DhtNetwork;
pub(crate) use self::servers::serve;
use crate::flags::Flags;
use crate::machine::MachineLab;
use crate::table::{MeasurementRow, RowLimit, print_rows};
use crate::{binary, program};

/// The name of a scenario, and the function that runs it.
type DhtScenario = (&'static str, fn(&mut DhtNetwork) -> Result<Vec<MeasurementRow>>);

const SCENARIOS: [DhtScenario; 10] = [
    ("get", speed::single_gets),
    ("burst", speed::burst),
    ("site", speed::site),
    ("names", speed::names),
    ("announce", speed::announce),
    ("records", providers::bad_records),
    ("transports", providers::transports),
    ("relay", providers::behind_nats),
    ("parts", providers::half_a_folder),
    ("reader", providers::slow_reader),
];

/// Runs the driver. Returns whether all scenarios have finished, and all rows are within their limits.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    let flags = Flags::parse(
        args,
        &["--kubo", "--only", "--repeat", "--out", "--pop", "--dir"],
        &["--json", "--wait"],
    )?;
    let only = flags.selected_names(SCENARIOS.map(|(name, _)| name))?;
    program::check_installed(&[("curl", "curl"), ("dnsmasq", "dnsmasq-base"), ("nginx", "nginx-light")])?;
    let kubo = absolute(flags.value("--kubo").context("--kubo PATH is required")?)?;
    let (pop, folder) = (binary::find_or_build(flags.value("--pop"))?, flags.temporary_folder()?);
    let lab =
        MachineLab::new(&absolute(folder.path())?, &absolute(flags.value("--out").unwrap_or("target/dht"))?)?;
    let mut network = DhtNetwork::start(lab, &pop, kubo, flags.parse_count("--repeat", "5")?)?;
    if flags.has_switch("--wait") {
        return network.wait_for_user().map(|()| true);
    }
    let mut rows = Vec::new();
    for (name, scenario) in SCENARIOS.into_iter().filter(|(name, _)| only.contains(name)) {
        eprintln!("{name} ...");
        rows.extend(scenario(&mut network).unwrap_or_else(|error| {
            eprintln!("FAIL  {name}: {error:#}");
            vec![MeasurementRow::new(format!("{name}: errors"), RowLimit::AtMost(0.0), "", vec![1.0])]
        }));
    }
    print_rows(&rows, flags.has_switch("--json"));
    Ok(rows.iter().all(|row| row.passes() != Some(false)))
}
