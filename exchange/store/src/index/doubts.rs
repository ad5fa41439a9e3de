//! What the ref counts do not tell while nodes of refs are damaged or unreadable.
//!
//! The links of such a node are unknown, so the blocks below it are not counted for its ref. They are held instead: invisible,
//! but not dropped, so that a repair of the one node brings all of them back. A recount ends that. Doubts are not saved: a
//! store that has some is rebuilt when it is opened, which holds all blocks that no ref reaches.

use std::collections::HashSet;

use pop_dag::Cid;

use crate::reachable::BlockKey;

/// The refs whose blocks are not all known, and the blocks that may belong to them.
#[derive(Default)]
pub(crate) struct Doubts {
    /// The pinned roots that have lost a node.
    pub(crate) broken_roots: HashSet<Cid>,
    /// The roots, pinned or not, that have an unreadable node.
    pub(crate) unread_roots: HashSet<Cid>,
    /// The unreadable nodes of refs and staging areas.
    pub(crate) unread_nodes: HashSet<BlockKey>,
    pub(crate) held: HashSet<BlockKey>,
    /// True if a rebuild could not read a node, and that error may still pass. Any block can be below that node.
    pub(crate) holds_all: bool,
    /// True if blocks may still be counted for refs that do not reach them.
    pub(crate) is_overcounted: bool,
}

impl Doubts {
    /// Returns whether the ref counts alone say which blocks are needed.
    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty() && self.unread_nodes.is_empty() && !self.is_overcounted
    }

    /// Returns whether blocks that no ref reaches may be needed after a repair.
    pub(crate) fn has_gaps(&self) -> bool {
        !self.broken_roots.is_empty() || !self.unread_nodes.is_empty()
    }

    /// Returns whether a block must stay although no ref counts it.
    pub(crate) fn holds(&self, key: &[u8]) -> bool {
        self.holds_all || self.held.contains(key)
    }
}
