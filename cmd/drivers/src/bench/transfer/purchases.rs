//! The speed of a `get` from one provider: paid, free, with Noise, paid through a third node, and of many small files.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use pop_testkit::json::{string_field, u64_field};
use pop_testkit::{Node, path_to_str, random_bytes, wait_for};
use pop_units::{AttoFil, ByteCount};
use serde_json::Value;

use super::{TransferBench, TransferRound, TransferValue, speed};
use crate::bench::touch_page_cache;
use crate::files;
use crate::market::{Market, PublishedFile, amount_field, parse_price, settle_channels};
use crate::table::to_mib;

/// The number and the size of the small files.
const TREE: (u64, ByteCount) = (10_000, ByteCount::new(10 << 10));
/// Timeout for a node to learn a route for payments.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(60);

/// Buys the file twice with vouchers, and checks that no money is lost or created.
pub(super) fn measure_paid(bench: &TransferBench, folder: &Path, round: &mut TransferRound) -> Result<()> {
    let market = Market::start(&bench.binary, folder, &bench.price)?;
    let total = market.total_balance()?;
    touch_page_cache(folder, bench.size)?;
    let published = market.publish(bench.content.large_file())?;
    round.insert(TransferValue::Add, speed(bench.size, published.duration.as_secs_f64()));
    let (into_store, got) = get(&market.client, &published, &["--keep-only"])?;
    round.insert(TransferValue::Paid, into_store);
    round.insert(TransferValue::ProviderMemory, to_mib(market.provider.peak_memory()?));
    round.insert(TransferValue::ClientMemory, to_mib(market.client.peak_memory()?));
    round.insert(TransferValue::PaidToFile, get_again_to_file(&market.client, &published)?);

    let spent = amount_field(&got, "spent_atto")?;
    let cost = parse_price(&bench.price)?.cost_of(published.size)?;
    // Each voucher is rounded up to a whole attoFIL.
    let max_cost = cost.checked_add(AttoFil::new(u64_field(&got, "vouchers")?.into()))?;
    ensure!((cost..=max_cost).contains(&spent), "spent {spent} instead of {cost} for {}", published.size);
    let with_deposits = market.total_balance()?.checked_add(market.open_deposits()?)?;
    ensure!(
        with_deposits == total,
        "the sum of balances and deposits changed from {total} to {with_deposits}"
    );
    settle_channels(&market.provider, &market.provider)?;
    let settled = market.total_balance()?;
    ensure!(settled == total, "the sum of all balances changed from {total} to {settled}");
    market.stop()
}

/// Retrieves the file twice from a provider without a price.
pub(super) fn measure_free(bench: &TransferBench, folder: &Path, round: &mut TransferRound) -> Result<()> {
    let market = Market::start(&bench.binary, folder, "0 FIL/GiB")?;
    let published = market.publish(bench.content.large_file())?;
    round.insert(TransferValue::Free, get(&market.client, &published, &["--keep-only"])?.0);
    round.insert(TransferValue::FreeToFile, get_again_to_file(&market.client, &published)?);
    market.stop()
}

/// Buys the file over a connection with Noise.
pub(super) fn measure_noise(bench: &TransferBench, folder: &Path, round: &mut TransferRound) -> Result<()> {
    let market = Market::start_with(&bench.binary, folder, &bench.price, &["--encryption", "noise"])?;
    let published = market.publish(bench.content.large_file())?;
    round.insert(TransferValue::Noise, get(&market.client, &published, &["--keep-only"])?.0);
    market.stop()
}

/// Buys the file with payments through a third node that has accounts with both.
pub(super) fn measure_forwarded(
    bench: &TransferBench,
    folder: &Path,
    round: &mut TransferRound,
) -> Result<()> {
    let market = Market::start(&bench.binary, folder, &bench.price)?;
    let flags = market.provider.flags_to_join()?;
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let connector = Node::start_in(&bench.binary, &folder.join("connector"), &flags)?;
    let id = |node: &Node| string_field(&node.call(&["ping"])?, "peer_id");
    for node in [&market.provider, &market.client] {
        node.call(&["connect", &connector.address()?])?;
        node.call(&["limit", &id(&connector)?, "10 FIL"])?;
        connector.call(&["limit", &id(node)?, "10 FIL"])?;
    }
    let provider = id(&market.provider)?;
    wait_for("route", ROUTE_TIMEOUT, || Ok(market.client.call(&["quote", &provider, "0.01 FIL"]).ok()))?;
    let published = market.publish(bench.content.large_file())?;
    let (into_store, got) = get(&market.client, &published, &["--keep-only"])?;
    ensure!(string_field(&got, "paid_through")? == id(&connector)?, "not paid through the third node: {got}");
    round.insert(TransferValue::Forwarded, into_store);
    market.stop()
}

/// Buys a folder with many small files, and one file of the same size.
pub(super) fn measure_tree(bench: &TransferBench, folder: &Path, round: &mut TransferRound) -> Result<()> {
    let market = Market::start(&bench.binary, folder, &bench.price)?;
    let ((count, size), tree) = (TREE, folder.join("tree"));
    for number in 0..count {
        let below = tree.join((number / 100).to_string());
        std::fs::create_dir_all(&below)?;
        std::fs::write(below.join(number.to_string()), random_bytes(size.as_usize(), number))?;
    }
    // The first purchase opens the payment channel.
    get(&market.client, &market.publish_random("first.bin", ByteCount::MIB)?, &["--keep-only"])?;
    let file = market.publish_random("file.bin", size.saturating_mul(count))?;
    for (value, published) in
        [(TransferValue::FileLikeTree, file), (TransferValue::Tree, market.publish(tree)?)]
    {
        round.insert(value, get(&market.client, &published, &["--keep-only"])?.0);
    }
    market.stop()
}

/// Runs `pop get` with these flags. Returns the speed of the whole command in MiB/s, and its result.
fn get(client: &Node, published: &PublishedFile, flags: &[&str]) -> Result<(f64, Value)> {
    // For the store and a file.
    touch_page_cache(client.repo(), published.size.saturating_mul(2))?;
    let started = Instant::now();
    let got = client.call(&[&["get", &published.content_path], flags].concat())?;
    let seconds = started.elapsed().as_secs_f64();
    ensure!(string_field(&got, "source")? == "network", "nothing was transferred: {got}");
    Ok((speed(published.size, seconds), got))
}

/// Removes retrieved content from the client, retrieves it to a file, and compares that. Returns the speed in MiB/s.
fn get_again_to_file(client: &Node, published: &PublishedFile) -> Result<f64> {
    client.call(&["rm", published.content_path.split('/').next().unwrap_or_default()])?;
    let copy = client.file("copy");
    let (speed, _) = get(client, published, &["-o", path_to_str(&copy)?])?;
    files::check_equal(&published.file, &copy)?;
    Ok(speed)
}
