//! Streaming import of CAR archives. Every block is stored, either below a root from the header or, if no other block
//! links to it, as an additional root.

use std::collections::HashSet;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;

use pop_api_error::{ApiError, Cancelled, Result, file_error};
use pop_dag::car::{CarReader, TooManyLinks, UnlinkedBlocks};
use pop_dag::walk::WalkBudget;
use pop_dag::{BlockSink, Cid, SinkError, Walk, WalkError, WalkSelection, identity_data, is_leaf};
use pop_rpc::{ErrorCode, Reporter};
use pop_store::{Ref, Staging, Store};
use pop_task::{Cancel, unix_seconds};
use pop_units::ByteCount;

use super::archive::{MissingBlocks, ref_entries};
use super::commit::CommitOptions;
use super::framed::FramedReader;
use super::space::FreeSpace;
use super::staging_writer;

/// The name prefix of staging areas for imports.
pub(super) const IMPORT: &str = "import:";
/// Maximum number of roots of one archive. Each root needs a row in the store and in every listing.
const MAX_ROOTS: usize = 100_000;
/// Maximum number of incomplete roots that are reported.
const MAX_REPORTED: u64 = 16;

/// Options for importing a CAR.
pub struct ImportOptions {
    /// The file to read.
    pub path: PathBuf,
    /// Whether the path is a named pipe with framed content.
    pub framed: bool,
    /// How the roots are committed.
    pub commit: CommitOptions,
    /// Whether missing blocks are an error.
    pub complete: bool,
    /// Whether zero bytes may follow the last block.
    pub allow_padding: bool,
}

/// The roots that an imported CAR has added, and its missing blocks.
#[derive(Debug, Default)]
pub struct ImportOutcome {
    /// The roots of the CAR.
    pub roots: Vec<Cid>,
    /// The number of blocks.
    pub blocks: u64,
    /// The total size of the blocks.
    pub size: ByteCount,
    /// The blocks that the CAR links to, but does not contain.
    pub missing: MissingBlocks,
}

/// Imports all blocks of a CAR archive; on failure, nothing is stored. Blocks the thread.
pub fn import(
    store: &Store,
    options: &ImportOptions,
    cancel: &Cancel,
    progress: &Reporter,
) -> Result<ImportOutcome> {
    let unreadable = |io: std::io::Error| file_error(&options.path, "read", &io);
    let (input, total): (Box<dyn Read + Send>, _) = match options.framed {
        true => (Box::new(FramedReader::open(&options.path).map_err(unreadable)?), None),
        false => {
            let meta = options.path.metadata().map_err(unreadable)?;
            // Opening a pipe without a writer would block forever.
            if !meta.is_file() {
                let message = format!("{} is not a regular file", options.path.display());
                return Err(ApiError::new(ErrorCode::BadInput, message).with_hint("use - for standard input"));
            }
            let open = || File::open(&options.path).map_err(unreadable);
            FreeSpace { store, transaction: None, cancel }.check(ByteCount::new(meta.len()), 0, |sink| {
                let mut on_block = |done| progress.report("check", done, Some(meta.len()));
                read_archive(open()?, options.allow_padding, sink, &mut on_block).map(drop)
            })?;
            (Box::new(open()?), Some(meta.len()))
        }
    };
    let staging = store.stage(&format!("{IMPORT}{}", super::random_name()))?;
    let mut on_block = |done| progress.report("read", done, total);
    let allow_padding = options.allow_padding;
    let read = staging_writer::write_with_sink(&staging, cancel, |sink| {
        read_archive(input, allow_padding, sink, &mut on_block)
    });
    let imported =
        read.and_then(|archive| commit_archive(store, &staging, archive, options, cancel, progress));
    if imported.is_err() {
        super::discard_staging(staging);
    }
    imported
}

/// The roots and total size of a CAR whose blocks are staged.
struct ArchiveContent {
    /// The roots from the header.
    roots: Vec<Cid>,
    unlinked: UnlinkedBlocks,
    blocks: u64,
    size: ByteCount,
}

