//! The content of `pop backup`: copies the published pinned roots once, in the format of the backing store, and the other pinned
//! roots and the private ones encrypted.
//!
//! Only the readable copies of roots that have become private are removed. So the copy can also be the backing store of
//! this node or of others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::private::PrivateContent;
use pop_api_error::{ApiError, Result};
use pop_backing_store::{BackingStore, BackingStoreUrl, ListedRoot, Listing, PrivateCopy, UploadError};
use pop_dag::Cid;
use pop_net::PeerId;
use pop_rpc::{BackupContentParams, ContentBackup, ErrorCode, Reporter};
use pop_store::{RefMeta, Store};
use pop_task::limiter::Shaper;
use pop_task::{Pool, error_chain};

use super::sync::StoredBlocks;
use super::sync_plan::to_v1;
use super::{BackedContent, encrypted, records};
use crate::backup::partial::PartialRoot;

/// The number of damaged roots that an error names. The notes name all.
const MAX_NAMED: usize = 10;

/// The parts of a node from which a backup of its content is made.
pub struct BackupSource<'a> {
    /// The ID of the node, which is its name in the backup.
    pub peer_id: PeerId,
    /// The public content.
    pub store: &'a Store,
    /// The private content.
    pub private: &'a PrivateContent,
    /// The backing store, if the node has one.
    pub backed: Option<&'a BackedContent>,
    /// The thread pool for blocking work.
    pub pool: &'a Pool,
    /// The limits on traffic.
    pub shaper: &'a Shaper,
}

impl BackupSource<'_> {
    /// Returns the pinned roots of which the node has all blocks.
    pub(crate) async fn complete_pinned_roots(&self) -> Result<BTreeSet<Cid>> {
        let store = self.store.clone();
        let pinned = self.pool.run(move || store.pinned_ref_metas()).await??;
        Ok(pinned.into_iter().filter(|found| found.complete).map(|found| found.root).collect())
    }

    /// Returns the pinned roots that have lost denied content, with their copies.
    pub(crate) async fn partial_pinned_roots(&self) -> Result<Vec<(PartialRoot, PrivateCopy)>> {
        let store = self.store.clone();
        let find = move || {
            let partial = PartialRoot::find_all(&store, &store.pinned_ref_metas()?);
            Ok(with_copies(partial, &encrypted::backup_secret(&store.state())?))
        };
        self.pool.run(find).await?
    }

    /// Returns the encrypted copies that those of the pinned `roots` need which are not published.
    pub(crate) async fn unpublished_copies(&self, roots: Vec<Cid>) -> Result<BTreeMap<Cid, PrivateCopy>> {
        let store = self.store.clone();
        let copies = self.pool.run(move || encrypted::unpublished_copies(&store, roots)).await??;
        Ok(copies.into_iter().collect())
    }

    /// Returns whether the backing store has all of `roots`. An earlier backup does not count, because its owner may delete it.
    pub(crate) async fn is_backed(&self, roots: &BTreeSet<Cid>) -> bool {
        match self.backed.filter(|backed| !backed.is_read_only()) {
            Some(backed) => {
                backed.verified_status().await.error.is_none() && roots.iter().all(|root| backed.has(root))
            }
            None => false,
        }
    }
}

/// Copies the pinned and the private roots to a bucket or folder. If the future is dropped, the next call continues.
///
/// # Errors
/// The URL is invalid, the bucket or folder cannot be written, or the store cannot be read. After an unreadable block, the other
/// roots are still copied. Each call fails while a pinned root lacks blocks that were damaged. With `skip_damaged`, such a
/// root counts as incomplete instead.
pub async fn create(
    node: &BackupSource<'_>,
    params: &BackupContentParams,
    progress: &Reporter,
) -> Result<ContentBackup> {
    let url: BackingStoreUrl = params.url.parse()?;
    let shaper = node.shaper.clone();
    let state = node.store.state();
    let is_single_use = params.single_use == Some(true);
    let connect = move || {
        if is_single_use { BackingStore::new(&url, &shaper) } else { records::connect(&url, &shaper, &state) }
    };
    let backup = node.pool.run(connect).await??;
    let copied = copy(node, &backup, is_single_use, progress).await;
    backup.close().await;
    let Copied { result, unreadable } = copied?;
    if unreadable.is_empty() || params.skip_damaged == Some(true) {
        Ok(result)
    } else {
        Err(damage_error(&unreadable))
    }
}

/// The outcome of a pass over all roots.
struct Copied {
    result: ContentBackup,
    /// The pinned and private roots that are left out, because this node cannot read them.
    unreadable: Vec<Cid>,
}

/// Returns the error for roots that this node cannot read.
fn damage_error(roots: &[Cid]) -> ApiError {
    let mut names: Vec<String> = roots.iter().take(MAX_NAMED).map(ToString::to_string).collect();
    if roots.len() > MAX_NAMED {
        names.push(format!("and {} more", roots.len() - MAX_NAMED));
    }
    let message = format!("cannot back up roots with damaged or missing blocks: {}", names.join(", "));
    ApiError::new(ErrorCode::Storage, message)
        .with_hint("`pop doctor` says how to repair them; to write a backup without them, add --skip-damaged")
}

