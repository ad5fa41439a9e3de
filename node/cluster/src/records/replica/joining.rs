//! The records that a node brings into a cluster.
//!
//! The deletion of a folder of users also covers tokens that its writer did not know. Those of the other side of a join must stay.

use std::collections::BTreeSet;

use super::{ChangeContext, Replica};
use crate::records::decision::Decision;
use crate::records::entry_keys::{ENTRY_FOLDER, is_entry_part};
use crate::records::record::Record;
use crate::records::storage::UnsavedRows;
use crate::records::table::Provenance;

/// The folder of the users of sites and zones.
const USER_FOLDER: &str = "user/";

impl Replica {
    /// Gives the users and the entries of a node without members the stamp of its admission in a roster. Whatever the clocks say, that stamp is after
    /// the deletions that the inviter had, and repeating the join undoes no later one.
    pub(super) fn renew_access(&mut self, roster: &[Record], context: &mut ChangeContext<'_>) {
        let Some(own) = self.identity.as_ref().filter(|_| !self.has_members()) else { return };
        let decisions = roster.iter().filter_map(Decision::parse).filter(|one| one.member() == Some(&own.id));
        let is_invited = decisions.clone().any(|one| matches!(one.as_grant(), Some((_, 0))));
        let Some(stamp) = decisions.map(|one| one.stamp).min().filter(|_| is_invited) else { return };
        let users = self.view.list(USER_FOLDER).filter(|user| !user.is_deleted);
        let all = users.chain(self.view.list(ENTRY_FOLDER).filter(|record| is_entry_part(record)));
        let older = all.filter(|record| record.stamp < stamp && self.has_written(&record.key));
        let renewed = older.map(|record| self.signed(Record { stamp, ..Record::clone(record) })).collect();
        self.add(renewed, Provenance::Write, context);
    }

    /// Drops the deleted folders of users from an earlier cluster, with the tokens that they hide. No other holder may have these.
    pub(crate) fn discard_removed_users(&mut self, rows: &mut UnsavedRows) {
        if self.has_members() {
            return;
        }
        let keys =
            self.by_writers.values().flat_map(|table| table.list(USER_FOLDER)).map(|record| &record.key);
        let removed: BTreeSet<_> =
            keys.filter(|key| key.ends_with('/') || self.view.get(key).is_none()).cloned().collect();
        for key in removed {
            self.discard(&key, rows);
        }
    }
}
