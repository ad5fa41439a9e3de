//! The priorities of wants, which make a provider serve the retrievals of this node in turn.
//!
//! This is self-clocked fair queuing. The wants of a retrieval get consecutive rounds after the one that the provider has
//! reached, and earlier rounds have higher priorities. So a small file does not wait for the whole window of a large one,
//! small files cannot starve a large one, and the blocks of a file arrive in order.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use pop_dag::{Cid, is_leaf};

/// The highest priority: the field is an `int32`.
const MAX_PRIORITY: u32 = i32::MAX.unsigned_abs();

/// The place of a want in the queue of a provider.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Round(u32);

/// The latest round from which a provider has sent a block. All retrievals that use the provider share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct RoundClock(Arc<AtomicU32>);

/// The rounds of one retrieval at one provider.
#[derive(Debug, Default)]
pub(crate) struct FairQueue {
    clock: RoundClock,
    last_leaf: Round,
    /// Blocks with links do not queue behind leaves, so that the number of round trips grows only with the depth.
    last_branch: Round,
}

impl Round {
    /// The round before those of all blocks.
    pub(crate) const FIRST: Self = Self(0);

    pub(crate) const fn priority(self) -> u32 {
        MAX_PRIORITY.saturating_sub(self.0)
    }
}

impl FairQueue {
    pub(crate) fn new(clock: RoundClock) -> Self {
        Self { clock, ..Self::default() }
    }

    /// Returns the round of a new want.
    pub(crate) fn next_round(&mut self, cid: &Cid) -> Round {
        let last = if is_leaf(cid) { &mut self.last_leaf } else { &mut self.last_branch };
        *last = Round(last.0.max(self.clock.0.load(Ordering::Relaxed)).saturating_add(1));
        *last
    }

    /// Records that the provider has answered a want of `round` with its block.
    pub(crate) fn on_block(&self, round: Round) {
        self.clock.0.fetch_max(round.0, Ordering::Relaxed);
    }

    /// Forgets the rounds of earlier wants, none of which is open. Lacking blocks would otherwise delay the next ones.
    pub(crate) const fn restart(&mut self) {
        self.last_leaf = Round::FIRST;
        self.last_branch = Round::FIRST;
    }
}
