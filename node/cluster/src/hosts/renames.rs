//! The records of renames. While one stands, the former name and its host have one protection: restrictions that arrive under
//! the former name apply to the host, and a zone with the former name has the restrictions of the host.

use pop_web_rules::Protection;

use super::stored::{LinkedFolders, Remembered, StoredHost, access_folders, entry_folder};
use super::{Hosts, OpenedMark};
use crate::records::{ClusterRecords, RecordError, Records};

/// The folder of the former names. A key goes on with `HOST/FORMER`.
const FORMER_FOLDER: &str = "host-former/";
/// The same the other way round. A key goes on with `FORMER/HOST`.
const RENAMED_FOLDER: &str = "host-renamed/";

/// The restrictions that a former name has once it is a host of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormerEntries {
    /// Those that apply to it on this node.
    Own,
    /// Also those of its host, because a zone that this node does not have yet, or does not know, relies on them.
    OfHost,
}

impl LinkedFolders {
    /// Finds them. Without a route, a former name only redirects, and needs no entries.
    pub(super) fn of(records: &Records, name: &str, has_route: bool) -> Self {
        let to_pair = |former: String| (entry_folder(&former), entry_folder(name));
        let mut hosts = linked(records, RENAMED_FOLDER, name);
        hosts.retain(|_| has_route || records.last(&format!("zone/{name}/")).is_some());
        Self {
            former: linked(records, FORMER_FOLDER, name).into_iter().map(to_pair).collect(),
            renamed: hosts
                .iter()
                .flat_map(|host| access_folders(host).into_iter().zip(access_folders(name)))
                .collect(),
        }
    }
}

impl Hosts {
    /// Records the rename of a host or a preview whose entries the new name has already, and deletes those of the old name.
    ///
    /// # Errors
    /// As [`Self::store`].
    pub async fn rename(&self, old: &str, new: &str) -> Result<(), RecordError> {
        let records = &self.0.parts.records;
        let seen = self.access(old).distinct.clone();
        let earlier = linked(records, FORMER_FOLDER, old);
        let names = earlier.iter().map(String::as_str).chain([old]).filter(|name| *name != new);
        let mut changes: Vec<_> =
            names.flat_map(|name| keys(name, new)).map(|key| (key, Some(Vec::new()))).collect();
        changes.extend(earlier.iter().flat_map(|name| keys(name, old)).map(|key| (key, None)));
        records.write_many(changes).await?;
        self.convert(new, OpenedMark::IfEnded).await?;
        self.store(old, &seen, &Protection::default(), OpenedMark::Never).await
    }

    /// Returns the former names of a host.
    pub fn former_names(&self, host: &str) -> Vec<String> {
        linked(&self.0.parts.records, FORMER_FOLDER, host)
    }

    /// Returns whether a name still has one protection with the host that has had it.
    pub fn is_former_name(&self, name: &str) -> bool {
        !linked(&self.0.parts.records, RENAMED_FOLDER, name).is_empty()
    }

    /// Makes a former name a host of its own. The host keeps the restrictions that it has. A member that only serves writes nothing.
    ///
    /// # Errors
    /// The records cannot be written.
    pub async fn end_rename(&self, former: &str, kept: FormerEntries) -> Result<(), RecordError> {
        let records = &self.0.parts.records;
        let hosts = linked(records, RENAMED_FOLDER, former);
        if hosts.is_empty() || ClusterRecords(records).check_rights().is_err() {
            return Ok(());
        }
        // The host first, so that it does not get its own entries back from the former name.
        for host in &hosts {
            self.convert(host, OpenedMark::IfEnded).await?;
        }
        self.convert(former, OpenedMark::IfEnded).await?;
        if kept == FormerEntries::OfHost {
            let _writing = self.0.writing.lock().await;
            let stored = StoredHost::read(
                records,
                former,
                None,
                &[],
                Remembered::default(),
                &LinkedFolders::of(records, former, true),
            );
            records.write_many(stored.changes(former, &stored.converted(OpenedMark::IfEnded))).await?;
        }
        let ended = hosts.iter().flat_map(|host| keys(former, host)).map(|key| (key, None)).collect();
        records.write_many(ended).await
    }
}

/// Returns the names whose entries can change with those of a name.
pub(super) fn linked_names(records: &Records, name: &str) -> Vec<String> {
    let mut hosts = linked(records, RENAMED_FOLDER, name);
    hosts.extend(linked(records, FORMER_FOLDER, name));
    hosts
}

/// Returns the deletions that take the former names from a host.
pub(super) fn deletions(records: &Records, host: &str) -> Vec<(String, Option<Vec<u8>>)> {
    let names = linked(records, FORMER_FOLDER, host);
    names.iter().flat_map(|former| keys(former, host)).map(|key| (key, None)).collect()
}

fn linked(records: &Records, folder: &str, name: &str) -> Vec<String> {
    let prefix = format!("{folder}{name}/");
    records
        .list(&prefix)
        .iter()
        .filter_map(|record| record.key.strip_prefix(&prefix))
        .map(str::to_owned)
        .collect()
}

fn keys(former: &str, host: &str) -> [String; 2] {
    [format!("{FORMER_FOLDER}{host}/{former}"), format!("{RENAMED_FOLDER}{former}/{host}")]
}
