//! Unlisted refs: cached content that the node keeps for itself, and neither announces nor offers.
//!
//! Such a ref has an annotation, and counts as incomplete although all its blocks are stored. So code that announces or
//! replicates complete refs passes over it, also in releases that do not know the annotation.

use pop_dag::Cid;

use crate::annotations::{TABLE, annotation_key, annotations};
use crate::error::{Error, KeyValueError};
use crate::refs::{self, Ref};
use crate::staging::Staging;
use crate::state::{Batch, KeyValueStore};
use crate::store::Store;

const ANNOTATION: &str = "unlisted";

/// Whether the new refs of a commit are for other nodes too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visibility {
    Listed,
    Unlisted,
}

impl Staging {
    /// Like [`Self::commit_all`], but refs that do not exist yet are [unlisted](Store::is_unlisted), until another kind of
    /// commit has the same root.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub fn commit_unlisted(self, refs: Vec<Ref>) -> Result<(), Error> {
        let (inner, staged) = self.store_and_staging();
        inner.commit(staged, refs, Visibility::Unlisted)
    }
}

impl Store {
    /// Returns whether a root must not be offered to other nodes: it is stored only by [`Staging::commit_unlisted`], is
    /// not pinned, and is not part of another ref.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn is_unlisted(&self, root: &Cid) -> Result<bool, Error> {
        Ok(is_marked(&self.inner.state, root)?
            && refs::load_meta(&self.inner.state, root)?.is_some_and(|meta| !meta.pinned && !meta.complete)
            && self.inner.find_block(root, |_, entry| entry.refs > 1).is_none())
    }
}

/// Returns whether a ref has the annotation.
pub(crate) fn is_marked(state: &KeyValueStore, root: &Cid) -> Result<bool, KeyValueError> {
    Ok(state.get(TABLE, &annotation_key(root, ANNOTATION))?.is_some())
}

/// Returns whether any ref has the annotation.
pub(crate) fn is_any_marked(state: &KeyValueStore) -> Result<bool, KeyValueError> {
    Ok(annotations(state, ANNOTATION).next().transpose()?.is_some())
}

/// Adds the change of the annotation to the batch that commits a ref.
pub(crate) fn update_mark(batch: &mut Batch, root: &Cid, is_new: bool, visibility: Visibility) {
    match visibility {
        Visibility::Unlisted if is_new => batch.set_row(TABLE, &annotation_key(root, ANNOTATION), Vec::new()),
        Visibility::Listed if !is_new => batch.delete_row(TABLE, &annotation_key(root, ANNOTATION)),
        Visibility::Listed | Visibility::Unlisted => {}
    }
}
