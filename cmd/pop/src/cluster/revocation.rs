//! The check before a member is removed or limited. That undoes those of its changes which this node has missed.

use clap::Args;
use pop_rpc::{Client, Error, ErrorCode, NoParams};

use crate::blocking::run_blocking;
use crate::output::{Output, print_warning};
use crate::questions::{can_ask, confirm};

/// The options of a command that takes rights away.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct RevocationArgs {
    /// Fail if another member is not connected, so that none of the changes which it has taken is undone
    #[arg(long)]
    if_connected: bool,
    /// Do not ask if another member is not connected
    #[arg(long, conflicts_with = "if_connected")]
    yes: bool,
}

impl RevocationArgs {
    /// Asks, warns or fails if other members may have changes of `member` that this node lacks.
    pub(super) async fn check(self, member: &str, client: &Client, output: Output) -> Result<(), Error> {
        let roster = client.cluster_with(NoParams {}).await?.options.roster.unwrap_or_default();
        let (named, others): (Vec<_>, Vec<_>) = roster
            .into_iter()
            .partition(|one| one.name.eq_ignore_ascii_case(member) || one.peer_id == member);
        let absent: Vec<_> = others.into_iter().filter(|one| !one.connected).map(|one| one.name).collect();
        if absent.is_empty() || named.is_empty() {
            return Ok(());
        }
        let risk = format!(
            "this node is not connected to {}: the command undoes the deploys, passwords, deletions and invitations of {member} \
             that have arrived only there",
            absent.join(", ")
        );
        let refusal = Error::new(ErrorCode::Refused, risk.clone())
            .with_hint("nothing has changed; run the command on a member that is connected to all others");
        if self.if_connected {
            return Err(refusal);
        }
        print_warning(&risk, output);
        if self.yes || !can_ask(output) {
            return Ok(());
        }
        let answer = run_blocking(|| confirm("Unless the member is stolen, wait for them. Continue now?"))
            .await
            .unwrap_or(false);
        if answer { Ok(()) } else { Err(refusal) }
    }
}
