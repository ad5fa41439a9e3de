//! `cargo drivers crash`: kills the provider or the client during a paid `get`, and restarts it.
//!
//! After each kill, the `get` must complete with the correct bytes, the provider must still have all accepted vouchers,
//! and the client may have overpaid by at most one payment interval.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use pop_testkit::{RunningCommand, path_to_str};
use pop_units::{AttoFil, ByteCount, PricePerByte};
use serde_json::json;

use super::random_delay;
use crate::flags::Flags;
use crate::market::{Market, PublishedFile, parse_price, total_vouchers};
use crate::{binary, files};

/// The largest payment interval: the maximum loss from a crash.
const MAX_INTERVAL: ByteCount = ByteCount::new(16 << 20);
/// Maximum number of `get` commands for one file. The first ones after a kill can fail while the node starts.
const MAX_GETS: u32 = 8;
/// Maximum number of attempts to kill a node before the `get` ends.
const MAX_ATTEMPTS: u32 = 5;

/// The node that is killed: the buyer or the seller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KilledNode {
    Provider,
    Client,
}

/// The result of killing a node once during a `get`.
#[derive(Debug)]
struct KillResult {
    victim: KilledNode,
    /// Time from the start of the `get` to the kill.
    delay: Duration,
    /// Number of `get` commands until the content was complete.
    gets: u32,
    payments: PaymentCheck,
}

/// The amount that was paid for one file, and the cost of the file.
#[derive(Debug, Clone, Copy)]
struct PaymentCheck {
    /// The amount paid above the cost, for blocks that were lost in the kill.
    overpaid: AttoFil,
    /// The amount not paid, for blocks that arrived before the kill but whose voucher was not sent.
    underpaid: AttoFil,
    /// The amount in vouchers that the client has signed but the provider has not received. The next voucher includes
    /// it.
    unreceived: AttoFil,
}

/// The settings of all rounds of the crash test for paid transfers.
#[derive(Debug, Clone, Copy)]
struct CrashSettings {
    size: ByteCount,
    price: PricePerByte,
    /// The duration of an uninterrupted `get`.
    usual_duration: Duration,
}

/// Runs all rounds of the crash test for paid transfers. Fails at the first violated check.
pub(super) fn run(args: &[&str]) -> Result<bool> {
    let flags = Flags::parse(args, &["--rounds", "--size", "--price", "--pop", "--dir"], &["--json"])?;
    let size: ByteCount = flags.parse_value("--size", "512MiB")?;
    let price_text: String = flags.parse_value("--price", "0.01 FIL/GiB")?;
    let price = parse_price(&price_text)?;
    let rounds: u32 = flags.parse_value("--rounds", "10")?;
    let binary = binary::find_or_build(flags.value("--pop"))?;

    let folder = flags.temporary_folder()?;
    let mut market = Market::start(&binary, folder.path(), &price_text)?;
    let settings = CrashSettings { size, price, usual_duration: measure_get(&market, size)? };
    eprintln!("a get without a kill takes {:.2} s", settings.usual_duration.as_secs_f64());

    let mut results = Vec::new();
    for number in 1..=rounds {
        let victim = if rand::random() { KilledNode::Provider } else { KilledNode::Client };
        let round = run_round(&mut market, number, settings, victim)
            .with_context(|| format!("round {number}, {victim:?} killed"))?;
        eprintln!(
            "round {number}: {victim:?} killed after {:.3} s, all checks passed",
            round.delay.as_secs_f64()
        );
        results.push(round);
    }
    market.stop()?;
    print(&results, flags.has_switch("--json"));
    Ok(true)
}

/// Measures an uninterrupted `get`.
fn measure_get(market: &Market, size: ByteCount) -> Result<Duration> {
    let published = market.publish_random("first.bin", size)?;
    let started = Instant::now();
    retrieve(market, &published)?;
    let duration = started.elapsed();
    published.delete()?;
    Ok(duration)
}

/// Kills a node during a `get`. Tries again with new content if the `get` ended before the kill.
fn run_round(
    market: &mut Market,
    number: u32,
    settings: CrashSettings,
    victim: KilledNode,
) -> Result<KillResult> {
    for attempt in 0..MAX_ATTEMPTS {
        let published = market.publish_random(&format!("file-{number}-{attempt}.bin"), settings.size)?;
        let paid_before = total_vouchers(&market.client)?;
        let killed = kill_during_get(market, &published, settings.usual_duration, victim)?;
        if let Some((delay, gets)) = killed {
            let payments = check_payments(market, published.size, settings.price, paid_before)?;
            published.delete()?;
            return Ok(KillResult { victim, delay, gets, payments });
        }
        published.delete()?;
    }
    bail!("the get ended before the kill {MAX_ATTEMPTS} times; use a larger --size")
}

