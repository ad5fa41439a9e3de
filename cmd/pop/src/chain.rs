//! `chain`: shows the chain for payments, and advances the embedded one.

use clap::Subcommand;
use pop_rpc::{ChainAdvanceParams, Error, NoParams};

use crate::client;
use crate::context::Context;
use crate::output::fields;
use crate::play_money::chain_text;

/// The subcommands of `pop chain`.
#[derive(Debug, Subcommand)]
pub(crate) enum ChainCommand {
    /// Show the ID, the epoch and the API address of the chain
    Status,
    /// Advance the embedded chain
    Advance {
        /// Number of epochs
        epochs: u32,
    },
}

/// Runs `pop chain`: shows the state of the chain, or advances the embedded ledger.
pub(crate) async fn run(command: ChainCommand, context: &Context) -> Result<(), Error> {
    let client = client::connect(&context.repo).await?;
    let status = match command {
        ChainCommand::Status => client.chain_status(NoParams {}).await?,
        ChainCommand::Advance { epochs } => client.chain_advance(ChainAdvanceParams { epochs }).await?,
    };
    context.output.show(&status, |status| {
        let mut rows = vec![("chain", chain_text(&status.chain_id)), ("epoch", status.epoch.to_string())];
        rows.extend(status.listen.iter().map(|listen| ("listen", listen.clone())));
        fields(&rows)
    });
    Ok(())
}
