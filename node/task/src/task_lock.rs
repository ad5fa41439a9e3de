//! A lock that keeps tasks from being polled at the same time.
//!
//! In hyper's HTTP/2 client, one task queues a request and then checks the connection, while another reads and writes. A
//! `GOAWAY` that is read between those steps would report a request as refused that the server may still process, and the
//! request would be repeated. So an executor locks the first task that hyper spawns, and its caller locks the connection.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A lock for the polls of several tasks. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct TaskLock {
    polling: Arc<Mutex<()>>,
    has_first: Arc<AtomicBool>,
}

impl TaskLock {
    /// Returns a task that holds the lock during each of its polls.
    pub fn around(&self, task: impl Future + Send + 'static) -> Task {
        let polling = Arc::clone(&self.polling);
        let mut task = Box::pin(task);
        Box::pin(poll_fn(move |context| {
            let _polling = polling.lock().unwrap_or_else(PoisonError::into_inner);
            task.as_mut().poll(context).map(drop)
        }))
    }

    /// Returns true for the first call, and false for all others.
    pub fn take_first(&self) -> bool {
        !self.has_first.swap(true, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_lock_is_held_only_while_a_task_is_polled() {
        let lock = TaskLock::default();
        let polling = Arc::clone(&lock.polling);
        lock.around(async move { assert!(polling.try_lock().is_err()) }).await;
        assert!(lock.polling.try_lock().is_ok());
        assert_eq!([lock.take_first(), lock.take_first()], [true, false]);
    }
}
