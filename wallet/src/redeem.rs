//! The submission of vouchers to channels that are not settling: once a day, and before the node stops.
//!
//! A payee that is away for twelve hours loses the vouchers of a channel that settles meanwhile. Submitted ones are safe.

use std::cmp::Reverse;

use pop_payments::paych::SETTLE_DELAY;
use pop_units::{AttoFil, ChainEpoch};

use crate::channel_record::ChannelRecord;
use crate::error::WalletError;
use crate::phase::ChannelPhase;
use crate::records::Records;
use crate::rows::{Direction, MessagePurpose};
use crate::wallet::Wallet;

/// The number of epochs in a day.
const DAY: i64 = 2 * SETTLE_DELAY;

/// The payment channels whose vouchers are still to be submitted before the node stops.
#[derive(Debug)]
pub struct Redemption {
    /// The record ID of each channel, and the value of its vouchers that are not on the chain. The largest comes first.
    left: Vec<(u64, AttoFil)>,
}

impl Redemption {
    /// Returns the value of the vouchers in the channels that [`Wallet::redeem`] has not completed.
    pub fn amount_left(&self) -> AttoFil {
        AttoFil::checked_sum(self.left.iter().map(|(_, amount)| *amount)).unwrap_or(AttoFil::new(u128::MAX))
    }
}

impl ChannelRecord {
    /// Returns the value of the received vouchers that were not on the chain at the last read.
    fn unredeemed(&self) -> AttoFil {
        match self.row.direction {
            Direction::Inbound => {
                self.total_vouchers().unwrap_or(self.row.balance).saturating_sub(self.row.to_send)
            }
            Direction::Outbound => AttoFil::ZERO,
        }
    }

    /// Returns the number of whole days between the first read of the channel and `epoch`. Each channel has its own time of day,
    /// which spreads the calls to the chain.
    const fn day_at(&self, epoch: ChainEpoch) -> i64 {
        epoch.get().saturating_sub(self.row.first_seen.get()) / DAY
    }
}

impl Records {
    /// Returns whether the daily submission of a channel is due. Completes it if there is nothing to submit.
    pub(crate) fn begin_daily_submission(&mut self, channel_id: u64, now: ChainEpoch) -> bool {
        let Some(channel) = self.channels.get_mut(&channel_id) else { return false };
        if channel.unredeemed().is_zero() {
            channel.last_submission = now;
        }
        channel.day_at(now) > channel.day_at(channel.last_submission)
    }
}

impl Wallet {
    /// Returns the Filecoin channels with vouchers that can still be submitted. Play money is not worth a delay.
    pub fn plan_redemption(&self) -> Redemption {
        let records = self.lock_records();
        let open = records.open_channels().into_iter().filter(|_| self.0.chain.id().is_filecoin());
        let unredeemed = open.filter_map(|channel_id| {
            let channel = records.channels.get(&channel_id)?;
            let is_too_late = channel.phase(records.epoch) == ChannelPhase::Collectable;
            Some((channel_id, channel.unredeemed())).filter(|(_, amount)| !is_too_late && !amount.is_zero())
        });
        let mut left: Vec<_> = unredeemed.collect();
        left.sort_by_key(|(_, amount)| Reverse(*amount));
        Redemption { left }
    }

    /// Hands the vouchers that are worth their fee to the chain's node, and removes each completed channel from `redemption`. Does
    /// not wait for their execution. Cancel safe.
    ///
    /// # Errors
    /// The first error of a channel. It does not stop the others.
    pub async fn redeem(&self, redemption: &mut Redemption) -> Result<(), WalletError> {
        let mut failed = None;
        for (channel_id, _) in redemption.left.clone() {
            match self.redeem_channel(channel_id).await {
                Ok(()) => redemption.left.retain(|(other, _)| *other != channel_id),
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        failed.map_or(Ok(()), Err)
    }

    /// Reads a channel, and submits its vouchers that are worth their fee.
    async fn redeem_channel(&self, channel_id: u64) -> Result<(), WalletError> {
        self.refresh_channel(channel_id).await?;
        let is_too_late = {
            let records = self.lock_records();
            let channel = records.channels.get(&channel_id);
            channel.is_none_or(|channel| channel.phase(records.epoch) == ChannelPhase::Collectable)
        };
        if is_too_late {
            return Ok(());
        }
        // A message that waits in the outbox is not created again, and nothing pushes it while the node is off.
        let is_submission =
            |purpose| matches!(purpose, MessagePurpose::Submit { channel, .. } if channel == channel_id);
        self.push_unsent_messages(is_submission).await?;
        self.submit_profitable_vouchers(channel_id).await.1.map_or(Ok(()), Err)
    }

    /// Pushes the selected messages that the chain's node has not accepted yet.
    async fn push_unsent_messages(
        &self,
        is_selected: impl Fn(MessagePurpose) -> bool,
    ) -> Result<(), WalletError> {
        let _lock = self.0.outbox.lock().await;
        let mut unsent = Vec::new();
        for (message_id, row) in self.lock_records().pending_messages() {
            if row.is_unsent() && is_selected(row.purpose) {
                unsent.push((message_id, row.message()?));
            }
        }
        for (message_id, signed) in unsent {
            self.push(message_id, &signed).await?;
        }
        Ok(())
    }

    /// Submits the vouchers of a channel that are worth their fee, and completes its daily submission. Returns their number.
    pub(crate) async fn submit_daily(&self, channel_id: u64, now: ChainEpoch) -> Result<usize, WalletError> {
        let (submitted, error) = self.submit_profitable_vouchers(channel_id).await;
        error.map_or(Ok(()), Err)?;
        if let Some(channel) = self.lock_records().channels.get_mut(&channel_id) {
            channel.last_submission = now;
        }
        Ok(submitted)
    }
}
