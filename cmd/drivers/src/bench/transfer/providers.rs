//! The speed of a `get` from one, two and four providers, each with the same upload limit.

use std::path::Path;

use anyhow::{Result, ensure};
use pop_testkit::Node;
use pop_testkit::json::{f64_field, string_field};
use pop_units::{AttoFil, ByteCount};
use serde_json::Value;

use super::{MAX_LIMITED_SIZE, TransferBench, speed};
use crate::files;
use crate::market::{amount_field, parse_price};
use crate::table::{MeasurementRow, RowLimit};

/// The numbers of providers, and the lowest speed compared with one provider.
const MEASURED: [(usize, f64); 2] = [(2, 1.8), (4, 3.4)];

/// The speeds in MiB/s from one provider, and from each number of providers in [`MEASURED`].
#[derive(Debug, Clone, Copy)]
pub(super) struct ProviderSpeeds {
    one: f64,
    several: [f64; MEASURED.len()],
}

/// Publishes the same file on four nodes with an upload limit, and buys it from one, two and four of them.
pub(super) fn measure(bench: &TransferBench, folder: &Path, limit: &str) -> Result<ProviderSpeeds> {
    let (binary, price, size) = (&bench.binary, bench.price.as_str(), bench.size.min(MAX_LIMITED_SIZE));
    let flags = ["--price", price, "--up-limit", limit];
    let chain = ["--chain", "local", "--chain-listen", "127.0.0.1:0"];
    let first = Node::start_in(binary, &folder.join("provider-1"), &[&flags[..], &chain].concat())?;
    let joined = first.flags_to_join()?;
    let joined: Vec<&str> = joined.iter().map(String::as_str).collect();
    let mut providers = vec![first];
    for number in 2..=4 {
        let folder = folder.join(format!("provider-{number}"));
        providers.push(Node::start_in(binary, &folder, &[&flags[..], &joined].concat())?);
    }
    let file = folder.join("large.bin");
    files::write_random(&file, size)?;
    let roots = providers.iter().map(|provider| provider.publish(&file)).collect::<Result<Vec<_>>>()?;
    let buy = |count: usize| {
        let folder = folder.join(format!("client-{count}"));
        let client = Node::start_in(binary, &folder, &[&joined[..], &["--max-price", price]].concat())?;
        providers[0].fund(&client, "100 FIL")?;
        for provider in &providers {
            client.call(&["connect", &provider.address()?])?;
            client.wait_for_peer(provider)?;
        }
        let got = client.call(&["get", &roots[0], "--keep-only", "--max-providers", &count.to_string()])?;
        check_payments(&got, count, price)?;
        Ok::<_, anyhow::Error>(speed(size, f64_field(&got, "transfer_s")?))
    };
    let one = buy(1)?;
    let mut several = [0.0; MEASURED.len()];
    for (speed, (count, _)) in several.iter_mut().zip(MEASURED) {
        *speed = buy(count)?;
    }
    Ok(ProviderSpeeds { one, several })
}

/// Checks that the expected number of providers was used, and that each was paid for what it has sent.
fn check_payments(got: &Value, count: usize, price: &str) -> Result<()> {
    let shares = got.get("providers").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    ensure!(shares.len() == count, "{} providers instead of {count}: {got}", shares.len());
    for share in shares {
        let size = ByteCount::new(pop_testkit::json::u64_field(share, "size")?);
        let (spent, cost) = (amount_field(share, "spent_atto")?, parse_price(price)?.cost_of(size)?);
        // Each deal is rounded up to a whole attoFIL.
        let most = cost.checked_add(AttoFil::new(1000))?;
        ensure!((cost..=most).contains(&spent), "{} got {spent} for {size}", string_field(share, "peer")?);
    }
    Ok(())
}

/// Returns table rows that compare the speed from several providers with that from one.
pub(super) fn rows(rounds: &[ProviderSpeeds], limit: &str) -> Vec<MeasurementRow> {
    let row = |(index, (count, least)): (usize, (usize, f64))| {
        let pairs: Vec<_> = rounds.iter().map(|round| (round.one, round.several[index])).collect();
        let name = format!("`get` from {count} providers ÷ from one, each with {limit}");
        MeasurementRow::from_ratios(name, RowLimit::AtLeast(least), &pairs, "MiB/s")
    };
    if rounds.is_empty() { Vec::new() } else { MEASURED.into_iter().enumerate().map(row).collect() }
}
