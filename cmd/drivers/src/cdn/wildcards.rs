//! Certificates for wildcards, which the name servers of the cluster prove.

use std::fs;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use pop_testkit::wait_for;

use super::network::{CdnNetwork, ORIGIN_PORT};
use crate::internet::{self, ACME_PORT};
use crate::machine::TIMEOUT;
use crate::table::{MeasurementRow, RowLimit, to_f64};

const PREVIEWS: u32 = 100;
const ZONES: u32 = 20;
/// The word in all names that the authority must not learn.
const HIDDEN: &str = "hidden";

/// Orders two wildcards, and counts the certificates for the previews and zones below them.
pub(super) fn order_wildcards(network: &mut CdnNetwork<'_>) -> Result<Vec<MeasurementRow>> {
    network.wait_for_https()?;
    let home = &network.home;
    let before = network.authority.log(&ACME_PORT.to_string())?.matches("Issued certificate").count();
    internet::add_records(
        &network.authority,
        &network.lab.folder,
        "*.home.example.org. CNAME cdn.example.org.",
    )?;
    let begun = Instant::now();
    home.pop("certificate add *.home.example.org")?;
    wait_for_certificate(network, "a.home.example.org")?;
    let seconds = begun.elapsed().as_secs_f64();

    // The second record comes late, and one name server is off during its order.
    let added = home.pop("certificate add *.preview.www.example.org")?;
    fs::create_dir(network.lab.folder.join("site"))?;
    fs::write(network.lab.folder.join("site/index.html"), "a page")?;
    home.pop("site deploy www.example.org site")?;
    wait_for("the missing record", TIMEOUT, || {
        Ok(network.eu.server.pop("certificate list")?.to_string().contains("create the record").then_some(()))
    })?;
    network.us.server.node.kill();
    let record = added["records"][0].as_str().context("no record is printed")?;
    internet::add_records(&network.authority, &network.lab.folder, record)?;
    let is_valid = || network.eu.server.pop("certificate retry *.preview.www.example.org").ok();
    wait_for("the second wildcard", TIMEOUT, || Ok(is_valid()))?;
    network.us.server.start_daemon()?;
    let home = &network.home;
    let mut last = String::new();
    for number in 0..PREVIEWS {
        let deployed = home.pop(&format!("site deploy www.example.org site --preview {HIDDEN}{number}"))?;
        last = deployed["current"]["site"]
            .as_str()
            .or(deployed["site"].as_str())
            .context("no preview")?
            .to_owned();
    }
    for number in 0..ZONES {
        home.pop(&format!(
            "zone add {HIDDEN}{number}.home.example.org --origin http://127.0.0.1:{ORIGIN_PORT} --cluster"
        ))?;
    }
    wait_for_certificate(network, &last)?;
    wait_for_certificate(network, &format!("{HIDDEN}0.home.example.org"))?;
    let log = network.authority.log(&ACME_PORT.to_string())?;
    ensure!(!log.contains(HIDDEN), "the authority has learned a covered name");
    let orders = to_f64((log.matches("Issued certificate").count() - before).try_into()?);
    Ok(vec![
        MeasurementRow::new(
            "a wildcard: from the command to both servers",
            RowLimit::AtMost(15.0),
            "s",
            vec![seconds],
        ),
        MeasurementRow::new(
            "100 previews and 20 zones below two wildcards: orders",
            RowLimit::AtMost(2.0),
            "",
            vec![orders],
        ),
    ])
}

/// Waits until both servers have a certificate that a visitor accepts for a name.
fn wait_for_certificate(network: &CdnNetwork<'_>, name: &str) -> Result<()> {
    for place in network.places() {
        let address = place.server.machine.address();
        let curl =
            format!("curl -sS -m 5 --cacert root.pem -o /dev/null --connect-to ::{address}: https://{name}/");
        wait_for(&format!("certificate for {name}"), TIMEOUT, || Ok(place.visitor.run(&curl).ok()))?;
    }
    Ok(())
}
