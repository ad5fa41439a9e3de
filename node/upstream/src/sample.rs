//! What a gateway must send to pass a check.

use pop_dag::{Buf, Cid};

/// A part of a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockSample {
    /// The block.
    pub cid: Cid,
    /// The offset of the part.
    pub start: usize,
    /// Its bytes, at least one.
    pub bytes: Buf,
}
