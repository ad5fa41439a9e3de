//! `price`: shows and changes the prices of single roots.

use clap::Subcommand;
use pop_rpc::{Error, NoParams, PriceSetParams, PricedRoot, RootParams, Target};
use pop_units::PricePerByte;

use crate::client::connect;
use crate::content::resolve::resolve_root;
use crate::context::Context;
use crate::output::table;

/// The subcommands of `pop price`.
#[derive(Debug, Subcommand)]
pub(crate) enum PriceCommand {
    /// List the roots that have their own price, or a lowest one from their publisher
    List,
    /// Show the price at which this node sells a root, or a file or block inside one
    Show {
        /// CID, or a name that `pop list` shows
        root: Target,
    },
    /// Sell a root at its own price instead of the node's
    Set {
        /// CID, or a name that `pop list` shows
        root: Target,
        /// Price, like "0.01 FIL/GiB", or 0 to give it away
        price: PricePerByte,
        /// Give another root the same price, such as a version with the same files; can be repeated
        #[arg(long, value_name = "ROOT")]
        also: Vec<Target>,
    },
    /// Sell a root at the node's price again
    Unset {
        /// CID, or a name that `pop list` shows
        root: Target,
    },
}

/// Runs a subcommand of `pop price`.
pub(crate) async fn run(command: PriceCommand, context: &Context) -> Result<(), Error> {
    let client = connect(&context.repo).await?;
    let output = context.output;
    let priced = match command {
        PriceCommand::List => {
            output.show(&client.price_list(NoParams {}).await?, |roots| match roots.as_slice() {
                [] => "all roots have the node's price; `pop price set ROOT PRICE` changes one".to_owned(),
                roots => format_prices(roots),
            });
            return Ok(());
        }
        PriceCommand::Show { root } => {
            client.price_show(RootParams { root: resolve_root(&client, root).await? }).await?
        }
        PriceCommand::Set { root, price, also } => {
            let mut params =
                PriceSetParams { root: resolve_root(&client, root).await?, price, also: Vec::new() };
            for other in also {
                params.also.push(resolve_root(&client, other).await?);
            }
            client.price_set(params).await?
        }
        PriceCommand::Unset { root } => {
            client.price_unset(RootParams { root: resolve_root(&client, root).await? }).await?
        }
    };
    output.show(&priced, |priced| format_prices(std::slice::from_ref(priced)));
    for other in priced.cheaper.iter().flatten() {
        output.note(&format!("{other} has some of these files for less"));
    }
    Ok(())
}

fn format_prices(roots: &[PricedRoot]) -> String {
    let row = |priced: &PricedRoot| {
        vec![
            priced.root.to_string(),
            priced.price.clone().unwrap_or_else(|| "unknown".to_owned()),
            priced.own.clone().unwrap_or_default(),
            priced.floor.clone().unwrap_or_default(),
            if priced.stored { "stored" } else { "not stored" }.to_owned(),
        ]
    };
    table(&["root", "price", "own", "floor", "state"], roots.iter().map(row))
}
