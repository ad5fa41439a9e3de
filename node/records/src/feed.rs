//! The records that another holder has yet to get.

use std::sync::Arc;

use tokio::sync::watch;

use crate::record::Update;
use crate::records::Records;

/// The maximum size of an encoded [`Update`] from a [`Feed`], in bytes. It fits into a frame between nodes.
pub const MAX_UPDATE: usize = 60 << 10;
/// More than the encoding adds to the key and value of a record, or to the records of an update.
const OVERHEAD: usize = 100;

/// The updates for one holder: first all records, then each change. Dropping it marks the holder as unreachable.
///
/// It includes the records of third members, so a write arrives even if its writer is gone.
#[derive(Debug)]
pub struct Feed {
    records: Records,
    name: String,
    changed: watch::Receiver<()>,
    /// The last change that an update has covered.
    sent: u64,
}

impl Feed {
    /// Starts the feed for a holder. Each holder has at most one at a time.
    pub fn new(records: &Records, name: &str) -> Self {
        Self { records: records.clone(), name: name.to_owned(), changed: records.subscribe(), sent: 0 }
    }

    /// Waits until the next update has records. Cancel safe.
    pub async fn changed(&mut self) {
        while self.records.0.table.read().last_change() == self.sent {
            // Cannot fail, because the records own the sender.
            let _ = self.changed.changed().await;
        }
    }

    /// Returns the next update, which may be empty.
    pub fn next_update(&mut self) -> Update {
        let is_current = self.records.0.holders.borrow().speaks_for_all();
        let table = self.records.0.table.read();
        let (mut records, mut size) = (Vec::new(), OVERHEAD);
        for (change, record) in table.changes_after(self.sent) {
            size += record.key.len() + record.value.len() + OVERHEAD;
            if size > MAX_UPDATE {
                break;
            }
            records.push(Arc::clone(record));
            self.sent = *change;
        }
        let is_complete = size <= MAX_UPDATE;
        // The last changes may have been discarded.
        self.sent = if is_complete { table.last_change() } else { self.sent };
        Update { records, is_complete, is_current }
    }

    /// Records that the holder has stored all updates so far.
    pub fn on_confirmed(&self) {
        self.records.0.holders.send_modify(|holders| holders.on_confirmed(&self.name, self.sent));
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.records.0.holders.send_modify(|holders| holders.on_lost(&self.name));
    }
}
