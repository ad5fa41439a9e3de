//! Fetching popular content on the node's own initiative, within a budget.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use multiaddr::Protocol;
use pop_content::retrieval::{FetchRequest, RetrievalJob, Retriever, SourceChoice, SourceFailure};
use pop_dag::{Audience, Cid};
use pop_exchange::interest::{PopularRoot, PopularityReport, rank_roots};
use pop_exchange::offer::OfferStrategy;
use pop_exchange::replicate::CopyQuotas;
use pop_net::{Multiaddr, PeerId};
use pop_store::Store;
use pop_task::{error_chain, unix_seconds};
use pop_units::{ByteCount, PricePerByte};
use tokio::time::sleep;

use super::dispatch::peer_network;
use super::{ReplicationState, summary};
use crate::daily_usage::DailyUsage;

/// The maximum number of peers whose summaries are compared. Each has up to 64 KiB.
const MAX_REPORTS: usize = 64;
/// The maximum number of peers that are asked for an offer.
const MAX_PROVIDERS: usize = 8;
/// The timeout for finding an offer.
const OFFER_TIMEOUT: Duration = Duration::from_secs(30);

/// The settings for fetching popular content.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InterestSettings {
    /// How often to look for popular content.
    pub(crate) interval: Duration,
    /// The maximum size of the fetched content in 24 hours.
    pub(crate) budget: ByteCount,
    /// The maximum price.
    pub(crate) max_price: PricePerByte,
}

/// Fetches popular content at regular intervals, until the node stops.
pub(crate) async fn run_popular_fetches(
    state: Arc<ReplicationState>,
    retriever: Retriever,
    settings: InterestSettings,
) {
    let (db, mut budget) = (state.shared.store.state(), CopyQuotas::new(settings.budget, 1));
    let restore = move || {
        DailyUsage::POPULAR.restore(&db, &mut budget, unix_seconds());
        budget
    };
    let Ok(mut budget) = state.shared.pool.run(restore).await else { return };
    loop {
        // With jitter, so that nodes that were started together do not ask each other at the same time.
        sleep(settings.interval.mul_f64(rand::random_range(0.75..1.25))).await;
        fetch_popular(&state, &retriever, &settings, &mut budget).await;
    }
}

/// Asks peers which roots are popular with them, and fetches the most popular ones as far as the quota allows. Returns
/// the number of fetched roots.
pub(crate) async fn fetch_popular(
    state: &Arc<ReplicationState>,
    retriever: &Retriever,
    settings: &InterestSettings,
    budget: &mut CopyQuotas,
) -> usize {
    let (reports, reporters) = collect_reports(state).await;
    let own_uses = incomplete_root_uses(state, reporters.keys().copied().collect()).await;
    let (own, mut fetched) = (state.shared.net.local_peer_id(), 0);
    for found in rank_roots(&reports, &own_uses) {
        if !is_wanted(state, &found).await {
            continue;
        }
        // The budget is a quota of this node for itself.
        let Ok(reserved) =
            budget.reserve_copy(own, found.size, state.shared.store.capacity(), Instant::now())
        else {
            continue;
        };
        let peers = reporters.get(&found.root).into_iter().flatten().take(MAX_PROVIDERS);
        let peers = peers.map(|peer| Multiaddr::empty().with(Protocol::P2p(*peer))).collect();
        let result = fetch_root(state, retriever, &found, settings.max_price, peers).await;
        let used = result.as_ref().copied().unwrap_or_default();
        budget.release_copy(&own, reserved, used);
        let record = move |store: &Store| {
            DailyUsage::POPULAR.record(&store.state(), &own.to_bytes(), used, unix_seconds())
        };
        // Fails only if the node is stopping.
        let _ = state.shared.with_store(record).await;
        match result {
            Ok(size) => {
                fetched += 1;
                tracing::info!(root = %found.root, %size, "popular content stored");
            }
            Err(error) => {
                tracing::debug!(root = %found.root, error = %error_chain(&error), "cannot fetch popular content");
            }
        }
    }
    fetched
}

/// The peers that have reported each root.
type Reporters = HashMap<Cid, Vec<PeerId>>;

