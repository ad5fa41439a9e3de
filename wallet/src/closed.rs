//! Closed payment channels. Reports read them from disk, and they are not in memory, so that their number does not slow
//! down the start.

use pop_store::{Batch, KeyValueStore};
use pop_units::{AttoFil, ByteCount, Overflow};
use serde::{Deserialize, Serialize};

use crate::channel_record::ChannelRecord;
use crate::error::WalletError;
use crate::rows::{ChainTables, ChannelRow, Direction, decode_row, encode_row, parse_key_number, record_key};

/// The database row of a closed payment channel, with the totals of its lanes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ClosedChannel {
    pub(crate) row: ChannelRow,
    /// The total value of the best vouchers of all lanes.
    pub(crate) vouched: AttoFil,
    /// The number of bytes that these vouchers have paid for.
    pub(crate) bytes: ByteCount,
}

/// The total payments and deposits of several payment channels. The totals over all closed channels are kept in memory,
/// so that metrics do not read them from disk.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ChannelTotals {
    /// The total value of the vouchers received.
    pub(crate) earned: AttoFil,
    /// The part of `earned` that has been redeemed on-chain.
    pub(crate) redeemed: AttoFil,
    /// The part of `earned` that has been paid out to this wallet.
    pub(crate) collected: AttoFil,
    /// The total value of the vouchers sent.
    pub(crate) spent: AttoFil,
    pub(crate) bytes_sold: ByteCount,
    pub(crate) bytes_bought: ByteCount,
}

impl ChannelTotals {
    /// Adds the amounts of a payment channel. `vouched` is the value of its vouchers, and `bytes` is the data that they
    /// have paid for.
    pub(crate) fn add_channel(
        &mut self,
        row: &ChannelRow,
        vouched: AttoFil,
        bytes: ByteCount,
    ) -> Result<(), Overflow> {
        match row.direction {
            Direction::Inbound => {
                self.earned = self.earned.checked_add(vouched)?;
                self.redeemed = self.redeemed.checked_add(row.to_send)?;
                self.collected = self.collected.checked_add(row.settled)?;
                self.bytes_sold = self.bytes_sold.saturating_add(bytes);
            }
            Direction::Outbound => {
                self.spent = self.spent.checked_add(vouched)?;
                self.bytes_bought = self.bytes_bought.saturating_add(bytes);
            }
        }
        Ok(())
    }

    /// Loads the totals of all closed channels from the database.
    pub(crate) fn load(state: &KeyValueStore, tables: &ChainTables) -> Result<Self, WalletError> {
        let row = state.get(&tables.closed_totals, b"")?;
        row.map_or(Ok(Self::default()), |row| decode_row(&row, "totals of closed channels"))
    }
}

/// Moves the row of a payment channel from the table of open channels to that of closed ones, as part of `batch`. Adds
/// the channel to `totals`, the sums over all closed channels.
pub(crate) fn close_channel(
    tables: &ChainTables,
    totals: &mut ChannelTotals,
    channel_id: u64,
    channel: &ChannelRecord,
    row: ChannelRow,
    batch: Batch,
) -> Result<Batch, WalletError> {
    let closed = ClosedChannel { row, vouched: channel.total_vouchers()?, bytes: channel.paid_bytes() };
    totals.add_channel(&closed.row, closed.vouched, closed.bytes)?;
    let key = record_key(channel_id);
    let batch = batch.delete(&tables.channels, key).put(&tables.closed, key, encode_row(&closed));
    Ok(batch.put(&tables.closed_totals, b"", encode_row(totals)))
}

/// Returns the record ID of the newest closed channel, if any.
pub(crate) fn last_closed(state: &KeyValueStore, tables: &ChainTables) -> Result<Option<u64>, WalletError> {
    state.last_key(&tables.closed)?.map(|key| parse_key_number(&key, 0)).transpose()
}
