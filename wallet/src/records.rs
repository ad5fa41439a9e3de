//! The wallet's records in memory: payment channels with their lanes, the outbox, and message nonces.
//!
//! They are also stored on disk, except for lane reservations and the state last read from the chain.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use pop_keys::{Address, PublicKey};
use pop_payments::payee::{BestVoucher, ChannelView};
use pop_payments::payer::{LaneTotal, PayerLanes, SETTLEMENT_LANE};
use pop_payments::{ChannelState, LaneState, Message, Voucher};
use pop_store::{Batch, KeyValueStore};
use pop_units::{AttoFil, ByteCount, ChainEpoch, Lane, Nonce, Overflow};

use crate::closed::{ChannelTotals, close_channel, last_closed};
use crate::collection_check::CollectionCheck;
use crate::delivery::{self, AmountAtStake};
use crate::error::WalletError;
use crate::replacement::ChannelHold;
use crate::rows::{
    ChainTables, ChannelRow, ChannelStage, Direction, LaneRow, MessagePurpose, OutboxRow, decode_row,
    parse_key_number,
};
use crate::spending::Hour;
use crate::untracked::ChannelSearch;

/// The row of a lane and its lock. Vouchers of different lanes are written in parallel.
pub(crate) type LaneLock = Arc<Mutex<LaneRow>>;

/// The number of epochs before the end of settling in which a payee is not expected to redeem vouchers: one hour.
const MAX_UNREAD: i64 = 120;
/// The number of epochs after which a channel's `last_seen` is written: half an hour. This is accurate enough, because it is
/// compared to a settle delay of twelve hours.
pub(crate) const UPDATE_INTERVAL: i64 = 60;
/// Maximum number of channels that are only in memory, because no voucher from them has been accepted yet.
const MAX_UNRECORDED: usize = 256;

/// What the wallet knows of a payment channel, kept in memory.
pub(crate) struct ChannelRecord {
    pub(crate) row: ChannelRow,
    pub(crate) lane_locks: BTreeMap<Lane, LaneLock>,
    /// For the payer: the totals of the vouchers sent, and the reservations of lanes.
    pub(crate) lanes: PayerLanes,
    /// For the payee: the best voucher of each lane.
    pub(crate) best: BTreeMap<Lane, BestVoucher>,
    /// For the payee: the payer's public key, known after the first voucher.
    pub(crate) signer: Option<PublicKey>,
    /// The number of bytes that the vouchers of each lane have paid for.
    pub(crate) paid_for: BTreeMap<Lane, ByteCount>,
    /// The on-chain states of the lanes.
    pub(crate) redeemed: BTreeMap<Lane, LaneState>,
    /// The part of the balance that a reorganization is not expected to revert. Zero after a restart.
    pub(crate) confirmed: AttoFil,
    /// Whether the channel is on disk.
    pub(crate) is_recorded: bool,
    /// Whether the last read found the channel. False after a restart.
    pub(crate) is_on_chain: bool,
    /// The epoch of the last read.
    pub(crate) last_read: ChainEpoch,
    /// The epoch in which [`Wallet::maintain`](crate::Wallet::maintain) last looked at the channel.
    pub(crate) last_poll: ChainEpoch,
    /// Whether the poll at `last_poll` has failed.
    pub(crate) has_poll_failed: bool,
    /// For the payee: the estimated cost of submitting a voucher, or zero if it is not known.
    pub(crate) submit_cost: AttoFil,
    /// Results of reads with lower numbers are ignored.
    pub(crate) min_read: u64,
    /// The epoch in which money at risk was last logged.
    pub(crate) last_alarm: ChainEpoch,
    /// For the payee: the epoch of the last new voucher, or `None` after a restart.
    pub(crate) last_voucher: Option<ChainEpoch>,
    /// For the payee: shared with the running deals that the channel pays for.
    pub(crate) hold: ChannelHold,
}

impl ChannelRecord {
    pub(crate) fn new(row: ChannelRow) -> Self {
        let (lanes, last_read) = (PayerLanes::new(row.balance, []), row.last_seen);
        Self {
            last_read,
            last_poll: last_read,
            has_poll_failed: false,
            submit_cost: AttoFil::ZERO,
            row,
            lane_locks: BTreeMap::new(),
            lanes,
            best: BTreeMap::new(),
            signer: None,
            paid_for: BTreeMap::new(),
            redeemed: BTreeMap::new(),
            confirmed: AttoFil::ZERO,
            is_recorded: true,
            is_on_chain: false,
            min_read: 0,
            last_alarm: ChainEpoch::new(0),
            last_voucher: None,
            hold: ChannelHold::default(),
        }
    }

