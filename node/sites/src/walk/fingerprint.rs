//! Fingerprints of a directory, which tell whether it has changed since a deploy.
//!
//! They only save work, so they need no strong or stable hash: a value that differs without cause leads to one more deploy.

use std::fs::{self, Metadata};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use pop_api_error::{ApiError, Result, file_error};
use pop_content::secrets::SecretPaths;
use pop_rpc::ErrorCode;
use pop_task::Cancel;

use crate::private_files::source::{is_read_when_left_out, may_protect};
use crate::walk::directory::{Found, SiteDirectory, change_time};
use crate::walk::filter::{Omission, may_have_rules};

/// The time within which two writes can give a file the same timestamp: two ticks of the kernel's slowest clock.
pub(crate) const TICK: Duration = Duration::from_millis(20);
/// The same on a file system that stores whole seconds.
const COARSE_TICK: Duration = Duration::from_secs(2);

/// How long an editor can take from emptying a file to writing it.
const SAVE_TIME: Duration = Duration::from_millis(300);

/// The sizes and times of the files of a site at one moment.
#[derive(Default)]
pub(crate) struct Scan {
    /// The sum of a hash for each entry, which does not depend on their order.
    pub(crate) fingerprint: u64,
    /// The same sum for the files with rules, such as `.popignore` and `_redirects`.
    pub(crate) rules: u64,
    /// How long a further write could still leave the fingerprint the same. A deploy reads the files only after that.
    pub(crate) unsettled: Duration,
}

impl Scan {
    /// Reads the metadata of all entries on which a deploy depends. Blocks the thread.
    pub(crate) fn of(directory: &Path, secrets: &SecretPaths, cancel: &Cancel) -> Result<Self> {
        check_folder(directory)?;
        let site = SiteDirectory::open(directory, secrets)?;
        let mut scan = Self::default();
        site.walk(cancel, &mut |path, on_disk, found| {
            let below = || on_disk.strip_prefix(&site.top).ok();
            match found {
                Found::Entry(metadata) if may_protect(path) => scan.add_rules(below(), Some(metadata)),
                Found::Entry(metadata) => scan.add(below(), Some(metadata)),
                Found::LeftOut(_) if is_read_when_left_out(path) || may_have_rules(path) => {
                    scan.add_rules(below(), on_disk.metadata().ok().as_ref());
                }
                // These can fail a deploy.
                Found::Undecided | Found::LeftOut(Omission::Unreadable) => scan.add(below(), None),
                Found::LeftOut(_) => {}
            }
            Ok(())
        })?;
        Ok(scan)
    }

    /// Adds a file with rules. One that has just become empty may be in the middle of being saved.
    fn add_rules(&mut self, path: Option<&Path>, found: Option<&Metadata>) {
        let before = self.fingerprint;
        self.add(path, found);
        match found.filter(|found| found.len() == 0) {
            Some(empty) => {
                let age = change_time(empty).elapsed().unwrap_or_default();
                self.unsettled = self.unsettled.max(SAVE_TIME.saturating_sub(age));
            }
            None => self.rules = self.rules.wrapping_add(self.fingerprint.wrapping_sub(before)),
        }
    }

    /// Adds an entry. The times of a folder do not count, because entries that are left out change them too.
    fn add(&mut self, path: Option<&Path>, found: Option<&Metadata>) {
        let mut hasher = DefaultHasher::new();
        (path, found.map_or(0, MetadataExt::mode)).hash(&mut hasher);
        if let Some(found) = found.filter(|found| !found.is_dir()) {
            (found.ino(), found.len()).hash(&mut hasher);
            [found.mtime(), found.mtime_nsec(), found.ctime(), found.ctime_nsec()].hash(&mut hasher);
            self.unsettled = self.unsettled.max(time_to_settle(found));
        }
        self.fingerprint = self.fingerprint.wrapping_add(hasher.finish());
    }
}

/// Checks that a directory can be listed and has entries, which the mount point of a missing volume has not. Blocks the thread.
///
/// # Errors
/// It cannot be listed, or is empty.
pub fn check_folder(directory: &Path) -> Result<()> {
    let mut entries = fs::read_dir(directory).map_err(|error| file_error(directory, "read", &error))?;
    if entries.next().is_none() {
        return Err(ApiError::new(ErrorCode::BadInput, format!("{} is empty", directory.display())));
    }
    Ok(())
}

/// Returns a number that differs after any later write to the files of the site in a directory. Blocks the thread.
///
/// # Errors
/// It cannot be listed, is empty, or has invalid patterns.
pub fn folder_fingerprint(directory: &Path) -> Result<u64> {
    let found = Scan::of(directory, &SecretPaths::default(), &Cancel::default())?;
    std::thread::sleep(found.unsettled);
    Ok(found.fingerprint)
}

/// Returns the time until another write to a file gets another timestamp.
fn time_to_settle(found: &Metadata) -> Duration {
    let tick = if found.ctime_nsec() == 0 { COARSE_TICK } else { TICK };
    tick.saturating_sub(change_time(found).elapsed().unwrap_or_default())
}
