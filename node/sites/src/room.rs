//! Makes room for a new version by giving up earlier ones on this node.
//!
//! An earlier version is only unpinned, so the store evicts it no sooner than it needs the space. Afterwards, the versions
//! that are still there are pinned again. So a directory that the store rejects by its size costs no version.

use pop_api_error::Result;
use pop_content::site::commit_new;
use pop_dag::{Block, BlockSink, SinkError};
use pop_store::internal::{refusal, set_refusal};
use pop_store::{Ref, SpaceLimit, Staging, Store};

use crate::history::{Bundle, Version, site_of};
use crate::pins::{self, OWNER_PIN};
use crate::sites::Sites;

/// The earlier versions that one operation has unpinned. All methods block the thread.
pub(crate) struct Room {
    sites: Sites,
    /// The site whose versions are given up before those of others.
    site: String,
    unpinned: Vec<(String, Version)>,
}

/// A sink that makes room when the store is full, for input that cannot be read again.
pub(crate) struct RoomSink<'a> {
    pub(crate) room: &'a mut Room,
    pub(crate) staging: &'a Staging,
}

impl Room {
    pub(crate) fn new(sites: &Sites, site: &str) -> Self {
        Self { sites: sites.clone(), site: site.to_owned(), unpinned: Vec::new() }
    }

    /// Repeats `work`, which writes to `staging`, with more room as long as it lacks capacity.
    pub(crate) fn retry<T>(&mut self, staging: &Staging, mut work: impl FnMut() -> Result<T>) -> Result<T> {
        loop {
            set_refusal(staging, None);
            match work() {
                Err(_) if lacks_capacity(staging) && self.try_grow() => {}
                outcome => return outcome,
            }
        }
    }

    /// Like [`commit_new`], but repeats `produce` in a new staging area with more room as long as it lacks capacity.
    pub(crate) fn commit<T>(
        &mut self,
        store: &Store,
        mut produce: impl FnMut(&mut Staging) -> Result<(Ref, T)>,
    ) -> Result<T> {
        loop {
            let mut needs_room = false;
            let outcome = commit_new(store, |staging| {
                let produced = produce(staging);
                needs_room = produced.is_err() && lacks_capacity(staging);
                produced
            });
            if !(needs_room && self.try_grow()) {
                return outcome;
            }
        }
    }

    /// Unpins the oldest versions. Returns whether another attempt has more room.
    fn try_grow(&mut self) -> bool {
        self.grow().inspect_err(|error| tracing::warn!(%error, "cannot unpin a version")).unwrap_or(false)
    }

    /// Pins the versions again that were not evicted, and returns a warning for each of the others.
    pub(crate) fn settle(self) -> Vec<String> {
        let (store, mut warnings) = (&self.sites.0.parts.store, Vec::new());
        for (site, Version { number, bundle, .. }) in self.unpinned {
            match store.set_pinned(&bundle.cid.0, true) {
                Ok(()) => {}
                Err(pop_store::Error::NoRef { .. }) => {
                    tracing::info!(site, version = number, "evicted a version to make room");
                    warnings.push(format!("evicted version {number} of {site} to make room"));
                }
                Err(error) => tracing::warn!(site, %error, "cannot pin a version of a site again"),
            }
        }
        warnings
    }

    /// Unpins the next versions, and returns whether there were any.
    fn grow(&mut self) -> Result<bool> {
        let (store, mut earlier) = (&self.sites.0.parts.store, Vec::new());
        let (mut roots, current) = (Vec::new(), self.sites.load(&self.site).current());
        // A preview must not cost a site its rollbacks.
        if site_of(&self.site).is_some() && current.is_none_or(|current| current.expires.is_some()) {
            return Ok(false);
        }
        for site in self.sites.names() {
            let history = self.sites.load(&site);
            roots.extend(history.kept().iter().map(|bundle| bundle.root.0));
            let announced = self.sites.announced(&site, &history);
            for version in history.kept_versions().into_iter().skip(1).rev() {
                let cid = version.bundle.cid.0;
                if announced != Some(version.bundle)
                    && !self.unpinned.iter().any(|(_, known)| known.bundle == version.bundle)
                    && store.ref_meta(&cid)?.is_some_and(|found| found.pinned)
                    && store.get_annotation(&cid, OWNER_PIN)?.is_none()
                {
                    earlier.push((site.clone(), version));
                }
            }
        }
        earlier.sort_by_key(|(site, version)| (*site != self.site).then_some(version.time));
        // The steps grow, because each attempt reads all files again.
        earlier.truncate((self.unpinned.len() / 2).max(1));
        let has_grown = !earlier.is_empty();
        // The store counts cached roots as space that it can free, although the bundles have the same blocks.
        for root in roots.iter().filter(|_| has_grown) {
            if store.ref_meta(root)?.is_some_and(|found| !found.pinned) {
                store.remove(root)?;
            }
        }
        for (site, version) in earlier {
            pins::give_up(store, &site, &version.bundle.cid.0)?;
            self.unpinned.push((site, version));
        }
        Ok(has_grown)
    }
}

impl Sites {
    /// Like [`Self::pin`], but gives up earlier versions if the store is full, and returns warnings that name them. If the
    /// future is dropped, the next check of the pins keeps those that are still there.
    pub(crate) async fn pin_with_room(&self, site: &str, bundle: Bundle) -> Result<Vec<String>> {
        let mut room = Room::new(self, site);
        let mut outcome = self.try_pin(site, bundle).await;
        if outcome.is_ok() {
            return Ok(Vec::new());
        }
        while outcome.as_ref().is_err_and(|failure| failure.lacks_capacity) {
            let has_grown;
            (has_grown, room) = self.with_store(move |_| Ok((room.try_grow(), room))).await?;
            if !has_grown {
                break;
            }
            outcome = self.try_pin(site, bundle).await;
        }
        if outcome.as_ref().is_err_and(|failure| failure.error.0.code == pop_rpc::ErrorCode::Storage) {
            // A member without room fetches the files that clients ask for.
            self.set_ready(site, bundle.cid.0, true);
            let permit = self.0.parts.store.permit_retrieval(&bundle.cid.0);
            self.0.states.write().entry(site.to_owned()).or_default().permits.insert(bundle.cid.0, permit);
        }
        let warnings = self.with_store(move |_| Ok(room.settle())).await?;
        outcome.map(|()| warnings).map_err(|failure| failure.error)
    }
}

impl BlockSink for RoomSink<'_> {
    fn accept(&mut self, block: Block) -> Result<(), SinkError> {
        loop {
            match self.staging.put(&block) {
                Err(pop_store::Error::Full { limit: SpaceLimit::Capacity, .. })
                    if self.room.grow().map_err(SinkError::new)? => {}
                outcome => return outcome.map_err(SinkError::new),
            }
        }
    }
}

/// Returns whether content was refused for the capacity. A full disk is no reason to give up a version.
fn lacks_capacity(staging: &Staging) -> bool {
    refusal(staging) == Some(SpaceLimit::Capacity)
}
