//! Retrieval for `get` and `ls`: from the providers that the caller names, or from gateways, other nodes and the
//! providers in HTTP indexes.

use std::time::SystemTime;

use pop_api_error::{ApiError, Result};
use pop_backing_store::FetchError as BackingStoreError;
use pop_backup::backing_store::FetchedFromBackingStore;
use pop_dag::walk::{ByteRange, ParseByteRangeError};
use pop_dag::{DagScope, Scope};
use pop_exchange::offer::OfferStrategy;
use pop_limiter::TrafficCapReached;
use pop_retrieval::staged_fetch::Watchers;
use pop_retrieval::upstream::{FetchedFromGateway, UpstreamFetchError};
use pop_retrieval::{DEFAULT_PROVIDERS, FetchRequest, Fetched, Purchase};
use pop_rpc::{ErrorCode, GetParams, GetResult, ProviderShare, Reporter, Source};
use pop_trade::FetchError;
use pop_units::{AttoFil, ByteCount};
use pop_upstream::BaseUrl;

use super::peers::parse_address;
use super::share;
use crate::influx::retrieval_point;
use crate::node::NodeState;

/// Retrieves content. `what` selects how much of the DAG below the path is retrieved.
pub(super) async fn retrieve(
    node: &NodeState,
    params: &GetParams,
    what: DagScope,
    progress: &Reporter,
) -> Result<GetResult> {
    let got = from_providers(node, params, what, progress).await?;
    if let Some(influx) = &node.influx {
        influx.write(&retrieval_point(&got, node.net.local_peer_id(), SystemTime::now()));
    }
    Ok(got)
}

/// Retrieves content from the providers that the caller names, or else from any provider.
async fn from_providers(
    node: &NodeState,
    params: &GetParams,
    what: DagScope,
    progress: &Reporter,
) -> Result<GetResult> {
    if node.traffic.shaper().is_cap_reached() {
        return Err(ApiError::new(ErrorCode::Refused, TrafficCapReached.to_string())
            .with_hint("raise it with `pop config set monthly_cap SIZE`, and start the node again"));
    }
    let mut request = build_fetch_request(node, params, what)?;
    if let Some(ticket) = &params.ticket {
        request.private = share::private_access(node, ticket).await?;
    }
    if request.private.is_some() && !params.providers.is_empty() {
        return Err(ApiError::new(ErrorCode::Usage, "no gateway has private content")
            .with_hint("leave out --provider; the ticket names the node that has the content"));
    }
    let gateways = params.providers.iter().map(|text| parse_gateway(text)).collect::<Result<Vec<_>>>()?;
    if !gateways.is_empty() {
        let fetched = node.upstream.fetch_from(&gateways, &request, progress, None).await?;
        return Ok(result_from_gateway(params, fetched));
    }
    for address in &request.peers {
        node.net.check_access(address)?;
    }
    let key = request.private.as_ref().and_then(|private| private.key);
    let fetched = match &params.ticket {
        // If the caller specifies a peer, only that peer is asked.
        Some(ticket) if params.peer.is_none() => share::fetch(node, ticket, request, progress).await?,
        None if params.peer.is_none() => return from_any_provider(node, params, request, progress).await,
        Some(_) | None => node.trade.fetch(request, progress.clone()).await?,
    };
    if let Some(key) = key {
        let (private, root) = (node.private.clone(), params.cid.cid);
        node.pool.run(move || private.set_key(&root, key)).await??;
    }
    Ok(result_from_peers(params, fetched))
}

/// Retrieves content from other members of the cluster, the backing store and the configured gateways, because they cost
/// nothing, then from other nodes, and then from the providers that an index names.
async fn from_any_provider(
    node: &NodeState,
    params: &GetParams,
    request: FetchRequest,
    progress: &Reporter,
) -> Result<GetResult> {
    let terms = Some(request.terms_for_member());
    let fetched = node.trade.fetch_from_members(&request, terms, progress, None).await;
    if let Some(fetched) = fetched.map_err(|error| ApiError::of(ErrorCode::NotFound, &error))? {
        return Ok(result_from_peers(params, fetched));
    }
    let got = from_outside(node, params, request, progress).await?;
    // Another retrieval may have received the content at the same time.
    if got.source != Source::Network || got.provider.is_some() {
        node.trade.record_outside_fetch(got.size);
    }
    Ok(got)
}

