//! The handle to the sites of a node, and what can be read through it.

pub(crate) mod folder_state;
pub(crate) mod served;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Instant, SystemTime};

use parking_lot::RwLock;
use pop_api_error::{ApiError, Result};
use pop_cluster::records::{ClusterRecords, RecordError, Records, Stamp};
use pop_content::backup::backing_store::BackedContent;
use pop_content::private::PrivateContent;
use pop_content::retrieval::Retriever;
use pop_dag::Cid;
use pop_rpc::{ErrorCode, SiteEntry};
use pop_server::hosts::HostNames;
use pop_server::{HostCounters, MemoryBudget, hosts};
use pop_store::{RetrievalPermit, Store};
use pop_task::{NameLocks, Pool};
use pop_trade::MemberLinks;
use pop_units::ByteCount;
use pop_web_rules::RetrievalRequest;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use self::folder_state::Folders;
use self::served::CurrentVersion;
use crate::bundle;
use crate::deploy_memory::DeployMemory;
use crate::hidden_files::HiddenFiles;
use crate::hosts::{Privacy, SiteHosts};
use crate::records::announced::AnnouncedBundle;
use crate::records::history::{Bundle, History, HostRecords, Version};
use crate::records::keys::{FOLDER, folder, name_in};

/// Maximum number of archives that are received at the same time. Each occupies a thread while its client sends.
const MAX_ARCHIVES: usize = 8;
/// Maximum number of sites whose pins are brought up to date at the same time.
const MAX_UPDATES: usize = 4;

/// The parts of the node that sites use.
pub struct Parts {
    /// The store with the files.
    pub store: Store,
    /// The private content, which a deploy must not make public.
    pub private: PrivateContent,
    /// The thread pool for blocking work.
    pub pool: Pool,
    /// The records with the histories.
    pub records: Records,
    /// The protection of the hosts.
    pub hosts: Arc<dyn SiteHosts>,
    /// The retriever for versions that this node lacks.
    pub retriever: Retriever,
    /// The links to the other members, if the node belongs to a cluster.
    pub members: Option<MemberLinks>,
    /// The backing store, if one is configured.
    pub backed: Option<BackedContent>,
}

/// A handle to the sites of a node. Clones share them.
#[derive(Clone)]
pub struct Sites(pub(crate) Arc<SharedSites>);

pop_os::thread_safe!(Sites { 0 });

pub(crate) struct SharedSites {
    pub(crate) parts: Parts,
    /// A site is locked during a deploy and while its bundles are released, so a new bundle is not taken for an old one.
    pub(crate) locks: NameLocks,
    /// A site is locked while one of its unfiltered versions is searched.
    pub(crate) searches: NameLocks,
    pub(crate) states: RwLock<HashMap<String, SiteState>>,
    /// The history of each site and preview, as it was last read.
    histories: RwLock<HashMap<String, Arc<History>>>,
    pub(crate) folders: RwLock<Folders>,
    /// The aliases in the settings, with their sites.
    pub(crate) declared_aliases: RwLock<BTreeMap<String, String>>,
    roots: watch::Sender<BTreeMap<String, Cid>>,
    host_names: watch::Sender<BTreeSet<String>>,
    /// Marked after the version in `states` was dropped for a site, which the table of routes must then read again.
    pub(crate) served_changed: watch::Sender<()>,
    pub(crate) archives: Pool,
    /// The memory for all running deploys.
    deploy_budget: Arc<MemoryBudget>,
    pub(crate) temp_dir: OnceLock<PathBuf>,
    pub(crate) updates: Semaphore,
    pub(crate) tasks: TaskTracker,
    /// Cancelled when the node stops.
    pub(crate) stop: CancellationToken,
}

