//! Runs whole walks over local blocks, for proofs, accounting, exports and completeness checks.

use bytes::Bytes as Buf;
use pop_units::ByteCount;

use super::{Scope, Walk, WalkBudget, WalkError, WalkSelection};
use crate::Cid;
use crate::source::{BlockSource, SinkError, SourceError};

/// The number and total size of the blocks that a walk has visited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalkStats {
    /// The number of visited blocks.
    pub blocks: u64,
    /// The total size of the visited blocks.
    pub bytes: ByteCount,
    /// The target of the path.
    pub target: Option<Cid>,
}

/// An error from a walk over local blocks.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LocalWalkError {
    /// A block is missing.
    #[error("block {cid} is missing")]
    Missing {
        /// The block.
        cid: Cid,
    },
    /// A block cannot be parsed, the path does not exist, or a limit is exceeded.
    #[error(transparent)]
    Walk(Box<WalkError>),
    /// The source returned an error.
    #[error("blocks could not be read")]
    Source(#[from] SourceError),
    /// The visitor returned an error.
    #[error("a block was refused")]
    Visit(#[from] SinkError),
}

impl From<WalkError> for LocalWalkError {
    fn from(error: WalkError) -> Self {
        Self::Walk(Box::new(error))
    }
}

/// Walks over the part of the DAG of `root` that `scope` selects, and calls `visit` for each block in order.
///
/// # Errors
/// A block is missing or cannot be read, the path does not exist, or `visit` returns an error.
pub fn walk_local(
    root: Cid,
    scope: &Scope,
    source: &dyn BlockSource,
    visit: &mut dyn FnMut(&Cid, &Buf) -> Result<(), SinkError>,
) -> Result<WalkStats, LocalWalkError> {
    let mut missing = |cid: &Cid| Err(LocalWalkError::Missing { cid: *cid });
    run_to_end(Walk::new(root, scope)?, source, visit, &mut missing, false)
}

/// Like [`walk_local`], with the options of a [`WalkSelection`].
///
/// # Errors
/// See [`walk_local`]. Also fails if the budget of the selection is exceeded.
pub fn walk_selection(
    root: Cid,
    selection: &WalkSelection,
    source: &dyn BlockSource,
    visit: &mut dyn FnMut(&Cid, &Buf) -> Result<(), SinkError>,
) -> Result<WalkStats, LocalWalkError> {
    let mut missing = |cid: &Cid| Err(LocalWalkError::Missing { cid: *cid });
    run_to_end(Walk::select(root, selection)?, source, visit, &mut missing, false)
}

/// Like [`walk_local`], but for incomplete DAGs: calls `on_missing` for each missing block and skips everything below it.
///
/// # Errors
/// A block cannot be read, the target or a block on the path to it is missing, the path does not exist, or `visit`
/// returns an error.
pub fn walk_partial(
    root: Cid,
    scope: &Scope,
    source: &dyn BlockSource,
    visit: &mut dyn FnMut(&Cid, &Buf) -> Result<(), SinkError>,
    on_missing: &mut dyn FnMut(&Cid),
) -> Result<WalkStats, LocalWalkError> {
    let mut skip = |cid: &Cid| {
        on_missing(cid);
        Ok(())
    };
    run_to_end(Walk::new(root, scope)?, source, visit, &mut skip, false)
}

/// Like [`walk_local`] without a limit on depth, so that an imported chain of any length can be exported. With
/// `on_missing`, it is like [`walk_partial`], and also visits the blocks whose links cannot be read.
pub(crate) fn walk_for_export(
    root: Cid,
    scope: &Scope,
    source: &dyn BlockSource,
    visit: &mut dyn FnMut(&Cid, &Buf) -> Result<(), SinkError>,
    mut on_missing: Option<&mut dyn FnMut(&Cid)>,
) -> Result<WalkStats, LocalWalkError> {
    let budget = WalkBudget { depth: u32::MAX, ..WalkBudget::MAX };
    let walk = Walk::select(root, &WalkSelection { budget, ..WalkSelection::new(scope.clone()) })?;
    let is_partial = on_missing.is_some();
    let mut missing = |cid: &Cid| match &mut on_missing {
        Some(on_missing) => {
            on_missing(cid);
            Ok(())
        }
        None => Err(LocalWalkError::Missing { cid: *cid }),
    };
    run_to_end(walk, source, visit, &mut missing, is_partial && scope.path.is_empty())
}

/// Runs a walk to its end. Missing blocks are skipped unless `on_missing` returns an error. With `keeps_unreadable`, a
/// block whose links cannot be read is visited like a leaf.
fn run_to_end(
    mut walk: Walk,
    source: &dyn BlockSource,
    visit: &mut dyn FnMut(&Cid, &Buf) -> Result<(), SinkError>,
    on_missing: &mut dyn FnMut(&Cid) -> Result<(), LocalWalkError>,
    keeps_unreadable: bool,
) -> Result<WalkStats, LocalWalkError> {
    let mut stats = WalkStats::default();
    while let Some(cid) = walk.want().copied() {
        let Some(data) = source.block(&cid)? else {
            on_missing(&cid)?;
            walk.skip_missing().map_err(|_| LocalWalkError::Missing { cid })?;
            continue;
        };
        let repeat = walk.is_revisit();
        let is_last = match walk.on_block(&data) {
            // Only the root cannot be skipped.
            Err(WalkError::Codec { .. }) if keeps_unreadable => walk.skip_missing().is_err(),
            passed => passed.map(|()| false)?,
        };
        if !repeat {
            visit(&cid, &data)?;
            stats.blocks += 1;
            stats.bytes = stats.bytes.saturating_add(ByteCount::of(&data));
        }
        if is_last {
            break;
        }
    }
    stats.target = walk.target().copied();
    Ok(stats)
}
