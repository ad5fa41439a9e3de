//! Payments for content that other nodes forward.
//!
//! They change debts between nodes, and no payment channel. So their sums are recorded here.

use pop_units::{AttoFil, ByteCount, Lane};

use crate::error::WalletError;
use crate::payer::find_outbound_channel;
use crate::records::ChannelRecord;
use crate::rows::{ChannelLane, ChannelStage, lane_key};
use crate::spending::Hour;
use crate::wallet::Wallet;

/// The number in the row keys of forwarded payments. No channel has it.
const FORWARDED: u64 = u64::MAX;
/// The places of the rows in their tables, where others have the number of a lane.
const BOUGHT: ChannelLane = ChannelLane { channel_id: FORWARDED, lane: Lane::new(0) };
const SOLD: ChannelLane = ChannelLane { channel_id: FORWARDED, lane: Lane::new(1) };

/// The totals of the content that was bought and sold with payments that other nodes forward.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ForwardedPayments {
    /// The sum of the payments that this node has received.
    pub earned: AttoFil,
    /// The sum of the payments that this node has sent, with the fees of the other nodes.
    pub spent: AttoFil,
}

impl Wallet {
    /// Records a payment that other nodes forward for this one, as spent in the hour `now`. Blocks the thread.
    ///
    /// # Errors
    /// An amount overflows, or the storage failed.
    pub fn record_forwarded_spending(&self, amount: AttoFil, now: Hour) -> Result<(), WalletError> {
        let _lock = self.0.shared_rows.lock();
        let batch = self.record_spending(BOUGHT, amount, now)?;
        let batch = self.record_sale(BOUGHT, ByteCount::ZERO, amount, now, batch)?;
        Ok(self.0.state.apply(batch)?)
    }

    /// Removes the part of a payment that was not sent, after the whole amount was recorded in the hour `recorded`. Blocks the
    /// thread.
    ///
    /// # Errors
    /// The storage failed.
    pub fn remove_forwarded_spending(&self, unused: AttoFil, recorded: Hour) -> Result<(), WalletError> {
        let _lock = self.0.shared_rows.lock();
        let batch = self.remove_spending(BOUGHT, unused, recorded)?;
        let batch = self.remove_sale(BOUGHT, unused, recorded, batch)?;
        Ok(self.0.state.apply_unsynced(batch).map(drop)?)
    }

    /// Records a payment to this node that other nodes have forwarded. A crash may lose those of the last second.
    /// Blocks the thread.
    ///
    /// # Errors
    /// An amount overflows, or the storage failed.
    pub fn record_forwarded_sale(&self, amount: AttoFil, now: Hour) -> Result<(), WalletError> {
        let _lock = self.0.shared_rows.lock();
        let batch = self.record_sale(SOLD, ByteCount::ZERO, amount, now, pop_store::Batch::new())?;
        Ok(self.0.state.apply_unsynced(batch).map(drop)?)
    }

    /// Returns the sums of all payments through other nodes. Blocks the thread.
    ///
    /// # Errors
    /// The rows cannot be read, or an amount overflows.
    pub fn forwarded_payments(&self) -> Result<ForwardedPayments, WalletError> {
        let sum = |row: ChannelLane| self.sum_of_sales(&lane_key(row.channel_id, row.lane));
        Ok(ForwardedPayments { earned: sum(SOLD)?, spent: sum(BOUGHT)? })
    }

    /// Returns whether a payment channel to `payee` can pay `amount` without a message to the chain. After a restart, this
    /// is an estimate until the channel was read.
    pub fn has_funded_channel(&self, payee: &pop_keys::Address, amount: AttoFil) -> bool {
        let Ok(from) = self.default_address() else { return false };
        let is_funded = |channel: &ChannelRecord| {
            let row = &channel.row;
            let vouchers = channel.lanes.total_vouchers().unwrap_or(AttoFil::new(u128::MAX));
            row.stage == ChannelStage::Open
                && !channel.is_settling()
                && row.balance.saturating_sub(vouchers) >= amount
        };
        let records = self.lock_records();
        find_outbound_channel(&records, &from, payee)
            .and_then(|channel_id| records.channels.get(&channel_id))
            .is_some_and(is_funded)
    }
}
