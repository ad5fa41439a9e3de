//! The leases of this node together with the store: their rows, and the protection, audience and price of their roots.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use pop_dag::Cid;
use pop_exchange::replicate::{Lease, LeaseBook, LeaseTerms, Outbox, PendingNotice, Standing};
use pop_exchange::wire::dispatch::LeaseNotice;
use pop_net::PeerId;
use pop_store::{Batch, EvictionGuard, RefMeta, Store};
use pop_units::{AttoFil, ByteCount, PricePerByte};

use super::rows::{self, PublisherRow};
use super::{HeldLease, LeaseError, PublisherLeases};
use crate::provider::ProviderState;
use crate::replication::replicas::since_epoch;
use crate::replication::summary::COPY_ANNOTATION;

type Result<T> = std::result::Result<T, LeaseError>;

/// A request for a new lease, or for the renewal of one. Roots are CIDs of version 1.
#[derive(Clone, Copy)]
pub(crate) struct LeaseRequest {
    pub(crate) publisher: PeerId,
    pub(crate) standing: Standing,
    pub(crate) root: Cid,
    pub(crate) terms: LeaseTerms,
    pub(crate) is_followed: bool,
    /// The lease that ends if this one is granted.
    pub(crate) replaces: Option<Cid>,
}

/// What becomes of a copy when its last lease ends. The owner's own content always stays.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// It has lost blocks. The others stay for a new lease, but only members get them, because no withdrawal would reach them.
    Close,
    Delete,
    /// It is deleted, and not fetched again.
    Withhold,
}

/// The guard for each leased root.
type Guards = HashMap<Cid, EvictionGuard>;

/// The leases of this node, and its notices about leases. All methods block the thread.
pub(crate) struct LeaseTable {
    store: Store,
    provider: Arc<ProviderState>,
    /// Held during each change of leases, so that rows, guards and the book agree. It comes before the other locks.
    guards: Mutex<Guards>,
    /// Held only briefly, so tasks may read it.
    pub(crate) book: Mutex<LeaseBook>,
    /// Held only briefly, so tasks may read it.
    pub(crate) outbox: Mutex<Outbox>,
}

impl LeaseTable {
    pub(crate) fn new(store: &Store, provider: &Arc<ProviderState>) -> Self {
        let (guards, book, outbox) = Default::default();
        Self { store: store.clone(), provider: Arc::clone(provider), guards, book, outbox }
    }

    /// Reads the stored leases, allowances and notices, and protects the leased roots.
    pub(crate) fn load(&self) -> Result<()> {
        let mut guards = self.guards.lock();
        let state = self.store.state();
        self.read_space();
        for (publisher, row) in rows::load_publishers(&state)? {
            self.set_allowance(publisher, &row);
        }
        let latest = since_epoch().saturating_add(Lease::LIFETIME);
        for lease in rows::load_leases(&state)? {
            guards.entry(lease.root).or_insert_with(|| self.store.protect(&lease.root));
            let size = self.store.ref_meta(&lease.root)?.map_or(ByteCount::ZERO, |meta| meta.size);
            // The clock may have been ahead.
            self.book.lock().insert(Lease { end: lease.end.min(latest), ..lease }, size);
        }
        for pending in rows::load_notices(&state)? {
            self.outbox.lock().push(pending);
        }
        Ok(())
    }

    /// Returns the terms on which this node gives a copy of a root to others, or `None` if its price is unknown.
    pub(crate) fn terms_of(&self, root: &Cid) -> Option<LeaseTerms> {
        Some(LeaseTerms {
            min_price: self.provider.prices().price_for_copies(root)?,
            is_public: self.store.is_published(root),
        })
    }

    /// Sets the lowest price of a copy before it is committed. Returns false, and sets nothing, if the node has the root already.
    pub(crate) fn prepare(&self, root: &Cid, terms: LeaseTerms) -> Result<bool> {
        if self.store.ref_meta(root)?.is_some_and(|meta| meta.complete || meta.pinned) {
            return Ok(false);
        }
        // The root is a part of other content.
        if self.store.has(root)? && self.store.ref_meta(root)?.is_none() {
            self.check_price(root, terms)?;
        }
        self.provider.prices().set_floor(root, terms.min_price, None)?;
        Ok(true)
    }

    /// Returns how many more bytes a publisher may store.
    pub(crate) fn room(&self, publisher: &PeerId, standing: Standing) -> Result<ByteCount> {
        let _guards = self.guards.lock();
        self.recount()?;
        Ok(self.book.lock().room(publisher, standing))
    }