/// Retrieves content from outside of the cluster, if this node belongs to one.
async fn from_outside(
    node: &NodeState,
    params: &GetParams,
    request: FetchRequest,
    progress: &Reporter,
) -> Result<GetResult> {
    let (has_peers, has_indexes) = (!node.net.peers().await?.is_empty(), node.upstream.has_indexes());
    let mut failed: Option<ApiError> = None;
    if let Some(backed) = &node.backed {
        match backed.fetch(&request, Watchers { progress, observer: None }).await {
            Ok(fetched) => return Ok(result_from_backing_store(params, fetched)),
            Err(error) if !error.may_peers_help() => return Err(error.into()),
            Err(UpstreamFetchError::BackingStore(BackingStoreError::NotFound(_))) => {}
            Err(error) => {
                progress.note("route", error.to_string());
                failed = Some(error.into());
            }
        }
    }
    if node.upstream.is_configured() {
        match node.upstream.fetch(&request, has_peers || has_indexes, progress, None).await {
            Ok(fetched) => return Ok(result_from_gateway(params, fetched)),
            Err(error) if !error.may_peers_help() => return Err(error.into()),
            Err(error) => {
                progress.note("route", error.to_string());
                failed = Some(error.into());
            }
        }
    }
    // Without any other source, the search gives the node time to find a peer.
    if has_peers || (failed.is_none() && !has_indexes) {
        match node.trade.fetch(request.clone(), progress.clone()).await {
            Ok(fetched) => return Ok(result_from_peers(params, fetched)),
            // The errors of gateways are more helpful than the message that no node has the content.
            Err(error) if may_others_help(&error) => {
                failed.get_or_insert_with(|| error.into());
            }
            Err(error) => return Err(error.into()),
        }
    }
    if has_indexes {
        match from_indexed_providers(node, params, request, progress).await {
            Ok(got) => return Ok(got),
            Err(Some(error)) if !may_others_help(&error) => return Err(error.into()),
            Err(error) => failed = failed.or(error.map(ApiError::from)),
        }
    }
    let not_found = || ApiError::new(ErrorCode::NotFound, "no index knows a provider that has the content");
    Err(failed.unwrap_or_else(not_found))
}

/// Returns whether retrieving the content from other sources could succeed after this error, because the peers do not
/// have the content or cannot be reached.
const fn may_others_help(error: &FetchError) -> bool {
    matches!(
        error,
        FetchError::NotFound { .. }
            | FetchError::Isolated(_)
            | FetchError::Unreachable { .. }
            | FetchError::TooOld { .. }
    )
}

/// Retrieves content from the providers that the configured indexes name.
///
/// # Errors
/// The error of the nodes that the indexes name, or `None` if they name none.
async fn from_indexed_providers(
    node: &NodeState,
    params: &GetParams,
    mut request: FetchRequest,
    progress: &Reporter,
) -> Result<GetResult, Option<FetchError>> {
    progress.report("route", 0, None);
    let found = node.upstream.find_providers(&request.root, request.timeout, progress).await;
    if !found.gateways.is_empty() {
        match node.upstream.fetch_from(&found.gateways, &request, progress, None).await {
            Ok(fetched) => return Ok(result_from_gateway(params, fetched)),
            Err(error) => progress.note("route", error.to_string()),
        }
    }
    if found.peers.is_empty() {
        return Err(None);
    }
    request.peers = found.peers;
    let fetched = node.trade.fetch(request, progress.clone()).await?;
    Ok(result_from_peers(params, fetched))
}

/// Converts the parameters of an API call to the request for a retrieval.
fn build_fetch_request(node: &NodeState, params: &GetParams, what: DagScope) -> Result<FetchRequest> {
    let max_price = params.max_price.unwrap_or(node.config.max_price);
    let strategy = match params.strategy {
        None | Some(pop_rpc::Strategy::First) => OfferStrategy::First,
        Some(pop_rpc::Strategy::Cheapest) => OfferStrategy::Cheapest,
        Some(pop_rpc::Strategy::FirstBelow) => OfferStrategy::FirstBelow(max_price),
    };
    Ok(FetchRequest {
        root: params.cid.cid,
        path: params.cid.path.clone(),
        what,
        bytes: parse_bytes(params)?,
        depth: params.depth,
        max_price,
        max_spend: params.max_spend,
        private: None,
        max_size: None,
        peers: params.peer.iter().map(|text| parse_address(text)).collect::<Result<_>>()?,
        strategy,
        max_providers: params.max_providers.unwrap_or(DEFAULT_PROVIDERS),
        timeout: params.timeout.as_duration(),
        cdn_loop: String::new(),
    })
}

