//! The changes that a member has made while it had its rights, and that the writer of its revocation has missed.
//!
//! They do not count, because only the clock of this node says that they are older than the revocation. But they may have hidden
//! something, which their readers must not show again.

use std::sync::Arc;
use std::time::SystemTime;

use super::Replica;
use crate::record::Record;

/// A record that has arrived before the revocation which has undone it.
#[derive(Clone, Debug)]
pub struct MissedChange {
    /// The record.
    pub record: Arc<Record>,
    /// Whether it deletes its key, or its folder.
    pub is_deletion: bool,
    /// The time of the write, and at the latest that of the revocation.
    pub time: SystemTime,
}

impl Replica {
    /// Returns these changes below a folder, the oldest first.
    pub(crate) fn missed_changes(&self, folder: &str) -> Vec<MissedChange> {
        let mut missed = Vec::new();
        for (writers, table) in &self.by_writers {
            let Some(end) = writers.as_ref().and_then(|writers| self.membership.end_of_rights(writers))
            else {
                continue;
            };
            let undone =
                table.list(folder).filter(|record| record.received < end && self.view.is_new(record));
            missed.extend(undone.map(|record| MissedChange {
                record: Arc::clone(record),
                is_deletion: record.is_deleted,
                time: record.stamp.time().min(end),
            }));
        }
        missed.sort_by_key(|change| change.record.stamp);
        missed
    }
}