    /// Fails if a root of `size` bytes would not fit even as the only one of its publisher.
    pub(super) fn check_size(&self, publisher: &PeerId, standing: Standing, size: ByteCount) -> Result<()> {
        let _guards = self.guards.lock();
        self.recount()?;
        Ok(self.book.lock().check(publisher, standing, size)?)
    }

    /// Reserves room for a copy, as [`LeaseBook::reserve`].
    pub(crate) fn reserve(
        &self,
        publisher: PeerId,
        standing: Standing,
        size: ByteCount,
    ) -> Result<ByteCount> {
        let _guards = self.guards.lock();
        self.read_space();
        let is_tight = self.book.lock().room(&publisher, standing) < size;
        if is_tight {
            self.recount()?;
        }
        Ok(self.book.lock().reserve(publisher, standing, size)?)
    }

    /// Takes or renews a lease for a complete root.
    pub(crate) fn grant(&self, request: &LeaseRequest) -> Result<()> {
        self.grant_locked(&mut self.guards.lock(), request)
    }

    fn grant_locked(&self, guards: &mut Guards, request: &LeaseRequest) -> Result<()> {
        let LeaseRequest { publisher, standing, root, terms, replaces, .. } = *request;
        let guard = self.store.protect(&root);
        let meta = self.store.ref_meta(&root)?.filter(|meta| meta.complete).ok_or(LeaseError::Incomplete)?;
        let old = self.book.lock().get(&publisher, &root);
        let is_followed = request.is_followed || old.is_some_and(|old| old.is_followed);
        let end = since_epoch().saturating_add(Lease::LIFETIME);
        let lease = Lease { publisher, root, terms, end, standing, is_followed };
        self.check_stranger_price(&LeaseRequest { is_followed, ..*request })?;
        let mut others = self.book.lock().leases_of(&root);
        others.retain(|other| other.publisher != publisher);
        // A follower has fetched the root for this publisher. Earlier releases have not recorded the sender of a copy.
        let sender = self.store.get_annotation(&root, COPY_ANNOTATION)?;
        // A stranger can send any root first, and so gives way to a publisher that the owner has chosen.
        let gives_way = |other: &Lease| sender == Some(other.publisher.to_bytes()) && !is_chosen(other);
        let is_unclaimed = sender.as_ref().map_or(request.is_followed && !meta.pinned, Vec::is_empty)
            || (is_chosen(&lease) && others.iter().any(gives_way));
        let is_sender = is_unclaimed || sender == Some(publisher.to_bytes());
        // Only the sender of a copy decides its price and audience. Otherwise, any peer could change those of the owner's content.
        let is_owners = meta.pinned && self.store.root_price(&root).floor.is_none();
        if !is_followed && (!is_sender || is_owners) {
            self.check_price(&root, terms)?;
        }
        if old.is_none() {
            self.check_room(request, meta.size)?;
        }
        let mut undercut = Vec::<Lease>::new();
        if is_unclaimed {
            self.store.set_annotation(&root, COPY_ANNOTATION, Some(&publisher.to_bytes()))?;
        }
        if is_sender || request.is_followed {
            // The lease of a follower would only be taken again, so its price holds.
            let followed = others.iter().filter(|other| other.is_followed);
            let floor = followed.map(|other| other.terms.min_price).fold(terms.min_price, Ord::max);
            undercut.extend(others.iter().filter(|other| other.terms.min_price > floor));
            let only_publisher =
                others.iter().all(|other| other.terms.min_price.is_free()).then(|| publisher.to_bytes());
            self.provider.prices().set_floor(&root, floor, only_publisher.as_deref())?;
            self.set_audience(request, &meta)?;
        }
        self.store.state().apply(rows::put_lease(Batch::new(), &lease))?;
        guards.entry(root).or_insert(guard);
        self.book.lock().insert(lease, meta.size);
        if request.is_followed && !old.is_some_and(|old| old.is_followed) {
            self.queue(Batch::new(), &[(publisher, root)], LeaseNotice::Taken)?;
        }
        for other in undercut {
            self.end_locked(guards, &other.publisher, &other.root, Ending::Delete)?;
        }
        replaces.map_or(Ok(()), |old| self.end_locked(guards, &publisher, &old, Ending::Delete).map(drop))
    }

    /// Fails if a stranger asks for more than this node's price. Its floor would raise the price of all content with the same blocks.
    pub(crate) fn check_stranger_price(&self, request: &LeaseRequest) -> Result<()> {
        let price = request.terms.min_price;
        let is_stranger = request.standing == Standing::Stranger && !request.is_followed;
        let is_too_high = is_stranger && price > self.node_price();
        if is_too_high { Err(LeaseError::StrangerPrice(price)) } else { Ok(()) }
    }

