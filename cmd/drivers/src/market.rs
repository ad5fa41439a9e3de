//! A provider and a client that buys from it, both on the provider's embedded ledger.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use pop_testkit::json::{self, string_field, u64_field};
use pop_testkit::{Node, path_to_str, wait_for};
use pop_units::{AttoFil, ByteCount, PricePerByte};
use serde_json::Value;

use crate::files;

/// Timeout for a payment channel to change its state.
const CHANNEL_TIMEOUT: Duration = Duration::from_secs(60);

/// The initial funds of the client: more than any test spends, and less than the provider's 1,000 FIL.
const CLIENT_FUNDS: &str = "100 FIL";

/// A provider and a client that are connected to each other, for tests of paid transfers.
#[derive(Debug)]
pub(crate) struct Market {
    /// The node that sells content and serves the ledger.
    pub(crate) provider: Node,
    pub(crate) client: Node,
    pub(crate) folder: PathBuf,
}

/// A file that the provider has published.
#[derive(Debug)]
pub(crate) struct PublishedFile {
    /// The path of the original.
    pub(crate) file: PathBuf,
    /// The path to retrieve: `ROOT/NAME`.
    pub(crate) content_path: String,
    /// The size of all blocks, which the client pays for.
    pub(crate) size: ByteCount,
    /// The duration of `add`.
    pub(crate) duration: Duration,
}

impl Market {
    /// Starts both nodes in `folder` and sends funds to the client.
    pub(crate) fn start(binary: &Path, folder: &Path, price: &str) -> Result<Self> {
        Self::start_with(binary, folder, price, &[])
    }

    /// Starts both nodes like [`Self::start`], the client with additional flags.
    pub(crate) fn start_with(
        binary: &Path,
        folder: &Path,
        price: &str,
        client_flags: &[&str],
    ) -> Result<Self> {
        let flags = ["--chain", "local", "--price", price, "--chain-listen", "127.0.0.1:0"];
        let provider = Node::start_in(binary, &folder.join("provider"), &flags)?;
        let flags = provider.flags_to_join()?;
        let flags = flags.iter().map(String::as_str).chain(["--max-price", price]);
        let flags: Vec<&str> = flags.chain(client_flags.iter().copied()).collect();
        let client = Node::start_in(binary, &folder.join("client"), &flags)?;
        provider.fund(&client, CLIENT_FUNDS)?;
        client.wait_for_peer(&provider)?;
        Ok(Self { provider, client, folder: folder.to_owned() })
    }

    /// Creates a file of random bytes and publishes it on the provider.
    pub(crate) fn publish_random(&self, name: &str, size: ByteCount) -> Result<PublishedFile> {
        let file = self.folder.join(name);
        files::write_random(&file, size)?;
        self.publish(file)
    }

    /// Publishes a file or a folder on the provider.
    pub(crate) fn publish(&self, file: PathBuf) -> Result<PublishedFile> {
        let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let started = Instant::now();
        let committed = self.provider.call(&["add", "--cache-rf", "0", path_to_str(&file)?])?;
        let duration = started.elapsed();
        let content_path = format!("{}/{name}", string_field(&committed, "root")?);
        Ok(PublishedFile {
            file,
            content_path,
            size: ByteCount::new(u64_field(&committed, "size")?),
            duration,
        })
    }

    /// Returns the sum of both wallet balances.
    pub(crate) fn total_balance(&self) -> Result<AttoFil> {
        let (provider, client) = (self.provider.balance()?, self.client.balance()?);
        Ok(AttoFil::new(provider).checked_add(AttoFil::new(client))?)
    }

    /// Returns the total amount deposited in the client's open payment channels.
    pub(crate) fn open_deposits(&self) -> Result<AttoFil> {
        let channels = channels(&self.client)?;
        let open = channels.iter().filter(|channel| !is_closed(channel));
        Ok(AttoFil::checked_sum(
            open.map(|channel| amount_field(channel, "deposit_atto")).collect::<Result<Vec<_>>>()?,
        )?)
    }

