//! The keys of the encrypted copies that a backup makes of the pinned roots that are not published, such as the versions of sites.
//!
//! Their secret is in the state, and so in the backup file.

use std::sync::{Mutex, PoisonError};

use pop_backing_store::PrivateCopy;
use pop_dag::Cid;
use pop_store::{Batch, KeyValueError, KeyValueStore, Store};

use super::read_only::RESTORED_ROOTS;
use crate::backup::partial::{GAPS_TABLE, GapsHash, encrypted_copy};
use crate::backup::restore_root::RestoredRoot;

/// The table of the secret. Its only row has an empty key.
pub(crate) const SECRET_TABLE: &str = "backup-secret";

/// Returns the secret, and creates it on first use. Blocks the thread.
pub(crate) fn backup_secret(state: &KeyValueStore) -> Result<[u8; 32], KeyValueError> {
    static CREATION: Mutex<()> = Mutex::new(());
    let _creation = CREATION.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(secret) = load_secret(state)? {
        return Ok(secret);
    }
    let secret: [u8; 32] = rand::random();
    // A backup matters most when the disk is nearly full.
    state.apply(Batch::new().put(SECRET_TABLE, [], secret).use_reserve())?;
    Ok(secret)
}

/// Returns the copies of those of `roots` that are not published. Blocks the thread.
pub(super) fn unpublished_copies(
    store: &Store,
    mut roots: Vec<Cid>,
) -> Result<Vec<(Cid, PrivateCopy)>, KeyValueError> {
    roots.retain(|root| !store.is_published(root));
    let secret = backup_secret(&store.state())?;
    Ok(roots.into_iter().map(|root| (root, PrivateCopy::new(root, &secret))).collect())
}

/// Returns the copy that a root may have in the backup from which the repo was restored. Blocks the thread.
pub(super) fn restored_copy(state: &KeyValueStore, root: Cid) -> Option<PrivateCopy> {
    state.get(RESTORED_ROOTS, &root.to_bytes()).ok()??;
    Some(PrivateCopy::new(root, &load_secret(state).ok()??))
}

/// Returns the copy of a pinned root that was partial in the backup from which the repo was restored. Blocks the thread.
pub(super) fn restored_partial(state: &KeyValueStore, root: Cid) -> Option<RestoredRoot> {
    let gaps = Some(GapsHash::from_row(&state.get(GAPS_TABLE, &root.to_bytes()).ok()??)?);
    Some(RestoredRoot { copy: encrypted_copy(root, gaps, &load_secret(state).ok()??), gaps, is_pinned: true })
}

fn load_secret(state: &KeyValueStore) -> Result<Option<[u8; 32]>, KeyValueError> {
    Ok(state.get(SECRET_TABLE, &[])?.and_then(|row| row.try_into().ok()))
}
