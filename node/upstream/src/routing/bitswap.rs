//! The query to an HTTP index for providers that speak Bitswap.

use std::time::Duration;

use libp2p_identity::PeerId;
use multiaddr::Multiaddr;
use serde_json::Value;

use super::{ProviderRecord, query_records};
use crate::client::HttpClient;
use crate::{BaseUrl, GatewayError};

/// The name of Bitswap in provider records.
const BITSWAP: &str = "transport-bitswap";
/// Maximum number of providers. Most records of popular content are dead.
const MAX_PROVIDERS: usize = 512;
/// Maximum number of addresses of a provider.
const MAX_ADDRESSES: usize = 32;

/// Queries an HTTP index for the Bitswap peers at `path`, and reports them as they arrive.
pub(crate) async fn stream_bitswap_peers(
    client: &HttpClient,
    index: &BaseUrl,
    path: &str,
    timeout: Duration,
    on_found: &(dyn Fn(PeerId, Vec<Multiaddr>) + Send + Sync),
) -> Result<(), GatewayError> {
    let mut found = Vec::new();
    let add = |records: Vec<Value>| {
        for (peer, addresses) in records.into_iter().filter_map(parse_provider) {
            if found.len() < MAX_PROVIDERS && !found.contains(&peer) {
                found.push(peer);
                on_found(peer, addresses);
            }
        }
    };
    // Records that an index has taken from the DHT name no protocol.
    match query_records(client, index, path, &format!("unknown,{BITSWAP}"), timeout, add).await {
        Err(GatewayError::Stalled(_)) if !found.is_empty() => Ok(()),
        result => result,
    }
}

/// Returns the ID and addresses in a record, unless it is invalid or only for other protocols.
fn parse_provider(record: Value) -> Option<(PeerId, Vec<Multiaddr>)> {
    let ProviderRecord { id, addrs, protocols } = serde_json::from_value(record).ok()?;
    let protocols = protocols.unwrap_or_default();
    let addresses = addrs.into_iter().flatten().filter_map(|address| address.parse().ok());
    (protocols.is_empty() || protocols.iter().any(|name| name == BITSWAP))
        .then_some((id?.parse().ok()?, addresses.take(MAX_ADDRESSES).collect()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn records_for_bitswap_or_without_protocols_name_providers() {
        let (peer, address) = (PeerId::random(), "/ip4/192.0.2.1/tcp/4001");
        let id = peer.to_string();
        for (record, is_provider) in [
            (json!({ "ID": id, "Addrs": ["?", address], "Protocols": ["other", BITSWAP] }), true),
            (json!({ "ID": id, "Addrs": [address], "Protocols": null }), true),
            (json!({ "ID": id, "Addrs": [address], "Protocols": [crate::HTTP_GATEWAY] }), false),
            (json!({ "ID": "?", "Addrs": [address] }), false),
            (json!({ "Addrs": [address] }), false),
            (json!(7), false),
        ] {
            let expected = is_provider.then(|| (peer, vec![address.parse().unwrap()]));
            assert_eq!(parse_provider(record.clone()), expected, "{record}");
        }
    }
}