    /// Stops both nodes gracefully.
    pub(crate) fn stop(mut self) -> Result<()> {
        self.client.stop()?;
        self.provider.stop()?;
        Ok(())
    }
}

impl PublishedFile {
    /// Returns the path to which the client writes its copy.
    pub(crate) fn copy_path(&self) -> PathBuf {
        self.file.with_extension("copy")
    }

    /// Deletes the original and the copy.
    pub(crate) fn delete(self) -> Result<()> {
        std::fs::remove_file(self.copy_path())?;
        Ok(std::fs::remove_file(&self.file)?)
    }
}

/// Submits vouchers for every channel that pays `payee`, then settles and collects it. Advances the ledger
/// of the node `ledger` to skip the settlement period.
pub(crate) fn settle_channels(payee: &Node, ledger: &Node) -> Result<()> {
    for channel in inbound_channels(payee)?.iter().filter(|channel| !is_closed(channel)) {
        let address = string_field(channel, "channel")?;
        payee.call(&["pay", "submit", &address])?;
        payee.call(&["pay", "settle", &address])?;
        let settles_at = wait_for("settlement", CHANNEL_TIMEOUT, || {
            let epoch = find_channel(payee, &address)?.get("settles_at").and_then(Value::as_u64);
            Ok(epoch.filter(|epoch| *epoch > 0))
        })?;
        let epoch = u64_field(&ledger.call(&["chain", "status"])?, "epoch")?;
        let missing = settles_at.saturating_sub(epoch) + 1;
        ledger.call(&["chain", "advance", &missing.to_string()])?;
        // This fails if the node has already collected the channel itself.
        let collected = payee.call(&["pay", "collect", &address]);
        wait_for("closed channel", CHANNEL_TIMEOUT, || {
            Ok(is_closed(&find_channel(payee, &address)?).then_some(()))
        })
        .with_context(|| format!("`pay collect` returned {collected:?}"))?;
    }
    Ok(())
}

/// Returns the payment channel with this address, as its payee lists it.
fn find_channel(payee: &Node, address: &str) -> Result<Value> {
    let mut channels = channels(payee)?.into_iter();
    let found = channels.find(|channel| string_field(channel, "channel").is_ok_and(|known| known == address));
    found.with_context(|| format!("the payee does not list the channel {address}"))
}

/// Returns the sum of the best vouchers of all channels of a node.
pub(crate) fn total_vouchers(node: &Node) -> Result<AttoFil> {
    let channels = channels(node)?;
    let amounts = channels.iter().map(|channel| amount_field(channel, "best_voucher_atto"));
    Ok(AttoFil::checked_sum(amounts.collect::<Result<Vec<_>>>()?)?)
}

/// Parses the value of `--price`.
pub(crate) fn parse_price(text: &str) -> Result<PricePerByte> {
    text.parse().map_err(|error| anyhow::anyhow!("--price {text}: {error}"))
}

/// Returns all payment channels of a node.
pub(crate) fn channels(node: &Node) -> Result<Vec<Value>> {
    let list = node.call(&["pay", "list"])?;
    list.as_array().cloned().with_context(|| format!("`pay list` did not return a list: {list}"))
}

/// Returns the payment channels that pay a node.
pub(crate) fn inbound_channels(node: &Node) -> Result<Vec<Value>> {
    Ok(channels(node)?.into_iter().filter(|channel| channel["direction"] == "inbound").collect())
}

/// Returns whether a channel is closed or could not be created, so that it contains no money.
pub(crate) fn is_closed(channel: &Value) -> bool {
    string_field(channel, "state")
        .is_ok_and(|state| matches!(state.to_lowercase().as_str(), "closed" | "failed"))
}

/// Returns an amount of money from a JSON field.
pub(crate) fn amount_field(value: &Value, field: &str) -> Result<AttoFil> {
    Ok(AttoFil::new(json::atto_field(value, field)?))
}
