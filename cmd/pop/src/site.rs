//! `site`: deploys websites under host names, and manages their versions.

mod deploy;

use std::path::Path;

use clap::{Args, Subcommand};
use pop_rpc::{
    Client, Error, ErrorCode, ListedSite, NO_GATEWAY, NoParams, SiteAccess, SiteAdoptParams, SiteAliasParams,
    SiteChange, SiteEntry, SiteFileParams, SiteFileRemoval, SiteParams, SitePromoteParams,
    SiteRollbackParams, SiteUpdate, SiteVersionName, SiteVersionParams, unconfirmed_warning,
};

use self::deploy::DeployArgs;
use crate::certificate::{note_after_deploy, table_with_certificates};
use crate::client::{connect, finish};
use crate::content::{format_age, format_span};
use crate::context::Context;
use crate::host::routes::host_name;
use crate::host::{self, Hosts};
use crate::output::{Output, fields, print_warning, unix_seconds};

/// The subcommands of `pop site`.
#[derive(Debug, Subcommand)]
pub(crate) enum SiteCommand {
    /// Publish a directory as the new version of a site
    Deploy(DeployArgs),
    /// Make the files of a preview the new version of its site
    Promote {
        /// Host name of the site
        site: String,
        /// Name of the preview
        preview: String,
        /// Stop serving anything of earlier versions at once; otherwise their scripts, styles and fonts stay for a day
        #[arg(long)]
        no_fallback: bool,
    },
    /// Redirect another host name to a site
    Alias {
        /// Host name of the site, like www.example.org
        site: String,
        /// Host name that redirects to the site, like example.org
        alias: String,
        /// Take the name from the wildcard of another member
        #[arg(long)]
        take_over: bool,
    },
    /// List the sites with their current versions, aliases and previews
    List,
    /// List the versions of a site, the newest first
    History {
        /// Host name of the site
        site: String,
    },
    /// Serve an earlier version of a site again
    Rollback(RollbackArgs),
    /// Remove a site with all its versions, one earlier version, a file, an alias or a preview; the protection and the users of the host stay
    Rm {
        /// Host name of the site, the alias or the preview
        site: String,
        /// Number of the version whose files are removed [default: the whole site]
        version: Option<u64>,
        /// Remove only this file, or this directory if it ends with `/`, from all versions and previews
        #[arg(long, value_name = "PATH", conflicts_with = "version")]
        file: Option<String>,
        /// Remove only the preview that was deployed with this name
        #[arg(long, value_name = "NAME", conflicts_with_all = ["version", "file"])]
        preview: Option<String>,
    },
    /// Take over the sites that lost nodes have left in the backing store
    Adopt {
        /// Host names of the sites [default: all]
        #[arg(value_name = "SITE")]
        sites: Vec<String>,
    },
}

/// The arguments of `pop site rollback`.
#[derive(Debug, Args)]
pub(crate) struct RollbackArgs {
    /// Host name of the site
    site: String,
    /// Number of the version [default: the previous version]
    version: Option<u64>,
    /// Stop serving the files of the current version at once, as every rollback does
    #[arg(long, hide = true)]
    no_fallback: bool,
    /// Keep the password or the signed URLs, as every rollback does
    #[arg(long, hide = true)]
    keep_access: bool,
    /// Fail, because a rollback changes no protection
    #[arg(long, hide = true, conflicts_with = "keep_access")]
    public: bool,
}

impl SiteCommand {
    /// Returns the one site that the command concerns.
    fn site(&self) -> Option<&str> {
        match self {
            Self::Deploy(DeployArgs { site, .. })
            | Self::Rollback(RollbackArgs { site, .. })
            | Self::Promote { site, .. }
            | Self::Alias { site, .. }
            | Self::History { site }
            | Self::Rm { site, .. } => Some(site),
            Self::List | Self::Adopt { .. } => None,
        }
    }
}