    /// Creates the record of a payment channel from its database row, and loads its lanes from disk. `key` is its
    /// record ID.
    fn load(
        state: &KeyValueStore,
        tables: &ChainTables,
        key: &[u8],
        row: ChannelRow,
    ) -> Result<Self, WalletError> {
        let (mut channel, mut totals) = (Self::new(row), Vec::new());
        for (key, value) in state.scan(&tables.lanes, key)? {
            let lane = Lane::new(parse_key_number(&key, 1)?);
            let row: LaneRow = decode_row(&value, "lane")?;
            match channel.row.direction {
                Direction::Outbound => {
                    totals.push((lane, LaneTotal { nonce: row.nonce, amount: row.amount }))
                }
                Direction::Inbound => {
                    let best = BestVoucher { bytes: row.best.clone(), nonce: row.nonce, amount: row.amount };
                    channel.best.insert(lane, best);
                }
            }
            channel.paid_for.insert(lane, row.bytes);
            channel.lane_locks.insert(lane, Arc::new(Mutex::new(row)));
        }
        channel.lanes = PayerLanes::new(channel.row.balance, totals);
        Ok(channel)
    }

    /// Returns the lock of a lane. Creates it if it does not exist.
    pub(crate) fn lane_lock(&mut self, lane: Lane) -> LaneLock {
        self.lane_locks.entry(lane).or_default().clone()
    }

    /// Returns whether one of the parties has settled the channel.
    pub(crate) fn is_settling(&self) -> bool {
        self.row.settling_at.get() != 0
    }

    /// Updates the record with the on-chain state. `confirmed` is the confirmed part of the balance. Returns whether
    /// its database row must be written.
    pub(crate) fn apply_chain_state(
        &mut self,
        state: &ChannelState,
        confirmed: AttoFil,
        epoch: ChainEpoch,
    ) -> bool {
        let row = &mut self.row;
        let stale = epoch.get().saturating_sub(row.last_seen.get()) >= UPDATE_INTERVAL;
        let new = (state.balance, state.to_send, state.settling_at);
        let changed = new != (row.balance, row.to_send, row.settling_at);
        (row.balance, row.to_send, row.settling_at) = new;
        row.settled_debts = state.lanes.get(&SETTLEMENT_LANE).map(|lane| lane.redeemed).unwrap_or_default();
        if stale || changed {
            row.last_seen = row.last_seen.max(epoch);
        }
        self.confirmed = confirmed.min(state.balance);
        self.lanes.set_balance(self.confirmed);
        if self.row.direction == Direction::Outbound {
            // The next voucher must exceed those already redeemed, even if this wallet has lost its records of them.
            let address = self.row.address.unwrap_or(self.row.to);
            for (lane, on_chain) in &state.lanes {
                let voucher = Voucher::new(address, *lane, on_chain.nonce, on_chain.redeemed);
                self.lanes.restore_voucher(&voucher);
            }
        }
        self.redeemed.clone_from(&state.lanes);
        (self.is_on_chain, self.last_read) = (true, epoch);
        stale || changed
    }

    /// Returns the amount that the payee received when the channel was collected.
    ///
    /// This is the redeemed amount according to the last read. If this wallet is the payer and has not read the
    /// channel after settling ended, the payee is assumed to have submitted all vouchers.
    pub(crate) fn final_payment(&self) -> Result<AttoFil, Overflow> {
        let is_final = self.is_settling() && self.last_read >= self.row.settling_at;
        match self.row.direction {
            Direction::Outbound if !is_final => Ok(self.lanes.total_vouchers()?.min(self.row.balance)),
            Direction::Inbound | Direction::Outbound => Ok(self.row.to_send),
        }
    }

    /// Returns the part of the final payment that has settled debts.
    ///
    /// Payees redeem vouchers when settling begins. If this wallet has not read the channel near the end of that time, the
    /// payee is assumed to have redeemed all, so that no debt is paid twice.
    pub(crate) fn final_settled_debts(&self) -> AttoFil {
        let unread = self.row.settling_at.get().saturating_sub(self.last_read.get());
        if self.is_settling() && unread <= MAX_UNREAD {
            return self.row.settled_debts;
        }
        self.lanes.lane_total(SETTLEMENT_LANE).map(|total| total.amount).unwrap_or_default()
    }