/// Reads a CAR and sends its blocks to `sink`. `progress` receives the total size of the blocks read so far.
fn read_archive(
    input: impl Read,
    allow_padding: bool,
    sink: &mut dyn BlockSink,
    progress: &mut dyn FnMut(u64),
) -> Result<ArchiveContent> {
    let mut reader = CarReader::new(input)?;
    if allow_padding {
        reader = reader.allow_null_padding();
    }
    let too_many = |error: TooManyLinks| {
        ApiError::of(ErrorCode::BadInput, &error).with_hint("nothing of this CAR was stored")
    };
    let mut archive = ArchiveContent {
        roots: reader.roots().to_vec(),
        unlinked: UnlinkedBlocks::default(),
        blocks: 0,
        size: ByteCount::ZERO,
    };
    for root in &archive.roots {
        if let Some(inline) = identity_data(root) {
            archive.unlinked.add_links(root, inline).map_err(too_many)?;
        }
    }
    let mut next = reader.start_batch(sink.hasher());
    loop {
        // The next batch is read while this one is hashed.
        let batch = std::mem::replace(&mut next, reader.start_batch(sink.hasher())).wait()?;
        if batch.is_empty() {
            return Ok(archive);
        }
        for block in batch {
            archive.blocks += 1;
            archive.size = archive.size.saturating_add(ByteCount::of(block.data()));
            archive.unlinked.add_block(&block).map_err(too_many)?;
            sink.accept(block)?;
            progress(archive.size.get());
        }
    }
}

/// Commits all blocks of an imported CAR under its roots, in one atomic step.
fn commit_archive(
    store: &Store,
    staging: &Staging,
    archive: ArchiveContent,
    options: &ImportOptions,
    cancel: &Cancel,
    progress: &Reporter,
) -> Result<ImportOutcome> {
    let ArchiveContent { roots, unlinked, blocks, size } = archive;
    let mut outcome = ImportOutcome { blocks, size, ..ImportOutcome::default() };
    outcome.roots = select_roots(&roots, unlinked.into_cids(), staging, &mut outcome.missing)?;
    check_complete(&outcome.missing, options, "names roots that it has no block for")?;
    let (mut refs, mut partial, mut hindered) = (Vec::with_capacity(outcome.roots.len()), 0, 0);
    for root in &outcome.roots {
        options.commit.check_audience(root)?;
        let (missing, obstacle) = check_dag(root, staging)?;
        if let Some(obstacle) = obstacle.filter(|_| hindered < MAX_REPORTED) {
            hindered += 1;
            progress.note(
                "read",
                format!("{root} is stored, but `get` and other nodes cannot read all of it: {obstacle}"),
            );
        }
        if missing.count > 0 {
            check_complete(&missing, options, &format!("contains only a part of {root}"))?;
            partial += 1;
            if partial <= MAX_REPORTED {
                let message = format!("{root} is incomplete: {} blocks are missing", missing.count);
                progress.note("read", message);
            }
        }
        // The commit sets `complete`.
        refs.push(Ref {
            keys: ref_entries(root, staging),
            pinned: options.commit.pin,
            last_used: unix_seconds(),
            ..Ref::new(*root)
        });
        outcome.missing.count = outcome.missing.count.saturating_add(missing.count);
        missing.first.into_iter().for_each(|cid| outcome.missing.add_without_counting(cid));
    }
    // The import cannot be cancelled after this check.
    if cancel.is_cancelled() {
        return Err(SinkError::new(Cancelled).into());
    }
    let _hold = options.commit.hold_prices(store);
    outcome.roots.iter().try_for_each(|root| options.commit.record_price(store, staging, root))?;
    staging.clone().commit_published(refs)?;
    Ok(outcome)
}

/// Fails if blocks are missing and the options require a complete archive.
fn check_complete(missing: &MissingBlocks, options: &ImportOptions, what: &str) -> Result<()> {
    match missing.first.first() {
        Some(first) if options.complete => {
            let message =
                format!("the CAR {what}: {} blocks are missing, the first is {first}", missing.count);
            let hint = "nothing of this CAR was kept; without --complete it is kept as far as it goes";
            Err(ApiError::new(ErrorCode::BadInput, message).with_hint(hint))
        }
        _ => Ok(()),
    }
}

