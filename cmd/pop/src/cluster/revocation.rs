//! The check before a member is removed or limited. That undoes those of its changes which this node has missed.

use std::time::Duration;

use clap::Args;
use pop_rpc::{Client, Error, ErrorCode, NoParams};

use crate::output::{Output, print_note, print_warning};
use crate::questions::can_ask;

/// The time in which a person can stop the command. A question would stop a script that runs in a terminal.
const PAUSE: Duration = Duration::from_secs(15);

/// The options of a command that takes rights away.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct RevocationArgs {
    /// Fail if another member is not connected, so that none of the changes which it has taken is undone
    #[arg(long)]
    if_connected: bool,
}

impl RevocationArgs {
    /// Warns or fails if other members may have changes of `member` that this node lacks.
    pub(super) async fn check(self, member: &str, client: &Client, output: Output) -> Result<(), Error> {
        let roster = client.cluster_with(NoParams {}).await?.options.roster.unwrap_or_default();
        let (named, others): (Vec<_>, Vec<_>) = roster
            .into_iter()
            .partition(|one| one.name.eq_ignore_ascii_case(member) || one.peer_id == member);
        // The others include this node.
        if others.len() == 1 && named.iter().any(|one| !one.connected) {
            let risk = format!(
                "this node is connected to no member: if {member} was replaced meanwhile, join with a ticket of the new server instead, \
                 because the command undoes the invitations of {member} that this node has missed"
            );
            warn(&risk, member, output).await;
        }
        let absent: Vec<_> = others.into_iter().filter(|one| !one.connected).map(|one| one.name).collect();
        if absent.is_empty() || named.is_empty() {
            return Ok(());
        }
        let risk = format!(
            "this node is not connected to {}: the command can undo the changes of {member} that have arrived only there, \
             and a site that {member} has protected or removed then serves nothing until its next deploy; \
             members that {member} has invited meanwhile stop serving until they join again",
            absent.join(", ")
        );
        if self.if_connected {
            return Err(Error::new(ErrorCode::Refused, risk).with_hint(
                "nothing has changed; run the command on a member that is connected to all others",
            ));
        }
        warn(&risk, member, output).await;
        Ok(())
    }
}

/// Prints a warning, and gives a person time to stop the command.
async fn warn(risk: &str, member: &str, output: Output) {
    print_warning(risk, output);
    if can_ask(output) && !output.quiet {
        print_note(&format!(
            "continuing in {} s; unless {member} is stolen, press Ctrl-C and connect them first",
            PAUSE.as_secs()
        ));
        tokio::time::sleep(PAUSE).await;
    }
}