    /// Returns the channel's state against which received vouchers are checked, or `None` if the channel has no address
    /// yet. An unconfirmed deposit covers vouchers only up to a total of `limit`. If it were added to a larger confirmed
    /// one and then reverted, the chain would reject the whole voucher, and not only the part that is missing.
    pub(crate) fn view(&self, limit: AttoFil) -> Option<ChannelView> {
        let row = &self.row;
        Some(ChannelView {
            channel: row.address?,
            id: row.id?,
            from: row.from,
            to: row.to,
            balance: row.balance,
            settling_at: row.settling_at,
            unconfirmed: row.balance.saturating_sub(self.confirmed.max(limit)),
            exists: self.is_on_chain && row.stage == ChannelStage::Open,
            lanes: self.redeemed.clone(),
        })
    }
}

/// The payment channels and on-chain messages of the wallet, kept in memory.
#[derive(Default)]
pub(crate) struct Records {
    pub(crate) channels: BTreeMap<u64, ChannelRecord>,
    pub(crate) by_address: BTreeMap<Address, u64>,
    /// The sums over all closed channels.
    pub(crate) closed_totals: ChannelTotals,
    /// On-chain channels without a record, by payer. Contains each address that was searched.
    pub(crate) untracked: BTreeMap<Address, ChannelSearch>,
    pub(crate) outbox: BTreeMap<u64, OutboxRow>,
    /// The epoch before which a Filecoin node is not asked about a message in the outbox.
    pub(crate) next_lookup: BTreeMap<u64, ChainEpoch>,
    /// The last message nonce used for each address.
    pub(crate) nonces: BTreeMap<Address, Nonce>,
    /// The latest known epoch.
    pub(crate) epoch: ChainEpoch,
    /// The latest known hour.
    pub(crate) hour: Hour,
    /// The hour of the last new epoch, or `None` before the first [`Wallet::maintain`](crate::Wallet::maintain).
    pub(crate) last_progress: Option<Hour>,
    /// The fees that were added to pending deposits, and that [`Wallet::take_raised_fees`](crate::Wallet) has not returned.
    pub(crate) raised_fees: AttoFil,
    /// For each payee, the last [`Wallet::check_collection`](crate::Wallet::check_collection) that the chain has answered.
    pub(crate) collection: BTreeMap<Address, CollectionCheck>,
    reads: u64,
    /// Message IDs are not reused while the process is running, because the response for an old message can arrive
    /// late.
    next_message: u64,
    /// Record IDs of channels are not reused either, because a voucher for a removed record may still be checked.
    next_channel: u64,
}

impl Records {
    /// Loads the payment channels that are not closed, their lanes, and the messages to the chain from disk.
    pub(crate) fn load(state: &KeyValueStore, tables: &ChainTables) -> Result<Self, WalletError> {
        let after_closed = last_closed(state, tables)?.map_or(0, |last| last.saturating_add(1));
        let closed_totals = ChannelTotals::load(state, tables)?;
        let mut records = Self { next_channel: after_closed, closed_totals, ..Self::default() };
        let mut closed = Batch::new();
        for (key, value) in state.scan(&tables.channels, &[])? {
            let channel = ChannelRecord::load(state, tables, key.as_slice(), decode_row(&value, "channel")?)?;
            let channel_id = parse_key_number(&key, 0)?;
            records.next_channel = records.next_channel.max(channel_id.saturating_add(1));
            match channel.row.stage {
                // Earlier versions kept closed channels among the open ones.
                ChannelStage::Closed => {
                    let (totals, row) = (&mut records.closed_totals, channel.row.clone());
                    closed = close_channel(tables, totals, channel_id, &channel, row, closed)?;
                }
                ChannelStage::Creating | ChannelStage::Open | ChannelStage::Failed(_) => {
                    records.insert(channel_id, channel)
                }
            }
        }
        state.apply(closed)?;
        for (key, value) in state.scan(&tables.outbox, &[])? {
            let message_id = parse_key_number(&key, 0)?;
            records.outbox.insert(message_id, decode_row(&value, "outbox")?);
            records.next_message = message_id.saturating_add(1);
        }
        for (key, value) in state.scan(&tables.nonces, &[])? {
            let address = Address::from_bytes(&key).map_err(|_| WalletError::Damaged("nonce"))?;
            records.nonces.insert(address, decode_row(&value, "nonce")?);
        }
        Ok(records)
    }

