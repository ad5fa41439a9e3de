//! `transfers`: list the running transfers with other nodes.

use std::time::Duration;

use clap::Args;
use pop_rpc::{Error, Event, Transfer, TransferDirection, TransfersParams};
use pop_units::HumanDuration;

use crate::client;
use crate::content::RootNames;
use crate::context::Context;
use crate::output::{self, table};

/// The interval between two lists with `--watch`.
const INTERVAL: HumanDuration = HumanDuration::new(Duration::from_secs(1));

/// The arguments of `pop transfers`.
#[derive(Debug, Args)]
pub(crate) struct TransfersArgs {
    /// Show the list again every second, until the command is interrupted
    #[arg(long)]
    watch: bool,
}

/// Runs `pop transfers`.
pub(crate) async fn run(args: &TransfersArgs, context: &Context) -> Result<(), Error> {
    let client = client::connect(&context.repo).await?;
    let names = RootNames::load(&client, context.output).await;
    let mut lists = client.transfers(TransfersParams { interval: args.watch.then_some(INTERVAL) }).await?;
    loop {
        match lists.next().await? {
            Event::Progress(report) => {
                let listed = report.transfers.unwrap_or_default();
                context.output.show(&listed, |listed| {
                    output::clear_screen();
                    format_transfers(listed, &names)
                });
                if output::stdout_error().is_some() {
                    return Ok(());
                }
            }
            Event::Done(listed) => {
                context.output.show(&listed, |listed| format_transfers(listed, &names));
                return Ok(());
            }
            Event::Failed(error) => return Err(error),
        }
    }
}

/// Formats the running transfers with other nodes as a table.
fn format_transfers(transfers: &[Transfer], names: &RootNames) -> String {
    let row = |transfer: &Transfer| {
        let direction = match transfer.direction {
            TransferDirection::Receive => "receive",
            TransferDirection::Send => "send",
        };
        vec![
            direction.to_owned(),
            transfer.peer_id.clone(),
            transfer.root.to_string(),
            transfer.transport.clone().unwrap_or_default(),
            transfer.done.to_string(),
            transfer.total.map(|total| total.to_string()).unwrap_or_default(),
            format!("{}/s", transfer.rate),
            transfer.remaining_s.map(format_seconds).unwrap_or_default(),
            transfer.paid_atto.to_string(),
            names.of(&transfer.root),
        ]
    };
    if transfers.is_empty() {
        return "no running transfers\n".to_owned();
    }
    let head =
        ["direction", "peer", "content", "transport", "done", "total", "rate", "remaining", "paid", "name"];
    table(&head, transfers.iter().map(row))
}

/// Formats a duration in its two largest units.
fn format_seconds(seconds: u64) -> String {
    match (seconds / 3600, seconds / 60 % 60, seconds % 60) {
        (0, 0, seconds) => format!("{seconds} s"),
        (0, minutes, seconds) => format!("{minutes} min {seconds} s"),
        (hours, minutes, _) => format!("{hours} h {minutes} min"),
    }
}

#[cfg(test)]
mod tests {
    use pop_units::{AttoFil, ByteCount};

    use super::*;

    #[test]
    fn unknown_values_are_left_out() {
        let transfer = Transfer {
            root: "bafkqaaa".parse().unwrap(),
            peer_id: "12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN".to_owned(),
            direction: TransferDirection::Receive,
            transport: Some("quic".to_owned()),
            done: ByteCount::MIB,
            total: Some(ByteCount::GIB),
            rate: ByteCount::MIB,
            remaining_s: Some(1023),
            paid_atto: AttoFil::from_fil(1),
        };
        let unknown = Transfer {
            direction: TransferDirection::Send,
            transport: None,
            total: None,
            remaining_s: None,
            ..transfer.clone()
        };
        let text = format_transfers(&[transfer, unknown], &RootNames::default());
        let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split("  ").collect()).collect();
        assert_eq!(lines.len(), 3, "{text}");
        assert!(text.contains("1 GiB  1 MiB/s  17 min 3 s"), "{text}");
        assert!(lines[2].contains(&"send"), "{text}");
        assert_eq!(format_transfers(&[], &RootNames::default()), "no running transfers\n");
    }

    #[test]
    fn durations_have_two_units() {
        let texts = [0, 59, 60, 3599, 3600, 90_000].map(format_seconds);
        assert_eq!(texts, ["0 s", "59 s", "1 min 0 s", "59 min 59 s", "1 h 0 min", "25 h 0 min"]);
    }
}
