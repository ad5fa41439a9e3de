//! A filter that ends the tasks of a libp2p behaviour when the behaviour is dropped.
//!
//! libp2p-mdns 0.49 spawns a task with a socket on port 5353 for each interface, and neither stops it nor returns its handle.

use std::task::{Context, Poll};

use libp2p::swarm::NetworkBehaviour;
use pop_task::RuntimeThread;

use super::filtered::{Action, BehaviourFilter};

/// The thread that gets the tasks that a behaviour spawns when it is polled.
pub(super) struct OwnRuntime(pub(super) RuntimeThread);

impl BehaviourFilter for OwnRuntime {
    fn poll<B: NetworkBehaviour>(&mut self, inner: &mut B, context: &mut Context<'_>) -> Poll<Action<B>> {
        let _entered = self.0.handle().enter();
        inner.poll(context)
    }
}
