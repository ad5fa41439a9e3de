//! The options of `site deploy`.

use std::path::PathBuf;

use clap::Args;
use pop_rpc::{Client, Error, SiteChange, SiteDeployOptions, SiteDeployParams, ZoneEdit};
use pop_units::HumanDuration;

use crate::client::finish;
use crate::context::Context;
use crate::errors;
use crate::host::{Hosts, notes};
use crate::input::{read_password, read_text};
use crate::last_folder::{self, Fingerprint};
use crate::shared_dir::SharedDir;

/// The name of Netlify's file with settings.
const NETLIFY_TOML: &str = "netlify.toml";
/// The maximum size of that file.
const MAX_NETLIFY_TOML: u64 = 2 << 20;

/// The arguments of `pop site deploy`.
#[derive(Debug, Default, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct DeployArgs {
    /// Host name of the site, like www.example.org
    pub(super) site: String,
    /// Directory with the files, or a tar or zip archive of it; hidden files are skipped, except .well-known
    directory: PathBuf,
    /// Publish the files at NAME.preview.SITE instead, hidden from search engines
    #[arg(long, value_name = "NAME")]
    preview: Option<String>,
    /// Remove the preview after this time [default: 7d]
    #[arg(long, value_name = "DURATION", requires = "preview")]
    expires: Option<HumanDuration>,
    /// Read redirects and headers from this file [default: netlify.toml in the directory]
    #[arg(long, value_name = "FILE")]
    netlify_toml: Option<PathBuf>,
    /// Fail if a rule would not apply, as every deploy does
    #[arg(long, hide = true)]
    strict: bool,
    /// Deploy without the redirects and headers that cannot apply, instead of failing
    #[arg(long, conflicts_with = "strict")]
    skip_invalid: bool,
    /// Has no effect: every deploy stops for private keys and the parts of a server
    #[arg(long, hide = true)]
    skip_private_files: bool,
    /// Stop serving anything of earlier versions at once; otherwise their scripts, styles and fonts stay for a day
    #[arg(long)]
    no_fallback: bool,
    /// Ask all visitors of the host or the preview for the password in this file, also after later deploys
    #[arg(long, value_name = "FILE", conflicts_with_all = ["signed", "no_signed", "no_password"])]
    password_file: Option<PathBuf>,
    /// Serve only URLs signed with `pop zone sign`, also after later deploys
    #[arg(long)]
    signed: bool,
    /// Admit only the users from `pop access user add`, also after later deploys
    #[arg(long, conflicts_with = "preview")]
    login: bool,
    /// Stop asking for the password of /*; previews keep it
    #[arg(long, conflicts_with = "signed")]
    no_password: bool,
    /// Stop requiring signed URLs for /*; previews keep them
    #[arg(long, conflicts_with = "signed")]
    no_signed: bool,
    /// Take the name from the wildcard of another member
    #[arg(long, conflicts_with = "preview", hide_short_help = true)]
    take_over: bool,
    /// Whether the caller is `serve`, which follows the certificate itself.
    #[arg(skip)]
    is_for_serve: bool,
}

impl DeployArgs {
    /// Returns the arguments of a deploy for `serve`.
    pub(super) fn new(site: String, directory: PathBuf, options: &ZoneEdit) -> Self {
        let ZoneEdit { login, take_over, .. } = *options;
        Self { site, directory, login, take_over, is_for_serve: true, ..Self::default() }
    }

    /// Sends the deploy to the daemon, and waits for it.
    pub(super) async fn deploy(self, client: &Client, context: &Context) -> Result<SiteChange, Error> {
        let Self { site, directory, no_fallback, signed, no_signed, no_password, .. } = self;
        let mut options = SiteDeployOptions {
            preview: self.preview,
            expires: self.expires,
            strict: self.strict.then_some(true),
            skip_invalid: self.skip_invalid.then_some(true),
            skip_certificate: self.is_for_serve.then_some(true),
            skip_private_files: self.skip_private_files.then_some(true),
            login: self.login.then_some(true),
            take_over: self.take_over.then_some(true),
            signed: (signed || no_signed || no_password).then_some(signed),
            ..SiteDeployOptions::default()
        };
        if signed {
            crate::signing_key::find_file(context).await?;
        }
        if let Some(file) = &self.password_file {
            options.password = Some(read_password(file).await?);
        }
        let mut path = directory.canonicalize().map_err(|error| errors::file_error(&directory, &error))?;
        if let Some(file) = &self.netlify_toml {
            options.netlify_toml = Some(read_text(file, MAX_NETLIFY_TOML).await?);
        } else if !path.join(NETLIFY_TOML).exists() && path.with_file_name(NETLIFY_TOML).exists() {
            context.output.note(
                "the netlify.toml next to the directory is not read; --netlify-toml FILE applies its rules",
            );
        }
        let is_recorded = !self.is_for_serve && last_folder::is_used(&context.repo);
        let fingerprint = if is_recorded { Fingerprint::of(&path).await } else { None };
        let shared_dir = SharedDir::create_if_needed(client, &context.repo)?;
        if let Some(shared_dir) = &shared_dir {
            path = shared_dir.copy_in(vec![path]).await?.remove(0);
        }
        if no_signed != no_password {
            check_named(&Hosts::of(client, context), &site, options.preview.as_deref(), no_signed).await?;
        }
        let running = client.site_deploy(SiteDeployParams { site, path, no_fallback, options }).await?;
        let change = finish(running, context.output).await?;
        if let Some(fingerprint) = fingerprint {
            // This fails for a name that `serve` has not published.
            let _ = fingerprint.add(&context.repo, &change.current.site);
        }
        // The deploy is done, so a failed call is no error.
        if self.login
            && !self.is_for_serve
            && let Ok(Some(host)) = Hosts::of(client, context).find(&change.current.site).await
        {
            notes::note_first_user(&host, context);
        }
        Ok(change)
    }
}

/// Fails if `--no-signed` would end the password of a site or a preview, or else `--no-password` its signed URLs.
async fn check_named(
    hosts: &Hosts<'_>,
    site: &str,
    preview: Option<&str>,
    is_no_signed: bool,
) -> Result<(), Error> {
    let host = hosts.find(site).await?.filter(|host| !host.closed).unwrap_or_default();
    let (site, entries) = match preview {
        Some(preview) => {
            let name = pop_node::preview_host(site, preview)?;
            let own = host.previews.into_iter().find(|listed| listed.host == name && !listed.closed);
            (name, own.map(|listed| listed.access).unwrap_or_default())
        }
        None => (site.to_owned(), host.access.into_iter().map(|listed| listed.entry).collect()),
    };
    let mut entries = entries.iter().filter(|entry| entry.path == "/*");
    if !entries.any(|entry| if is_no_signed { entry.password.is_some() } else { entry.signed }) {
        return Ok(());
    }
    let (what, flag) =
        if is_no_signed { ("password", "--no-password") } else { ("signed URLs", "--no-signed") };
    let message = format!("{site} would lose its {what}, which the command does not name");
    Err(Error::new(pop_rpc::ErrorCode::Refused, message)
        .with_hint(format!("if that is intended, add {flag}")))
}
