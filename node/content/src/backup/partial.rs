//! The copies in a backup of the roots that have lost denied content. They have all other blocks, and are encrypted.
//!
//! The CARs of an encrypted copy are found by their numbers, and each gap moves the blocks after it. So the name of a copy depends
//! on its gaps, and no backup changes the copy that an earlier one needs.

use std::collections::BTreeSet;

use pop_backing_store::{PrivateCopy, SizedBlocks};
use pop_dag::hash::sha256;
use pop_dag::walk::WalkSelection;
use pop_dag::{BlockSource, Buf, Cid, Scope, SourceError, Walk, is_leaf};
use pop_store::{RefMeta, Store};
use pop_units::ByteCount;
use serde_bytes::ByteBuf;

/// The table that a backup adds to the state of a store. It has the [`GapsHash`] of each partial root by its binary CID.
pub(crate) const GAPS_TABLE: &str = "backup-gaps";

/// The hash of the CIDs of the blocks that a root lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GapsHash([u8; 32]);

impl GapsHash {
    /// Reads the value of a row of [`GAPS_TABLE`].
    pub(crate) fn from_row(value: &[u8]) -> Option<Self> {
        value.try_into().ok().map(Self)
    }

    /// Returns the hash of the gaps that a root has in `source`, or `None` if its blocks cannot be read. Blocks the thread.
    pub(crate) fn find(root: Cid, source: &dyn BlockSource) -> Option<Self> {
        find_gaps(root, source).map(|gaps| Self::of(&gaps))
    }

    fn of(gaps: &BTreeSet<Cid>) -> Self {
        Self(sha256(&Vec::from_iter(gaps.iter().flat_map(Cid::to_bytes))))
    }
}

/// A stored root that has lost denied content, as the source of an upload.
pub(crate) struct PartialRoot {
    pub(crate) root: Cid,
    gaps: BTreeSet<Cid>,
    store: Store,
}

impl PartialRoot {
    /// Returns those of the `refs` of a store that have lost denied content. One whose blocks cannot be read is left out, and so
    /// counts as incomplete. Blocks the thread.
    pub(crate) fn find_all(store: &Store, refs: &[RefMeta]) -> Vec<Self> {
        let roots = refs.iter().filter(|found| !found.complete && store.has_lost_denied(&found.root));
        let open = |root: Cid| Some(Self { root, gaps: find_gaps(root, store)?, store: store.clone() });
        roots.filter_map(|found| open(found.root)).collect()
    }

    /// Returns its copy in a backup.
    pub(crate) fn copy(&self, secret: &[u8; 32]) -> PrivateCopy {
        encrypted_copy(self.root, Some(GapsHash::of(&self.gaps)), secret)
    }

    /// Returns its row of [`GAPS_TABLE`].
    pub(crate) fn row(&self) -> (ByteBuf, ByteBuf) {
        (self.root.to_bytes().into(), GapsHash::of(&self.gaps).0.to_vec().into())
    }
}

impl BlockSource for PartialRoot {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        self.store.block(cid)
    }

    fn has(&self, cid: &Cid) -> Result<bool, SourceError> {
        BlockSource::has(&self.store, cid)
    }
}

impl SizedBlocks for PartialRoot {
    fn size(&self, cid: &Cid) -> Result<Option<ByteCount>, SourceError> {
        self.store.size(cid).map_err(SourceError::new)
    }

    fn is_gap(&self, cid: &Cid) -> bool {
        self.gaps.contains(cid)
    }
}

/// Returns the encrypted copy in a backup of a root that is complete, or has these `gaps`.
pub(crate) fn encrypted_copy(root: Cid, gaps: Option<GapsHash>, secret: &[u8; 32]) -> PrivateCopy {
    PrivateCopy::new(root, &gaps.map_or(*secret, |gaps| sha256(&[*secret, gaps.0].concat())))
}

/// Returns the missing blocks to which the stored ones of a root link, or `None` if those cannot be read. Does not read leaves.
/// Blocks the thread.
fn find_gaps(root: Cid, source: &dyn BlockSource) -> Option<BTreeSet<Cid>> {
    let selection = WalkSelection { unknown_codecs_are_leaves: true, ..WalkSelection::new(Scope::all()) };
    let mut walk = Walk::select(root, &selection).ok()?;
    let mut gaps = BTreeSet::new();
    while let Some(cid) = walk.want().copied() {
        let step = if !source.has(&cid).ok()? {
            gaps.insert(cid);
            walk.skip_missing()
        } else if is_leaf(&cid) {
            walk.on_leaf_skipped()
        } else {
            walk.on_block(&source.block(&cid).ok()??)
        };
        step.ok()?;
    }
    Some(gaps)
}
