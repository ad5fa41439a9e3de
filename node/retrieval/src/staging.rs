//! The staging area of a retrieval: its name, the local blocks that it reuses, and its commit.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use pop_content::archive::ref_entries;
use pop_dag::unixfs::{self, EntryKind};
use pop_dag::{Block, BlockSink, BlockSource, Buf, Cid, DagScope, Scope, SinkError, SourceError};
use pop_rpc::Reporter;
use pop_store::{BlockHolders, NamedEntry, Ref, Staging, Store};
use pop_task::{NameLock, NameLocks, Pool, error_chain, unix_seconds};
use pop_units::ByteCount;
use pop_upstream::{Traversal, UpstreamError};

use crate::request::{FetchObserver, FetchRequest};

/// Maximum length of a staging area's name in bytes. A longer path is replaced by its hash.
const MAX_NAME: usize = 160;
/// The name prefixes of staging areas for retrieved content: for this node, and for copies that it stores for peers.
const PREFIXES: [&str; 2] = ["fetch:", "keep:"];
/// How long the blocks of an interrupted retrieval are kept.
const EXPIRY: Duration = Duration::from_secs(7 * 24 * 3600);

/// The staging areas of the running retrievals of a node. Clones share them.
#[derive(Clone)]
pub struct Stagings {
    pub(crate) store: Store,
    pub(crate) pool: Pool,
    names: NameLocks,
}

/// The staging area of a running retrieval, and the receivers of its progress.
pub struct StagedRetrieval {
    /// The store for the content.
    pub store: Store,
    /// The staging area.
    pub staging: Staging,
    /// The receiver of progress reports and notes.
    pub progress: Reporter,
    /// The reader of arriving blocks.
    pub observer: Option<Arc<dyn FetchObserver>>,
    pub(crate) pool: Pool,
    request: FetchRequest,
    _name: NameLock,
}

impl Stagings {
    /// Creates the set for the store of public content.
    pub fn new(store: &Store, pool: &Pool) -> Self {
        Self { store: store.clone(), pool: pool.clone(), names: NameLocks::default() }
    }

    /// Returns whether several retrievals of content below `root` are running.
    pub fn has_concurrent_retrievals(&self, root: &Cid) -> bool {
        self.names.count_locked(&staging_prefix(root)) > 1
    }

    /// Opens the staging area of an interrupted retrieval of the same content, or a new one. Cancel safe.
    ///
    /// # Errors
    /// The store fails or is closed.
    pub async fn open(
        &self,
        request: &FetchRequest,
        progress: Reporter,
        observer: Option<Arc<dyn FetchObserver>>,
    ) -> Result<StagedRetrieval, pop_store::Error> {
        let name = staging_name(request);
        let mut names = std::iter::once(name.clone()).chain((1_u64..).map(|n| format!("{name}~{n}")));
        let lock = names.find_map(|name| self.names.try_lock(&name)).ok_or(pop_store::Error::Closed)?;
        let store = request.private.as_ref().map_or(&self.store, |private| &private.store).clone();
        let (here, root, name) = (store.clone(), request.root, lock.name().to_owned());
        let staging = self
            .pool
            .run(move || stage(&here, &name, root))
            .await
            .unwrap_or(Err(pop_store::Error::Closed))?;
        if let Some(observer) = &observer {
            observer.on_staging(&staging);
        }
        Ok(StagedRetrieval {
            store,
            staging,
            progress,
            observer,
            pool: self.pool.clone(),
            request: request.clone(),
            _name: lock,
        })
    }
}

impl StagedRetrieval {
    /// Reports that blocks have been stored, and how much a source has sent, while the total size is unknown.
    pub fn report(&self, received: ByteCount) {
        self.progress.report("transfer", received.get(), None);
        if let Some(observer) = &self.observer {
            observer.on_progress(self.staging.bytes(), None);
        }
    }

    /// Commits the content. `target` is the block that the path resolves to. The commit continues if the future is dropped.
    ///
    /// # Errors
    /// The content does not fit or is withheld, or the store fails.
    pub async fn commit(&self, target: Option<Cid>) -> Result<(), pop_store::Error> {
        let (staging, request, store) = (self.staging.clone(), self.request.clone(), self.store.clone());
        if let Some(observer) = &self.observer {
            observer.on_progress(staging.bytes(), Some(staging.bytes()));
        }
        let committed = self.pool.run(move || {
            commit(staging, &request, target)?;
            if request.is_for_whole_root() {
                discard_parts(&store, &request.root);
            }
            Ok(())
        });
        committed.await.unwrap_or(Err(pop_store::Error::Closed))
    }

    /// Ends a retrieval that has failed. Keeps the staged blocks for a later one, unless there are none or the path does not
    /// exist. Cancel safe.
    pub async fn abandon(&self, is_missing_path: bool) {
        let staging = self.staging.clone();
        if (is_missing_path || staging.bytes().is_zero())
            && let Ok(Err(error)) = self.pool.run(move || staging.discard()).await
        {
            tracing::warn!(error = %error_chain(&error), "cannot discard the staging of a failed retrieval");
        }
    }
}

/// Returns the prefix of the names of all staging areas for retrievals below `root`.
fn staging_prefix(root: &Cid) -> String {
    format!("fetch:{root}")
}

