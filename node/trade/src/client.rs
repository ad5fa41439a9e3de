//! The client's side of transfers: the search for offers, and the deals in which this node receives blocks.

pub(crate) mod block_pipeline;
pub(crate) mod deal;
pub(crate) mod deal_times;
pub(crate) mod local_blocks;
pub(crate) mod offer_search;
pub(crate) mod quote;
pub(crate) mod retrieval;
pub(crate) mod scope_lock;
pub(crate) mod source;