/// What this node has in memory about a site.
#[derive(Default)]
pub(crate) struct SiteState {
    pub(crate) served: Option<CurrentVersion>,
    pub(crate) announced: Option<AnnouncedBundle>,
    /// The bundle of each announcement that this node has not answered yet, even if its deploy has ended.
    pub(crate) fetching: Vec<Cid>,
    /// What a deploy would not publish of each unfiltered root that was searched.
    pub(crate) hidden: HashMap<Cid, Arc<HiddenFiles>>,
    /// Why the last attempt to store the current version has failed.
    pub(crate) failure: Option<ApiError>,
    /// The expiry of a preview, and since when this process knows it.
    pub(crate) known_expiry: Option<(u64, Instant)>,
    /// The bundles that are pinned, and those without room, of which this node fetches the files that clients ask for.
    pub(crate) ready: BTreeSet<Cid>,
    /// The bundles of earlier versions that were evicted to make room.
    pub(crate) evicted: BTreeSet<Cid>,
    /// The permits for those without room, which are withheld if the same files were removed earlier.
    pub(crate) permits: HashMap<Cid, RetrievalPermit>,
    counters: Arc<HostCounters>,
    /// Whether it had a version to serve at its last change.
    is_live: bool,
    /// Stops the task that keeps the pins up to date.
    pub(crate) task: Option<DropGuard>,
}

impl SiteState {
    /// Returns the announced bundle, unless the deploy has ended.
    pub(crate) fn announced(&self, history: &History) -> Option<&AnnouncedBundle> {
        self.announced.as_ref().filter(|next| next.after == history.stamp && next.until > SystemTime::now())
    }
}

impl Sites {
    /// Creates the handle. The caller must also spawn [`Self::run`].
    pub fn new(parts: Parts) -> Self {
        let folders = Folders::load(&parts.store);
        let sites = Self(Arc::new(SharedSites {
            parts,
            locks: NameLocks::default(),
            searches: NameLocks::default(),
            states: RwLock::default(),
            histories: RwLock::default(),
            folders: RwLock::new(folders),
            declared_aliases: RwLock::default(),
            roots: watch::Sender::default(),
            host_names: watch::Sender::default(),
            served_changed: watch::Sender::default(),
            archives: Pool::with_limit(MAX_ARCHIVES),
            deploy_budget: MemoryBudget::new(ByteCount::new(u64::MAX)),
            temp_dir: OnceLock::new(),
            updates: Semaphore::new(MAX_UPDATES),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        }));
        sites.served_names().iter().for_each(|name| sites.publish(name));
        sites.serve_members();
        sites.serve_barriers();
        sites.serve_clock();
        sites
    }

    /// Sets the directory in which a zip archive waits until it is complete, and a deploy until it has room. By default, it is that
    /// of the system.
    #[must_use]
    pub fn with_temp_dir(self, directory: PathBuf) -> Self {
        self.0.temp_dir.get_or_init(|| directory);
        self
    }

    /// Sets the memory that all running deploys may use together. By default, there is no limit.
    pub fn set_deploy_memory(&self, size: ByteCount) {
        self.0.deploy_budget.resize(size);
    }

    /// Returns an empty reservation for a new deploy.
    pub(crate) fn deploy_memory(&self) -> DeployMemory {
        DeployMemory::new(&self.0.deploy_budget)
    }

    /// Returns a receiver of the current root of each public site, which follows the deploys of all members.
    pub fn roots(&self) -> watch::Receiver<BTreeMap<String, Cid>> {
        self.0.roots.subscribe()
    }

    /// Returns a receiver of the names of all sites, with their aliases and previews.
    pub fn host_names(&self) -> HostNames {
        self.0.host_names.subscribe()
    }

    /// Checks that this node may change sites, before it does work for that.
    pub(crate) fn check_rights(&self) -> Result<()> {
        ClusterRecords(&self.0.parts.records).check_rights().map_err(record_error)
    }

    /// Returns the same request with the bundle as its root, by which the backing store knows the content. Returns `None`
    /// if no site uses the root.
    pub fn locate(&self, mut request: RetrievalRequest) -> Option<RetrievalRequest> {
        let (root, entry) = self.names().iter().find_map(|site| {
            let history = self.load(site);
            self.wanted(site, &history).iter().find_map(|bundle| {
                let record = history.records.iter().rfind(|record| record.version.bundle == *bundle);
                let name = record.and_then(|record| record.origin.packed_as.as_ref()).unwrap_or(site);
                Some((bundle.cid.0, bundle::entry_name(bundle, name, &request.root)?.to_owned()))
            })
        })?;
        request.root = root;
        request.path.insert(0, entry);
        Some(request)
    }

    /// Returns whether this node does not serve a site, because it was taken out of the setting `sites`.
    pub fn is_stopped(&self, site: &str) -> bool {
        self.0.folders.read().is_stopped(site)
    }

    /// Returns whether the setting `sites` has this site.
    pub fn is_declared(&self, site: &str) -> bool {
        self.0.folders.read().served(site).is_some()
    }

