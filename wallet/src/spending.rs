//! The amounts spent per hour. They are stored on disk, so that a daily limit also applies after a restart.
//!
//! Each lane has one row per hour, which is written atomically with its vouchers. Lanes are written in parallel and
//! share no rows.

use std::collections::BTreeMap;

use pop_payments::SignedMessage;
use pop_store::Batch;
use pop_units::{AttoFil, Lane, Overflow};

use crate::error::WalletError;
use crate::hour::Hour;
use crate::rows::{
    ChannelLane, MessagePurpose, decode_row, encode_row, lane_key, parse_key_number, record_key,
};
use crate::wallet::Wallet;

/// The row of fees. Channels and lanes never have these numbers.
const FEES: ChannelLane = ChannelLane { channel_id: u64::MAX, lane: Lane::new(u64::MAX) };

impl Wallet {
    /// Returns the amounts that were spent on content and fees on this chain in the last 24 hours, by hour. Blocks the
    /// thread.
    ///
    /// Vouchers that settle debts with other nodes count too, even if the payments that have caused the debts do: the limit
    /// must hold for debts of any origin.
    /// Hours after `now` result from a wrong clock and are treated as `now`.
    ///
    /// # Errors
    /// The rows cannot be read, or an amount overflows.
    pub fn spent_by_hour(&self, now: Hour) -> Result<BTreeMap<Hour, AttoFil>, WalletError> {
        let mut hours = BTreeMap::<Hour, AttoFil>::new();
        for (key, value) in self.0.state.scan(&self.0.tables.spent, &[])? {
            let hour = Hour(parse_key_number(&key, 2)?).min(now);
            if hour.is_within_a_day_of(now) {
                let sum = hours.entry(hour).or_default();
                *sum = sum.checked_add(decode_row(&value, "spent")?)?;
            }
        }
        Ok(hours)
    }

    /// Records the fee of a deposit as spent in the hour `now`. Blocks the thread.
    ///
    /// # Errors
    /// An amount overflows, or the storage failed.
    pub fn record_fee(&self, fee: AttoFil, now: Hour) -> Result<(), WalletError> {
        self.lock_records().hour = now;
        let _lock = self.0.shared_rows.lock();
        Ok(self.0.state.apply(self.record_spending(FEES, fee, now)?)?)
    }

    /// Returns the additional fees that the chain has required for pending deposits since the last call. They already
    /// count in [`Self::spent_by_hour`].
    pub fn take_raised_fees(&self) -> AttoFil {
        std::mem::take(&mut self.lock_records().raised_fees)
    }

    /// Replaces an on-chain message in the outbox by a version with a higher fee. If it is a deposit, the difference is
    /// recorded as spent.
    pub(crate) fn store_raised_fee(
        &self,
        message_id: u64,
        before: &SignedMessage,
        raised: &SignedMessage,
    ) -> Result<(), WalletError> {
        let _lock = self.0.shared_rows.lock();
        let hour = self.lock_records().hour;
        let max_fee = |signed: &SignedMessage| signed.message.max_fee().ok_or(Overflow);
        let added = max_fee(raised)?.saturating_sub(max_fee(before)?);
        let spending = self.record_spending(FEES, added, hour)?;
        let mut records = self.lock_records();
        let Some(mut row) = records.outbox.get(&message_id).cloned() else { return Ok(()) };
        let (batch, added) = match row.purpose {
            MessagePurpose::Create { .. } | MessagePurpose::TopUp { .. } => (spending, added),
            MessagePurpose::Pay
            | MessagePurpose::Submit { .. }
            | MessagePurpose::Settle { .. }
            | MessagePurpose::Collect { .. } => (Batch::new(), AttoFil::ZERO),
        };
        row.replace_message(raised, before.cid(), records.epoch);
        let batch = batch.put(&self.0.tables.outbox, record_key(message_id), encode_row(&row));
        self.0.state.apply(batch.use_reserve())?;
        records.outbox.insert(message_id, row);
        records.raised_fees = records.raised_fees.checked_add(added)?;
        Ok(())
    }

    /// Returns a batch that adds `amount` to the spending of a lane in the hour `now`, and deletes rows older than a
    /// day.
    ///
    /// The caller must have locked the lane.
    pub(crate) fn record_spending(
        &self,
        lane: ChannelLane,
        amount: AttoFil,
        now: Hour,
    ) -> Result<Batch, WalletError> {
        let table = &self.0.tables.spent;
        let (mut batch, mut sum) = (Batch::new(), amount);
        for (key, value) in self.0.state.scan(table, &lane_key(lane.channel_id, lane.lane))? {
            let hour = Hour(parse_key_number(&key, 2)?);
            if hour >= now {
                sum = sum.checked_add(decode_row(&value, "spent")?)?;
            }
            if hour > now || !hour.is_within_a_day_of(now) {
                batch = batch.delete(table, key);
            }
        }
        Ok(batch.put(table, lane.key_at(now.0), encode_row(&sum)))
    }

    /// Returns a batch that removes `amount` from the spending of a lane in the hour `recorded`. Does nothing if there is no such
    /// row, because the clock was changed: more than was spent then counts until the next day.
    ///
    /// The caller must have locked the lane.
    pub(crate) fn remove_spending(
        &self,
        lane: ChannelLane,
        amount: AttoFil,
        recorded: Hour,
    ) -> Result<Batch, WalletError> {
        let table = &self.0.tables.spent;
        let key = lane.key_at(recorded.0);
        let Some(row) = self.0.state.get(table, &key)? else { return Ok(Batch::new()) };
        let sum = decode_row::<AttoFil>(&row, "spent")?.saturating_sub(amount);
        Ok(Batch::new().put(table, key, encode_row(&sum)))
    }
}
