//! The time from the command to the first page over HTTPS, beside Caddy.

use std::cell::Cell;
use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::network::{APPLICATION_PORT, PAGE, ServeNetwork, start_application};
use crate::machine::TIMEOUT;
use crate::program::TerminateOnDrop;
use crate::table::{MeasurementRow, RowLimit, measure_pairs};

/// The pause between two visits. It does not grow, because it is the precision of the result.
const VISIT_INTERVAL: Duration = Duration::from_millis(10);

/// Compares a folder and an application, first with an authority that is 100 ms away, then with one beside the server.
pub(super) fn compare(network: &ServeNetwork, rounds: u32) -> Result<Vec<MeasurementRow>> {
    let _application = start_application(&network.server)?;
    let mut rows = compare_targets(network, rounds, "far")?;
    network.server.link(&network.authority)?;
    rows.extend(compare_targets(network, rounds, "near")?);
    Ok(rows)
}

fn compare_targets(network: &ServeNetwork, rounds: u32, distance: &str) -> Result<Vec<MeasurementRow>> {
    let count = Cell::new(0);
    // Each run has a new name, which is also that of its empty home.
    let next_name = || format!("{distance}{}.example.org", count.replace(count.get() + 1));
    let mut rows = Vec::new();
    for (kind, target, directives) in [
        ("a folder", "site".to_owned(), "root * site\nfile_server".to_owned()),
        (
            "an application",
            APPLICATION_PORT.to_string(),
            format!("reverse_proxy 127.0.0.1:{APPLICATION_PORT}"),
        ),
    ] {
        let caddy = || {
            let name = next_name();
            let folder = &network.lab.folder;
            let options = format!("acme_ca {}\nacme_ca_root pebble.pem", network.directory());
            fs::write(folder.join("Caddyfile"), format!("{{\n{options}\n}}\n{name} {{\n{directives}\n}}\n"))?;
            time_first_page(network, &name, &format!("env HOME={} caddy run", folder.join(&name).display()))
        };
        let pop = || {
            let name = next_name();
            time_first_page(network, &name, &network.pop_line(&name, &format!("serve {name} {target}")))
        };
        let pairs = measure_pairs(rounds, caddy, pop)?;
        let name = format!("first page of {kind} ÷ Caddy, {distance} authority");
        rows.push(MeasurementRow::from_ratios(name, RowLimit::AtMost(1.0), &pairs, "s"));
    }
    Ok(rows)
}

/// Runs a line on the server, and returns the seconds until a client there gets the page with a valid certificate.
fn time_first_page(network: &ServeNetwork, name: &str, line: &str) -> Result<f64> {
    let server = &network.server;
    network.add_record(name, server)?;
    let mut visit =
        server.command(&format!("curl -fs -m 5 --cacert root.pem --connect-to ::127.0.0.1: https://{name}/"));
    let begun = Instant::now();
    let _running = TerminateOnDrop(server.spawn(line, name)?);
    while visit.output()?.stdout != PAGE.as_bytes() {
        ensure!(begun.elapsed() < TIMEOUT, "no page at {name}: {}", server.log(name)?);
        std::thread::sleep(VISIT_INTERVAL);
    }
    Ok(begun.elapsed().as_secs_f64())
}