    /// Adds a payment channel, and indexes it by its f0 and f2 addresses.
    pub(crate) fn insert(&mut self, channel_id: u64, channel: ChannelRecord) {
        for address in [channel.row.address, channel.row.id].into_iter().flatten() {
            self.by_address.insert(address, channel_id);
        }
        self.channels.insert(channel_id, channel);
    }

    /// Removes a payment channel from memory.
    pub(crate) fn remove(&mut self, channel_id: u64) {
        self.channels.remove(&channel_id);
        self.by_address.retain(|_, known| *known != channel_id);
    }

    /// Adds a channel that is not on disk. If there are too many of them, the one whose last read is oldest is removed.
    pub(crate) fn insert_unrecorded(&mut self, channel_id: u64, mut channel: ChannelRecord) {
        let unrecorded = self.channels.iter().filter(|(_, channel)| !channel.is_recorded);
        if unrecorded.clone().count() >= MAX_UNRECORDED {
            // A channel with a voucher is about to be written, and one with a running deal will probably get a voucher.
            let idle = unrecorded.filter(|(_, channel)| channel.best.is_empty() && !channel.hold.is_held());
            if let Some(oldest) =
                idle.min_by_key(|(_, channel)| channel.min_read).map(|(channel_id, _)| *channel_id)
            {
                self.remove(oldest);
            }
        }
        (channel.is_recorded, channel.min_read) = (false, self.begin_read());
        self.insert(channel_id, channel);
    }

    /// Returns an unused record ID for a new payment channel.
    pub(crate) fn next_channel_id(&mut self) -> u64 {
        let channel_id = self.next_channel;
        self.next_channel = channel_id.saturating_add(1);
        channel_id
    }

    /// Returns a number for a new read of the chain. Reads can finish out of order, and these numbers identify outdated
    /// results.
    pub(crate) fn begin_read(&mut self) -> u64 {
        self.reads = self.reads.saturating_add(1);
        self.reads
    }

    /// Marks earlier reads of a channel as outdated, after a message from this wallet has changed the channel.
    pub(crate) fn invalidate_reads(&mut self, channel_id: u64) {
        let min_read = self.begin_read();
        if let Some(channel) = self.channels.get_mut(&channel_id) {
            (channel.is_on_chain, channel.min_read) = (false, min_read);
        }
    }

    /// Returns an unused record ID for a new on-chain message.
    pub(crate) fn next_message_id(&mut self) -> u64 {
        let message_id = self.next_message;
        self.next_message = message_id.saturating_add(1);
        message_id
    }

    /// Returns the record of the payment channel with this address, and its record ID.
    pub(crate) fn find_channel(&self, address: &Address) -> Result<(u64, &ChannelRecord), WalletError> {
        let channel_id = self.by_address.get(address).copied();
        let found = channel_id.and_then(|channel_id| Some((channel_id, self.channels.get(&channel_id)?)));
        found.ok_or(WalletError::UnknownChannel(*address))
    }

    /// Like [`Self::find_channel`], but returns a mutable record.
    pub(crate) fn find_channel_mut(
        &mut self,
        address: &Address,
    ) -> Result<(u64, &mut ChannelRecord), WalletError> {
        let channel_id = self.by_address.get(address).copied();
        let found = channel_id.and_then(|channel_id| Some((channel_id, self.channels.get_mut(&channel_id)?)));
        found.ok_or(WalletError::UnknownChannel(*address))
    }

    /// Returns the record ID of the channel with this address, if the channel may still exist on-chain. After an
    /// embedded ledger was restored from a backup, a new channel can have the address of an old one.
    pub(crate) fn find_live_channel(&self, address: &Address) -> Option<u64> {
        let (channel_id, channel) = self.find_channel(address).ok()?;
        matches!(channel.row.stage, ChannelStage::Creating | ChannelStage::Open).then_some(channel_id)
    }

    /// Sets the number of bytes that the vouchers of a lane have paid for.
    pub(crate) fn set_paid_for(&mut self, channel_id: u64, lane: Lane, bytes: ByteCount) {
        if let Some(channel) = self.channels.get_mut(&channel_id) {
            channel.paid_for.insert(lane, bytes);
        }
    }

    /// Returns all channels on disk with their record IDs.
    pub(crate) fn recorded_channels(&self) -> impl Iterator<Item = (u64, &ChannelRecord)> {
        let recorded = self.channels.iter().filter(|(_, channel)| channel.is_recorded);
        recorded.map(|(channel_id, channel)| (*channel_id, channel))
    }

