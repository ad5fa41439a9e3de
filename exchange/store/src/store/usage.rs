//! Recording the uses of refs, which keep them in the cache.
//!
//! Only completed transfers count, and only one per peer while a ref is on probation. Requests are free, and a peer
//! must not be able to keep its own content in the cache by requesting it repeatedly.

use pop_dag::Cid;
use pop_units::{AttoFil, ByteCount};

use super::{Store, StoreInner};
use crate::cache;
use crate::error::Error;
use crate::refs::{self, RefMeta};
use crate::state::Batch;

/// A completed transfer of the blocks of a ref to a peer.
#[derive(Clone, Copy, Debug)]
pub struct CompletedTransfer<'a> {
    /// The bytes of the peer's ID.
    pub peer: &'a [u8],
    /// The number of bytes sent.
    pub bytes: ByteCount,
    /// The payments received for the transfer. Asking prices must not count, because peers could then keep their own
    /// content in the cache by setting high prices.
    pub revenue: AttoFil,
    /// The time in seconds since 1970.
    pub now: u64,
}

/// The peer ID that stands for the owner of this node. No peer has an empty ID.
const OWNER: &[u8] = b"";
/// The number of rows with counters that are written together. Commits wait for one such batch.
const BATCH_ROWS: usize = 256;

impl Store {
    /// Records that the user of this node accessed a ref, at `now` seconds since 1970. Returns false if there is no
    /// such ref. A crash may lose what was recorded in the last second.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn record_use(&self, root: &Cid, now: u64) -> Result<bool, Error> {
        let used = self.inner.record_ref_use(
            root,
            &CompletedTransfer { peer: OWNER, bytes: ByteCount::ZERO, revenue: AttoFil::ZERO, now },
        )?;
        Ok(used.is_some())
    }

    /// Records that the blocks of a ref were sent to a peer: adds its bytes and revenue to the ref, and counts it as a
    /// use. While the ref is on probation, only the first transfer to each peer counts. Returns true if the transfer
    /// was counted as a use, and false if it was not or if there is no such ref. A crash may lose transfers of the last
    /// second.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn record_delivery(&self, root: &Cid, delivery: CompletedTransfer<'_>) -> Result<bool, Error> {
        Ok(self.inner.record_ref_use(root, &delivery)? == Some(true))
    }

    /// Adds sent bytes to the statistics of a ref, without counting a use. A crash may lose those of the last second.
    /// Returns false if there is no such ref.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn record_sent_bytes(&self, root: &Cid, bytes: ByteCount) -> Result<bool, Error> {
        let inner = &self.inner;
        let _rows = inner.rows.lock();
        let Some(old) = inner.load_used_ref(root)? else { return Ok(false) };
        let mut new = inner.cache.lock().unsaved.add_to(old.clone());
        new.bytes_served = new.bytes_served.saturating_add(bytes);
        inner.cache.lock().update_revenue(&old, &new);
        let mut batch = Batch::new();
        refs::put_meta(&mut batch, &new)?;
        inner
            .apply_unsynced_with_cache(batch)
            .inspect_err(|_| inner.cache.lock().update_revenue(&new, &old))?;
        Ok(true)
    }

    /// Counts bytes that were sent for free, at `now` seconds since 1970, in memory. `user` gets the size of the ref, and returns
    /// who has used it, if that was a use. Readers and the eviction policy see it at once, and [`Self::save_uses`] writes it.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn count_use<U: AsRef<[u8]>>(
        &self,
        root: &Cid,
        bytes: ByteCount,
        now: u64,
        user: impl FnOnce(ByteCount) -> Option<U>,
    ) -> Result<(), Error> {
        let inner = &self.inner;
        let _rows = inner.rows.lock();
        let known = inner.cache.lock().unsaved.get(root).cloned();
        let Some(mut meta) = known.map_or_else(|| inner.load_used_ref(root), |meta| Ok(Some(meta)))? else {
            return Ok(());
        };
        meta.bytes_served = meta.bytes_served.saturating_add(bytes);
        let (user, mut cache) = (user(meta.size), inner.cache.lock());
        if let Some(user) = user {
            meta.last_used = meta.last_used.max(now);
            meta.frequency = meta.frequency.saturating_add(cache.record_use(&meta, user.as_ref()).into());
        }
        if cache.unsaved.insert(meta, now) {
            cache.activity.mark_changed(root);
        }
        Ok(())
    }

    /// Writes what [`Self::count_use`] has changed in the eviction policy, and once a minute the counters of the refs. Callers
    /// of that function should call this one each second. Closing the store writes the rest, and a crash loses it.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn save_uses(&self, now: u64) -> Result<(), Error> {
        let inner = &self.inner;
        if inner.cache.lock().unsaved.is_empty() {
            return Ok(());
        }
        if inner.cache.lock().unsaved.is_due(now) {
            return inner.save_counters();
        }
        let _rows = inner.rows.lock();
        if inner.check_open().is_ok() && inner.log.free_disk().is_ok_and(|free| free >= crate::log::RESERVE) {
            inner.cache.lock().write_policy();
        }
        Ok(())
    }

    /// Marks a ref as a copy of content that another node of the cluster keeps, so that it is evicted before others. After
    /// `keep_after` uses, it is kept like them; never if `None`. Does nothing if there is no such ref, or if it is pinned.
    /// The mark is lost when the store is closed.
    ///
    /// # Errors
    /// The state database returns an error.
    pub fn mark_copy(&self, root: &Cid, keep_after: Option<u32>) -> Result<(), Error> {
        let _rows = self.inner.rows.lock();
        if let Some(meta) = refs::load_meta(&self.inner.state, root)?.filter(|meta| !meta.pinned) {
            self.inner.cache.lock().policy.mark_copy(&cache::ref_id(&meta), meta.size, keep_after);
        }
        Ok(())
    }

    /// Returns true if content that the user of this node has not requested, such as a copy for another node, should be
    /// fetched and stored. Large content is accepted on the second request. Do not call this for content that the user
    /// requests, which is always stored.
    pub fn should_store(&self, root: &Cid, size: ByteCount) -> bool {
        let _rows = self.inner.rows.lock();
        self.inner.cache.lock().should_store(&refs::ref_id(root), size)
    }
}

