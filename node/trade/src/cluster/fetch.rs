//! Retrieval of missing content from other members of the cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};

use pop_api_error::ApiError;
use pop_content::retrieval::{Attempt, FailureKind, FetchRequest, Fetched, Purchase, SourceFailure};
use pop_dag::Cid;
use pop_exchange::cluster::{Requester, Source};
use pop_exchange::deal::{Client, MissingBlocks, TransferError};
use pop_exchange::wire::member;
use pop_exchange::wire::transfer::{Grant, RefusalCode};
use pop_net::{PeerId, Stream, TransportKind};
use pop_rpc::ErrorCode;
use pop_store::Staging;
use pop_task::error_chain;
use pop_units::{AttoFil, ByteCount};
use tokio::time::{sleep, timeout};

use super::SharedCache;
use crate::client::ClientState;
use crate::client::deal::{DealTotals, PurchaseParams, run_client};
use crate::client::error::FetchError;
use crate::client::local_blocks::{find_missing, find_missing_level};
use crate::payments::DealError;
use crate::shared::DealLabel;

/// How long a member may take to answer a ping. Members are close to each other, and this time is lost once if one hangs.
const PING_TIMEOUT: Duration = Duration::from_millis(400);
/// The same for a member in another place.
const FAR_PING_TIMEOUT: Duration = Duration::from_secs(3);
/// When the first ping is sent during a deal. Most deals are shorter.
const FIRST_PING: Duration = Duration::from_millis(200);
/// The interval between further pings.
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of deals for one retrieval. Each but the last transfers the blocks of one survey, which has a limit.
const MAX_DEALS: u32 = 16;

/// Retrieves the missing blocks from other members.
///
/// # Errors
/// None of them sends the content. The error is final if the responsible member has searched for it in vain.
pub(super) async fn fetch_from_members(cache: &SharedCache, attempt: &Attempt) -> Result<(), SourceFailure> {
    // Without terms, this node already retrieves the content for another member.
    let requester = if attempt.member_terms().is_some() { Requester::Local } else { Requester::Member };
    let sources = cache.members.lock().sources(&attempt.request().root, requester, Instant::now());
    fetch_from(cache, attempt, sources).await
}

/// Like [`fetch_from_members`], but asks the given members in their order.
pub(super) async fn fetch_from(
    cache: &SharedCache,
    attempt: &Attempt,
    sources: Vec<Source>,
) -> Result<(), SourceFailure> {
    fetch_by_levels(cache, attempt, sources, 0).await
}

/// Like [`fetch_from`], with a deal for each of the upper `levels` of the DAG. That takes round trips, but the blocks of an
/// earlier version are not sent.
pub(super) async fn fetch_by_levels(
    cache: &SharedCache,
    attempt: &Attempt,
    sources: Vec<Source>,
    levels: u32,
) -> Result<(), SourceFailure> {
    let (request, begun) = (attempt.request(), Instant::now());
    let fetch =
        MemberFetch { state: &cache.client, cache, request, attempt, staging: &attempt.staged().staging };
    for source in sources {
        match fetch.ask(source, levels).await {
            Ok((target, transport)) => {
                let (provider, size) = (source.peer, fetch.staging.bytes());
                let purchases = vec![Purchase { provider, size, spent: AttoFil::ZERO }];
                let transfer = begun.elapsed();
                attempt.set_deals(Fetched {
                    provider: Some(provider),
                    transport,
                    purchases,
                    transfer,
                    ..Fetched::default()
                });
                attempt.set_complete(target);
                return Ok(());
            }
            Err(DealError::Peer(TransferError::Refused { code: RefusalCode::NotFound, why })) => {
                let error = ApiError::new(ErrorCode::NotFound, format!("not found: {why}"));
                return Err(SourceFailure::new(FailureKind::Final, error).with_tried(why.to_string()));
            }
            // The store would refuse the next source too.
            Err(DealError::Store(error))
                if error.is_full() || matches!(error, pop_store::Error::Denied { .. }) =>
            {
                return Err(error.into());
            }
            Err(error) => {
                tracing::debug!(peer = %source.peer, root = %request.root, error = %error_chain(&error), "member did not send content");
            }
        }
    }
    Err(SourceFailure::not_found(""))
}

/// A running retrieval of content from other members of the cluster.
struct MemberFetch<'a> {
    state: &'a Arc<ClientState>,
    cache: &'a SharedCache,
    request: &'a FetchRequest,
    attempt: &'a Attempt,
    staging: &'a Staging,
}

