//! Checks that no money is lost or created.

use anyhow::{Context, Result, ensure};
use pop_testkit::Node;
use pop_testkit::json::string_field;
use pop_units::AttoFil;
use serde_json::Value;

use crate::market::{self, amount_field};

/// The bounds for the sum of all accepted vouchers.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct PurchaseTotals {
    /// What completed purchases have reported as spent.
    pub(super) reported: AttoFil,
    /// The price of all purchases that were begun.
    pub(super) most: AttoFil,
}

/// Returns the balances of all nodes.
pub(super) fn balances(nodes: &[Node]) -> Result<Vec<AttoFil>> {
    nodes.iter().map(|node| node.balance().map(AttoFil::new)).collect()
}

/// Returns the sum of the vouchers that a node has accepted.
pub(super) fn earned(node: &Node) -> Result<AttoFil> {
    let amount = |channel: &Value| amount_field(channel, "best_voucher_atto");
    let amounts = market::inbound_channels(node)?.iter().map(amount).collect::<Result<Vec<_>>>()?;
    Ok(AttoFil::checked_sum(amounts)?)
}

/// Closes all channels, and checks that each balance has changed by exactly the vouchers. The first node has the ledger.
pub(super) fn check(nodes: &[Node], initial: &[AttoFil], purchases: &PurchaseTotals) -> Result<String> {
    let addresses = nodes.iter().map(Node::wallet_address).collect::<Result<Vec<_>>>()?;
    let (mut expected, mut paid) = (initial.to_vec(), AttoFil::ZERO);
    for (payee, node) in nodes.iter().enumerate() {
        for channel in market::inbound_channels(node)? {
            let (from, amount) =
                (string_field(&channel, "from")?, amount_field(&channel, "best_voucher_atto")?);
            let payer = addresses.iter().position(|address| *address == from).context("unknown payer")?;
            expected[payer] = expected[payer].checked_sub(amount)?;
            expected[payee] = expected[payee].checked_add(amount)?;
            paid = paid.checked_add(amount)?;
        }
    }
    let PurchaseTotals { reported, most } = *purchases;
    ensure!((reported..=most).contains(&paid), "vouchers for {paid} instead of {reported} to {most}");
    nodes.iter().try_for_each(|node| market::settle_channels(node, &nodes[0]))?;
    // A payee does not know a channel if a kill came before its first deal. The deposit still belongs to the payer.
    let mut found = balances(nodes)?;
    for (balance, node) in found.iter_mut().zip(nodes) {
        let is_unused =
            |channel: &&Value| amount_field(channel, "best_voucher_atto").is_ok_and(AttoFil::is_zero);
        let known = nodes.iter().map(market::inbound_channels).collect::<Result<Vec<_>>>()?.concat();
        for channel in market::channels(node)?.iter().filter(is_unused) {
            if !market::is_closed(channel) && known.iter().all(|other| other["channel"] != channel["channel"])
            {
                *balance = balance.checked_add(amount_field(channel, "deposit_atto")?)?;
            }
        }
    }
    ensure!(found == expected, "the balances are {found:?} instead of {expected:?}");
    Ok(format!("{paid} were paid, and all balances are exact after the channels were closed"))
}
