//! A client for HTTP indexes of providers: Delegated Routing V1 (<https://specs.ipfs.tech/routing/http-routing-v1/>).

mod announcement;
mod bitswap;
pub(crate) mod http_address;

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use libp2p_identity::PeerId;
use multiaddr::{Multiaddr, Protocol};
use pop_dag::Cid;
use serde::Deserialize;
use serde_json::{Value, json};

pub use self::announcement::{Announcement, AnnouncementError, SignedAnnouncement};
pub(crate) use self::bitswap::stream_bitswap_peers;

use self::http_address::parse_gateway_address;
use crate::client::HttpClient;
use crate::{BaseUrl, GatewayError};

/// The name of pop's transfer protocol in provider records.
pub const POP_TRANSFER: &str = "transport-pop-transfer-v1";
/// The name of trustless gateways in provider records.
pub const HTTP_GATEWAY: &str = "transport-ipfs-gateway-http";

/// Maximum number of gateways, and of addresses of peers, from one index.
const MAX_PROVIDERS: usize = 16;

/// The gateways and nodes that provide some content, according to an HTTP index, without those that this node cannot
/// use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Providers {
    /// The addresses of nodes with pop's protocols, each with a peer ID.
    pub peers: Vec<Multiaddr>,
    /// Trustless HTTP gateways.
    pub gateways: Vec<BaseUrl>,
}

/// A provider in the response of an HTTP index, in the format of the schemas `peer` or `generic`, or of an older one
/// with the same fields.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ProviderRecord {
    #[serde(rename = "ID")]
    id: Option<String>,
    addrs: Option<Vec<String>>,
    protocols: Option<Vec<String>>,
}

/// The response of an HTTP index to a query for providers.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct QueryResponse {
    #[serde(default, alias = "Peers")]
    providers: Option<Vec<Value>>,
}

/// The response of an HTTP index to published announcements.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct PublishResponse {
    provide_results: Option<Vec<PublishResult>>,
}

/// Whether an HTTP index has accepted one announcement.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct PublishResult {
    error: Option<String>,
    /// In milliseconds.
    #[serde(rename = "TTL")]
    ttl: Option<u64>,
}

/// The providers of a root that an HTTP index has named so far.
struct ProviderQuery<'a> {
    index: &'a BaseUrl,
    root: &'a Cid,
    found: Providers,
    /// The highest sequence number in the announcements of each peer. The size of the response limits it.
    sequences: HashMap<PeerId, u64>,
    on_found: &'a mut (dyn FnMut(Providers) + Send),
}

/// Queries an HTTP index for the providers of `root`, and reports them as they arrive.
pub(crate) async fn stream_providers(
    client: &HttpClient,
    index: &BaseUrl,
    root: &Cid,
    timeout: Duration,
    on_found: &mut (dyn FnMut(Providers) + Send),
) -> Result<(), GatewayError> {
    let mut query =
        ProviderQuery { index, root, found: Providers::default(), sequences: HashMap::new(), on_found };
    let protocols = format!("{HTTP_GATEWAY},{POP_TRANSFER}");
    match query_records(client, index, &format!("providers/{root}"), &protocols, timeout, |records| {
        query.add(records)
    })
    .await
    {
        // An index may search for longer than this node waits.
        Err(GatewayError::Stalled(_)) if query.found != Providers::default() => Ok(()),
        result => result,
    }
}

