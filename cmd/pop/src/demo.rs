//! `demo`: publishes, replicates and sells a file between three real nodes on this machine.
//!
//! Each node is a process that runs `start` with a temporary repo. The demo controls the nodes through the same API as
//! all other commands, and deletes their repos at the end.

mod compare;
mod nodes;
mod steps;
mod trading;
mod visitors;
mod volunteers;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use pop_rpc::{DashboardParams, Error, ErrorCode};
use pop_units::{AttoFil, ByteCount, PricePerByte};
use serde::Serialize;

use crate::content::format_speed;
use crate::context::Context;
use crate::errors;
use crate::interrupt::until_interrupted;
use crate::output::{self, Output};
use crate::paths::to_absolute;
use crate::start::TempDir;

use nodes::NodeProcesses;
use steps::{DemoNodes, DemoSteps};

/// The arguments of `pop demo`.
#[derive(Debug, Args)]
pub(crate) struct DemoArgs {
    /// File or directory to publish [default: a file of random bytes]
    path: Option<PathBuf>,
    /// Size of the random file
    #[arg(long, value_name = "SIZE", default_value = "256MiB", conflicts_with = "path")]
    size: ByteCount,
    /// Price that the selling nodes charge
    #[arg(long, value_name = "PRICE", default_value = "0.004 FIL/GiB")]
    price: PricePerByte,
    /// Open the dashboard, and generate trades and traffic for a site and a zone until Ctrl-C
    #[arg(long)]
    dashboard: bool,
    /// Instead, open a site whose file the browser fetches from three volunteers, and serve it until Ctrl-C
    #[arg(long, conflicts_with_all = ["path", "price", "dashboard"])]
    volunteers: bool,
}

/// The result of the demo.
#[derive(Clone, Debug, Serialize)]
struct DemoResult {
    root: String,
    size: ByteCount,
    cached_by: Vec<String>,
    spent_atto: AttoFil,
    earned_atto: AttoFil,
    routing_s: f64,
    transfer_s: f64,
    verified: bool,
    /// The link that logs in to the dashboard.
    #[serde(skip_serializing_if = "Option::is_none")]
    dashboard: Option<String>,
}

/// Prints the completed steps of the demo, as text or as JSON.
#[derive(Clone, Copy, Debug)]
struct StepPrinter {
    output: Output,
}

impl StepPrinter {
    /// Prints the name of a step, its duration and a note.
    fn print(self, name: &str, duration: Duration, note: &str) {
        /// The JSON document for a completed step.
        #[derive(Serialize)]
        struct StepDocument<'a> {
            stage: &'a str,
            took_s: f64,
            note: &'a str,
        }
        match (self.output.quiet, self.output.json) {
            (true, _) => {}
            (false, false) => output::print(&format!("{name:10} {:>7.2} s  {note}", duration.as_secs_f64())),
            (false, true) => {
                let step = StepDocument { stage: name, took_s: duration.as_secs_f64(), note };
                output::print_note(&serde_json::to_string(&step).unwrap_or_default());
            }
        }
    }
}

/// Runs `pop demo`.
pub(crate) async fn run(args: DemoArgs, context: &Context) -> Result<(), Error> {
    let source = args.path.as_deref().map(to_absolute).transpose()?;
    if let Some(source) = &source
        && let Err(error) = source.symlink_metadata()
    {
        return Err(errors::file_error(source, &error));
    }
    let dir = TempDir::new()?;
    let printer = StepPrinter { output: context.output };
    let mut processes = NodeProcesses::new(dir.path());
    let (repo, mut is_serving) = (processes.repo("a"), false);
    let work = async {
        if args.volunteers {
            let site = volunteers::start(args.size, dir.path(), &mut processes, printer).await?;
            context.output.show(&site, |site| site.url.clone());
            is_serving = true;
            crate::dashboard::start_browser(&site.url, context.output);
            let note = "the nodes serve the site until Ctrl-C; `pop community list` shows its volunteers";
            context.output.note(&errors::commands_with_repo(note, &site.repo));
            return std::future::pending().await;
        }
        let (nodes, mut result) = run_steps(&args, source, dir.path(), &mut processes, printer).await?;
        let mut websites = None;
        if args.dashboard {
            websites = Some(visitors::DemoWebsites::publish(&nodes.a.client, dir.path(), &repo).await?);
            result.dashboard = Some(nodes.a.client.dashboard(DashboardParams::default()).await?.url);
        }
        context.output.show(&result, format_result);
        if !result.verified {
            let message = "the retrieved content differs from the published content";
            return Err(Error::new(ErrorCode::BadInput, message));
        }
        let Some((url, websites)) = result.dashboard.as_ref().zip(websites) else { return Ok(()) };
        is_serving = true;
        crate::dashboard::open_browser(url, context.output);
        let note = "the nodes keep trading until Ctrl-C; `pop dashboard` creates another link";
        context.output.note(&errors::commands_with_repo(note, &repo));
        let demo = DemoSteps { nodes: &nodes, printer };
        tokio::select! {
            failed = trading::trade(&demo, dir.path(), &repo) => failed.map(drop),
            () = websites.visit() => Ok(()),
        }
    };
    let result = match until_interrupted(work).await {
        Err(error) if is_serving && error.code == ErrorCode::Interrupted => Ok(()),
        result => result,
    };
    if let Err(error) = &result
        && error.code != ErrorCode::Interrupted
    {
        processes.print_logs();
    }
    // The nodes must stop before their directory is deleted.
    processes.stop(result.is_ok()).await;
    drop(dir);
    result
}

/// Starts the nodes and runs all steps with them.
async fn run_steps(
    args: &DemoArgs,
    source: Option<PathBuf>,
    dir: &Path,
    processes: &mut NodeProcesses,
    printer: StepPrinter,
) -> Result<(DemoNodes, DemoResult), Error> {
    let source = match source {
        Some(source) => source,
        None => steps::generate_file(dir, args.size, printer).await?,
    };
    let nodes = steps::start_nodes(processes, args.price, args.dashboard, printer).await?;
    let demo = DemoSteps { nodes: &nodes, printer };
    let (root, size, cached_by) = demo.publish(&source).await?;
    demo.fund_buyer().await?;
    let target = dir.join("bought");
    let got = demo.buy(root, &target).await?;
    let verified = demo.verify(&source, &target).await?;
    let earned_atto = demo.settle().await?;
    let result = DemoResult {
        root: root.to_string(),
        size,
        cached_by,
        spent_atto: got.spent_atto,
        earned_atto,
        routing_s: got.routing_s,
        transfer_s: got.transfer_s,
        verified,
        dashboard: None,
    };
    Ok((nodes, result))
}

/// Formats the result of the demo.
fn format_result(result: &DemoResult) -> String {
    let verified = if result.verified { "true, byte for byte" } else { "FALSE" };
    let fields = output::fields(&[
        ("root", result.root.clone()),
        ("size", result.size.to_string()),
        ("cached by", result.cached_by.join(" ")),
        ("spent", result.spent_atto.to_string()),
        ("earned", result.earned_atto.to_string()),
        ("routing", format!("{:.3} s", result.routing_s)),
        ("transfer", format!("{:.3} s, {}", result.transfer_s, format_speed(result.size, result.transfer_s))),
        ("verified", verified.to_owned()),
    ]);
    let link = result.dashboard.iter().map(|url| format!("\n{url}")).collect::<String>();
    format!("\n{fields}{link}")
}
