//! The threads that serve visitors. Each has a runtime of its own, so a request and its connection to the origin stay on one core.
//!
//! The order of tasks matters. Tokio's runtime for several threads runs the task that was woken last first, so a connection would
//! write each response alone. Here it runs after all responses that are ready, and writes them together.

use std::io;
use std::sync::Arc;

use pop_task::RuntimeThread;
use tokio::runtime::Handle;

/// The runtimes. Without any, connections stay on the runtime that has accepted them. Dropping it ends their tasks.
#[derive(Default)]
pub(super) struct Cores(Vec<Core>);

struct Core {
    runtime: RuntimeThread,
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
            let runtime = RuntimeThread::start("pop-gateway")?;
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

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_connection_runs_after_all_responses_that_are_ready() {
        let cores = Cores::start().unwrap();
        let connection = async {
            let (sender, mut responses) = tokio::sync::mpsc::channel(10);
            for number in 0..10 {
                let sender = sender.clone();
                tokio::spawn(async move { sender.send(number).await });
            }
            responses.recv_many(&mut Vec::new(), 10).await
        };
        assert_eq!(cores.choose().unwrap().0.spawn(connection).await.unwrap(), 10);
    }
}