impl StoreInner {
    /// Writes the unsaved counters to the rows of their refs, without syncing.
    pub(crate) fn save_counters(&self) -> Result<(), Error> {
        let roots = self.cache.lock().unsaved.roots();
        for roots in roots.chunks(BATCH_ROWS) {
            let _rows = self.rows.lock();
            let (mut batch, mut changes) = (Batch::new(), Vec::new());
            for root in roots {
                let Some(old) = self.load_used_ref(root)? else {
                    self.cache.lock().unsaved.on_changed(root, None);
                    continue;
                };
                let new = self.cache.lock().unsaved.add_to(old.clone());
                refs::put_meta(&mut batch, &new)?;
                changes.push((old, new));
            }
            self.apply_unsynced_with_cache(batch)?;
            let mut cache = self.cache.lock();
            changes.iter().for_each(|(old, new)| cache.update_revenue(old, new));
        }
        Ok(())
    }

    /// Returns the ref whose use is to be recorded. A closed store has none, because its summary of the refs is saved.
    fn load_used_ref(&self, root: &Cid) -> Result<Option<RefMeta>, Error> {
        if self.check_open().is_ok() { Ok(refs::load_meta(&self.state, root)?) } else { Ok(None) }
    }

    /// Records a transfer, or an access by the user. Returns whether it was counted as a use, or `None` if there is no such ref.
    fn record_ref_use(&self, root: &Cid, delivery: &CompletedTransfer<'_>) -> Result<Option<bool>, Error> {
        let _rows = self.rows.lock();
        let Some(old) = self.load_used_ref(root)? else { return Ok(None) };
        let current = self.cache.lock().unsaved.add_to(old.clone());
        let mut new = RefMeta {
            last_used: current.last_used.max(delivery.now),
            bytes_served: current.bytes_served.saturating_add(delivery.bytes),
            revenue: AttoFil::new(old.revenue.get().saturating_add(delivery.revenue.get())),
            ..current
        };
        let counts = {
            let mut cache = self.cache.lock();
            cache.update_revenue(&old, &new);
            cache.record_use(&new, delivery.peer)
        };
        if counts || delivery.peer.is_empty() {
            new.frequency = new.frequency.saturating_add(1);
        }
        let mut batch = Batch::new();
        refs::put_meta(&mut batch, &new)?;
        self.apply_unsynced_with_cache(batch)
            .inspect_err(|_| self.cache.lock().update_revenue(&new, &old))?;
        Ok(Some(counts))
    }
}

