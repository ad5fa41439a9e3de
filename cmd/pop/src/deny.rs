//! `deny`: deletes content and refuses it from then on, and shows or changes the deny list.

use clap::{Args, Subcommand, ValueEnum};
use pop_rpc::{
    CidPath, CidText, DenyEntry, DenyParams, DenyResult, DenyRmParams, Error, ErrorCode, NoParams,
    SharedBlocksChoice,
};

use crate::client::{connect, finish};
use crate::content::{format_age, format_count};
use crate::context::Context;
use crate::output::{fields, print_warning, table, unix_seconds};

/// The arguments of `pop deny`.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
pub(crate) struct DenyArgs {
    /// File or directory to delete and refuse: CID, ROOT/path or gateway URL
    #[arg(value_name = "CID", required = true)]
    target: Option<CidPath>,
    /// What to do with blocks that other files have too [default: stop and name their roots]
    #[arg(long, value_name = "ACTION")]
    shared: Option<SharedAction>,
    #[command(subcommand)]
    command: Option<DenyCommand>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum SharedAction {
    Keep,
    Delete,
}

#[derive(Debug, Subcommand)]
enum DenyCommand {
    /// List the denied content
    List,
    /// Accept denied content again; its deleted bytes do not come back
    Rm {
        /// CID or ROOT/path that was denied
        #[arg(value_name = "CID")]
        target: CidPath,
    },
}

/// Runs `pop deny`.
pub(crate) async fn run(args: DenyArgs, context: &Context) -> Result<(), Error> {
    let client = connect(&context.repo).await?;
    let output = context.output;
    match (args.command, args.target) {
        (Some(DenyCommand::List), None) => {
            output.show(&client.deny_list(NoParams {}).await?, |entries| format_list(entries));
        }
        (Some(DenyCommand::Rm { target }), None) => {
            let entry = client.deny_rm(DenyRmParams { cid: target }).await?;
            output.show(&entry, |entry| format!("{} is no longer denied", entry.cid));
            output.note("to complete a partial root, add its files again or run `pop get ROOT --keep-only`");
        }
        (None, Some(target)) => {
            let shared = args.shared.map(|action| match action {
                SharedAction::Keep => SharedBlocksChoice::Keep,
                SharedAction::Delete => SharedBlocksChoice::Delete,
            });
            let result = finish(client.deny(DenyParams { cid: target, shared }).await?, output).await?;
            output.show(&result, format_result);
            result.warnings.iter().for_each(|warning| print_warning(warning, output));
            if !result.partial.is_empty() {
                output.note(
                    "partial roots keep their other files, but get no copies; add your own files again without the \
                     denied one",
                );
            }
        }
        (None, None) | (Some(_), Some(_)) => {
            return Err(Error::new(ErrorCode::Usage, "name either the content to deny, or `list` or `rm`"));
        }
    }
    Ok(())
}

fn format_result(result: &DenyResult) -> String {
    let lines = |roots: &[CidText]| Vec::from_iter(roots.iter().map(ToString::to_string)).join("\n");
    let mut rows = vec![
        ("denied", format!("{}, {}", result.cid, format_count(result.blocks, "block"))),
        ("deleted", result.deleted.to_string()),
    ];
    rows.extend(
        (result.responses > 0).then(|| ("zones", format_count(result.responses, "compressed response"))),
    );
    for (name, roots) in [("partial", &result.partial), ("removed", &result.removed)] {
        rows.extend((!roots.is_empty()).then(|| (name, lines(roots))));
    }
    fields(&rows)
}

fn format_list(entries: &[DenyEntry]) -> String {
    if entries.is_empty() {
        return "nothing is denied".to_owned();
    }
    let now = unix_seconds();
    let row = |entry: &DenyEntry| vec![entry.cid.to_string(), format_age(entry.since_s, now)];
    table(&["cid", "denied"], entries.iter().map(row))
}
