//! The files in a repo that tell a lost store from one that never existed.
//!
//! `store.created` and `private.created` exist while their store should. A start that misses the store renames the file to
//! `….lost`, so that the new, empty store does not hide the loss. Only the names count, so no damage to the bytes matters.
//! `config.created` and `config.lost` do the same for `config.toml`.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use pop_config::repo::write_private_file;

/// The record that a store of content or of settings has existed. All methods block the thread.
#[derive(Debug)]
pub struct StoreMarker {
    store: MarkedStore,
    created: PathBuf,
    lost: PathBuf,
}

/// The place of the store that a marker stands for.
#[derive(Debug)]
enum MarkedStore {
    /// The folder with `state/` and `blocks/`.
    Content(PathBuf),
    /// The file with the settings.
    Settings(PathBuf),
}

impl StoreMarker {
    /// Returns the marker of the main store of a repo.
    pub fn of_main(repo: &Path) -> Self {
        Self {
            store: MarkedStore::Content(repo.to_owned()),
            created: repo.join("store.created"),
            lost: repo.join("store.lost"),
        }
    }

    /// Returns the marker of the private store in `folder`, which is beside that folder.
    pub fn of_private(folder: &Path) -> Self {
        Self {
            store: MarkedStore::Content(folder.to_owned()),
            created: folder.with_extension("created"),
            lost: folder.with_extension("lost"),
        }
    }

    /// Returns the marker of the settings in `file`, which is beside that file.
    pub fn of_settings(file: &Path) -> Self {
        Self {
            store: MarkedStore::Settings(file.to_owned()),
            created: file.with_extension("created"),
            lost: file.with_extension("lost"),
        }
    }

    /// Returns the file that proves the loss of the store, until the owner deletes it.
    pub fn find_loss(&self) -> Option<&Path> {
        if self.lost.exists() {
            return Some(&self.lost);
        }
        self.is_missing().then_some(self.created.as_path())
    }

    /// Records that the store exists. After an error, the next start tries again.
    pub fn record_store(&self) {
        if !self.created.exists()
            && let Err(error) =
                write_private_file(&self.created, b"This file shows that a store was created.\n")
        {
            tracing::warn!(path = %self.created.display(), %error, "cannot record that the repo has a store");
        }
    }

    /// Records a loss if the store is missing. The caller must not have opened the store yet, which creates it.
    pub fn record_loss(&self) {
        if self.is_missing()
            && let Err(error) = fs::rename(&self.created, &self.lost)
        {
            tracing::warn!(path = %self.lost.display(), %error, "cannot record the loss of a store");
        }
    }

    /// Returns whether a store was created, and both of its parts are gone. The store itself reports the loss of one.
    fn is_missing(&self) -> bool {
        let is_absent = match &self.store {
            MarkedStore::Content(folder) => {
                ["state", "blocks"].iter().all(|part| is_gone(&folder.join(part)))
            }
            MarkedStore::Settings(file) => matches!(file.try_exists(), Ok(false)),
        };
        is_absent && self.created.exists()
    }
}

/// Returns whether a folder is missing, or is empty like a mount point or a new disk. An error of the disk proves neither.
fn is_gone(folder: &Path) -> bool {
    match fs::read_dir(folder) {
        Ok(mut entries) => entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "lost+found")),
        // The store refuses a link that leads nowhere, and its disk may be back at the next start.
        Err(error) => error.kind() == ErrorKind::NotFound && !folder.is_symlink(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_lost_only_if_it_was_recorded_and_both_parts_are_gone() {
        for (is_recorded, paths, is_lost) in [
            (false, Vec::new(), false),
            (true, Vec::new(), true),
            (true, vec!["state", "blocks/lost+found"], true),
            (true, vec!["state/blobs"], false),
            (true, vec!["blocks/segs"], false),
        ] {
            let repo = tempfile::tempdir().unwrap();
            let marker = StoreMarker::of_main(repo.path());
            if is_recorded {
                marker.record_store();
            }
            for path in &paths {
                fs::create_dir_all(repo.path().join(path)).unwrap();
            }
            assert_eq!(marker.find_loss().is_some(), is_lost, "{paths:?}");
            marker.record_loss();
            fs::create_dir_all(repo.path().join("blocks/segs")).unwrap();
            marker.record_store();
            assert_eq!(marker.find_loss().is_some(), is_lost, "{paths:?} with a new store");
        }
    }
}
