//! Retrieval of missing content from other members of the cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pop_dag::{Cid, Walk};
use pop_exchange::cluster::{Requester, Retention, Source};
use pop_exchange::deal::client::DealTerms;
use pop_exchange::deal::{Client, MissingBlocks, TransferError};
use pop_net::{PeerId, Stream, TransportKind};
use pop_retrieval::staging::{commit, staging_name};
use pop_retrieval::{FetchObserver, FetchRequest, Fetched, Purchase};
use pop_rpc::Reporter;
use pop_store::{Staging, Store};
use pop_task::{error_chain, unix_seconds};
use pop_units::{AttoFil, ByteCount, PricePerByte};
use pop_wire::cluster::RetrievalTerms;
use pop_wire::transfer::{Grant, RefusalCode};
use pop_wire::{DealId, TRANSFER, limit};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::SharedCache;
use crate::active_deals::DealLabel;
use crate::buy::{DealTotals, PurchaseParams, run_client};
use crate::error::{DealError, FetchError};
use crate::local_blocks::scan_local_blocks;
use crate::shared::TradeState;

/// How long a member may take to answer a ping. Members are close to each other, and this time is lost once if one hangs.
const PING_TIMEOUT: Duration = Duration::from_millis(400);
/// When the first ping is sent during a deal. Most deals are shorter.
const FIRST_PING: Duration = Duration::from_millis(200);
/// The interval between further pings.
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of deals for one retrieval. Each but the last transfers the blocks of one survey, which has a limit.
const MAX_DEALS: u32 = 16;

/// The error for content that the responsible member of the cluster has searched for and not found. Contains what it
/// has tried.
#[derive(Debug, thiserror::Error)]
#[error("not found: {0}")]
pub struct ContentNotFound(pub(crate) String);

/// Retrieves content from other members and commits it. Returns `None` if there are none, or if none of them sends it.
/// `terms` allow the member that keeps the content to retrieve it for this node. If the future is dropped, verified blocks
/// stay staged until the space is needed.
///
/// # Errors
/// A search by this node would be useless.
pub(crate) async fn fetch_from_members(
    shared: &Arc<TradeState>,
    request: &FetchRequest,
    terms: Option<RetrievalTerms>,
    progress: &Reporter,
    observer: Option<Arc<dyn FetchObserver>>,
) -> Result<Option<Fetched>, ContentNotFound> {
    // Private content has named providers too.
    let cache = shared.cluster.as_ref().filter(|_| request.peers.is_empty() && request.private.is_none());
    let Some(cache) = cache else { return Ok(None) };
    // Without terms, this node already retrieves the content for another member.
    let requester = if terms.is_some() { Requester::Local } else { Requester::Member };
    let sources = cache.members().sources(&request.root, requester, Instant::now());
    if sources.is_empty() {
        return Ok(None);
    }
    let name =
        format!("{}@cluster-{}", staging_name(request), if terms.is_some() { "client" } else { "owner" });
    let _lock = shared.names.lock(&name).await;
    let store = shared.store.clone();
    // After an error of the store, the next attempt reports it.
    let Ok(Ok(staging)) = shared.pool.run(move || open_staging(&store, &name)).await else { return Ok(None) };
    if let Some(observer) = &observer {
        observer.on_staging(&staging);
    }
    let fetch =
        MemberFetch { shared, cache, request, terms, staging, progress, observer, begun: Instant::now() };
    for source in sources {
        match fetch.ask(source).await {
            Ok((target, transport)) => match fetch.commit(target, (source.peer, transport)).await {
                Ok(fetched) => return Ok(Some(fetched)),
                Err(error) => tracing::warn!(error = %error_chain(&error), "cannot keep content of a member"),
            },
            Err(DealError::Peer(TransferError::Refused { code: RefusalCode::NotFound, why })) => {
                fetch.discard_if_empty().await;
                return Err(ContentNotFound(why.to_string()));
            }
            Err(error) => {
                tracing::debug!(peer = %source.peer, root = %request.root, error = %error_chain(&error), "member did not send content");
            }
        }
    }
    fetch.discard_if_empty().await;
    Ok(None)
}

/// Opens a staging area for content from other members of the cluster. It does not survive a restart, because members
/// send the content again for free. Blocks the thread.
fn open_staging(store: &Store, name: &str) -> Result<Staging, pop_store::Error> {
    let staging = store.stage(name)?;
    staging.set_discardable(unix_seconds())?;
    Ok(staging)
}

/// A running retrieval of content from other members of the cluster.
struct MemberFetch<'a> {
    shared: &'a Arc<TradeState>,
    cache: &'a SharedCache,
    request: &'a FetchRequest,
    terms: Option<RetrievalTerms>,
    staging: Staging,
    progress: &'a Reporter,
    observer: Option<Arc<dyn FetchObserver>>,
    begun: Instant,
}

