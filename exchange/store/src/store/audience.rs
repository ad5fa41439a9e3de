//! Who gets a stored block by its CID.
//!
//! A block is only for members, unless a ref opens it to another [`Audience`]: because the owner has published the ref, or because
//! the block was [staged for that audience](Store::stage_for). While the store shares its cache, every client counts as a named
//! node. [`StoreInner::is_open`] decides for all protocols.

use std::ops::Range;
use std::sync::atomic::Ordering;

use bytes::Bytes as Buf;
use pop_dag::{Audience, BlockSource, Cid, SourceError, identity_data};
use pop_units::ByteCount;

use super::{Store, StoreInner};
use crate::error::Error;
use crate::reachable::ReachableBlocks;
use crate::refs::annotations::{TABLE, annotation_key, annotations};
use crate::refs::marks::{self, Extent, MARKED, PUBLISHED, WHILE_PINNED};
use crate::state::Batch;

/// The blocks of a store that a client may get below one root. All others are missing, as are those whose audience cannot be read.
///
/// The caller must ask only for the root, and for blocks to which it has followed links from there. Calls block the thread unless
/// they say otherwise.
#[derive(Clone, Debug)]
pub struct StoreView {
    store: Store,
    audience: Audience,
    root: Cid,
}

impl Store {
    /// Returns the blocks that a client of an audience may get below a root. Does not block.
    pub fn view(&self, audience: Audience, root: Cid) -> StoreView {
        StoreView { store: self.clone(), audience, root }
    }

    /// Sets whether every client gets what named nodes get. That is so after [`Self::open`].
    pub fn share_cache(&self, is_shared: bool) {
        self.inner.shares_cache.store(is_shared, Ordering::Release);
    }

    /// Returns what [`Self::share_cache`] has set. Does not block.
    pub fn is_cache_shared(&self) -> bool {
        self.inner.shares_cache.load(Ordering::Acquire)
    }

    /// Durably publishes a root with all that it links to, until its ref is deleted. Returns false if there is no such ref.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn publish(&self, root: &Cid) -> Result<bool, Error> {
        if self.get_annotation(root, PUBLISHED)?.is_some_and(|value| value.is_empty()) {
            return Ok(true);
        }
        self.mark_published(root, &[])
    }

    /// Durably publishes a root until [`Self::end_pin_publication`], unless it is published already.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn publish_while_pinned(&self, root: &Cid) -> Result<(), Error> {
        if self.get_annotation(root, PUBLISHED)?.is_none() {
            self.mark_published(root, WHILE_PINNED)?;
        }
        Ok(())
    }

    /// Durably undoes [`Self::publish_while_pinned`]. A root that was published in another way stays so.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn end_pin_publication(&self, root: &Cid) -> Result<(), Error> {
        let _rows = self.inner.rows.lock();
        if self.get_annotation(root, PUBLISHED)?.as_deref() == Some(WHILE_PINNED) {
            self.inner
                .state
                .apply(Batch::new().delete(TABLE, annotation_key(root, PUBLISHED)).use_reserve())?;
            self.inner.open_blocks.write().remove(Audience::Everyone, root);
        }
        Ok(())
    }

    /// Durably ends the access of named nodes to a root, until it is committed for them again.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn close_to_named_nodes(&self, root: &Cid) -> Result<(), Error> {
        let _rows = self.inner.rows.lock();
        let mark = annotation_key(root, marks::name(Audience::NamedNodes));
        self.inner.state.apply(Batch::new().delete(TABLE, mark).use_reserve())?;
        self.inner.open_blocks.write().remove(Audience::NamedNodes, root);
        Ok(())
    }

    /// Writes the mark of published roots. Returns false if there is no such ref.
    fn mark_published(&self, root: &Cid, value: &[u8]) -> Result<bool, Error> {
        let has_ref = self.set_annotation(root, PUBLISHED, Some(value))?;
        if has_ref {
            self.inner.open_blocks.write().mark_pending(Audience::Everyone, *root);
        }
        Ok(has_ref)
    }

    /// Returns whether every client may get a block, and may learn that it is stored. The blocks below it need a [`StoreView`].
    pub fn is_public(&self, cid: &Cid) -> bool {
        let audience = self.inner.rights_of(Audience::Everyone);
        holds_for_stored(cid, &|cid| self.inner.is_open(audience, cid, cid))
    }

    /// Returns whether a published root contains a root or block. Returns false if the state cannot be read.
    pub fn is_published(&self, cid: &Cid) -> bool {
        holds_for_stored(cid, &|cid| self.inner.is_open(Audience::Everyone, cid, cid))
    }
}

