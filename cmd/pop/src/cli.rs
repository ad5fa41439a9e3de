//! The commands and their global options.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgAction, CommandFactory, FromArgMatches, Parser, Subcommand};
use pop_node::repo::{self, RepoError};
use pop_rpc::{Error, ErrorCode};

use crate::context::Context;
use crate::interrupt::until_interrupted;
use crate::output::Output;
use crate::paths::DefaultRepo;
use crate::{
    accounts, backup, chain, cluster, config, connector, content, demo, doctor, errors, help, init, output,
    paths, pay, peers, reconcile, repo_owner, restart, service, sim, site, start, system_service, transfers,
    unit_flags, update, wallet, webhook, zone,
};

/// The help heading of the global options.
const GLOBAL: &str = "Global options";

/// A content delivery network that you run yourself: one binary, on a server, at home or on Kubernetes.
#[derive(Debug, Parser)]
#[command(name = "pop", version, max_term_width = 100, propagate_version = false)]
#[command(
    after_help = "Exit codes: 0 success, 1 other failure, 2 wrong usage, 3 no daemon, 4 not found, 5 timed out, 6 refused, 7 bad input, 8 storage, 9 wallet locked, 130 interrupted."
)]
pub(crate) struct Cli {
    /// Directory with the settings, keys and content of the node [default: ~/.pop]
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "DIR", env = "POP_REPO", hide_env_values = true)]
    repo: Option<PathBuf>,
    /// Print the result as one JSON document; progress goes to stderr as JSON lines
    #[arg(long, global = true, help_heading = GLOBAL)]
    json: bool,
    /// Suppress progress and notes
    #[arg(long, short, global = true, help_heading = GLOBAL)]
    quiet: bool,
    /// Log debug messages; -vv adds those of libraries
    #[arg(long, short, global = true, help_heading = GLOBAL, action = ArgAction::Count)]
    verbose: u8,
    #[command(subcommand)]
    command: Command,
}

