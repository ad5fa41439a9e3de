//! `connector`: runs only the connector of a node.

use std::path::{Path, PathBuf};

use clap::Args;
use pop_node::config::Config;
use pop_node::connector::{self, ConnectorOptions, Ready};
use pop_rpc::Error;
use tokio::sync::oneshot;

use crate::context::Context;
use crate::errors::{config_error, daemon_error};
use crate::output;
use crate::paths::{command_for, to_absolute};
use crate::start::create_repo;

/// The arguments of `pop connector`.
#[derive(Debug, Args)]
pub(crate) struct ConnectorArgs {
    /// Address for other nodes, over HTTP and BTP [default: the setting interledger_listen]
    #[arg(long, value_name = "ADDR")]
    listen: Option<String>,
    /// Loopback address where settlement engines report payments, like 127.0.0.1:7771 [default: the setting
    /// settlement_listen]
    #[arg(long, value_name = "ADDR")]
    settlement_listen: Option<String>,
    /// PostgreSQL database with the accounts, which several connectors share, like "host=/run/postgresql dbname=pop"
    /// [default: accounts are stored in the repo]
    #[arg(long, value_name = "CONNECTION", env = "POP_CONNECTOR_POSTGRES", hide_env_values = true)]
    postgres: Option<String>,
    /// Interledger address, like test.example.bob [default: the previous address; random on the first start]
    #[arg(long)]
    address: Option<String>,
    /// Part of each payment that this connector keeps as its fee, like 0.1% [default: 0%]
    #[arg(long, value_name = "PERCENT")]
    payment_fee: Option<String>,
    /// File with a TLS certificate chain
    #[arg(long, value_name = "FILE")]
    tls_cert_file: Option<PathBuf>,
    /// File with the private key of the certificate
    #[arg(long, value_name = "FILE")]
    tls_key_file: Option<PathBuf>,
}

impl ConnectorArgs {
    /// Returns the settings that are given as flags.
    fn settings(&self, context: &Context) -> Result<Vec<(&'static str, String)>, Error> {
        let file = |file: &Option<PathBuf>| {
            let path = file.as_deref().map(|path: &Path| to_absolute(path)).transpose();
            path.map(|path| path.map(|path| path.to_string_lossy().into_owned()))
        };
        let level = match context.verbose {
            0 => None,
            1 => Some("debug".to_owned()),
            _ => Some("trace".to_owned()),
        };
        let flags = [
            ("interledger_listen", self.listen.clone()),
            ("settlement_listen", self.settlement_listen.clone()),
            ("payment_fee", self.payment_fee.clone()),
            ("tls_cert_file", file(&self.tls_cert_file)?),
            ("tls_key_file", file(&self.tls_key_file)?),
            ("log_format", context.output.json.then(|| "json".to_owned())),
            ("log_level", level),
        ];
        Ok(flags.into_iter().filter_map(|(key, value)| Some((key, value?))).collect())
    }
}

/// Runs `pop connector`.
pub(crate) async fn run(args: ConnectorArgs, context: &Context) -> Result<(), Error> {
    let repo = context.repo.clone();
    let config = Config::load(&repo, &args.settings(context)?).map_err(|error| config_error(&error))?;
    create_repo(&repo)?;
    pop_node::log::start(&config);
    let options = ConnectorOptions { address: args.address, postgres: args.postgres };
    let (ready, is_ready) = oneshot::channel();
    let (output, command) = (context.output, command_for(&repo));
    let print_when_ready = async move {
        if let Ok(ready) = is_ready.await
            && !output.json
            && !output.quiet
        {
            // On its own thread, so that a blocked stdout does not block the connector.
            tokio::task::spawn_blocking(move || output::print(&startup_message(&ready, &command)));
        }
        // The command ends when the connector ends.
        std::future::pending().await
    };
    tokio::select! {
        ended = connector::run(repo, config, options, ready) => ended.map_err(|error| daemon_error(&error)),
        never = print_when_ready => never,
    }
}

/// Returns the message for a connector that is ready. `command` is the prefix of commands for its repo.
fn startup_message(ready: &Ready, command: &str) -> String {
    let listen = ready.listen.map_or_else(|| "off".to_owned(), |address| address.to_string());
    let mut rows = vec![
        ("address", ready.address.clone()),
        ("listening", listen),
        ("control", ready.socket.display().to_string()),
    ];
    rows.extend(
        ready
            .settlement
            .iter()
            .map(|address| ("settlement", format!("{address}; `pop accounts engine-url` shows its URL"))),
    );
    format!(
        "{}\nready; to open an account, run in another terminal: {command} accounts add",
        output::fields(&rows)
    )
}