    /// Returns the price of this node. Does not block.
    pub(super) fn node_price(&self) -> PricePerByte {
        self.provider.prices().node_price()
    }

    /// Returns those of some leases that ask for more than this node's price.
    fn find_above_own_price(&self, is_wanted: impl Fn(&Lease) -> bool) -> Vec<Lease> {
        let price = self.node_price();
        self.book
            .lock()
            .leases()
            .filter(|lease| is_wanted(lease) && lease.terms.min_price > price)
            .copied()
            .collect()
    }

    /// Ends the leases of a publisher that a stranger would not get because of their price.
    pub(super) fn end_above_own_price(&self, publisher: &PeerId) -> Result<()> {
        let dearer = self.find_above_own_price(|lease| lease.publisher == *publisher && !lease.is_followed);
        dearer.iter().try_for_each(|lease| self.end(publisher, &lease.root, Ending::Delete).map(drop))
    }

    /// Renews a lease with the price that its publisher asks now. Ends it if this node offers the root for less.
    pub(crate) fn renew(&self, publisher: &PeerId, root: &Cid, min_price: PricePerByte) -> Result<()> {
        let mut guards = self.guards.lock();
        let Lease { publisher, root, standing, terms, is_followed, .. } =
            self.book.lock().get(publisher, root).ok_or(LeaseError::Incomplete)?;
        let terms = LeaseTerms { min_price, ..terms };
        let request = LeaseRequest { publisher, standing, root, terms, is_followed, replaces: None };
        let renewed = self.grant_locked(&mut guards, &request);
        if matches!(renewed, Err(LeaseError::Cheaper(_) | LeaseError::StrangerPrice(_))) {
            self.end_locked(&mut guards, &publisher, &root, Ending::Delete)?;
        }
        renewed
    }

    /// Ends a lease and tells its publisher. Returns false if there is none.
    pub(crate) fn end(&self, publisher: &PeerId, root: &Cid, ending: Ending) -> Result<bool> {
        self.end_locked(&mut self.guards.lock(), publisher, root, ending)
    }

    /// Deletes a copy that has got no lease.
    pub(crate) fn discard(&self, publisher: &PeerId, root: &Cid) -> Result<()> {
        let guards = self.guards.lock();
        let sender = self.store.get_annotation(root, COPY_ANNOTATION)?;
        if guards.contains_key(root) || sender.is_some_and(|sender| sender != publisher.to_bytes()) {
            return Ok(());
        }
        self.release_root(publisher, root, Ending::Delete)
    }

    /// Ends one or all leases of a publisher for the owner, so that they do not come back. Returns their number.
    pub(super) fn remove(&self, publisher: &PeerId, root: Option<Cid>) -> Result<u64> {
        let mut guards = self.guards.lock();
        let (roots, ending) = match root {
            Some(root) => (vec![root], Ending::Withhold),
            None => {
                self.change_row(Some(*publisher), |row| row.allowance.set = Some(ByteCount::ZERO))?;
                (self.book.lock().roots_of(publisher), Ending::Delete)
            }
        };
        let mut count = 0;
        for root in roots {
            count += u64::from(self.end_locked(&mut guards, publisher, &root, ending)?);
        }
        Ok(count)
    }

    pub(super) fn set_follow_space(&self, publisher: &PeerId, space: Option<ByteCount>) -> Result<()> {
        let _guards = self.guards.lock();
        self.change_row(Some(*publisher), |row| row.allowance.followed = space)
    }

    pub(super) fn allow(&self, publisher: Option<PeerId>, size: Option<ByteCount>) -> Result<()> {
        let mut guards = self.guards.lock();
        self.change_row(publisher, |row| row.allowance.set = size)?;
        self.end_excess(&mut guards)
    }

    /// Ends the leases that have expired, have lost their roots, or exceed an allowance.
    pub(crate) fn sweep(&self) -> Result<()> {
        let mut guards = self.guards.lock();
        let mut expired = self.book.lock().expired(since_epoch());
        expired.extend(self.find_above_own_price(|lease| !is_chosen(lease)));
        let mut incomplete = Vec::new();
        for root in guards.keys() {
            if !self.store.ref_meta(root)?.is_some_and(|meta| meta.complete) {
                incomplete.extend(self.book.lock().leases_of(root));
            }
        }
        for (leases, ending) in [(expired, Ending::Delete), (incomplete, Ending::Close)] {
            for lease in leases {
                self.end_locked(&mut guards, &lease.publisher, &lease.root, ending)?;
            }
        }
        self.end_excess(&mut guards)
    }

