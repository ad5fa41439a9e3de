//! The place of the content of a backup: the check that it has all roots, and the choice of a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use pop_api_error::{ApiError, Result};
use pop_backing_store::{BackingStore, BackingStoreUrl, PrivateCopy};
use pop_dag::Cid;
use pop_rpc::{BackupParams, ErrorCode};
use serde::{Deserialize, Serialize};

use crate::backup::backing_store::content_backup::BackupSource;
use crate::backup::partial::PartialRoot;

/// The word in the place of a URL that declines the content.
pub const NO_CONTENT: &str = "none";

/// The folder or bucket that has the content of a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContentPlace {
    /// [`NO_CONTENT`] if the content is declined, or needs no copy.
    url: String,
    /// Whether a restore needs no pinned roots from there, because the backing store has them or there are none.
    is_backed: bool,
}

/// The content that a restore reads.
#[derive(Clone, Debug)]
pub enum ContentChoice {
    /// The place that the backup names, if it names one.
    Recorded {
        /// The folder beside the backup file. It takes the place of a recorded one with its extension, because both may have been moved.
        beside: PathBuf,
    },
    /// The folder or bucket with this URL.
    At(String),
    /// No content.
    Declined,
}

/// The place from which a restore reads.
pub(crate) struct RestoreSource {
    pub(crate) url: String,
    /// Whether the pinned roots come from there too.
    pub(crate) has_pinned: bool,
}

impl ContentPlace {
    /// Checks that each pinned or private root that is complete, or has lost denied content, has a copy that a restore finds. So must the current root of each of
    /// `sites`. `skip_damaged` excuses only what this node cannot read. Returns the place that the caller has named. Cancel safe.
    ///
    /// # Errors
    /// A root has no copy, and the caller has not declined the content. Or the place cannot be read.
    pub async fn verify(
        node: &BackupSource<'_>,
        sites: &[(String, Cid)],
        params: &BackupParams,
    ) -> Result<Self> {
        if params.content.as_deref() == Some(NO_CONTENT) {
            return Ok(Self { url: NO_CONTENT.to_owned(), is_backed: false });
        }
        let mut pinned = node.complete_pinned_roots().await?;
        let partial = node.partial_pinned_roots().await?;
        pinned.extend(partial.iter().map(|(partial, _)| partial.root));
        if params.skip_damaged != Some(true) {
            check_sites(node, sites, &pinned).await?;
            if params.content.is_none() && node.backed.is_none() {
                let store = node.store.clone();
                pinned.extend(node.pool.run(move || store.damaged_roots()).await??);
            }
        }
        let is_backed = pinned.is_empty() || node.is_backed(&pinned).await;
        pinned.retain(|_| !is_backed);
        let mut private = private_copies(node).await?;
        if let Some(url) = params.content.as_deref() {
            let url: BackingStoreUrl = url.parse()?;
            let mut unpublished = node.unpublished_copies(pinned.iter().copied().collect()).await?;
            unpublished.extend(partial.into_iter().map(|(partial, copy)| (partial.root, copy)));
            let shaper = node.shaper.clone();
            let place = node.pool.run(move || BackingStore::new(&url, &shaper)).await??;
            let checked = drop_copied(&place, &unpublished, &mut pinned, &mut private).await;
            place.close().await;
            checked?;
            if params.skip_damaged == Some(true) {
                (pinned, private) = without_damaged(node, pinned, private).await?;
            }
        }
        if pinned.is_empty() && private.is_empty() {
            return Ok(Self { url: params.content.as_deref().unwrap_or(NO_CONTENT).to_owned(), is_backed });
        }
        let message = format!(
            "the backup would lack the content of {} pinned roots, which include the sites, and of {} private roots",
            pinned.len(),
            private.len()
        );
        Err(ApiError::new(ErrorCode::Refused, message).with_hint(
            "`pop backup` copies it. In the control API, call pop_backupContent, and give its URL as `content`, or \"none\"",
        ))
    }
}

