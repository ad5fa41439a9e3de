//! `site`: deploys websites under host names, and manages their versions.

use std::path::PathBuf;

use clap::Subcommand;
use pop_rpc::{Error, NoParams, SiteChange, SiteDeployParams, SiteEntry, SiteParams, SiteRollbackParams};
use pop_rpc::{Extended, SiteAdoptParams, SiteDeployOptions, SiteDetails, SiteVersionParams};

use crate::certificate::{note_after_deploy, table_with_certificates};
use crate::client::{connect, finish};
use crate::content::format_age;
use crate::context::Context;
use crate::errors;
use crate::output::{Output, fields, print_warning, unix_seconds};
use crate::shared_dir::SharedDir;

/// The note for a node that has sites, but cannot serve them.
const NO_GATEWAY: &str = "this node has no gateway, so it serves no site: run `pop config set gateway_listen \
                          127.0.0.1:8080`, or 0.0.0.0:8080 for other machines, and then `pop restart`";

/// The subcommands of `pop site`.
#[derive(Debug, Subcommand)]
pub(crate) enum SiteCommand {
    /// Publish a directory as the new version of a site
    Deploy {
        /// Host name of the site, like www.example.org
        site: String,
        /// Directory with the files; hidden ones are left out, except .well-known
        directory: PathBuf,
        /// Stop serving the scripts and styles of the previous version at once, not after a day
        #[arg(long)]
        no_fallback: bool,
        /// Answer only the URLs that `pop zone sign` makes, also after later deploys
        #[arg(long)]
        signed: bool,
        /// Make a site with signed URLs public
        #[arg(long, conflicts_with = "signed")]
        no_signed: bool,
    },
    /// List the sites with their current versions
    List,
    /// List the versions of a site, the newest first
    History {
        /// Host name of the site
        site: String,
    },
    /// Serve an earlier version of a site again
    Rollback {
        /// Host name of the site
        site: String,
        /// Number of the version [default: the previous one]
        version: Option<u64>,
        /// Stop serving the scripts and styles of the current version at once, not after a day
        #[arg(long)]
        no_fallback: bool,
    },
    /// Remove a site with all its versions, or one earlier version
    Rm {
        /// Host name of the site
        site: String,
        /// Number of the version whose files are removed [default: the whole site]
        version: Option<u64>,
    },
    /// Take over the sites that lost nodes have left in the backing store
    Adopt {
        /// Host names of the sites [default: all]
        #[arg(value_name = "SITE")]
        sites: Vec<String>,
    },
}