/// Returns the part of the content that the caller needs.
///
/// # Errors
/// The caller limits the depth and also needs certain bytes or a file, for which all blocks are needed.
pub(super) fn parse_scope(params: &GetParams) -> Result<Scope> {
    let error = |message| Err(ApiError::new(ErrorCode::Usage, message));
    match params.depth {
        Some(_) if params.bytes.is_some() => error("choose either a depth or a range of bytes"),
        Some(_) if params.output.is_some() => {
            error("content with a limited depth cannot be written to a file")
        }
        depth => {
            let whole = Scope::new(params.cid.path.clone(), DagScope::All);
            Ok(whole.with_bytes(parse_bytes(params)?).with_depth(depth))
        }
    }
}

/// Returns the needed bytes of a file, if the caller does not need all of them.
fn parse_bytes(params: &GetParams) -> Result<Option<ByteRange>> {
    let parsed = params.bytes.as_deref().map(str::parse).transpose();
    parsed.map_err(|error: ParseByteRangeError| ApiError::of(ErrorCode::Usage, &error))
}

/// Parses the URL of a gateway.
fn parse_gateway(text: &str) -> Result<BaseUrl> {
    text.parse().map_err(|error| {
        let code = ErrorCode::Usage;
        ApiError::of(code, &error).with_hint("use --peer for the multiaddr of another node")
    })
}

/// Returns the API result for content that was retrieved from other nodes.
fn result_from_peers(params: &GetParams, fetched: Fetched) -> GetResult {
    GetResult {
        size: fetched.size,
        source: Source::Network,
        provider: fetched.provider.map(|provider| provider.to_string()),
        transport: fetched.transport.map(|transport| transport.as_str().to_owned()),
        providers: fetched.purchases.into_iter().map(provider_share).collect(),
        offers: fetched.offers,
        spent_atto: fetched.spent,
        fees_atto: fetched.fees,
        paid_through: fetched.paid_through,
        vouchers: fetched.vouchers,
        routing_s: fetched.routing.as_secs_f64(),
        transfer_s: fetched.transfer.as_secs_f64(),
        ..result_from_store(params)
    }
}

/// Converts what one provider has sent, and what it cost, to the API type.
fn provider_share(purchase: Purchase) -> ProviderShare {
    let Purchase { provider, size, spent } = purchase;
    ProviderShare { peer: provider.to_string(), size, spent_atto: spent }
}

/// Returns the API result for content that was retrieved from HTTP gateways.
fn result_from_gateway(params: &GetParams, fetched: FetchedFromGateway) -> GetResult {
    GetResult {
        size: fetched.size,
        source: Source::Gateway,
        transport: fetched.gateway.is_some().then(|| "http".to_owned()),
        provider: fetched.gateway.map(|gateway| gateway.to_string()),
        transfer_s: fetched.duration.as_secs_f64(),
        ..result_from_store(params)
    }
}

/// Returns the API result for content that was read from the backing store.
fn result_from_backing_store(params: &GetParams, fetched: FetchedFromBackingStore) -> GetResult {
    GetResult {
        size: fetched.size,
        source: Source::BackingStore,
        transfer_s: fetched.duration.as_secs_f64(),
        ..result_from_store(params)
    }
}

/// Returns the API result for content that was already stored on this node.
pub(super) fn result_from_store(params: &GetParams) -> GetResult {
    GetResult {
        cid: params.cid.cid.into(),
        size: ByteCount::ZERO,
        path: None,
        source: Source::Local,
        provider: None,
        transport: None,
        providers: Vec::new(),
        offers: 0,
        spent_atto: AttoFil::ZERO,
        fees_atto: AttoFil::ZERO,
        paid_through: None,
        vouchers: 0,
        routing_s: 0.0,
        transfer_s: 0.0,
        left_out: 0,
    }
}
