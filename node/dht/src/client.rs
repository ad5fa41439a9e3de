//! The client, which runs lookups on the streams of the network.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{AsyncWriteExt, StreamExt};
use parking_lot::Mutex;
use pop_net::{IPFS_KAD, IpfsPeer, NetHandle, OpenError, PeerId};
use pop_task::{Pool, error_chain};
use prost::Message as _;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::exchange::{ExchangeError, REQUEST_TIMEOUT, exchange};
use crate::lookup::{Lookup, Neighbours, PARALLEL};
use crate::position::Position;
use crate::saved::{self, SavedServers};
use crate::table::ServerTable;
use crate::wire::{DhtMessage, DhtResponse, MessageType, WirePeer};

/// Maximum number of open requests. Further ones wait, so that Bitswap has 12 of the 32 connections behind a NAT.
const MAX_STREAMS: usize = 2 * PARALLEL;
/// Maximum number of running lookups. Further ones wait, because more would only share the same requests.
const MAX_LOOKUPS: usize = 6;
/// The time for a lookup, and for the wait before it.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);
/// How often an idle node looks up a random key, to replace servers that have gone.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3600);
/// How often the servers are saved if some have answered, and a refresh that has failed is repeated.
const SAVE_INTERVAL: Duration = Duration::from_secs(300);

/// A client for the DHT. Clones share its servers and limits.
#[derive(Clone)]
pub struct Dht(Arc<DhtParts>);

struct DhtParts {
    net: NetHandle,
    servers_file: PathBuf,
    table: Mutex<ServerTable>,
    status: Mutex<DhtStatus>,
    streams: Semaphore,
    lookups: Semaphore,
}

/// The state and the counters of a [`Dht`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct DhtStatus {
    /// The number of remembered servers.
    pub servers: usize,
    /// The number of lookups that have begun.
    pub lookups: u64,
    /// The number of requests by their result: `ok`, or the reason for the failure.
    pub requests: BTreeMap<&'static str, u64>,
    /// The result of the last lookup; `None` before the first one has ended.
    pub last_lookup: Option<Result<(), LookupError>>,
}

/// The reason why a lookup has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LookupError {
    /// No bootstrap peer is a server, and there are none from earlier runs.
    #[error("no server of the IPFS DHT is known")]
    NoServers,
    /// All requests have failed.
    #[error("no server of the IPFS DHT answers; the last error: {0}")]
    NoAnswer(String),
    /// The servers are slow, or too many lookups are running.
    #[error("the lookup in the IPFS DHT did not end within {} s", LOOKUP_TIMEOUT.as_secs())]
    TimedOut,
}

impl Dht {
    /// Creates a client that remembers its servers in the folder `repo`. Reads a small file, and sends nothing.
    pub fn new(net: NetHandle, repo: &Path) -> Self {
        let (servers_file, mut table) = (repo.join("ipfs-servers"), ServerTable::default());
        let saved: SavedServers = saved::load(&servers_file);
        saved.servers.into_iter().filter_map(WirePeer::into_peer).for_each(|server| table.on_answer(&server));
        Self(Arc::new(DhtParts {
            net,
            servers_file,
            table: Mutex::new(table),
            status: Mutex::default(),
            streams: Semaphore::new(MAX_STREAMS),
            lookups: Semaphore::new(MAX_LOOKUPS),
        }))
    }

    /// Returns the current state and counters.
    pub fn status(&self) -> DhtStatus {
        let servers = self.0.table.lock().servers().len();
        DhtStatus { servers, ..self.0.status.lock().clone() }
    }

    /// Looks up a random key, which finds servers and updates the status. Cancel safe.
    pub async fn refresh(&self) {
        // The status keeps the error.
        let _ = self.closest(&PeerId::random().to_bytes()).await;
    }

    /// Keeps the servers fresh and saves them until `stop` is cancelled. If the future is dropped, the latest ones are not
    /// saved. Dials no peer at the start.
    pub async fn run(self, pool: Pool, stop: CancellationToken) {
        let refresh = async {
            let (mut saved, mut idle) = (0, Duration::ZERO);
            loop {
                sleep(SAVE_INTERVAL).await;
                idle += SAVE_INTERVAL;
                if idle >= REFRESH_INTERVAL {
                    self.refresh().await;
                }
                let status = self.status();
                let answers = status.requests.get("ok").copied().unwrap_or(0);
                if answers != saved {
                    self.save(&pool).await;
                    (saved, idle) = (answers, Duration::ZERO);
                }
            }
        };
        let _: Option<()> = stop.run_until_cancelled(refresh).await;
        self.save(&pool).await;
    }

