//! The sources of a node, and the choice among them for a request.

mod run;

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use pop_dag::Cid;
use pop_net::Multiaddr;
use pop_rpc::Reporter;
use pop_task::NameLocks;

pub(crate) use self::run::UncommittedRetrieval;
use crate::retrieval::error::SourceFailure;
use crate::retrieval::health::{Health, HealthRecords};
use crate::retrieval::plan::SourceTerms;
use crate::retrieval::request::{FetchObserver, FetchRequest};
use crate::retrieval::source::attempt::lock;
use crate::retrieval::source::{ContentSource, ProviderFinder, Retrieved, SourceKind};
use crate::retrieval::staging::Stagings;

/// How long a source may be silent before the next free one is asked too.
const HEAD_START: Duration = Duration::from_secs(1);
/// The same for a source that has failed in an earlier retrieval.
const SHORT_HEAD_START: Duration = Duration::from_millis(100);
/// The same for the creator of a ticket, who may have to be reached through a relay.
const CREATOR_HEAD_START: Duration = Duration::from_secs(10);
/// The same for the nodes of a ticket that says where others can be searched. Their dials continue during that search.
const HOLDERS_HEAD_START: Duration = Duration::from_secs(2);

/// The part of a node that retrieves missing content from its sources. Clones share the health records.
#[derive(Clone)]
pub struct Retriever {
    stagings: Stagings,
    sources: Vec<Arc<dyn ContentSource>>,
    finders: Vec<Arc<dyn ProviderFinder>>,
    configured: Arc<Mutex<ConfiguredSources>>,
    health: Arc<Mutex<HealthRecords>>,
    /// Locked while free sources are asked, so that they do not send the same content twice at the same time.
    turns: NameLocks,
    on_failure: Arc<std::sync::OnceLock<Box<OnFailure>>>,
}

pop_os::thread_safe!(Retriever { stagings, sources, finders, configured, health, turns, on_failure });

/// A callback that receives the root of a failed retrieval, unless it is private, and the code of its error.
type OnFailure = dyn Fn(Option<Cid>, pop_rpc::ErrorCode) + Send + Sync;

/// The sources and finders that come from the settings, and can change while the node runs.
#[derive(Default)]
struct ConfiguredSources {
    sources: Vec<Arc<dyn ContentSource>>,
    finders: Vec<Arc<dyn ProviderFinder>>,
}

/// A request with the sources that it may use, and the receivers of its progress.
pub struct RetrievalJob {
    /// The content and the limits. If it names peers, only these are asked, except with [`SourceChoice::Ticket`].
    pub request: FetchRequest,
    /// The sources.
    pub choice: SourceChoice,
    /// Whether another member of the cluster has asked for the content.
    pub is_for_member: bool,
    /// The receiver of progress reports and notes.
    pub progress: Reporter,
    /// The reader of arriving blocks.
    pub observer: Option<Arc<dyn FetchObserver>>,
}

/// The sources that a retrieval may use. Private content comes only from the peers that its request names.
#[derive(Clone)]
pub enum SourceChoice {
    /// All sources.
    All,
    /// The peers that the request names, and then all sources.
    Ticket,
    /// All sources except nodes outside of the cluster, and providers that must be found first.
    WithoutPeers,
    /// Only the backing store.
    BackingStore,
    /// Only these, which need not be sources of the node.
    Only(Vec<Arc<dyn ContentSource>>),
}

/// A source in one retrieval.
struct Candidate {
    source: Arc<dyn ContentSource>,
    /// The nodes to ask if the source is the peers; all if empty.
    peers: Vec<Multiaddr>,
    terms: SourceTerms,
}

impl RetrievalJob {
    /// Creates a job for this node that reports no progress.
    pub fn new(request: FetchRequest, choice: SourceChoice) -> Self {
        Self { request, choice, is_for_member: false, progress: Reporter::mute(), observer: None }
    }

    /// Returns the root, unless the content is private.
    fn public_root(&self) -> Option<Cid> {
        self.request.private.is_none().then_some(self.request.root)
    }
}

impl Retriever {
    /// Creates a retriever without sources.
    pub fn new(stagings: Stagings) -> Self {
        Self {
            stagings,
            sources: Vec::new(),
            finders: Vec::new(),
            configured: Arc::default(),
            health: Arc::default(),
            turns: NameLocks::default(),
            on_failure: Arc::default(),
        }
    }

    /// Adds sources after those of their kind.
    #[must_use]
    pub fn with_sources(mut self, sources: impl IntoIterator<Item = Arc<dyn ContentSource>>) -> Self {
        self.sources.extend(sources);
        self
    }

    /// Adds services that find providers.
    #[must_use]
    pub fn with_finders(mut self, finders: impl IntoIterator<Item = Arc<dyn ProviderFinder>>) -> Self {
        self.finders.extend(finders);
        self
    }

    /// Replaces the sources and finders that come from the settings, in all clones. They follow the others of their kind.
    pub fn set_configured(
        &self,
        sources: Vec<Arc<dyn ContentSource>>,
        finders: Vec<Arc<dyn ProviderFinder>>,
    ) {
        *lock(&self.configured) = ConfiguredSources { sources, finders };
    }

