//! The keys of the details of sales, and the part of these details that the wallet keeps in memory.

use std::collections::{BTreeMap, HashMap};

use pop_units::Lane;

use crate::rows::ChannelLane;

/// Maximum number of rows, which take about 20 MB. At the limit, those of the oldest day are deleted.
const MAX_ROWS: usize = 100_000;
/// Maximum number of rows of one day, so that many tiny purchases cannot displace all other days. Further sales get no row.
const MAX_ROWS_PER_DAY: usize = 10_000;
/// The number of bytes in a key before the root and the peer: the day, the channel and the lane.
const KEY_NUMBERS: usize = 24;

/// The root and the buyer of a sale.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaleDetails {
    pub(crate) root: String,
    pub(crate) peer: String,
}

impl SaleDetails {
    /// Creates the details of a sale of the CID `root` to the peer with the ID `peer`.
    pub fn new(root: &impl ToString, peer: &impl ToString) -> Self {
        Self { root: root.to_string(), peer: peer.to_string() }
    }

    /// Returns the key of the row for a lane and a day.
    pub(crate) fn key(&self, lane: ChannelLane, day: u64) -> Vec<u8> {
        let numbers = [day, lane.channel_id, lane.lane.get()].map(u64::to_be_bytes).concat();
        [&numbers, self.root.as_bytes(), b" ", self.peer.as_bytes()].concat()
    }

    /// Returns the details in the key of a row.
    pub(crate) fn from_key(key: &[u8]) -> Option<Self> {
        let (root, peer) = std::str::from_utf8(key.get(KEY_NUMBERS..)?).ok()?.split_once(' ')?;
        Some(Self::new(&root, &peer))
    }
}

/// The part of the details that the wallet keeps in memory.
#[derive(Debug)]
pub(crate) struct DetailIndex {
    /// The details of the vouchers that are being accepted, by channel and lane.
    pub(crate) accepting: HashMap<(u64, Lane), SaleDetails>,
    /// The number of rows of each day. They are counted at the first sale.
    pub(crate) rows: Option<BTreeMap<u64, usize>>,
    pub(crate) max_rows: usize,
    pub(crate) max_rows_per_day: usize,
}

impl Default for DetailIndex {
    fn default() -> Self {
        Self { accepting: HashMap::new(), rows: None, max_rows: MAX_ROWS, max_rows_per_day: MAX_ROWS_PER_DAY }
    }
}
