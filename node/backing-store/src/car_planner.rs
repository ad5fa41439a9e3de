//! Divides the blocks of a root into CARs.
//!
//! The result depends only on the root, so every node that uploads it writes the same objects, and an interrupted upload can
//! continue after the last complete CAR.

use std::sync::Arc;

use pop_dag::car::{CarFrame, CarLayout, section_head};
use pop_dag::hash::sha256;
use pop_dag::walk::WalkSelection;
use pop_dag::{BlockSource, Buf, Cid, Scope, SourceError, Walk, is_leaf};
use pop_units::ByteCount;

use crate::UploadError;
use crate::index::{IndexBuilder, StoredCar};

/// A trait for sources of blocks that know the sizes of blocks without reading them.
pub trait SizedBlocks: BlockSource + Send + Sync {
    /// Returns the size of a block; `None` if the source does not have it.
    ///
    /// # Errors
    /// The source cannot be read.
    fn size(&self, cid: &Cid) -> Result<Option<ByteCount>, SourceError>;

    /// Returns whether the copy is meant to lack a block, and all below it.
    fn is_gap(&self, _: &Cid) -> bool {
        false
    }
}

/// The size at which an upload ends one CAR and begins the next, which limits what an interruption costs, and the
/// number of blocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CarLimits {
    pub(crate) size: ByteCount,
    /// The list of these blocks is in memory while a CAR is uploaded: 7 MiB for the default.
    pub(crate) blocks: usize,
}

impl Default for CarLimits {
    fn default() -> Self {
        Self { size: ByteCount::MIB.saturating_mul(256), blocks: 1 << 16 }
    }
}

/// A walk over the blocks of a root that divides them into CARs for an upload.
pub(crate) struct CarPlanner {
    root: Cid,
    walk: Walk,
    source: Arc<dyn SizedBlocks>,
    limits: CarLimits,
    index: IndexBuilder,
    /// The number of the next CAR.
    number: u32,
}

/// A CAR that an upload is about to write.
pub(crate) struct PlannedCar {
    pub(crate) stored: StoredCar,
    frame: CarFrame,
    /// The remaining blocks in reverse order.
    blocks: Vec<(Cid, ByteCount)>,
    source: Arc<dyn SizedBlocks>,
    position: CarPosition,
}

/// The part of a CAR that is written next.
enum CarPosition {
    Start,
    Blocks,
    End,
}

impl CarPlanner {
    pub(crate) fn new(
        root: Cid,
        source: Arc<dyn SizedBlocks>,
        limits: CarLimits,
    ) -> Result<Self, UploadError> {
        // Blocks with unknown codecs can be pinned too.
        let selection = WalkSelection { unknown_codecs_are_leaves: true, ..WalkSelection::new(Scope::all()) };
        let walk = Walk::select(root, &selection)?;
        Ok(Self { root, walk, source, limits, index: IndexBuilder::new(root), number: 0 })
    }

    /// Returns the next CAR of the root; `None` at the end. Blocks the thread.
    pub(crate) fn next_car(&mut self) -> Result<Option<PlannedCar>, UploadError> {
        let mut layout = CarLayout::new(&[self.root])?;
        let (mut blocks, mut names) = (Vec::new(), Vec::new());
        while layout.size() < self.limits.size && blocks.len() < self.limits.blocks {
            let Some(cid) = self.walk.want().copied() else { break };
            if self.source.is_gap(&cid) {
                self.walk.skip_missing()?;
                continue;
            }
            let size = self.visit(&cid)?;
            self.index.add(&cid, layout.add(&cid, size), size);
            names.extend(cid.to_bytes());
            blocks.push((cid, size));
        }
        if blocks.is_empty() {
            return Ok(None);
        }
        blocks.reverse();
        let data = layout.size();
        let frame = layout.finish()?;
        let hash = hex::encode(&sha256(&names)[..16]);
        let size = data.saturating_add(ByteCount::of(&frame.end)).get();
        let stored = StoredCar { name: format!("{:05}-{hash}.car", self.number), size };
        self.index.end_car(stored.clone());
        self.number = self.number.saturating_add(1);
        let source = Arc::clone(&self.source);
        Ok(Some(PlannedCar { stored, frame, blocks, source, position: CarPosition::Start }))
    }

    /// Returns the index of the blocks in all CARs.
    pub(crate) fn into_index(self) -> IndexBuilder {
        self.index
    }

    /// Continues the walk with a block, and returns its size. Does not read leaves.
    fn visit(&mut self, cid: &Cid) -> Result<ByteCount, UploadError> {
        if is_leaf(cid) {
            let size = self.source.size(cid)?.ok_or(UploadError::Missing(*cid))?;
            self.walk.on_leaf_skipped()?;
            return Ok(size);
        }
        let data = self.source.block(cid)?.ok_or(UploadError::Missing(*cid))?;
        self.walk.on_block(&data)?;
        Ok(ByteCount::of(&data))
    }
}

impl PlannedCar {
    /// Returns all bytes of the CAR. Blocks the thread.
    pub(crate) fn read_all(mut self) -> Result<Vec<Buf>, UploadError> {
        let mut all = Vec::new();
        loop {
            match self.read(ByteCount::MIB)? {
                data if data.is_empty() => return Ok(all),
                data => all.extend(data),
            }
        }
    }

    /// Returns the next bytes of the CAR, about `size`; none at the end. Blocks the thread.
    pub(crate) fn read(&mut self, size: ByteCount) -> Result<Vec<Buf>, UploadError> {
        match self.position {
            CarPosition::Start => {
                self.position = CarPosition::Blocks;
                Ok(vec![self.frame.start.clone()])
            }
            CarPosition::Blocks => {
                let (mut data, mut length) = (Vec::new(), ByteCount::ZERO);
                while length < size {
                    let Some((cid, size)) = self.blocks.pop() else {
                        self.position = CarPosition::End;
                        data.push(self.frame.end.clone());
                        break;
                    };
                    let block = self.source.block(&cid)?.filter(|block| ByteCount::of(block) == size);
                    data.push(section_head(&cid, size));
                    data.push(block.ok_or(UploadError::Missing(cid))?);
                    length = length.saturating_add(size);
                }
                Ok(data)
            }
            CarPosition::End => Ok(Vec::new()),
        }
    }
}
