//! What a node has in memory about the sites of its setting `sites`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pop_api_error::ApiError;
use pop_content::secrets::SecretPaths;
use pop_store::Store;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

/// The table with a row for each site that the setting has deployed.
pub(crate) const DEPLOYED: &str = "sites/folders";
/// How long after the declaration of a site its requests wait for the first check, if it has a version already.
const FIRST_CHECK_WAIT: Duration = Duration::from_secs(5);

/// A site that the settings declare, and the directory with its files.
pub struct FolderSource {
    /// The name of the site.
    pub site: String,
    /// The absolute path of the directory.
    pub directory: PathBuf,
    /// Whether each request waits for the changes of the directory.
    pub is_watched: bool,
    /// The files to leave out.
    pub secrets: SecretPaths,
    /// Why the node cannot give a site this name.
    pub refusal: Option<ApiError>,
}

/// The state of all declared sites.
#[derive(Default)]
pub(crate) struct Folders {
    pub(crate) declared: BTreeMap<String, Folder>,
    /// The sites that have a row in [`DEPLOYED`]. Those that are not declared are not served.
    pub(crate) deployed: BTreeSet<String>,
    /// Whether the deploys of the node's start have ended.
    pub(crate) has_started: bool,
}

/// The state of one declared site.
pub(crate) struct Folder {
    pub(crate) source: Arc<FolderSource>,
    /// Whether no check of the directory has ended yet.
    pub(crate) is_pending: bool,
    /// Whether the site has got the files of its directory since the settings were last applied.
    pub(crate) is_deployed: bool,
    /// Whether its version is from another directory, whose paths say nothing about those of this one.
    pub(crate) is_moved: bool,
    pub(crate) declared_at: Instant,
    /// The beginning of the running check.
    pub(crate) checking_since: Option<Instant>,
    /// Why the site lacks the files that the directory had at the last check.
    pub(crate) failure: Option<ApiError>,
    /// The refusal that the last deploy of a watched directory has avoided by leaving files out.
    pub(crate) unanswered: Option<ApiError>,
    /// Cancelled when the settings no longer name this directory.
    pub(crate) superseded: CancellationToken,
    /// Locked during a check and its deploy.
    pub(crate) last_check: Arc<Mutex<LastCheck>>,
}

/// The last comparison of a directory with its site.
#[derive(Default)]
pub(crate) struct LastCheck {
    /// Its beginning. It has seen every write that had ended by then.
    pub(crate) begun: Option<Instant>,
    /// The fingerprint of files whose deploy has failed, and the error. Requests do not try these files again.
    pub(crate) failed: Option<(u64, ApiError)>,
    /// The warnings of the last deploy, so that they are logged once.
    pub(crate) warnings: Vec<String>,
    /// The files of dropped versions that responses were still reading.
    pub(crate) in_use: Vec<pop_dag::Cid>,
}

impl Folders {
    /// Reads which sites the setting has deployed, so that no request gets one that was taken out of it before this start.
    pub(crate) fn load(store: &Store) -> Self {
        let rows = store.state().scan(DEPLOYED, &[]);
        let rows = rows.inspect_err(|error| tracing::warn!(%error, "cannot read the sites of the setting"));
        let names = rows.iter().flatten().map(|(key, _)| String::from_utf8_lossy(key).into_owned());
        Self { deployed: names.collect(), ..Self::default() }
    }

    /// Returns whether a site was taken out of the setting.
    pub(crate) fn is_stopped(&self, site: &str) -> bool {
        self.deployed.contains(site) && !self.declared.contains_key(site)
    }

    /// Returns a declared site, unless the node uses its name for something else.
    pub(crate) fn served(&self, site: &str) -> Option<&Folder> {
        self.declared.get(site).filter(|folder| folder.source.refusal.is_none())
    }
}

impl Folder {
    pub(crate) fn new(source: Arc<FolderSource>) -> Self {
        Self {
            source,
            is_pending: true,
            is_deployed: false,
            is_moved: false,
            declared_at: Instant::now(),
            checking_since: None,
            failure: None,
            unanswered: None,
            superseded: CancellationToken::new(),
            last_check: Arc::default(),
        }
    }

    /// Returns the time from which requests get the current version, although the first check has not ended.
    pub(crate) fn end_of_wait(&self) -> Option<Instant> {
        (!self.source.is_watched).then(|| self.declared_at + FIRST_CHECK_WAIT)
    }

    /// Returns whether a request waits for a check of the directory.
    pub(crate) fn delays_requests(&self) -> bool {
        self.is_pending || self.source.is_watched
    }
}
