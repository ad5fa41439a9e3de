//! The task of one retrieval: it connects a [`Session`] to the providers and to the staging area.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use pop_api_error::ApiError;
use pop_dag::{Block, Buf, Cid, identity_data, is_leaf};
use pop_net::{IpfsPeer, PeerId, PriorityGuard};
use pop_retrieval::{Attempt, FailureKind, Fetched, Purchase, SourceFailure};
use pop_rpc::{ErrorCode, TransferDirection};
use pop_units::{AttoFil, ByteCount};
use pop_upstream::{Traversal, UpstreamError};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::Bitswap;
use crate::inbound::{Answer, EventSender, ProviderEvent, SHA2_256};
use crate::message::{Message, Payload, Want};
use crate::outbound::{MAX_IDLE, Outbound};
use crate::session::{Failure, MAX_PROVIDERS, Session};
use crate::stats::TransferGuard;

/// Maximum number of providers that are dialled or used at the same time.
const MAX_LINKS: usize = 8;
/// The traversal continues when fewer needed blocks than this wait for a provider, and looks for twice as many.
const LOOKAHEAD: usize = 256;
/// Maximum number of needed blocks.
const MAX_NEEDED: usize = 2048;
/// The same for blocks with other hash functions than SHA2-256, for each of which an arriving block may be hashed.
const MAX_UNUSUAL: usize = 32;
/// The capacity of the channels for events and for wants.
const QUEUE: usize = 256;
/// The interval at which silence and traffic are checked.
const TICK: Duration = Duration::from_millis(250);
/// Maximum number of providers that an error names.
const MAX_NAMED: usize = 3;

/// The searches for providers, which pass them to a channel.
pub(crate) type Searches<'a> = FuturesUnordered<BoxFuture<'a, Result<(), SourceFailure>>>;

/// A provider of the retrieval.
struct Provider {
    id: PeerId,
    /// The channel to the task that sends its wants; `None` once it is given up.
    wants: Option<mpsc::Sender<Vec<Want>>>,
    /// The number of bytes that were read from it until the last tick.
    traffic: ByteCount,
    received: ByteCount,
    /// Set by its first block.
    transfer: Option<(TransferGuard, PriorityGuard)>,
}

/// A running retrieval. Dropping it cancels its wants.
struct Retrieval<'a> {
    bitswap: &'a Bitswap,
    attempt: &'a Attempt,
    traversal: Arc<Mutex<Traversal>>,
    /// Whether blocks were stored since the traversal has last continued.
    has_stored: bool,
    /// Whether the session knows all missing blocks, because none of them has links.
    knows_all: bool,
    session: Session,
    providers: Vec<Provider>,
    candidates: VecDeque<IpfsPeer>,
    events: EventSender,
}

/// Stores the missing blocks of an attempt from the peers that `searches` pass to `found`.
pub(crate) async fn retrieve(
    bitswap: &Bitswap,
    attempt: &Attempt,
    mut searches: Searches<'_>,
    mut found: mpsc::Receiver<IpfsPeer>,
) -> Result<(), SourceFailure> {
    let (request, begun) = (attempt.request(), Instant::now());
    let (events, mut receiver) = mpsc::channel(QUEUE);
    let on_received = Arc::new(attempt.on_received());
    let traversal =
        Traversal::new((request.root, &request.scope()), attempt.blocks(), attempt.max_size(), on_received)?;
    let traversal = Arc::new(Mutex::new(traversal));
    let missing = traverse(bitswap, &traversal, Vec::new(), Some(LOOKAHEAD)).await?;
    let Some(first) = missing.first() else { return Ok(()) };
    // No peer is asked for the data in an identity CID.
    let root = if identity_data(&request.root).is_some() { *first } else { request.root };
    let session = Session::new(root, usize::from(request.max_providers).max(1));
    let (providers, candidates) = Default::default();
    let mut run = Retrieval {
        bitswap,
        attempt,
        traversal,
        has_stored: false,
        knows_all: false,
        session,
        providers,
        candidates,
        events,
    };
    run.add_needed(missing);
    let (mut errors, mut arrived, mut tick) = (Vec::new(), Vec::new(), tokio::time::interval(TICK));
    let result = loop {
        while let Ok(peer) = found.try_recv() {
            run.add_candidate(peer);
        }
        if !run.advance(Instant::now()) && searches.is_empty() {
            break Err(run.failure(errors));
        }
        tokio::select! {
            _ = receiver.recv_many(&mut arrived, QUEUE) => {}
            Some(peer) = found.recv() => run.add_candidate(peer),
            Some(result) = searches.next() => errors.extend(result.err()),
            _ = tick.tick() => run.count_traffic(),
        }
        match run.on_events(std::mem::take(&mut arrived)).await {
            Ok(false) => {}
            ended => break ended.map(drop),
        }
    };
    attempt.set_deals(run.summary(begun.elapsed()));
    result.map(|()| attempt.set_complete(run.traversal.lock().target()))
}

