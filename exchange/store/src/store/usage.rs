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
        let new = RefMeta { bytes_served: old.bytes_served.saturating_add(bytes), ..old.clone() };
        inner.cache.lock().update_revenue(&old, &new);
        let mut batch = Batch::new();
        refs::put_meta(&mut batch, &new)?;
        inner.apply_unsynced_with_cache(batch)?;
        Ok(true)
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
    /// Returns the ref whose use is to be recorded. A closed store has none, because its summary of the refs is saved.
    fn load_used_ref(&self, root: &Cid) -> Result<Option<RefMeta>, Error> {
        if self.check_open().is_ok() { Ok(refs::load_meta(&self.state, root)?) } else { Ok(None) }
    }

    /// Records a transfer, or an access by the user. Returns whether it was counted as a use, or `None` if there is no such ref.
    fn record_ref_use(&self, root: &Cid, delivery: &CompletedTransfer<'_>) -> Result<Option<bool>, Error> {
        let _rows = self.rows.lock();
        let Some(old) = self.load_used_ref(root)? else { return Ok(None) };
        let mut new = RefMeta {
            last_used: old.last_used.max(delivery.now),
            bytes_served: old.bytes_served.saturating_add(delivery.bytes),
            revenue: AttoFil::new(old.revenue.get().saturating_add(delivery.revenue.get())),
            ..old.clone()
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
        self.apply_unsynced_with_cache(batch)?;
        Ok(Some(counts))
    }
}