impl MemberFetch<'_> {
    /// Retrieves the missing blocks from a member of the cluster. Returns the block that the path resolves to, and the
    /// transport of the last deal.
    async fn ask(
        &self,
        source: Source,
        levels: u32,
    ) -> Result<(Option<Cid>, Option<TransportKind>), DealError> {
        let permits = &self.cache.permits(source.may_retrieve).fetched;
        let _permit = permits.acquire().await.map_err(|_| DealError::Stopped)?;
        for deal in 0..levels.saturating_add(MAX_DEALS) {
            let missing = self.missing(deal < levels).await?;
            if missing.walk.want().is_none() {
                return Ok((missing.walk.target().copied(), None));
            }
            let stream = self.open(source.peer).await?;
            let (totals, result) = tokio::select! {
                done = self.deal(source, stream, missing) => done,
                () = self.wait_until_dead(source.peer) => {
                    self.cache.members.lock().on_silence(&source.peer, Instant::now());
                    return Err(DealError::Unreachable("the member does not answer".to_owned()));
                }
            };
            if let Err(DealError::Peer(TransferError::Closed | TransferError::Silence { .. })) = result {
                self.cache.members.lock().on_silence(&source.peer, Instant::now());
            } else {
                self.cache.members.lock().on_answer(&source.peer);
            }
            result?;
            if totals.target.is_some() {
                return Ok((totals.target, totals.transport));
            }
        }
        Err(DealError::Peer(TransferError::Closed))
    }

    /// Finds the missing blocks, and adds the local ones to the staging area.
    async fn missing(&self, is_level: bool) -> Result<MissingBlocks, DealError> {
        let (staging, root, scope) = (self.staging.clone(), self.request.root, self.request.scope());
        let scan = if is_level { find_missing_level } else { find_missing };
        let find = move || scan(&staging, root, &scope);
        self.state.shared.pool.run(find).await?.map_err(|error| match error {
            FetchError::Store(error) => DealError::Store(error),
            other => DealError::Unreachable(other.to_string()),
        })
    }

    /// Opens a substream to a member of the cluster. If that fails, the member is not asked again for a while.
    async fn open(&self, member: PeerId) -> Result<Stream, DealError> {
        self.cache.prefer_tcp(member).await;
        let opened =
            timeout(self.ping_timeout(member), self.state.shared.net.open_stream(member, member::CONTENT))
                .await;
        let why = match opened {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => error.to_string(),
            Err(late) => late.to_string(),
        };
        self.cache.members.lock().on_silence(&member, Instant::now());
        Err(DealError::Unreachable(why))
    }

    /// Waits until a member of the cluster neither answers pings nor sends data. A member that retrieves content can be
    /// silent in a deal for seconds, and on a slow link, pings wait behind the blocks.
    async fn wait_until_dead(&self, member: PeerId) {
        let (net, mut wait) = (&self.state.shared.net, FIRST_PING);
        loop {
            let received = net.received_from(member);
            sleep(wait).await;
            if net.ping(member, self.ping_timeout(member)).await.is_err()
                && net.received_from(member) == received
            {
                return;
            }
            wait = PING_INTERVAL;
        }
    }

    fn ping_timeout(&self, member: PeerId) -> Duration {
        if self.cache.members.lock().is_near(&member) { PING_TIMEOUT } else { FAR_PING_TIMEOUT }
    }

    /// Runs a free deal with a member of the cluster for the missing blocks.
    async fn deal(
        &self,
        source: Source,
        stream: Stream,
        missing: MissingBlocks,
    ) -> (DealTotals, Result<(), DealError>) {
        let mut priority = self.state.shared.net.prioritize(source.peer);
        priority.keep();
        let retrieve = self.attempt.member_terms().cloned().filter(|_| source.may_retrieve).map(Box::new);
        let label = DealLabel::receive(self.request.root, source.peer, &stream, None);
        // The member may not know the size either.
        let size = ByteCount::new(u64::MAX);
        let grant = Grant::Member { retrieve, audience: self.request.audience };
        let purchase =
            PurchaseParams::free(label, self.request.scope(), size, grant, self.staging.clone(), missing);
        let mut on_progress = |_: &Client| {
            self.attempt.on_data();

            self.attempt.staged().report(self.staging.bytes());
        };
        run_client(self.state, stream, purchase, &mut on_progress).await
    }
}