/// Copies the roots that the backup does not have yet, or not completely.
async fn copy(
    node: &BackupSource<'_>,
    backup: &BackingStore,
    is_single_use: bool,
    progress: &Reporter,
) -> Result<Copied> {
    let listing = backup.list().await?;
    let store = node.store.clone();
    let mut pinned: Vec<RefMeta> = node.pool.run(move || store.pinned_ref_metas()).await??;
    let mut partial = node.partial_pinned_roots().await?;
    let mut roots = node.complete_pinned_roots().await?;
    roots.extend(partial.iter().map(|(partial, _)| partial.root));
    if is_single_use && node.is_backed(&roots).await {
        pinned.clear();
        partial.clear();
    }
    let mut lost = find_lost(node, node.store, &pinned, progress).await?;
    let count = pinned.len();
    let complete = Vec::from_iter(pinned.into_iter().filter(|found| found.complete));
    let number = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
    let total = complete.iter().map(|found| found.size.get()).fold(0, u64::saturating_add);
    let is_listed = |root: &Cid| listing.0.get(root).is_some_and(|listed| listed.is_complete);
    let listed: BTreeSet<Cid> = complete.iter().map(|found| found.root).filter(is_listed).collect();
    let damaged = backup.damaged_roots(&listed).await?;
    if backup.url().folder().is_none() && !listed.is_empty() {
        progress.note("upload", "of the files that the bucket has already, only the sizes are checked");
    }
    let mut unpublished = node.unpublished_copies(complete.iter().map(|found| found.root).collect()).await?;
    skip_readable(node, backup, &listed, &mut unpublished, progress);
    let mut done = 0_u64;
    let mut unreadable = Vec::new();
    for found in &complete {
        let mut earlier = listing.0.get(&found.root).cloned();
        if let Some(earlier) = earlier.as_mut().filter(|_| damaged.contains(&found.root)) {
            progress.note("upload", format!("the backup has lost data of {}; copying it again", found.root));
            earlier.is_complete = false;
        }
        progress.report("upload", done, Some(total));
        let copied = match unpublished.get(&found.root) {
            Some(copy) => {
                backup.upload_private(copy, Arc::new(StoredBlocks(node.store.clone()))).await.map(drop)
            }
            None => copy_root(node, backup, found.root, earlier, progress).await,
        };
        match copied {
            Err(error) if is_local_damage(&error) => {
                note_unreadable(&found.root, &error, progress);
                unreadable.push(found.root);
            }
            copied => copied?,
        }
        done = done.saturating_add(found.size.get());
    }
    let tried = complete.len() + partial.len();
    unreadable.extend(copy_partial(backup, partial, progress).await?);
    let unreadable_private = copy_private(node, backup, &listing, progress).await?;
    if !is_single_use && (backup.check_format().await? || !listing.0.is_empty()) {
        let (state, backup) = (node.store.state(), backup.clone());
        node.pool.run(move || records::add_folder(&state, &backup)).await??;
    }
    let result = ContentBackup {
        url: backup.url().to_string(),
        roots: number(tried - unreadable.len()),
        incomplete: number(count.saturating_sub(tried) + unreadable.len()),
    };
    unreadable.append(&mut lost);
    unreadable.extend(unreadable_private);
    Ok(Copied { result, unreadable })
}

fn with_copies(partial: Vec<PartialRoot>, secret: &[u8; 32]) -> Vec<(PartialRoot, PrivateCopy)> {
    let copies = Vec::from_iter(partial.iter().map(|partial| partial.copy(secret)));
    partial.into_iter().zip(copies).collect()
}

/// Writes the copies of the roots that have lost denied content. Returns those that this node cannot read.
async fn copy_partial(
    backup: &BackingStore,
    partial: Vec<(PartialRoot, PrivateCopy)>,
    progress: &Reporter,
) -> Result<Vec<Cid>> {
    let mut unreadable = Vec::new();
    for (partial, copy) in partial {
        let root = partial.root;
        match backup.upload_private(&copy, Arc::new(partial)).await {
            Err(error) if is_local_damage(&error) => {
                note_unreadable(&root, &error, progress);
                unreadable.push(root);
            }
            copied => _ = copied?,
        }
    }
    Ok(unreadable)
}

/// Makes no encrypted copy of a root that is `readable` in the backup. An earlier backup file or another node can need that copy.
fn skip_readable(
    node: &BackupSource<'_>,
    backup: &BackingStore,
    readable: &BTreeSet<Cid>,
    unpublished: &mut BTreeMap<Cid, PrivateCopy>,
    progress: &Reporter,
) {
    let count = unpublished.len();
    unpublished.retain(|root, _| !readable.contains(root));
    let is_backing_store = node
        .backed
        .is_some_and(|backed| !backed.is_read_only() && backed.status().url == backup.url().to_string());
    if unpublished.len() < count && !is_backing_store {
        let url = backup.url();
        progress.note(
            "upload",
            format!("{url} already has versions of sites without encryption; a backup to a new place encrypts them"),
        );
    }
}