/// Starts a `get`, kills and restarts the victim, and completes the `get`. Returns the time until the kill and the
/// number of `get` commands, or `None` if the first one ended before the kill.
fn kill_during_get(
    market: &mut Market,
    published: &PublishedFile,
    usual_duration: Duration,
    victim: KilledNode,
) -> Result<Option<(Duration, u32)>> {
    let delay = random_delay(usual_duration);
    let copy = published.copy_path();
    let mut get = market.client.spawn(&get_args(published, &copy, &market.provider.address()?)?)?;
    std::thread::sleep(delay.saturating_sub(get.elapsed()));
    let accepted = total_vouchers(&market.provider)?;
    if get.has_exited()? {
        get.wait_for_result().context("before the kill")?;
        return Ok(None);
    }
    let delay = get.elapsed();
    let node = match victim {
        KilledNode::Provider => &mut market.provider,
        KilledNode::Client => &mut market.client,
    };
    node.kill();
    node.start_daemon()?;
    let kept = total_vouchers(&market.provider)?;
    ensure!(kept >= accepted, "the provider accepted vouchers for {accepted}, and has {kept} after the kill");
    let gets = complete_get(market, published, get)?;
    Ok(Some((delay, gets)))
}

/// Waits for the interrupted `get`, and repeats it until the content is complete. Returns the number of `get` commands.
fn complete_get(market: &Market, published: &PublishedFile, interrupted: RunningCommand) -> Result<u32> {
    let mut last_error = match interrupted.wait_for_result() {
        Ok(_) => return files::check_equal(&published.file, &published.copy_path()).map(|_| 1),
        Err(error) => anyhow::Error::from(error),
    };
    for number in 2..=MAX_GETS {
        match retrieve(market, published) {
            Ok(()) => return Ok(number),
            Err(error) => last_error = error,
        }
        std::thread::sleep(Duration::from_secs(1));
    }
    Err(last_error.context(format!("not complete after {MAX_GETS} gets")))
}

/// Returns the arguments to retrieve a file directly from the provider.
fn get_args<'a>(published: &'a PublishedFile, copy: &'a Path, provider: &'a str) -> Result<[&'a str; 6]> {
    Ok(["get", &published.content_path, "-o", path_to_str(copy)?, "--peer", provider])
}

/// Retrieves a file and compares it with the original.
fn retrieve(market: &Market, published: &PublishedFile) -> Result<()> {
    let copy = published.copy_path();
    market.client.call(&get_args(published, &copy, &market.provider.address()?)?)?;
    files::check_equal(&published.file, &copy)?;
    Ok(())
}

/// Compares the vouchers of both nodes with each other and with the cost of the content.
fn check_payments(
    market: &Market,
    size: ByteCount,
    price: PricePerByte,
    paid_before: AttoFil,
) -> Result<PaymentCheck> {
    let (signed, received) = (total_vouchers(&market.client)?, total_vouchers(&market.provider)?);
    ensure!(
        signed >= received,
        "the provider has vouchers for {received}, but the client has signed {signed}"
    );
    let paid = signed.checked_sub(paid_before)?;
    let cost = price.cost_of(size)?;
    let interval = price.cost_of(MAX_INTERVAL)?;
    let payments = PaymentCheck {
        overpaid: paid.saturating_sub(cost),
        underpaid: cost.saturating_sub(paid),
        unreceived: signed.checked_sub(received)?,
    };
    let PaymentCheck { overpaid, underpaid, unreceived } = payments;
    ensure!(overpaid <= interval, "the client paid {overpaid} too much; one interval costs {interval}");
    ensure!(
        unreceived <= interval,
        "vouchers for {unreceived} were not received; one interval costs {interval}"
    );
    // The provider sends at most two intervals before it is paid.
    let credit = interval.checked_add(interval)?;
    ensure!(
        underpaid <= credit,
        "the client paid {underpaid} too little; the provider risks at most {credit}"
    );
    Ok(payments)
}

/// Prints the results as a table or as JSON.
fn print(rounds: &[KillResult], as_json: bool) {
    let equal = rounds.iter().filter(|round| round.payments.unreceived.is_zero()).count();
    let victim = |round: &KillResult| format!("{:?}", round.victim).to_lowercase();
    if as_json {
        let rounds = rounds.iter().map(|round| {
            json!({
                "killed": victim(round),
                "delay_s": round.delay.as_secs_f64(),
                "gets": round.gets,
                "overpaid_atto": round.payments.overpaid.to_atto_string(),
                "underpaid_atto": round.payments.underpaid.to_atto_string(),
                "unreceived_atto": round.payments.unreceived.to_atto_string(),
            })
        });
        println!("{}", json!({ "rounds": rounds.collect::<Vec<_>>(), "equal_vouchers": equal }));
        return;
    }
    println!(
        "| killed | after | gets | overpaid | underpaid | vouchers not received |\n|---|---|---|---|---|---|"
    );
    for round in rounds {
        let PaymentCheck { overpaid, underpaid, unreceived } = round.payments;
        println!(
            "| {} | {:.3} s | {} | {overpaid} | {underpaid} | {unreceived} |",
            victim(round),
            round.delay.as_secs_f64(),
            round.gets
        );
    }
    println!("{} rounds: content equal, no voucher lost, equal vouchers in {equal}", rounds.len());
}
