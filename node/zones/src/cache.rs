//! What all requests and tasks of the cache share.

mod compress;
pub(crate) mod denied;
pub(crate) mod explain;
mod fetch;
mod fill;
mod flights;
pub(crate) mod lookup;
mod private_urls;
mod reader;
pub(crate) mod response;
mod resume;
pub(crate) mod trace;
pub(crate) mod writer;

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::HeaderValue;
use parking_lot::Mutex;
use pop_cluster::records::Records;
use pop_dag::Cid;
use pop_dag::unixfs::ImportedRoot;
use pop_server::CompressionMemory;
use pop_store::{KeyValueError, Staging, Store};
use pop_task::{Pool, PoolClosed};
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::denied::DenialChecks;
use self::flights::Flights;
use self::private_urls::PrivateUrls;
use crate::buffer::Buffers;
use crate::key::Key;
use crate::limits::Limits;
use crate::limits::commit_backlog::{BacklogShare, CommitBacklog};
use crate::limits::entry_memory::EntryMemory;
use crate::limits::fair_limiter::{FairLimiter, FairPermit};
use crate::migrate::entries::GracePeriod;
use crate::mirror::client_commits::ClientCommits;
use crate::mirror::fill_space::{FillSpace, RecentFiles};
use crate::mirror::index_memory::IndexMemory;
use crate::mirror::pins::Pins;
use crate::request::ZoneRequest;
use crate::rules::fields;
use crate::storage::body_guards::BodyGuards;
use crate::storage::entries::Entries;
use crate::storage::entry::Entry;
use crate::storage::parts::StagedLeaves;
use crate::storage::popular::PopularSummaries;
use crate::storage::saved_set::SavedSet;
use crate::storage::{purge, saved};
use crate::upstream::Upstream;
use crate::zone::ActiveZone;

/// The number of parts that wait for their commit. At the limit, fetches wait for the disk.
pub(crate) const MAX_COMMITS: usize = 512;
/// Those parts may take a sixteenth of the space.
const BACKLOG_SHARE: u64 = 16;
/// How long nothing is stored after the store was full.
const FULL_PAUSE: Duration = Duration::from_secs(10);
/// The number of bodies that are stored while they arrive, if the memory suffices. Further ones are only relayed. One zone can
/// have 256 of them.
const MAX_FILLS: usize = 384;
/// The memory of such a body in bytes: the leaf that arrives, and its copy for the store.
const FILL_MEMORY: usize = 2 << 20;
/// The number of WebSockets to holders. Each is a request on the connection to its holder, which must have room for others.
const MAX_TUNNELS: usize = 3072;
/// The number of chunks of arriving bodies that are read at once. Further readers wait outside of the pool, so that a
/// crowd of clients neither delays the fill nor starts many threads.
const MAX_READS: usize = 2;
/// The number of entries that are read from the disk at once. An SSD needs that many to reach its speed.
const MAX_LOADS: usize = 16;
/// The number of different refs whose use is counted in one second: more than a node can send.
const MAX_USES: usize = 1 << 18;

/// The state of the cache.
pub(crate) struct Cache {
    pub(crate) store: Store,
    pub(crate) pool: Pool,
    pub(crate) records: Records,
    pub(crate) limits: Limits,
    pub(crate) entries: Entries,
    pub(crate) popular: PopularSummaries,
    entry_memory: Mutex<EntryMemory>,
    pub(crate) guards: BodyGuards,
    pub(crate) pins: Pins,
    /// The repositories that the origins of mirrors have refused.
    pub(crate) refused: SavedSet,
    /// The repositories that they redirect, each with its new name.
    pub(crate) renamed: SavedSet,
    pub(crate) client_commits: ClientCommits,
    /// Their copy for a restart.
    pub(crate) saved_loads: SavedSet,
    pub(crate) recent_files: Mutex<RecentFiles>,
    pub(crate) flights: Flights,
    pub(crate) private_urls: PrivateUrls,
    pub(crate) upstream: Upstream,
    /// The name of this node in `CDN-Loop`.
    pub(crate) name: HeaderValue,
    pub(crate) fills: FairLimiter,
    pub(crate) tunnels: FairLimiter,
    pub(crate) compression: Arc<CompressionMemory>,
    pub(crate) index_memory: IndexMemory,
    pub(crate) buffers: Buffers,
    /// Whether `stale-while-revalidate` and `stale-if-error` apply in spite of `s-maxage`.
    pub(crate) is_stale_with_s_maxage: AtomicBool,
    /// When the store was last found to be full.
    full_at: Mutex<Option<Instant>>,
    pub(crate) commits: mpsc::Sender<Commit>,
    pub(crate) commit_backlog: CommitBacklog,
    /// The refs that hits have read since the store was last told.
    pub(crate) uses: Mutex<HashSet<Cid>>,
    denials: DenialChecks,
    /// A hash of the zones and their policies, or zero until they are set.
    pub(crate) settings: AtomicU64,
    /// The staging areas that the writer discards.
    pub(crate) unused: Arc<Mutex<Vec<Staging>>>,
    /// The space of the store that is not pinned, as the writer has last seen it.
    pub(crate) space: AtomicU64,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    reads: Semaphore,
    loads: Semaphore,
    stagings: AtomicU64,
}