impl RollbackArgs {
    /// Sends the rollback to the daemon, and waits for it.
    async fn roll_back(self, client: &Client, output: Output) -> Result<SiteChange, Error> {
        let Self { site, version, no_fallback, keep_access, public } = self;
        let keep_access = (keep_access || public).then_some(keep_access);
        let params = SiteRollbackParams { site, version, no_fallback, keep_access };
        finish(client.site_rollback(params).await?, output).await
    }
}

/// Runs a subcommand of `pop site`.
pub(crate) async fn run(command: SiteCommand, context: &Context) -> Result<(), Error> {
    let (client, output) = (connect(&context.repo).await?, context.output);
    let name = command.site().map(host_name);
    match command {
        SiteCommand::Deploy(args) => {
            show_deploy(&client, args.deploy(&client, context).await?, output).await?
        }
        SiteCommand::Promote { site, preview, no_fallback } => {
            let mut params = SitePromoteParams::new(site, preview);
            params.no_fallback = Some(no_fallback);
            show_deploy(&client, finish(client.site_promote(params).await?, output).await?, output).await?;
        }
        SiteCommand::Alias { site, alias, take_over } => {
            let mut params = SiteAliasParams::new(site, alias);
            params.take_over = take_over.then_some(true);
            let added = client.site_alias(params).await?;
            output.show(&added, |added| format!("{} redirects to {}", added.alias, added.site));
            added.warnings.iter().filter(|_| !output.json).for_each(|warning| print_warning(warning, output));
            warn_of_missing(&added.missing, output);
            note_after_deploy(&client, &added.alias, output).await;
        }
        SiteCommand::Rollback(args) => {
            show_change(&client, &args.roll_back(&client, output).await?, output).await
        }
        SiteCommand::List => show_versions(&client, &client.site_list(NoParams {}).await?, output).await,
        SiteCommand::History { site } => {
            show_versions(&client, &client.site_history(SiteParams { site }).await?, output).await;
        }
        SiteCommand::Adopt { sites } => {
            let params = SiteAdoptParams { sites };
            let changes = finish(client.site_adopt(params).await?, output).await?;
            let line = |change: &SiteChange| {
                format!("adopted {} with version {}", change.current.site, change.current.version)
            };
            output.show(&changes, |changes| changes.iter().map(line).collect::<Vec<_>>().join("\n"));
            for change in &changes {
                show_warnings(&client, change, output).await;
            }
        }
        SiteCommand::Rm { site, file: Some(file), .. } => {
            let removal = client.site_rm_file(SiteFileParams::new(site, file)).await?;
            show_file_removal(&finish(removal, output).await?, output);
        }
        SiteCommand::Rm { site, version: Some(version), file: None, .. } => {
            let change = client.site_rm_version(SiteVersionParams::new(site, version)).await?;
            output.show(&change, |change| format!("removed version {version} of {}", change.current.site));
            show_warnings(&client, &change, output).await;
        }
        SiteCommand::Rm { site, version: None, file: None, preview } => {
            let site = match preview {
                Some(name) => find_preview(&client, &site, &name).await?,
                None => site,
            };
            let removed = client.site_rm(SiteParams { site }).await?;
            output.show(&removed, |removed| format!("removed {}", removed.site));
            warn_of_missing(&removed.missing, output);
            note_remains(&client, &removed.site, context).await;
        }
    }
    warn_if_hidden(&client, name.as_deref(), context).await;
    Ok(())
}

/// Says what stays of a name after the removal of its site, or of it as an alias.
async fn note_remains(client: &Client, name: &str, context: &Context) {
    // The removal is done, so a failed call is no error.
    let Ok(Some(host)) = Hosts::of(client, context).find(name).await else { return };
    let owner = &host.host;
    if owner == name {
        host::notes::note_kept(&host, context);
    } else if host.aliases.iter().any(|alias| alias == name) {
        let warning = format!(
            "a zone of {owner} still has the alias {name}; `pop zone add {owner} --unset alias` with its --path ends that"
        );
        print_warning(&crate::errors::commands_with_repo(&warning, &context.repo), context.output);
    }
}

