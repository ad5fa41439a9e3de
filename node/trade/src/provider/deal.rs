//! The provider's side of a deal, run over a substream.

mod advance;
mod client_messages;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes as Buf;
use futures::io::{ReadHalf, WriteHalf};
use pop_dag::Cid;
use pop_exchange::deal::provider::{ClosingStep, SendStep};
use pop_exchange::deal::{Provider, TransferError};
use pop_gateway::SharedBlocks;
use pop_keys::Address;
use pop_net::PeerId;
use pop_store::{CompletedTransfer, Store};
use pop_task::{error_chain, unix_seconds};
use pop_units::ByteCount;
use pop_wire::legacy::{LegacyAccept, LegacyOpen};
use pop_wire::transfer::{ClientMessage, DealRequest, Grant, ProviderMessage, RefusalCode, Wanted};
use pop_wire::{BlockHeader, Reason, limit};
use tokio::sync::Notify;
use tokio::time::{sleep, sleep_until};

use super::admission::{AdmittedDeal, DealAborted, admit};
use super::block_reader::{ArrivingContent, BlockReader, walk_missing};
use super::deal_pool::DealPermit;
use super::debts::DebtGuard;
use super::earlier_payments::wait_for_debt_payment;
use crate::cluster;
use crate::shared::TradeState;
use crate::shared::active_deals::{ActiveDeal, DealLabel};
use crate::shared::frames::{ANSWER_TIMEOUT, FrameReader, FrameWriter, PeerStream, split_stream};
use crate::shared::legacy::{Received, read_either, translate_open};
use crate::shared::peer_limits::RemotePeer;

/// How often a client that waits for content that is being retrieved learns that it follows. Its own timeout is
/// [`SILENCE`](pop_exchange::deal::SILENCE).
const KEEP_ALIVE: Duration = Duration::from_secs(4);
/// The exposure with which a deal begins, so that the client can have several. It is raised if the client's limit allows it.
const MIN_EXPOSURE: ByteCount = limit::INTERVAL_MIN.saturating_mul(2);
/// A client that has at most this many blocks has probably only bought the upper levels of the DAG.
const MAX_UPPER_BLOCKS: u64 = 32;

/// Runs the provider's side of a deal on a [`TRANSFER`](pop_wire::TRANSFER) substream, and reports errors to the
/// client.
pub(crate) async fn serve_deal<S: PeerStream>(shared: Arc<TradeState>, peer: RemotePeer, stream: S) {
    let (mut reader, mut writer) = split_stream(stream);
    if let Err(refused) = run_deal(&shared, &peer, &mut reader, &mut writer).await {
        tracing::debug!(peer = %peer.id, code = ?refused.code, why = %refused.why, "deal ended early");
        if !refused.is_reported {
            return;
        }
        let message = ProviderMessage::Refused { code: refused.code, why: Reason::new(&refused.why) };
        // The client may have disconnected.
        let _ = writer.send(&message).await;
    }
    if writer.close().await.is_ok() {
        reader.wait_until_closed(ANSWER_TIMEOUT).await;
    }
}

