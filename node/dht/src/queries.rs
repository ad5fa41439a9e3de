//! The questions that the node asks the DHT: providers of content, addresses of peers, and IPNS records.

use std::collections::HashSet;
use std::ops::ControlFlow;

use async_trait::async_trait;
use futures::channel::mpsc::{self, UnboundedSender};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, future};
use pop_dag::Cid;
use pop_names::{RecordRouter, RouterError};
use pop_net::{IpfsPeer, PeerId};
use pop_task::error_chain;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use crate::client::{Dht, LookupError};
use crate::wire::{DhtMessage, DhtResponse, KeyValue, MessageType};

/// The number of providers after which a lookup ends.
const ENOUGH_PROVIDERS: usize = 20;
/// The number of providers without addresses that are looked up at the same time.
const PARALLEL_PEERS: usize = 2;

impl Dht {
    /// Passes each provider of a block to `found` as soon as its addresses are known. Cancel safe.
    ///
    /// # Errors
    /// No server answers in time. To know no provider is not an error.
    pub fn find_providers<'a>(
        &'a self,
        cid: Cid,
        found: &'a (dyn Fn(IpfsPeer) + Send + Sync),
    ) -> BoxFuture<'a, Result<(), LookupError>> {
        let (unknown, to_find) = mpsc::unbounded();
        let find_addresses = to_find.for_each_concurrent(PARALLEL_PEERS, move |peer| async move {
            if let Ok(Some(provider)) = self.find_peer(peer).await {
                found(provider);
            }
        });
        future::join(self.collect_providers(cid, found, unknown), find_addresses)
            .map(|(result, ())| result)
            .boxed()
    }

    /// Returns a peer with its addresses, or `None` if no server knows one that can be dialled. Cancel safe.
    ///
    /// # Errors
    /// No server answers in time.
    pub async fn find_peer(&self, id: PeerId) -> Result<Option<IpfsPeer>, LookupError> {
        let mut found = self.net().ipfs_bootstrap().into_iter().find(|peer| peer.id == id);
        if found.is_none() {
            let visit = |response: &DhtResponse| {
                found =
                    response.closer.iter().find(|peer| peer.id == id && !peer.addresses.is_empty()).cloned();
                if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            };
            self.lookup(MessageType::FindNode.with_key(&id.to_bytes()), visit).await?;
        }
        Ok(found)
    }

    /// Sends providers with addresses to `found`, and the others to `unknown`: at most [`ENOUGH_PROVIDERS`] to each.
    async fn collect_providers(
        &self,
        cid: Cid,
        found: &(dyn Fn(IpfsPeer) + Send + Sync),
        unknown: UnboundedSender<PeerId>,
    ) -> Result<(), LookupError> {
        let (own, mut complete, mut incomplete) =
            (self.net().local_peer_id(), HashSet::new(), HashSet::new());
        let visit = |response: &DhtResponse| {
            for provider in response.providers.iter().filter(|provider| provider.id != own) {
                if provider.addresses.is_empty() {
                    let is_wanted = incomplete.len() < ENOUGH_PROVIDERS && !complete.contains(&provider.id);
                    if is_wanted && incomplete.insert(provider.id) {
                        let _ = unknown.unbounded_send(provider.id);
                    }
                } else if complete.insert(provider.id) {
                    found(provider.clone());
                }
                if complete.len() >= ENOUGH_PROVIDERS {
                    return ControlFlow::Break(());
                }
            }
            ControlFlow::Continue(())
        };
        self.lookup(MessageType::GetProviders.with_key(&cid.hash().to_bytes()), visit).await.map(drop)
    }
}

#[async_trait]
impl RecordRouter for Dht {
    fn label(&self) -> String {
        "the IPFS DHT".to_owned()
    }

    fn get(&self, name: PeerId) -> BoxStream<'static, Result<Vec<u8>, RouterError>> {
        let (dht, (found, records)) = (self.clone(), mpsc::unbounded());
        // The channel gets at most one record for each request. Sending fails only while the lookup is being cancelled.
        let lookup = async move {
            let visit = |response: &DhtResponse| {
                if let Some(value) = &response.value {
                    let _ = found.unbounded_send(Ok(value.clone()));
                }
                ControlFlow::Continue(())
            };
            if let Err(error) = dht.lookup(MessageType::GetValue.with_key(&name_key(name)), visit).await {
                let _ = found.unbounded_send(Err(error.into()));
            }
        };
        // With a task of its own, the lookup releases its connections also while the stream is not polled.
        let task = AbortOnDropHandle::new(tokio::spawn(lookup.in_current_span()));
        records.chain(stream::once(task).filter_map(|_| future::ready(None))).boxed()
    }

    async fn put(&self, name: PeerId, value: Vec<u8>) -> Result<(), RouterError> {
        let key = name_key(name);
        let servers = self.closest(&key).await?.servers;
        let request = MessageType::PutValue.with_key(&key);
        let request = DhtMessage { record: Some(KeyValue { key, value }), ..request };
        let results = future::join_all(servers.iter().map(|server| self.ask(server, &[], &request))).await;
        // A server echoes a record that it accepts, and otherwise resets the stream.
        if results.iter().flatten().any(|echo| echo.value.is_some()) {
            return Ok(());
        }
        let reason = results.iter().find_map(|result| result.as_ref().err()).map(|error| error_chain(error));
        Err(RouterError(format!(
            "none of {} servers accepted the record, perhaps because they have a newer one: {}",
            servers.len(),
            reason.as_deref().unwrap_or("no confirmation")
        )))
    }
}

impl From<LookupError> for RouterError {
    fn from(error: LookupError) -> Self {
        Self(error.to_string())
    }
}

/// Returns the key of the IPNS record of a name.
fn name_key(name: PeerId) -> Vec<u8> {
    [b"/ipns/".as_slice(), &name.to_bytes()].concat()
}
