//! The files beside the folder of private content that tell a lost folder from one that was never needed.
//!
//! `private.created` exists while the folder should. A start that misses the folder renames it to `private.lost`, so that
//! new private content does not hide the loss.

use std::fs;
use std::path::{Path, PathBuf};

use pop_config::repo::write_private_file;

const CREATED: &str = "created";
const LOST: &str = "lost";

/// Returns the file that proves the loss of the private store in `folder`, until the owner deletes it. Blocks the thread.
pub fn find_private_loss(folder: &Path) -> Option<PathBuf> {
    let lost = folder.with_extension(LOST);
    if lost.exists() {
        return Some(lost);
    }
    is_missing(folder).then(|| folder.with_extension(CREATED))
}

/// Records that `folder` has a store. After an error, the next start tries again.
pub(super) fn record_store(folder: &Path) {
    let path = folder.with_extension(CREATED);
    if !path.exists()
        && let Err(error) = write_private_file(&path, b"This repo has a folder for private content.\n")
    {
        tracing::warn!(path = %path.display(), %error, "cannot record that the repo has private content");
    }
}

/// Records a loss if the store in `folder` is missing.
pub(super) fn record_loss(folder: &Path) {
    if is_missing(folder)
        && let Err(error) = fs::rename(folder.with_extension(CREATED), folder.with_extension(LOST))
    {
        tracing::warn!(path = %folder.display(), %error, "cannot record the loss of private content");
    }
}

/// Returns whether a store was created, and both of its parts are gone. The store itself reports the loss of one.
fn is_missing(folder: &Path) -> bool {
    let is_gone = |part: &str| matches!(folder.join(part).try_exists(), Ok(false));
    folder.with_extension(CREATED).exists() && is_gone("state") && is_gone("blocks")
}
