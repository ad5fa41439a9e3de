//! The list of the keys to announce: pinned roots, and the files and directories below them.

use std::collections::HashSet;
use std::sync::Arc;

use pop_dag::unixfs::Listing;
use pop_dag::{Cid, identity_data};
use pop_store::Store;

use crate::position::Position;
use crate::schedule::{ContentKey, Schedule};

/// The number of keys from which only roots are added. Each takes about 100 bytes of memory.
const MAX_KEYS: usize = 250_000;
/// How often to read the roots even if their number and size are the same, in seconds.
const CHECK_INTERVAL: u64 = 60;

/// The rules for what the node gives to IPFS peers. Only that is announced. The methods must not block.
pub trait SharingPolicy: Send + Sync + 'static {
    /// Returns false while the node gives away nothing, for example because it has a price.
    fn is_open(&self) -> bool;

    /// Returns whether a block and everything below it is refused.
    fn is_denied(&self, cid: &Cid) -> bool;

    /// Returns a number that changes with the results of [`Self::is_denied`].
    fn deny_version(&self) -> u64;
}

/// The roots whose keys are in a schedule.
pub(crate) struct Catalog {
    store: Store,
    policy: Arc<dyn SharingPolicy>,
    listed: HashSet<Position>,
    /// The number and the size of the pinned roots when they were last read.
    totals: [u64; 2],
    checked_at: u64,
    /// The version of the deny list for the listed keys, and whether they include entities.
    terms: Option<(u64, bool)>,
}

impl Catalog {
    pub(crate) fn new(store: Store, policy: Arc<dyn SharingPolicy>) -> Self {
        Self { store, policy, listed: HashSet::new(), totals: [0; 2], checked_at: 0, terms: None }
    }

    /// Makes the next update list everything again.
    pub(crate) const fn invalidate(&mut self) {
        self.terms = None;
    }

    /// Brings the keys of a schedule up to date. Returns false if there was no reason to read the roots. Blocks the thread.
    pub(crate) fn update(
        &mut self,
        schedule: &mut Schedule,
        with_entities: bool,
        now: u64,
    ) -> Result<bool, pop_store::Error> {
        let (stats, terms) = (self.store.stats(), Some((self.policy.deny_version(), with_entities)));
        let totals = [stats.pinned_refs, stats.pinned.get()];
        if terms == self.terms && totals == self.totals && now.abs_diff(self.checked_at) < CHECK_INTERVAL {
            return Ok(false);
        }
        let mut roots = self.store.pinned_ref_metas()?;
        roots.retain(|meta| meta.complete && self.allows(&meta.root));
        let positions: HashSet<_> = roots.iter().map(|meta| key_of(&meta.root).position).collect();
        if terms != self.terms || !positions.is_superset(&self.listed) {
            schedule.clear_keys(now);
            self.listed.clear();
        }
        for meta in roots.iter().filter(|meta| !self.listed.contains(&key_of(&meta.root).position)) {
            schedule.add(key_of(&meta.root), true);
            if with_entities {
                self.add_entities(meta.root, schedule);
            }
        }
        (self.listed, self.terms, self.totals, self.checked_at) = (positions, terms, totals, now);
        Ok(true)
    }

    /// Returns whether a block of pinned content may be announced. A CID that contains its data needs no provider.
    fn allows(&self, cid: &Cid) -> bool {
        identity_data(cid).is_none() && !self.store.is_withheld(cid) && !self.policy.is_denied(cid)
    }

    /// Adds the files and directories below a root, but not their chunks or shards.
    fn add_entities(&self, root: Cid, schedule: &mut Schedule) {
        let (mut unlisted, mut seen) = (vec![root], HashSet::new());
        while let Some(cid) = unlisted.pop() {
            // Fails for files.
            let Ok(entries) = Listing::open(&cid, &self.store) else { continue };
            for entry in entries.map_while(Result::ok) {
                if schedule.key_count() >= MAX_KEYS {
                    return;
                }
                let key = key_of(&entry.cid);
                if seen.insert(key.position) && self.allows(&entry.cid) {
                    schedule.add(key, false);
                    unlisted.extend(entry.kind_from_cid().is_none().then_some(entry.cid));
                }
            }
        }
    }
}

fn key_of(cid: &Cid) -> ContentKey {
    ContentKey::new(cid.hash().to_bytes())
}
