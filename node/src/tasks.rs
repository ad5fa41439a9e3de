//! The background tasks of a daemon, and the tokens that stop them.

use futures::FutureExt;
use tokio::task::{AbortHandle, JoinSet};
use tokio_util::sync::CancellationToken;

/// The tasks of a daemon. If one of them ends before the shutdown, the daemon stops with an error.
#[derive(Default)]
pub(crate) struct Tasks {
    /// Each task returns its name, for the message of that error.
    pub(crate) running: JoinSet<&'static str>,
    /// Cancelled when the shutdown begins, so that servers accept no new requests.
    pub(crate) calls: CancellationToken,
    /// Cancelled after the last response and the last deal.
    pub(crate) workers: CancellationToken,
    /// Stops the admin listener: with the workers, or first in a restart, so that probes wait for the next process.
    pub(crate) probes: CancellationToken,
    /// Cancelled last.
    pub(crate) network: CancellationToken,
}

impl Tasks {
    /// Starts a task that ends by itself during the shutdown, which waits for it.
    pub(crate) fn spawn(
        &mut self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> AbortHandle {
        self.running.spawn(task.map(move |()| name).boxed())
    }

    /// Starts a task that never ends, and is dropped when [`Self::workers`] is cancelled.
    pub(crate) fn spawn_endless(
        &mut self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn(name, self.workers.clone().run_until_cancelled_owned(task).map(drop));
    }
}