/// Asks the connected peers which roots are popular with them.
async fn collect_reports(state: &ReplicationState) -> (Vec<PopularityReport>, Reporters) {
    let peers = state.shared.net.peers().await.unwrap_or_default();
    let asked = peers.iter().filter_map(|peer| Some((peer.peer, peer_network(peer)?))).take(MAX_REPORTS);
    let asked = asked.map(|(peer, network)| async move {
        let answer = summary::request_summary(state, peer, true).await;
        let answer = answer.inspect_err(|error| tracing::debug!(%peer, %error, "peer has sent no summary"));
        let record = state.shared.peer_record(&peer);
        let roots = answer.ok()?.roots;
        Some((peer, PopularityReport { network, deals: record.deals, faults: record.faults, roots }))
    });
    let (mut reports, mut reporters) = (Vec::new(), Reporters::new());
    for (peer, report) in join_all(asked).await.into_iter().flatten() {
        report.roots.iter().for_each(|found| reporters.entry(found.root).or_default().push(peer));
        reports.push(report);
    }
    (reports, reporters)
}

/// Returns how often each of these roots was used, if this node stores it only in part.
async fn incomplete_root_uses(state: &ReplicationState, roots: Vec<Cid>) -> HashMap<Cid, u64> {
    let read = move |store: &Store| {
        let refs = roots.iter().filter_map(|root| store.ref_meta(root).ok().flatten());
        // Retrieving a part is a use that is not counted in the frequency.
        refs.filter(|found| !found.complete)
            .map(|found| (found.root, found.frequency.saturating_add(1)))
            .collect()
    };
    state.shared.with_store(read).await.unwrap_or_default()
}

/// Returns whether a popular root is missing and not withheld, and the eviction policy would keep it.
async fn is_wanted(state: &ReplicationState, found: &PopularRoot) -> bool {
    let (store, PopularRoot { root, size, .. }) = (state.shared.store.clone(), *found);
    let private = state.shared.private.clone();
    let is_wanted = move || {
        let is_here = store.ref_meta(&root)?.is_some_and(|known| known.complete);
        Ok::<_, pop_store::Error>(
            !is_here && !private.is_withheld(&root, &store) && store.should_store(&root, size),
        )
    };
    matches!(state.shared.pool.run(is_wanted).await, Ok(Ok(true)))
}

/// Fetches a popular root from the peers that have reported it, and returns its size. What it pays for gets `max_price` as
/// its floor.
async fn fetch_root(
    state: &Arc<ReplicationState>,
    retriever: &Retriever,
    found: &PopularRoot,
    max_price: PricePerByte,
    peers: Vec<Multiaddr>,
) -> Result<ByteCount, SourceFailure> {
    let request = FetchRequest {
        max_price,
        max_spend: max_price.cost_of(found.size).ok(),
        // `replicate_max_price` is 0 by default.
        has_written_limit: true,
        max_size: Some(found.size),
        peers,
        strategy: OfferStrategy::Cheapest,
        max_providers: 1,
        audience: Audience::NamedNodes,
        ..FetchRequest::whole_root(found.root, OFFER_TIMEOUT)
    };
    let earlier = state.shared.store.root_price(&found.root).floor.unwrap_or_default();
    let may_pay = !max_price.is_free();
    if may_pay {
        // The retrieval commits the root, and its price must hold from then on.
        let prices = state.provider.prices();
        let root = found.root;
        state.shared.pool.run(move || prices.set_floor(&root, earlier.max(max_price), None)).await??;
    }
    let retrieved = retriever.retrieve(RetrievalJob::new(request, SourceChoice::All)).await;
    if may_pay {
        // After a failure, it is unknown whether the stored part was paid for.
        let was_free = retrieved.as_ref().is_ok_and(|done| done.fetched.spent.is_zero());
        let prices = state.provider.prices();
        let root = found.root;
        let settle = move || {
            if was_free {
                prices.set_floor(&root, earlier, None)?;
            }
            prices.clear_floor(&root)
        };
        state.shared.pool.run(settle).await??;
    }
    let fetched = retrieved?.fetched;
    let (store, root) = (state.shared.store.clone(), found.root);
    let own = state.shared.net.local_peer_id().to_bytes();
    state
        .shared
        .pool
        .run(move || store.set_annotation(&root, summary::COPY_ANNOTATION, Some(&own)))
        .await??;
    Ok(fetched.size)
}
