//! Staging areas that the store may discard, which are left by unfinished retrievals.
//!
//! An interrupted retrieval leaves its staging area, so that the next one can continue. If space is needed first, such
//! staging areas are discarded before any cached ref is evicted. A staging area with a handle is in use and is never
//! discarded.

use pop_units::ByteCount;

use super::{Store, StoreInner};
use crate::error::Error;
use crate::staging_state::{self, is_idle};
use crate::state::Batch;

/// A discardable staging area that is not in use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IdleStaging {
    /// The time of its last use, as given to [`Staging::set_discardable`](crate::Staging::set_discardable).
    pub last_used: u64,
    /// Its name.
    pub name: String,
    /// The size of its blocks, each counted once.
    pub size: ByteCount,
}

impl Store {
    /// Returns the staging areas that can be discarded now, the least recently used first.
    pub fn idle_stagings(&self) -> Vec<IdleStaging> {
        self.inner.idle_stagings()
    }

    /// Discards a staging area if it is not in use. Returns the size of the dropped blocks, which is zero if the
    /// staging area is in use or does not exist.
    ///
    /// # Errors
    /// An I/O error occurs.
    pub fn discard_idle(&self, name: &str) -> Result<ByteCount, Error> {
        Ok(self.inner.discard_idle(name)?.unwrap_or_default())
    }
}

impl StoreInner {
    /// Returns the staging areas that can be discarded now, the least recently used first.
    fn idle_stagings(&self) -> Vec<IdleStaging> {
        let stagings = self.stagings.lock();
        let idle = stagings.values().filter(|staged| is_idle(staged)).filter_map(|staged| {
            let size = ByteCount::new(staged.total_size());
            Some(IdleStaging { last_used: staged.last_used()?, name: staged.name.clone(), size })
        });
        let mut idle: Vec<IdleStaging> = idle.collect();
        idle.sort_unstable();
        idle
    }

    /// Returns an upper bound for the disk space that discarding all idle staging areas would free. Shared blocks are
    /// included.
    pub(crate) fn idle_bytes(&self) -> u64 {
        let stagings = self.stagings.lock();
        let idle = stagings.values().filter(|staged| is_idle(staged));
        idle.map(|staged| staged.total_size()).fold(0, u64::saturating_add)
    }

    /// Discards the least recently used idle staging area. Returns false if there is none.
    pub(crate) fn discard_oldest_idle(&self) -> Result<bool, Error> {
        for idle in self.idle_stagings() {
            if self.discard_idle(&idle.name)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Discards a staging area if it is not in use, and returns the size of the dropped blocks.
    fn discard_idle(&self, name: &str) -> Result<Option<ByteCount>, Error> {
        let _ops = self.ops.lock();
        self.check_open()?;
        // Handles are created under the same lock, so later calls with this name get a new staging area.
        let staged = {
            let mut stagings = self.stagings.lock();
            if !stagings.get(name).is_some_and(is_idle) {
                return Ok(None);
            }
            stagings.remove(name)
        };
        let Some(staged) = staged else { return Ok(None) };
        let mut batch = Batch::new();
        let forgotten =
            staging_state::delete_rows(&self.state, &mut batch, name).and_then(|()| self.state.apply(batch));
        match forgotten {
            // Deleting must work on a full disk. If the rows remain, a restart restores only blocks that are still
            // stored for other reasons.
            Err(error) if error.is_full() => {}
            Err(error) => {
                self.stagings.lock().entry(name.to_owned()).or_insert(staged);
                return Err(error.into());
            }
            Ok(()) => {}
        }
        self.drop_unused(staged.close().into_keys()).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use pop_dag::{Block, Codec};

    use crate::{Options, Store};

    #[test]
    fn a_retrieval_stages_blocks_while_a_commit_holds_its_locks() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), Options::default()).unwrap();
        let (other, (sender, staged)) = (store.clone(), std::sync::mpsc::channel());
        let _locks = (store.inner.ops.lock(), store.inner.rows.lock());
        std::thread::spawn(move || {
            let block = Block::of(Codec::Raw, vec![1].into());
            let (_guard, staging) = (other.protect(block.cid()), other.stage("fetch").unwrap());
            staging.set_discardable(1).and_then(|()| staging.put(&block)).unwrap();
            sender.send(staging.get_checked(block.cid()).unwrap()).unwrap();
        });
        assert_eq!(staged.recv_timeout(std::time::Duration::from_secs(120)), Ok(Some(vec![1].into())));
    }
}