/// Checks the first message, then sends blocks and receives payments until the deal ends.
async fn run_deal<S: PeerStream>(
    shared: &Arc<TradeState>,
    peer: &RemotePeer,
    reader: &mut FrameReader<ReadHalf<S>>,
    writer: &mut FrameWriter<WriteHalf<S>>,
) -> Result<(), DealAborted> {
    let (open, legacy_start) = read_request(shared, reader).await?;
    if shared.draining.is_cancelled() {
        return Err(DealAborted::new(RefusalCode::Busy, "the node is stopping"));
    }
    if let Grant::Member { retrieve } = &open.grant {
        return cluster::serve_member(shared, peer, (&open, retrieve.as_deref()), (reader, writer)).await;
    }
    let AdmittedDeal { schedule, store, channel, hold: _hold, is_paid_in_advance, size, permit } =
        admit(shared, *peer, &open).await?;
    let mut priority = shared.net.prioritize(peer.id);
    // Protects the content from eviction until the deal has ended.
    let (protected, root) = (store.clone(), open.root);
    let _guard = shared.pool.run(move || protected.protect(&root)).await?;
    let blocks: SharedBlocks = Arc::new(store.clone());
    let walk = walk_missing(shared, &blocks, &open).await?;
    let advance = advance::expect_payments(shared, is_paid_in_advance, (&store, &walk)).await?;
    let exposure = (schedule.max_unpaid().min(MIN_EXPOSURE).min(size), schedule.price());
    let debt = DebtGuard::reserve_exposure(shared, channel, exposure);
    let vouchers = accepted_vouchers(shared, channel).await?.into_iter().map(Into::into).collect();
    match legacy_start {
        Some(_) => writer.send(&LegacyAccept::new(open.deal)).await?,
        None => writer.send(&ProviderMessage::Accept { deal: open.deal, vouchers }).await?,
    }
    if let Some((_, terms)) = &advance {
        writer.send(terms).await?;
    }
    let debt = match debt {
        Ok(debt) => debt,
        Err(refusal) => tokio::select! {
            debt = wait_for_debt_payment(shared, (channel, exposure), reader, refusal) => debt?,
            () = permit.displaced() => return Err(DealAborted::displaced()),
        },
    };
    debt.raise_exposure(schedule.max_unpaid().min(size));
    debt.store().await?;
    let mut provider = Provider::new(schedule, open.credit, Instant::now())
        .with_content(size)
        .with_advance_payments(is_paid_in_advance);
    debt.limit(&mut provider);
    let label = DealLabel::send(open.root, peer, expected_size(&open, size));
    let active = shared.active_deals.begin(label, Instant::now());
    let served = ServedDeal::new(shared, (&debt, channel), (permit, active), provider);
    let blocks = BlockReader::new(blocks, walk, None).starting_at(legacy_start.unwrap_or_default());
    let sending = served.run(reader, served.send(writer, blocks));
    let result = served.run_with_payments(sending, advance.map(|(payments, _)| payments)).await;
    let provider = served.into_provider();
    if !provider.paid().is_zero() {
        shared.record_payer(peer.id);
        priority.keep();
    }
    record_ended_deal(shared, (debt, channel), &provider).await?;
    tracing::debug!(
        peer = %peer.id, root = %open.root, deal = %open.deal, blocks = provider.blocks(),
        sent = %provider.sent(), paid = %provider.paid(), "deal ended",
    );
    result?;
    record_delivery(shared, store, (peer.id, open.root), &provider).await
}

/// Reads and checks the first message of a deal. For a client of the first release, also returns the sequence number that it
/// expects for the first block.
async fn read_request<R: futures::AsyncRead + Unpin>(
    shared: &TradeState,
    reader: &mut FrameReader<R>,
) -> Result<(Box<DealRequest>, Option<u64>), DealAborted> {
    let (legacy_start, first) = match read_either::<_, LegacyOpen>(reader).await? {
        Received::Current(first) => (None, first),
        Received::Legacy(open) => (Some(open.skipped()), translate_open(shared, open)?),
    };
    first.check().map_err(TransferError::from)?;
    let ClientMessage::Open(open) = first else {
        return Err(DealAborted::new(RefusalCode::Protocol, "the first message must open a deal"));
    };
    Ok((open, legacy_start))
}

/// Records what the client of an ended deal has left unpaid, and how many bytes it was sent.
async fn record_ended_deal(
    shared: &TradeState,
    (debt, channel): (DebtGuard, Option<Address>),
    provider: &Provider,
) -> Result<(), DealAborted> {
    debt.close(provider).await?;
    if let Some(channel) = channel {
        let (payments, sent) = (Arc::clone(&shared.payments), provider.sent());
        shared.pool.run(move || payments.record_served(&channel, sent)).await?;
    }
    Ok(())
}

/// Returns the number of bytes that a client wants of content of `size`, or `None` if that is unknown, because it already has
/// more than the upper levels of the DAG.
fn expected_size(open: &DealRequest, size: ByteCount) -> Option<ByteCount> {
    let held = open.held.runs().filter(|(is_held, _)| *is_held).map(|(_, count)| count);
    let has_little = held.fold(0u64, u64::saturating_add) <= MAX_UPPER_BLOCKS;
    let is_offer = matches!(open.grant, Grant::Offer(_) | Grant::PrivateOffer { .. });
    (is_offer && has_little && open.held.wanted == Wanted::All).then_some(size)
}

/// Records a completed transfer in the usage statistics of the root, with the payments received as its revenue.
pub(crate) async fn record_delivery(
    shared: &TradeState,
    store: Store,
    (peer, root): (PeerId, Cid),
    provider: &Provider,
) -> Result<(), DealAborted> {
    let (bytes, revenue) = (provider.sent(), provider.paid());
    // The client already had all blocks.
    if bytes.is_zero() {
        return Ok(());
    }
    let recorded = shared.pool.run(move || {
        let peer = peer.to_bytes();
        store.record_delivery(&root, CompletedTransfer { peer: &peer, bytes, revenue, now: unix_seconds() })
    });
    if let Err(error) = recorded.await? {
        tracing::warn!(%root, error = %error_chain(&error), "cannot record the use of a root");
    }
    Ok(())
}

