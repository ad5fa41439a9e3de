//! The state in which the folder of a name was last published.
//!
//! A container repeats its command at each start. That must not undo a rollback, or bring a removed file back.

use std::fs;
use std::io;
use std::path::Path;

use pop_platform::internal::write_private_file;

use crate::blocking::run_blocking;

/// The folder of the repo with a fingerprint for each name.
const FOLDER: &str = "served";

/// The names, sizes and times of the files of a folder.
pub(super) struct Fingerprint(String);

impl Fingerprint {
    /// Returns `None` for a folder that cannot be read, which its deploy reports.
    pub(super) async fn of(folder: &Path) -> Option<Self> {
        let folder = folder.to_owned();
        let found = run_blocking(move || Ok(pop_node::internal::folder_fingerprint(&folder).ok())).await;
        found.ok().flatten().map(|number| Self(format!("{number:016x}")))
    }

    /// Returns whether it is the one that was last saved for a name.
    pub(super) fn is_saved(&self, repo: &Path, name: &str) -> bool {
        fs::read_to_string(repo.join(FOLDER).join(name)).is_ok_and(|saved| saved == self.0)
    }

    /// Saves it for a name, unless the repo is another user's.
    pub(super) fn save(&self, repo: &Path, name: &str) -> io::Result<()> {
        if !crate::repo_owner::is_own(repo) {
            return Ok(());
        }
        let folder = repo.join(FOLDER);
        fs::create_dir_all(&folder)?;
        write_private_file(&folder.join(name), self.0.as_bytes())
    }
}
