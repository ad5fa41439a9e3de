//! Reading and writing the annotations of refs.

use pop_dag::Cid;

use super::Store;
use crate::error::Error;
use crate::refs;
use crate::refs::annotations::{TABLE, annotation_key, annotations};
use crate::refs::unlisted::{is_kept, is_marked};
use crate::state::Batch;

impl Store {
    /// Durably sets the annotation `name` of the ref `root` to `value`, or deletes it if `value` is `None`. Returns
    /// false if there is no such ref.
    ///
    /// # Errors
    /// The value exceeds 4 KiB, or an I/O error occurs.
    pub fn set_annotation(&self, root: &Cid, name: &str, value: Option<&[u8]>) -> Result<bool, Error> {
        // While this lock is held, the ref is not deleted.
        let _rows = self.inner.rows.lock();
        if refs::load_meta(&self.inner.state, root)?.is_none() {
            return Ok(false);
        }
        let batch = match value {
            Some(value) => Batch::new().put(TABLE, annotation_key(root, name), value),
            None => Batch::new().delete(TABLE, annotation_key(root, name)),
        };
        self.inner.state.apply(batch)?;
        Ok(true)
    }

    /// Returns the value of the annotation `name` of the ref `root`.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn get_annotation(&self, root: &Cid, name: &str) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.inner.state.get(TABLE, &annotation_key(root, name))?)
    }

    /// Returns the values of all annotations with this name, and the roots of their refs as CIDs of version 1.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn list_annotations(&self, name: &str) -> Result<Vec<(Cid, Vec<u8>)>, Error> {
        Ok(annotations(&self.inner.state, name).collect::<Result<_, _>>()?)
    }

    /// Returns whether a root must not be offered to other nodes: it is stored only by [`crate::Staging::commit_unlisted`], is
    /// not pinned by the owner, and is not part of another ref.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn is_unlisted(&self, root: &Cid) -> Result<bool, Error> {
        Ok(is_marked(&self.inner.state, root)?
            && refs::load_meta(&self.inner.state, root)?.is_some_and(|meta| {
                !meta.complete && (!meta.pinned || is_kept(&self.inner.state, root).unwrap_or(true))
            })
            && self.inner.find_block(root, |_, entry| entry.refs > 1).is_none())
    }
}