impl StoreView {
    /// Returns the store.
    pub const fn store(&self) -> &Store {
        &self.store
    }

    /// Returns whether the client may get all that the root links to, so that no block needs a check.
    pub fn is_whole(&self) -> bool {
        let inner = &self.store.inner;
        let audience = inner.rights_of(self.audience);
        let is_indexed = || inner.open_blocks.read().is_whole(audience, &self.root);
        audience.is_members()
            || is_indexed()
            || (inner.read_marks(audience, &self.root).is_ok() && is_indexed())
    }

    /// Like [`Self::is_whole`], but never blocks. It can return false until that function is called.
    pub fn is_known_whole(&self) -> bool {
        let inner = &self.store.inner;
        let audience = inner.rights_of(self.audience);
        audience.is_members()
            || inner.open_blocks.try_read().is_some_and(|index| index.is_whole(audience, &self.root))
    }

    /// Returns whether the client may get a block. That does not mean that it is stored.
    pub fn allows(&self, cid: &Cid) -> bool {
        self.store.inner.is_open(self.store.inner.rights_of(self.audience), &self.root, cid)
    }

    /// Like [`Self::allows`], but never blocks. It can return false until that function is called.
    pub fn is_known_to_allow(&self, cid: &Cid) -> bool {
        let inner = &self.store.inner;
        let audience = inner.rights_of(self.audience);
        self.is_known_whole()
            || identity_data(cid).is_some()
            || inner.open_blocks.try_read().is_some_and(|index| index.contains(audience, cid))
    }

    /// Like [`Store::get`].
    ///
    /// # Errors
    /// As [`Store::get`].
    pub fn get(&self, cid: &Cid) -> Result<Option<Buf>, Error> {
        if self.allows(cid) { self.store.get(cid) } else { Ok(None) }
    }

    /// Like [`Store::size`].
    pub fn size(&self, cid: &Cid) -> Option<ByteCount> {
        self.store.size(cid).ok().flatten().filter(|_| self.allows(cid))
    }
}

impl BlockSource for StoreView {
    fn block(&self, cid: &Cid) -> Result<Option<Buf>, SourceError> {
        self.get(cid).map_err(SourceError::new)
    }

    fn read_range(&self, cid: &Cid, range: Range<u64>) -> Result<Option<Buf>, SourceError> {
        if self.allows(cid) { self.store.read_range(cid, range) } else { Ok(None) }
    }

    fn try_read_range(&self, cid: &Cid, range: Range<u64>) -> Option<Buf> {
        if self.is_known_to_allow(cid) { self.store.try_read_range(cid, range) } else { None }
    }

    fn has(&self, cid: &Cid) -> Result<bool, SourceError> {
        Ok(self.size(cid).is_some())
    }
}

impl StoreInner {
    /// Returns the audience whose blocks a client gets with the current setting.
    pub(super) fn rights_of(&self, audience: Audience) -> Audience {
        if self.shares_cache.load(Ordering::Acquire) { audience.max(Audience::NamedNodes) } else { audience }
    }

