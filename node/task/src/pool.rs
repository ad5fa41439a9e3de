//! A thread pool for blocking work with a limit on concurrency.
//!
//! Async tasks must not block, so they pass a closure to the pool and await its result. If the pool is busy, they
//! wait.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

/// Maximum number of concurrent disk operations. More would not be faster.
const MAX_DISK_WORK: usize = 16;

/// A boxed closure for the pool that returns a value of any type.
type Work = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;

/// The error for blocking work that was not completed, because the pool is closed or the work panicked.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the node is stopping")]
pub struct PoolClosed;

/// A handle to a thread pool for blocking work. Clones share the pool.
#[derive(Clone, Debug)]
pub struct Pool {
    permits: Arc<Semaphore>,
    running: TaskTracker,
}

impl Pool {
    /// Creates the pool for disk operations.
    pub fn new() -> Self {
        Self::with_limit(MAX_DISK_WORK)
    }

    /// Creates a thread pool that runs at most `limit` closures concurrently.
    pub fn with_limit(limit: usize) -> Self {
        Self { permits: Arc::new(Semaphore::new(limit)), running: TaskTracker::new() }
    }

    /// Runs blocking work and returns its result.
    ///
    /// If the returned future is dropped, running work continues. Use a [`Cancel`] to stop long operations.
    ///
    /// # Errors
    /// The pool is closed, or the work panicked.
    pub fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, PoolClosed>> + Send {
        let done = self.run_boxed(Box::new(move || Box::new(work())));
        async move { Ok(*done.await?.downcast().expect("the work returns a T")) }
    }

    /// Runs a closure on a blocking thread. It is boxed, so that this function is compiled only once.
    async fn run_boxed(&self, work: Work) -> Result<Box<dyn Any + Send>, PoolClosed> {
        let permit = Arc::clone(&self.permits).acquire_owned().await.map_err(|_| PoolClosed)?;
        let span = tracing::Span::current();
        let task = self.running.spawn_blocking(move || {
            let _permit = permit;
            span.in_scope(work)
        });
        task.await.map_err(|_| PoolClosed)
    }

    /// Rejects new work and waits until all running work has finished.
    pub async fn close(&self) {
        self.permits.close();
        self.running.close();
        self.running.wait().await;
    }
}

impl Default for Pool {
    fn default() -> Self {
        Self::new()
    }
}

/// A flag that cancels a long blocking operation.
#[derive(Clone, Debug, Default)]
pub struct Cancel(Arc<AtomicBool>);

impl Cancel {
    /// Returns whether the operation has been cancelled.
    pub fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Returns a guard that cancels the operation when it is dropped.
    pub fn cancel_on_drop(&self) -> CancelGuard {
        CancelGuard(self.clone())
    }
}

/// A guard that cancels a blocking operation when it is dropped.
#[derive(Debug)]
pub struct CancelGuard(Cancel);

impl Drop for CancelGuard {
    fn drop(&mut self) {
        self.0.0.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_closed_pool_rejects_new_work() {
        let pool = Pool::new();
        assert_eq!(pool.run(|| 7).await.unwrap(), 7);
        pool.close().await;
        assert!(pool.run(|| 7).await.is_err());
    }

    #[test]
    fn dropping_the_guard_cancels() {
        let cancel = Cancel::default();
        drop(cancel.cancel_on_drop());
        assert!(cancel.is_cancelled());
    }
}