    /// Returns whether a site or a preview has a history, even if nothing of it is served.
    pub fn is_site(&self, name: &str) -> bool {
        self.0.parts.records.last(&folder(name)).is_some()
    }

    /// Returns the number of the current version of a site or a preview.
    pub fn current_number(&self, name: &str) -> Option<u64> {
        self.load(name).current().map(|current| current.number)
    }

    /// Returns the site and the number of the newest version that a pinned root belongs to.
    pub fn version_of(&self, root: &Cid) -> Option<(String, u64)> {
        self.names().into_iter().find_map(|site| {
            let history = self.load(&site);
            let number = history.versions().rfind(|version| version.bundle.cid.0 == *root)?.number;
            Some((site, number))
        })
    }

    /// Returns the current version of each site. Cancel safe.
    ///
    /// # Errors
    /// The store fails.
    pub async fn list(&self) -> Result<Vec<SiteEntry>> {
        self.0.parts.records.caught_up().await;
        let current = |site: String| Some((self.load(&site).current()?, site));
        self.describe(self.names().into_iter().filter_map(current).collect()).await
    }

    /// Fails if a site needs a root, so that it cannot be removed or made private.
    ///
    /// # Errors
    /// The root belongs to one of the pinned versions of a site.
    pub fn check_unused(&self, root: &Cid) -> Result<()> {
        let is_used =
            |bundle: &Bundle| [bundle.cid, bundle.root].iter().any(|cid| cid.0.hash() == root.hash());
        match self.names().into_iter().find(|site| self.load(site).kept().iter().any(is_used)) {
            Some(site) => Err(ApiError::new(
                ErrorCode::Refused,
                format!("{root} is a version of the site {site}"),
            )
            .with_hint(format!(
                "`pop site history {site}` lists the versions, and `pop site rm {site} VERSION` removes one"
            ))),
            None => Ok(()),
        }
    }

    /// Returns the versions of a site, the newest first. Cancel safe.
    ///
    /// # Errors
    /// The site does not exist, or the store fails.
    pub async fn history(&self, site: &str) -> Result<Vec<SiteEntry>> {
        let site = parse_name(site)?;
        self.0.parts.records.caught_up().await;
        let history = self.load(&site);
        history.require_current(&site)?;
        let versions = Vec::from_iter(history.listed().rev().map(|version| (*version, site.clone())));
        self.describe(versions).await
    }

    /// Returns the roots of the versions of a site or a preview.
    pub fn version_roots(&self, site: &str) -> BTreeSet<Cid> {
        self.load(site).listed().map(|version| version.bundle.root.0).collect()
    }

    /// Returns the counters of each site and preview.
    pub fn counters(&self) -> BTreeMap<String, Arc<HostCounters>> {
        let states = self.0.states.read();
        let live = states.iter().filter(|(_, state)| state.is_live);
        live.map(|(site, state)| (site.clone(), Arc::clone(&state.counters))).collect()
    }

    /// Returns each site with the pinned root of its current version, without previews.
    pub fn current_bundles(&self) -> Vec<(String, Cid)> {
        let with_bundle = |site: String| {
            let current = self.load(&site).current().filter(|current| current.expires.is_none())?;
            Some((site, current.bundle.cid.0))
        };
        self.names().into_iter().filter_map(with_bundle).collect()
    }

    /// Returns the roots that the versions of all sites need.
    pub fn needed_roots(&self) -> Vec<Cid> {
        let bundles = self.names().into_iter().flat_map(|site| self.load(&site).kept());
        bundles.flat_map(|bundle| [bundle.cid.0, bundle.root.0]).collect()
    }

    /// Returns the pinned roots of the versions of all sites and previews that are kept from strangers.
    pub fn protected_bundles(&self) -> BTreeSet<Cid> {
        let mut names = self.names();
        names.retain(|name| matches!(self.privacy(name), Privacy::Private(_) | Privacy::Lost));
        names.iter().flat_map(|name| self.load(name).kept()).map(|bundle| bundle.cid.0).collect()
    }

