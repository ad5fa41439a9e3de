//! A thread with a runtime of its own.

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// How long a thread for blocking work waits for more. It then gives up the pages of its heap.
const BLOCKING_THREAD_IDLE: Duration = Duration::from_millis(500);

/// A thread that runs its tasks in the order in which they were woken. Dropping it ends them.
pub struct RuntimeThread {
    handle: Handle,
    _running: oneshot::Sender<()>,
}

impl RuntimeThread {
    /// Starts a thread with this name.
    ///
    /// # Errors
    /// The system has no room for a thread or a descriptor.
    pub fn start(name: &str) -> io::Result<Self> {
        let (running, dropped) = oneshot::channel::<()>();
        let (sender, started) = std::sync::mpsc::channel();
        // A runtime must not be dropped within another one, so only its thread ever has it.
        std::thread::Builder::new().name(name.to_owned()).spawn(
            move || match Builder::new_current_thread()
                .thread_keep_alive(BLOCKING_THREAD_IDLE)
                .enable_all()
                .build()
            {
                Ok(runtime) => {
                    let _ = sender.send(Ok(runtime.handle().clone()));
                    let _ = runtime.block_on(dropped);
                }
                Err(error) => drop(sender.send(Err(error))),
            },
        )?;
        Ok(Self { handle: started.recv().map_err(io::Error::other)??, _running: running })
    }

    /// Returns the handle that spawns tasks on the thread.
    pub const fn handle(&self) -> &Handle {
        &self.handle
    }
}
