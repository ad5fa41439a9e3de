//! Messages to a payment channel: they submit its vouchers, settle it or collect it.

use pop_payments::paych::{RawVoucher, UpdateParams, encode as cbor, method};
use pop_payments::{Message, MessageCid, Voucher};
use pop_units::{AttoFil, Lane};

use crate::delivery;
use crate::error::WalletError;
use crate::rows::{Direction, MessagePurpose};
use crate::wallet::Wallet;

impl Wallet {
    /// Submits the best vouchers of one lane or of all lanes to the chain. An error with one lane does not stop the others,
    /// and the first one is returned at the end.
    pub(crate) async fn submit_best_vouchers(
        &self,
        channel_id: u64,
        only: Option<Lane>,
    ) -> Result<Vec<MessageCid>, WalletError> {
        let (mut sent, mut failed) = (Vec::new(), None);
        let vouchers = self.lock_records().unsubmitted_vouchers(channel_id);
        for (voucher, _) in
            vouchers.iter().filter(|(voucher, _)| only.is_none_or(|lane| lane == voucher.lane))
        {
            match self.submit_voucher(channel_id, voucher).await {
                Ok(message) => sent.extend(message),
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        failed.map_or(Ok(sent), Err)
    }

    /// Submits all vouchers whose value exceeds the cost of submitting them. Returns the number of submitted vouchers, and the
    /// first error. An error with one lane does not stop the others.
    pub(crate) async fn submit_profitable_vouchers(&self, channel_id: u64) -> (usize, Option<WalletError>) {
        let (mut sent, mut failed) = (0, None);
        let vouchers = self.lock_records().unsubmitted_vouchers(channel_id);
        for (voucher, gain) in &vouchers {
            match self.submit_if_profitable(channel_id, voucher, *gain).await {
                Ok(is_sent) => sent += usize::from(is_sent),
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        (sent, failed)
    }

    /// Submits a voucher if `gain`, the amount that it would redeem, exceeds the cost. Returns whether it was submitted.
    async fn submit_if_profitable(
        &self,
        channel_id: u64,
        voucher: &Voucher,
        gain: AttoFil,
    ) -> Result<bool, WalletError> {
        let (message, purpose) = self.submit_message(channel_id, voucher)?;
        // Nodes estimate a message as if the pending ones had been executed, so they would reject the same voucher.
        if self.lock_records().has_pending_message(|pending| pending == purpose) {
            return Ok(false);
        }
        let message = self.0.chain.estimate_gas(message, self.0.policy.max_fee).await?;
        let cost = match self.0.chain.head_details().await? {
            Some(head) => delivery::submit_cost(&message, head.base_fee),
            None => message.max_fee().ok_or(pop_units::Overflow)?,
        };
        if let Some(channel) = self.lock_records().channels.get_mut(&channel_id) {
            channel.submit_cost = cost;
        }
        Ok(cost < gain && self.submit_voucher(channel_id, voucher).await?.is_some())
    }

    /// Submits a voucher to the chain, unless the outbox already contains a message for it.
    async fn submit_voucher(
        &self,
        channel_id: u64,
        voucher: &Voucher,
    ) -> Result<Option<MessageCid>, WalletError> {
        let (message, purpose) = self.submit_message(channel_id, voucher)?;
        if self.lock_records().has_pending_message(|pending| pending == purpose) {
            return Ok(None);
        }
        self.send_checked(message, purpose).await.map(Some)
    }

    /// Returns the message that submits a voucher to the chain, and its purpose.
    fn submit_message(
        &self,
        channel_id: u64,
        voucher: &Voucher,
    ) -> Result<(Message, MessagePurpose), WalletError> {
        let purpose =
            MessagePurpose::Submit { channel: channel_id, lane: voucher.lane, nonce: voucher.nonce };
        let params = cbor(&UpdateParams { voucher: RawVoucher::from(voucher), secret: Vec::new() });
        Ok((self.message_to(channel_id, method::UPDATE_CHANNEL_STATE, params)?, purpose))
    }

    /// Sends a message that calls a payment channel's method without parameters.
    pub(crate) async fn call_method(
        &self,
        channel_id: u64,
        method: u64,
        purpose: MessagePurpose,
    ) -> Result<MessageCid, WalletError> {
        let message = self.message_to(channel_id, method, Vec::new())?;
        self.send_checked(message, purpose).await
    }

    /// Creates a message to a payment channel, sent from the address that this wallet has in it as payer or payee.
    fn message_to(&self, channel_id: u64, method: u64, params: Vec<u8>) -> Result<Message, WalletError> {
        let records = self.lock_records();
        let channel = records.channels.get(&channel_id).ok_or(WalletError::Damaged("channel"))?;
        let own = match channel.row.direction {
            Direction::Inbound => channel.row.to,
            Direction::Outbound => channel.row.from,
        };
        let address = channel.row.address.ok_or(WalletError::Damaged("channel address"))?;
        Ok(Message::new(own, address, AttoFil::ZERO, method, params))
    }

    /// Sends a message to a payment channel if a dry run succeeds.
    async fn send_checked(
        &self,
        message: Message,
        purpose: MessagePurpose,
    ) -> Result<MessageCid, WalletError> {
        let lock = self.0.outbox.lock().await;
        let exit = self.0.chain.dry_run(&message).await?;
        if !exit.is_ok() {
            return Err(WalletError::Failed(exit));
        }
        self.send(&lock, message, purpose, None).await
    }
}