/// A part of a body that becomes a ref.
pub(crate) struct Commit {
    pub(crate) entry: Arc<Entry>,
    pub(crate) start: u64,
    pub(crate) content: CommitContent,
    pub(crate) is_shared: bool,
    /// Whether another member has it too.
    pub(crate) is_copy: bool,
    pub(crate) _backlog: BacklogShare,
}

/// The bytes of a part.
pub(crate) enum CommitContent {
    Memory(Bytes),
    /// Leaves in a staging area, which the parts of the entry keep open.
    Leaves(Vec<ImportedRoot>),
}

impl Cache {
    /// Opens the entries. Blocks the thread.
    pub(crate) fn open(
        store: Store,
        pool: Pool,
        records: Records,
        limits: Limits,
        commits: mpsc::Sender<Commit>,
    ) -> Result<Self, KeyValueError> {
        let objects = store.objects();
        records.advance_clock(saved::last_request(&objects));
        let stop = CancellationToken::new();
        let tasks = TaskTracker::new();
        let saved_loads = SavedSet::open(&store.state(), "store/zone-loads")?;
        let entry_memory = EntryMemory(limits.entry_memory);
        let buffers = Buffers::new(pool.clone(), tasks.clone(), stop.clone());
        Ok(Self {
            entries: Entries::new(objects, entry_memory.min_table()),
            popular: PopularSummaries::new(entry_memory.max_popular()),
            entry_memory: Mutex::new(entry_memory),
            guards: BodyGuards::default(),
            pins: Pins::open(store.clone())?,
            refused: SavedSet::open(&store.state(), "store/zone-refused")?,
            renamed: SavedSet::open(&store.state(), "store/zone-renamed")?,
            client_commits: ClientCommits::from_rows(
                &saved_loads.all_after(""),
                Instant::now(),
                pop_task::unix_seconds(),
            ),
            saved_loads,
            recent_files: Mutex::default(),
            flights: Flights::new(),
            private_urls: PrivateUrls::new(),
            upstream: Upstream::new(limits, GracePeriod::open(&store.state())?, &store, buffers.held_space()),
            name: fields::value(format!("pop-{:016x}", RandomState::new().hash_one(()))),
            fills: FairLimiter::new(MAX_FILLS),
            tunnels: FairLimiter::new(MAX_TUNNELS),
            compression: CompressionMemory::new(),
            index_memory: IndexMemory::new(),
            buffers,
            settings: AtomicU64::new(0),
            is_stale_with_s_maxage: AtomicBool::new(false),
            full_at: Mutex::new((!store.has_disk_space()).then(Instant::now)),
            uses: Mutex::default(),
            denials: DenialChecks::new(),
            unused: Arc::default(),
            space: AtomicU64::new(store.max_ref_size().get()),
            stop,
            tasks,
            reads: Semaphore::new(MAX_READS),
            loads: Semaphore::new(MAX_LOADS),
            stagings: AtomicU64::new(0),
            store,
            pool,
            records,
            limits,
            commits,
            commit_backlog: CommitBacklog::default(),
        })
    }

    /// Brings the entries of a key into memory, where they stay while the result is held. None is denied. Cancel safe.
    pub(crate) async fn load(self: &Arc<Self>, key: Key) -> Vec<Arc<Entry>> {
        let entries = match self.entries.try_load(&key) {
            Some(entries) => entries,
            None => Box::pin(self.read_disk(move |entries| entries.load(&key))).await.unwrap_or_default(),
        };
        if entries.is_empty() || !self.store.has_denials() {
            return entries;
        }
        Box::pin(self.drop_denied_before_use(&entries)).await;
        self.entries.get(&key)
    }