    /// Returns the record IDs of all open payment channels.
    pub(crate) fn open_channels(&self) -> Vec<u64> {
        let open = self.recorded_channels().filter(|(_, channel)| channel.row.stage == ChannelStage::Open);
        open.map(|(channel_id, _)| channel_id).collect()
    }

    /// Sets the latest known epoch of the chain, unless `epoch` is lower.
    pub(crate) fn update_epoch(&mut self, epoch: ChainEpoch) {
        if epoch > self.epoch {
            (self.epoch, self.last_progress) = (epoch, self.last_progress.map(|_| self.hour));
        }
    }

    /// Returns whether the outbox contains a pending on-chain message for whose purpose `purpose` returns true.
    pub(crate) fn has_pending_message(&self, purpose: impl Fn(MessagePurpose) -> bool) -> bool {
        self.pending_messages().any(|(_, row)| purpose(row.purpose))
    }

    /// Returns the on-chain messages that may still have to be executed, with their record IDs.
    pub(crate) fn pending_messages(&self) -> impl Iterator<Item = (u64, &OutboxRow)> {
        self.outbox.iter().filter(|(_, row)| !row.is_abandoned).map(|(message_id, row)| (*message_id, row))
    }

    /// Returns whether the outbox contains a message with the same nonce as one that the chain has rejected.
    pub(crate) fn is_nonce_reused(&self, rejected: &Message) -> bool {
        let mut pending = self.pending_messages().filter_map(|(_, row)| row.message().ok());
        pending.any(|signed| signed.message.from == rejected.from && signed.message.nonce == rejected.nonce)
    }

    /// Returns the maximum fee for an on-chain message with this purpose. `usual` is the limit if no amount is at
    /// stake.
    pub(crate) fn fee_limit(&self, purpose: MessagePurpose, usual: AttoFil) -> AttoFil {
        delivery::fee_limit(usual, self.amount_at_stake(purpose), self.epoch)
    }

    /// Returns the maximum fee for a message in the outbox. Later messages from the same address must wait for it, so
    /// the highest of their limits applies.
    pub(crate) fn fee_limit_with_later(&self, message_id: u64, usual: AttoFil) -> AttoFil {
        let sender = |row: &OutboxRow| row.message().ok().map(|signed| signed.message.from);
        let from = self.outbox.get(&message_id).and_then(sender);
        let later =
            self.pending_messages().filter(|(other, row)| *other >= message_id && sender(row) == from);
        later.map(|(_, row)| self.fee_limit(row.purpose, usual)).max().unwrap_or(usual)
    }

    /// Returns the amount that would be lost without an on-chain message with this purpose, or `None` if it cannot be
    /// determined.
    fn amount_at_stake(&self, purpose: MessagePurpose) -> Option<AmountAtStake> {
        let channel = self.channels.get(&purpose.channel()?)?;
        let row = &channel.row;
        match purpose {
            MessagePurpose::Submit { channel: channel_id, lane, .. } => {
                let vouchers = self.unsubmitted_vouchers(channel_id);
                let (_, amount) = vouchers.into_iter().find(|(voucher, _)| voucher.lane == lane)?;
                Some(AmountAtStake { amount, deadline: channel.is_settling().then_some(row.settling_at) })
            }
            MessagePurpose::Collect { .. } => {
                let amount = match row.direction {
                    Direction::Inbound => row.to_send,
                    Direction::Outbound => row.balance.saturating_sub(row.to_send),
                };
                Some(AmountAtStake { amount, deadline: None })
            }
            MessagePurpose::Pay
            | MessagePurpose::Create { .. }
            | MessagePurpose::TopUp { .. }
            | MessagePurpose::Settle { .. } => None,
        }
    }

    /// Returns the best vouchers of a payment channel that have not been submitted, each with the additional amount
    /// that it would redeem.
    pub(crate) fn unsubmitted_vouchers(&self, channel_id: u64) -> Vec<(Voucher, AttoFil)> {
        let Some(channel) = self.channels.get(&channel_id) else {
            return Vec::new();
        };
        let vouchers = channel.best.iter().filter_map(|(lane, best)| {
            let redeemed = channel.redeemed.get(lane);
            let is_newer = redeemed.is_none_or(|state| best.nonce > state.nonce);
            let gain = best.amount.saturating_sub(redeemed.map(|state| state.redeemed).unwrap_or_default());
            let voucher = Voucher::decode(&best.bytes).ok()?;
            (is_newer && !gain.is_zero()).then_some((voucher, gain))
        });
        vouchers.collect()
    }
}
