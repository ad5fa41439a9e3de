//! The messages that wait to be written to a socket.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::mpsc;

/// The maximum size of all messages in a queue, in bytes. A socket whose queue is full is closed: the other
/// node sends packets, but does not read the responses.
const MAX_QUEUED: usize = 8 * 1024 * 1024;
/// The largest number of messages that are written at once.
const BATCH: usize = 64;

/// A message in the queue of a BTP connection.
#[derive(Debug)]
pub(super) enum Outgoing {
    /// A packet of BTP.
    Packet(Vec<u8>),
    /// A question to the other node whether it is still there.
    Ping,
    /// The socket ends after the messages before this one.
    Close,
}

impl Outgoing {
    /// Returns how many bytes of memory the message needs.
    fn size(&self) -> usize {
        let length = match self {
            Self::Packet(packet) => packet.len(),
            Self::Ping | Self::Close => 0,
        };
        length + size_of::<Self>()
    }
}

/// The sending half of the queue for the messages of a BTP connection. The total size of the messages is limited.
#[derive(Debug)]
pub(super) struct QueueSender {
    messages: mpsc::UnboundedSender<Outgoing>,
    queued: Arc<AtomicUsize>,
}

/// The receiving half of the queue for the messages of a BTP connection.
#[derive(Debug)]
pub(super) struct QueueReceiver {
    messages: mpsc::UnboundedReceiver<Outgoing>,
    queued: Arc<AtomicUsize>,
}

/// The error for a message that cannot be sent, because the queue is full or the connection is closed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct QueueFull;

/// Creates a queue for the messages of a BTP connection.
pub(super) fn queue() -> (QueueSender, QueueReceiver) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let queued = Arc::new(AtomicUsize::new(0));
    (
        QueueSender { messages: sender, queued: Arc::clone(&queued) },
        QueueReceiver { messages: receiver, queued },
    )
}

impl QueueSender {
    /// Adds a message to the queue.
    pub(super) fn send(&self, message: Outgoing) -> Result<(), QueueFull> {
        let size = message.size();
        if self.queued.fetch_add(size, Ordering::Relaxed) > MAX_QUEUED {
            self.queued.fetch_sub(size, Ordering::Relaxed);
            return Err(QueueFull);
        }
        self.messages.send(message).map_err(|_| QueueFull)
    }
}

impl QueueReceiver {
    /// Waits for messages and moves some of them to `batch`. They count for the size of the queue until
    /// [`written`](Self::written) is called.
    pub(super) async fn receive(&mut self, batch: &mut Vec<Outgoing>) {
        self.messages.recv_many(batch, BATCH).await;
    }

    /// Releases the memory of messages that were written to the connection.
    pub(super) fn written(&self, batch: &mut Vec<Outgoing>) {
        let size = batch.drain(..).map(|message| message.size()).sum();
        self.queued.fetch_sub(size, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_queue_has_a_limited_size() {
        let (sender, mut receiver) = queue();
        let packet = || Outgoing::Packet(vec![0; 1 << 20]);
        let accepted = (0..100).take_while(|_| sender.send(packet()).is_ok()).count();
        assert_eq!(accepted, 8);
        let mut batch = Vec::new();
        receiver.receive(&mut batch).await;
        assert_eq!(sender.send(packet()), Err(QueueFull));
        receiver.written(&mut batch);
        assert_eq!(sender.send(packet()), Ok(()));
    }
}
