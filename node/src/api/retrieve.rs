//! Retrieval for `get` and `ls`: from the parameters of a call to a job for the retriever, and back.

use std::time::SystemTime;

use pop_api_error::{ApiError, Result};
use pop_dag::walk::{ByteRange, ParseByteRangeError};
use pop_dag::{DagScope, Scope};
use pop_exchange::offer::OfferStrategy;
use pop_limiter::TrafficCapReached;
use pop_net::{Multiaddr, PeerId};
use pop_retrieval::{
    DEFAULT_PROVIDERS, FetchRequest, PrivateRetrieval, Purchase, RetrievalJob, Retrieved, SourceChoice,
    SourceKind,
};
use pop_rpc::{ErrorCode, GetParams, GetResult, ProviderShare, Reporter, Source, Ticket, TicketAccess};
use pop_units::{AttoFil, ByteCount};
use pop_upstream::BaseUrl;
use pop_wire::AccessKey;

use super::peers::parse_address;
use crate::influx::retrieval_point;
use crate::node::NodeState;

/// Retrieves content. `what` selects how much of the DAG below the path is retrieved.
pub(super) async fn retrieve(
    node: &NodeState,
    params: &GetParams,
    what: DagScope,
    progress: &Reporter,
) -> Result<GetResult> {
    if node.traffic.shaper().is_cap_reached() {
        return Err(ApiError::new(ErrorCode::Refused, TrafficCapReached.to_string())
            .with_hint("raise it with `pop config set monthly_cap SIZE`, and start the node again"));
    }
    let mut job = RetrievalJob {
        progress: progress.clone(),
        ..RetrievalJob::new(build_fetch_request(node, params, what)?, SourceChoice::All)
    };
    if let Some(ticket) = &params.ticket {
        job.request.private = private_access(node, ticket).await?;
        // A peer that the caller names replaces the creator, and all other sources.
        if params.peer.is_none() {
            (job.request.peers, job.choice) = (creator_addresses(ticket)?, SourceChoice::Ticket);
        }
    }
    if !params.providers.is_empty() {
        if job.request.private.is_some() {
            return Err(ApiError::new(ErrorCode::Usage, "no gateway has private content")
                .with_hint("leave out --provider; the ticket names the node that has the content"));
        }
        let gateways = params.providers.iter().map(|text| Ok(node.upstream.gateway(&parse_gateway(text)?)));
        (job.request.peers, job.choice) = (Vec::new(), SourceChoice::Only(gateways.collect::<Result<_>>()?));
    }
    let key = job.request.private.as_ref().and_then(|private| private.key);
    let got = to_api_result(params, node.retriever.retrieve(job).await?);
    if let Some(key) = key {
        let (private, root) = (node.private.clone(), params.cid.cid);
        node.pool.run(move || private.set_key(&root, key)).await??;
    }
    if let Some(influx) = &node.influx {
        influx.write(&retrieval_point(&got, node.net.local_peer_id(), SystemTime::now()));
    }
    Ok(got)
}

/// Returns the addresses of the node that created a ticket, each with its ID. Unsupported ones are skipped.
fn creator_addresses(ticket: &Ticket) -> Result<Vec<Multiaddr>> {
    let peer = PeerId::from_bytes(ticket.peer()).map_err(|error| {
        ApiError::new(ErrorCode::BadInput, format!("invalid peer ID in the ticket: {error}"))
    })?;
    let addresses = ticket.addresses().filter_map(|address| Multiaddr::try_from(address.to_vec()).ok());
    Ok(addresses.chain([Multiaddr::empty()]).filter_map(|address| address.with_p2p(peer).ok()).collect())
}

/// Returns the private store and the access key for the content of a ticket, or `None` if the content is public.
async fn private_access(node: &NodeState, ticket: &Ticket) -> Result<Option<PrivateRetrieval>> {
    let key = match ticket.access() {
        TicketAccess::Public => return Ok(None),
        TicketAccess::NamedPeers => None,
        TicketAccess::Key(key) => Some(AccessKey::new(key)),
    };
    let private = node.private.clone();
    let store = node.pool.run(move || private.create_store()).await??;
    Ok(Some(PrivateRetrieval { store, key }))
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

/// Converts the result of a retrieval to the API type.
fn to_api_result(params: &GetParams, retrieved: Retrieved) -> GetResult {
    let Retrieved { kind, source: name, fetched, .. } = retrieved;
    let (source, provider, transport) = match kind {
        SourceKind::Cluster | SourceKind::Peers => (
            Source::Network,
            fetched.provider.map(|peer| peer.to_string()),
            fetched.transport.map(|kind| kind.as_str()),
        ),
        SourceKind::BackingStore => (Source::BackingStore, None, None),
        _ => (Source::Gateway, name.clone(), name.filter(|name| name.starts_with("http")).map(|_| "http")),
    };
    GetResult {
        size: fetched.size,
        source,
        provider,
        transport: transport.map(str::to_owned),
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
