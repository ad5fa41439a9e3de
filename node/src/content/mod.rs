//! Content operations of the node's owner: add, commit, import, export, retrieve.
//!
//! The functions block the thread, so they run in the thread pool. A cancelled operation leaves no partial result.

pub(crate) mod add;
pub(crate) mod archive;
pub(crate) mod commit;
pub(crate) mod find;
mod framed;
pub(crate) mod get;
pub(crate) mod import;
pub(crate) mod listing;
pub(crate) mod ls;
pub(crate) mod open_tx;
pub(crate) mod output;
pub(crate) mod put;
pub(crate) mod remove;
pub(crate) mod secrets;
pub(crate) mod site;
mod space;
pub(crate) mod staging_writer;
mod survey;
pub(crate) mod upload;

use pop_dag::{BlockSource, Buf, Cid, SourceError};
use pop_store::{Staging, Store};

use crate::api_error::Cancelled;
use crate::pool::Cancel;

/// Returns the system time as a Unix timestamp in seconds.
pub(crate) fn unix_seconds() -> u64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Returns a random name for a staging area or a temporary file.
fn random_name() -> String {
    rand::random::<[u8; 8]>().iter().map(|b| format!("{b:02x}")).collect()
}

/// The store as a block source whose reads fail once the operation is cancelled.
pub(crate) struct CancellableStore<'a> {
    pub(crate) store: &'a Store,
    pub(crate) cancel: &'a Cancel,
}

impl BlockSource for CancellableStore<'_> {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        match self.cancel.is_cancelled() {
            true => Err(SourceError::new(Cancelled)),
            false => self.store.block(cid),
        }
    }
}

/// Discards the staged blocks of a failed operation. Errors are only logged.
pub(crate) fn discard_staging(staging: Staging) {
    let name = staging.name().to_owned();
    if let Err(error) = staging.discard() {
        tracing::warn!(%error, name, "cannot discard a staging; the next start tries again");
    }
}

/// Discards the staging areas of operations that a crash has interrupted. Blocks the thread.
///
/// The open transaction and the blocks of unfinished retrievals are kept. Copies for peers are discarded, because the
/// peers request them again.
pub(crate) fn discard_interrupted_stagings(store: &Store) {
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
