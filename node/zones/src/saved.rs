//! Entries on disk. Those of a key are one object, whose head is a list of [`SavedEntry`] in dag-cbor.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use pop_store::internal::{BodyKind, MAX_BODIES, Object, ObjectBody, Objects};
use pop_store::{Batch, KeyValueError, KeyValueStore};
use pop_task::error_chain;

use crate::entry::{Entry, SavedEntry};
use crate::key::Key;

/// The table in which earlier releases keep the same lists, in rows whose keys end with their number.
const TABLE: &str = "store/zone-entry";

/// Returns the object for the entries of a key, unless none of them has stored bytes yet.
pub(crate) fn to_object(key: Key, entries: &[Arc<Entry>]) -> Option<Object> {
    let mut bodies = Vec::new();
    let saved: Vec<_> = entries.iter().filter_map(|entry| entry.save(&mut bodies)).collect();
    let requested =
        entries.iter().map(|entry| entry.freshness.times.requested).max().filter(|_| !saved.is_empty())?;
    for (_, root) in saved.iter().flat_map(|saved| &saved.refs).take(MAX_BODIES - bodies.len()) {
        let digest = root.hash().digest().try_into().ok()?;
        bodies.push(ObjectBody { digest, kind: BodyKind::Ref, data: Default::default() });
    }
    let time = requested.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_micros().try_into().ok()?;
    Some(Object { key, time, head: serde_ipld_dagcbor::to_vec(&saved).ok()?.into(), bodies })
}

/// Reverses [`to_object`], without the entries that cannot be read.
pub(crate) fn from_object(object: &Object) -> Vec<Arc<Entry>> {
    restore(object.key, &object.head, &object.bodies)
}

/// Returns when the last saved response was requested.
pub(crate) fn last_request(objects: &Objects) -> SystemTime {
    SystemTime::UNIX_EPOCH
        .checked_add(Duration::from_micros(objects.latest_time()))
        .unwrap_or(SystemTime::UNIX_EPOCH)
}

/// Turns the rows of earlier releases into objects. Without space for those, the rows stay for the next start. Blocks the thread.
pub(crate) fn migrate(state: &KeyValueStore, objects: &Objects) -> Result<(), KeyValueError> {
    let rows = state.scan(TABLE, &[])?;
    if rows.is_empty() {
        return Ok(());
    }
    let convert = |rows: &[pop_store::Row]| {
        let key = *rows.first()?.0.first_chunk()?;
        let head: Vec<u8> = rows.iter().flat_map(|(_, row)| row).copied().collect();
        let object = to_object(key, &restore(key, &head, &[]))?;
        objects.get(&key).is_none_or(|known| known.object.time < object.time).then_some(object)
    };
    let keys = rows.chunk_by(|one, other| one.0.first_chunk::<32>() == other.0.first_chunk());
    if let Err(error) =
        objects.put(&keys.filter_map(convert).collect::<Vec<_>>()).and_then(|()| objects.sync())
    {
        tracing::warn!(error = %error_chain(&error), "cannot take over the stored responses of zones; the next start tries again");
        return Ok(());
    }
    state
        .apply_unsynced(rows.into_iter().fold(Batch::new(), |batch, (key, _)| batch.delete(TABLE, key)))
        .map(drop)
}

fn restore(key: Key, head: &[u8], bodies: &[ObjectBody]) -> Vec<Arc<Entry>> {
    let saved: Vec<SavedEntry> = serde_ipld_dagcbor::from_slice(head).unwrap_or_default();
    saved.into_iter().filter_map(|saved| Entry::restore(key, saved, bodies)).collect()
}
