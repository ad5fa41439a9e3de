//! The deletion of a root together with the blocks that its retrievals have staged.

use pop_api_error::Result;
use pop_dag::Cid;
use pop_store::{IdleStaging, Store};
use pop_units::ByteCount;

/// The name prefix of staging areas for retrievals. The root CID follows it.
pub(crate) const FETCH: &str = "fetch:";

/// Deletes what a store has of a root, including interrupted retrievals. Returns the number of freed bytes. Blocks the
/// thread.
///
/// # Errors
/// The store fails.
pub fn delete_root(store: &Store, root: &Cid) -> Result<ByteCount> {
    let freed = discard_all(store, &unfinished_retrievals(store, &format!("{FETCH}{root}")))?;
    Ok(freed.saturating_add(store.remove(root)?))
}

/// Discards the staging areas of all retrievals of a root, also those in use, which [`delete_root`] spares. A running
/// retrieval can then neither stage nor commit a block. Blocks the thread.
///
/// # Errors
/// The store fails.
pub fn abort_retrievals(store: &Store, root: &Cid) -> Result<()> {
    let prefix = format!("{FETCH}{root}");
    // Idle ones come first, because they can be discarded on a full disk too.
    discard_all(store, &unfinished_retrievals(store, &prefix))?;
    for name in store.staging_names().iter().filter(|name| name.starts_with(&prefix)) {
        match store.stage(name)?.discard() {
            // The retrieval may have ended its staging area meanwhile.
            Ok(()) | Err(pop_store::Error::NoStaging { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Returns the root of each interrupted retrieval.
pub fn interrupted_roots(store: &Store) -> Vec<Cid> {
    let root = |name: &str| {
        name.strip_prefix(FETCH)?.split(|sign: char| !sign.is_alphanumeric()).next()?.parse().ok()
    };
    store.idle_stagings().iter().filter_map(|idle| root(&idle.name)).collect()
}

/// Returns the staging areas of interrupted retrievals whose names begin with `prefix`.
pub(crate) fn unfinished_retrievals(store: &Store, prefix: &str) -> Vec<IdleStaging> {
    store.idle_stagings().into_iter().filter(|idle| idle.name.starts_with(prefix)).collect()
}

/// Discards the staging areas of interrupted retrievals, and returns the number of freed bytes.
pub(crate) fn discard_all(store: &Store, unfinished: &[IdleStaging]) -> Result<ByteCount> {
    let mut freed = ByteCount::ZERO;
    for idle in unfinished {
        freed = freed.saturating_add(store.discard_idle(&idle.name)?);
    }
    Ok(freed)
}
