//! The task that publishes provider records for the shared content, one region after the other.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use multiaddr::Protocol;
use parking_lot::Mutex;
use pop_net::{IpfsPeer, Multiaddr, Reachability, dialable_addresses};
use pop_store::Store;
use pop_task::{Pool, PoolClosed, error_chain, unix_seconds};
use prost::Message as _;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::address::{is_public, is_relayed};
use crate::catalog::{Catalog, SharingPolicy};
use crate::client::{Dht, LookupError};
use crate::lookup::PARALLEL;
use crate::position::Position;
use crate::saved::{self, SavedAnnouncements};
use crate::schedule::{ContentKey, MIN_SURVEYED, Schedule};
use crate::survey::Survey;
use crate::wire::{DhtMessage, MAX_ADDRESSES, MAX_PROVIDERS, MessageType, WirePeer};

/// How often an idle announcer looks for new roots. It reads only counters for that.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The first and the longest pause after a failure.
const RETRY: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(300)];
/// The number of records on one stream. Their echoes must fit into its window, because they are read afterwards.
const RECORDS_PER_STREAM: usize = 128;
/// The pause between two writes of the times, for each key: a quarter of an hour for 100,000 keys, which take 1.3 MB.
const SAVE_PAUSE_PER_KEY: Duration = Duration::from_millis(10);

/// The publisher of provider records. Clones share its state.
#[derive(Clone)]
pub struct Announcer {
    dht: Dht,
    pool: Pool,
    policy: Arc<dyn SharingPolicy>,
    /// The addresses that the owner has configured.
    announced: Vec<Multiaddr>,
    file: PathBuf,
    /// Locked only in the pool.
    state: Arc<Mutex<AnnouncerState>>,
    status: Arc<Mutex<AnnounceStatus>>,
}

struct AnnouncerState {
    catalog: Catalog,
    schedule: Schedule,
    /// The addresses that all records contain.
    addresses: Vec<Vec<u8>>,
    /// Whether the last search has found no due key.
    is_idle: bool,
}

/// The progress of an [`Announcer`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct AnnounceStatus {
    /// Whether IPFS peers that find a record can connect.
    pub visibility: Visibility,
    /// The number of keys to announce.
    pub keys: usize,
    /// The number of these that are due.
    pub backlog: usize,
    /// The number of announcements of keys that servers have confirmed since the start.
    pub confirmed: usize,
    /// The reason why the last attempt has failed.
    pub error: Option<String>,
}

/// How IPFS peers can reach this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Visibility {
    /// The node gives away nothing at present, so it announces nothing.
    Closed,
    /// The node has no public address, so it announces nothing.
    #[default]
    NoAddress,
    /// Only by hole punching. The node announces roots.
    Indirect,
    /// Directly. The node announces roots, files and directories.
    Direct,
}

