//! The keys of the records with shared access entries. A join must know them too.

use super::record::Record;

/// The folder of the entries that members share. A key goes on with `NAME/HASH`, and a value is a part in JSON.
pub const ENTRY_FOLDER: &str = "site-access/";
/// The record which says that the owner has ended the last private entry. Without it, that entry may only be lost.
pub(crate) const OPENED: &str = "opened";
/// The record which says that its folder has all entries, so that older records of sites and zones add none. For shared
/// entries, its value is the last version of the old terms that they include.
pub(crate) const CONVERTED: &str = "converted";
/// The record which says that the host was removed. Its value is the time in the stamp of the newest restriction that has ended.
pub(crate) const REMOVED: &str = "removed";

/// Returns whether a record is a shared entry, or tells how to read those. The other records in their folder open a name.
pub fn is_shared_entry(record: &Record) -> bool {
    record.key.starts_with(ENTRY_FOLDER)
        && !record.is_deleted
        && ![OPENED, REMOVED].contains(&last_name(record))
}

/// Returns whether a record is a part of a shared entry.
pub(crate) fn is_entry_part(record: &Record) -> bool {
    is_shared_entry(record) && last_name(record) != CONVERTED
}

/// Returns the last part of the key of a record.
pub(crate) fn last_name(record: &Record) -> &str {
    record.key.rsplit('/').next().unwrap_or_default()
}