/// The commands of `pop`.
#[derive(Debug, Subcommand)]
enum Command {
    /// Create a repo and choose its settings
    Init(init::InitArgs),
    /// Run the node
    Start(Box<start::StartArgs>),
    /// Run the node only as a relay, through which nodes behind NATs find and reach each other
    Relay(Box<start::StartArgs>),
    /// Run only a connector, which forwards payments between Interledger nodes
    Connector(connector::ConnectorArgs),
    #[command(flatten)]
    Peers(peers::PeersCommand),
    /// List the running transfers with other nodes
    Transfers(transfers::TransfersArgs),
    /// Restart the daemon gracefully, for example to apply changed settings
    Restart,
    /// Apply the changes of config.toml to the running node
    Reload,
    /// Show the state of the node at a glance
    Overview,
    /// Show in a browser what the node does, saves and earns
    Dashboard(crate::dashboard::DashboardArgs),
    #[command(flatten)]
    History(crate::history::HistoryCommand),
    /// Show the requests, hits, errors and top paths of sites and zones
    Websites(crate::websites::WebsitesArgs),
    /// Show the log of the node, or follow the requests to its gateway
    Logs(crate::logs::LogsArgs),
    /// Show the members of the cluster with their hits, traffic and earnings, or add and remove members
    Cluster {
        #[command(subcommand)]
        command: Option<cluster::ClusterCommand>,
    },
    /// Check the node and its reachability; exit code 1 on an error
    Doctor,
    #[command(flatten)]
    Content(content::ContentCommand),
    /// Serve a folder or an application, with HTTPS if it has a name
    Serve(crate::serve::ServeArgs),
    /// Show each name with its routes and readers; rename or remove one
    Host(crate::host::HostArgs),
    /// Deploy websites under host names
    #[command(subcommand)]
    Site(site::SiteCommand),
    /// Cache other HTTP servers under host names
    #[command(subcommand)]
    Zone(zone::ZoneCommand),
    /// Mirror container images, models and Python packages
    #[command(subcommand)]
    Mirror(crate::mirror::MirrorCommand),
    /// Restrict a host: logins, passwords, networks, countries, rates
    #[command(subcommand)]
    Access(crate::access::AccessCommand),
    /// Show the TLS certificate of each name, or retry an order
    #[command(subcommand)]
    Certificate(crate::certificate::CertificateCommand),
    /// Delete a file from all roots, and refuse it from then on
    Deny(crate::deny::DenyArgs),
    /// Keep and serve the latest version of a publisher's content
    Follow(crate::follow::FollowArgs),
    /// Invite other people's nodes to follow a name or a site
    #[command(subcommand)]
    Community(crate::follow::CommunityCommand),
    /// Show, limit or end the copies that this node keeps for others
    #[command(subcommand)]
    Lease(crate::lease::LeaseCommand),
    /// Publish and resolve IPNS names
    #[command(subcommand)]
    Name(crate::name::NameCommand),
    /// Show and change the prices of single roots
    #[command(subcommand)]
    Price(crate::price::PriceCommand),
    /// Manage keys and send money
    #[command(subcommand)]
    Wallet(wallet::WalletCommand),
    /// Manage payment channels
    #[command(subcommand)]
    Pay(pay::PayCommand),
    #[command(flatten)]
    Accounts(accounts::AccountsCommand),
    /// Reconcile payments with other nodes now; exit code 1 if the records differ
    Reconcile {
        /// Peer ID of the other node, or name of its account [default: all accounts]
        #[arg(value_name = "PEER")]
        account: Option<String>,
    },
    /// Tell other programs about payments, debts and new peers
    #[command(subcommand)]
    Webhook(webhook::WebhookCommand),
    /// Show the chain for payments, or advance the embedded chain
    #[command(subcommand)]
    Chain(chain::ChainCommand),
    /// Show, check and change settings
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Write an encrypted backup of the keys, payments and settings to a file
    Backup(backup::BackupCommand),
    /// Create the repo of a node from a backup
    Restore(backup::BackupArgs),
    /// Save what can be saved of a damaged state, while the node is stopped
    Repair(crate::repair::RepairArgs),
    /// Run the node as a service of this user
    #[command(subcommand)]
    Service(service::ServiceCommand),
    /// Install a newer version of pop, and restart the node
    Update(update::UpdateArgs),
    /// Run three nodes on this machine that publish, replicate, buy and pay for a file
    Demo(demo::DemoArgs),
    /// Simulate many nodes in a virtual network
    #[command(subcommand, hide = true)]
    Sim(sim::SimCommand),
    /// Print a completion script for a shell
    Completions {
        /// Name of the shell
        shell: clap_complete::Shell,
    },
    /// Print the version
    Version,
}

/// Parses the arguments, runs the command, prints its error and returns the exit code.
pub(crate) fn run() -> ExitCode {
    let program = || unit_flags::allow_missing_units(Cli::command());
    // Arranging the help takes as long as the rest of a short command, and only a request for it or a mistake needs it.
    let matches = program().try_get_matches().or_else(|_| help::organize(program()).try_get_matches());
    let parsed = matches.and_then(|matches| {
        let has_repo_flag = matches.value_source("repo") == Some(ValueSource::CommandLine);
        Ok((Cli::from_arg_matches(&matches)?, has_repo_flag, unit_flags::warnings(&matches)))
    });
    let (cli, has_repo_flag, warnings) = match parsed {
        Ok(parsed) => parsed,
        // Parsing has failed, so look for the flag in the raw arguments.
        Err(error) => {
            start::wrong_options::go_back(&error, &Cli::command());
            return errors::report_usage_error(error, std::env::args_os().any(|arg| arg == "--json"));
        }
    };
    let output = Output { json: cli.json, quiet: cli.quiet };
    warnings.iter().for_each(|warning| output::print_warning(warning, output));
    let result = match &cli.command {
        Command::Start(args) | Command::Relay(args) if has_repo_flag && args.is_temporary() => {
            let error = Error::new(ErrorCode::Usage, "--temp-repo and --repo cannot be used together");
            start::wrong_options::go_back_after(&error, &Cli::command());
            Err(error.with_hint("use either --temp-repo or --repo"))
        }
        _ => dispatch(cli, output),
    };
    match result {
        Ok(code) => code,
        Err(error) => errors::report_error(&error, output),
    }
}

/// Maximum number of threads for blocking work: more than all pools of the daemon use. Each thread costs some memory.
const MAX_BLOCKING_THREADS: usize = 128;
/// How long such a thread waits for work before it ends and gives up the pages of its heap. They take turns, so with tokio's 10 s,
/// the periodic work of an idle node would keep all threads of a burst alive.
const BLOCKING_THREAD_IDLE: Duration = Duration::from_millis(500);

