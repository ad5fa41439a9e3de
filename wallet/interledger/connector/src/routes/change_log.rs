//! The changes of the routing table, in the order in which neighbours get them.

use std::collections::{BTreeMap, HashMap};

use pop_ilp::ccp::RoutingTableId;

/// The maximum number of prefixes in the log, including those without routes. Beyond that, the log starts again with the
/// current routes and a new ID, and neighbours load all of them.
const MAX_PREFIXES: usize = 20_000;

/// A log of changed routes, from which neighbours get updates. Each change has a new epoch, and replaces an earlier one
/// of the same address prefix.
#[derive(Clone, Debug)]
pub(super) struct ChangeLog {
    table: RoutingTableId,
    epoch: u32,
    changes: BTreeMap<u32, String>,
    epochs: HashMap<String, u32>,
}

impl ChangeLog {
    /// Creates a log. `table` must be different after each start of the node.
    pub(super) fn new(table: RoutingTableId) -> Self {
        Self { table, epoch: 0, changes: BTreeMap::new(), epochs: HashMap::new() }
    }

    /// Records that the routes to an address prefix have changed.
    pub(super) fn record(&mut self, prefix: &str) {
        self.epoch = self.epoch.saturating_add(1);
        if let Some(earlier) = self.epochs.insert(prefix.to_owned(), self.epoch) {
            self.changes.remove(&earlier);
        }
        self.changes.insert(self.epoch, prefix.to_owned());
    }

    /// Returns whether the log is full, so that [`Self::restart`] must be called.
    pub(super) fn is_full(&self) -> bool {
        self.changes.len() >= MAX_PREFIXES || self.epoch == u32::MAX
    }

    /// Starts a new log with a new ID, in which all of these prefixes have changed.
    pub(super) fn restart<'a>(&mut self, prefixes: impl Iterator<Item = &'a str>) {
        let next = u128::from_be_bytes(self.table).wrapping_add(1);
        *self = Self::new(next.to_be_bytes());
        prefixes.for_each(|prefix| self.record(prefix));
    }

    /// Returns the ID of the routing table to which the epochs belong.
    pub(super) const fn table(&self) -> RoutingTableId {
        self.table
    }

    /// Returns the epoch (number) of the latest change.
    pub(super) const fn epoch(&self) -> u32 {
        self.epoch
    }

    /// Returns the changes after an epoch, each with its epoch and prefix.
    pub(super) fn since(&self, epoch: u32) -> impl Iterator<Item = (u32, &str)> {
        self.changes.range(epoch.saturating_add(1)..).map(|(epoch, prefix)| (*epoch, prefix.as_str()))
    }
}
