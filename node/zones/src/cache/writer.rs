//! The work on disk that follows the responses: commits in groups, saved entries, and uses for the eviction policy.

use std::ops::Range;
use std::sync::atomic::Ordering;

use pop_dag::unixfs::link_file_parts;
use pop_dag::{Block, Cid, Codec};
use pop_store::{BodyKind, ObjectBody, Ref, Staging};
use pop_task::{error_chain, unix_seconds};
use pop_units::ByteCount;

use crate::cache::{Cache, Commit, CommitContent};
use crate::rules::freshness::Refusal;
use crate::storage::parts::PartSource;

/// The number of seconds with hits after which the copy of another member's body is kept like others.
const KEEP_COPY_AFTER: u32 = 4;

/// One of the ways in which a staging area commits refs.
type CommitRefs = fn(Staging, Vec<Ref>) -> Result<(), pop_store::Error>;

/// A part whose blocks are staged.
struct StagedPart {
    commit: Commit,
    range: Range<u64>,
    root: Cid,
}

/// Turns parts into refs, with one sync for all. If that fails, their entries are removed. Blocks the thread.
pub(crate) fn commit(cache: &Cache, commits: Vec<Commit>) {
    let (shared, unlisted): (Vec<_>, Vec<_>) = commits.into_iter().partition(|commit| commit.is_shared);
    let (unchecked, published): (Vec<_>, Vec<_>) =
        shared.into_iter().partition(|commit| cache.defer_publication(&commit.entry));
    let groups: [(_, CommitRefs); 3] = [
        (published, Staging::commit_published),
        (unchecked, Staging::commit_all),
        (unlisted, Staging::commit_unlisted),
    ];
    for (group, commit_refs) in groups.into_iter().filter(|(group, _)| !group.is_empty()) {
        let entries: Vec<_> = group.iter().map(|commit| commit.entry.clone()).collect();
        if let Err(error) = commit_group(cache, group, commit_refs) {
            if error.is_full() {
                cache.on_full();
            } else {
                tracing::warn!(error = %error_chain(&error), "cannot store responses");
            }
            for entry in entries {
                if error.is_full() {
                    cache.flights.set_refusal(&entry.key, Some(Refusal::NoSpace));
                }
                entry.parts.update(|state| state.is_unstorable = true);
                cache.entries.remove_body(&entry);
            }
        }
    }
}

/// Saves the entries, and frees the bodies that they no longer have. Blocks the thread.
pub(crate) fn save(cache: &Cache) {
    let (unneeded, saved) = cache.entries.save(|key| cache.note_unchecked(key));
    let mut roots = Vec::new();
    for parts in unneeded {
        roots.extend(parts.small.as_ref().filter(|body| body.kind == BodyKind::Public).map(ObjectBody::cid));
        roots.extend(parts.state.lock().refs().into_iter().map(|(_, root)| root));
    }
    // A published body would otherwise outlast its purge, and no denial would find its compressed form.
    match saved.and(cache.entries.objects.release(roots, ByteCount::new(u64::MAX))) {
        Err(error) if error.is_full() => cache.on_full(),
        Err(error) => tracing::warn!(error = %error_chain(&error), "cannot save the entries of zones"),
        Ok(()) => {}
    }
    discard_unused(cache);
}

/// Saves the uses of refs and the loads of models, and frees the files of replaced responses. Blocks the thread.
pub(crate) fn flush(cache: &Cache, has_zones: bool) {
    while cache.entries.objects.compact() && !cache.entries.has_backlog() {}
    cache.space.store(cache.store.max_ref_size().get(), Ordering::Relaxed);
    cache.resize_entry_table();
    if has_zones && !cache.store.has_disk_space() {
        cache.on_full();
    }
    let (uses, now) = (std::mem::take(&mut *cache.uses.lock()), unix_seconds());
    // The store counts one use for each peer. Many clients can share an address, so each second stands for a peer.
    let count = |root| cache.store.count_use(root, ByteCount::ZERO, now, |_| Some(now.to_be_bytes()));
    cache.saved_loads.replace(cache.client_commits.to_rows(std::time::Instant::now(), now));
    let counted = uses.iter().try_for_each(count).and_then(|()| cache.store.save_uses(now));
    let counted = counted.and_then(|()| Ok(cache.upstream.grace.save(&cache.store.state())?));
    if let Err(error) = counted.and_then(|()| Ok(cache.saved_loads.save(&cache.store.state())?))
        && !error.is_full()
    {
        tracing::warn!(error = %error_chain(&error), "cannot save the uses of responses");
    }
}

fn commit_group(cache: &Cache, group: Vec<Commit>, commit_refs: CommitRefs) -> Result<(), pop_store::Error> {
    let (staged, now, mut parts) = (cache.stage()?, unix_seconds(), Vec::new());
    // As for a retrieval, the commit then does not bring back what the owner has removed.
    staged.staging.set_discardable(now)?;
    for commit in group {
        match stage_root(&staged.staging, &commit.content) {
            Ok(Some((root, size))) if !cache.store.is_withheld(&root) => {
                parts.push(StagedPart { range: commit.start..commit.start + size.get(), root, commit });
            }
            Ok(Some(_)) | Err(pop_store::Error::Denied { .. }) => cache.refuse(&commit.entry),
            Ok(None) => cache.entries.remove_body(&commit.entry),
            Err(error) => return Err(error),
        }
    }
    let refs =
        parts.iter().map(|part| Ref { complete: true, last_used: now, ..Ref::new(part.root) }).collect();
    // Without these guards, an eviction could take a new ref before its readers have theirs.
    let _guards: Vec<_> = parts.iter().map(|part| cache.store.protect(&part.root)).collect();
    commit_refs(staged.staging.clone(), refs)?;
    for StagedPart { commit, range, root } in parts {
        commit.entry.parts.update(|state| state.insert(range.clone(), PartSource::Ref(root)));
        cache.guards.protect(&commit.entry.parts, &range);
        cache.entries.mark_changed(&commit.entry.key);
        if commit.is_copy {
            cache.store.mark_copy(&root, Some(KEEP_COPY_AFTER))?;
        }
    }
    Ok(())
}

/// Stages the root of a part, and returns it with the size of the part.
fn stage_root(
    staging: &Staging,
    content: &CommitContent,
) -> Result<Option<(Cid, ByteCount)>, pop_store::Error> {
    let (root, size) = match content {
        CommitContent::Memory(data) => (Block::of(Codec::Raw, data.clone()), ByteCount::of(data)),
        CommitContent::Leaves(leaves) => {
            if let [leaf] = leaves.as_slice() {
                return Ok(Some((leaf.cid, leaf.size)));
            }
            let Ok(node) = link_file_parts(leaves) else { return Ok(None) };
            (node, leaves.iter().fold(ByteCount::ZERO, |sum, leaf| sum.saturating_add(leaf.size)))
        }
    };
    staging.put(&root)?;
    Ok(Some((*root.cid(), size)))
}

fn discard_unused(cache: &Cache) {
    let unused = std::mem::take(&mut *cache.unused.lock());
    for staging in unused {
        // A commit has ended it already, or the next start drops its blocks.
        let _ = staging.discard();
    }
}