/// Creates the runtime and runs the command on it. Returns the exit code.
fn dispatch(cli: Cli, output: Output) -> Result<ExitCode, Error> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .max_blocking_threads(MAX_BLOCKING_THREADS)
        .thread_keep_alive(BLOCKING_THREAD_IDLE)
        .build()
        .map_err(|error| Error::of(ErrorCode::Internal, &error))?;
    let is_repo_named = cli.repo.as_ref().is_some_and(|repo| !repo.as_os_str().is_empty());
    let default = default_repo(&cli.command);
    let context = Context { repo: paths::repo_dir(cli.repo, default)?, output, verbose: cli.verbose };
    if default == DefaultRepo::OwnOrService {
        system_service::check_access(&context.repo)?;
    }
    let is_restore = matches!(cli.command, Command::Restore(_));
    if is_restore && !is_repo_named {
        system_service::warn_before_restore(&context);
    }
    // A node that restarts stays with the user that it has, because a refusal would take it down.
    if opens_state(&cli.command) && restart::kept_sockets().is_empty() {
        repo_owner::check_user(&context.repo).map_err(|error| {
            if is_restore { system_service::explain_restore(error, &context.repo) } else { error }
        })?;
    }
    check_format(&cli.command, &context)?;
    let result = match cli.command {
        // These handle signals themselves.
        Command::Start(args) => runtime.block_on(start::run(*args, &context)).map(|()| ExitCode::SUCCESS),
        Command::Relay(args) => {
            runtime.block_on(start::run(args.for_relay(), &context)).map(|()| ExitCode::SUCCESS)
        }
        Command::Serve(args) => {
            runtime.block_on(crate::serve::run(args, &context)).map(|()| ExitCode::SUCCESS)
        }
        Command::Demo(args) => runtime.block_on(demo::run(args, &context)).map(|()| ExitCode::SUCCESS),
        Command::Connector(args) => {
            runtime.block_on(connector::run(args, &context)).map(|()| ExitCode::SUCCESS)
        }
        command => {
            let result = match command {
                Command::Content(command) => runtime.block_on(content::run(command, &context)),
                command => runtime.block_on(until_interrupted(run_command(command, &context))),
            };
            result.and_then(|code| match output::stdout_error() {
                None => Ok(code),
                Some(error) => Err(errors::stdout_error(error)),
            })
        }
    };
    // A blocked read of stdin must not delay the exit.
    runtime.shutdown_background();
    pop_node::log::flush_log();
    result.map_err(|error| {
        let error = errors::with_repo(repo_owner::explain_permissions(error, &context.repo), &context.repo);
        if is_repo_named { error } else { system_service::explain(error, &context.repo) }
    })
}

/// Returns the repo that a command uses if none is named. Commands that create a repo, or need no node, use the user's.
fn default_repo(command: &Command) -> DefaultRepo {
    let is_own = match command {
        Command::Content(command) => command.can_run_alone(),
        Command::Serve(args) => !args.uses_repo(),
        Command::Pay(command) => matches!(command, pay::PayCommand::Verify { .. }),
        // Users update their own program with the settings in variables.
        Command::Update(_) => !paths::service_repo().is_some_and(|repo| repo_owner::may_enter(&repo)),
        command => matches!(
            command,
            Command::Init(_)
                | Command::Start(_)
                | Command::Relay(_)
                | Command::Connector(_)
                | Command::Service(_)
                | Command::Restore(_)
                | Command::Demo(_)
                | Command::Sim(_)
                | Command::Completions { .. }
                | Command::Version
        ),
    };
    if is_own { DefaultRepo::Own } else { DefaultRepo::OwnOrService }
}

/// Returns whether a command writes the keys or the state of the repo itself. The other commands call the daemon, or give
/// their files to the owner of the repo.
fn opens_state(command: &Command) -> bool {
    match command {
        Command::Start(args) | Command::Relay(args) => !args.is_temporary(),
        Command::Service(command) => matches!(command, service::ServiceCommand::Install { .. }),
        command => {
            matches!(
                command,
                Command::Init(_) | Command::Connector(_) | Command::Restore(_) | Command::Repair(_)
            )
        }
    }
}