    pub(crate) fn net(&self) -> &NetHandle {
        &self.0.net
    }

    /// Returns the servers that are closest to a key.
    pub(crate) async fn closest(&self, key: &[u8]) -> Result<Neighbours, LookupError> {
        self.lookup(MessageType::FindNode.with_key(key), |_| ControlFlow::Continue(())).await
    }

    /// Sends a request to ever closer servers, until the closest have answered or `visit` breaks.
    pub(crate) async fn lookup(
        &self,
        request: DhtMessage,
        visit: impl FnMut(&DhtResponse) -> ControlFlow<()>,
    ) -> Result<Neighbours, LookupError> {
        let _permit =
            timeout(LOOKUP_TIMEOUT, self.0.lookups.acquire()).await.or(Err(LookupError::TimedOut))?;
        self.0.status.lock().lookups += 1;
        let found =
            timeout(LOOKUP_TIMEOUT, self.walk(&request, visit)).await.unwrap_or(Err(LookupError::TimedOut));
        self.0.status.lock().last_lookup = Some(found.as_ref().map(drop).map_err(Clone::clone));
        found
    }

    /// Sends `announcements` and a request to a server on a new stream, and returns the response to the request.
    pub(crate) async fn ask(
        &self,
        server: &IpfsPeer,
        announcements: &[DhtMessage],
        request: &DhtMessage,
    ) -> Result<DhtResponse, ExchangeError> {
        let _permit = self.0.streams.acquire().await;
        let asked = async {
            let mut stream =
                timeout(REQUEST_TIMEOUT, self.0.net.open_ipfs_stream(server, IPFS_KAD)).await??;
            let response = timeout(REQUEST_TIMEOUT, exchange(&mut stream, announcements, request)).await??;
            // The response counts, whatever happens to the stream.
            let _ = timeout(REQUEST_TIMEOUT, stream.close()).await;
            Ok(response)
        };
        let mut result: Result<_, ExchangeError> = asked.await;
        // The request is sent before the peer has accepted the protocol, so a refusal appears as an error of the stream.
        if matches!(result, Err(ExchangeError::Io(_)))
            && let Ok(Some(identity)) = timeout(REQUEST_TIMEOUT, self.0.net.identity(server.id)).await
            && !identity.supports(IPFS_KAD)
        {
            result = Err(OpenError::Unsupported { peer: server.id, protocol: IPFS_KAD.to_owned() }.into());
        }
        match &result {
            Ok(_) => self.0.table.lock().on_answer(server),
            Err(error) => {
                tracing::debug!(server = %server.id, error = error_chain(error), "a request to the IPFS DHT failed");
                self.0.table.lock().on_failure(server.id);
            }
        }
        let label = result.as_ref().map_or_else(ExchangeError::label, |_| "ok");
        *self.0.status.lock().requests.entry(label).or_default() += 1;
        result
    }

    /// Runs the state machine of a lookup.
    async fn walk(
        &self,
        request: &DhtMessage,
        mut visit: impl FnMut(&DhtResponse) -> ControlFlow<()>,
    ) -> Result<Neighbours, LookupError> {
        let target = Position::of(&request.key);
        let seeds = [self.0.net.ipfs_bootstrap(), self.0.table.lock().seeds(target)].concat();
        let (mut lookup, mut running) = (Lookup::new(target, seeds), FuturesUnordered::new());
        let mut failure = LookupError::NoServers;
        while !lookup.is_done() {
            while let Some(server) = lookup.next_request() {
                running.push(async move { (server.id, self.ask(&server, &[], request).await) });
            }
            match running.next().await {
                Some((server, Ok(response))) => {
                    let flow = visit(&response);
                    lookup.on_result(server, Some(response.closer));
                    if flow.is_break() {
                        break;
                    }
                }
                Some((server, Err(error))) => {
                    // A bootstrap peer may be there only for Bitswap.
                    if !matches!(error, ExchangeError::Open(OpenError::Unsupported { .. })) {
                        failure = LookupError::NoAnswer(error_chain(&error));
                    }
                    lookup.on_result(server, None);
                }
                None => break,
            }
        }
        Some(lookup.finish()).filter(|found| !found.servers.is_empty()).ok_or(failure)
    }

    async fn save(&self, pool: &Pool) {
        let encode = |server: &IpfsPeer| WirePeer::new(server.id, &server.addresses);
        let servers = self.0.table.lock().servers().map(encode).collect();
        saved::save(pool, self.0.servers_file.clone(), SavedServers { servers }.encode_to_vec()).await;
    }
}