    /// Returns the publishers with leases or a row. `standing_of` is asked for those without leases.
    pub(super) fn list(&self, standing_of: impl Fn(&PeerId) -> Standing) -> Result<Vec<PublisherLeases>> {
        self.sweep()?;
        let _guards = self.guards.lock();
        self.recount()?;
        let new = |publisher: PeerId, standing| {
            let book = self.book.lock();
            PublisherLeases {
                publisher,
                allowance: book.allowance(&publisher, standing),
                is_shared: book.is_shared(&publisher, standing),
                used: book.used(&publisher),
                delivered: ByteCount::ZERO,
                earned: AttoFil::ZERO,
                leases: Vec::new(),
            }
        };
        let add = |listed: &mut PublisherLeases, delivered, earned| {
            listed.delivered = listed.delivered.saturating_add(delivered);
            listed.earned = listed.earned.checked_add(earned).unwrap_or(listed.earned);
        };
        let mut publishers = BTreeMap::new();
        let leases: Vec<Lease> = self.book.lock().leases().copied().collect();
        for lease in leases {
            let Some(meta) = self.store.ref_meta(&lease.root)? else { continue };
            let listed =
                publishers.entry(lease.publisher).or_insert_with(|| new(lease.publisher, lease.standing));
            add(listed, meta.bytes_served, meta.revenue);
            let delivered = meta.bytes_served;
            let earned = meta.revenue;
            listed.leases.push(HeldLease { lease, size: meta.size, delivered, earned });
        }
        for (peer, row) in rows::load_publishers(&self.store.state())? {
            let Some(peer) = peer else { continue };
            add(
                publishers.entry(peer).or_insert_with(|| new(peer, standing_of(&peer))),
                row.delivered,
                row.earned,
            );
        }
        Ok(publishers.into_values().collect())
    }

    /// Queues a notice about each of these roots for its peer, and stores them in one step with `batch`. If that fails, they are
    /// still sent while the node runs.
    pub(crate) fn queue(
        &self,
        mut batch: Batch,
        leases: &[(PeerId, Cid)],
        notice: LeaseNotice,
    ) -> Result<()> {
        let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        for &(peer, root) in leases {
            let pending = PendingNotice { peer, root, notice, since };
            if self.outbox.lock().push(pending) {
                batch = rows::put_notice(batch, &pending);
            }
        }
        if batch.is_empty() { Ok(()) } else { Ok(self.store.state().apply(batch)?) }
    }

    /// Deletes a notice that is confirmed or obsolete.
    pub(super) fn confirm(&self, pending: &PendingNotice) -> Result<()> {
        if self.outbox.lock().remove(pending) {
            self.store.state().apply(rows::delete_notice(Batch::new(), pending))?;
        }
        Ok(())
    }

    /// Checks that a new lease for a root of `size` bytes fits. Reads the leased DAGs only if it does not fit in full.
    fn check_room(&self, request: &LeaseRequest, size: ByteCount) -> Result<()> {
        let LeaseRequest { publisher, standing, root, replaces, .. } = request;
        self.read_space();
        let at_most = self.book.lock().used(publisher).saturating_add(size);
        if self.book.lock().check(publisher, *standing, at_most).is_ok() {
            return Ok(());
        }
        self.recount()?;
        let mut roots = self.book.lock().roots_of(publisher);
        roots.retain(|old| Some(*old) != *replaces);
        roots.push(*root);
        let used = self.store.size_of_roots(&roots)?;
        Ok(self.book.lock().check(publisher, *standing, used)?)
    }

    /// Opens a copy to everyone while its publisher does. The copies of members follow their senders more closely.
    ///
    /// Those of strangers are open only through `peer_access`, so that they close with the node.
    fn set_audience(&self, request: &LeaseRequest, meta: &RefMeta) -> Result<()> {
        if request.standing == Standing::Member && !request.is_followed {
            return Ok(());
        }
        if request.terms.is_public && (request.is_followed || request.standing != Standing::Stranger) {
            self.store.publish_while_pinned(&request.root)?;
        } else if !meta.pinned {
            self.store.end_pin_publication(&request.root)?;
        }
        Ok(())
    }

