//! Rows for the names inside a root.
//!
//! The key of a row consists of the root and the name. Long keys are not safe in sled, so a long name is replaced by
//! its hash, and the full name is stored in additional rows. Names can be as long as a directory block, 2 MiB.

use std::collections::BTreeMap;

use pop_dag::Cid;
use pop_dag::hash::sha256;
use pop_units::ByteCount;
use serde::{Deserialize, Serialize};

use super::{NamedEntry, encode_row, ref_id};
use crate::completeness::CompletenessCheck;
use crate::error::{Error, KeyValueError};
use crate::reachable::{BlockLookup, ReachableBlocks};
use crate::state::{Batch, KeyValueStore, Row, VALUE_LIMIT};

const KEYS: &str = "store/ref-key";
/// The maximum length of a name that is stored in its key.
const MAX_IN_KEY: usize = 1792;
/// The first byte of a hashed name. No UTF-8 string starts with this byte.
const HASHED: u8 = 0xff;
/// The length of the part number at the end of a hashed name's key. Part 0 is the row of the name, and the other parts
/// contain the full name.
const PART: usize = 4;

/// The database row of a named entry in a root: its CID, and whether it is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NameRow {
    pub(crate) cid: Cid,
    pub(crate) size: ByteCount,
    /// True if the whole DAG was stored when last checked. No block is dropped before its ref.
    #[serde(default, rename = "here")]
    pub(crate) complete: bool,
}

impl NameRow {
    /// Returns the row for a name.
    pub(crate) fn new(key: &NamedEntry) -> Self {
        Self { cid: key.cid, size: key.size, complete: key.complete }
    }
}

/// The rows of the names inside a root, by name.
pub(crate) type Names = BTreeMap<String, NameRow>;

/// Returns all named entries of a root.
pub(crate) fn all(state: &KeyValueStore, root: &Cid) -> Result<Names, KeyValueError> {
    first(state, root, usize::MAX)
}

/// Returns at most `limit` named entries of a root.
pub(crate) fn first(state: &KeyValueStore, root: &Cid, limit: usize) -> Result<Names, KeyValueError> {
    let prefix = key_prefix(root);
    let mut rows = state.scan_first(KEYS, &prefix, limit)?;
    rows.iter_mut().for_each(|(key, _)| drop(key.drain(..prefix.len().min(key.len()))));
    if rows.len() == limit {
        // Further rows of a long name may be missing.
        rows.retain(|(key, _)| name_hash(key).is_none());
    }
    rows.chunk_by(|(a, _), (b, _)| name_hash(a).is_some_and(|name| name_hash(b) == Some(name)))
        .map(decode_name)
        .collect()
}

/// Returns the row of one named entry, or `None` if it does not exist.
pub(crate) fn get_name(
    state: &KeyValueStore,
    root: &Cid,
    name: &str,
) -> Result<Option<NameRow>, KeyValueError> {
    let row = state.get(KEYS, &name_key(root, name, 0))?;
    row.map(|row| decode_row(&row)).transpose()
}

/// Adds the row of a named entry to a batch. The caller updates the number of names in the row of the ref.
pub(crate) fn put_name(
    batch: &mut Batch,
    root: &Cid,
    name: &str,
    row: &NameRow,
) -> Result<(), KeyValueError> {
    batch.set_row(KEYS, &name_key(root, name, 0), encode_row(KEYS, row)?);
    if name.len() > MAX_IN_KEY {
        for (part, text) in (1..).zip(name.as_bytes().chunks(VALUE_LIMIT)) {
            batch.set_row(KEYS, &name_key(root, name, part), text.to_vec());
        }
    }
    Ok(())
}

/// Adds the deletion of all names inside a root to a batch.
pub(super) fn delete_names(
    state: &KeyValueStore,
    batch: &mut Batch,
    root: &Cid,
) -> Result<(), KeyValueError> {
    for (key, _) in state.scan(KEYS, &key_prefix(root))? {
        batch.delete_row(KEYS, &key);
    }
    Ok(())
}

/// Checks again which named entries of an incomplete ref are complete, and adds the changes to a batch.
pub(crate) fn update_completeness(
    state: &KeyValueStore,
    batch: &mut Batch,
    root: &Cid,
    reachable: &ReachableBlocks,
    blocks: &dyn BlockLookup,
) -> Result<(), Error> {
    let mut completeness = CompletenessCheck::new(blocks);
    for (name, row) in all(state, root)? {
        let complete = reachable.contains(&row.cid) && completeness.is_complete(&row.cid)?;
        if complete != row.complete {
            put_name(batch, root, &name, &NameRow { complete, ..row })?;
        }
    }
    Ok(())
}

/// Returns the common prefix of the database keys of all names inside a root.
fn key_prefix(root: &Cid) -> Vec<u8> {
    let id = ref_id(root);
    [&[u8::try_from(id.len()).unwrap_or(u8::MAX)], id.as_slice()].concat()
}

/// Returns the database key of a name. `part` is zero, except for the further rows of a long name.
fn name_key(root: &Cid, name: &str, part: u32) -> Vec<u8> {
    let prefix = key_prefix(root);
    match name.len() > MAX_IN_KEY {
        true => [&prefix, &[HASHED][..], &sha256(name.as_bytes()), &part.to_be_bytes()].concat(),
        false => [&prefix, name.as_bytes()].concat(),
    }
}

/// Returns the hash in the database key of a long name, or `None` for the keys of other names.
fn name_hash(key: &[u8]) -> Option<&[u8]> {
    key.split_last_chunk::<PART>().map(|(hash, _)| hash).filter(|hash| hash.first() == Some(&HASHED))
}

/// Decodes the rows of one name. Their keys do not include the root.
fn decode_name(rows: &[Row]) -> Result<(String, NameRow), KeyValueError> {
    let [(key, row), parts @ ..] = rows else { return Err(row_error("there is no row")) };
    let name = match key.first() {
        Some(&HASHED) => parts.iter().flat_map(|(_, text)| text).copied().collect(),
        _ => key.clone(),
    };
    Ok((String::from_utf8(name).map_err(row_error)?, decode_row(row)?))
}

/// Decodes the row of a name.
fn decode_row(row: &[u8]) -> Result<NameRow, KeyValueError> {
    serde_ipld_dagcbor::from_slice(row).map_err(row_error)
}

/// Returns the error for a database row that cannot be decoded.
fn row_error(what: impl ToString) -> KeyValueError {
    KeyValueError::Row { table: KEYS, what: what.to_string() }
}
