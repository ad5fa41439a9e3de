//! `host`: shows each name with its routes and its readers, and renames or removes one. All other commands change a host
//! through [`Hosts::change`] too.

mod handle;
pub(crate) mod notes;
pub(crate) mod readers;
pub(crate) mod routes;
pub(crate) mod stopped;
mod text;

use clap::{Args, Subcommand};
use pop_rpc::{ChangedHost, Error, ErrorCode, HostChange, NoParams};

pub(crate) use self::handle::Hosts;
use self::routes::host_name;
use crate::context::Context;
use crate::errors::commands_with_repo;
use crate::output::print_warning;
use crate::own_hosts::setting_text;

/// The arguments of `pop host`.
#[derive(Debug, Args)]
pub(crate) struct HostArgs {
    /// Host to show in full, or one of its aliases or previews [default: all hosts]
    name: Option<String>,
    #[command(subcommand)]
    command: Option<HostCommand>,
}

/// The subcommands of `pop host`.
#[derive(Debug, Subcommand)]
enum HostCommand {
    /// Give a host another name, with its versions, protection and users; the old name becomes an alias
    Rename {
        /// Current name of the host
        old: String,
        /// New name, like shop.example.org
        new: String,
        /// Take the name from the wildcard of another member
        #[arg(long)]
        take_over: bool,
    },
    /// Remove a host with its site, zones, protection and users
    Rm {
        /// Name of the host
        name: String,
    },
}

/// Runs `pop host`, or one of its subcommands.
pub(crate) async fn run(args: HostArgs, context: &Context) -> Result<(), Error> {
    let output = context.output;
    match (args.name, args.command) {
        (name, None) => show(name.as_deref(), context).await?,
        (Some(name), Some(_)) => {
            return Err(Error::new(ErrorCode::Usage, format!("unexpected argument {name:?}"))
                .with_hint("write the name last, like `pop host rm NAME`"));
        }
        (None, Some(HostCommand::Rename { old, new, take_over })) => {
            let hosts = Hosts::connect(context).await?;
            let old = parse_name(&old)?;
            let changed = rename(&hosts, &old, parse_name(&new)?, take_over).await?;
            output.show(&changed, |changed| format!("renamed {old} to {}", changed.host.host));
            notes::print_warnings(&changed, context);
            warn_of_default_host(&hosts, &old, &changed.host.host, context).await;
            if changed.host.aliases.contains(&old) {
                output.note(&format!(
                    "{old} is now an alias; signed URLs and tokens that name it need the new name"
                ));
            }
        }
        (None, Some(HostCommand::Rm { name })) => {
            let hosts = Hosts::connect(context).await?;
            let name = parse_name(&name)?;
            let changed = hosts.change(&name, vec![HostChange::Remove]).await?;
            output.show(&changed, |_| format!("removed {name} with its routes, protection and users"));
            notes::print_warnings(&changed, context);
        }
    }
    Ok(())
}

async fn show(name: Option<&str>, context: &Context) -> Result<(), Error> {
    let hosts = Hosts::open(context).await?;
    match name.map(host_name) {
        Some(name) => {
            let host = hosts.find(&name).await?.ok_or_else(|| hosts.missing(&name))?;
            context.output.show(&host, text::details);
        }
        None => context.output.show(&hosts.list().await?, |all| text::overview(all)),
    }
    if hosts.client().is_none() {
        print_warning(notes::ONLY_THE_FILE, context.output);
    }
    Ok(())
}

/// Renames the host that has exactly this name, so that the name of an alias or a preview does not move its whole host.
async fn rename(hosts: &Hosts<'_>, old: &str, to: String, take_over: bool) -> Result<ChangedHost, Error> {
    let found = hosts.find(old).await?.ok_or_else(|| hosts.missing(old))?.host;
    // A rename that was interrupted has already made the old name an alias.
    if found != old && found != to {
        let error = Error::new(ErrorCode::Usage, format!("{old} is only an alias or a preview of {found}"));
        return Err(error.with_hint(format!("to rename that host, run `pop host rename {found} {to}`")));
    }
    hosts.change(old, vec![HostChange::Rename { to, take_over }]).await
}

/// Warns if `default_host` has the former name of a host.
async fn warn_of_default_host(hosts: &Hosts<'_>, old: &str, new: &str, context: &Context) {
    let Some(client) = hosts.client() else { return };
    // The rename is done, so a failed call is no error.
    if client
        .config_show(NoParams {})
        .await
        .is_ok_and(|settings| host_name(&setting_text(&settings, "default_host")) == old)
    {
        let warning = format!("default_host still has the old name; run `pop config set default_host {new}`");
        print_warning(&commands_with_repo(&warning, &context.repo), context.output);
    }
}

/// Reads the name of a whole host. The label of one zone must not stand for all of them.
fn parse_name(text: &str) -> Result<String, Error> {
    let name = host_name(text);
    if name.contains('/') {
        return Err(Error::new(ErrorCode::Usage, format!("invalid host name {text:?}"))
            .with_hint("write it without scheme or path; `pop zone rm` removes one zone"));
    }
    Ok(name)
}