/// Stores blocks. Then returns up to `limit` missing ones, if there is a limit.
async fn traverse(
    bitswap: &Bitswap,
    traversal: &Arc<Mutex<Traversal>>,
    blocks: Vec<Block>,
    limit: Option<usize>,
) -> Result<Vec<Cid>, SourceFailure> {
    let traversal = Arc::clone(traversal);
    let work = move || -> Result<_, UpstreamError> {
        let mut traversal = traversal.lock();
        blocks.into_iter().try_for_each(|block| traversal.store(block))?;
        let Some(limit) = limit else { return Ok(Vec::new()) };
        loop {
            let missing = traversal.missing_blocks(limit)?;
            // Kubo claims to lack the block of an empty file.
            match missing.iter().find_map(|cid| Block::verify(*cid, Buf::new()).ok()) {
                Some(empty) => traversal.store(empty)?,
                None => return Ok(missing),
            }
        }
    };
    Ok(bitswap.0.pool.run(work).await??)
}

/// Returns whether a CID has another hash function than SHA2-256.
fn is_unusual(cid: &Cid) -> bool {
    [cid.hash().code(), cid.hash().size().into()] != SHA2_256
}

impl Retrieval<'_> {
    fn add_candidate(&mut self, peer: IpfsPeer) {
        let is_known = self.providers.iter().any(|known| known.id == peer.id)
            || self.candidates.iter().any(|known| known.id == peer.id);
        if !is_known
            && peer.id != self.bitswap.0.net.local_peer_id()
            && self.providers.len() + self.candidates.len() < MAX_PROVIDERS
        {
            self.candidates.push_back(peer);
        }
    }

    fn add_needed(&mut self, missing: Vec<Cid>) {
        let (unusual, usual): (Vec<_>, Vec<_>) = missing.into_iter().partition(is_unusual);
        let known: Vec<Cid> = self.session.needed().copied().filter(is_unusual).collect();
        let new = unusual
            .into_iter()
            .filter(|cid| !known.contains(cid))
            .take(MAX_UNUSUAL.saturating_sub(known.len()));
        self.session.add_needed(usual.into_iter().chain(new));
    }

    /// Sends the wants that are due, and replaces providers that are of no use. Returns whether any provider is at work.
    fn advance(&mut self, now: Instant) -> bool {
        self.session.advance(now);
        let is_busy = |run: &Self| {
            (0..run.providers.len())
                .any(|index| run.session.failure(index).is_none() && !run.session.is_idle(index))
        };
        let is_stuck = !is_busy(self) && !self.candidates.is_empty();
        for index in 0..self.providers.len() {
            if is_stuck && self.links() >= MAX_LINKS {
                self.session.fail(index, Failure::Lacks);
            }
            self.flush(index);
        }
        while self.links() < MAX_LINKS
            && let Some(peer) = self.candidates.pop_front()
        {
            let (index, (wants, receiver)) = (self.session.add_provider(now), mpsc::channel(QUEUE));
            let (id, net) = (peer.id, &self.bitswap.0.net);
            self.bitswap.0.subscribers.lock().add(id, index, &self.events);
            self.bitswap.spawn(send_wants(Outbound::new(net, peer), receiver, index, self.events.clone()));
            let traffic = net.received_from(id);
            self.providers.push(Provider {
                id,
                wants: Some(wants),
                traffic,
                received: ByteCount::ZERO,
                transfer: None,
            });
        }
        is_busy(self)
    }

    /// Returns the number of providers that have not been given up.
    fn links(&self) -> usize {
        self.providers.iter().filter(|provider| provider.wants.is_some()).count()
    }

    /// Passes the new wants of a provider to its task, and ends the task if the provider was given up.
    fn flush(&mut self, index: usize) {
        let (provider, wants) = (&mut self.providers[index], self.session.take_wants(index));
        let Some(sender) = &provider.wants else { return };
        if !wants.is_empty() {
            // If the queue is full, the provider becomes silent, and the session repeats the wants.
            let _ = sender.try_send(wants);
        }
        if let Some(failure) = self.session.failure(index) {
            if *failure == Failure::WrongBlock {
                tracing::debug!(peer = %provider.id, "an IPFS peer {failure}");
                self.bitswap.0.stats.lock().counts.wrong_blocks += 1;
            }
            (provider.wants, provider.transfer) = (None, None);
            self.bitswap.0.subscribers.lock().remove(&provider.id, &self.events);
        }
    }

    /// Reports the bytes of blocks that are still arriving.
    fn count_traffic(&mut self) {
        for (index, provider) in self.providers.iter_mut().enumerate() {
            let total = self.bitswap.0.net.received_from(provider.id);
            let more = total.saturating_sub(std::mem::replace(&mut provider.traffic, total));
            if self.session.on_traffic(index, more, Instant::now()) {
                self.attempt.on_data();
            }
        }
    }

    /// Handles events, and stores the needed blocks in them. Returns whether the content is complete.
    async fn on_events(&mut self, events: Vec<(usize, ProviderEvent)>) -> Result<bool, SourceFailure> {
        let mut blocks = Vec::new();
        for (index, event) in &events {
            match event {
                _ if self.session.failure(*index).is_some() => {}
                ProviderEvent::Connected => self.session.on_connected(*index, Instant::now()),
                ProviderEvent::Unreachable(error) => {
                    self.session.fail(*index, Failure::Unreachable(error.to_string()))
                }
                ProviderEvent::Invalid(error) => self.session.fail(*index, Failure::Invalid(*error)),
                ProviderEvent::Answer(answer) => blocks.extend(self.on_answer(*index, answer).await?),
            }
        }
        self.has_stored |= !blocks.is_empty();
        let limit = (self.session.needed().len() + 2 * LOOKAHEAD).min(MAX_NEEDED);
        let is_due = if self.knows_all {
            self.session.needed().len() == 0
        } else {
            self.session.unasked() < LOOKAHEAD
        };
        let limit = (self.has_stored && is_due).then_some(limit);
        if blocks.is_empty() && limit.is_none() {
            return Ok(false);
        }
        let missing = traverse(self.bitswap, &self.traversal, blocks, limit).await?;
        self.has_stored &= limit.is_none();
        if let Some(limit) = limit {
            self.knows_all =
                missing.len() < limit && missing.iter().all(|cid| is_leaf(cid) && !is_unusual(cid));
        }
        let is_complete = limit.is_some() && missing.is_empty();
        self.add_needed(missing);
        Ok(is_complete)
    }

    /// Passes an answer to the session, and returns its needed blocks.
    async fn on_answer(&mut self, index: usize, answer: &Answer) -> Result<Vec<Block>, SourceFailure> {
        let mut verified: Vec<Option<Block>> = answer.hashed.iter().cloned().map(Some).collect();
        if !answer.others.is_empty() {
            let cids: Vec<Cid> = self
                .session
                .needed()
                .chain([&self.attempt.request().root])
                .copied()
                .filter(is_unusual)
                .collect();
            let verify = move |payload: Payload| {
                cids.iter().find_map(|cid| Block::verify(*cid, payload.data.clone()).ok())
            };
            let others = answer.others.clone();
            verified.extend(
                self.bitswap.0.pool.run(move || others.into_iter().map(verify).collect::<Vec<_>>()).await?,
            );
        }
        let now = Instant::now();
        answer.presences.iter().for_each(|presence| self.session.on_presence(index, presence, now));
        verified.retain(|block| {
            let block = block.as_ref().map(|block| (block.cid().hash(), block.size()));
            self.session.on_block(index, block, answer.is_exclusive, now)
        });
        let (provider, state) = (&mut self.providers[index], &self.bitswap.0);
        for block in verified.iter().flatten() {
            let (root, id) = (self.attempt.request().root, provider.id);
            let new = || {
                (
                    TransferGuard::new(&state.stats, root, id, TransferDirection::Receive),
                    state.net.prioritize(id),
                )
            };
            provider.transfer.get_or_insert_with(new).0.add(block.size());
            provider.received = provider.received.saturating_add(block.size());
        }
        Ok(verified.into_iter().flatten().collect())
    }

    /// Returns what each provider has sent.
    fn summary(&self, transfer: Duration) -> Fetched {
        let senders = self.providers.iter().filter(|provider| !provider.received.is_zero());
        let purchase = |provider: &Provider| Purchase {
            provider: provider.id,
            size: provider.received,
            spent: AttoFil::ZERO,
        };
        let provider = senders.clone().max_by_key(|provider| provider.received).map(|provider| provider.id);
        Fetched { provider, purchases: senders.map(purchase).collect(), transfer, ..Fetched::default() }
    }

    /// Returns the error after all providers and searches have ended. The content is not found only if all of them say so.
    fn failure(&self, searches: Vec<SourceFailure>) -> SourceFailure {
        let failures =
            self.providers.iter().enumerate().map(|(index, provider)| {
                (self.session.failure(index).unwrap_or(&Failure::Lacks), provider.id)
            });
        let mut failures: Vec<_> = failures.collect();
        let is_invalid = |failure: &Failure| matches!(failure, Failure::WrongBlock | Failure::Invalid(_));
        failures.sort_by_key(|(failure, _)| (!is_invalid(failure), **failure == Failure::Lacks));
        let named =
            failures.iter().take(MAX_NAMED).map(|(failure, peer)| format!("the IPFS peer {peer} {failure}"));
        let rest = (failures.len() > MAX_NAMED)
            .then(|| format!("{} more did not deliver it", failures.len() - MAX_NAMED));
        let message =
            named.chain(rest).chain(searches.iter().map(ToString::to_string)).collect::<Vec<_>>().join("; ");
        match failures.first().map(|(failure, _)| *failure) {
            Some(failure) if is_invalid(failure) => {
                let error = ApiError::new(ErrorCode::BadInput, message);
                SourceFailure::new(
                    FailureKind::Refused,
                    error.with_hint("only verified blocks are kept; try another peer with --peer"),
                )
            }
            // The source for other nodes says why a named peer is of no use.
            None if !self.attempt.request().peers.is_empty() => SourceFailure::not_found(""),
            None if searches.is_empty() => SourceFailure::not_found("no IPFS peer is known to have it"),
            Some(Failure::Lacks) if searches.is_empty() => SourceFailure::not_found(message),
            Some(_) | None => SourceFailure::unavailable(message),
        }
    }
}

impl Drop for Retrieval<'_> {
    fn drop(&mut self) {
        for index in 0..self.providers.len() {
            self.session.fail(index, Failure::Lacks);
            self.flush(index);
        }
    }
}

/// Connects to a provider, and sends it wants until their channel is closed.
async fn send_wants(
    mut outbound: Outbound,
    mut wants: mpsc::Receiver<Vec<Want>>,
    index: usize,
    events: EventSender,
) {
    let sending = async {
        tokio::select! {
            opened = outbound.open() => opened.map(|_| ())?,
            () = events.closed() => return Ok(()),
        }
        let _ = events.send((index, ProviderEvent::Connected)).await;
        // An empty message keeps the stream open, and so the place of the provider among the connections.
        while let Some(wants) = timeout(MAX_IDLE, wants.recv()).await.unwrap_or(Some(Vec::new())) {
            outbound.send(&Message { wants, ..Message::default() }.encode()).await?;
        }
        Ok(())
    };
    match sending.await {
        Ok(()) => outbound.close().await,
        Err(error) => drop(events.send((index, ProviderEvent::Unreachable(error))).await),
    }
}