    fn end_locked(
        &self,
        guards: &mut Guards,
        publisher: &PeerId,
        root: &Cid,
        ending: Ending,
    ) -> Result<bool> {
        let Some(lease) = self.book.lock().remove(publisher, root) else { return Ok(false) };
        let batch = rows::delete_lease(Batch::new(), &lease).use_reserve();
        let stored = self.queue(batch, &[(*publisher, *root)], LeaseNotice::Dropped);
        let is_last = self.book.lock().leases_of(root).is_empty();
        if is_last {
            let _guard = guards.remove(root);
            if !is_chosen(&lease) {
                self.drop_strangers_floor(&lease)?;
            }
            self.release_root(publisher, root, ending)?;
        }
        stored.map(|()| true)
    }

    /// Gives a pinned root the node's price, if its floor is that of a stranger's lease.
    fn drop_strangers_floor(&self, lease: &Lease) -> Result<()> {
        let price = self.store.root_price(&lease.root);
        let is_sender =
            self.store.get_annotation(&lease.root, COPY_ANNOTATION)? == Some(lease.publisher.to_bytes());
        if is_sender
            && price.is_for_sale()
            && self.store.ref_meta(&lease.root)?.is_some_and(|meta| meta.pinned)
        {
            self.store.set_price_without_floor(&lease.root, price.own)?;
        }
        Ok(())
    }

    /// Closes a root without leases to strangers, and deletes it if it has come as a copy and the owner does not use it.
    fn release_root(&self, publisher: &PeerId, root: &Cid, ending: Ending) -> Result<()> {
        let Some(meta) = self.store.ref_meta(root)? else {
            return Ok(self.provider.prices().clear_floor(root)?);
        };
        self.provider.prices().clear_floor(root)?;
        if meta.pinned || self.store.get_annotation(root, COPY_ANNOTATION)?.is_none() {
            return Ok(());
        }
        self.store.end_pin_publication(root)?;
        if self.store.is_published(root) {
            return Ok(());
        }
        match ending {
            Ending::Close => return Ok(self.store.close_to_named_nodes(root)?),
            Ending::Delete => {}
            Ending::Withhold => self.store.withhold(root, &self.store)?,
        }
        self.store.remove(root)?;
        // The floor has held while the root was stored.
        self.provider.prices().clear_floor(root)?;
        // Peer IDs cost nothing, so strangers get no rows.
        let is_known = self.provider.shared.is_named(publisher);
        self.change_row(Some(*publisher), |row| {
            if is_known || *row != PublisherRow::default() {
                row.delivered = row.delivered.saturating_add(meta.bytes_served);
                row.earned = row.earned.checked_add(meta.revenue).unwrap_or(row.earned);
            }
        })
    }

    /// Ends leases until all allowances and the capacity hold.
    fn end_excess(&self, guards: &mut Guards) -> Result<()> {
        self.read_space();
        while self.book.lock().excess().is_some() {
            self.recount()?;
            let Some(lease) = self.book.lock().excess() else { break };
            tracing::info!(publisher = %lease.publisher, root = %lease.root, "lease ended for lack of space");
            self.end_locked(guards, &lease.publisher, &lease.root, Ending::Delete)?;
        }
        Ok(())
    }

    /// Counts the bytes of the publishers for which the book has only an upper bound.
    fn recount(&self) -> Result<()> {
        self.read_space();
        let publishers = self.book.lock().uncounted();
        for publisher in publishers {
            let roots = self.book.lock().roots_of(&publisher);
            let used = self.store.size_of_roots(&roots)?;
            self.book.lock().set_used(&publisher, used);
        }
        Ok(())
    }

    fn read_space(&self) {
        let stats = self.store.stats();
        self.book.lock().set_space(stats.capacity, stats.pinned.min(stats.live));
    }

    fn change_row(&self, publisher: Option<PeerId>, change: impl FnOnce(&mut PublisherRow)) -> Result<()> {
        let row = rows::change_publisher(&self.store.state(), publisher.as_ref(), change)?;
        self.set_allowance(publisher, &row);
        Ok(())
    }

    fn set_allowance(&self, publisher: Option<PeerId>, row: &PublisherRow) {
        match publisher {
            Some(publisher) => self.book.lock().set_allowance(publisher, row.allowance),
            None => self.book.lock().set_stranger_allowance(row.allowance.set),
        }
    }

    /// Fails if this node offers a root for less than the terms allow.
    fn check_price(&self, root: &Cid, terms: LeaseTerms) -> Result<()> {
        let is_cheaper = self.provider.prices().price_of(root).is_some_and(|price| price < terms.min_price);
        if is_cheaper { Err(LeaseError::Cheaper(terms.min_price)) } else { Ok(()) }
    }
}

/// Returns whether the owner has chosen the publisher of a lease: as a member, by its name, or by following it.
fn is_chosen(lease: &Lease) -> bool {
    lease.standing != Standing::Stranger || lease.is_followed
}