/// Requests the records at `path` with one of `protocols`, and passes on those that arrive together.
async fn query_records(
    client: &HttpClient,
    index: &BaseUrl,
    path: &str,
    protocols: &str,
    timeout: Duration,
    mut on_records: impl FnMut(Vec<Value>) + Send,
) -> Result<(), GatewayError> {
    let url = index.api_url(&format!("routing/v1/{path}"), &[("filter-protocols", protocols.to_owned())]);
    let response = client.get_records(url, timeout, |lines| {
        on_records(
            lines.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()).collect(),
        );
    });
    match tokio::time::timeout(timeout, response).await.unwrap_or(Err(GatewayError::Stalled(timeout))) {
        Ok(Some(body)) => {
            let response: QueryResponse =
                serde_json::from_slice(&body).map_err(|error| GatewayError::Rejected(error.to_string()))?;
            on_records(response.providers.unwrap_or_default());
            Ok(())
        }
        // Older servers answer with 404 if there are no providers.
        Ok(None) | Err(GatewayError::NotFound { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Sends announcements to an HTTP index. Returns how long the index keeps them, if its response contains this.
pub(crate) async fn publish(
    client: &HttpClient,
    index: &BaseUrl,
    announcements: &[SignedAnnouncement],
    timeout: Duration,
) -> Result<Option<Duration>, GatewayError> {
    let body = json!({ "Providers": announcements });
    let body = client.post_json(index.api_url("routing/v1/providers", &[]), &body, timeout).await?;
    let response: PublishResponse = serde_json::from_slice(&body).unwrap_or_default();
    let results = response.provide_results.unwrap_or_default();
    if let Some(error) =
        results.iter().filter_map(|result| result.error.as_ref()).find(|text| !text.is_empty())
    {
        return Err(GatewayError::Rejected(error.chars().take(200).collect()));
    }
    let ttls = results.iter().filter_map(|result| result.ttl.filter(|ttl| *ttl > 0));
    Ok(ttls.min().map(Duration::from_millis))
}

impl ProviderQuery<'_> {
    /// Reports the new usable providers in records that have arrived together. Skips invalid records, and announcements
    /// of which a newer one has arrived.
    fn add(&mut self, records: impl IntoIterator<Item = Value>) {
        let (peers, gateways) = (self.found.peers.len(), self.found.gateways.len());
        let mut newest: HashMap<PeerId, Announcement> = HashMap::new();
        for record in records {
            if record.get("Schema").and_then(Value::as_str) == Some(SignedAnnouncement::SCHEMA) {
                let announcement = serde_json::from_value::<SignedAnnouncement>(record).ok();
                let announcement = announcement.and_then(|signed| signed.verify(SystemTime::now()).ok());
                let Some(announcement) = announcement.filter(|announced| announced.root == *self.root) else {
                    continue;
                };
                if self.sequences.get(&announcement.peer).is_none_or(|known| *known < announcement.sequence) {
                    self.sequences.insert(announcement.peer, announcement.sequence);
                    newest.insert(announcement.peer, announcement);
                }
            } else if let Ok(record) = serde_json::from_value(record) {
                self.found.add_record(record, self.index);
            }
        }
        for announcement in newest.into_values() {
            let record = ProviderRecord {
                id: Some(announcement.peer.to_string()),
                addrs: Some(announcement.addresses.iter().map(ToString::to_string).collect()),
                protocols: Some(announcement.protocols),
            };
            self.found.add_record(record, self.index);
        }
        let new = Providers {
            peers: self.found.peers[peers..].to_vec(),
            gateways: self.found.gateways[gateways..].to_vec(),
        };
        if new != Providers::default() {
            (self.on_found)(new);
        }
    }
}

impl Providers {
    /// Adds the usable addresses of a provider.
    fn add_record(&mut self, record: ProviderRecord, index: &BaseUrl) {
        let ProviderRecord { id, addrs, protocols } = record;
        let (addrs, protocols) = (addrs.unwrap_or_default(), protocols.unwrap_or_default());
        if protocols.iter().any(|name| name == HTTP_GATEWAY) {
            let urls = addrs.iter().filter_map(|address| parse_gateway_address(address));
            // An index must not make this node send requests to its own network.
            for url in urls.filter(|url| index.is_private() || !url.is_private()) {
                if self.gateways.len() < MAX_PROVIDERS && !self.gateways.contains(&url) {
                    self.gateways.push(url);
                }
            }
        }
        let peer = id.and_then(|id| id.parse::<PeerId>().ok());
        let Some(peer) = peer.filter(|_| protocols.iter().any(|name| name == POP_TRANSFER)) else { return };
        for address in addrs.iter().filter_map(|address| address.parse::<Multiaddr>().ok()) {
            let address = match address.iter().last() {
                Some(Protocol::P2p(_)) => address,
                Some(_) | None => address.with(Protocol::P2p(peer)),
            };
            if self.peers.len() < MAX_PROVIDERS && !self.peers.contains(&address) {
                self.peers.push(address);
            }
        }
    }
}

#[cfg(test)]
mod tests;
