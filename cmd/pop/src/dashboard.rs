//! `dashboard`: opens the dashboard of the node in a browser.

use std::process::{Command, Stdio};

use clap::Args;
use pop_rpc::{DashboardParams, Error, NoParams};

use crate::client;
use crate::context::Context;
use crate::output::Output;

/// The arguments of `pop dashboard`.
#[derive(Debug, Args)]
pub(crate) struct DashboardArgs {
    /// Print a link for a read-only login
    #[arg(long)]
    read_only: bool,
    /// Log in for a day with the right to add and change sites, zones, users and members, and to see requests
    #[arg(long, conflicts_with_all = ["read_only", "logout"])]
    admin: bool,
    /// End the logins of all browsers
    #[arg(long, conflicts_with = "read_only")]
    logout: bool,
}

/// Runs `pop dashboard`.
pub(crate) async fn run(args: &DashboardArgs, context: &Context) -> Result<(), Error> {
    let (client, output) = (client::connect(&context.repo).await?, context.output);
    if args.logout {
        output.show(&client.dashboard_logout(NoParams {}).await?, |logout| {
            format!("ended logins: {}", logout.ended)
        });
        return Ok(());
    }
    let mut params = DashboardParams::new(args.read_only);
    params.admin = args.admin.then_some(true);
    let link = client.dashboard(params).await?;
    output.show(&link, |link| link.url.clone());
    // A read-only link is for another browser, and opening it would use it up.
    if args.read_only || !open_browser(&link.url, output) {
        output.note("open this link in a browser; it works once, and expires after a minute");
    }
    Ok(())
}

/// Starts the browser of the desktop with a login link, unless the output is for a program. Returns whether it has started.
pub(crate) fn open_browser(url: &str, output: Output) -> bool {
    let has_started = start_browser(url, output);
    if has_started {
        output.note("opening this link in your browser; it works once, and expires after a minute");
    }
    has_started
}

/// Like [`open_browser`], for a link that is no login.
pub(crate) fn start_browser(url: &str, output: Output) -> bool {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let desktop = if cfg!(target_os = "macos") {
        variable("SSH_CONNECTION").is_none().then_some("open")
    } else {
        variable("DISPLAY").or(variable("WAYLAND_DISPLAY")).map(|_| "xdg-open")
    };
    let mut programs = variable("BROWSER").into_iter().chain(desktop.map(Into::into));
    let start = |program| {
        let mut command = Command::new(program);
        command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        // Ctrl-C in the terminal must not close the browser.
        std::os::unix::process::CommandExt::process_group(&mut command, 0).spawn().is_ok()
    };
    !output.json && programs.any(start)
}