    /// Returns whether a block below `root` is open to an audience. Returns false if the state cannot be read.
    ///
    /// Most requests name the root of a ref, so its marks are read before those of all others.
    pub(super) fn is_open(&self, audience: Audience, root: &Cid, cid: &Cid) -> bool {
        let is_indexed = || {
            let index = self.open_blocks.read();
            index.is_whole(audience, root) || index.contains(audience, cid)
        };
        if audience.is_members() || identity_data(cid).is_some() || is_indexed() {
            return true;
        }
        if self.find_block(cid, |_, entry| entry.refs > 0).is_none() {
            return false;
        }
        (self.read_marks(audience, root).is_ok() && is_indexed())
            || marked_up_to(audience).any(|marked| self.index_pending_roots(marked).is_ok() && is_indexed())
    }

    /// Tells the index that a ref was committed with these blocks.
    pub(super) fn note_for_audiences(&self, root: &Cid, reachable: &ReachableBlocks) {
        for audience in MARKED {
            let is_followed = self.open_blocks.read().follows(audience, root);
            if is_followed && self.index_root(audience, root, reachable).is_err() {
                self.open_blocks.write().invalidate(audience);
            }
        }
    }

    /// Tells the index that a ref was deleted.
    pub(super) fn remove_from_audiences(&self, root: &Cid) {
        let mut index = self.open_blocks.write();
        MARKED.into_iter().for_each(|audience| index.remove(audience, root));
    }

    /// Adds the marks of one root to the index, without a walk.
    fn read_marks(&self, audience: Audience, root: &Cid) -> Result<(), Error> {
        for marked in marked_up_to(audience) {
            let is_read = self.open_blocks.read().has_root(marked, root);
            if !is_read && marks::load(&self.state, root, marked)?.is_some() {
                self.index_root(marked, root, &ReachableBlocks::default())?;
            }
        }
        Ok(())
    }

    /// Adds the blocks of all pending roots to the index of an audience.
    fn index_pending_roots(&self, audience: Audience) -> Result<(), Error> {
        let _indexing = self.indexing.lock();
        // From here on, commits add their blocks, so none is missed while the marks are read.
        let pending = self.open_blocks.write().take_pending(audience);
        // A root that cannot be read must not hide the others. Its repair is a commit, which adds it again.
        let index = |root: Cid| {
            self.index_root(audience, &root, &ReachableBlocks::find(&[root], self).unwrap_or_default())
        };
        let indexed = match pending {
            Some(roots) => roots.into_iter().try_for_each(index),
            None => annotations(&self.state, marks::name(audience)).try_for_each(|row| index(row?.0)),
        };
        indexed.inspect_err(|_| self.open_blocks.write().invalidate(audience))
    }

    /// Adds a root to the index of an audience, if it has that mark. A mark for the whole DAG opens the `reachable` blocks.
    fn index_root(&self, audience: Audience, root: &Cid, reachable: &ReachableBlocks) -> Result<(), Error> {
        // A deletion acquires this lock after it has written the state.
        let mut index = self.open_blocks.write();
        match marks::load(&self.state, root, audience)? {
            Some(Extent::Whole) => {
                index.insert(audience, root, Extent::Whole, reachable.blocks.keys());
            }
            Some(Extent::Listed) => {
                let listed = marks::listed_blocks(&self.state, root, audience)?;
                index.insert(audience, root, Extent::Listed, listed.iter().map(|key| &key[..]));
            }
            None => {}
        }
        Ok(())
    }
}

/// Returns the audiences whose marks count for a client.
fn marked_up_to(audience: Audience) -> impl Iterator<Item = Audience> {
    MARKED.into_iter().filter(move |marked| *marked <= audience)
}

/// Returns whether `check` holds for a block. A CID that contains its data reveals nothing, but every client can make one that
/// links to stored blocks, so these are checked instead. Each level of such CIDs is shorter than the one above.
fn holds_for_stored(cid: &Cid, check: &dyn Fn(&Cid) -> bool) -> bool {
    match identity_data(cid) {
        Some(data) => {
            pop_dag::links(cid, data).unwrap_or_default().iter().all(|link| holds_for_stored(link, check))
        }
        None => check(cid),
    }
}
