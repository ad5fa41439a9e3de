//! `pay`: manages payment channels.

mod earnings;
mod income;
mod spreadsheet;

use std::path::PathBuf;

use clap::Subcommand;
use pop_rpc::{Channel, ChannelParams, Direction, Error, NoParams, PayDepositParams, PaySubmitParams};
use pop_units::{AttoFil, Lane};

use crate::client;
use crate::context::Context;
use crate::output::{print_note, table};
use crate::play_money::print_play_money_note;
use crate::wallet::AddressOutput;

/// The subcommands of `pop pay`.
#[derive(Debug, Subcommand)]
pub(crate) enum PayCommand {
    /// List payment channels
    List,
    /// Track a channel that already exists on the chain
    Track {
        /// Address of the channel
        channel: String,
    },
    /// Deposit money for purchases from one provider
    Deposit {
        /// Address of the provider
        payee: String,
        /// Amount, like "0.5 FIL"
        amount: AttoFil,
    },
    /// Submit the best vouchers of a channel to the chain
    Submit {
        /// Address of the channel
        channel: String,
        /// Submit the voucher of one lane only [default: all lanes]
        #[arg(long, value_name = "N")]
        lane: Option<u64>,
    },
    /// Start to settle a channel
    Settle {
        /// Address of the channel
        channel: String,
    },
    /// Collect the money of a settled channel
    Collect {
        /// Address of the channel
        channel: String,
    },
    /// Show the money earned and spent, and the sales and fees behind the earnings
    Earnings {
        #[command(flatten)]
        report: income::IncomeArgs,
        /// Write the sales and the received vouchers to a new file, signed with the default key
        #[arg(long, value_name = "FILE", conflicts_with = "income")]
        export: Option<PathBuf>,
    },
    /// Verify the signatures in a file from `pay earnings --export`
    Verify {
        /// File to verify, or - for standard input
        file: PathBuf,
    },
}

/// A payment channel in the JSON output.
#[derive(serde::Serialize)]
struct ListedChannel<'a> {
    #[serde(flatten)]
    channel: &'a Channel,
    lost_atto: AttoFil,
}

impl<'a> ListedChannel<'a> {
    fn new(channel: &'a Channel) -> Self {
        Self { channel, lost_atto: channel.lost() }
    }
}

/// Runs `pop pay`.
pub(crate) async fn run(command: PayCommand, context: &Context) -> Result<(), Error> {
    let output = context.output;
    if let PayCommand::Verify { file } = command {
        return earnings::verify_receipts(&file, output).await;
    }
    let client = client::connect(&context.repo).await?;
    let addresses = AddressOutput::new(&client, output).await;
    let channel = match command {
        PayCommand::Verify { .. } => return Ok(()),
        PayCommand::List => {
            let channels = client.pay_list(NoParams {}).await?;
            let listed: Vec<_> = channels.iter().map(ListedChannel::new).collect();
            addresses.show(&listed, |_| channels_table(&channels));
            if !channels.is_empty() {
                print_play_money_note(&client, output).await;
            }
            if channels.iter().any(|channel| channel.state == "untracked") && !output.json && !output.quiet {
                print_note("to manage an untracked channel with this wallet, run: pop pay track CHANNEL");
            }
            return Ok(());
        }
        PayCommand::Earnings { export: None, report } if report.is_given() => {
            return income::show_income(report, &client, output).await;
        }
        PayCommand::Earnings { export: None, .. } => return earnings::show_earnings(&client, output).await,
        PayCommand::Earnings { export: Some(file), .. } => {
            return earnings::export_receipts(file, &client, output).await;
        }
        PayCommand::Track { channel } => client.pay_track(ChannelParams { channel }).await?,
        PayCommand::Deposit { payee, amount } => {
            client.pay_deposit(PayDepositParams { payee, amount }).await?
        }
        PayCommand::Submit { channel, lane } => {
            client.pay_submit(PaySubmitParams { channel, lane: lane.map(Lane::new) }).await?
        }
        PayCommand::Settle { channel } => client.pay_settle(ChannelParams { channel }).await?,
        PayCommand::Collect { channel } => client.pay_collect(ChannelParams { channel }).await?,
    };
    addresses.show(&ListedChannel::new(&channel), |_| channels_table(std::slice::from_ref(&channel)));
    Ok(())
}

/// Formats payment channels as a table.
fn channels_table(channels: &[Channel]) -> String {
    let row = |channel: &Channel| {
        let (direction, other) = match channel.direction {
            Direction::Outbound => ("pays", &channel.to),
            Direction::Inbound => ("paid by", &channel.from),
        };
        let settles = channel.settles_at.map(|epoch| format!("epoch {epoch}")).unwrap_or_default();
        vec![
            channel.channel.clone(),
            direction.to_owned(),
            other.clone(),
            channel.deposit_atto.to_string(),
            channel.best_voucher_atto.to_string(),
            channel.redeemed_atto.to_string(),
            channel.exposure_atto.to_string(),
            match channel.at_risk_atto {
                _ if !channel.lost().is_zero() => format!("{}, {} lost", channel.state, channel.lost()),
                AttoFil::ZERO => channel.state.clone(),
                amount => format!("{}, {amount} at risk", channel.state),
            },
            settles,
        ]
    };
    let head =
        ["channel", "direction", "peer", "deposit", "vouched", "redeemed", "exposure", "state", "settles at"];
    if channels.is_empty() {
        return "no payment channels".to_owned();
    }
    table(&head, channels.iter().map(row))
}