/// Returns the accepted vouchers of the client's payment channel. They are sent to the client, because it may have
/// been restored from an older backup.
async fn accepted_vouchers(
    shared: &TradeState,
    channel: Option<Address>,
) -> Result<Vec<Vec<u8>>, DealAborted> {
    let Some(channel) = channel else { return Ok(Vec::new()) };
    let payments = Arc::clone(&shared.payments);
    let mut vouchers = shared.pool.run(move || payments.accepted_vouchers(&channel)).await?;
    vouchers.truncate(limit::LANES);
    Ok(vouchers)
}

/// The state of a running deal in which this node is the provider. The sending and the receiving half share the state
/// machine, and never hold its lock across an `await`.
pub(crate) struct ServedDeal<'a> {
    shared: &'a Arc<TradeState>,
    debt: &'a DebtGuard,
    channel: Option<Address>,
    permit: DealPermit,
    active: ActiveDeal,
    provider: Mutex<Provider>,
    /// Notified when the client has sent credit or a payment, or has ended the deal.
    changed: Notify,
    /// The error with which the deal ends. The sending half reports it between two frames, because it must not
    /// interrupt a block.
    error: Mutex<Option<DealAborted>>,
}

impl<'a> ServedDeal<'a> {
    /// Creates the state of a deal. `channel` pays for it, unless it is free.
    pub(crate) fn new(
        shared: &'a Arc<TradeState>,
        (debt, channel): (&'a DebtGuard, Option<Address>),
        (permit, active): (DealPermit, ActiveDeal),
        provider: Provider,
    ) -> Self {
        let (provider, error) = (Mutex::new(provider), Mutex::new(None));
        Self { shared, debt, channel, permit, active, provider, changed: Notify::new(), error }
    }

    /// Returns the state that all transfers share.
    pub(crate) const fn shared(&self) -> &'a Arc<TradeState> {
        self.shared
    }