/// Returns those of `refs` that damage has made incomplete, unlike those whose retrieval has never finished.
async fn find_lost(
    node: &BackupSource<'_>,
    store: &Store,
    refs: &[RefMeta],
    progress: &Reporter,
) -> Result<Vec<Cid>> {
    let store = store.clone();
    let damaged = BTreeSet::from_iter(node.pool.run(move || store.damaged_roots()).await??);
    // A root that was complete when `refs` was read is reported when its copy fails.
    let incomplete = refs.iter().filter(|found| !found.complete).map(|found| found.root);
    let lost: Vec<Cid> = incomplete.filter(|root| damaged.contains(root)).collect();
    for root in &lost {
        progress.note("upload", format!("cannot copy {root}, which has lost damaged blocks"));
    }
    Ok(lost)
}

/// Copies a root, or checks and repairs what an `earlier` backup has written of it.
async fn copy_root(
    node: &BackupSource<'_>,
    backup: &BackingStore,
    root: Cid,
    earlier: Option<ListedRoot>,
    progress: &Reporter,
) -> std::result::Result<(), UploadError> {
    let name = node.peer_id.to_string();
    let source = Arc::new(StoredBlocks(node.store.clone()));
    match earlier.as_ref().filter(|listed| listed.is_complete) {
        Some(listed) if listed.pinned_by.contains(&name) => {}
        Some(_) => backup.pin(root, &name).await?,
        None => {
            backup.upload(root, &name, source.clone()).await?;
        }
    }
    // An upload keeps the CARs of an interrupted one, so those are compared too. A bucket is not read, because providers
    // charge for downloads, and have checksums of their own.
    if earlier.is_none() || backup.url().folder().is_none() {
        return Ok(());
    }
    let is_intact = match backup.has_same_bytes(root, source.clone()).await {
        Err(error) if is_local_damage(&error) => {
            let cause = error_chain(&error);
            progress.note(
                "upload",
                format!("the copy of {root} is not checked, because this node cannot read it: {cause}"),
            );
            return Ok(());
        }
        compared => compared?,
    };
    if !is_intact {
        progress.note("upload", format!("the backup has damaged data of {root}; copying it again"));
        backup.upload_again(root, &name, source).await?;
    }
    Ok(())
}

/// Returns whether this node cannot read a root. That must not prevent the backup of all other roots.
const fn is_local_damage(error: &UploadError) -> bool {
    matches!(error, UploadError::Missing(_) | UploadError::Read(_))
}

fn note_unreadable(root: &Cid, error: &UploadError, progress: &Reporter) {
    let cause = error_chain(error);
    progress.note(
        "upload",
        format!("the backup lacks {root}: {cause}; run `pop doctor`, and repeat the backup after the repair"),
    );
}

/// Writes an encrypted copy of each private root, and then removes the readable one of an earlier backup.
/// Returns the roots that this node cannot read.
async fn copy_private(
    node: &BackupSource<'_>,
    backup: &BackingStore,
    listing: &Listing,
    progress: &Reporter,
) -> Result<Vec<Cid>> {
    let private = node.private.clone();
    let Some((store, secret)) = node.pool.run(move || private.backup_secret()).await?? else {
        return Ok(Vec::new());
    };
    let source = Arc::new(StoredBlocks(store.clone()));
    let listed = store.clone();
    let list = move || listed.ref_metas().map(|roots| (PartialRoot::find_all(&listed, &roots), roots));
    let (partial, mut roots) = node.pool.run(list).await??;
    let mut lost = find_lost(node, &store, &roots, progress).await?;
    roots.retain(|found| found.complete);
    let total = roots.iter().map(|found| found.size.get()).fold(0, u64::saturating_add);
    let mut done = 0_u64;
    let mut copied = Vec::new();
    let mut unreadable = copy_partial(backup, with_copies(partial, &secret), progress).await?;
    for found in &roots {
        progress.report("upload", done, Some(total));
        match backup.upload_private(&PrivateCopy::new(found.root, &secret), source.clone()).await {
            Ok(_) => copied.push(found.root),
            Err(error) if is_local_damage(&error) => {
                note_unreadable(&found.root, &error, progress);
                unreadable.push(found.root);
            }
            Err(error) => return Err(error.into()),
        }
        done = done.saturating_add(found.size.get());
    }
    if !unreadable.is_empty() {
        // The backup file lists each complete private root as saved, and a damaged one is complete until this call.
        node.pool.run(move || store.drop_damaged()).await??;
    }
    unreadable.append(&mut lost);
    let roots: BTreeSet<Cid> = copied.iter().map(to_v1).collect();
    let name = node.peer_id.to_string();
    for root in listing.0.keys().copied().filter(|root| roots.contains(&to_v1(root))) {
        let public = node.store.clone();
        // The owner can import a public copy of a private root.
        let is_public =
            node.pool.run(move || public.ref_meta(&root)).await??.is_some_and(|found| found.pinned);
        if !is_public && !backup.withdraw(root, &name).await? {
            progress.note(
                "upload",
                format!("another node keeps a readable copy of the private root {root} there"),
            );
        }
    }
    Ok(unreadable)
}
