//! Export of CAR archives. Blocks are streamed, so only one of them is in memory at a time.

use std::path::PathBuf;

use pop_api_error::{ApiError, Cancelled, Result, file_error};
use pop_dag::car::{CarExportError, CarWriter, ExportSource, OnMissing};
use pop_dag::unixfs::{Attributes, Destination};
use pop_dag::walk::LocalWalkError;
use pop_dag::{Buf, Cid, DagScope, Scope, SinkError, WalkError, unixfs};
use pop_rpc::{CidPath, CidText, ErrorCode, ExportResult, Reporter};
use pop_store::{NamedEntry, Store};
use pop_task::Cancel;
use pop_units::ByteCount;

use super::output::PendingFile;

/// Maximum number of directory entries that a ref lists.
const MAX_ENTRIES: usize = 4096;

/// Maximum total size of their names in bytes, about the maximum size of a directory block.
const MAX_NAMES_SIZE: usize = 2 << 20;

/// Maximum number of missing blocks that are listed by CID; the rest are only counted.
const MAX_LISTED: usize = 16;

/// The blocks of a DAG that are not stored on this node: their number, and the CIDs of the first ones.
#[derive(Debug, Default)]
pub struct MissingBlocks {
    /// Their number.
    pub count: u64,
    /// The CIDs of the first missing blocks.
    pub(crate) first: Vec<Cid>,
}

impl MissingBlocks {
    /// Counts a missing block and adds it to the list.
    pub(super) fn add_missing(&mut self, cid: Cid) {
        self.count = self.count.saturating_add(1);
        self.add_without_counting(cid);
    }

    /// Adds a missing block to the list without counting it.
    pub(super) fn add_without_counting(&mut self, cid: Cid) {
        if self.first.len() < MAX_LISTED && !self.first.contains(&cid) {
            self.first.push(cid);
        }
    }

    /// Returns the CIDs of the listed blocks as API types.
    pub fn to_api_list(&self) -> Vec<CidText> {
        self.first.iter().copied().map(Into::into).collect()
    }
}

/// Returns the entries of a directory that its ref lists, up to the first block that is not stored locally; empty for
/// other content. The number of entries is limited, but paths through omitted entries still resolve.
pub fn ref_entries(root: &Cid, source: &dyn pop_dag::BlockSource) -> Vec<NamedEntry> {
    let entries = unixfs::Listing::open(root, source).into_iter().flatten().map_while(Result::ok);
    let mut left = MAX_NAMES_SIZE;
    let entries = entries.map_while(|entry| {
        left = left.checked_sub(entry.name.len())?;
        Some(entry)
    });
    let key = |entry: unixfs::Entry| NamedEntry::new(entry.name, entry.cid, entry.tsize);
    entries.take(MAX_ENTRIES).map(key).collect()
}

/// The version of the CAR format.
#[derive(Clone, Copy, Debug)]
pub enum CarVersion {
    /// The header and the blocks.
    V1,
    /// A wrapper around version 1, with an index.
    V2,
}

/// Options for exporting content as a CAR.
#[derive(Debug)]
pub struct ExportOptions {
    /// The root, and the path below it.
    pub target: CidPath,
    /// The part of the DAG at the end of the path.
    pub what: DagScope,
    /// The file to write.
    pub output: PathBuf,
    /// The umask of the caller.
    pub umask: Option<u32>,
    /// The version of the CAR format.
    pub version: CarVersion,
    /// Whether to skip missing blocks instead of failing.
    pub partial: bool,
}

/// Writes a CAR archive from local blocks. Blocks the thread.
pub fn export(
    store: &Store,
    options: ExportOptions,
    cancel: &Cancel,
    progress: &Reporter,
) -> Result<ExportResult> {
    // Protects the content from eviction during the export.
    let _guard = store.protect(&options.target.cid);
    write_archive(store, options, cancel, progress)
}

/// Like [`export`], from any source.
pub(crate) fn write_archive(
    source: &dyn pop_dag::BlockSource,
    options: ExportOptions,
    cancel: &Cancel,
    progress: &Reporter,
) -> Result<ExportResult> {
    let ExportOptions { target, what, output, umask, version, partial } = options;
    let (root, output) = (target.cid, output.as_path());
    let scope = Scope::new(target.path, what);
    let pending = PendingFile::create(Destination::new(output, umask), Attributes::NONE)?;
    let unwritten = |io: std::io::Error| file_error(output, "written", &io);
    let mut writer = match version {
        CarVersion::V1 => CarWriter::new(pending.reopen()?, &[root]),
        CarVersion::V2 => CarWriter::with_index(pending.reopen()?, &[root]),
    }
    .map_err(unwritten)?;
    let mut done = ByteCount::ZERO;
    let mut on_block = |_: &Cid, data: &Buf| {
        if cancel.is_cancelled() {
            return Err(SinkError::new(Cancelled));
        }
        done = done.saturating_add(ByteCount::of(data));
        progress.report("write", done.get(), None);
        Ok(())
    };
    let mut missing = MissingBlocks::default();
    let mut on_missing = |cid: &Cid| missing.add_missing(*cid);
    let on_missing = if partial { OnMissing::Skip(&mut on_missing) } else { OnMissing::Fail };
    let totals = writer.write_dag(ExportSource { root, scope: &scope, source }, on_missing, &mut on_block);
    let totals = totals.map_err(|error| match error {
        CarExportError::Walk(walk) => export_error(walk),
        CarExportError::Write(io) => unwritten(io),
        other => ApiError::of(ErrorCode::Internal, &other),
    })?;
    if missing.count > 0 {
        progress.note("write", format!("partial export: {} linked blocks are missing", missing.count));
    }
    writer.finish().map_err(unwritten)?;
    let (size, missing_first) = (pending.persist()?, missing.to_api_list());
    Ok(ExportResult { root: root.into(), blocks: totals.blocks, size, missing: missing.count, missing_first })
}

/// Converts an error from exporting a CAR, with a hint for missing blocks.
fn export_error(error: LocalWalkError) -> ApiError {
    match error {
        LocalWalkError::Missing { .. } => ApiError::of(ErrorCode::NotFound, &error)
            .with_hint("fetch the missing blocks with `pop get CID`, or skip them with --partial"),
        LocalWalkError::Walk(ref walk) if matches!(**walk, WalkError::Codec { .. }) => ApiError::from(error)
            .with_hint("with --partial, such a block is exported without what it links to"),
        other => other.into(),
    }
}
