//! The checks of what a full disk or a failing backing store keeps from the node: records and accounts.

use pop_rpc::{CheckStatus, Finding};

use crate::node::NodeState;
use crate::resources::is_disk_full;

/// Returns a finding for each problem.
pub(crate) fn check(node: &NodeState) -> impl Iterator<Item = Finding> {
    let records = &node.records;
    let unsaved = records.storage_failure().map(|why| {
        let message = format!("deploys or purges are only in memory, and a restart would undo them: {why}");
        let is_full = is_disk_full(&node.repo);
        let next_step = if is_full && node.store_faults.list().is_empty() {
            "free disk space; if this stays, restart the node and repeat them"
        } else {
            "check the disk and its file system; the node stores them as soon as it can write again"
        };
        ("records", message, next_step)
    });
    let blank = (records.is_caught_up() && records.is_blank()).then(|| {
        let message = "the node has never read its sites from the backing store, so it is not ready";
        ("records", message.to_owned(), "make the backing store readable; the node tries every 10 seconds")
    });
    let closed = (node.trade.interledger().is_none() && node.money.unknown_chain.is_none()).then(|| {
        let message = "the accounts with other nodes are closed, because the disk was full at the start";
        ("accounts", message.to_owned(), "free disk space, then run `pop restart`")
    });
    unsaved.into_iter().chain(blank).chain(closed).map(|(check, message, next_step)| Finding {
        check: check.to_owned(),
        status: CheckStatus::Error,
        message,
        next_step: Some(next_step.to_owned()),
    })
}