/// Warns if a zone hides the site with this name, or any site without one.
async fn warn_if_hidden(client: &Client, name: Option<&str>, context: &Context) {
    // The command is done, so a failed call is no error.
    if let Some(name) = name {
        // The findings below cover all hosts, which takes a second for thousands of them.
        let Ok(Some(host)) = Hosts::of(client, context).find(name).await else { return };
        if !host.routes.iter().any(|route| route.path == "/" && route.zone.is_some()) {
            return;
        }
    }
    let mut findings = client.config_warnings(NoParams {}).await.unwrap_or_default();
    findings.retain(|found| name.is_none_or(|name| found.message.split([' ', ',']).any(|word| word == name)));
    crate::reload::print_findings(findings, |check| check == "sites", context);
}

/// Deploys a folder like `site deploy`. The site keeps its protection. Prints no result.
pub(crate) async fn deploy_folder(
    site: &str,
    folder: &Path,
    options: &pop_rpc::ZoneEdit,
    client: &Client,
    context: &Context,
) -> Result<SiteChange, Error> {
    DeployArgs::new(site.to_owned(), folder.to_owned(), options).deploy(client, context).await
}

/// Returns the host name of a preview. Fails for a site that only has the name of one.
async fn find_preview(client: &Client, site: &str, name: &str) -> Result<String, Error> {
    let host = pop_node::preview_host(site, name).map_err(|error| error.0)?;
    let entries = client.site_list(NoParams {}).await?;
    if entries.iter().any(|listed| listed.entry.site == host && listed.preview_of.is_some()) {
        return Ok(host);
    }
    Err(Error::new(ErrorCode::NotFound, format!("there is no preview {host}"))
        .with_hint("`pop site list` shows the previews"))
}

/// Prints the result of a deploy, with the state of its certificate and the end of a preview.
async fn show_deploy(client: &Client, change: SiteChange, output: Output) -> Result<(), Error> {
    show_change(client, &change, output).await;
    note_after_deploy(client, &change.current.site, output).await;
    if change.current.site.contains(".preview.") {
        let entries = client.site_list(NoParams {}).await?;
        entries
            .iter()
            .filter(|listed| listed.entry.site == change.current.site)
            .flat_map(notes)
            .for_each(|note| output.note(&note));
    }
    Ok(())
}

/// Returns who can read the host of a version.
fn access_label(details: &ListedSite) -> Option<String> {
    let words: Vec<_> = details
        .access
        .map(SiteAccess::label)
        .into_iter()
        .chain(details.restricted.map(|_| "restricted"))
        .collect();
    (!words.is_empty()).then(|| words.join(", "))
}

/// Returns a line for each alias of a site, or for the end of a preview.
fn notes(details: &ListedSite) -> Vec<String> {
    let host = &details.entry.site;
    let mut notes: Vec<_> =
        details.aliases.iter().flatten().map(|alias| format!("{alias} redirects to {host}")).collect();
    if let (Some(site), Some(expires)) = (&details.preview_of, details.expires_s) {
        let name = host.split('.').next().unwrap_or(host);
        let left = format_span(expires.saturating_add(30).saturating_sub(unix_seconds()));
        let left = left.as_deref().unwrap_or("less than a minute");
        notes.push(format!("{host} expires in {left}; `pop site promote {site} {name}` makes it current"));
    }
    notes
}

/// Prints the result of a deploy or a rollback, and its warnings.
async fn show_change(client: &Client, change: &SiteChange, output: Output) {
    let current = &change.current;
    // The change is done, so it is printed even if this call fails.
    let versions = client.site_history(SiteParams { site: current.site.clone() }).await.unwrap_or_default();
    let access = versions.iter().find(|listed| listed.entry.version == current.version);
    let access = access.and_then(access_label);
    output.show(change, |change| {
        let state = if change.changed { "" } else { ", unchanged" };
        let mut rows = vec![
            ("site", current.url.clone().unwrap_or_else(|| current.site.clone())),
            ("version", format!("{}{state}", format_version(current))),
            ("root", current.root.to_string()),
            ("size", current.size.to_string()),
        ];
        rows.extend(change.update.as_ref().map(|SiteUpdate { size, whole_size }| {
            ("update", format!("returning visitors with Chrome or Edge load {size} instead of {whole_size}"))
        }));
        rows.extend(access.map(|access| ("access", access)));
        rows.extend((!change.confirmed.is_empty()).then(|| ("also on", change.confirmed.join(", "))));
        fields(&rows)
    });
    show_warnings(client, change, output).await;
}