impl MemberFetch<'_> {
    /// Retrieves the missing blocks from a member of the cluster. Returns the block that the path resolves to, and the
    /// transport of the last deal.
    async fn ask(&self, source: Source) -> Result<(Option<Cid>, Option<TransportKind>), DealError> {
        let permits = &self.cache.permits(source.may_retrieve).fetched;
        let _permit = permits.acquire().await.map_err(|_| DealError::Stopped)?;
        for _ in 0..MAX_DEALS {
            let missing = self.missing().await?;
            if missing.walk.want().is_none() {
                return Ok((missing.walk.target().copied(), None));
            }
            let stream = self.open(source.peer).await?;
            let (totals, result) = tokio::select! {
                done = self.deal(source, stream, missing) => done,
                () = self.wait_until_dead(source.peer) => {
                    self.cache.members().on_silence(&source.peer, Instant::now());
                    return Err(DealError::Unreachable("the member does not answer".to_owned()));
                }
            };
            match &result {
                Err(DealError::Peer(TransferError::Closed | TransferError::Silence { .. })) => {
                    self.cache.members().on_silence(&source.peer, Instant::now());
                }
                Ok(()) | Err(_) => self.cache.members().on_answer(&source.peer),
            }
            result?;
            if totals.target.is_some() {
                return Ok((totals.target, totals.transport));
            }
        }
        Err(DealError::Peer(TransferError::Closed))
    }

    /// Finds the missing blocks, and adds the local ones to the staging area.
    async fn missing(&self) -> Result<MissingBlocks, DealError> {
        let (staging, root) = (self.staging.clone(), self.request.root);
        let scope = self.request.scope();
        let find =
            move || Ok::<_, FetchError>(scan_local_blocks(&staging, Walk::new(root, &scope)?)?.finish()?);
        self.shared.pool.run(find).await?.map_err(|error| match error {
            FetchError::Store(error) => DealError::Store(error),
            other => DealError::Unreachable(other.to_string()),
        })
    }

    /// Opens a substream to a member of the cluster. If that fails, the member is not asked again for a while.
    async fn open(&self, member: PeerId) -> Result<Stream, DealError> {
        let opened = timeout(PING_TIMEOUT, self.shared.net.open_stream(member, TRANSFER)).await;
        let why = match opened {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error.to_string(),
            Err(late) => late.to_string(),
        };
        self.cache.members().on_silence(&member, Instant::now());
        Err(DealError::Unreachable(why))
    }

    /// Waits until a member of the cluster no longer answers pings. A member that retrieves content can be silent in a
    /// deal for seconds.
    async fn wait_until_dead(&self, member: PeerId) {
        let mut wait = FIRST_PING;
        loop {
            sleep(wait).await;
            if self.shared.net.ping(member, PING_TIMEOUT).await.is_err() {
                return;
            }
            wait = PING_INTERVAL;
        }
    }

    /// Runs a free deal with a member of the cluster for the missing blocks.
    async fn deal(
        &self,
        source: Source,
        stream: Stream,
        missing: MissingBlocks,
    ) -> (DealTotals, Result<(), DealError>) {
        let mut priority = self.shared.net.prioritize(source.peer);
        priority.keep();
        let retrieve = self.terms.clone().filter(|_| source.may_retrieve).map(Box::new);
        let label = DealLabel::receive(self.request.root, source.peer, &stream, None);
        let purchase = PurchaseParams {
            terms: DealTerms {
                deal: DealId::new(rand::random()),
                root: self.request.root,
                scope: self.request.scope(),
                // The member may not know it either.
                size: ByteCount::new(u64::MAX),
                price: PricePerByte::FREE,
                interval: limit::INTERVAL_MIN,
                interval_max: limit::INTERVAL_MAX,
                budget: AttoFil::ZERO,
                can_wait: true,
            },
            grant: Grant::Member { retrieve },
            lane: None,
            payer: None,
            forwarded: None,
            debt: None,
            spending: None,
            is_background: false,
            staging: self.staging.clone(),
            missing,
            stop: CancellationToken::new(),
            active: self.shared.active_deals.begin(label, Instant::now()),
        };
        let mut on_progress = |_: &Client| {
            let stored = self.staging.bytes();
            self.progress.report("transfer", stored.get(), None);
            self.observe(stored, None);
        };
        run_client(self.shared, stream, purchase, &mut on_progress).await
    }

    /// Reports the progress to the observer, if there is one.
    fn observe(&self, stored: ByteCount, total: Option<ByteCount>) {
        if let Some(observer) = &self.observer {
            observer.on_progress(stored, total);
        }
    }

    /// Commits the content that members of the cluster have sent. If another member is responsible for it, it is
    /// evicted first.
    async fn commit(
        &self,
        target: Option<Cid>,
        (provider, transport): (PeerId, Option<TransportKind>),
    ) -> Result<Fetched, FetchError> {
        let size = self.staging.bytes();
        // All blocks are here, so the retrieval continues even if no request waits for it.
        self.observe(size, Some(size));
        let (staging, request, store) =
            (self.staging.clone(), self.request.clone(), self.shared.store.clone());
        let retention = self.cache.members().retention(&request.root, Instant::now());
        let committed = self.shared.pool.run(move || {
            commit(staging, &request, target)?;
            match retention {
                Retention::Owned => Ok(()),
                Retention::Copy(keep_after) => store.mark_copy(&request.root, keep_after),
            }
        });
        committed.await??;
        self.cache.counters.on_fetched_from_member();
        Ok(Fetched {
            size,
            provider: Some(provider),
            transport,
            purchases: vec![Purchase { provider, size, spent: AttoFil::ZERO }],
            offers: 0,
            spent: AttoFil::ZERO,
            fees: AttoFil::ZERO,
            paid_through: None,
            vouchers: 0,
            routing: Duration::ZERO,
            transfer: self.begun.elapsed(),
        })
    }

    /// Discards the staging area if no member of the cluster has sent anything.
    async fn discard_if_empty(&self) {
        if self.staging.bytes().is_zero() {
            let staging = self.staging.clone();
            // If this fails, the store discards it when it needs space.
            let _ = self.shared.pool.run(move || staging.discard()).await;
        }
    }
}