/// Refuses a repo that a newer program has written, before a command reads its settings or writes to it. The other
/// commands only call the daemon.
fn check_format(command: &Command, context: &Context) -> Result<(), Error> {
    let opens_repo = opens_state(command)
        || matches!(command, Command::Config(_))
        || matches!(command, Command::Serve(args) if args.uses_repo());
    match opens_repo.then(|| repo::check_format(&context.repo)) {
        // The command reports a repo that it cannot read.
        None | Some(Ok(()) | Err(RepoError::Io { .. })) => Ok(()),
        Some(Err(error)) => {
            let error = pop_node::daemon::DaemonError::from(error);
            Err(Error::of(ErrorCode::Storage, &error).with_hint(error.hint()))
        }
    }
}

/// Runs a parsed command, and returns the exit code.
async fn run_command(command: Command, context: &Context) -> Result<ExitCode, Error> {
    match command {
        Command::Doctor => return doctor::run(context).await,
        Command::Reconcile { account } => return reconcile::run(account, context).await,
        Command::Repair(args) => return crate::repair::run(args, context).await,
        Command::Init(args) => init::run(args, context).await?,
        Command::Restart => restart::run(context).await?,
        Command::Reload => crate::reload::run(context).await?,
        Command::Overview => crate::overview::run(context).await?,
        Command::History(command) => crate::history::run(command, context).await?,
        Command::Websites(args) => crate::websites::run(args, context).await?,
        Command::Logs(args) => crate::logs::run(args, context).await?,
        Command::Dashboard(args) => crate::dashboard::run(&args, context).await?,
        Command::Service(command) => service::run(command, context).await?,
        Command::Update(args) => update::run(args, context).await?,
        Command::Start(_)
        | Command::Relay(_)
        | Command::Connector(_)
        | Command::Demo(_)
        | Command::Serve(_)
        | Command::Content(_) => {}
        Command::Peers(command) => peers::run(command, context).await?,
        Command::Transfers(args) => transfers::run(&args, context).await?,
        Command::Cluster { command } => cluster::run(command, context).await?,
        Command::Host(args) => Box::pin(crate::host::run(args, context)).await?,
        Command::Zone(command) => Box::pin(zone::run(command, context)).await?,
        Command::Site(command) => site::run(command, context).await?,
        Command::Mirror(command) => Box::pin(crate::mirror::run(command, context)).await?,
        Command::Access(command) => Box::pin(crate::access::run(command, context)).await?,
        Command::Certificate(command) => crate::certificate::run(command, context).await?,
        Command::Deny(args) => crate::deny::run(args, context).await?,
        Command::Price(command) => crate::price::run(command, context).await?,
        Command::Follow(args) => crate::follow::run(args, context).await?,
        Command::Community(command) => crate::follow::run_community(command, context).await?,
        Command::Lease(command) => crate::lease::run(command, context).await?,
        Command::Name(command) => crate::name::run(command, context).await?,
        Command::Wallet(command) => wallet::run(command, context).await?,
        Command::Pay(command) => pay::run(command, context).await?,
        Command::Accounts(command) => accounts::run(command, context).await?,
        Command::Webhook(command) => webhook::run(command, context).await?,
        Command::Chain(command) => chain::run(command, context).await?,
        Command::Config(command) => config::run(command, context).await?,
        Command::Sim(command) => sim::run(command, context).await?,
        Command::Backup(args) => backup::run_backup(args, context).await?,
        Command::Restore(args) => backup::run_restore(args, context).await?,
        Command::Completions { shell } => print_completions(shell, context.output),
        Command::Version => {
            let version = env!("CARGO_PKG_VERSION");
            let version = serde_json::json!({ "version": version, "target": crate::updater::target(), "repo_format": repo::FORMAT });
            context.output.show(&version, |_| format!("pop {}", env!("CARGO_PKG_VERSION")));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the completion script for a shell.
fn print_completions(shell: clap_complete::Shell, output: Output) {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "pop", &mut script);
    let script = String::from_utf8_lossy(&script);
    let result = serde_json::json!({ "shell": shell.to_string(), "script": script });
    output.show(&result, |_| script.into_owned());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_definitions_are_consistent() {
        Cli::command().debug_assert();
    }
}
