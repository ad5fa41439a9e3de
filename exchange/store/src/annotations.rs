//! Small values that other crates attach to refs. They are deleted with their ref, in the same durable step.

use pop_dag::Cid;

use crate::error::{Error, KeyValueError};
use crate::refs;
use crate::state::{Batch, KeyValueStore};
use crate::store::Store;

pub(crate) const TABLE: &str = "store/annotation";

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
}

/// Returns the roots and values of the annotations with this name, and reads each when it is needed.
pub(crate) fn annotations(
    state: &KeyValueStore,
    name: &str,
) -> impl Iterator<Item = Result<(Cid, Vec<u8>), KeyValueError>> {
    let annotation = move |(key, value): (Vec<u8>, Vec<u8>)| {
        let mut rest = key.as_slice();
        let root = Cid::read_bytes(&mut rest).ok()?;
        (rest == name.as_bytes()).then_some((root, value))
    };
    state.rows(TABLE, &[]).filter_map(move |row| row.map(annotation).transpose())
}

/// Adds the deletion of all annotations of a ref to a batch.
pub(crate) fn delete_annotations(
    state: &KeyValueStore,
    batch: &mut Batch,
    root: &Cid,
) -> Result<(), KeyValueError> {
    // The binary form of a CID contains its length, so the prefix belongs to no other ref.
    let prefix = refs::ref_id(root);
    for (key, _) in state.scan(TABLE, &prefix)? {
        batch.delete_row(TABLE, &key);
    }
    Ok(())
}

/// Returns the key of an annotation.
pub(crate) fn annotation_key(root: &Cid, name: &str) -> Vec<u8> {
    [refs::ref_id(root).as_slice(), name.as_bytes()].concat()
}