/// Returns the name of the staging area for a retrieval.
pub(crate) fn staging_name(request: &FetchRequest) -> String {
    let path = request.path.join("/");
    let prefix = staging_prefix(&request.root);
    // Each part of a file has its own staging area, so that none waits for another one.
    let bytes = request.bytes.map(|bytes| format!("@{bytes}")).unwrap_or_default();
    let name = format!("{prefix}/{path}{bytes}");
    match name.len() <= MAX_NAME && request.path.iter().all(|segment| !segment.contains('/')) {
        true => name,
        false => {
            let text: Vec<u8> = request.path.iter().flat_map(|s| s.bytes().chain([0])).collect();
            let hash = Block::of(pop_dag::Codec::Raw, text.into());
            format!("{prefix}#{}{bytes}", hash.cid())
        }
    }
}

/// Opens a staging area for blocks below `root`. After the next [`Staging::sync`], it survives crashes. The store may discard
/// it while it is not open. Blocks the thread.
pub fn stage(store: &Store, name: &str, root: Cid) -> Result<Staging, pop_store::Error> {
    let staging = store.stage(name)?;
    staging.set_discardable(unix_seconds())?;
    if staging.roots()? != [root] {
        staging.set_roots_unsynced(&[root])?;
    }
    Ok(staging)
}

/// Allows the store to discard staging areas that older versions of the program have left. Blocks the thread.
pub fn make_old_discardable(store: &Store) -> Result<(), pop_store::Error> {
    let idle: HashSet<String> = store.idle_stagings().into_iter().map(|idle| idle.name).collect();
    let is_old =
        |name: &String| PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && !idle.contains(name);
    store.staging_names().iter().filter(|name| is_old(name)).try_for_each(|name| {
        let staging = store.stage(name)?;
        staging.set_discardable(unix_seconds())
    })
}

/// Discards the blocks of interrupted retrievals that have not been continued for [`EXPIRY`]. Blocks the thread.
pub fn discard_expired(store: &Store, now: u64) -> Result<(), pop_store::Error> {
    let old = now.saturating_sub(EXPIRY.as_secs());
    for idle in store.idle_stagings().into_iter().filter(|idle| idle.last_used < old) {
        let freed = store.discard_idle(&idle.name)?;
        tracing::info!(staging = idle.name, %freed, "unfinished retrieval expired");
    }
    Ok(())
}

/// Commits the retrieved blocks as a ref. `target` is the block that the path resolves to. Blocks the thread.
fn commit(staging: Staging, request: &FetchRequest, target: Option<Cid>) -> Result<(), pop_store::Error> {
    let keys = match target {
        Some(cid) if !request.path.is_empty() => {
            let size = size_in_parent(&staging, request, cid).unwrap_or(staging.bytes());
            vec![NamedEntry::new(request.path.join("/"), cid, size)]
        }
        Some(_) | None => ref_entries(&request.root, &staging),
    };
    let complete = request.is_for_whole_root()
        || (request.path.is_empty() && request.bytes.is_none() && covers_whole_root(&staging, request));
    let found = Ref { keys, complete, last_used: unix_seconds(), ..Ref::new(request.root) };
    staging.commit(found)
}

/// Discards the blocks that interrupted retrievals of parts of a root have staged. Called once the whole root has been
/// committed. Blocks the thread.
fn discard_parts(store: &Store, root: &Cid) {
    let prefix = staging_prefix(root);
    for idle in store.idle_stagings().into_iter().filter(|idle| idle.name.starts_with(&prefix)) {
        if let Err(error) = store.discard_idle(&idle.name) {
            tracing::warn!(staging = idle.name, error = %error_chain(&error), "cannot discard an unfinished retrieval");
        }
    }
}

/// Returns whether the request includes all blocks below the root.
fn covers_whole_root(staging: &Staging, request: &FetchRequest) -> bool {
    if request.depth.is_some() {
        return has_all_blocks(staging, request.root).unwrap_or(false);
    }
    let is_all = |kind| match request.what {
        DagScope::Block => matches!(kind, EntryKind::Raw | EntryKind::Symlink),
        DagScope::Entity => matches!(kind, EntryKind::File | EntryKind::Raw | EntryKind::Symlink),
        DagScope::All => true,
    };
    unixfs::resolve(&request.root, &[], staging).is_ok_and(|found| is_all(found.kind))
}

/// Returns whether all blocks below the root are stored, and adds them to the staging area. Blocks the thread.
fn has_all_blocks(staging: &Staging, root: Cid) -> Result<bool, UpstreamError> {
    let blocks = Box::new(StagedOrStoredBlocks(staging.clone()));
    let mut traversal = Traversal::new((root, &Scope::all()), blocks, ByteCount::ZERO, Arc::new(|_| ()))?;
    Ok(traversal.missing_blocks(1)?.is_empty())
}

/// Returns the size of the path's target according to its parent directory.
fn size_in_parent(staging: &Staging, request: &FetchRequest, target: Cid) -> Option<ByteCount> {
    let (mut at, mut size) = (request.root, None);
    for name in &request.path {
        let entry = unixfs::lookup(&at, name, staging).ok()??;
        (at, size) = (entry.cid, Some(entry.tsize));
    }
    size.filter(|_| at == target)
}

/// A staging area that also uses needed blocks of content that is already stored.
pub(crate) struct StagedOrStoredBlocks(pub(crate) Staging);

impl BlockSource for StagedOrStoredBlocks {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        if !self.has(cid)? {
            return Ok(None);
        }
        self.0.get_checked(cid).map_err(SourceError::new)
    }

    fn has(&self, cid: &Cid) -> Result<bool, SourceError> {
        Ok(self.0.adopt(cid, BlockHolders::Retrieved).map_err(SourceError::new)?.is_some())
    }
}

impl BlockSink for StagedOrStoredBlocks {
    fn accept(&mut self, block: Block) -> Result<(), SinkError> {
        self.0.accept(block)
    }
}