/// Prints what the owner should know about a change.
async fn show_warnings(client: &Client, change: &SiteChange, output: Output) {
    if !output.json {
        change.warnings.iter().for_each(|warning| print_warning(warning, output));
    }
    warn_of_missing(&change.missing, output);
    if change.current.url.is_none() {
        warn_unless_member_serves(client, output).await;
    }
}

/// Warns that this node has no gateway, unless a member of its cluster has one.
async fn warn_unless_member_serves(client: &Client, output: Output) {
    let cluster = client.cluster(NoParams {}).await.unwrap_or_default();
    let members = cluster.roster.filter(|_| cluster.removed.is_none()).unwrap_or_default();
    if !members.iter().any(|member| member.gateway) {
        print_warning(NO_GATEWAY, output);
    }
}

/// Prints the versions from which a file was removed, and where its bytes remain.
fn show_file_removal(removal: &SiteFileRemoval, output: Output) {
    output.show(removal, |removal| {
        let line = |own: &SiteVersionName| {
            format!("removed {} from version {} of {}", removal.file, own.version, own.site)
        };
        let lines: Vec<_> = removal.rewritten.iter().map(line).collect();
        lines.join("\n")
    });
    removal.warnings.iter().filter(|_| !output.json).for_each(|warning| print_warning(warning, output));
    warn_of_missing(&removal.missing, output);
}

/// Prints versions as a table.
async fn show_versions(client: &Client, entries: &[ListedSite], output: Output) {
    let has_counts = entries.iter().any(|entry| entry.counts.is_some());
    let counted = ["requests", "hits", "saved"].into_iter().filter(|_| has_counts);
    let names: Vec<_> = ["site", "version", "deployed", "size", "stored", "root"]
        .into_iter()
        .chain(counted)
        .chain(["access"])
        .collect();
    let row = |listed: &ListedSite| {
        let entry = &listed.entry;
        let counts = listed
            .counts
            .into_iter()
            .flat_map(|own| [own.requests.to_string(), own.hits.to_string(), own.saved.to_string()]);
        let (age, stored) =
            (format_age(entry.time_s, unix_seconds()), if entry.stored { "yes" } else { "no" });
        let (root, size) = (entry.root.to_string(), entry.size.to_string());
        [entry.site.clone(), format_version(entry), age, size, stored.to_owned(), root]
            .into_iter()
            .chain(counts)
            .chain([access_label(listed).unwrap_or_default()])
            .collect()
    };
    output.show(&entries, |entries| match entries {
        [] => "no sites; `pop site deploy HOST DIRECTORY` creates one".to_owned(),
        entries => {
            let table = table_with_certificates(
                &names,
                entries.iter().map(|entry| (row(entry), entry.certificate.as_ref())),
            );
            entries.iter().flat_map(notes).fold(table, |text, note| format!("{}\n{note}", text.trim_end()))
        }
    });
    if entries.iter().any(|listed| listed.entry.url.is_none()) {
        warn_unless_member_serves(client, output).await;
    }
}

/// Formats the number of a version, with that of the version to which it has rolled back.
fn format_version(entry: &SiteEntry) -> String {
    let rollback = entry.rollback_to.map(|version| format!(" (rollback to {version})"));
    format!("{}{}", entry.version, rollback.unwrap_or_default())
}

/// Names the members that lack a change.
fn warn_of_missing(missing: &[String], output: Output) {
    if let Some(warning) = unconfirmed_warning(missing) {
        print_warning(&warning, output);
    }
}
