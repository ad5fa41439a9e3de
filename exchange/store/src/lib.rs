//! The block store: append-only segment files, refs that protect blocks from deletion, and durable state for the node.
//!
//! The segment files are authoritative. The index over them is in memory, and is rebuilt whenever it might be wrong.
//! The blocks are not stored in sled, because sled loses acknowledged writes in a power failure, keeps every block in
//! memory and never returns disk space. Other durable data (refs, staging areas, rows of the wallet) is stored in a
//! sled database, [`KeyValueStore`], whose commits include a flush and an explicit fsync.
//!
//! Every read is checked against a checksum. A block that fails is dropped, and the next put replaces it. A block
//! that cannot be read stays, and is read again.
//!
//! All calls block the thread, so async callers must use a thread pool. This crate never reads a clock, spawns a task
//! or prints.
//!
//! | file | content |
//! |---|---|
//! | `blocks/segs/*.seg`, `*.hint` | blocks (format: module `record`), and lists of the records in sealed segments |
//! | `blocks/index/` | the index and the totals of the refs at the last clean shutdown; can be rebuilt |
//! | `blocks/objects/` | the object log, a cache for the responses of zones; can be lost |
//! | `blocks/policy` | the log of the eviction policy; can be lost |
//! | `blocks/CLEAN` | exists only after a clean shutdown; without it, the index is rebuilt |
//! | `blocks/lock` | locked by the process that has the store open |
//! | `blocks/COMMITS` | the last confirmed commit of the state, so that an older state deletes no blocks |
//! | `state/` | refs, staging areas and rows of other crates, in sled and in a journal; each copy can replace the other |
//!
//! # Example
//!
//! Blocks are put into a staging area, and become visible when it is committed with a ref:
//!
//! ```
//! use pop_dag::{Block, Codec};
//! use pop_store::{Options, Ref, Store};
//!
//! let repo = tempfile::tempdir()?;
//! let store = Store::open(repo.path(), Options::default())?;
//! let block = Block::of(Codec::Raw, "hello world".into());
//!
//! let staging = store.stage("import")?;
//! staging.put(&block)?;
//! assert!(!store.has(block.cid())?);
//!
//! staging.commit(Ref { pinned: true, ..Ref::new(*block.cid()) })?;
//! assert_eq!(store.get(block.cid())?.as_ref(), Some(block.data()));
//! store.close()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod block_set;
mod buffers;
mod bytes_at;
mod cache;
mod chunk_checksums;
mod clean;
mod completeness;
mod default_chunks;
mod denials;
mod entry_file;
mod error;
pub mod evict;
#[cfg(test)]
mod faults;
mod file_places;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzzing;
mod group_sync;
mod hint;
mod index;
mod log;
pub mod migrate;
mod objects;
mod open_blocks;
mod options;
mod reachable;
mod recent_records;
mod record;
mod refs;
mod reserve_file;
mod scan;
mod segment;
mod staging_state;
mod state;
mod store;
mod withheld;

#[cfg(test)]
mod tests;

pub use crate::default_chunks::{DEFAULT_CHUNK, read_in_default_chunks, to_default_chunks};
pub use crate::denials::Denial;
pub use crate::error::{Error, KeyValueError, OpenError, SpaceLimit};
pub use crate::evict::{CacheUsage, HitStats, PolicyKind};
pub use crate::file_places::{FilePlace, MIN_IN_PLACE};
pub use crate::objects::record::{BodyKind, MAX_BODIES, Object, ObjectBody};
pub use crate::objects::{ObjectTag, StoredObject};
pub use crate::options::Options;
pub use crate::refs::{NamedEntry, Ref, RefMeta};
pub use crate::state::database::set_state_cache;
pub use crate::state::{Batch, KeyValueStore, ReserveGuard, Row, Section, StateReport};
pub use crate::store::Store;
pub use crate::store::audience::StoreView;
pub use crate::store::compact::CompactionStats;
pub use crate::store::damage::DamagedBlock;
pub use crate::store::deny::DroppedDenied;
pub use crate::store::deny_plan::{DenialPlan, SharedBlocks};
pub use crate::store::disk_space::SharedDisk;
pub use crate::store::eviction_guard::EvictionGuard;
pub use crate::store::idle::IdleStaging;
pub use crate::store::in_place::{FilesInPlace, InPlace};
pub use crate::store::objects::Objects;
pub use crate::store::open::OpenReport;
pub use crate::store::prices::{PriceHold, RootPrice};
pub use crate::store::repair::{PinCorrections, STALE_RECORDS, StateRepair, repair_state};
pub use crate::store::reservation::Reservation;
pub use crate::store::staging::{BlockHolders, Staging};
pub use crate::store::stats::{ShadowStats, StoreStats};
pub use crate::store::usage::CompletedTransfer;
pub use crate::store::verify::VerifyReport;
pub use crate::store::withhold::{RetrievalPermit, fingerprint_of};
pub use crate::withheld::Fingerprint;
