//! Brings a store from before roots had an audience up to date.

use pop_store::{Batch, Store};

use crate::site::publish_unless_bundle;

/// The table and the key of the row that exists once the pinned roots are published.
const DONE: (&str, &[u8]) = ("migrations", b"published-roots");

/// Publishes the roots that the owner has pinned, once. Safe to repeat after a kill. Blocks the thread.
///
/// # Errors
/// The store fails. The next call continues.
pub fn publish_pinned_roots(store: &Store) -> Result<(), pop_store::Error> {
    let (table, key) = DONE;
    if store.state().get(table, key)?.is_some() {
        return Ok(());
    }
    for found in store.pinned_ref_metas()? {
        publish_unless_bundle(store, &found.root)?;
    }
    Ok(store.state().apply(Batch::new().put(table, key, []))?)
}

#[cfg(test)]
mod tests {
    use pop_dag::{Block, Codec};
    use pop_store::{NamedEntry, Options, Ref};
    use pop_units::ByteCount;

    use super::*;
    use crate::site::VARIANTS;

    #[test]
    fn only_the_pins_of_the_owner_are_published() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), Options::default()).unwrap();
        let commit = |text: &'static str, pinned, names: &[&str]| {
            let block = Block::of(Codec::Raw, text.into());
            let staging = store.stage("test").unwrap();
            staging.put(&block).unwrap();
            let keys =
                names.iter().map(|name| NamedEntry::new(*name, *block.cid(), ByteCount::ZERO)).collect();
            staging.commit(Ref { pinned, keys, ..Ref::new(*block.cid()) }).unwrap();
            *block.cid()
        };
        let added = commit("added", true, &["a", "b"]);
        let fetched = commit("fetched", false, &[]);
        let bundle = commit("bundle", true, &["www.example.org", VARIANTS]);
        publish_pinned_roots(&store).unwrap();
        assert_eq!([added, fetched, bundle].map(|root| store.is_published(&root)), [true, false, false]);
    }
}
