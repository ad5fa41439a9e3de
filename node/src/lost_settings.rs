//! A `config.toml` that has vanished or is empty, as a warning and as a finding of `pop doctor`.
//!
//! Both are valid, and give the node the default settings. A node in another program often has no such file.

use std::path::Path;

use pop_content::internal::StoreMarker;
use pop_rpc::{CheckStatus, Finding};

/// The name of the file with the settings.
const FILE: &str = "config.toml";

/// Records a loss if `config.toml` is missing in a repo that had it. A command calls this before it creates the file, which
/// would hide the loss. Blocks the thread.
pub fn record_lost_settings(repo: &Path) {
    StoreMarker::of_settings(&repo.join(FILE)).record_loss();
}

/// Records whether the repo has the file, and logs a loss. Blocks the thread.
pub(crate) fn record_and_log(repo: &Path) {
    let path = repo.join(FILE);
    let marker = StoreMarker::of_settings(&path);
    marker.record_loss();
    if path.exists() {
        marker.record_store();
    }
    if let Some(finding) = find_loss(repo) {
        tracing::warn!(next = finding.next_step, "{}", finding.message);
    }
}

/// Returns a warning if the file was lost or is empty. Blocks the thread.
pub(crate) fn find_loss(repo: &Path) -> Option<Finding> {
    let path = repo.join(FILE);
    let warning = |what: &str, next_step: String| Finding {
        check: "config".to_owned(),
        status: CheckStatus::Warning,
        message: format!("{} {what}", path.display()),
        next_step: Some(next_step),
    };
    if let Some(proof) = StoreMarker::of_settings(&path).find_loss() {
        let step =
            format!("restore it from a backup, or set the settings again; then delete {}", proof.display());
        return Some(warning("was lost, with its settings and zones", step));
    }
    // A crash of a file system can leave an empty file.
    let is_empty = path.metadata().is_ok_and(|found| found.is_file() && found.len() == 0);
    let step = "if it had settings, restore it from a backup; otherwise, write a comment into it";
    is_empty.then(|| warning("is empty", step.to_owned()))
}
