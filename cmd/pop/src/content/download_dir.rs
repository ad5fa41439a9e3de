//! The hidden folder in which a temporary node keeps what has arrived.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use pop_rpc::Error;
use pop_rpc::socket::is_locked;

use crate::output::Output;
use crate::{errors, paths};

const PREFIX: &str = ".pop-get-";

/// The folder for the blocks of a download, on the file system of its output.
pub(super) struct DownloadDir {
    pub(super) path: PathBuf,
    /// Whether no earlier command has used it.
    pub(super) is_new: bool,
}

impl DownloadDir {
    /// Finds the folder of an earlier command for the content `name`, or else one with the file `marker`, or creates one.
    pub(super) fn open(output: Option<&Path>, name: &str, marker: Option<&str>) -> Result<Self, Error> {
        let is_chosen = output.and_then(Path::file_name).is_some();
        let output = paths::to_absolute(output.unwrap_or(Path::new(".")))?;
        let parent = output.parent().filter(|_| !output.is_dir()).unwrap_or(&output);
        let path = parent.join(format!("{PREFIX}{name}"));
        // The earlier command may have created the output, beside its folder.
        let mut idle =
            parent.ancestors().take(if is_chosen && output.is_dir() { 2 } else { 1 }).flat_map(find_idle);
        if !path.exists()
            && let Some(marker) = marker
            && let Some(path) = idle.find(|dir| dir.join(marker).exists())
        {
            return Ok(Self { path, is_new: false });
        }
        match DirBuilder::new().mode(0o700).create(&path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                Err(errors::file_error(parent, &error))
            }
            Err(error) if !is_own(&path) => Err(errors::file_error(&path, &error)),
            created => Ok(Self { path, is_new: created.is_ok() }),
        }
        .map_err(|error| error.with_hint("choose another path with -o"))
    }

    /// Names the folders beside this one that other commands have left.
    pub(super) fn note_others(&self, output: Output) {
        for other in self.path.parent().into_iter().flat_map(find_idle).filter(|other| *other != self.path) {
            let other = paths::to_display(&other);
            output.note(&format!("{other} has another unfinished download; delete it to give that up"));
        }
    }
}

/// Returns the user's download folders in `parent` that no command is using.
fn find_idle(parent: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    let hidden = entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(PREFIX.as_bytes()));
    hidden.map(|entry| entry.path()).filter(|dir| is_own(dir) && !is_locked(dir))
}

/// Returns whether a folder is the user's. In a directory like /tmp, another user could have created it to read the content.
fn is_own(dir: &Path) -> bool {
    dir.symlink_metadata()
        .is_ok_and(|found| found.is_dir() && found.uid() == rustix::process::geteuid().as_raw())
}
