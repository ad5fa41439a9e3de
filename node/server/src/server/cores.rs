//! The threads that serve visitors. Each has a runtime of its own, so a request and its connection to the origin stay on one core.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};

/// How long a thread for blocking work waits for more. It then gives up the pages of its heap.
const BLOCKING_THREAD_IDLE: Duration = Duration::from_millis(500);

/// The runtimes. Without any, connections stay on the runtime that has accepted them. Dropping it ends their tasks.
#[derive(Default)]
pub(super) struct Cores(Vec<Core>);

struct Core {
    runtime: Runtime,
    /// Each connection has a clone.
    connections: Arc<()>,
}

/// A guard that counts a connection for its core.
pub(super) struct CorePlace {
    _counted: Arc<()>,
}

impl Cores {
    /// Starts one for each worker of the current runtime, if that has several.
    pub(super) fn start() -> io::Result<Self> {
        let workers = Handle::current().metrics().num_workers();
        let mut cores = Self::default();
        for _ in (0..workers).filter(|_| workers > 1) {
            let runtime = Builder::new_multi_thread()
                .worker_threads(1)
                .thread_name("pop-gateway")
                .thread_keep_alive(BLOCKING_THREAD_IDLE)
                .enable_all()
                .build()?;
            cores.0.push(Core { runtime, connections: Arc::default() });
        }
        Ok(cores)
    }

    /// Returns the runtime with the fewest connections, and counts a further one.
    pub(super) fn choose(&self) -> Option<(&Handle, CorePlace)> {
        let core = self.0.iter().min_by_key(|core| Arc::strong_count(&core.connections))?;
        Some((core.runtime.handle(), CorePlace { _counted: Arc::clone(&core.connections) }))
    }
}

impl Drop for Cores {
    fn drop(&mut self) {
        // A task must not wait for the end of a runtime.
        self.0.drain(..).for_each(|core| core.runtime.shutdown_background());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 3)]
    async fn a_connection_gets_the_thread_with_the_fewest() {
        let cores = Cores::start().unwrap();
        let thread = async |(handle, _): &(&Handle, CorePlace)| {
            handle.spawn(async { std::thread::current().id() }).await.unwrap()
        };
        let [first, second, third] = [(); 3].map(|()| cores.choose().unwrap());
        let threads = [thread(&first).await, thread(&second).await, thread(&third).await];
        assert_eq!(std::collections::HashSet::from(threads).len(), 3);
        drop(second);
        assert_eq!(thread(&cores.choose().unwrap()).await, threads[1]);
    }
}