/// Runs a subcommand of `pop site`.
pub(crate) async fn run(command: SiteCommand, context: &Context) -> Result<(), Error> {
    let (client, output) = (connect(&context.repo).await?, context.output);
    match command {
        SiteCommand::Deploy { site, directory, no_fallback, signed, no_signed } => {
            let mut options = SiteDeployOptions::default();
            options.signed = (signed || no_signed).then_some(signed);
            if signed {
                // This also fails for a daemon that would ignore the option.
                crate::zone::sign::key_file(context).await?;
            }
            let mut path =
                directory.canonicalize().map_err(|error| errors::file_error(&directory, &error))?;
            let shared_dir = SharedDir::create_if_needed(&client, &context.repo)?;
            if let Some(shared_dir) = &shared_dir {
                path = shared_dir.copy_in(vec![path]).await?.remove(0);
            }
            let deploy =
                client.site_deploy_with(SiteDeployParams { site, path, no_fallback }, options).await?;
            let change = finish(deploy, output).await?;
            show_change(&change, output);
            note_after_deploy(&client, &change.current.site, output).await;
        }
        SiteCommand::Rollback { site, version, no_fallback } => {
            let rollback = client.site_rollback(SiteRollbackParams { site, version, no_fallback }).await?;
            show_change(&finish(rollback, output).await?, output);
        }
        SiteCommand::List => show_versions(&client.site_list_with(NoParams {}).await?, output),
        SiteCommand::History { site } => {
            let versions = client.site_history(SiteParams { site }).await?;
            show_versions(&versions.into_iter().map(Extended::from).collect::<Vec<_>>(), output);
        }
        SiteCommand::Adopt { sites } => {
            let mut params = SiteAdoptParams::default();
            params.sites = sites;
            let changes = finish(client.site_adopt(params).await?, output).await?;
            let line = |change: &SiteChange| {
                format!("adopted {} with version {}", change.current.site, change.current.version)
            };
            output.show(&changes, |changes| changes.iter().map(line).collect::<Vec<_>>().join("\n"));
            changes.iter().for_each(|change| show_warnings(change, output));
        }
        SiteCommand::Rm { site, version: Some(version) } => {
            let change = client.site_rm_version(SiteVersionParams::new(site, version)).await?;
            output.show(&change, |change| format!("removed version {version} of {}", change.current.site));
            show_warnings(&change, output);
        }
        SiteCommand::Rm { site, version: None } => {
            let removed = client.site_rm(SiteParams { site }).await?;
            output.show(&removed, |removed| format!("removed {}", removed.site));
            warn_of_missing(&removed.missing, output);
        }
    }
    crate::reload::warn_of_no_effect(&client, |check| check == "sites", context).await;
    Ok(())
}

/// Prints the result of a deploy or a rollback, and its warnings.
fn show_change(change: &SiteChange, output: Output) {
    let current = &change.current;
    output.show(change, |change| {
        let state = if change.changed { "" } else { ", unchanged" };
        let mut rows = vec![
            ("site", current.url.clone().unwrap_or_else(|| current.site.clone())),
            ("version", format!("{}{state}", format_version(current))),
            ("root", current.root.to_string()),
            ("size", current.size.to_string()),
        ];
        rows.extend((!change.confirmed.is_empty()).then(|| ("also on", change.confirmed.join(", "))));
        fields(&rows)
    });
    show_warnings(change, output);
}

/// Prints what the owner should know about a change.
fn show_warnings(change: &SiteChange, output: Output) {
    if !output.json {
        change.warnings.iter().for_each(|warning| print_warning(warning, output));
    }
    warn_of_missing(&change.missing, output);
    if change.current.url.is_none() {
        print_warning(NO_GATEWAY, output);
    }
}

/// Prints versions as a table.
fn show_versions(entries: &[Extended<SiteEntry, SiteDetails>], output: Output) {
    let row = |entry: &SiteEntry| {
        let (age, stored) =
            (format_age(entry.time_s, unix_seconds()), if entry.stored { "yes" } else { "no" });
        let (root, size) = (entry.root.to_string(), entry.size.to_string());
        vec![entry.site.clone(), format_version(entry), age, size, stored.to_owned(), root]
    };
    output.show(&entries, |entries| match entries {
        [] => "no sites; `pop site deploy HOST DIRECTORY` creates one".to_owned(),
        entries => table_with_certificates(
            &["site", "version", "deployed", "size", "stored", "root"],
            entries.iter().map(|entry| (row(&entry.params), entry.options.certificate.as_ref())),
        ),
    });
    if entries.iter().any(|entry| entry.params.url.is_none()) {
        print_warning(NO_GATEWAY, output);
    }
}

/// Formats the number of a version, with that of the version to which it has rolled back.
fn format_version(entry: &SiteEntry) -> String {
    let rollback = entry.rollback_to.map(|version| format!(" (rollback to {version})"));
    format!("{}{}", entry.version, rollback.unwrap_or_default())
}

/// Names the members that lack a change.
fn warn_of_missing(missing: &[String], output: Output) {
    if !missing.is_empty() {
        let warning =
            format!("not confirmed by {}; the change follows as soon as possible", missing.join(", "));
        print_warning(&warning, output);
    }
}