    /// Sets the function that all clones call after a failed retrieval, with its root, unless that is private, and the code of
    /// its error. Further calls have no effect.
    pub fn observe_failures(
        &self,
        observer: impl Fn(Option<Cid>, pop_rpc::ErrorCode) + Send + Sync + 'static,
    ) {
        let _ = self.on_failure.set(Box::new(observer));
    }

    /// Returns all sources, sorted by kind.
    fn all_sources(&self) -> Vec<Arc<dyn ContentSource>> {
        let mut sources = [&self.sources[..], &lock(&self.configured).sources].concat();
        sources.sort_by_key(|source| source.kind());
        sources
    }

    /// Returns all finders.
    fn all_finders(&self) -> Vec<Arc<dyn ProviderFinder>> {
        [&self.finders[..], &lock(&self.configured).finders].concat()
    }

    /// Retrieves the missing blocks and commits the content. If the future is dropped or fails, verified blocks stay staged,
    /// and later retrievals use them.
    ///
    /// # Errors
    /// No source delivers the content in time and on these terms, the path does not exist, or the store fails.
    pub fn retrieve(&self, job: RetrievalJob) -> BoxFuture<'_, Result<Retrieved, SourceFailure>> {
        async move { self.receive(job).await?.commit().await }.boxed()
    }

    /// Like [`Self::retrieve`], but leaves the commit to the caller.
    pub(crate) fn receive(
        &self,
        job: RetrievalJob,
    ) -> BoxFuture<'_, Result<UncommittedRetrieval<'_>, SourceFailure>> {
        let root = job.public_root();
        run::receive(self, job).inspect_err(move |failure| self.report_failure(root, failure)).boxed()
    }

    /// Tells the observer of failures that a retrieval has failed.
    fn report_failure(&self, root: Option<Cid>, failure: &SourceFailure) {
        if let Some(observer) = self.on_failure.get().filter(|_| !failure.is_missing_path()) {
            observer(root, pop_api_error::ApiError::from(failure.clone()).0.code);
        }
    }

    pub(crate) const fn stagings(&self) -> &Stagings {
        &self.stagings
    }

    /// Returns the sources for a job in the order in which they are asked.
    fn candidates(&self, job: &RetrievalJob, now: Instant) -> Vec<Candidate> {
        let request = &job.request;
        let named = self.named_peers(request, request.peers.clone()).filter(|named| !named.peers.is_empty());
        let is_ticket = matches!(job.choice, SourceChoice::Ticket);
        if request.private.is_some() {
            return named.into_iter().collect();
        }
        let all = self.all_sources();
        if named.is_some() && !is_ticket {
            // A named peer may be an IPFS node.
            let ipfs = all.into_iter().filter(|source| source.kind() == SourceKind::Ipfs);
            let ipfs = ipfs.map(|source| Candidate {
                peers: request.peers.clone(),
                ..self.candidate(request, source, now).0
            });
            return named.into_iter().chain(ipfs).collect();
        }
        let (sources, kinds) = match &job.choice {
            SourceChoice::All | SourceChoice::Ticket => (&all, SourceKind::Cluster..=SourceKind::Ipfs),
            SourceChoice::WithoutPeers => (&all, SourceKind::Cluster..=SourceKind::Upstream),
            SourceChoice::BackingStore => (&all, SourceKind::BackingStore..=SourceKind::BackingStore),
            SourceChoice::Only(sources) => (sources, SourceKind::Cluster..=SourceKind::Ipfs),
        };
        let sources = sources.iter().filter(|source| kinds.contains(&source.kind()) && source.is_enabled());
        let mut sources: Vec<_> =
            sources.map(|source| self.candidate(request, Arc::clone(source), now)).collect();
        sources.sort_by_key(|(candidate, health)| {
            (candidate.terms.kind == SourceKind::Ipfs, candidate.terms.is_paid, *health == Health::Suspended)
        });
        let head_start = if request.regions.is_empty() { CREATOR_HEAD_START } else { HOLDERS_HEAD_START };
        let creator =
            named.map(|named| Candidate { terms: SourceTerms { head_start, ..named.terms }, ..named });
        creator.into_iter().chain(sources.into_iter().map(|(candidate, _)| candidate)).collect()
    }

    /// Returns a source with its terms and its health.
    fn candidate(
        &self,
        request: &FetchRequest,
        source: Arc<dyn ContentSource>,
        now: Instant,
    ) -> (Candidate, Health) {
        let (kind, health) = (source.kind(), lock(&self.health).get(&source.name(), now));
        let head_start = if health == Health::Good { HEAD_START } else { SHORT_HEAD_START };
        let terms = SourceTerms {
            kind,
            is_paid: kind == SourceKind::Peers && !request.max_price.is_free(),
            head_start,
        };
        (Candidate { source, peers: Vec::new(), terms }, health)
    }

    /// Returns the source that asks these nodes, if the retriever can ask peers.
    fn named_peers(&self, request: &FetchRequest, peers: Vec<Multiaddr>) -> Option<Candidate> {
        let source = self.sources.iter().find(|source| source.kind() == SourceKind::Peers)?;
        Some(Candidate { peers, ..self.candidate(request, Arc::clone(source), Instant::now()).0 })
    }
}

#[cfg(test)]
mod tests;
