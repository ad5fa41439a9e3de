//! `backup` and `restore`: copies the keys, payments and settings of a node to another machine or time.

use std::path::{Path, PathBuf};

use clap::Args;
use pop_node::backup::{RestoreError, RestoredRepo, restore_repo};
use pop_node::config::{self, Config, SETTINGS};
use pop_rpc::{BackupContentParams, BackupParams, ContentBackup, Error, ErrorCode};
use pop_text::Passphrase;
use serde::Serialize;

use crate::cli::Context;
use crate::client::{connect, finish};
use crate::config::write_error;
use crate::input::{read_passphrase, read_text};
use crate::output::fields;
use crate::paths::command_for;
use crate::wallet::write_private_file;

/// Maximum size of a backup. The node never creates a larger one.
const MAX_BACKUP: u64 = 128 << 20;
/// Maximum number of roots that are listed as text. `--json` lists all.
const MAX_LISTED: usize = 20;

/// The arguments of `pop backup` and `pop restore`.
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// Backup file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// File with the passphrase that encrypts the backup, or - for standard input
    #[arg(long, value_name = "FILE")]
    passphrase_file: PathBuf,
    /// Bucket or folder for the pinned content, like s3://BUCKET/PREFIX
    #[arg(long, value_name = "URL")]
    content: Option<String>,
}

impl BackupArgs {
    /// Returns the URL to which content is backed up. A path becomes absolute, because the node has a different working
    /// directory.
    fn content_url(&self) -> Result<Option<String>, Error> {
        let Some(text) = &self.content else { return Ok(None) };
        if text.contains("://") {
            return Ok(Some(text.clone()));
        }
        let path = std::path::absolute(text).map_err(|error| Error::of(ErrorCode::Usage, &error))?;
        Ok(Some(path.to_string_lossy().into_owned()))
    }
}

/// Runs `pop backup`.
pub(crate) async fn run_backup(args: BackupArgs, context: &Context) -> Result<(), Error> {
    /// The result of `pop backup`.
    #[derive(Serialize)]
    struct WrittenBackup {
        file: String,
        keys: u64,
        pinned: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        content: Option<ContentBackup>,
    }
    let passphrase =
        read_passphrase(&args.passphrase_file, Passphrase::MAX_NEW_FILE).await?.text().to_owned();
    let client = connect(&context.repo).await?;
    let content = match args.content_url()? {
        Some(url) => {
            let copying = client.backup_content(BackupContentParams { url }).await?;
            Some(finish(copying, context.output).await?)
        }
        None => None,
    };
    let backup = client.backup(BackupParams { passphrase }).await?;
    let file = write_private_file(&args.file, &backup.backup)?.to_string_lossy().into_owned();
    let written = WrittenBackup { file, keys: backup.keys, pinned: backup.pinned, content };
    context.output.show(&written, |written| {
        let WrittenBackup { file, keys, pinned, content } = written;
        let (pinned, note) = match content {
            None => (format!("{pinned}, only their CIDs"), "content is not included; "),
            Some(ContentBackup { url, roots, incomplete: 0 }) => {
                (format!("{roots}, with content in {url}"), "")
            }
            Some(ContentBackup { url, roots, incomplete }) => {
                (format!("{roots}, with content in {url}; {incomplete} others lack blocks"), "")
            }
        };
        format!(
            "wrote {file}\n{}\n{note}keep the passphrase separate from the file",
            fields(&[
                ("wallet keys", keys.to_string()),
                ("pinned roots", pinned),
                ("also", "all payments, the identity of the node, and its settings".to_owned()),
            ])
        )
    });
    Ok(())
}

/// Runs `pop restore`.
pub(crate) async fn run_restore(args: BackupArgs, context: &Context) -> Result<(), Error> {
    let passphrase = read_passphrase(&args.passphrase_file, Passphrase::MAX_FILE).await?;
    let backup = read_text(&args.file, MAX_BACKUP).await?;
    let content = args.content_url()?;
    if let Some(url) = &content {
        check_url(url)?;
    }
    let repo = context.repo.clone();
    let is_wrong = |error: &RestoreError| matches!(error, RestoreError::Encryption(_));
    let restore = move || passphrase.unlock(|passphrase| restore_repo(&repo, &backup, passphrase), is_wrong);
    let restored = tokio::task::spawn_blocking(restore).await;
    let restored = restored
        .map_err(|error| Error::of(ErrorCode::Internal, &error))?
        .map_err(|error| restore_error(&error, &args.file))?;
    let settings = context.repo.join("config.toml");
    if let Some(url) = &content {
        config::set_in_file(&settings, "backing_store", url).map_err(|error| write_error(&error))?;
    }
    context.output.show(&restored, |restored| restored_text(restored, &context.repo));
    Ok(())
}

/// Checks the URL for backed up content before anything is written.
fn check_url(url: &str) -> Result<(), Error> {
    let setting = SETTINGS.iter().find(|setting| setting.key == "backing_store");
    setting.map_or(Ok(()), |setting| setting.check(url)).map_err(|why| Error::new(ErrorCode::Usage, why))
}

/// Converts an error from restoring a backup.
fn restore_error(error: &RestoreError, file: &Path) -> Error {
    let (code, hint) = match error {
        RestoreError::Exists(_) => (ErrorCode::Refused, "choose another directory with --repo"),
        RestoreError::Encryption(_) | RestoreError::Format => {
            return Error::new(ErrorCode::BadInput, format!("{}: {error}", file.display()))
                .with_hint("use an unchanged file from `pop backup`, and its passphrase");
        }
        _ => (ErrorCode::Storage, "check the disk, and run the command again"),
    };
    Error::of(code, error).with_hint(hint)
}

/// Formats the result of `restore`.
fn restored_text(restored: &RestoredRepo, repo: &Path) -> String {
    let mut text = fields(&[
        ("repo", restored.repo.display().to_string()),
        ("keys", restored.keys.to_string()),
        ("pinned", format!("{} roots", restored.pinned.len())),
    ]);
    text.push_str(
        "\nstop the old node for ever before you start this one: both have the same identity and keys",
    );
    let config = Config::load(repo, &[]).ok();
    if let Some(url) = config.and_then(|config| config.backing_store) {
        text.push_str(&format!("\nwhen it starts, it gets the pinned content from {url}"));
        return text;
    }
    if !restored.pinned.is_empty() {
        text.push_str("\nonce it runs, retrieve the pinned content again:");
    }
    let pop = command_for(repo);
    for root in restored.pinned.iter().take(MAX_LISTED) {
        text.push_str(&format!("\n  {pop} get --keep-only {root} && {pop} pin {root}"));
    }
    if restored.pinned.len() > MAX_LISTED {
        text.push_str("\n  … (--json lists all)");
    }
    text
}