#[cfg(test)]
mod tests {
    use pop_dag::{Block, Codec};

    use super::*;
    use crate::{Options, Ref};

    fn add(store: &Store, byte: u8) -> Cid {
        let (block, staging) = (Block::of(Codec::Raw, vec![byte; 100].into()), store.stage("test").unwrap());
        staging.put(&block).unwrap();
        staging.commit(Ref { complete: true, ..Ref::new(*block.cid()) }).unwrap();
        *block.cid()
    }

    fn count(store: &Store, root: &Cid, now: u64) {
        store.count_use(root, ByteCount::new(10), now, |_| Some(now.to_be_bytes())).unwrap();
    }

    /// Returns the uses and the sent bytes that readers see, and the uses in the row.
    fn counters(store: &Store, root: &Cid) -> [u64; 3] {
        let (seen, row) = (
            store.ref_meta(root).unwrap().unwrap(),
            refs::load_meta(&store.inner.state, root).unwrap().unwrap(),
        );
        [seen.frequency, seen.bytes_served.get(), row.frequency]
    }

    #[test]
    fn counted_uses_are_visible_at_once_and_written_later() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), Options::default()).unwrap();
        let root = add(&store, 1);
        count(&store, &root, 1000);
        store.save_uses(1059).unwrap();
        assert_eq!(counters(&store, &root), [1, 10, 0]);
        store.save_uses(1060).unwrap();
        assert_eq!(counters(&store, &root), [1, 10, 1]);

        count(&store, &root, 1061);
        let sale =
            CompletedTransfer { peer: b"a", bytes: ByteCount::new(5), revenue: AttoFil::new(7), now: 1062 };
        store.record_delivery(&root, sale).unwrap();
        assert_eq!(counters(&store, &root), [3, 25, 3], "a sale is written at once");
        count(&store, &root, 1063);
        store.set_pinned(&root, true).unwrap();
        store.close().unwrap();
        drop(store);
        let store = Store::open(dir.path(), Options::default()).unwrap();
        let meta = store.ref_meta(&root).unwrap().unwrap();
        assert_eq!((counters(&store, &root), meta.pinned, meta.revenue.get()), ([4, 35, 4], true, 7));
    }

    #[test]
    fn unsaved_uses_do_not_bring_back_a_removed_ref() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), Options::default()).unwrap();
        let root = add(&store, 1);
        count(&store, &root, 1000);
        store.remove(&root).unwrap();
        count(&store, &root, 1001);
        store.save_uses(0).unwrap();
        assert_eq!(store.ref_meta(&root).unwrap(), None);
        assert_eq!(counters(&store, &add(&store, 1)), [0, 0, 0]);
    }

    #[test]
    fn the_policy_sees_the_uses_that_the_table_has_no_room_for() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), Options::default()).unwrap();
        let roots: Vec<_> = (0..6).map(|byte| add(&store, byte)).collect();
        (1000..1003).for_each(|now| roots[..5].iter().for_each(|root| count(&store, root, now)));
        store.save_uses(1012).unwrap();
        assert_eq!([counters(&store, &roots[3]), counters(&store, &roots[4])], [[3, 30, 3], [0, 0, 0]]);
        let _eviction = store.inner.eviction.lock();
        store.inner.evict_refs(1).unwrap();
        assert_eq!(store.ref_meta(&roots[5]).unwrap(), None);
    }
}
