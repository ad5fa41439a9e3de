//! `cargo drivers serve`: `pop serve` leads from an empty home to HTTPS, with a real authority and real DNS.
//!
//! Each scenario builds its own network of namespaces, which has no way out.

pub(crate) mod network;
mod scenarios;
mod speed;

use std::path::Path;

use anyhow::{Context, Result};

use self::network::ServeNetwork;
use crate::flags::Flags;
use crate::table::print_rows;
use crate::{binary, program};

/// The name of a scenario, and the function that runs it in a new network.
type Scenario = (&'static str, fn(&mut ServeNetwork) -> Result<()>);

const SCENARIOS: [Scenario; 6] = [
    ("firewall", scenarios::open_firewall),
    ("mistakes", scenarios::correct_mistakes),
    ("reboot", scenarios::reboot),
    ("home", scenarios::publish_from_home),
    ("late-join", scenarios::join_late),
    ("servers", scenarios::add_second_server),
];
/// The name of the comparison with Caddy.
const SPEED: &str = "speed";

/// The programs with their Debian packages.
const PROGRAMS: [(&str, &str); 4] =
    [("curl", "curl"), ("dnsmasq", "dnsmasq-base"), ("pebble", "pebble"), ("python3", "python3")];

/// Runs the driver, and fails with the first scenario that does. A missed time is not a failure.
pub(crate) fn run(args: &[&str]) -> Result<bool> {
    let flags = Flags::parse(args, &["--only", "--repeat", "--out", "--pop", "--dir"], &["--json"])?;
    let only = flags.selected_names(SCENARIOS.map(|(name, _)| name).into_iter().chain([SPEED]))?;
    let rounds = flags.parse_count("--repeat", "5")?;
    program::check_installed(&PROGRAMS)?;
    let pop = binary::find_or_build(flags.value("--pop"))?;
    let temporary = flags.temporary_folder()?;
    let folder = std::path::absolute(temporary.path())?;
    let logs = std::path::absolute(Path::new(flags.value("--out").unwrap_or("target/serve")))?;
    let start = |name: &str| ServeNetwork::start(&pop, &folder.join(name), &logs.join(name));
    for (name, scenario) in SCENARIOS.into_iter().filter(|(name, _)| only.contains(name)) {
        scenario(&mut start(name)?).with_context(|| format!("{name}, with logs in {}", logs.display()))?;
        eprintln!("PASS  {name}");
    }
    if only.contains(&SPEED) {
        program::check_installed(&[("caddy", "caddy")])?;
        print_rows(&speed::compare(&start(SPEED)?, rounds)?, flags.has_switch("--json"));
    }
    Ok(true)
}
