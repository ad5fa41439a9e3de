//! `overview`: shows the state of the node at a glance.

use pop_rpc::{CheckStatus, Error, NoParams, Overview};
use pop_units::ByteCount;

use crate::context::Context;
use crate::output::{fields, percent};
use crate::play_money::print_play_money_note;
use crate::{client, errors};

/// Runs `pop overview`.
pub(crate) async fn run(context: &Context) -> Result<(), Error> {
    let client = client::connect(&context.repo).await?;
    let mut overview = client.overview(NoParams {}).await?;
    for step in overview.finding.iter_mut().filter_map(|finding| finding.next_step.as_mut()) {
        *step = errors::commands_with_repo(step, &context.repo);
    }
    context.output.show(&overview, text);
    print_play_money_note(&client, context.output).await;
    Ok(())
}

/// Formats the overview, with one topic in each line.
fn text(node: &Overview) -> String {
    let health = node.finding.as_ref().map_or(("health", "all checks have passed".to_owned()), |finding| {
        let step = finding.next_step.iter().map(|step| format!("\nnext: {step}")).collect::<String>();
        (
            if finding.status == CheckStatus::Error { "error" } else { "warning" },
            finding.message.clone() + &step,
        )
    });
    let traffic = |size: ByteCount, limit: Option<ByteCount>| match limit {
        Some(limit) => format!("{size} since the start, at most {limit}/s"),
        None => format!("{size} since the start, without a limit"),
    };
    let cap = node.monthly_cap.map_or(", without a cap".to_owned(), |cap| format!(" of {cap}"));
    let balance = node.balance_atto.map_or("not known".to_owned(), |balance| balance.to_string());
    let ipfs = node.ipfs_peers.map(|count| format!(", and {count} in IPFS")).unwrap_or_default();
    let in_place = node.in_place.map(|size| format!("; {size} in place")).unwrap_or_default();
    fields(&[
        health,
        ("reach", node.reach.clone()),
        ("peers", format!("{}{ipfs}", node.peers)),
        ("disk", format!("{} of {}, {} pinned{in_place}", node.used, node.capacity, node.pinned)),
        ("hit ratio", node.hit_ratio.map_or("no requests yet".to_owned(), percent)),
        ("sent", traffic(node.sent, node.up_limit)),
        ("received", traffic(node.received, node.down_limit)),
        ("this month", format!("{}{cap}", node.month)),
        ("transfers", format!("{} running", node.transfers)),
        ("relayed", format!("{} connections since the start", node.relayed)),
        ("copies", format!("{} at other nodes, {} missing", node.copies, node.missing_copies)),
        ("money", format!("balance {balance}, earned {}, spent {}", node.earned_atto, node.spent_atto)),
    ])
}