    /// Runs a read of entries in the pool. Cancel safe.
    pub(crate) async fn read_disk<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&Entries) -> T + Send + 'static,
    ) -> Option<T> {
        let (_permit, cache) = (self.loads.acquire().await, Arc::clone(self));
        self.pool.run(move || read(&cache.entries)).await.ok()
    }

    /// Returns whether an entry of a zone is neither purged, nor older than the zone.
    pub(crate) fn is_usable(&self, zone: &ActiveZone, entry: &Entry) -> bool {
        entry.freshness.times.requested >= zone.added && !purge::is_purged(&self.records, &zone.config, entry)
    }

    /// Returns whether an entry has a small body that the owner has removed, or that is private.
    pub(crate) fn is_withheld(&self, entry: &Entry) -> bool {
        entry.parts.small.as_ref().is_some_and(|body| self.store.is_withheld(&body.cid()))
    }

    /// Returns the usable entries of a key that is [loaded](Self::load), the newest first.
    pub(crate) fn variants(&self, zone: &ActiveZone, key: &Key) -> Vec<Arc<Entry>> {
        let mut entries = self.entries.get(key);
        for purged in entries.extract_if(.., |entry| !self.is_usable(zone, entry)) {
            self.entries.remove(&purged);
        }
        entries
    }

    /// Returns the size of the largest body that is stored. A larger one would evict its own beginning.
    pub(crate) fn max_body(&self, is_declared: bool) -> u64 {
        let space = self.space.load(Ordering::Relaxed);
        if is_declared { space / 2 } else { self.limits.undeclared.min(space / 8) }
    }

    /// Returns the size up to which files are stored together. An eviction frees more than it needs.
    pub(crate) fn max_together(&self) -> u64 {
        self.space.load(Ordering::Relaxed) / 5 * 4
    }

    /// Reserves the declared size of a mirror's file. Other bodies are of use in parts, and always get a reservation.
    pub(crate) fn reserve(&self, request: &ZoneRequest, size: Option<u64>) -> Option<FillSpace> {
        let Some(file) = request.zone.mirror_file(request.target.as_str(), size) else {
            return Some(FillSpace::default());
        };
        self.recent_files.lock().reserve(file, self.max_together(), Instant::now())
    }

    /// Sets the memory for entries and for the summaries of popular keys, in bytes.
    pub(crate) fn set_entry_memory(&self, size: usize) {
        *self.entry_memory.lock() = EntryMemory(size);
        self.popular.set_memory(EntryMemory(size).max_popular());
        self.resize_entry_table();
    }

    /// Adjusts the table of entries to the space of the store, and to the memory that the summaries take.
    pub(crate) fn resize_entry_table(&self) {
        let memory = self.entry_memory.lock();
        self.entries.set_max_memory(memory.table(self.popular.memory(), self.space.load(Ordering::Relaxed)));
    }

    /// Sets the memory for the bodies that are stored while they arrive, in bytes. Those that have begun go on.
    pub(crate) fn set_fill_memory(&self, size: usize) {
        self.fills.set_limit((size / FILL_MEMORY).min(MAX_FILLS));
    }

    /// Returns whether new bodies wait for the commits of earlier ones.
    pub(crate) fn has_commit_backlog(&self) -> bool {
        self.commit_backlog.size() > self.max_commit_backlog()
    }

    /// Returns the permit to store a body while it arrives, unless there are too many or the disk stays behind. Cancel safe.
    pub(crate) async fn admit_fill(&self, zone: u64) -> Option<FairPermit> {
        let wait = self.commit_backlog.wait_for(self.max_commit_backlog());
        tokio::time::timeout(self.limits.stall / 4, wait).await.ok()?;
        self.fills.try_acquire(zone)
    }

    fn max_commit_backlog(&self) -> u64 {
        self.space.load(Ordering::Relaxed) / BACKLOG_SHARE
    }

    /// Returns whether a body would probably not be stored.
    pub(crate) fn is_full(&self) -> bool {
        self.full_at.lock().is_some_and(|at| at.elapsed() < FULL_PAUSE)
    }

    /// Relays all bodies for a while, because the store has no space for them.
    pub(crate) fn on_full(&self) {
        // A store that stays full is reported once.
        if self.full_at.lock().replace(Instant::now()).is_none_or(|at| at.elapsed() > FULL_PAUSE * 6) {
            tracing::warn!("cannot store responses of zones: the store or its disk is full");
        }
    }

    /// Forgets the evicted parts of an entry, and removes it if too little is left. Blocks the thread.
    pub(crate) fn forget_evicted(&self, entry: &Entry) {
        let refs = entry.parts.state.lock().refs();
        for (_, root) in refs.iter().filter(|(_, root)| matches!(self.store.ref_meta(root), Ok(None))) {
            self.forget(entry, root);
        }
    }

    /// Forgets a ref of an entry, and removes the entry if too little is left.
    pub(crate) fn forget(&self, entry: &Entry, root: &Cid) {
        entry.parts.state.lock().forget(root);
        if entry.is_useless() {
            self.entries.remove_body(entry)
        } else {
            self.entries.mark_changed(&entry.key)
        }
    }

    /// Counts a hit for the eviction policy.
    pub(crate) fn record_use(&self, root: Cid) {
        let mut uses = self.uses.lock();
        if uses.len() < MAX_USES {
            uses.insert(root);
        }
    }

    /// Runs the read of a chunk in the pool.
    pub(crate) async fn read_chunk(
        &self,
        read: impl FnOnce() -> Option<Bytes> + Send + 'static,
    ) -> Result<Option<Bytes>, PoolClosed> {
        let _permit = self.reads.acquire().await;
        self.pool.run(read).await
    }

    /// Opens a new staging area.
    pub(crate) fn stage(&self) -> Result<StagedLeaves, pop_store::Error> {
        let staging = self.store.stage(&format!("zone:{}", self.stagings.fetch_add(1, Ordering::Relaxed)))?;
        Ok(StagedLeaves { staging, unused: Arc::clone(&self.unused) })
    }

    /// Runs a task until it ends, or the cache is closed.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // Boxed, because each layer would copy the whole future.
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(Box::pin(task)));
    }
}
