//! `zone`: caches other HTTP servers. Zones are settings, so `add`, `rule` and `rm` need no daemon.

pub(crate) mod add;
mod bucket;
mod list;
pub(crate) mod mirror;
pub(crate) mod options;
mod rule;
mod sign;
mod text;
pub(crate) mod unset;

use clap::{Args, Subcommand};
use pop_rpc::{
    Error, HostChange, PurgeTarget, ZoneExplainParams, ZonePurgeParams, unconfirmed_purge_warning,
    wildcard_warning,
};
use pop_units::HumanDuration;
use serde_json::json;

use self::options::ZoneOptions;
use self::rule::RuleCommand;
use self::text::explanation_text;
use crate::client::connect;
use crate::context::Context;
use crate::host::routes::{find_zone, own_zones, split_label};
use crate::host::{Hosts, notes};
use crate::output::print_warning;

/// The subcommands of `pop zone`.
#[derive(Debug, Subcommand)]
pub(crate) enum ZoneCommand {
    /// Cache an HTTP server under a host name, or change the named options of a zone
    Add {
        /// Host name that clients ask for, like assets.example.org or '*.example.org'; with a --path other than /, a name without a dot applies to all hosts
        zone: String,
        #[command(flatten)]
        options: Box<ZoneOptions>,
    },
    /// Manage the per-path rules of a zone: TTLs, cookies, query strings and headers
    #[command(subcommand)]
    Rule(RuleCommand),
    /// List the zones, with their hits and what they have saved
    List,
    /// Remove cached responses, on all members of the cluster
    #[command(
        override_usage = "pop zone purge [OPTIONS] <ZONE> <PATH...|--prefix <PREFIX>|--group <NAME>|--all>"
    )]
    Purge {
        /// Name of the zone
        zone: String,
        #[command(flatten)]
        what: PurgeArgs,
    },
    /// Show whether a URL is cached and when it expires, or why it is not cached
    Explain {
        /// URL as clients request it, like https://assets.example.org/app.js
        url: String,
    },
    /// Create an expiring signed URL for a zone or site that uses --signed
    Sign {
        /// URL as clients request it, like https://files.example.org/report.pdf
        url: String,
        /// How long the URL is valid
        #[arg(long, value_name = "DURATION", default_value = "1h")]
        expires: HumanDuration,
    },
    /// Remove a zone; the protection and the users of its host stay
    Rm {
        /// Name of the zone; add the path if the host has several zones, like www.example.org/api/
        zone: String,
    },
}

/// The responses that `pop zone purge` removes.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct PurgeArgs {
    /// Paths to purge, like /app.js, with any query string; a trailing * matches a prefix
    path: Vec<String>,
    /// Remove all responses whose paths begin with this text
    #[arg(long)]
    prefix: Option<String>,
    /// Remove all responses with this name in Cache-Groups, Surrogate-Key or Cache-Tag
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Remove all responses
    #[arg(long)]
    all: bool,
}

/// Runs a subcommand of `pop zone`.
pub(crate) async fn run(command: ZoneCommand, context: &Context) -> Result<(), Error> {
    let output = context.output;
    match command {
        ZoneCommand::Add { zone, options } => {
            let edit = options.into_edit()?;
            add::run(&Hosts::open(context).await?, &zone, edit, context).await?;
        }
        ZoneCommand::Sign { url, expires } => sign::run(&url, expires, context).await?,
        ZoneCommand::Rule(command) => rule::run(command, context).await?,
        ZoneCommand::Rm { zone } => remove(&Hosts::open(context).await?, &zone, context).await?,
        ZoneCommand::List => list::run(context).await?,
        ZoneCommand::Purge { zone, what: PurgeArgs { path, prefix, group, .. } } => {
            if let Some(warning) = path.iter().chain(&prefix).find_map(|text| wildcard_warning(text)) {
                print_warning(warning, output);
            }
            let what =
                (!path.is_empty()).then_some(PurgeTarget::Paths(path)).or(prefix.map(PurgeTarget::Prefix));
            let what = what.or(group.map(PurgeTarget::Group)).unwrap_or(PurgeTarget::All);
            let purged = connect(&context.repo).await?.zone_purge(ZonePurgeParams { zone, what }).await?;
            output.show(&purged, |purged| {
                let others = purged.confirmed.iter().map(|name| format!(", {name}"));
                format!("purged on this node{}", others.collect::<String>())
            });
            if let Some(warning) = unconfirmed_purge_warning(&purged) {
                print_warning(&warning, output);
            }
        }
        ZoneCommand::Explain { url } => {
            let explained = connect(&context.repo).await?.zone_explain(ZoneExplainParams { url }).await?;
            output.show(&explained, explanation_text);
        }
    }
    Ok(())
}

/// Removes the zone with this label.
pub(crate) async fn remove(hosts: &Hosts<'_>, label: &str, context: &Context) -> Result<(), Error> {
    let host = hosts.find(&split_label(label).0).await?.unwrap_or_default();
    let zone = find_zone(&host, label)?.zone;
    let removal = HostChange::RemoveZone { path: Some(zone.path().to_owned()) };
    let changed = hosts.change(zone.name(), vec![removal]).await?;
    context.output.show(&json!({ "zone": zone.name() }), |_| format!("removed {}", zone.label()));
    notes::print_warnings(&changed, context);
    let others: Vec<_> = own_zones(&changed.host)?.iter().map(|own| own.zone.label()).collect();
    if !others.is_empty() {
        print_warning(&format!("the other zones of this host stay: {}", others.join(", ")), context.output);
    }
    notes::note_kept(&changed.host, context);
    Ok(())
}
