//! The place of the content of a backup: the check that it has all roots, and the choice of a restore.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use pop_api_error::{ApiError, Result};
use pop_backing_store::{BackingStore, BackingStoreUrl, PrivateCopy};
use pop_dag::Cid;
use pop_rpc::{BackupParams, ErrorCode};
use serde::{Deserialize, Serialize};

use crate::BackupContent;
use crate::backing_store::content_backup::BackupSource;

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
    /// Checks that each complete pinned or private root has a copy that a restore finds. So must the current root of each of
    /// `sites`. Returns the place that the caller has named. Cancel safe.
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
        if params.skip_damaged != Some(true) {
            check_sites(node, sites, &pinned).await?;
        }
        let is_backed = pinned.is_empty() || node.is_backed(&pinned).await;
        pinned.retain(|_| !is_backed);
        let mut private = private_copies(node).await?;
        if let Some(url) = params.content.as_deref().filter(|_| params.skip_damaged != Some(true)) {
            let url: BackingStoreUrl = url.parse()?;
            let shaper = node.shaper.clone();
            let place = node.pool.run(move || BackingStore::new(&url, &shaper)).await??;
            let checked = drop_copied(&place, &mut pinned, &mut private).await;
            place.close().await;
            checked?;
        } else if params.content.is_some() {
            pinned.clear();
            private.clear();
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
    /// Returns the place to read for a backup that names `recorded`. Cancel safe.
    ///
    /// # Errors
    /// The folder that the backup names is gone.
    pub(crate) async fn resolve(
        &self,
        recorded: Option<&ContentPlace>,
        has_private: bool,
    ) -> Result<Option<RestoreSource>> {
        match (self, recorded.filter(|place| place.url != NO_CONTENT)) {
            (Self::Declined, _) | (Self::Recorded { .. }, None) => Ok(None),
            (Self::At(url), _) => {
                let has_pinned =
                    !recorded.is_some_and(|place| place.is_backed) || may_have_public_roots(url).await;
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

impl BackupContent {
    /// Fails for a backup of an earlier release that has sites or private roots, but neither their place nor a backing store.
    pub(crate) fn check_place_known(&self, choice: &ContentChoice) -> Result<()> {
        let mut records = self.tables.get("records").into_iter().flatten();
        let has_content = !self.private.is_empty() || records.any(|(key, _)| key.starts_with(b"site/"));
        let names_store = |text: &serde_bytes::ByteBuf| {
            String::from_utf8_lossy(text).lines().any(|line| line.trim_start().starts_with("backing_store"))
        };
        let has_store =
            self.flag("backing_store").is_some() || self.files.get("config.toml").is_some_and(names_store);
        let is_guess = self.place.is_none() && matches!(choice, ContentChoice::Recorded { .. });
        if is_guess && has_content && !has_store {
            let message = "the backup does not say where its sites and private content are";
            return Err(ApiError::new(ErrorCode::Usage, message).with_hint(
                "name that folder or bucket with --content, or restore without them: --content none",
            ));
        }
        Ok(())
    }
}

/// Returns the error for a restore that does not find the content of its backup.
pub(crate) fn missing_error(url: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("{url} has no content of a backup"))
        .with_hint("mount it, name its new place with --content, or restore without it: --content none")
}

/// Returns false if a place is known to have no readable root.
async fn may_have_public_roots(url: &str) -> bool {
    let list = async {
        let place = BackingStore::new(&url.parse().ok()?, &pop_limiter::Shaper::default()).ok()?;
        place.list().await.ok()
    };
    list.await.is_none_or(|listing| !listing.0.is_empty())
}

/// Returns the encrypted copies that the complete private roots need.
async fn private_copies(node: &BackupSource<'_>) -> Result<Vec<PrivateCopy>> {
    let private = node.private.clone();
    let list = move || {
        let Some((store, secret)) = private.backup_secret()? else { return Ok(Vec::new()) };
        let complete = store.ref_metas()?.into_iter().filter(|found| found.complete);
        Ok(complete.map(|found| PrivateCopy::new(found.root, &secret)).collect())
    };
    node.pool.run(list).await?
}

/// Keeps only the roots that `place` lacks.
async fn drop_copied(
    place: &BackingStore,
    pinned: &mut BTreeSet<Cid>,
    private: &mut Vec<PrivateCopy>,
) -> Result<()> {
    let listing = place.list().await?;
    pinned.retain(|root| !listing.0.get(root).is_some_and(|listed| listed.is_complete));
    for copy in std::mem::take(private) {
        if !place.has_private(&copy).await? {
            private.push(copy);
        }
    }
    Ok(())
}
