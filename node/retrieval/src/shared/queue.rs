//! The queue of the gateway's retrievals, and the progress that those of one root share.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use pop_serving::{RetrievalError, RetrievalProgress};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{sleep, timeout};

/// Maximum number of concurrent retrievals. Each may keep a batch of blocks in memory and a deal open.
const MAX_RETRIEVALS: usize = 64;
/// Maximum number of retrievals that wait for their turn: twice the requests that one address may have open by default.
const MAX_QUEUED: usize = 1024;

/// The permits for running and for waiting retrievals.
pub(super) struct RetrievalQueue {
    running: Arc<Semaphore>,
    queued: Arc<Semaphore>,
}

/// The permit with which a retrieval begins.
pub(super) enum StartPermit {
    Running(OwnedSemaphorePermit),
    Queued(OwnedSemaphorePermit),
}

/// A signal that blocks of a root arrive. The files of a page come from one provider in turn, so the last ones may wait long.
#[derive(Clone, Default)]
pub(super) struct RootProgress(watch::Sender<()>);

impl RetrievalQueue {
    pub(super) fn new() -> Self {
        Self {
            running: Arc::new(Semaphore::new(MAX_RETRIEVALS)),
            queued: Arc::new(Semaphore::new(MAX_QUEUED)),
        }
    }

    /// Admits a retrieval, unless the queue is full.
    pub(super) fn enter(&self) -> Result<StartPermit, RetrievalError> {
        let running = Arc::clone(&self.running).try_acquire_owned().map(StartPermit::Running);
        running
            .or_else(|_| Arc::clone(&self.queued).try_acquire_owned().map(StartPermit::Queued))
            .map_err(|_| RetrievalError::TooMany)
    }

    /// Waits until a queued retrieval may run. Fails after a period of `limit` in which nothing of its root has arrived.
    pub(super) async fn wait(
        &self,
        root: &RootProgress,
        limit: Duration,
    ) -> Result<OwnedSemaphorePermit, RetrievalError> {
        let mut turn = std::pin::pin!(Arc::clone(&self.running).acquire_owned());
        loop {
            let arrivals = root.0.subscribe();
            match timeout(limit, &mut turn).await {
                Ok(permit) => return permit.map_err(|_| RetrievalError::Stopped),
                Err(_) if arrivals.has_changed().unwrap_or(false) => {}
                Err(_) => return Err(RetrievalError::TooMany),
            }
        }
    }
}

impl RootProgress {
    pub(super) fn report(&self) {
        self.0.send_replace(());
    }

    /// Restarts the timeout `limit` of the requests of one retrieval while blocks arrive. Its sources keep their own timeouts.
    pub(super) async fn forward(
        &self,
        requests: &watch::Sender<RetrievalProgress>,
        limit: Duration,
    ) -> Infallible {
        let mut arrivals = self.0.subscribe();
        loop {
            // Each notification makes the requests read the store.
            sleep(limit / 4).await;
            // Cannot fail, because this is a sender.
            let _ = arrivals.changed().await;
            requests.send_modify(|_| ());
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_retrieval_and_its_requests_wait_only_while_blocks_of_its_root_arrive() {
        let limit = Duration::from_secs(30);
        let queue = RetrievalQueue::new();
        let _running: Vec<_> = (0..MAX_RETRIEVALS).map(|_| queue.enter().unwrap()).collect();
        let root = RootProgress::default();
        let (sender, mut request) = watch::channel(RetrievalProgress::default());
        let mut waiting =
            futures::future::select(root.forward(&sender, limit).boxed(), queue.wait(&root, limit).boxed());
        assert!((&mut waiting).now_or_never().is_none());
        for has_arrived in [true, true, false] {
            if has_arrived {
                root.report();
            }
            assert_eq!(timeout(limit + limit / 10, &mut waiting).await.is_err(), has_arrived);
            assert_eq!(request.borrow_and_update().has_changed(), has_arrived);
        }
    }
}