    /// Returns the final state of the provider's state machine after the deal has ended.
    pub(crate) fn into_provider(self) -> Provider {
        self.provider.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    /// Handles the client's messages until `sending` has ended, the client has disconnected, or another client needs
    /// the permit.
    pub(crate) async fn run<R: futures::AsyncRead + Unpin>(
        &self,
        reader: &mut FrameReader<R>,
        sending: impl Future<Output = Result<(), DealAborted>>,
    ) -> Result<(), DealAborted> {
        tokio::select! {
            sent = sending => sent,
            error = self.receive(reader) => Err(error),
            () = self.permit.displaced() => Err(DealAborted::displaced()),
        }
    }

    /// Locks the provider's state machine.
    fn provider(&self) -> MutexGuard<'_, Provider> {
        self.provider.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends all blocks of the deal as fast as credit and payments allow, and waits for the last payment.
    pub(crate) async fn send<W: futures::AsyncWrite + Unpin>(
        &self,
        writer: &mut FrameWriter<W>,
        blocks: BlockReader,
    ) -> Result<(), DealAborted> {
        let pool = &self.shared.pool;
        if !blocks.is_at_end() {
            self.wait_for_first_payment().await?;
        }
        let (mut blocks, mut batch) = pool.run(move || blocks.read_batch()).await??;
        loop {
            if batch.is_empty() {
                let Some(arriving) = blocks.pending_retrieval() else { break };
                self.wait_for_blocks(writer, arriving).await?;
                (blocks, batch) = pool.run(move || blocks.read_batch()).await??;
                continue;
            }
            // Read the next batch while this one is being sent.
            let read = pool.run(move || blocks.read_batch());
            let (sent, read) = tokio::join!(self.send_batch(writer, batch), read);
            if !sent? {
                break;
            }
            (blocks, batch) = read??;
        }
        self.finish_sending(writer).await
    }

    /// Waits until more of the content has arrived that this node is still retrieving. Tells the client at intervals to
    /// keep waiting.
    pub(crate) async fn wait_for_blocks<W: futures::AsyncWrite + Unpin>(
        &self,
        writer: &mut FrameWriter<W>,
        arriving: &mut ArrivingContent,
    ) -> Result<(), DealAborted> {
        let begun = Instant::now();
        writer.flush().await?;
        loop {
            let changed = self.changed.notified();
            self.check_running()?;
            tokio::select! {
                () = arriving.changed() => break,
                () = changed => {}
                () = sleep(KEEP_ALIVE) => {
                    let follows = self.provider().keep_alive();
                    writer.send(&follows).await?;
                    self.permit.on_blocks_awaited(Instant::now());
                }
            }
        }
        self.provider().on_blocks_awaited(begun.elapsed(), Instant::now());
        Ok(())
    }

    /// Sends a batch of blocks. Returns false if the client needs no more blocks.
    async fn send_batch<W: futures::AsyncWrite + Unpin>(
        &self,
        writer: &mut FrameWriter<W>,
        batch: Vec<(BlockHeader, Buf)>,
    ) -> Result<bool, DealAborted> {
        for (header, data) in batch {
            let size = ByteCount::of(&data);
            if !self.wait_to_send(writer, size).await? {
                return Ok(false);
            }
            writer.write_block(&header, &data).await?;
            let now = Instant::now();
            self.provider().on_sent(size, now);
            self.permit.record_sent(size, now);
            self.active.add(size, now);
        }
        Ok(true)
    }

    /// Waits until a block of `size` bytes may be sent. Returns false if the client needs no more blocks.
    async fn wait_to_send<W: futures::AsyncWrite + Unpin>(
        &self,
        writer: &mut FrameWriter<W>,
        size: ByteCount,
    ) -> Result<bool, DealAborted> {
        loop {
            let changed = self.changed.notified();
            self.check_running()?;
            let next = self.provider().next(size, Instant::now())?;
            match next {
                SendStep::Send => return Ok(true),
                SendStep::Close => return Ok(false),
                SendStep::AwaitPayment(Some(bill)) => writer.queue(&bill)?,
                SendStep::AwaitPayment(None) | SendStep::AwaitCredit => {}
                SendStep::AwaitFunds => {
                    writer.flush().await?;
                    self.wait_for_funds(changed).await?;
                    continue;
                }
            }
            writer.flush().await?;
            self.wait_for_change(changed).await?;
        }
    }

    /// Waits until other deals of the client release money that this deal needs. Fails if there are none.
    async fn wait_for_funds(&self, changed: impl Future<Output = ()>) -> Result<(), DealAborted> {
        let released = self.shared.exposure_released.notified();
        if self.raise_exposure().await? {
            return Ok(());
        }
        self.debt.check_other_deals()?;
        tokio::select! {
            () = released => Ok(()),
            waited = self.wait_for_change(changed) => waited,
        }
    }

    /// Raises the amount of content that the client may receive without having paid for it, as far as its limits allow,
    /// and writes it to disk first. Returns whether it has changed.
    async fn raise_exposure(&self) -> Result<bool, DealAborted> {
        let size = self.provider().max_exposure();
        let is_raised = self.debt.raise_exposure(size);
        if is_raised {
            self.debt.store().await?;
            self.debt.limit(&mut self.provider());
        }
        Ok(is_raised)
    }

    /// Tells the client that all blocks were sent, and waits for the final payment.
    async fn finish_sending<W: futures::AsyncWrite + Unpin>(
        &self,
        writer: &mut FrameWriter<W>,
    ) -> Result<(), DealAborted> {
        loop {
            let changed = self.changed.notified();
            self.check_running()?;
            let closing = self.provider().next_closing_step(Instant::now())?;
            let (frames, is_over) = match closing {
                ClosingStep::Finish(frames) => (frames, true),
                ClosingStep::AwaitPayment(frames) => (frames, false),
            };
            for frame in &frames {
                writer.queue(frame)?;
            }
            writer.flush().await?;
            if is_over {
                return Ok(());
            }
            self.wait_for_change(changed).await?;
        }
    }

    /// Waits for a change of the state machine. Fails if the client's deadline passes first.
    async fn wait_for_change(&self, changed: impl Future<Output = ()>) -> Result<(), DealAborted> {
        let deadline = self.provider().deadline();
        tokio::select! {
            () = changed => Ok(()),
            () = sleep_until(deadline.into()) => Ok(self.provider().on_tick(Instant::now())?),
        }
    }

    /// Fails if the receiving half has ended the deal.
    fn check_running(&self) -> Result<(), DealAborted> {
        let error = self.error.lock().unwrap_or_else(PoisonError::into_inner).take();
        error.map_or(Ok(()), Err)
    }
}