    /// Returns the history of a site or a preview. It is decoded only after one of its records has changed.
    pub(crate) fn load(&self, site: &str) -> Arc<History> {
        let source = HostRecords::load(&self.0.parts.records, site);
        let known = self.0.histories.read().get(site).cloned();
        if let Some(history) = known.filter(|history| history.source == source) {
            return history;
        }
        let history = Arc::new(History::resolve(source));
        let mut histories = self.0.histories.write();
        if history.stamp.is_some() {
            histories.insert(site.to_owned(), Arc::clone(&history));
        } else {
            histories.remove(site);
        }
        history
    }

    /// Returns the pinned bundles of all sites, from their histories as they were last read.
    pub(crate) fn known_bundles(&self) -> Vec<Bundle> {
        self.0.histories.read().values().flat_map(|history| history.kept()).collect()
    }

    /// Returns whether one of these bundles has this CID or this root.
    pub(crate) fn is_kept(&self, cid: &Cid) -> bool {
        self.0.histories.read().values().any(|history| history.keeps(cid))
    }

    pub(crate) fn privacy(&self, name: &str) -> Privacy {
        let hosts = &self.0.parts.hosts;
        let privacy = hosts.privacy(name);
        // A member has ended a protection of the site without knowing of this preview.
        let is_exposed = privacy.is_decided()
            && crate::site_of(name).is_some()
            && (self.load(name).exposed_preview(&privacy.secrecy().into_recorded()))
                .is_some_and(|stamp| !hosts.is_opened_since(name, stamp.time()));
        if is_exposed { Privacy::Lost } else { privacy }
    }

    /// Returns the stamp of the last record of each site.
    pub(crate) fn stamps(&self) -> BTreeMap<String, Stamp> {
        let records = self.0.parts.records.last_of_each(FOLDER);
        records.iter().filter_map(|record| Some((name_in(&record.key)?.to_owned(), record.stamp))).collect()
    }

    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.stamps().into_keys().collect()
    }

    /// Returns the bundles of a site that this node should have pinned.
    pub(crate) fn wanted(&self, site: &str, history: &History) -> Vec<Bundle> {
        history.kept().into_iter().chain(self.announced(site, history)).collect()
    }

    /// Returns the bundle that another member is about to make current.
    pub(crate) fn announced(&self, site: &str, history: &History) -> Option<Bundle> {
        Some(self.0.states.read().get(site)?.announced(history)?.bundle)
    }

    /// Returns whether this node is fetching a bundle for an announcement.
    pub(crate) fn is_fetching_announced(&self, site: &str, bundle: &Cid) -> bool {
        self.0.states.read().get(site).is_some_and(|state| state.fetching.contains(bundle))
    }

    pub(crate) fn has_members(&self) -> bool {
        self.0.parts.members.as_ref().is_some_and(MemberLinks::has_members)
    }

    /// Returns the backing store, unless it is only read.
    pub(crate) fn writable_backing_store(&self) -> Option<&BackedContent> {
        self.0.parts.backed.as_ref().filter(|backed| !backed.is_read_only())
    }

    /// Runs blocking work with the store.
    pub(crate) async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let store = self.0.parts.store.clone();
        self.0.parts.pool.run(move || work(&store)).await?
    }

    /// Converts versions with the names of their sites to the API's type, without URLs.
    pub(crate) async fn describe(&self, versions: Vec<(Version, String)>) -> Result<Vec<SiteEntry>> {
        let entry = |store: &Store, version: Version, site| {
            let Version { number, bundle, time, rollback_to, .. } = version;
            let stored = store.ref_meta(&bundle.cid.0)?.is_some_and(|found| found.complete && found.pinned);
            let Bundle { root, size, .. } = bundle;
            Ok(SiteEntry { site, version: number, root, size, time_s: time, rollback_to, stored, url: None })
        };
        self.with_store(move |store| {
            versions.into_iter().map(|(version, site)| entry(store, version, site)).collect()
        })
        .await
    }
}

/// Returns the host name of a site in lower case.
///
/// # Errors
/// The text is not a DNS name.
pub fn parse_name(text: &str) -> Result<String> {
    hosts::parse_name(text).map_err(|error| ApiError::of(ErrorCode::Usage, &error))
}

/// Converts the error of a write to the records.
pub(crate) fn record_error(error: RecordError) -> ApiError {
    if matches!(error, RecordError::NotAllowed) {
        return ApiError::of(ErrorCode::Refused, &error)
            .with_hint("run the command on a member with all rights");
    }
    ApiError::of(ErrorCode::Storage, &error)
}