/// Returns the roots under which to commit an imported CAR, so that they cover every block: the stored roots from the
/// header, and all blocks without a parent.
fn select_roots(
    header: &[Cid],
    unlinked: Vec<Cid>,
    staging: &Staging,
    missing: &mut MissingBlocks,
) -> Result<Vec<Cid>> {
    let (mut roots, mut seen) = (Vec::new(), HashSet::new());
    for root in header {
        // Writers that do not know the root in advance write the empty identity CID.
        let is_placeholder = identity_data(root).is_some_and(<[u8]>::is_empty);
        if is_placeholder || !seen.insert(to_cid_v1(root)) {
            continue;
        }
        if identity_data(root).is_some() || staging.has(root)? {
            roots.push(*root);
        } else {
            missing.add_missing(*root);
        }
    }
    roots.extend(unlinked.into_iter().filter(|cid| seen.insert(to_cid_v1(cid))));
    match (roots.len(), missing.first.first()) {
        (0, Some(root)) => {
            let message = format!("the CAR contains no blocks, not even for its root {root}");
            Err(ApiError::new(ErrorCode::BadInput, message))
        }
        (0, None) => Err(ApiError::new(ErrorCode::BadInput, "the CAR contains no blocks")),
        (1..=MAX_ROOTS, _) => Ok(roots),
        (count, _) => {
            let message =
                format!("the CAR would need {count} roots to keep every block; the limit is {MAX_ROOTS}");
            let hint = "nothing of this CAR was kept; if it is one part of several, join them first";
            Err(ApiError::new(ErrorCode::BadInput, message).with_hint(hint))
        }
    }
}

/// Returns a CID as version 1, so that CIDs of different versions can be compared.
fn to_cid_v1(cid: &Cid) -> Cid {
    Cid::new_v1(cid.codec(), *cid.hash())
}

/// Returns the blocks below a root that an imported CAR does not contain, and the first reason why the DAG cannot be
/// transferred: it is too deep, or the links of a block cannot be read.
fn check_dag(root: &Cid, staging: &Staging) -> Result<(MissingBlocks, Option<WalkError>)> {
    match find_missing(root, staging, WalkBudget::MAX)? {
        (_, Some(too_deep @ WalkError::TooDeep { .. })) => {
            let (missing, _) =
                find_missing(root, staging, WalkBudget { depth: u32::MAX, ..WalkBudget::MAX })?;
            Ok((missing, Some(too_deep)))
        }
        checked => Ok(checked),
    }
}

/// Like [`check_dag`], but ends at the depth of `budget`. Does not read leaves. Fails for a DAG that is too wide to be
/// exported.
fn find_missing(
    root: &Cid,
    staging: &Staging,
    budget: WalkBudget,
) -> Result<(MissingBlocks, Option<WalkError>)> {
    let (mut missing, mut obstacle) = (MissingBlocks::default(), None);
    let mut walk = match Walk::select(*root, &WalkSelection { budget, ..WalkSelection::default() }) {
        Ok(walk) => walk,
        Err(error) => return Ok((missing, Some(error))),
    };
    while let Some(cid) = walk.want().copied() {
        let passed = if is_leaf(&cid) {
            if !staging.has(&cid)? {
                missing.add_missing(cid);
            }
            walk.on_leaf_skipped()
        } else if let Some(data) = staging.get(&cid)? {
            walk.on_block(&data)
        } else {
            missing.add_missing(cid);
            walk.skip_missing()
        };
        match passed {
            Ok(()) => {}
            Err(error @ WalkError::TooDeep { .. }) => return Ok((missing, Some(error))),
            Err(error @ WalkError::TooWide { .. }) => {
                let message =
                    format!("{error}: at most {} links of a DAG can wait to be followed", budget.waiting);
                return Err(
                    ApiError::new(ErrorCode::BadInput, message).with_hint("nothing of this CAR was stored")
                );
            }
            Err(error) => {
                obstacle.get_or_insert(error);
                // This fails only for the root itself, which cannot be skipped.
                if walk.skip_missing().is_err() {
                    break;
                }
            }
        }
    }
    Ok((missing, obstacle))
}