/// The reason why keys have not been announced.
#[derive(Debug, thiserror::Error)]
enum AnnounceError {
    #[error(transparent)]
    Lookup(#[from] LookupError),
    #[error("cannot read the pinned roots")]
    Store(#[from] pop_store::Error),
    #[error("most servers did not confirm the records")]
    Unconfirmed,
    #[error(transparent)]
    Stopped(#[from] PoolClosed),
}

impl Visibility {
    /// Returns the visibility of a node with these addresses. `is_doubted` says that no test has confirmed any of them.
    pub(crate) fn of(addresses: &[Multiaddr], is_doubted: bool) -> Self {
        // Only pop nodes run tests, and a server may know none. A machine with a public IPv4 address is behind no NAT,
        // while home routers block the IPv6 addresses behind them.
        let is_direct = |address: &Multiaddr| {
            !is_relayed(address) && (!is_doubted || matches!(address.iter().next(), Some(Protocol::Ip4(_))))
        };
        if addresses.is_empty() {
            Self::NoAddress
        } else if addresses.iter().any(is_direct) {
            Self::Direct
        } else {
            Self::Indirect
        }
    }
}

impl AnnounceStatus {
    /// Returns whether peers can find and reach this node for at least a part of its content.
    pub fn is_findable(&self) -> bool {
        self.visibility == Visibility::Direct && self.backlog < self.keys
    }
}

impl Announcer {
    /// Creates an announcer for the pinned content of `store`, and reads its progress from the folder `repo`.
    pub fn new(
        dht: Dht,
        store: Store,
        pool: Pool,
        policy: Arc<dyn SharingPolicy>,
        announced: Vec<Multiaddr>,
        repo: &Path,
    ) -> Self {
        let (file, own) = (repo.join("ipfs-announced"), dht.net().local_peer_id());
        let saved: SavedAnnouncements = saved::load(&file);
        let saved = if saved.peer == own.to_bytes() { saved } else { SavedAnnouncements::default() };
        let times = saved.positions.into_iter().map(Position).zip(saved.due);
        let state = AnnouncerState {
            catalog: Catalog::new(store, Arc::clone(&policy)),
            schedule: Schedule::new(Position::of_peer(own), times),
            addresses: saved.addresses,
            is_idle: false,
        };
        Self {
            dht,
            pool,
            policy,
            announced,
            file,
            state: Arc::new(Mutex::new(state)),
            status: Arc::default(),
        }
    }

    /// Returns the current progress.
    pub fn status(&self) -> AnnounceStatus {
        self.status.lock().clone()
    }

    /// Announces keys when they are due, until `stop` is cancelled. If the future is dropped, the next run repeats the latest
    /// announcements.
    pub async fn run(self, stop: CancellationToken) {
        let announce = async {
            let (mut pause, mut saved, mut saved_at) = (RETRY[0], 0, Instant::now());
            loop {
                let result = self.step().await;
                self.status.lock().error = result.as_ref().err().map(|error| error_chain(error));
                let AnnounceStatus { keys, confirmed, .. } = self.status();
                let save_pause = SAVE_PAUSE_PER_KEY.saturating_mul(u32::try_from(keys).unwrap_or(u32::MAX));
                if confirmed != saved && saved_at.elapsed() >= save_pause {
                    self.save().await;
                    (saved, saved_at) = (confirmed, Instant::now());
                }
                match result {
                    Ok(true) => pause = RETRY[0],
                    Ok(false) => sleep(POLL_INTERVAL).await,
                    Err(error) => {
                        tracing::warn!(
                            error = error_chain(&error),
                            "cannot announce content to IPFS; trying again later"
                        );
                        sleep(pause).await;
                        pause = RETRY[1].min(pause * 2);
                    }
                }
            }
        };
        let _: Option<()> = stop.run_until_cancelled(announce).await;
        self.save().await;
    }

    /// Announces the next due key with those of its region. Returns false if there is nothing to do.
    async fn step(&self) -> Result<bool, AnnounceError> {
        let (visibility, addresses) = self.own_addresses().await;
        self.status.lock().visibility = visibility;
        if addresses.is_empty() {
            return Ok(false);
        }
        let (encoded, status) = (addresses.iter().map(Multiaddr::to_vec).collect(), Arc::clone(&self.status));
        let next = self.with_state(move |state| state.next_key(encoded, visibility, &status));
        let Some(first) = next.await?? else { return Ok(false) };

        let mut survey = Survey::new(first.position, self.dht.closest(&first.multihash).await?);
        let region = survey.region;
        let mut keys = self.with_state(move |state| state.schedule.batch(region, unix_seconds())).await?;
        if keys.len() < MIN_SURVEYED {
            keys = vec![first];
        } else {
            while let Some(gap) = survey.next_gap() {
                let key = self.pool.run(move || gap.find_key()).await?;
                survey.on_found(gap, Position::of(&key), self.dht.closest(&key).await?);
            }
        }
        // The owner may have withdrawn content during the lookups.
        let keys = self.with_state(move |state| state.retain_shared(keys, visibility)).await??;
        if !self.policy.is_open() {
            return Ok(false);
        }
        let stored =
            self.send(&survey, &keys, WirePeer::new(self.dht.net().local_peer_id(), &addresses)).await;
        let count = stored.len();
        let record = move |state: &mut AnnouncerState| {
            stored.into_iter().for_each(|key| state.schedule.on_announced(key, unix_seconds()));
        };
        self.with_state(record).await?;
        self.status.lock().confirmed += count;
        if count == 0 && !keys.is_empty() { Err(AnnounceError::Unconfirmed) } else { Ok(true) }
    }

    /// Returns the addresses for records; none if nothing is to be announced.
    async fn own_addresses(&self) -> (Visibility, Vec<Multiaddr>) {
        if !self.policy.is_open() {
            return (Visibility::Closed, Vec::new());
        }
        let net = self.dht.net();
        let mut addresses = dialable_addresses(&self.announced, &net.listeners().await.unwrap_or_default());
        // Private addresses are of use, and no secret, only in a network whose entry points are private too.
        let entries: Vec<_> = net.ipfs_bootstrap().into_iter().flat_map(|peer| peer.addresses).collect();
        let is_closed_network = !entries.is_empty() && !entries.iter().any(is_public);
        addresses.retain(|address| is_closed_network || is_public(address));
        addresses.sort_by_key(is_relayed);
        addresses.truncate(MAX_ADDRESSES);
        let is_doubted = net.reachability() == Reachability::Private && self.announced.is_empty();
        (Visibility::of(&addresses, is_doubted && !is_closed_network), addresses)
    }

    /// Sends each key to its closest servers. Returns the keys that at least half of them have confirmed.
    async fn send(&self, survey: &Survey, keys: &[ContentKey], own: WirePeer) -> Vec<Position> {
        let mut votes = vec![0_i32; keys.len()];
        let shares = stream::iter(survey.assign(keys.iter().map(|key| key.position)));
        let own = &own;
        let send = move |(server, share): (IpfsPeer, Vec<usize>)| async move {
            (self.send_share(&server, keys, &share, own).await, share)
        };
        let mut results = shares.map(send).buffer_unordered(PARALLEL);
        while let Some((count, share)) = results.next().await {
            for (at, key) in share.into_iter().enumerate() {
                votes[key] += if at < count { 1 } else { -1 };
            }
        }
        keys.iter().zip(votes).filter(|(_, votes)| *votes >= 0).map(|(key, _)| key.position).collect()
    }

    /// Sends the keys with the indexes in `share` to a server. Returns how many of them it has confirmed.
    async fn send_share(
        &self,
        server: &IpfsPeer,
        keys: &[ContentKey],
        share: &[usize],
        own: &WirePeer,
    ) -> usize {
        let (id, mut count) = (self.dht.net().local_peer_id(), 0);
        for part in share.chunks(RECORDS_PER_STREAM) {
            let record = |index: &usize| DhtMessage {
                providers: vec![own.clone()],
                ..MessageType::AddProvider.with_key(&keys[*index].multihash)
            };
            let records: Vec<_> = part.iter().map(record).collect();
            // A server handles a stream in order and resets it after an error, so the last record stands for all.
            let check = MessageType::GetProviders.with_key(&records[records.len() - 1].key);
            let Ok(response) = self.dht.ask(server, &records, &check).await else { break };
            if response.providers.len() < MAX_PROVIDERS && response.providers.iter().all(|peer| peer.id != id)
            {
                break;
            }
            count += part.len();
        }
        count
    }

    async fn save(&self) {
        let peer = self.dht.net().local_peer_id().to_bytes();
        let encode = move |state: &mut AnnouncerState| {
            let (positions, due) = state.schedule.times().iter().map(|(key, due)| (key.0, *due)).unzip();
            SavedAnnouncements { peer, addresses: state.addresses.clone(), positions, due }.encode_to_vec()
        };
        if let Ok(bytes) = self.with_state(encode).await {
            saved::save(&self.pool, self.file.clone(), bytes).await;
        }
    }

    /// Runs `work` in the pool, because it may read the store or visit all keys.
    async fn with_state<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut AnnouncerState) -> T + Send + 'static,
    ) -> Result<T, PoolClosed> {
        let state = Arc::clone(&self.state);
        self.pool.run(move || work(&mut state.lock())).await
    }
}

impl AnnouncerState {
    /// Updates the keys and the status, and returns a key that is due and may be announced.
    fn next_key(
        &mut self,
        addresses: Vec<Vec<u8>>,
        visibility: Visibility,
        status: &Mutex<AnnounceStatus>,
    ) -> Result<Option<ContentKey>, pop_store::Error> {
        self.addresses.retain(|address| addresses.contains(address));
        if self.addresses.is_empty() {
            self.addresses = addresses;
            self.schedule.clear_times();
            self.catalog.invalidate();
        }
        let now = unix_seconds();
        // The catalog reads the roots once a minute, which is also often enough to find the keys that have become due.
        if !self.catalog.update(&mut self.schedule, visibility == Visibility::Direct, now)? && self.is_idle {
            return Ok(None);
        }
        let next = self.schedule.next(now);
        self.is_idle = next.is_none();
        let (keys, backlog) = (self.schedule.key_count(), self.schedule.backlog(now));
        let mut status = status.lock();
        (status.keys, status.backlog) = (keys, backlog);
        Ok(next)
    }

    /// Returns the keys that may still be announced.
    fn retain_shared(
        &mut self,
        mut keys: Vec<ContentKey>,
        visibility: Visibility,
    ) -> Result<Vec<ContentKey>, pop_store::Error> {
        self.catalog.update(&mut self.schedule, visibility == Visibility::Direct, unix_seconds())?;
        keys.retain(|key| self.schedule.contains(key.position));
        Ok(keys)
    }
}
