//! Content operations of the node's owner: add, commit, import, export, retrieve.
//!
//! The functions block the thread, so they run in the thread pool. A cancelled operation leaves no partial result.

pub mod add;
pub mod archive;
pub mod backup;
mod block_spool;
mod caller_output;
pub mod commit;
mod deletion;
pub mod deny;
pub mod early_output;
mod files_by_size;
pub mod find;
mod framed;
pub mod get;
pub mod hash;
pub mod import;
pub mod listing;
pub mod ls;
pub mod migrate;
pub mod open_tx;
pub mod output;
mod output_check;
mod output_conflicts;
mod output_disk;
mod output_notes;
pub mod price_check;
pub mod private;
mod private_keys;
pub mod put;
mod read_only_output;
pub mod remove;
pub mod retrieval;
mod reuse;
pub mod secrets;
pub mod site;
mod space;
pub mod staging_writer;
mod store_marker;
mod survey;
pub mod twins;
pub mod upload;

use pop_api_error::Cancelled;
use pop_dag::{BlockSource, Buf, Cid, SourceError};
use pop_store::{Staging, Store};
use pop_task::Cancel;

pub use crate::block_spool::{SPOOL_ARCHIVE, SPOOL_REQUEST};
pub use crate::caller_output::CallerOutput;
pub use crate::deletion::{abort_retrievals, delete_root, interrupted_roots};
pub use crate::output_check::OutputCheck;
pub use crate::output_disk::{Outline, OutputDisk};
pub use crate::private_keys::has_private_key;
pub use crate::read_only_output::{check_receivable, is_own_read_only_folder};
pub use crate::reuse::reuse_level;
pub use crate::space::open_private_beside;
pub use crate::store_marker::StoreMarker;
pub use crate::survey::{is_forbidden, is_sensitive};

/// Returns a random name for a staging area or a temporary file.
fn random_name() -> String {
    rand::random::<[u8; 8]>().iter().map(|b| format!("{b:02x}")).collect()
}

/// The store as a block source whose reads fail once the operation is cancelled.
pub struct CancellableStore<'a> {
    /// The store.
    pub store: &'a Store,
    /// The state of the operation.
    pub cancel: &'a Cancel,
}

impl BlockSource for CancellableStore<'_> {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        match self.cancel.is_cancelled() {
            true => Err(SourceError::new(Cancelled)),
            false => self.store.block(cid),
        }
    }

    fn finished_file(&self, root: &Cid) -> Option<std::path::PathBuf> {
        self.store.finished_file(root).filter(|_| !self.cancel.is_cancelled())
    }
}

/// Discards the staged blocks of a failed operation. Errors are only logged.
pub fn discard_staging(staging: Staging) {
    let name = staging.name().to_owned();
    if let Err(error) = staging.discard() {
        tracing::warn!(%error, name, "cannot discard a staging; the next start tries again");
    }
}

/// Discards the staging areas of operations that a crash has interrupted. Blocks the thread.
///
/// The open transaction and the blocks of unfinished retrievals are kept. Copies for peers are discarded, because the
/// peers request them again.
pub fn discard_interrupted_stagings(store: &Store) {
    let left_over = |name: &String| {
        [import::IMPORT, put::PUT, upload::UPLOAD, "keep:"].iter().any(|kind| name.starts_with(kind))
    };
    for name in store.staging_names().into_iter().filter(left_over) {
        match store.stage(&name) {
            Ok(staging) => discard_staging(staging),
            Err(error) => tracing::warn!(%error, name, "cannot open a staging to discard it"),
        }
    }
}
