//! The check that the folder of a backing store is still mounted.
//!
//! An unmounted folder is missing, or it is the empty folder of the disk below. That one has another inode, unlike a
//! folder whose content was deleted.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use parking_lot::Mutex;

use crate::object_names::{FORMAT_OBJECT, ROOTS};
use crate::{BackingStoreUrl, Error};

/// The folder of a backing store.
#[derive(Debug)]
pub(crate) struct MountedFolder {
    path: PathBuf,
    /// The ID of the folder that is expected at the path.
    pub(crate) id: Mutex<Option<String>>,
}

impl MountedFolder {
    /// Expects the folder that is at `path` now. Blocks the thread.
    pub(crate) fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), id: Mutex::new(folder_id(path)) }
    }

    /// Checks that the expected folder is at the path, or another one with a backing store. Blocks the thread.
    pub(crate) fn check(&self, url: &BackingStoreUrl) -> Result<(), Error> {
        let found = folder_id(&self.path).ok_or_else(|| Error::MissingFolder { url: url.clone() })?;
        if self.id.lock().as_ref() == Some(&found) {
            return Ok(());
        }
        if ![FORMAT_OBJECT, ROOTS].iter().any(|name| self.path.join(name).exists()) {
            return Err(Error::Unmounted { url: url.clone(), marker: self.path.join(FORMAT_OBJECT) });
        }
        *self.id.lock() = Some(found);
        Ok(())
    }
}

/// Returns the inode and the time of creation of a folder. The number of its device can change with each mount.
fn folder_id(path: &Path) -> Option<String> {
    let found = fs::metadata(path).ok().filter(fs::Metadata::is_dir)?;
    let created = found.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Some(format!("{}-{}", found.ino(), created.unwrap_or_default().as_nanos()))
}