impl ContentChoice {
    /// Returns the place to read for a backup that names `recorded`, and has these copies of its `sites`. Cancel safe.
    ///
    /// # Errors
    /// The folder that the backup names is gone.
    pub(crate) async fn resolve(
        &self,
        recorded: Option<&ContentPlace>,
        has_private: bool,
        sites: &[PrivateCopy],
    ) -> Result<Option<RestoreSource>> {
        match (self, recorded.filter(|place| place.url != NO_CONTENT)) {
            (Self::Declined, _) | (Self::Recorded { .. }, None) => Ok(None),
            (Self::At(url), _) => {
                let has_pinned =
                    !recorded.is_some_and(|place| place.is_backed) || may_have_pinned_roots(url, sites).await;
                Ok(Some(RestoreSource { url: url.clone(), has_pinned }))
            }
            (Self::Recorded { beside }, Some(place)) => {
                let was_beside = Path::new(&place.url).extension() == beside.extension();
                let url = if was_beside && beside.is_dir() {
                    beside.to_string_lossy().into_owned()
                } else {
                    place.url.clone()
                };
                let is_empty =
                    |folder: &Path| !folder.read_dir().is_ok_and(|mut entries| entries.next().is_some());
                let is_needed = !place.is_backed || has_private;
                if is_needed && url.parse::<BackingStoreUrl>()?.folder().is_some_and(is_empty) {
                    return Err(missing_error(&url));
                }
                Ok(Some(RestoreSource { url, has_pinned: !place.is_backed }))
            }
        }
    }
}

/// Fails if neither this node nor its backing store has the current version of a site.
async fn check_sites(node: &BackupSource<'_>, sites: &[(String, Cid)], pinned: &BTreeSet<Cid>) -> Result<()> {
    let (names, roots): (Vec<&str>, BTreeSet<Cid>) = sites
        .iter()
        .filter(|(_, root)| !pinned.contains(root))
        .map(|(name, root)| (name.as_str(), *root))
        .unzip();
    if roots.is_empty() || node.is_backed(&roots).await {
        return Ok(());
    }
    let message = format!("cannot back up sites whose current version this node lacks: {}", names.join(", "));
    Err(ApiError::new(ErrorCode::Storage, message).with_hint(
        "keep the earlier backups; `pop doctor` says how to get them, and --skip-damaged writes a backup without them",
    ))
}

/// Returns the error for a restore that does not find the content of its backup.
pub(crate) fn missing_error(url: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("{url} has no content of a backup"))
        .with_hint("mount it, name its new place with --content, or restore without it: --content none")
}

/// Returns false if a place is known to have neither a readable root nor one of the copies of `sites`.
async fn may_have_pinned_roots(url: &str, sites: &[PrivateCopy]) -> bool {
    let list = async {
        let place = BackingStore::new(&url.parse().ok()?, &pop_task::limiter::Shaper::default()).ok()?;
        let mut has_any = !place.list().await.ok()?.0.is_empty();
        for copy in sites {
            has_any = has_any || place.has_private(copy).await.ok()?;
        }
        Some(has_any)
    };
    list.await.unwrap_or(true)
}

/// Returns the encrypted copies that the private roots need.
async fn private_copies(node: &BackupSource<'_>) -> Result<Vec<PrivateCopy>> {
    let private = node.private.clone();
    let list = move || {
        let Some((store, secret)) = private.backup_secret()? else { return Ok(Vec::new()) };
        let metas = store.ref_metas()?;
        let partial = PartialRoot::find_all(&store, &metas).into_iter().map(|partial| partial.copy(&secret));
        let complete = metas.into_iter().filter(|found| found.complete);
        Ok(complete.map(|found| PrivateCopy::new(found.root, &secret)).chain(partial).collect())
    };
    node.pool.run(list).await?
}

/// Returns those of the pinned and the private roots of which this node can read all blocks.
async fn without_damaged(
    node: &BackupSource<'_>,
    mut pinned: BTreeSet<Cid>,
    mut private: Vec<PrivateCopy>,
) -> Result<(BTreeSet<Cid>, Vec<PrivateCopy>)> {
    let store = node.store.clone();
    let private_store = node.private.store().cloned();
    let read = move || {
        pinned.retain(|root| store.is_intact(root));
        private.retain(|copy| private_store.as_ref().is_some_and(|store| store.is_intact(copy.root())));
        (pinned, private)
    };
    Ok(node.pool.run(read).await?)
}

/// Keeps only the roots that `place` lacks.
async fn drop_copied(
    place: &BackingStore,
    unpublished: &BTreeMap<Cid, PrivateCopy>,
    pinned: &mut BTreeSet<Cid>,
    private: &mut Vec<PrivateCopy>,
) -> Result<()> {
    let listing = place.list().await?;
    pinned.retain(|root| !listing.0.get(root).is_some_and(|listed| listed.is_complete));
    for (root, copy) in unpublished {
        if pinned.contains(root) && place.has_private(copy).await? {
            pinned.remove(root);
        }
    }
    for copy in std::mem::take(private) {
        if !place.has_private(&copy).await? {
            private.push(copy);
        }
    }
    Ok(())
}
